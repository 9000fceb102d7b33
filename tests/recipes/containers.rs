//! Data at or above a recipe's path stays, or is refused. It never vanishes with a container.

use std::ops::ControlFlow;
use std::time::Duration;

use futures::future::join_all;
use tokio::sync::Notify;
use tokio::time::sleep;
use znode::proto::OpCode;
use znode::{
    Acl, Client, ConnectOptions, CreateMode, Error, ErrorKind, Op, Parents, Perms, Version,
};
use znode_recipes::{
    AtomicValue, Configuration, Counter, Discovery, Group, LeaderLatch, LeaderSelector, LockError,
    Mutex, PeriodicJob, PersistentNode, Queue, RecipeError, Semaphore, ShardedQueue, SimpleQueue,
    TtlNode,
};
use znode_testing::{InstanceSpec, ServerVersion, TestingServer};
use znode_tests::support::{GUARD, size};

use crate::fixture::{CUTS, Fixture, soon};

const ORDER: &str = "/orders/42";
const LOCK: &str = "/orders/42/lock";
const ANCHOR: &str = "/orders/42/znode-anchor";

/// The ancestors of the deepest lock are created in another way than those of the others.
const LOCKS: [&str; 3] = [ORDER, LOCK, "/orders/42/locks/of/all/payments"];

/// Apache's servers look for empty containers once a minute. Only paused clocks wait this long.
const MANY_CHECKS: Duration = Duration::from_secs(600);

/// The methods that take a container over.
#[derive(Debug, Clone, Copy)]
enum Method {
    CreateOrSet,
    Update,
    Transact,
    /// `ensure_path`, and then a plain write.
    EnsurePath,
}

const METHODS: [Method; 4] =
    [Method::CreateOrSet, Method::Update, Method::Transact, Method::EnsurePath];

async fn pay(client: &Client, method: Method) -> Result<(), Error> {
    match method {
        Method::CreateOrSet => {
            client.create_or_set(ORDER, "paid", CreateMode::Persistent).await.map(drop)
        }
        Method::Update => client.update(ORDER, |_| "paid").await.map(drop),
        Method::Transact => {
            let body = async |tx: znode::TransactionContext| {
                tx.set(ORDER, "paid");
                Ok(())
            };
            client.transact(body).await
        }
        Method::EnsurePath => {
            client.ensure_path(ORDER, Parents::Persistent).await?;
            client.set_data(ORDER, "paid", Version::ANY).await.map(drop)
        }
    }
}

fn world(perms: Perms) -> Acl {
    Acl::new(perms, "world", "anyone").unwrap()
}

async fn acl_of(client: &Client, path: &str) -> Vec<Acl> {
    soon(client.get_acl(path)).await.unwrap().0
}

async fn has_anchor(client: &Client) -> bool {
    soon(client.exists(ANCHOR)).await.unwrap().is_some()
}

async fn assert_refuses_data(client: &Client) {
    let set = soon(client.set_data(ORDER, "paid", Version::ANY)).await.unwrap_err();
    let multi = soon(client.multi([Op::set_data(ORDER, "paid", Version::ANY)])).await.unwrap_err();
    for error in [set, multi] {
        assert_eq!((error.kind(), error.path()), (ErrorKind::NoAuth, Some(ORDER)));
        let text = error.to_string();
        assert!(text.contains("container") && text.contains("ensure_path"), "{text}");
    }
}

#[tokio::test]
async fn container_of_a_lock_shows_its_mark_and_refuses_data() {
    for lock in LOCKS {
        let fixture = Fixture::start().await;
        let client = fixture.connect().await;
        let guard = soon(Mutex::new(&client, lock).lock()).await.unwrap();

        for path in ["/orders", ORDER, lock] {
            let acl: Vec<_> = acl_of(&client, path).await.iter().map(Acl::to_string).collect();
            assert_eq!(acl, ["world:anyone:cdra", "world:anyone:"], "{path}");
        }
        assert_eq!(acl_of(&client, guard.path()).await, [Acl::open()]);

        assert_refuses_data(&fixture.connect().await).await;
        let error = soon(guard.client().set_data(ORDER, "paid", Version::ANY)).await.unwrap_err();
        assert!(error.to_string().contains("container"), "{error}");
    }
}

#[tokio::test]
async fn containers_of_other_recipes_refuse_data() {
    for recipe in ["semaphore", "election", "group"] {
        let fixture = Fixture::start().await;
        let client = fixture.connect().await;
        let _running: Box<dyn Send> = match recipe {
            "semaphore" => {
                Box::new(soon(Semaphore::new(&client, ORDER, 2).try_acquire()).await.unwrap())
            }
            "election" => Box::new(soon(LeaderLatch::new(&client, ORDER).lead()).await.unwrap()),
            _ => Box::new(soon(Group::new(&client, ORDER).join("ada", "")).await.unwrap()),
        };
        assert_refuses_data(&client).await;
    }
}

#[tokio::test]
async fn concurrent_first_writes_add_an_anchor_and_restore_the_acl() {
    for (lock, method) in LOCKS.into_iter().flat_map(|lock| METHODS.map(|it| (lock, it))) {
        let fixture = Fixture::start().await;
        let client = fixture.connect().await;
        let mutex = Mutex::new(&client, lock);
        let guard = soon(mutex.lock()).await.unwrap();

        for paid in soon(join_all([(); 3].map(|()| pay(&client, method)))).await {
            paid.unwrap();
        }
        assert!(has_anchor(&client).await, "{lock} {method:?}");
        assert_eq!(acl_of(&client, ORDER).await, [Acl::open()]);

        soon(guard.client().set_data(ORDER, "sent", Version::ANY)).await.unwrap();
        soon(guard.release()).await.unwrap();
        soon(mutex.lock()).await.unwrap().release().await.unwrap();
    }
}

/// Without ADMIN in the ACL, and on servers that skip ACLs, the container cannot refuse data.
#[tokio::test(start_paused = true)]
async fn data_outlasts_the_lock_with_each_kind_of_acl_and_server() {
    let usual = InstanceSpec::new().like_apache();
    let crwd = Perms::CREATE | Perms::READ | Perms::WRITE | Perms::DELETE;
    for (spec, perms) in [
        (usual.clone(), Perms::ALL),
        (usual.clone(), crwd),
        (usual.clone().skip_acl(true), Perms::ALL),
        (usual.clone().answer_as(ServerVersion::V3_4), Perms::ALL),
    ] {
        for (lock, method) in LOCKS.into_iter().flat_map(|lock| METHODS.map(|it| (lock, it))) {
            let server = TestingServer::start_with(spec.clone()).await.unwrap();
            let client = server.connect().await.unwrap().with_default_acl(vec![world(perms)]);
            let guard = soon(Mutex::new(&client, lock).lock()).await.unwrap();
            soon(pay(&client, method)).await.unwrap();
            soon(guard.release()).await.unwrap();

            sleep(MANY_CHECKS).await;
            let data = client.get_data(ORDER).await.map(|(data, _)| data).ok();
            assert_eq!(data.as_deref(), Some(&b"paid"[..]), "{perms} {lock} {method:?}");
        }
    }
}

#[tokio::test(start_paused = true)]
async fn locks_for_many_keys_leave_no_nodes() {
    let server = TestingServer::start_with(InstanceSpec::new().like_apache()).await.unwrap();
    let client = server.connect().await.unwrap();
    let before = server.znode_count().await;
    for key in 0..size(100, 10_000) {
        let lock = Mutex::new(&client, format!("/orders/{key}/lock"));
        lock.lock().await.unwrap().release().await.unwrap();
    }

    sleep(MANY_CHECKS).await;
    assert_eq!(server.znode_count().await, before);
}

#[tokio::test(start_paused = true)]
async fn locks_without_data_leave_no_nodes() {
    let server = TestingServer::start_with(InstanceSpec::new().like_apache()).await.unwrap();
    let client = server.connect().await.unwrap();
    for lock in LOCKS {
        let guard = soon(Mutex::new(&client, lock).lock()).await.unwrap();
        assert_refuses_data(&client).await;
        soon(guard.release()).await.unwrap();
    }

    sleep(MANY_CHECKS).await;
    assert_eq!(client.exists("/orders").await.unwrap(), None);
}

#[tokio::test]
async fn only_the_writers_get_their_permission_back() {
    let fixture = Fixture::start().await;
    let options = ConnectOptions::new().auth("digest", "shop:secret");
    let others = world(Perms::READ | Perms::CREATE);
    let acl = vec![Acl::creator_all(), others.clone()];
    let owner = fixture.connect_with(options).await.with_default_acl(acl);
    let guard = soon(Mutex::new(&owner, LOCK).lock()).await.unwrap();

    // This client could create the anchor, but may not store data.
    let stranger = fixture.connect().await;
    for method in METHODS {
        assert_eq!(soon(pay(&stranger, method)).await.unwrap_err().kind(), ErrorKind::NoAuth);
    }
    assert!(!has_anchor(&owner).await);

    soon(pay(&owner, Method::Update)).await.unwrap();
    let usual = acl_of(&owner, guard.path()).await;
    assert_eq!(acl_of(&owner, ORDER).await, usual);
    assert_eq!(acl_of(&owner, ANCHOR).await, usual);
}

/// Returns the clients of a service, and of a person who may do everything but change an ACL.
async fn service_and_person(fixture: &Fixture) -> [Client; 2] {
    let crwd = Perms::CREATE | Perms::READ | Perms::WRITE | Perms::DELETE;
    let acl = vec![
        Acl::new(Perms::ALL, "digest", "shop:dzbWUe+BoZHFZvyDrDT/LzC6kmA=").unwrap(),
        Acl::new(crwd, "digest", "oncall:zqS01g1Y8mNwBEiHuvkSJAeEXr0=").unwrap(),
    ];
    let options = |login| ConnectOptions::new().auth("digest", login).default_acl(acl.clone());
    [
        fixture.connect_with(options("shop:secret")).await,
        fixture.connect_with(options("oncall:secret")).await,
    ]
}

#[tokio::test]
async fn service_and_writer_without_admin_take_a_container_over_in_either_order() {
    for (method, is_service_first) in METHODS.into_iter().flat_map(|it| [(it, true), (it, false)]) {
        let fixture = Fixture::start().await;
        let [service, person] = service_and_person(&fixture).await;
        let guard = soon(Mutex::new(&service, LOCK).lock()).await.unwrap();
        assert_refuses_data(&service).await;

        for client in if is_service_first { [&service, &person] } else { [&person, &service] } {
            soon(pay(client, method)).await.unwrap();
            assert!(has_anchor(client).await, "{method:?}");
        }
        assert_eq!(acl_of(&service, ORDER).await, acl_of(&service, guard.path()).await);
        soon(guard.release()).await.unwrap();
        soon(service.delete_all(ORDER)).await.unwrap();
    }
}

#[tokio::test]
async fn recipes_write_a_container_that_a_writer_without_admin_has_written_first() {
    for is_counter in [true, false] {
        let fixture = Fixture::start().await;
        let [service, person] = service_and_person(&fixture).await;
        let _guard = soon(Mutex::new(&service, LOCK).lock()).await.unwrap();

        for (client, sum) in [(&person, 1), (&service, 2)] {
            if is_counter {
                assert_eq!(soon(Counter::<i64>::new(client, ORDER).add(1)).await.unwrap(), sum);
            } else {
                let node = PersistentNode::persistent(client, ORDER, sum.to_string()).unwrap();
                soon(node.until_created()).await.unwrap();
            }
        }
    }
}

/// Before 3.9.7 and 3.8.8, Apache's servers deny these writes for a while after the take-over.
#[tokio::test]
async fn first_write_to_a_busy_container_succeeds() {
    for method in METHODS {
        let fixture = Fixture::start().await;
        let (writer, worker) = (fixture.connect().await, fixture.connect().await);
        let _guard = soon(Mutex::new(&writer, LOCK).lock()).await.unwrap();

        let work = join_all((0..8).map(async |task| {
            for id in 0..20 {
                drop(Mutex::new(&worker, format!("{ORDER}/{task}-{id}")).lock().await.unwrap());
            }
        }));
        let (_, paid) = soon(futures::future::join(work, pay(&writer, method))).await;
        paid.unwrap();
    }
}

#[tokio::test]
async fn write_succeeds_if_a_new_container_replaces_the_one_that_is_taken_over() {
    for (method, op) in
        METHODS.into_iter().flat_map(|it| [(it, OpCode::GetChildren), (it, OpCode::SetAcl)])
    {
        let fixture = Fixture::start().await;
        let (client, wire) = fixture.connect_wired().await;
        let other = fixture.connect().await;
        soon(other.ensure_path(LOCK, Parents::Container)).await.unwrap();

        let replace = async || {
            other.delete_all(ORDER).await.unwrap();
            other.ensure_path(LOCK, Parents::Container).await.unwrap();
        };
        let (_, paid) =
            soon(futures::future::join(wire.before(op, 1, replace), pay(&client, method))).await;
        paid.unwrap();
        assert!(has_anchor(&client).await, "{method:?} {op:?}");
    }
}

#[tokio::test]
async fn failed_delete_all_keeps_the_anchor_with_its_parent() {
    let fixture = Fixture::start().await;
    let (client, wire) = fixture.connect_wired().await;
    let other = fixture.connect().await;
    soon(other.ensure_path(ORDER, Parents::Container)).await.unwrap();
    soon(pay(&other, Method::Update)).await.unwrap();
    let error = soon(client.delete_all(ANCHOR)).await.unwrap_err();
    assert_eq!(error.kind(), ErrorKind::BadArguments);

    // The client finds this child only when its transaction has failed, and cannot list it.
    let add_child = async || {
        let acl = [world(Perms::CREATE)];
        other.create_with_acl(LOCK, "", CreateMode::Persistent, &acl).await.unwrap();
    };
    let (_, deleted) = soon(futures::future::join(
        wire.before(OpCode::Multi, 1, add_child),
        client.delete_all(ORDER),
    ))
    .await;
    assert_eq!(deleted.unwrap_err().kind(), ErrorKind::NoAuth);
    assert!(has_anchor(&client).await);

    soon(other.delete(LOCK, Version::ANY)).await.unwrap();
    let below = format!("{ANCHOR}/znode-anchor/znode-anchor");
    soon(other.ensure_path(&below, Parents::Persistent)).await.unwrap();
    soon(client.delete_all(ORDER)).await.unwrap();
    assert_eq!(soon(client.exists(ORDER)).await.unwrap(), None);
}

#[tokio::test]
async fn new_chroot_takes_a_container_over() {
    let fixture = Fixture::start().await;
    let client = fixture.connect().await;
    let _guard = soon(Mutex::new(&client, LOCK).lock()).await.unwrap();
    let servers = format!("{}{ORDER}", fixture.connect_string());
    soon(ConnectOptions::new().create_chroot(true).connect(&servers)).await.unwrap();
    assert!(has_anchor(&client).await);
}

#[tokio::test]
async fn recipes_with_a_persistent_node_create_parents_that_take_data() -> Result<(), RecipeError> {
    let fixture = Fixture::start().await;
    let client = fixture.connect().await;
    Queue::new(&client, "/queue/a").put("").await?;
    SimpleQueue::new(&client, "/simple/a").put("").await?;
    ShardedQueue::new(&client, "/sharded/a").put("").await?;
    Counter::<i64>::new(&client, "/counter/a").add(1).await?;
    AtomicValue::new(&client, "/value/a").set("").await?;
    Configuration::<String>::new(&client, "/settings/a").publish(None, &String::new()).await?;
    Semaphore::with_shared_limit(&client, "/permits", "/limit/a", 1)
        .acquire()
        .await?
        .release()
        .await?;
    PersistentNode::persistent(&client, "/node/a", "")?.until_created().await?;

    for name in ["queue", "simple", "sharded", "counter", "value", "settings", "limit", "node"] {
        let parent = format!("/{name}");
        soon(client.set_data(&parent, "settings", Version::ANY)).await.unwrap();
        assert_ne!(fixture.is_container(&parent).await, Some(true), "{parent}");
    }
    Ok(())
}

#[tokio::test]
async fn node_that_is_protected_on_purpose_keeps_its_acl() {
    let fixture = Fixture::start().await;
    let client = fixture.connect().await;
    let acl = [world(Perms::CREATE | Perms::DELETE | Perms::READ | Perms::ADMIN)];
    soon(client.create("/orders", "", CreateMode::Persistent)).await.unwrap();
    soon(client.create_with_acl(ORDER, "", CreateMode::Persistent, &acl)).await.unwrap();

    for method in METHODS {
        assert_eq!(soon(pay(&client, method)).await.unwrap_err().kind(), ErrorKind::NoAuth);
    }
    soon(Counter::<i64>::new(&client, ORDER).add(1)).await.unwrap_err();
    assert_eq!(acl_of(&client, ORDER).await, acl);
    assert!(!has_anchor(&client).await);
}

#[tokio::test]
async fn lost_requests_and_replies_do_not_stop_the_first_write() {
    for cut in CUTS {
        for op in [OpCode::GetAcl, OpCode::SetAcl, OpCode::Create2] {
            let fixture = Fixture::start().await;
            let _guard = soon(Mutex::new(&fixture.connect().await, LOCK).lock()).await.unwrap();
            let (client, wire) = fixture.connect_wired().await;
            soon(client.sync("/")).await.unwrap();

            cut(&wire, op);
            soon(pay(&client, Method::Update)).await.unwrap();
            assert!(wire.handshakes().len() > 1, "{op:?}");
            assert!(has_anchor(&client).await, "{op:?}");
        }
    }
}

#[tokio::test]
async fn cancelled_write_never_leaves_a_writable_container_without_an_anchor() {
    for requests in 1.. {
        let fixture = Fixture::start().await;
        let (client, wire) = fixture.connect_wired().await;
        let _guard = soon(Mutex::new(&client, LOCK).lock()).await.unwrap();

        let paid = wire.drop_after(requests, pay(&client, Method::CreateOrSet)).await;
        let is_writable = acl_of(&client, ORDER).await == [Acl::open()];
        assert!(!is_writable || has_anchor(&client).await, "{requests}");

        soon(pay(&client, Method::CreateOrSet)).await.unwrap();
        if paid.is_some() {
            break;
        }
    }
}

#[tokio::test]
async fn caller_that_asks_for_a_container_gets_no_anchor() {
    let fixture = Fixture::start().await;
    let client = fixture.connect().await;
    let _guard = soon(Mutex::new(&client, LOCK).lock()).await.unwrap();

    soon(client.create_or_set(ORDER, "paying", CreateMode::Container)).await.unwrap();
    assert!(!has_anchor(&client).await);
}

#[tokio::test]
async fn group_with_members_gets_no_anchor() {
    let fixture = Fixture::start().await;
    let client = fixture.connect().await;
    let _member = soon(Group::new(&client, ORDER).join("ada", "")).await.unwrap();

    soon(client.ensure_path(ORDER, Parents::Persistent)).await.unwrap();
    for method in [Method::CreateOrSet, Method::Update, Method::Transact] {
        let error = soon(pay(&client, method)).await.unwrap_err();
        assert!(error.to_string().contains("store the data at another path"), "{error}");
    }
    assert_eq!(soon(client.get_children(ORDER)).await.unwrap(), ["ada"]);
}

#[tokio::test]
async fn anchor_is_no_member_participant_or_service() {
    let fixture = Fixture::start().await;
    let client = fixture.connect().await;
    let guard = soon(Mutex::new(&client, ORDER).lock()).await.unwrap();
    soon(pay(&client, Method::Update)).await.unwrap();
    soon(guard.release()).await.unwrap();

    assert!(soon(Group::new(&client, ORDER).members()).await.unwrap().is_empty());
    assert!(soon(Discovery::new(&client, ORDER).names()).await.unwrap().is_empty());
    let selector = LeaderSelector::new(&client, ORDER);
    soon(selector.run(|_| async { ControlFlow::Break(()) })).await.unwrap();
}

#[tokio::test]
async fn counter_takes_over_a_container_that_has_replaced_its_node() {
    let fixture = Fixture::start().await;
    let client = fixture.connect().await;
    let counter = Counter::<i64>::new(&client, ORDER);
    soon(counter.add(7)).await.unwrap();

    soon(client.delete_all(ORDER)).await.unwrap();
    let _guard = soon(Mutex::new(&client, LOCK).lock()).await.unwrap();
    assert_eq!(soon(counter.add(1)).await.unwrap(), 1);
}

#[tokio::test(start_paused = true)]
async fn recipes_above_a_lock_keep_what_they_store() -> Result<(), RecipeError> {
    let server = TestingServer::start_with(InstanceSpec::new().like_apache()).await.unwrap();
    let client = server.connect().await.unwrap();
    let mut guards = Vec::new();
    for path in ["/counter", "/value", "/settings", "/queue", "/limit", "/node"] {
        guards.push(Mutex::new(&client, format!("{path}/lock")).lock().await?);
    }

    let counter = Counter::<i64>::new(&client, "/counter");
    let value = AtomicValue::new(&client, "/value");
    let settings = Configuration::<String>::new(&client, "/settings");
    let queue = ShardedQueue::new(&client, "/queue");
    let semaphore = Semaphore::with_shared_limit(&client, "/permits", "/limit", 1);
    counter.add(7).await?;
    value.set("kept").await?;
    settings.publish(None, &"kept".to_owned()).await?;
    queue.put("kept").await?;
    semaphore.set_permits(2).await?;
    PersistentNode::persistent(&client, "/node", "kept")?.until_created().await?;
    drop(guards);

    sleep(MANY_CHECKS).await;
    assert_eq!(counter.get().await?, 7);
    assert_eq!(value.get().await?.unwrap(), b"kept");
    assert_eq!(&*settings.get("host").await?.unwrap().settings, "kept");
    assert_eq!(queue.take().await?.data(), b"kept");
    drop(semaphore.try_acquire_many(2).await?);
    assert_eq!(client.get_data("/node").await.unwrap().0, "kept");
    Ok(())
}

#[tokio::test]
async fn persistent_node_is_removed_with_its_anchor() {
    let fixture = Fixture::start().await;
    let client = fixture.connect().await;
    let guard = soon(Mutex::new(&client, ORDER).lock()).await.unwrap();
    let node = PersistentNode::persistent(&client, ORDER, "").unwrap();
    soon(node.until_created()).await.unwrap();
    assert!(!has_anchor(&client).await);

    soon(node.set("paid")).await.unwrap();
    assert!(has_anchor(&client).await);
    soon(guard.release()).await.unwrap();
    soon(node.remove()).await.unwrap();
    assert_eq!(soon(client.exists(ORDER)).await.unwrap(), None);
}

#[tokio::test]
async fn node_with_a_time_to_live_gets_no_anchor() {
    let server = TestingServer::start().await.unwrap();
    let client = server.connect().await.unwrap();
    let _guard = soon(Mutex::new(&client, LOCK).lock()).await.unwrap();

    let node = TtlNode::new(&client, ORDER, GUARD, "paying").unwrap();
    soon(node.until_created()).await.unwrap();
    assert_eq!(client.get_data(ORDER).await.unwrap().0, "paying");
    assert!(!has_anchor(&client).await);
}

/// Earlier releases write these two containers, too, and cannot take them over.
#[tokio::test]
async fn containers_that_jobs_and_sharded_queues_write_have_no_mark() {
    let fixture = Fixture::start().await;
    let (client, wire) = fixture.connect_wired().await;
    soon(ShardedQueue::new(&client, "/queue").put("item")).await.unwrap();
    assert_eq!(acl_of(&client, "/queue").await, [Acl::open()]);

    for path in ["/job", "/a/b/c/d/job"] {
        let done = &Notify::new();
        let job = PeriodicJob::new(&client, path, |time| time + Duration::from_millis(1), GUARD);
        let running = job.run_until(done.notified(), |_, _| async move {
            done.notify_one();
            Ok::<_, LockError>(())
        });
        soon(running).await.unwrap();
        assert_eq!(acl_of(&client, &format!("{path}/instances")).await, [Acl::open()]);
    }
    assert_eq!(wire.count(OpCode::SetAcl), 0);
}

/// The manual advises this for the containers of other libraries.
#[tokio::test(start_paused = true)]
async fn data_in_an_unmarked_container_stays_only_with_a_persistent_child() {
    for has_child in [false, true] {
        let server = TestingServer::start_with(InstanceSpec::new().like_apache()).await.unwrap();
        let client = server.connect().await.unwrap();
        for path in ["/orders", ORDER] {
            client.create(path, "", CreateMode::Container).await.unwrap();
        }
        let guard = soon(Mutex::new(&client, ORDER).lock()).await.unwrap();
        soon(pay(&client, Method::CreateOrSet)).await.unwrap();
        if has_child {
            client.create(ANCHOR, "", CreateMode::Persistent).await.unwrap();
        }
        soon(guard.release()).await.unwrap();

        sleep(MANY_CHECKS).await;
        assert_eq!(client.exists(ORDER).await.unwrap().is_some(), has_child);
    }
}

#[tokio::test]
async fn private_client_stores_no_secret_in_a_public_container() {
    let fixture = Fixture::start().await;
    let client = fixture.connect().await;
    let _guard = soon(Mutex::new(&client, LOCK).lock()).await.unwrap();
    soon(client.add_auth("digest", "ada:secret")).await.unwrap();

    let private = client.with_default_acl(vec![Acl::creator_all()]);
    for method in [Method::CreateOrSet, Method::Transact] {
        let refused = soon(pay(&private, method)).await.unwrap_err();
        assert!(refused.to_string().contains("everybody can read it"), "{refused}");
        assert_eq!(soon(client.get_data(ORDER)).await.unwrap().0, "");
        assert_eq!(soon(client.get_children(ORDER)).await.unwrap(), ["lock"]);
    }

    soon(private.ensure_path(ORDER, Parents::Persistent)).await.unwrap();
    assert_refuses_data(&private).await;

    // A witness gets no data.
    let body = async |tx: znode::TransactionContext| {
        tx.witness(ORDER).await?;
        tx.set("/orders/42/payment", "paid");
        Ok::<_, Error>(())
    };
    soon(private.transact(body)).await.unwrap();
}

#[tokio::test]
async fn private_client_stores_no_secret_in_the_public_parent_of_a_counter() {
    let fixture = Fixture::start().await;
    let client = fixture.connect().await;
    soon(Counter::<i64>::new(&client, LOCK).add(1)).await.unwrap();
    soon(client.delete_all(LOCK)).await.unwrap();
    soon(client.add_auth("digest", "ada:secret")).await.unwrap();

    let private = client.with_default_acl(vec![Acl::creator_all()]);
    for method in [Method::CreateOrSet, Method::Transact] {
        let refused = soon(pay(&private, method)).await.unwrap_err();
        assert!(refused.to_string().contains("use update"), "{refused}");
    }
    soon(pay(&private, Method::Update)).await.unwrap();
}

#[tokio::test]
async fn container_is_taken_over_after_an_unprotected_write() {
    for method in [Method::CreateOrSet, Method::EnsurePath] {
        let fixture = Fixture::start().await;
        let [service, person] = service_and_person(&fixture).await;
        let _guard = soon(Mutex::new(&service, LOCK).lock()).await.unwrap();
        soon(person.set_data(ORDER, "ordered", Version::ANY)).await.unwrap();
        soon(pay(&person, method)).await.unwrap();
        assert!(has_anchor(&person).await, "{method:?}");
    }
}

#[tokio::test(start_paused = true)]
async fn anchor_is_no_job_of_a_cold_standby() {
    let server = TestingServer::start().await.unwrap();
    let client = server.connect().await.unwrap();
    client.ensure_path(ORDER, Parents::Container).await.unwrap();
    pay(&client, Method::CreateOrSet).await.unwrap();

    let standby = znode_recipes::ColdStandby::new(&client, ORDER);
    let job = standby.run(|shift| async move { ControlFlow::Break(shift.path().to_owned()) });
    let job = tokio::time::timeout(MANY_CHECKS, job).await;
    assert!(job.is_err(), "{job:?}");
}

#[tokio::test]
async fn transaction_proves_a_missing_node_without_a_default_acl() {
    let server = TestingServer::start().await.unwrap();
    let client = soon(server.connect()).await.unwrap();
    soon(client.create("/order", "new", CreateMode::Persistent)).await.unwrap();

    let login = ConnectOptions::new().auth("digest", "ada:secret");
    let client = soon(login.connect(&server.connect_string())).await.unwrap();
    let body = async |tx: znode::TransactionContext| {
        assert_eq!(tx.get("/cancellation").await?, None);
        tx.set("/order", "paid");
        Ok::<_, Error>(())
    };
    soon(client.transact(body)).await.unwrap();
    assert_eq!(soon(client.get_data("/order")).await.unwrap().0, "paid");
}
