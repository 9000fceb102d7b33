//! Handles whose background tasks end without them, with their runtime or their supervisor.

use std::pin::pin;
use std::sync::Arc;
use std::task::{Context, Wake, Waker};

use futures::StreamExt;
use futures::executor::block_on;
use tokio::runtime::Builder;
use tokio::sync::Notify;
use znode::proto::OpCode;
use znode::{Client, ConnectOptions, ErrorKind, Outcome, RetryPolicy, Supervisor};
use znode_recipes::{
    CloseMode, Configuration, Discovery, LeaderEvent, LeaderLatch, LockErrorKind, MultiLock, Mutex,
    NodeState, Partitioner, PersistentNode, Queue, ReadWriteLock, ShardedQueue, Strategy,
};
use znode_tests::support::{GUARD, is_pending};

use super::{MOMENT, on_plain_thread, runtime, start};
use crate::fixture::LOCK;
use crate::race::Race;

#[test]
fn candidacies_and_nodes_report_the_end_of_their_runtime() {
    on_plain_thread(|| {
        let (server, runtime) = (start(), runtime());
        let client = runtime.block_on(server.connect()).unwrap();
        let latch = LeaderLatch::new(&client, LOCK);
        let (leader, node) = runtime.block_on(async {
            let leader = latch.join();
            leader.until_leader().await.unwrap();
            let node = PersistentNode::ephemeral(&client, "/node", "").unwrap();
            node.until_created().await.unwrap();
            (leader, node)
        });
        let waiting = latch.join();
        let events = waiting.events();
        drop(runtime);

        let events: Vec<_> = block_on(events.collect());
        assert!(matches!(events.last(), Some(LeaderEvent::Failed(_))), "{events:?}");
        for candidacy in [leader, waiting, latch.join()] {
            assert!(block_on(candidacy.until_leader()).is_err());
            assert!(block_on(candidacy.leave(CloseMode::Silent)).is_err());
        }
        assert!(matches!(node.state(), NodeState::Failed(_)));
        assert!(matches!(block_on(node.states().recv()), Some(NodeState::Failed(_))));
        assert!(block_on(node.until_created()).is_err());
    });
}

#[test]
fn candidacy_of_a_closed_supervisor_announces_no_retry() {
    on_plain_thread(|| {
        let server = start();
        block_on(server.stop());
        let supervisor =
            Supervisor::start(ConnectOptions::new(), &server.connect_string()).unwrap();
        let candidacy = LeaderLatch::supervised(&supervisor, LOCK).join();
        let events = candidacy.events();
        block_on(supervisor.close()).unwrap();
        let events: Vec<_> = block_on(events.collect());
        assert!(matches!(events[..], [LeaderEvent::Failed(_)]), "{events:?}");
    });
}

#[test]
fn blocking_work_gets_errors_from_its_timed_calls_when_the_runtime_ends() {
    on_plain_thread(|| {
        let (server, runtime) = (start(), runtime());
        let client = runtime.block_on(server.connect()).unwrap();
        // As on a thread of `spawn_blocking`.
        let handle = runtime.handle().clone();
        let _entered = handle.enter();
        let queue = Queue::new(&client, "/jobs");
        let mut taking = pin!(queue.take_timeout(GUARD));
        assert!(is_pending(&mut taking));
        let mut retries = RetryPolicy::exponential(MOMENT, MOMENT).retries();
        drop(runtime);
        assert!(block_on(taking).unwrap_err().is_session_over());
        assert_eq!(block_on(retries.pause(&client, ())), Ok(()));
    });
}

#[test]
fn request_after_the_end_of_the_runtime_names_the_cause_and_the_remedy() {
    on_plain_thread(|| {
        let server = start();
        let client = runtime().block_on(server.connect()).unwrap();
        let error = block_on(client.exists("/")).unwrap_err();
        assert_eq!(error.kind(), ErrorKind::Closed);
        for part in ["runtime of this client has ended", "ConnectOptions::own_thread"] {
            assert!(error.to_string().contains(part), "{error}");
        }
    });
}

#[test]
fn work_that_outlives_the_runtime_has_lost_its_locks() {
    on_plain_thread(|| {
        for is_multi_lock in [false, true] {
            let (server, runtime) = (start(), runtime());
            let mutex = Mutex::new(&runtime.block_on(server.connect()).unwrap(), LOCK);
            let work = async { drop(runtime) };
            let done = match is_multi_lock {
                false => block_on(block_on(mutex.lock()).unwrap().run(work)),
                true => {
                    block_on(block_on(MultiLock::new().mutex(&mutex).lock()).unwrap().run(work))
                }
            };
            let error = done.unwrap_err();
            assert_eq!(error.kind(), LockErrorKind::LockLost);
            assert!(error.to_string().contains("own_thread"), "{error}");
        }
    });
}

#[test]
fn subscriptions_and_providers_report_the_end_of_their_runtime() {
    on_plain_thread(|| {
        let server = start();
        let runtime = Builder::new_current_thread().enable_all().build().unwrap();
        let client = runtime.block_on(server.connect()).unwrap();
        let subscribe = || Configuration::<String>::new(&client, "/settings").subscribe("host");
        let provide = || {
            Discovery::new(&client, "/services").provider("api", Strategy::round_robin()).unwrap()
        };
        let early = (subscribe(), provide());
        runtime.block_on(early.1.instance()).unwrap();
        drop(runtime);
        for (subscription, provider) in [early, (subscribe(), provide())] {
            assert!(matches!(block_on(subscription.collect::<Vec<_>>())[..], [Err(_)]));
            assert!(block_on(provider.instance()).is_err());
        }
    });
}

#[test]
fn writes_whose_tasks_end_with_the_runtime_have_an_unknown_outcome() {
    on_plain_thread(|| {
        let runtime =
            Builder::new_current_thread().enable_all().start_paused(true).build().unwrap();
        let race = runtime.block_on(Race::start());
        let node = PersistentNode::persistent(&race.client, "/node", "").unwrap();
        let queue = Queue::new(&race.client, "/jobs");
        let delivery = runtime.block_on(async {
            node.until_created().await.unwrap();
            queue.put("first").await.unwrap();
            queue.take().await.unwrap()
        });

        race.wire.hold_replies();
        let mut removing = pin!(node.remove());
        let mut releasing = pin!(delivery.nack());
        let mut putting = pin!(queue.put("second"));
        assert!(is_pending(&mut removing) && is_pending(&mut releasing));
        runtime.block_on(race.pause_after(OpCode::Multi, &mut putting));
        drop(runtime);

        assert_eq!(block_on(removing).unwrap_err().outcome(), Outcome::Unknown);
        assert_eq!(block_on(releasing).unwrap_err().outcome(), Outcome::Unknown);
        assert_eq!(block_on(putting).unwrap_err().outcome(), Outcome::Unknown);
        assert_eq!(block_on(queue.put("third")).unwrap_err().outcome(), Outcome::NotSent);
    });
}

#[test]
fn calls_whose_tasks_end_with_the_runtime_return_errors() {
    on_plain_thread(|| {
        let server = start();
        let runtime = Builder::new_current_thread().enable_all().build().unwrap();
        let client = runtime.block_on(server.connect()).unwrap();
        let reader = runtime.block_on(ReadWriteLock::new(&client, "/a").read()).unwrap();
        let writer = runtime.block_on(ReadWriteLock::new(&client, "/b").write()).unwrap();
        let partitioner = Partitioner::new(&client, "/tables", ["a"]).unwrap();
        let share = runtime.block_on(partitioner.join("member")).unwrap();
        let queue = ShardedQueue::new(&client, "/jobs");

        let mut upgrading = pin!(reader.try_upgrade());
        let mut downgrading = pin!(writer.downgrade());
        let mut putting = pin!(queue.put("item"));
        assert!(is_pending(&mut upgrading) && is_pending(&mut downgrading));
        assert!(is_pending(&mut putting));
        drop(runtime);

        assert_eq!(block_on(upgrading).unwrap_err().kind(), LockErrorKind::LockLost);
        assert_eq!(block_on(downgrading).unwrap_err().kind(), LockErrorKind::LockLost);
        assert_eq!(block_on(putting).unwrap_err().outcome(), Outcome::NotSent);
        assert!(block_on(share.leave()).is_err());
    });
}

/// A waker that blocks the waking task until the task of a session has ended.
struct BlockingWaker {
    client: Client,
    woken: Notify,
}

impl Wake for BlockingWaker {
    fn wake(self: Arc<Self>) {
        self.woken.notify_one();
        block_on(self.client.states().count());
    }
}

/// One worker of the runtime ends the session's task while another one runs the candidacy's. A
/// thread of the application may still act as the leader then.
#[test]
fn leader_that_is_deposed_by_the_end_of_its_runtime_keeps_its_node_until_it_is_dropped() {
    on_plain_thread(|| {
        let server = start();
        let runtime = Builder::new_multi_thread().worker_threads(2).enable_all().build().unwrap();
        let client = runtime.block_on(server.connect()).unwrap();
        let other = LeaderLatch::new(&block_on(server.connect()).unwrap(), LOCK);
        let first = block_on(other.lead()).unwrap();
        let candidacy = LeaderLatch::new(&client, LOCK).join();

        let mut events = candidacy.events();
        let blocking = Arc::new(BlockingWaker { client, woken: Notify::new() });
        let waker = Waker::from(Arc::clone(&blocking));
        assert!(events.poll_next_unpin(&mut Context::from_waker(&waker)).is_pending());
        drop(first);
        block_on(blocking.woken.notified());
        drop(runtime);

        let events: Vec<_> = block_on(events.collect());
        assert!(matches!(events[1], LeaderEvent::Deposed { .. }), "{events:?}");
        assert!(block_on(other.leader()).unwrap().is_some());
        drop(candidacy);
        drop(block_on(other.lead()).unwrap());
    });
}
