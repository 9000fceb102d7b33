//! Clients, recipes and servers on threads without a tokio runtime, and clients with a thread of
//! their own. These tests run only on our server.

mod ended;
mod other_runtime;
mod own_thread;
mod servers;

use std::panic::resume_unwind;
use std::sync::mpsc::{self, RecvTimeoutError};
use std::thread;
use std::time::Duration;

use futures::executor::block_on;
use tokio::runtime::{Builder, Handle, Runtime};
use znode::{Client, ConnectOptions, ErrorKind, RetryPolicy};
use znode_recipes::Mutex;
use znode_testing::{LostReply, TestingServer};
use znode_tests::catalogue::{USES, stride};
use znode_tests::support::{GUARD, in_time};

use crate::fixture::LOCK;

/// A time limit that is meant to pass.
const MOMENT: Duration = Duration::from_millis(5);

/// More writes than any use of a recipe needs.
const WRITES_MAX: u32 = 100;

/// Runs a test on a new thread, which has no tokio runtime. Fails if the test hangs.
pub(crate) fn on_plain_thread(test: impl FnOnce() + Send + 'static) {
    let (running, ended) = mpsc::channel::<()>();
    let thread = thread::spawn(move || {
        let _running = running;
        assert!(Handle::try_current().is_err());
        test();
    });
    assert_eq!(ended.recv_timeout(2 * GUARD), Err(RecvTimeoutError::Disconnected), "it hangs");
    thread.join().unwrap_or_else(|panic| resume_unwind(panic));
}

fn start() -> TestingServer {
    block_on(TestingServer::start()).unwrap()
}

fn connect(server: &TestingServer, options: ConnectOptions) -> Client {
    block_on(options.connect(&server.connect_string())).unwrap()
}

fn runtime() -> Runtime {
    Builder::new_multi_thread().worker_threads(1).enable_all().build().unwrap()
}

/// Uses each recipe again and again. The first run loses the reply to its first write, and each
/// further run that to a later write.
fn lose_each_reply(connect: impl Fn(&TestingServer, ConnectOptions) -> Client) {
    for recipe in USES {
        let writes = (0..WRITES_MAX).step_by(stride()).find(|&nth| {
            let server = start();
            let client = connect(&server, ConnectOptions::new().reconnect_jitter(Duration::ZERO));
            server.lose_reply(LostReply::of_any_write().after(nth));
            let kept = block_on(recipe.begin(&client, "/recipe"));
            let is_lost = server.lost_replies() > 0;
            drop(kept.unwrap_or_else(|error| panic!("{recipe}, reply {nth} lost: {error}")));
            !is_lost
        });
        assert!(writes.is_some_and(|writes| writes > 0), "{recipe} has {writes:?} writes");
    }
}

#[test]
fn each_recipe_survives_lost_replies_without_any_runtime() {
    on_plain_thread(|| lose_each_reply(connect));
}

#[test]
fn each_recipe_survives_lost_replies_outside_the_runtime_of_its_client() {
    on_plain_thread(|| {
        let runtime = runtime();
        lose_each_reply(|server, options| {
            runtime.block_on(options.connect(&server.connect_string())).unwrap()
        });
    });
}

#[test]
fn time_limits_pass_on_a_plain_thread() {
    on_plain_thread(|| {
        let (server, runtime) = (start(), runtime());
        let holder = connect(&server, ConnectOptions::new());
        let _guard = block_on(Mutex::new(&holder, LOCK).lock()).unwrap();
        let clients = [block_on(server.connect()), runtime.block_on(server.connect())];
        server.delay_replies(GUARD);
        for client in clients.map(Result::unwrap) {
            assert!(
                block_on(in_time(Mutex::new(&client, LOCK).lock_within(MOMENT))).unwrap().is_none()
            );
            let replies =
                [client.exists("/").timeout(MOMENT), client.with_deadline(MOMENT).exists("/")];
            for reply in replies {
                assert_eq!(block_on(reply).unwrap_err().kind(), ErrorKind::Timeout);
            }
        }
    });
}

/// A timer of the client's runtime would panic here.
#[test]
fn pause_on_a_plain_thread_outlives_the_runtime_of_its_client() {
    on_plain_thread(|| {
        let (server, runtime) = (start(), runtime());
        let client = runtime.block_on(server.connect()).unwrap();
        drop(runtime);
        let policy = RetryPolicy::exponential(MOMENT, MOMENT);
        assert_eq!(block_on(policy.retries().pause(&client, ())), Ok(()));
        let locked = block_on(in_time(Mutex::new(&client, LOCK).lock_within(GUARD)));
        assert!(locked.unwrap_err().is_session_over());
    });
}

#[test]
fn client_with_its_own_thread_needs_neither_time_nor_io_of_the_callers_runtime() {
    on_plain_thread(|| {
        let bare = Builder::new_current_thread().build().unwrap();
        for recipe in USES {
            let (server, options) = (start(), ConnectOptions::new().own_thread(true));
            let client = bare.block_on(options.connect(&server.connect_string())).unwrap();
            let kept = bare.block_on(recipe.begin(&client, "/recipe"));
            drop(kept.unwrap_or_else(|error| panic!("{recipe}: {error}")));
            bare.block_on(async { client.exists("/").timeout(GUARD).await }).unwrap();
        }
    });
}
