//! A lock holder whose server is cut off from its quorum. The server still answers pings, while the
//! leader lets the session expire. This test starts its own ensemble of our servers.

use std::time::Duration;

use tokio::time::Instant;
use znode::{Client, ConnectOptions, State};
use znode_recipes::{GuardState, LockOptions, LostReason, Mutex};
use znode_testing::{ClusterSpec, InstanceSpec, TestingCluster};
use znode_tests::support::spawn;

use crate::fixture::{LOCK, children_are, soon};

const TICK: Duration = Duration::from_millis(200);
/// The session timeout. It is shorter than the time after which a follower disconnects from a
/// silent leader.
const T: Duration = Duration::from_millis(900);
const ROUNDS: usize = 4;

#[allow(clippy::disallowed_methods, reason = "the test compares when things happened")]
fn now() -> Instant {
    Instant::now()
}

async fn cluster() -> TestingCluster {
    let spec = ClusterSpec::new(3).each(InstanceSpec::new().tick(TICK));
    soon(TestingCluster::start_with(spec)).await.unwrap()
}

async fn connect(cluster: &TestingCluster, id: u64, timeout: Duration) -> Client {
    let options = ConnectOptions::new().session_timeout(timeout).tick_time(TICK);
    let options = options.connector(cluster.connector());
    soon(options.connect(&cluster.server(id).connect_string())).await.unwrap()
}

/// The deadline passes before another client gets the lock, even if the follower is cut off right
/// after it has forwarded a write, and before it has reported that its client is alive. See
/// CURATOR-206.
#[tokio::test(start_paused = true)]
async fn a_lock_is_granted_only_after_the_deadline_of_its_previous_holder() {
    let cluster = cluster().await;
    let leader = cluster.leader().await;
    let (follower, rest): (Vec<u64>, _) =
        [1, 2, 3].into_iter().partition(|id| *id == leader % 3 + 1);
    for round in 0..ROUNDS {
        let client = connect(&cluster, follower[0], T).await;
        let other = connect(&cluster, leader, 10 * T).await;
        let is_strict = round % 2 == 0;
        let options = LockOptions::new();
        let options = if is_strict { options.strict() } else { options };
        let mutex = Mutex::new(&client, LOCK).with_options(options);
        let guard = soon(mutex.lock()).await.unwrap();
        let next = spawn({
            let lock = Mutex::new(&other, LOCK).lock();
            async move { (lock.await.unwrap(), now()) }
        });
        children_are(&other, 2).await;
        // A client is silent for at most a third of the timeout. This is slightly less.
        tokio::time::sleep(T / 3 - TICK / 10).await; // virtual: the clock is paused
        let mut deadline = soon(guard.renew()).await.unwrap();
        cluster.partition(&follower, &rest);
        let lost = guard.lost();
        let lost = spawn(lost);
        let (next, granted) = soon(next).await.unwrap();
        let believed = guard.state();
        // Replies that were in flight when the connection was cut can have extended the deadline.
        deadline = guard.deadline().unwrap_or(deadline).max(deadline);
        assert!(deadline <= granted, "round {round}: {:?} too late", deadline - granted);
        assert!(next.token() > guard.token());
        if is_strict {
            assert_eq!(believed, GuardState::Lost(LostReason::Overdue));
            assert_eq!(soon(lost).await.unwrap(), LostReason::Overdue);
        } else if client.state() == State::Connected {
            println!("round {round}: a guard that is not strict still reports {believed:?}");
        }
        cluster.heal();
        drop((guard, next));
        soon(cluster.await_converged()).await;
    }
}
