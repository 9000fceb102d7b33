//! Supervised nodes during random faults. After the faults, exactly those nodes exist whose handles
//! are held.

use std::collections::BTreeMap;
use std::time::Duration;

use tokio::time::sleep;
use znode::{Acl, CreateMode, ErrorKind, Parents, SupervisedEphemeral, Supervisor};
use znode_testing::{ClusterSpec, Faults, InstanceSpec, World};

use super::{PARENT, SUPERVISOR, options, owner};
use crate::{SECOND, seeds};

/// The supervisor of a run, and the nodes whose handles it holds.
struct Service {
    world: World,
    supervisor: Supervisor,
    nodes: BTreeMap<usize, SupervisedEphemeral>,
    /// The number of requests that the test has sent besides those of the supervisor.
    other_requests: u64,
}

/// The maximum number of nodes.
const NODES: usize = 6;

fn path(number: usize) -> String {
    format!("{PARENT}/host-{number}")
}

impl Service {
    /// Connects to two of the servers, however long it takes, and creates the parent of its nodes.
    async fn start(world: World) -> Self {
        let servers = world.cluster().connect_string();
        let servers: Vec<_> = servers.split(',').take(2).collect();
        let options = options().read_only(true).in_flight_max(4).waiting_max(4);
        let options = world.linked(options);
        let supervisor = loop {
            if let Ok(supervisor) = Supervisor::connect(options.clone(), &servers.join(",")).await {
                break supervisor;
            }
        };

        let mut other_requests = 0;
        loop {
            other_requests += 3;
            let client = supervisor.client();
            let created = async {
                client.add_auth("digest", "app:secret").await?;
                client.ensure_path("/app", Parents::Persistent).await?;
                let acl = [Acl::creator_all()];
                client.create_with_acl(PARENT, "", CreateMode::Container, &acl).await
            };
            match created.await {
                Err(error) if error.kind() != ErrorKind::NodeExists => {
                    sleep(SECOND / 10).await; // virtual: the clock is paused
                }
                _ => break Self { world, supervisor, nodes: BTreeMap::new(), other_requests },
            }
        }
    }

    /// Registers nodes, drops handles and overloads the client at random.
    async fn churn(&mut self, until: Duration) {
        while self.world.elapsed() < until {
            let number = self.world.random_below(NODES);
            if self.world.random_below(3) == 0 {
                let client = self.supervisor.client();
                self.other_requests += 50;
                // A request is queued when it is called, so these are sent without being awaited.
                for _ in 0..50 {
                    drop(client.exists("/"));
                }
            }
            if self.nodes.remove(&number).is_none() {
                let node = self.supervisor.ephemeral(&path(number), "x").unwrap();
                self.nodes.insert(number, node);
            }
            self.world.random_pause(SECOND).await;
        }
    }

    /// Replaces the two servers in the supervisor's connect string, and ends its session.
    async fn replace_servers(&self) {
        let client = self.supervisor.client();
        let _follower = client.follow_config();
        for server in [1, 2] {
            sleep(5 * SECOND).await; // virtual: the clock is paused
            self.world.cluster().remove(server).await.unwrap();
            self.world.cluster().stop(server).await;
        }
        sleep(5 * SECOND).await; // virtual: the clock is paused
        self.world.cluster().expire(client.session_id()).await;
    }

    /// Checks that exactly those nodes exist whose handles are held.
    async fn check(&self) {
        let other = self.world.connect().await.unwrap();
        let session = self.supervisor.client().session_id();
        for number in 0..NODES {
            let wanted = self.nodes.contains_key(&number).then_some(session);
            assert_eq!(owner(&other, &path(number)).await, wanted, "{}", path(number));
        }
    }
}

async fn serve(world: World) {
    let mut service = Service::start(world.clone()).await;
    service.churn(20 * SECOND).await;
    world.after_faults().await;
    // The backoff after the last errors ends within this time.
    sleep(30 * SECOND).await; // virtual: the clock is paused
    service.check().await;

    let requests = world.requests(SUPERVISOR).saturating_sub(service.other_requests);
    let seconds = world.elapsed().as_secs();
    assert!(requests < 30 * seconds, "{requests} requests in {seconds} seconds");

    if world.random_below(3) == 0 {
        service.replace_servers().await;
        sleep(30 * SECOND).await; // virtual: the clock is paused
        service.check().await;
    }

    let before = world.requests(SUPERVISOR);
    sleep(60 * SECOND).await; // virtual: the clock is paused
    let idle = world.requests(SUPERVISOR) - before;
    assert!(idle < 120, "{idle} requests in a minute in which nothing happens");
}

/// Read-only phases, deleted parents, overload, expired sessions and replaced servers, all at once.
#[test]
fn exactly_the_registered_supervised_nodes_exist_after_all_faults() {
    let each = InstanceSpec::new().container_checks(SECOND / 2);
    let spec = ClusterSpec::new(5).each(each).read_only_after(SECOND / 2);
    seeds(|simulation| {
        let faults = Faults::random().until(20 * SECOND).clients(1);
        simulation.cluster(spec.clone()).faults(faults).run(serve);
    });
}
