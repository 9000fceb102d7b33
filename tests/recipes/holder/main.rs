//! A process that holds a lock, for tests that stop it, continue it and kill it:
//! `lock-holder-under-test CONNECT TIMEOUT_MS hold|supervise|count|job|failing-job [SESSION_FILE]`.
//!
//! `hold` takes the lock, reports that, and writes under the lock when it reads a line of input.
//! `supervise` does the same with a supervisor.
//! `count` adds one to a counter under the lock, again and again, and opens a new session whenever
//! the previous one has ended. All three print a line for each result. The other two are replicas
//! of a [periodic job](job).

mod job;

use std::env;
use std::error::Error;
use std::io::Write;
use std::time::Duration;

use tokio::io::{AsyncBufReadExt, BufReader, stdin};
use znode::{Client, ConnectOptions, Outcome, Supervisor, Version};
use znode_recipes::{LockError, LockErrorKind, Mutex};

const LOCK: &str = "/locks/one";
const COUNTER: &str = "/counter";

type Result<T> = std::result::Result<T, Box<dyn Error>>;

#[tokio::main(flavor = "current_thread")]
async fn main() -> Result<()> {
    let args: Vec<String> = env::args().skip(1).collect();
    let [connect, timeout_ms, what, ..] = &args[..] else {
        return Err("usage: lock-holder-under-test CONNECT TIMEOUT_MS MODE [SESSION_FILE]".into());
    };

    let timeout = Duration::from_millis(timeout_ms.parse()?);
    let mut options = ConnectOptions::new().session_timeout(timeout);
    if let Some(file) = args.get(3) {
        options = options.session_file(file);
    }

    match &what[..] {
        "hold" => hold(&options.connect(connect).await?).await,
        "supervise" => {
            let supervisor = Supervisor::start(options, connect)?;
            hold(&supervisor.client()).await
        }
        "count" => loop {
            // The process may be stopped while it connects.
            if let Ok(client) = options.clone().connect(connect).await {
                count(&client).await?;
            }
        },
        "job" => job::run(&Supervisor::start(options, connect)?, false).await,
        "failing-job" => job::run(&Supervisor::start(options, connect)?, true).await,
        other => Err(format!("{other}: must be hold, supervise, count, job or failing-job").into()),
    }
}

fn report(line: &str) -> Result<()> {
    let mut out = std::io::stdout().lock();
    writeln!(out, "{line}")?;
    Ok(out.flush()?)
}

async fn hold(client: &Client) -> Result<()> {
    let guard = Mutex::new(client, LOCK).lock().await?;
    let lost = guard.lost();
    report(&format!("held {}", guard.token().0))?;
    BufReader::new(stdin()).read_line(&mut String::new()).await?;
    match guard.client().set_data("/record", guard.token().0.to_string(), Version::ANY).await {
        Ok(_) => report("written")?,
        Err(error) => report(&format!("refused {:?} {:?}", error.kind(), error.outcome()))?,
    }
    report(&format!("lost {:?}", lost.await))
}

/// Counts until the session has ended.
async fn count(client: &Client) -> Result<()> {
    let mutex = Mutex::new(client, LOCK);
    loop {
        match add_one(client, &mutex).await {
            Ok(token) => report(&format!("done {token}"))?,
            Err(error) if error.outcome() == Outcome::Unknown => report("unknown")?,
            Err(error) if error.is_session_over() => return Ok(()),
            Err(error) if error.kind() == LockErrorKind::LockLost => {}
            Err(error) => return Err(error.into()),
        }
        if client.state().is_terminal() {
            return Ok(());
        }
    }
}

/// Adds one to the counter. It checks no versions, so only the lock prevents that another holder
/// writes between its read and its write.
async fn add_one(client: &Client, mutex: &Mutex) -> std::result::Result<i64, LockError> {
    let guard = mutex.lock().await?;
    let read = client.retry_idempotent(|| client.get_data(COUNTER)).await;
    let Ok((data, _)) = read else { return Err(guard.lost().await.into()) };
    let value: u64 =
        std::str::from_utf8(&data).ok().and_then(|text| text.parse().ok()).unwrap_or(0);
    guard.client().set_data(COUNTER, (value + 1).to_string(), Version::ANY).await?;
    let token = guard.token().0;
    // If the release fails, the end of the session will show that.
    let _ = guard.release().await;
    Ok(token)
}
