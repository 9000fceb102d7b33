//! The background task of a cache: it passes events and answers to the mirror, and sends the reads
//! that the mirror requests.

use std::convert::Infallible;
use std::future::pending;
use std::sync::Arc;
use std::time::Duration;

use futures::future::{BoxFuture, FutureExt};
use futures::stream::{FuturesUnordered, StreamExt};
use znode::refusals::Refusals;
use znode::{AddWatchMode, Client, Error, ErrorKind, PersistentWatcher, ReadOp, ReadResult, Stat};

use super::mirror::{
    AfterError, Answer, Ask, FinishedRead, Job, ReadOutcome, ReadScheduler, Request, ScheduledRead,
    SessionAtRequest,
};
use super::session::Session;
use super::shared::Shared;
use crate::error::RecipeError;
use crate::support::catch_up::has_caught_up;
use crate::support::retry::is_unreadable;
use crate::support::sessions::Sessions;

/// Keeps the copies of a cache up to date, until the cache ends.
pub(super) fn follow(shared: Arc<Shared>, sessions: Sessions) -> impl Future<Output = ()> + Send {
    // This is dropped even if the task has never run.
    let over = EndOnDrop(shared);
    async move {
        let error = follow_sessions(&over.0, sessions).await;
        log_end(&over.0, &error);
        over.0.report_end();
        over.0.end(error);
    }
}

/// Logs why a cache has ended, because a program that only reads nodes gets no error. Before the
/// cache is filled, its builder returns the error. If the session has ended, the client has already
/// logged that.
fn log_end(shared: &Shared, error: &RecipeError) {
    let (is_filled, session) = {
        let copied = shared.lock();
        (copied.mirror.is_filled(), copied.session.clone())
    };
    if is_filled && !error.is_session_over() {
        tracing::warn!(
            session_id = %session.client.session_id(),
            path = shared.path,
            %error,
            "the cache has ended, and returns only the nodes that it has read before"
        );
    }
}

/// Ends the cache when this value is dropped, because the runtime has stopped or the task has
/// panicked.
struct EndOnDrop(Arc<Shared>);

impl Drop for EndOnDrop {
    fn drop(&mut self) {
        let Self(shared) = self;
        shared.end(RecipeError::task_dropped(&shared.path));
    }
}

/// Keeps the copies up to date in one session or, with a supervisor, in each session. Returns why
/// the cache has ended.
async fn follow_sessions(shared: &Shared, mut sessions: Sessions) -> RecipeError {
    let mut fatal_watches = Refusals::<()>::of_recipe();
    fatal_watches.mark_disruptive();
    loop {
        let session = shared.lock().session.clone();
        let Err(error) = follow_session(shared, &session).await;
        if !shared.is_supervised {
            return error;
        }
        let interruption = shared.interrupt(&error);
        // A program that closes its supervisor expects this.
        if interruption.is_reported && !session.client.is_closing() {
            tracing::warn!(
                session_id = %session.client.session_id(),
                path = shared.path,
                %error,
                "cannot update the cache, so its data may be out of date; retrying"
            );
        }
        match interruption.then {
            AfterError::End => return error,
            AfterError::NextSession => {
                // A server that does not know the watch may have ended the session because of it.
                // Other recipes can use the next session during the pause.
                let client = &session.client;
                let op = error.client_error().map(Error::op);
                if client.ends_with_connection() && op == Some("add_watch") {
                    client.runtime().sleep(fatal_watches.next_delay(client.random())).await;
                }
                if let Err(error) = sessions.next_after(error).await {
                    return error;
                }
                shared.change(|copied| copied.session = Session::present(&sessions));
            }
            AfterError::Retry(pause) => session.client.runtime().sleep(pause).await,
        }
    }
}

/// Keeps the copies up to date in one session, until the session ends or a request is refused.
async fn follow_session(shared: &Shared, session: &Session) -> Result<Infallible, RecipeError> {
    catch_up(shared, session).await?;
    let mut scheduler = ReadScheduler::new();
    let mut requests: FuturesUnordered<BoxFuture<'static, TaskReply>> = FuturesUnordered::new();
    // During this pause, no reads are started for changes that may have been missed. Everything
    // else goes on.
    let mut pause: Option<BoxFuture<'_, ()>> = None;
    loop {
        let asked = session.asked();
        while let Some(request) = next(shared, &mut scheduler, asked) {
            requests.push(send(session.client.clone(), request).boxed());
        }
        tokio::select! {
            biased;
            pending_work = shared.pending_work() => {
                let is_to_pause = if pending_work.is_unwatched {
                    shared.watched(watch(shared, &session.client).await?)
                } else if pending_work.is_lagging {
                    shared.lock().mirror.reread_stale();
                    false
                } else {
                    pending_work.is_gap
                };
                if is_to_pause {
                    // If there is another gap in the meantime, the same reads cover it.
                    let time = random_fraction(shared.jitter, &session.client);
                    pause.get_or_insert_with(|| session.client.runtime().sleep(time).boxed());
                }
            }
            Some(returned) = requests.next() => {
                // The events that came before the answer are queued by now, and must be processed
                // first.
                shared.process_events();
                returned.apply(shared, &mut scheduler)?;
            }
            () = shared.asked.notified() => {
                // A caller of `get_at_least` waits for an answer, so the pause ends now.
                if pause.take().is_some() {
                    shared.lock().mirror.reread_stale();
                }
                requests.push(probe(session.clone(), shared.path.clone()).boxed());
            }
            () = pause_elapsed(&mut pause) => {
                pause = None;
                shared.lock().mirror.reread_stale();
            }
        }
    }
}

/// Waits until the server has all transactions that earlier sessions have seen. Without this, the
/// copies would return to older states.
async fn catch_up(shared: &Shared, session: &Session) -> Result<(), RecipeError> {
    let Some(seen) = shared.lock().mirror.seen_before(session.generation) else { return Ok(()) };
    let client = &session.client;
    let has_all = has_caught_up(client, &shared.path, seen).await;
    if !has_all.map_err(|error| RecipeError::client(&shared.path, error))? {
        tracing::warn!(
            session_id = %client.session_id(),
            path = shared.path,
            cache_zxid = %seen,
            ensemble_zxid = %client.last_zxid(),
            "the servers have older data than this cache, for example after a backup was \
             restored; replacing the cached data with the older data; check the servers for \
             lost changes"
        );
        shared.lock().mirror.distrust();
    }
    Ok(())
}

/// The result of a request that the task of a cache has sent.
enum TaskReply {
    /// The result of [`probe`].
    Probed(Result<SessionAtRequest, Error>),
    /// The answers to all reads of a request, or the error of the request.
    Answers(Request, Result<Vec<Answer>, Error>),
}

impl TaskReply {
    fn apply(self, shared: &Shared, scheduler: &mut ReadScheduler) -> Result<(), RecipeError> {
        match self {
            Self::Probed(asked) => {
                let asked = asked.map_err(|error| RecipeError::client(&shared.path, error))?;
                shared.change(|copied| copied.mirror.note_answer(asked));
                Ok(())
            }
            Self::Answers(request, Ok(answers)) => {
                apply_reads(shared, scheduler.answered(request, answers))
            }
            // Each read is sent again separately, and then fails with its own error.
            Self::Answers(request, Err(error)) if request.reads.len() > 1 => {
                tracing::debug!(
                    path = %shared.path,
                    %error,
                    "a read of several nodes failed; reading each node separately"
                );
                match error.kind() {
                    ErrorKind::Unimplemented => scheduler.refused(request),
                    _ => scheduler.lost(request),
                }
                Ok(())
            }
            Self::Answers(_, Err(error)) => Err(RecipeError::client(&shared.path, error)),
        }
    }
}

fn next(
    shared: &Shared,
    scheduler: &mut ReadScheduler,
    asked: SessionAtRequest,
) -> Option<Request> {
    scheduler.next(&mut shared.lock().mirror, asked)
}

fn apply_reads(shared: &Shared, looked: Vec<FinishedRead>) -> Result<(), RecipeError> {
    for FinishedRead { job: Job { path, .. }, seen, .. } in &looked {
        let ReadOutcome::Refused { error, .. } = seen else { continue };
        if **path == *shared.path {
            return Err(RecipeError::client(path, error.clone()));
        }
        if shared.lock().mirror.refusal(path).is_none() {
            tracing::warn!(
                path = &**path,
                %error,
                "cannot read a node; leaving this node out of the cache"
            );
        }
    }
    let len = shared.change(|copied| {
        copied.step(|mirror, out| {
            for FinishedRead { job, asked, seen } in looked {
                mirror.answered(&job, seen, asked, out);
            }
        });
        copied.mirror.len()
    });
    if len > shared.nodes_max {
        let max = shared.nodes_max;
        let what = format!("there are more than {max} nodes; raise CacheBuilder::nodes_max");
        return Err(RecipeError::exhausted(&shared.path, what));
    }
    Ok(())
}

async fn watch(shared: &Shared, client: &Client) -> Result<PersistentWatcher, RecipeError> {
    let mode = match shared.reach.is_root_only() {
        true => AddWatchMode::Persistent,
        false => AddWatchMode::PersistentRecursive,
    };
    let watched = client.retry_idempotent(|| client.add_watch(&shared.path, mode)).await;
    watched.map_err(|error| RecipeError::client(&shared.path, error))
}

/// Waits until the pause is over. Waits forever if there is no pause.
async fn pause_elapsed(pause: &mut Option<BoxFuture<'_, ()>>) {
    match pause {
        Some(pause) => pause.await,
        None => pending().await,
    }
}

/// Returns a random part of `time`.
fn random_fraction(time: Duration, client: &Client) -> Duration {
    let share = client.random() % 1_000;
    time / 1_000 * u32::try_from(share).unwrap_or(0)
}

/// Sends a read whose answer shows how recent the copies are: it arrives after the events of all
/// transactions that the server had applied.
async fn probe(session: Session, path: String) -> TaskReply {
    let (asked, client) = (session.asked(), session.client);
    let looked = client.retry_idempotent(|| client.exists(&path)).await;
    TaskReply::Probed(looked.map(|_| asked))
}

/// Sends a request of the scheduler, and returns the answers.
async fn send(client: Client, request: Request) -> TaskReply {
    let answers = match &request.reads[..] {
        [read] => answer(&client, read).await.map(|answer| vec![answer]),
        reads => answers(&client, reads).await,
    };
    TaskReply::Answers(request, answers)
}

/// Sends one read as a separate operation, and repeats it until a server answers.
async fn answer(client: &Client, read: &ScheduledRead) -> Result<Answer, Error> {
    let path = &*read.job.path;
    let answer = match read.ask {
        Ask::Exists => {
            let stat = client.retry_idempotent(|| client.exists(path)).await;
            stat.map(|stat| stat.map_or(Answer::Missing, Answer::Exists))
        }
        Ask::Data => {
            let read = client.retry_idempotent(|| client.get_data(path)).await;
            read.map(|(data, stat)| of_data(&data, stat))
        }
        Ask::Children => {
            client.retry_idempotent(|| client.get_children(path)).await.map(Answer::Children)
        }
    };
    answer.or_else(of_error)
}

/// Sends several reads together as one operation, only once.
async fn answers(client: &Client, reads: &[ScheduledRead]) -> Result<Vec<Answer>, Error> {
    let ops = reads.iter().map(|read| match read.ask {
        Ask::Children => ReadOp::get_children(&*read.job.path),
        Ask::Data | Ask::Exists => ReadOp::get_data(&*read.job.path),
    });
    let results = client.multi_read(ops).await?;
    let mut answers = Vec::with_capacity(reads.len());
    for (read, result) in reads.iter().zip(results) {
        answers.push(match (read.ask, result) {
            (Ask::Data, Ok(ReadResult::Data(data, stat))) => of_data(&data, stat),
            (Ask::Children, Ok(ReadResult::Children(names))) => Answer::Children(names),
            (_, Err(error)) => of_error(error)?,
            // The type of the result does not match the read.
            (_, Ok(_)) => answer(client, read).await?,
        });
    }
    Ok(answers)
}

fn of_data(data: &[u8], stat: Stat) -> Answer {
    // Copied, because the bytes may share a buffer with the whole reply.
    Answer::Data(Box::from(data), stat)
}

fn of_error(error: Error) -> Result<Answer, Error> {
    match error.kind() {
        ErrorKind::NoNode => Ok(Answer::Missing),
        _ if is_unreadable(&error) => Ok(Answer::Refused(error)),
        _ => Err(error),
    }
}
