//! Servers that are read-only for a while. Recipes that register something send them few requests,
//! and are registered as soon as a server accepts writes.

use std::any::Any;
use std::ops::ControlFlow;
use std::time::Duration;

use futures::StreamExt;
use futures::future::BoxFuture;
use tokio::time::{sleep, timeout};
use znode::{ConnectOptions, State, Supervisor};
use znode_recipes::{
    Discovery, DoubleBarrier, Group, HotStandby, LeaderLatch, LeaderSelector, Mutex, Partitioner,
    PersistentNode, Queue, Semaphore, ServiceInstance, TtlNode,
};
use znode_testing::{ClusterSpec, Fault, World};

use crate::{SECOND, simulation};

/// The result of a successful registration.
type KeptHandle = Box<dyn Any + Send>;
type Failure = Box<dyn std::error::Error + Send + Sync>;
type Registration = fn(Supervisor) -> BoxFuture<'static, Result<KeptHandle, Failure>>;

/// Registrations that continue in later sessions, with the names of their recipes.
const SUPERVISED: [(&str, Registration); 10] = [
    ("node", |supervisor| {
        Box::pin(async move {
            let node = PersistentNode::supervised(&supervisor, "/app/node", "x")?;
            node.until_created().await?;
            Ok(Box::new(node) as KeptHandle)
        })
    }),
    ("persistent node", |supervisor| {
        Box::pin(async move {
            let node = PersistentNode::supervised_persistent(&supervisor, "/app/persistent", "x")?;
            node.until_created().await?;
            Ok(Box::new(node) as KeptHandle)
        })
    }),
    ("node with a time to live", |supervisor| {
        Box::pin(async move {
            let node = TtlNode::supervised(&supervisor, "/app/ttl", 60 * SECOND, "x")?;
            node.until_created().await?;
            Ok(Box::new(node) as KeptHandle)
        })
    }),
    ("member", |supervisor| {
        Box::pin(async move {
            Ok(Box::new(Group::supervised(&supervisor, "/app/group").join("me", "x").await?)
                as KeptHandle)
        })
    }),
    ("candidate", |supervisor| {
        Box::pin(async move {
            let candidacy = LeaderLatch::supervised(&supervisor, "/app/latch").join();
            candidacy.until_leader().await?;
            Ok(Box::new(candidacy) as KeptHandle)
        })
    }),
    ("instance", |supervisor| {
        Box::pin(async move {
            let discovery = Discovery::supervised(&supervisor, "/app/services");
            Ok(Box::new(discovery.register(ServiceInstance::new("mail", "me")).await?)
                as KeptHandle)
        })
    }),
    ("selector", |supervisor| {
        Box::pin(async move {
            let selector = LeaderSelector::supervised(&supervisor, "/app/selector");
            selector.run(|_| async { ControlFlow::Break(()) }).await?;
            Ok(Box::new(selector) as KeptHandle)
        })
    }),
    ("standby", |supervisor| {
        Box::pin(async move {
            let standby = HotStandby::supervised(&supervisor, "/app/standby");
            standby.run(|_| async { ControlFlow::Break(()) }).await?;
            Ok(Box::new(standby) as KeptHandle)
        })
    }),
    ("partitioner", |supervisor| {
        Box::pin(async move {
            let partitioner = Partitioner::supervised(&supervisor, "/app/parts", ["a"])?;
            Ok(Box::new(partitioner.join("me").await?) as KeptHandle)
        })
    }),
    ("worker", |supervisor| {
        Box::pin(async move {
            let deliveries = Queue::supervised(&supervisor, "/queue").deliveries();
            let taken = deliveries.filter_map(async |delivery| delivery.ok()).boxed().next().await;
            Ok(Box::new(taken.expect("the supervisor is open")) as KeptHandle)
        })
    }),
];

/// Registrations in a single session. These may return the error to the caller instead of waiting.
const IN_ONE_SESSION: [(&str, Registration); 8] = [
    ("node", |supervisor| {
        Box::pin(async move {
            let node = PersistentNode::ephemeral(&supervisor.client(), "/one/node", "x")?;
            node.until_created().await?;
            Ok(Box::new(node) as KeptHandle)
        })
    }),
    ("member", |supervisor| {
        Box::pin(async move {
            Ok(Box::new(Group::new(&supervisor.client(), "/one/group").join("me", "x").await?)
                as KeptHandle)
        })
    }),
    ("candidate", |supervisor| {
        Box::pin(async move {
            let candidacy = LeaderLatch::new(&supervisor.client(), "/one/latch").join();
            candidacy.until_leader().await?;
            Ok(Box::new(candidacy) as KeptHandle)
        })
    }),
    ("lock", |supervisor| {
        Box::pin(async move {
            Ok(Box::new(Mutex::new(&supervisor.client(), "/one/lock").lock().await?) as KeptHandle)
        })
    }),
    ("semaphore", |supervisor| {
        Box::pin(async move {
            let semaphore = Semaphore::new(&supervisor.client(), "/one/semaphore", 2);
            Ok(Box::new(semaphore.acquire().await?) as KeptHandle)
        })
    }),
    ("double barrier", |supervisor| {
        Box::pin(async move {
            let barrier = DoubleBarrier::new(&supervisor.client(), "/one/barrier", 1)?;
            Ok(Box::new(barrier.enter().await?) as KeptHandle)
        })
    }),
    ("partitioner", |supervisor| {
        Box::pin(async move {
            let partitioner = Partitioner::new(&supervisor.client(), "/one/parts", ["a"])?;
            Ok(Box::new(partitioner.join("me").await?) as KeptHandle)
        })
    }),
    ("queue", |supervisor| {
        Box::pin(async move {
            Ok(Box::new(Queue::new(&supervisor.client(), "/one-queue").take().await?) as KeptHandle)
        })
    }),
];

/// Connects a supervisor for each registration, and leaves a single server, which is read-only.
async fn lose_quorum(world: &World, count: usize) -> Vec<Supervisor> {
    let servers = world.cluster().connect_string();
    let mut supervisors = Vec::new();
    for _ in 0..count {
        let options = ConnectOptions::new().session_timeout(2 * SECOND).read_only(true);
        supervisors.push(Supervisor::connect(world.linked(options), &servers).await.unwrap());
    }
    let client = supervisors[0].client();
    for path in ["/queue", "/one-queue"] {
        Queue::new(&client, path).put("x").await.unwrap();
    }
    for server in [1, 2] {
        world.apply(Fault::Kill(server)).await;
    }
    for supervisor in &supervisors {
        while supervisor.client().state() != State::ConnectedReadOnly {
            sleep(SECOND / 10).await; // virtual: the clock is paused
        }
    }
    supervisors
}

/// Begins all registrations while the only server is read-only, and checks that they send few
/// requests. Returns the results after there is a leader again.
async fn register<const N: usize>(
    world: World,
    registrations: [(&'static str, Registration); N],
) -> Vec<(&'static str, Result<KeptHandle, Failure>)> {
    let supervisors = lose_quorum(&world, N).await;
    let mut registering = Vec::new();
    for ((name, register), supervisor) in registrations.into_iter().zip(&supervisors) {
        registering.push((name, world.spawn(register(supervisor.clone()))));
    }
    sleep(20 * SECOND).await; // virtual: the clock is paused
    let requests = || (0..N).map(|link| world.requests(link)).collect::<Vec<_>>();
    let before = requests();
    sleep(60 * SECOND).await; // virtual: the clock is paused
    let counts = requests().into_iter().zip(before).map(|(after, before)| after - before);
    let counts: Vec<_> = registering.iter().map(|(name, _)| *name).zip(counts).collect();
    // An idle client sends a ping every two thirds of a second.
    assert!(counts.iter().all(|(_, count)| *count < 200), "in a minute: {counts:?}");
    world.apply(Fault::MendAll).await;
    let mut results = Vec::new();
    for (name, registering) in registering {
        let result = timeout(60 * SECOND, registering).await;
        results.push((name, result.unwrap_or_else(|_| panic!("{name} does not return")).unwrap()));
    }
    results
}

fn simulate<const N: usize>(
    registrations: [(&'static str, Registration); N],
    check: fn(&str, Result<KeptHandle, Failure>),
) {
    let spec = ClusterSpec::new(3).read_only_after(SECOND / 2);
    let simulation = simulation(1).cluster(spec).time_limit(Duration::from_secs(600));
    simulation.run(|world| async move {
        for (name, result) in register(world, registrations).await {
            check(name, result);
        }
    });
}

#[test]
fn supervised_recipes_wait_until_a_read_only_server_accepts_writes() {
    simulate(SUPERVISED, |name, result| {
        assert!(result.is_ok(), "{name}: {:?}", result.err());
    });
}

#[test]
fn recipes_send_few_requests_to_a_read_only_server() {
    simulate(IN_ONE_SESSION, |name, result| {
        if let Err(error) = result {
            assert!(format!("{error:?}").contains("NotReadOnly"), "{name}: {error:?}");
        }
    });
}
