//! Supervised nodes and watches that are refused for a while. They are created after the reason has
//! ended, and the supervisor sends few requests in the meantime.

use std::net::IpAddr;
use std::ops::ControlFlow;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;

use futures::future::join_all;
use futures::{FutureExt, StreamExt};
use tokio::time::{sleep, timeout};
use znode::__private::{marked_acl, unmarked_acl};
use znode::{
    Acl, AddWatchMode, Client, ConnectOptions, CreateMode, ErrorKind, EventType, Parents, State,
    Supervisor, SupervisorEvent, SupervisorEvents, Version, WatchUpdate,
};
use znode_recipes::{ColdStandby, LeaderLatch, LeaderSelector, PersistentNode};
use znode_testing::{AuthScheme, ClusterSpec, Fault, Identity, InstanceSpec, World};

use crate::{SECOND, simulation};

/// The link of the supervisor, which connects first.
const SUPERVISOR: usize = 0;
const NODE: &str = "/app/members/host";
const PARENT: &str = "/app/members";

fn options() -> ConnectOptions {
    ConnectOptions::new().session_timeout(2 * SECOND).connect_timeout(2 * SECOND)
}

async fn supervise(world: &World, options: ConnectOptions) -> Supervisor {
    let servers = world.cluster().connect_string();
    Supervisor::connect(world.linked(options), &servers).await.unwrap()
}

/// Creates the parent of the node as a container that only its creators may use.
async fn create_parent(client: &Client) {
    // In this order, so that the client goes on creating open nodes.
    client.create("/app", "", CreateMode::Persistent).await.unwrap();
    client.add_auth("digest", "app:secret").await.unwrap();
    let acl = [Acl::creator_all()];
    client.create_with_acl(PARENT, "", CreateMode::Container, &acl).await.unwrap();
}

/// Waits until `wanted` returns a value for an event. Panics after a minute.
async fn until<T>(
    events: &mut SupervisorEvents,
    wanted: impl Fn(&SupervisorEvent) -> Option<T>,
) -> T {
    let found = async {
        loop {
            let event = events.next().await.expect("the supervisor is open");
            if let Some(found) = wanted(&event) {
                return found;
            }
        }
    };
    timeout(60 * SECOND, found).await.expect("the event arrives within a minute")
}

fn exists(event: &SupervisorEvent) -> Option<()> {
    matches!(event, SupervisorEvent::EphemeralStands { .. }).then_some(())
}

fn refused(event: &SupervisorEvent) -> Option<ErrorKind> {
    match event {
        SupervisorEvent::EphemeralRefused { error, .. }
        | SupervisorEvent::WatchRefused { error, .. } => Some(error.kind()),
        _ => None,
    }
}

/// Returns the wanted events that have already arrived.
fn received<T>(
    events: &mut SupervisorEvents,
    wanted: impl Fn(&SupervisorEvent) -> Option<T>,
) -> Vec<T> {
    std::iter::from_fn(|| events.next().now_or_never().flatten())
        .filter_map(|event| wanted(&event))
        .collect()
}

/// Returns the owner of a node, or `None` if there is no node.
async fn owner(client: &Client, path: &str) -> Option<znode::SessionId> {
    client.sync("/").await.unwrap();
    client.exists(path).await.unwrap().map(|stat| stat.ephemeral_owner)
}

#[test]
fn node_refused_by_a_read_only_server_is_created_later() {
    let spec = ClusterSpec::new(3).read_only_after(SECOND / 2);
    simulation(1).cluster(spec).run(|world| async move {
        let supervisor = supervise(&world, options().read_only(true)).await;
        let mut events = supervisor.events();
        let _node = supervisor.ephemeral("/here", "x").unwrap();
        let _watch = supervisor.watch("/here", AddWatchMode::Persistent).unwrap();
        let recipe = PersistentNode::supervised(&supervisor, "/there", "x").unwrap();
        recipe.until_created().await.unwrap();
        until(&mut events, exists).await;
        for server in [1, 2] {
            world.apply(Fault::Kill(server)).await;
        }
        assert_eq!(until(&mut events, refused).await, ErrorKind::NotReadOnly);
        sleep(20 * SECOND).await; // virtual: the clock is paused
        let before = world.requests(SUPERVISOR);
        sleep(60 * SECOND).await; // virtual: the clock is paused
        let requests = world.requests(SUPERVISOR) - before;
        assert!(requests < 120, "{requests} requests to a read-only server, not only pings");
        assert_eq!(received(&mut events, refused), [], "a refusal is reported once");
        world.apply(Fault::MendAll).await;
        until(&mut events, exists).await;
        recipe.until_created().await.unwrap();
        let other = world.connect().await.unwrap();
        for path in ["/here", "/there"] {
            assert_eq!(owner(&other, path).await, Some(supervisor.client().session_id()));
        }
    });
}

#[test]
fn elections_and_standbys_send_few_requests_to_a_read_only_server() {
    let spec = ClusterSpec::new(3).read_only_after(SECOND / 2);
    simulation(1).cluster(spec).run(|world| async move {
        let supervisor = supervise(&world, options().read_only(true)).await;
        let client = supervisor.client();
        client.ensure_path("/jobs/one", Parents::Persistent).await.unwrap();
        for server in [1, 2] {
            world.apply(Fault::Kill(server)).await;
        }
        supervisor.next_session(0).await.unwrap();
        let candidacy = LeaderLatch::supervised(&supervisor, "/latch").join();
        let selector = LeaderSelector::supervised(&supervisor, "/selector");
        let jobs = ColdStandby::supervised(&supervisor, "/jobs");
        let work = world.spawn(async move {
            tokio::join!(
                biased;
                selector.run(|_| async { ControlFlow::Break(()) }),
                jobs.run(|_| async { ControlFlow::Break(()) })
            )
        });
        sleep(20 * SECOND).await; // virtual: the clock is paused
        let before = world.requests(SUPERVISOR);
        sleep(60 * SECOND).await; // virtual: the clock is paused
        let requests = world.requests(SUPERVISOR) - before;
        assert!(requests < 120, "{requests} requests to a read-only server, not only pings");
        world.apply(Fault::MendAll).await;
        let leads = timeout(10 * SECOND, candidacy.until_leader()).await.unwrap();
        leads.unwrap();
        let (selected, worked) = timeout(10 * SECOND, work).await.unwrap().unwrap();
        selected.unwrap();
        worked.unwrap();
    });
}

#[test]
fn deleted_parent_is_recreated_with_the_same_acl() {
    let spec = ClusterSpec::new(3).each(InstanceSpec::new().container_checks(SECOND));
    simulation(1).cluster(spec).run(|world| async move {
        let supervisor = supervise(&world, options()).await;
        let client = supervisor.client();
        create_parent(&client).await;
        let (acl, _) = client.get_acl(PARENT).await.unwrap();
        assert_ne!(acl, [Acl::open()]);
        let mut events = supervisor.events();
        let _node = supervisor.ephemeral(NODE, "x").unwrap();
        until(&mut events, exists).await;
        let other = world.connect().await.unwrap();
        other.add_auth("digest", "app:secret").await.unwrap();
        let (_, deleted) = other.exists_watched(PARENT).await.unwrap();
        world.apply(Fault::RefuseLink(SUPERVISOR)).await;
        assert_eq!(deleted.await.unwrap().kind, EventType::NodeDeleted);
        world.apply(Fault::MendLink(SUPERVISOR)).await;
        until(&mut events, exists).await;
        assert_eq!(supervisor.client().get_acl(PARENT).await.unwrap().0, marked_acl(&acl));
        assert_eq!(received(&mut events, refused), []);
    });
}

/// The server has created the first child of the parent, and the reply to that request is lost.
#[test]
fn deleted_parent_is_recreated_although_a_reply_was_lost() {
    let spec = ClusterSpec::new(3).each(InstanceSpec::new().container_checks(SECOND));
    simulation(1).cluster(spec).run(|world| async move {
        let supervisor = supervise(&world, options()).await;
        create_parent(&supervisor.client()).await;
        let mut events = supervisor.events();
        let other = world.connect().await.unwrap();
        other.add_auth("digest", "app:secret").await.unwrap();
        let (_, created) = other.exists_watched(NODE).await.unwrap();
        let (_, deleted) = other.exists_watched(PARENT).await.unwrap();
        world.apply(Fault::SlowLink(SUPERVISOR, SECOND / 5)).await;
        let _node = supervisor.ephemeral(NODE, "x").unwrap();
        created.await.unwrap();
        world.apply(Fault::RefuseLink(SUPERVISOR)).await;
        assert_eq!(deleted.await.unwrap().kind, EventType::NodeDeleted);
        assert_eq!(received(&mut events, exists), []);
        world.apply(Fault::MendLink(SUPERVISOR)).await;
        until(&mut events, exists).await;
        assert_eq!(received(&mut events, refused), []);
    });
}

/// Without the admin permission, servers show `x` in place of a password digest. If the parent was
/// created with such an ACL, no client could use it.
#[test]
fn deleted_parent_with_a_hidden_acl_never_gets_an_open_acl() {
    let spec = ClusterSpec::new(3).each(InstanceSpec::new().container_checks(SECOND));
    simulation(1).cluster(spec).run(|world| async move {
        let admin = world.connect().await.unwrap();
        admin.create("/app", "", CreateMode::Persistent).await.unwrap();
        admin.add_auth("digest", "admin:secret").await.unwrap();
        let rights = znode::Perms::READ | znode::Perms::CREATE | znode::Perms::DELETE;
        let anyone = Acl::new(rights, "world", "anyone").unwrap();
        let acl = [Acl::creator_all(), anyone];
        admin.create_with_acl(PARENT, "", CreateMode::Container, &acl).await.unwrap();

        let supervisor = supervise(
            &world,
            options().auth("digest", "app:secret").default_acl(vec![Acl::open()]),
        )
        .await;
        let mut events = supervisor.events();
        let node = supervisor.ephemeral(NODE, "x").unwrap();
        until(&mut events, exists).await;
        let disappear = || async {
            let (_, deleted) = admin.exists_watched(PARENT).await.unwrap();
            world.apply(Fault::RefuseLink(1)).await;
            deleted.await.unwrap();
            world.apply(Fault::MendLink(1)).await;
        };
        disappear().await;
        assert_eq!(until(&mut events, refused).await, ErrorKind::NoAuth);
        assert_eq!(owner(&admin, PARENT).await, None, "the parent was recreated with another ACL");
        drop(node);

        admin.create_with_acl(PARENT, "", CreateMode::Container, &acl).await.unwrap();
        let ours = supervisor.with_default_acl(vec![Acl::creator_all()]);
        let _node = ours.ephemeral(NODE, "x").unwrap();
        until(&mut events, exists).await;
        disappear().await;
        until(&mut events, exists).await;
        for path in [PARENT, NODE] {
            let (acl, _) = supervisor.client().get_acl(path).await.unwrap();
            let acl = unmarked_acl(&acl);
            assert_eq!(acl.len(), 1, "{path}: {acl:?}");
            assert!(acl[0].id().starts_with("app:"), "{path}: {acl:?}");
        }
    });
}

#[test]
fn accepted_credentials_are_used_again_in_the_next_session() {
    simulation(1).run(|world| async move {
        let supervisor = supervise(&world, options()).await;
        create_parent(&supervisor.client()).await;
        let mut events = supervisor.events();
        let _node = supervisor.ephemeral(NODE, "x").unwrap();
        for _ in 0..3 {
            until(&mut events, exists).await;
            world.apply(Fault::Expire(SUPERVISOR)).await;
        }
        until(&mut events, exists).await;
        assert_eq!(received(&mut events, refused), []);
        let known = supervisor.client().who_am_i().await.unwrap();
        assert_eq!(known.iter().filter(|info| info.scheme == "digest").count(), 1, "{known:?}");
    });
}

/// Keeps four requests of a client in flight for a while, so that its further requests fail with
/// `Overloaded`.
async fn overload(client: Client, time: Duration) {
    let busy = || async {
        loop {
            if client.exists("/").await.is_err() {
                sleep(Duration::from_millis(1)).await; // virtual: the clock is paused
            }
        }
    };
    let busy: Vec<_> = (0..8).map(|_| busy()).collect();
    let ended: Result<Vec<()>, _> = timeout(time, join_all(busy)).await;
    assert!(ended.is_err());
}

/// A time after the first batch of these requests was sent, and before the second.
const BUSY_AFTER: Duration = Duration::from_millis(1_050);

#[test]
fn node_refused_by_an_overloaded_client_is_created_later() {
    simulation(1).run(|world| async move {
        let supervisor = supervise(&world, options().in_flight_max(4).waiting_max(0)).await;
        world.apply(Fault::SlowLink(SUPERVISOR, SECOND / 10)).await;
        let mut events = supervisor.events();
        let busy = world.spawn(overload(supervisor.client(), 5 * SECOND));
        sleep(BUSY_AFTER).await; // virtual: the clock is paused
        let _node = supervisor.ephemeral("/here", "x").unwrap();
        assert_eq!(until(&mut events, refused).await, ErrorKind::Overloaded);
        busy.await.unwrap();
        until(&mut events, exists).await;
        let other = world.connect().await.unwrap();
        assert_eq!(owner(&other, "/here").await, Some(supervisor.client().session_id()));
    });
}

#[test]
fn node_of_a_dropped_handle_is_deleted_after_an_overload() {
    simulation(1).run(|world| async move {
        let supervisor = supervise(&world, options().in_flight_max(4).waiting_max(0)).await;
        world.apply(Fault::SlowLink(SUPERVISOR, SECOND / 10)).await;
        let mut events = supervisor.events();
        let node = supervisor.ephemeral("/here", "x").unwrap();
        until(&mut events, exists).await;
        let busy = world.spawn(overload(supervisor.client(), 5 * SECOND));
        sleep(BUSY_AFTER).await; // virtual: the clock is paused
        drop(node);
        busy.await.unwrap();
        sleep(5 * SECOND).await; // virtual: the clock is paused
        let other = world.connect().await.unwrap();
        assert_eq!(owner(&other, "/here").await, None);
        assert_eq!(supervisor.generation(), 0);
    });
}

#[test]
fn watch_reports_a_change_that_is_requested_directly_after_it() {
    simulation(1).run(|world| async move {
        let supervisor = supervise(&world, options()).await;
        let mut watch = supervisor.watch("/a", AddWatchMode::Persistent).unwrap();
        supervisor.client().create("/a", "", CreateMode::Persistent).await.unwrap();
        let update = timeout(5 * SECOND, watch.recv()).await.unwrap();
        assert!(matches!(update, Some(WatchUpdate::Event(_))), "{update:?}");
    });
}

/// The stream of the watch then reports a gap.
#[test]
fn watch_refused_by_an_overloaded_client_is_set_later() {
    simulation(1).run(|world| async move {
        let supervisor = supervise(&world, options().in_flight_max(4).waiting_max(0)).await;
        world.apply(Fault::SlowLink(SUPERVISOR, SECOND / 10)).await;
        let mut events = supervisor.events();
        let busy = world.spawn(overload(supervisor.client(), 5 * SECOND));
        sleep(BUSY_AFTER).await; // virtual: the clock is paused
        let mut watch = supervisor.watch("/a", AddWatchMode::Persistent).unwrap();
        assert_eq!(until(&mut events, refused).await, ErrorKind::Overloaded);
        busy.await.unwrap();
        assert_eq!(watch.recv().await, Some(WatchUpdate::Gap));
        let other = world.connect().await.unwrap();
        other.create("/a", "", CreateMode::Persistent).await.unwrap();
        let update = timeout(5 * SECOND, watch.recv()).await.unwrap();
        assert!(matches!(update, Some(WatchUpdate::Event(_))), "{update:?}");
    });
}

#[test]
fn next_session_connects_to_servers_that_have_joined_the_ensemble_later() {
    simulation(1).cluster(ClusterSpec::new(5)).run(|world| async move {
        let servers = world.cluster().connect_string();
        let first: Vec<_> = servers.split(',').take(2).collect();
        let options = world.linked(options());
        let supervisor = Supervisor::connect(options, &first.join(",")).await.unwrap();
        let mut events = supervisor.events();
        let _node = supervisor.ephemeral("/here", "x").unwrap();
        until(&mut events, exists).await;
        let _follower = supervisor.client().follow_config();
        for server in [1, 2] {
            sleep(SECOND).await; // virtual: the clock is paused
            world.cluster().remove(server).await.unwrap();
            world.cluster().stop(server).await;
        }
        supervisor.client().retry_idempotent(|| supervisor.client().sync("/")).await.unwrap();
        assert!(world.cluster().expire(supervisor.client().session_id()).await);
        until(&mut events, exists).await;
        assert_eq!(supervisor.generation(), 1);
    });
}

#[test]
fn next_session_falls_back_to_the_servers_of_the_connect_string() {
    simulation(1).run(|world| async move {
        let supervisor = supervise(&world, options()).await;
        let mut events = supervisor.events();
        let _node = supervisor.ephemeral("/here", "x").unwrap();
        until(&mut events, exists).await;
        world.apply(Fault::RefuseLink(SUPERVISOR)).await;
        supervisor.client().update_hosts("gone:1").unwrap();
        world.apply(Fault::MendLink(SUPERVISOR)).await;
        until(&mut events, exists).await;
    });
}

/// A scheme whose password can be changed at all servers.
#[derive(Debug, Clone, Default)]
struct Password(Arc<AtomicBool>);

impl AuthScheme for Password {
    fn name(&self) -> &'static str {
        "password"
    }

    fn authenticate(&self, _: IpAddr, auth: Option<&[u8]>) -> Option<Vec<Identity>> {
        let is_changed = self.0.load(Ordering::Relaxed);
        (auth == Some(b"old") && !is_changed).then(|| vec![Identity::new("password", "app")])
    }

    fn is_valid(&self, _: &str) -> bool {
        true
    }

    fn matches(&self, id: &str, named: &str) -> bool {
        id == named
    }

    fn is_authenticated(&self) -> bool {
        true
    }
}

/// The client tries the password again, but rarely.
#[test]
fn refused_password_is_reported_only_once() {
    let password = Password::default();
    let each = InstanceSpec::new().scheme(password.clone()).tick(SECOND / 2);
    let spec = ClusterSpec::new(3).each(each);
    simulation(1).cluster(spec).time_limit(3600 * SECOND).run(|world| {
        let changed = Arc::clone(&password.0);
        // The simulation repeats a run that fails, so each run must begin with the old password.
        changed.store(false, Ordering::Relaxed);
        async move {
            let supervisor =
                supervise(&world, options().auth("password", "old").default_acl(vec![Acl::open()]))
                    .await;
            let mut events = supervisor.events();
            let _node = supervisor.ephemeral("/here", "x").unwrap();
            until(&mut events, exists).await;
            changed.store(true, Ordering::Relaxed);
            world.apply(Fault::CutLink(SUPERVISOR)).await;
            sleep(SECOND).await; // virtual: the clock is paused
            assert_eq!(supervisor.client().state(), State::AuthFailed);
            let before = world.requests(SUPERVISOR);
            sleep(600 * SECOND).await; // virtual: the clock is paused
            // Each attempt takes two requests: the handshake and the credentials.
            let requests = world.requests(SUPERVISOR) - before;
            assert!((20..100).contains(&requests), "{requests} requests in ten minutes");
            let unreachable = |event: &SupervisorEvent| match event {
                SupervisorEvent::Unreachable { error } => Some(error.kind()),
                _ => None,
            };
            assert_eq!(received(&mut events, unreachable), [ErrorKind::AuthFailed]);
            changed.store(false, Ordering::Relaxed);
            timeout(61 * SECOND, until(&mut events, exists)).await.unwrap();
        }
    });
}

#[test]
fn node_data_that_is_too_long_does_not_end_the_session() {
    let each = InstanceSpec::new().frame_len_max(10_000).tick(SECOND / 2);
    let spec = ClusterSpec::new(3).each(each);
    simulation(1).cluster(spec).time_limit(7200 * SECOND).run(|world| async move {
        let supervisor = supervise(&world, options()).await;
        let mut events = supervisor.events();
        let _small = supervisor.ephemeral("/small", "x").unwrap();
        until(&mut events, exists).await;
        let _large = supervisor.ephemeral("/large", vec![0; 20_000]).unwrap();
        assert_eq!(until(&mut events, refused).await, ErrorKind::ConnectionLoss);
        let client = supervisor.client();
        let mut failed = 0;
        for _ in 0..600 {
            sleep(SECOND).await; // virtual: the clock is paused
            failed += usize::from(client.set_data("/small", "y", Version::ANY).await.is_err());
        }
        assert!(failed <= 10, "{failed} of 600 writes failed");
        assert_eq!(received(&mut events, refused), []);
        assert!(client.stats().reconnects < 20, "{:?}", client.stats());
        assert_eq!(supervisor.generation(), 0);
    });
}

/// The supervisor must not mistake the old node for the new one, and must not delete the new node
/// when the old handle is dropped.
#[test]
fn path_of_a_dropped_supervised_node_can_be_reused_immediately() {
    simulation(1).run(|world| async move {
        let supervisor = supervise(&world, options()).await;
        let mut events = supervisor.events();
        let old = supervisor.ephemeral("/here", "old").unwrap();
        until(&mut events, exists).await;
        for round in 0..5 {
            drop(supervisor.ephemeral("/other", "").unwrap());
            let data = format!("new {round}");
            let new = supervisor.ephemeral("/here", data.as_str()).unwrap();
            drop(new);
        }
        drop(old);
        let _new = supervisor.ephemeral("/here", "new").unwrap();
        until(&mut events, exists).await;
        sleep(SECOND).await; // virtual: the clock is paused
        let (data, _) = supervisor.client().get_data("/here").await.unwrap();
        assert_eq!(data, "new");
        assert_eq!(owner(&supervisor.client(), "/other").await, None);
    });
}
