//! A program that takes a lock and ends, for tests of what the next program finds:
//! `short-program-under-test CONNECT FLAVOR END [ROOTS]`.
//!
//! `FLAVOR` is the flavor of tokio's runtime, or `none`. `END` is how the program ends; it never
//! closes its client. `ROOTS` is a file with the certificates to trust, for a `tls://` server.

use std::env;
use std::error::Error;
use std::future::pending;
use std::thread::JoinHandle;
use std::time::Duration;

use futures::StreamExt;
use tokio::runtime::Builder;
use tokio::sync::oneshot;
use znode::{Client, ConnectOptions};
use znode_recipes::{LeaderLatch, Mutex};
use znode_tests::support::short_programs::{LEADER, LOCK};

/// The session timeout. It is longer than any test waits, so a test notices a lock that is left
/// behind.
const SESSION_TIMEOUT: Duration = Duration::from_secs(40);

type Result<T> = std::result::Result<T, Box<dyn Error>>;

/// Does what `#[tokio::main]` does, with the chosen flavor of runtime.
fn main() -> Result<()> {
    let args: Vec<String> = env::args().skip(1).collect();
    let [connect, flavor, end, roots @ ..] = &args[..] else {
        return Err("usage: short-program-under-test CONNECT FLAVOR END [ROOTS]".into());
    };
    let options = trusting(ConnectOptions::new().session_timeout(SESSION_TIMEOUT), roots)?;
    let mut builder = match &flavor[..] {
        "none" => return futures::executor::block_on(run(options, connect, end, &mut None)),
        "current_thread" => Builder::new_current_thread(),
        "multi_thread" => Builder::new_multi_thread(),
        other => {
            return Err(format!("{other}: must be none, current_thread or multi_thread").into());
        }
    };
    let mut thread = None;
    let ran = builder.enable_all().build()?.block_on(run(options, connect, end, &mut thread));
    if let Some(thread) = thread {
        thread.join().map_err(|_| "the work has panicked")?;
    }
    ran
}

fn trusting(options: ConnectOptions, roots: &[String]) -> Result<ConnectOptions> {
    let Some(roots) = roots.first() else { return Ok(options) };
    Ok(options.tls(znode::TlsOptions::new().root_certificates(std::fs::read(roots)?)))
}

async fn run(
    options: ConnectOptions,
    connect: &str,
    end: &str,
    thread: &mut Option<JoinHandle<()>>,
) -> Result<()> {
    let client = options.connect(connect).await?;
    let guard = Mutex::new(&client, LOCK).lock().await?;
    match end {
        "return" => Ok(()),
        "drop" => {
            drop(guard);
            Ok(())
        }
        "question-mark" => {
            client.get_data("/a/node/that/does/not/exist").await?;
            Ok(())
        }
        "error" => Err("the work has failed".into()),
        "panic" => panic!("the work has panicked"),
        // The guard may be dropped after the task that owns the connection.
        "task" => {
            tokio::spawn(async move {
                let _guard = guard;
                pending::<()>().await;
            });
            Ok(())
        }
        "busy" => {
            for _ in 0..20 {
                let client = client.clone();
                tokio::spawn(async move { while client.get_data("/").await.is_ok() {} });
            }
            for _ in 0..20 {
                client.get_data("/").await?;
            }
            Ok(())
        }
        // Dropping the runtime waits for this work.
        "blocking" => {
            let (started, has_started) = oneshot::channel();
            let ended = until_ended(&client);
            tokio::task::spawn_blocking(move || {
                let _ = started.send(());
                work(guard, ended);
            });
            Ok(has_started.await?)
        }
        // This work continues when the runtime no longer exists.
        "thread" => {
            let ended = until_ended(&client);
            *thread = Some(std::thread::spawn(move || work(guard, ended)));
            Ok(())
        }
        "leader" => {
            guard.release().await?;
            let candidacy = LeaderLatch::new(&client, LEADER).join();
            candidacy.until_leader().await?;
            let ended = until_ended(&client);
            *thread = Some(std::thread::spawn(move || work(candidacy, ended)));
            Ok(())
        }
        other => Err(format!("{other}: no such end").into()),
    }
}

/// Returns a future that resolves when the task of the client has stopped.
fn until_ended(client: &Client) -> impl Future<Output = ()> + use<> {
    client.states().for_each(|_| async {})
}

/// Keeps `held` beyond the end of the runtime. Then prints a line, and works until standard input
/// is closed.
fn work<T>(held: T, ended: impl Future<Output = ()>) {
    Builder::new_current_thread().build().expect("a runtime without drivers").block_on(ended);
    println!("working");
    let _ = std::io::read_to_string(std::io::stdin());
    drop(held);
}
