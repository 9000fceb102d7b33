//! Callers in another runtime than that of their client: one that is idle, has no timers, or has
//! another time.

use std::future::poll_fn;
use std::pin::pin;
use std::task::Context;
use std::thread;
use std::time::Duration;

use futures::executor::block_on;
use tokio::runtime::{Builder, Runtime};
use znode::{CreateMode, ErrorKind, RetryPolicy, State, Version};
use znode_recipes::{Cache, LeaderLatch, LockOptions, Mutex, Queue};
use znode_testing::TestingServer;
use znode_tests::catalogue::USES;
use znode_tests::support::GUARD;

use super::{MOMENT, on_plain_thread, runtime, start};
use crate::fixture::LOCK;

const HOUR: Duration = Duration::from_secs(3600);

/// Returns a runtime whose clock is paused, and an hour ahead.
fn paused() -> Runtime {
    let runtime = Builder::new_current_thread().enable_all().start_paused(true).build().unwrap();
    runtime.block_on(tokio::time::advance(HOUR));
    runtime
}

#[test]
fn recipes_continue_while_the_runtime_that_made_them_is_idle() {
    on_plain_thread(|| {
        let (server, runtime) = (start(), runtime());
        let client = runtime.block_on(server.connect()).unwrap();
        block_on(client.create("/node", "", CreateMode::Persistent)).unwrap();
        let latch = LeaderLatch::new(&client, LOCK);
        let idle = Builder::new_current_thread().enable_all().build().unwrap();
        let cache = idle.block_on(Cache::node(&client, "/node").start()).unwrap();
        idle.block_on(async { latch.join().until_leader().await }).unwrap();

        let stat = block_on(client.set_data("/node", "new", Version::ANY)).unwrap();
        block_on(cache.get_at_least("/node", stat.mzxid)).unwrap();
        assert_eq!(cache.get("/node").unwrap().data[..], *b"new");
        block_on(latch.join().until_leader()).unwrap();
    });
}

#[test]
fn each_recipe_works_for_a_caller_without_timers_or_with_a_paused_clock() {
    on_plain_thread(|| {
        let runtime = runtime();
        for caller in [Builder::new_current_thread().build().unwrap(), paused()] {
            for recipe in USES {
                let server = start();
                let client = runtime.block_on(server.connect()).unwrap().with_deadline(GUARD);
                let kept = caller.block_on(recipe.begin(&client, "/recipe"));
                drop(kept.unwrap_or_else(|error| panic!("{recipe}: {error}")));
            }
        }
    });
}

#[test]
fn paused_caller_sees_states_and_limits_by_the_clock_of_the_client() {
    on_plain_thread(|| {
        let (server, runtime) = (start(), runtime());
        for client in [block_on(server.connect()), runtime.block_on(server.connect())] {
            let client = client.unwrap();
            paused().block_on(async {
                assert_eq!(client.state(), State::Connected);
                let mutex = Mutex::new(&client, LOCK).with_options(LockOptions::new().strict());
                assert!(mutex.lock().await.unwrap().state().is_held());
                assert!(Cache::node(&client, "/").start().await.unwrap().is_current());
                assert!(Queue::new(&client, "/jobs").take_timeout(MOMENT).await.unwrap().is_none());
                let policy = RetryPolicy::exponential(MOMENT, MOMENT)
                    .attempts_max(u32::MAX)
                    .elapsed_max(4 * MOMENT);
                policy.run_if(&client, |_| true, || client.get_data("/none")).await.unwrap_err();
            });
        }
    });
}

#[test]
fn limit_on_a_plain_thread_follows_the_paused_clock_of_the_client() {
    on_plain_thread(|| {
        paused().block_on(async {
            let server = TestingServer::start().await.unwrap();
            let client = server.connect().await.unwrap();
            let queue = Queue::new(&client, "/jobs");
            let mut take = pin!(queue.take_timeout(4 * GUARD));
            // The runtime waits for each poll. Otherwise its clock could skip a session timeout
            // while the thread is interrupted in the middle of waking the session's task.
            let taken = poll_fn(|cx| {
                let waker = cx.waker();
                let poll = || take.as_mut().poll(&mut Context::from_waker(waker));
                thread::scope(|scope| scope.spawn(poll).join().unwrap())
            });
            assert!(taken.await.unwrap().is_none());
        });
    });
}

#[test]
fn limit_passes_while_the_runtime_of_the_client_is_idle() {
    on_plain_thread(|| {
        let server = start();
        let idle = Builder::new_current_thread().enable_all().build().unwrap();
        let client = idle.block_on(server.connect()).unwrap();
        let reply = runtime().block_on(client.exists("/").timeout(MOMENT));
        assert_eq!(reply.unwrap_err().kind(), ErrorKind::Timeout);
    });
}
