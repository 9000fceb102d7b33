//! A program without an async runtime holds a lock during blocking work:
//! `cargo run -p znode-examples --example synchronous [SECONDS]`.
//!
//! Runs on an embedded server, or on the ensemble at `ZNODE_CONNECT=host:port[,…][/chroot]`. The
//! work takes one second, or `SECONDS`. The embedded server then expires the session, and the
//! program notices that between two steps of its work.

use std::env;
use std::time::Duration;

use futures::executor::block_on;
use znode::ConnectOptions;
use znode_examples::{Ensemble, Error, Timeline};
use znode_recipes::{GuardState, Mutex};

const SESSION_TIMEOUT: Duration = Duration::from_secs(4);
const STEP: Duration = Duration::from_millis(100);

fn main() -> Result<(), Error> {
    let seconds = env::args().nth(1).map_or(Ok(1), |seconds| seconds.parse());
    let seconds = seconds.map_err(|_| "usage: synchronous [SECONDS], with a whole number")?;
    let ensemble = block_on(Ensemble::from_env())?;
    let timeline = Timeline::start();

    // This thread has no tokio runtime, so the client starts a thread of its own.
    let options = ConnectOptions::new().session_timeout(SESSION_TIMEOUT);
    let client = block_on(options.connect(ensemble.connect_string()))?;
    let guard = block_on(Mutex::new(&client, "/synchronous-example").lock())?;
    timeline.say("main", format!("holds the lock, token {}", guard.token()));

    let mut left = Duration::from_secs(seconds);
    while !left.is_zero() {
        work(STEP);
        left = left.saturating_sub(STEP);
        if let GuardState::Lost(reason) = guard.state() {
            return Err(format!("the lock was lost during the work: {reason}").into());
        }
    }
    timeline.say("main", format!("still holds the lock after {seconds} s of blocking work"));

    // Dropping the guard and the client releases the lock and closes the session.
    let Some(server) = ensemble.embedded() else { return Ok(()) };
    block_on(server.expire(client.session_id()));
    timeline.say("server", "has expired the session");
    let reason = loop {
        match guard.state() {
            GuardState::Lost(reason) => break reason,
            _ => work(STEP),
        }
    };
    timeline.say("main", format!("stops, because the lock is lost: {reason}"));
    Ok(())
}

/// Stands for a computation, or for a call of a blocking library.
#[expect(clippy::disallowed_methods, reason = "the example shows work that blocks its thread")]
fn work(duration: Duration) {
    std::thread::sleep(duration);
}
