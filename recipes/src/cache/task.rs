//! The background task of a cache: it passes events and replies to the mirror, and sends the reads
//! that the mirror requests.

use std::convert::Infallible;
use std::mem::DropGuard;
use std::sync::Arc;
use std::time::Duration;

use futures::future::{BoxFuture, FutureExt, OptionFuture};
use futures::stream::{FuturesUnordered, StreamExt};
use znode::__private::refusals::Refusals;
use znode::__private::{ClientInternals, check_permissions};
use znode::{AddWatchMode, Client, Error, ErrorKind, PersistentWatcher, ReadOp, ReadResult, Stat};

use super::denied::DeniedNodes;
use super::mirror::{
    AfterError, FinishedRead, ReadKind, ReadOutcome, ReadReply, ReadScheduler, Request,
    ScheduledRead, SessionAtRequest, Timing,
};
use super::session::Session;
use super::shared::Shared;
use crate::error::RecipeError;
use crate::support::catch_up::has_caught_up;
use crate::support::retry::is_unreadable;
use crate::support::sessions::Sessions;

/// Keeps the copies of a cache up to date, until the cache ends.
pub(super) fn follow(shared: Arc<Shared>, sessions: Sessions) -> impl Future<Output = ()> + Send {
    // Ends the cache if the runtime has stopped or the task has panicked. The guard is created
    // outside the future, so that it is dropped even if the task never runs.
    let guard =
        DropGuard::new(shared, |shared| shared.end(RecipeError::task_dropped(&shared.path)));
    async move {
        let shared = &*guard;
        let error = follow_sessions(shared, sessions).await;
        log_end(shared, &error);
        shared.report_end();
        shared.end(error);
    }
}

/// Logs why a cache has ended, because an application that only reads nodes gets no error. Before
/// the cache is filled, its builder returns the error. If the session has ended, the client has
/// already logged that.
fn log_end(shared: &Shared, error: &RecipeError) {
    let state = shared.lock();
    let is_filled = state.mirror.is_filled();
    let session = state.session.clone();
    drop(state);

    if is_filled && !error.is_session_over() {
        tracing::warn!(
            session_id = %session.client.session_id(),
            path = shared.path,
            %error,
            "the cache has ended, and returns only the nodes that it has read before"
        );
    }
}

/// Keeps the copies up to date in one session or, with a supervisor, in each session. Returns why
/// the cache has ended.
async fn follow_sessions(shared: &Shared, mut sessions: Sessions) -> RecipeError {
    let mut watch_backoff = Refusals::<()>::of_recipe();
    watch_backoff.mark_disruptive();

    loop {
        let session = shared.lock().session.clone();
        let Err(error) = follow_session(shared, &session).await;
        if !shared.is_supervised {
            return error;
        }

        let interruption = shared.interrupt(&error);
        // An application that closes its supervisor or ends its runtime expects this.
        if interruption.is_reported && !session.client.is_closing() && !error.is_client_closed() {
            tracing::warn!(
                session_id = %session.client.session_id(),
                path = shared.path,
                %error,
                "cannot update the cache, so its data may be out of date; retrying"
            );
        }

        match interruption.action {
            AfterError::End => return error,
            AfterError::NextSession => {
                // A server that does not know the watch may have ended the session because of it.
                // Other recipes can use the next session during the backoff.
                let client = &session.client;
                let op = error.client_error().map(Error::op);
                if client.ends_with_connection() && op == Some("add_watch") {
                    let delay = watch_backoff.next_delay(client.random());
                    client.runtime().sleep(delay).await;
                }

                if let Err(error) = sessions.next_after(error).await {
                    return error;
                }
                shared.change(|state| state.session = Session::current(&sessions));
            }
            AfterError::Retry(delay) => session.client.runtime().sleep(delay).await,
        }
    }
}

/// Keeps the copies up to date in one session, until the session ends or a request is refused.
async fn follow_session(shared: &Shared, session: &Session) -> Result<Infallible, RecipeError> {
    catch_up(shared, session).await?;

    let mut scheduler = ReadScheduler::new();
    let mut in_flight: FuturesUnordered<BoxFuture<'static, TaskReply>> = FuturesUnordered::new();
    // Until this timer fires, no reads are started for changes that may have been missed.
    // Everything else goes on.
    let mut resync_timer: Option<BoxFuture<'_, ()>> = None;
    let mut denied = DeniedNodes::default();
    let mut check_timer: Option<BoxFuture<'_, ()>> = None;

    loop {
        // An operator usually changes many nodes at once, so the backoff begins again.
        if denied.take_progress() {
            check_timer = None;
        }
        if check_timer.is_none() && !denied.is_empty() {
            let delay = denied.next_delay(session.client.random());
            check_timer = Some(session.client.runtime().sleep(delay).boxed());
        }

        let sent_at = session.snapshot();
        while let Some(request) = next_request(shared, &mut scheduler, sent_at) {
            let is_root = *request.reads[0].job.path == *shared.path;
            in_flight.push(send(session.client.clone(), request, is_root).boxed());
        }

        tokio::select! {
            biased;
            work = shared.pending_work() => {
                // After a reconnect or in a new session, many caches would read at the same time.
                // Lag concerns only this cache, so it reads at once.
                let needs_jitter = if work.needs_watch {
                    let watcher = add_watch(shared, &session.client).await?;
                    shared.set_watcher(watcher)
                } else if work.is_lagging {
                    shared.lock().mirror.reread_stale();
                    false
                } else {
                    work.has_gap
                };
                if needs_jitter {
                    let delay = random_fraction(shared.jitter, &session.client);
                    // If the timer is already running, its reads also cover this gap.
                    if resync_timer.is_none() {
                        resync_timer = Some(session.client.runtime().sleep(delay).boxed());
                    }
                }
            }
            Some(reply) = in_flight.next() => {
                // The events that came before the reply are queued by now, and must be processed
                // first.
                shared.process_events();
                reply.apply(shared, &mut scheduler, &mut denied)?;
            }
            () = shared.probe_requested.notified() => {
                // A caller of `get_at_least` is waiting, so the reads are not delayed any longer.
                if resync_timer.take().is_some() {
                    shared.lock().mirror.reread_stale();
                }
                in_flight.push(probe(session.clone(), shared.path.clone()).boxed());
            }
            Some(()) = OptionFuture::from(resync_timer.as_mut()) => {
                resync_timer = None;
                shared.lock().mirror.reread_stale();
            }
            Some(()) = OptionFuture::from(check_timer.as_mut()) => {
                check_timer = None;
                in_flight.push(check_denied(session.client.clone(), denied.next_check()).boxed());
            }
        }
    }
}

/// Waits until the server has all transactions that earlier sessions have seen. Without this, the
/// copies would return to older states.
async fn catch_up(shared: &Shared, session: &Session) -> Result<(), RecipeError> {
    let Some(cache_zxid) = shared.lock().mirror.zxid_to_catch_up(session.generation) else {
        return Ok(());
    };

    let client = &session.client;
    let is_caught_up = has_caught_up(client, &shared.path, cache_zxid)
        .await
        .map_err(|error| RecipeError::client(&shared.path, error))?;
    if !is_caught_up {
        tracing::warn!(
            session_id = %client.session_id(),
            path = shared.path,
            %cache_zxid,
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
    Probe(Result<SessionAtRequest, Error>),
    /// The result of [`check_denied`].
    Check(Vec<Arc<str>>),
    /// The replies to all reads of a request, or the error of the request.
    Reads(Request, Result<(Vec<ReadReply>, Timing), Error>),
}

impl TaskReply {
    /// Passes the result to the scheduler and the mirror. An error interrupts or ends the cache.
    fn apply(
        self,
        shared: &Shared,
        scheduler: &mut ReadScheduler,
        denied: &mut DeniedNodes,
    ) -> Result<(), RecipeError> {
        match self {
            Self::Probe(Ok(sent_at)) => {
                shared.change(|state| state.mirror.record_reply(sent_at));
                Ok(())
            }
            Self::Check(paths) => {
                for path in paths {
                    if !shared.lock().mirror.reread_unreadable(&path) {
                        denied.record(&path, false);
                    }
                }
                Ok(())
            }
            Self::Reads(request, Ok((replies, timing))) => {
                let finished = scheduler.handle_replies(request, replies, timing);
                for read in &finished {
                    denied.record(&read.job.path, read.outcome.is_denied());
                }
                apply_reads(shared, finished)
            }
            // Each read is sent again separately, and then fails with its own error.
            Self::Reads(request, Err(error)) if request.reads.len() > 1 => {
                tracing::debug!(
                    path = %shared.path,
                    %error,
                    "a read of several nodes failed; reading each node separately"
                );
                match error.kind() {
                    ErrorKind::Unimplemented => scheduler.handle_unsupported(request),
                    _ => scheduler.handle_loss(request),
                }
                Ok(())
            }
            Self::Probe(Err(error)) | Self::Reads(_, Err(error)) => {
                Err(RecipeError::client(&shared.path, error))
            }
        }
    }
}

/// Returns the scheduler's next request. As a function, it releases the lock before the body of the
/// caller's `while let` runs.
fn next_request(
    shared: &Shared,
    scheduler: &mut ReadScheduler,
    sent_at: SessionAtRequest,
) -> Option<Request> {
    scheduler.next_request(&mut shared.lock().mirror, sent_at)
}

/// Passes finished reads to the mirror. Fails if the root is unreadable, or if there are too many
/// nodes.
fn apply_reads(shared: &Shared, finished: Vec<FinishedRead>) -> Result<(), RecipeError> {
    for read in &finished {
        let ReadOutcome::Refused { error, .. } = &read.outcome else { continue };
        let path = &*read.job.path;
        if path == shared.path {
            return Err(RecipeError::client(path, error.clone()));
        }
        // An unreadable node is read again and again, but logged only once.
        if shared.lock().mirror.refusal(path).is_none() {
            tracing::warn!(
                path,
                %error,
                "cannot read a node; leaving this node out of the cache"
            );
        }
    }

    let node_count = shared.change(|state| {
        state.step(|mirror, out| {
            for FinishedRead { job, sent_at, outcome } in finished {
                mirror.handle_read(&job, outcome, sent_at, out);
            }
        });
        state.mirror.len()
    });

    if node_count > shared.nodes_max {
        let max = shared.nodes_max;
        let message = format!("there are more than {max} nodes; raise CacheBuilder::nodes_max");
        return Err(RecipeError::exhausted(&shared.path, message));
    }
    Ok(())
}

/// Sets the persistent watch of the cache.
async fn add_watch(shared: &Shared, client: &Client) -> Result<PersistentWatcher, RecipeError> {
    let mode = if shared.reach.is_root_only() {
        AddWatchMode::Persistent
    } else {
        AddWatchMode::PersistentRecursive
    };
    let result = client.retry_idempotent(|| client.add_watch(&shared.path, mode)).await;
    result.map_err(|error| RecipeError::client(&shared.path, error))
}

/// Finds those of the nodes whose reads may no longer be denied.
async fn check_denied(client: Client, paths: Vec<Arc<str>>) -> TaskReply {
    // A list needs the same permission as the data, and is usually empty.
    let reads = paths.iter().map(|path| ReadOp::get_children(&**path));
    // The scheduler can also read nodes for which one request does not work.
    let Ok(results) = check_permissions(&client, reads).await else {
        return TaskReply::Check(paths);
    };

    let mut changed = Vec::new();
    for (path, result) in paths.into_iter().zip(results) {
        if !result.is_err_and(|error| error.kind() == ErrorKind::NoAuth) {
            changed.push(path);
        }
    }
    TaskReply::Check(changed)
}

/// Returns a random duration between zero and `max`.
fn random_fraction(max: Duration, client: &Client) -> Duration {
    let thousandths = client.random() % 1_000;
    max / 1_000 * u32::try_from(thousandths).unwrap_or(0)
}

/// Sends a read whose reply shows how recent the copies are: it arrives after the events of all
/// transactions that the server had applied.
async fn probe(session: Session, path: String) -> TaskReply {
    let sent_at = session.snapshot();
    let client = session.client;
    let result = client.retry_idempotent(|| client.exists(&path)).await;
    TaskReply::Probe(result.map(|_| sent_at))
}

/// Sends a request of the scheduler, and returns the replies. `is_root` says whether its first read
/// concerns the cache's root.
async fn send(client: Client, request: Request, is_root: bool) -> TaskReply {
    let began_at = client.runtime().now();
    let replies = match &request.reads[..] {
        [read] if is_root && read.job.with_children && read.has_unknown_len() => {
            read_root(&client, &read.job.path).await.map(|reply| vec![reply])
        }
        [read] => read_single(&client, read).await.map(|reply| vec![reply]),
        reads => read_batch(&client, reads).await,
    };

    let latency = client.runtime().now().saturating_duration_since(began_at);
    let timing = Timing { latency, session_timeout: client.session_timeout() };
    TaskReply::Reads(request, replies.map(|replies| (replies, timing)))
}

/// Reads the data and the children of the root together, and retries until a server replies. Unlike
/// other nodes, a root usually has children, so this saves a round trip.
async fn read_root(client: &Client, path: &str) -> Result<ReadReply, Error> {
    let read_both = || {
        let data = client.get_data(path);
        let children = client.get_children(path);
        async move { Ok((data.await?, children.await)) }
    };
    match client.retry_idempotent(read_both).await {
        Ok(((data, stat), Ok(names))) => {
            Ok(ReadReply::DataAndChildren(Box::from(&*data), stat, names))
        }
        // The list is then requested alone. A client may have room for only one request.
        Ok(((data, stat), Err(_))) => Ok(data_reply(&data, stat)),
        Err(error) => error_reply(error),
    }
}

/// Sends one read as its own operation, and retries it until a server replies.
async fn read_single(client: &Client, read: &ScheduledRead) -> Result<ReadReply, Error> {
    let path = &*read.job.path;
    let reply = match read.kind {
        ReadKind::Exists => {
            let result = client.retry_idempotent(|| client.exists(path)).await;
            result.map(|stat| stat.map_or(ReadReply::Missing, ReadReply::Exists))
        }
        ReadKind::Data => {
            let result = client.retry_idempotent(|| client.get_data(path)).await;
            result.map(|(data, stat)| data_reply(&data, stat))
        }
        ReadKind::Children => {
            let result = client.retry_idempotent(|| client.get_children(path)).await;
            result.map(ReadReply::Children)
        }
    };
    reply.or_else(error_reply)
}

/// Sends several reads as one `multiRead`, without retries.
async fn read_batch(client: &Client, reads: &[ScheduledRead]) -> Result<Vec<ReadReply>, Error> {
    let ops = reads.iter().map(|read| match read.kind {
        ReadKind::Children => ReadOp::get_children(&*read.job.path),
        ReadKind::Data | ReadKind::Exists => ReadOp::get_data(&*read.job.path),
    });
    let results = client.multi_read(ops).await?;

    let mut replies = Vec::with_capacity(reads.len());
    for (read, result) in reads.iter().zip(results) {
        let reply = match (read.kind, result) {
            (ReadKind::Data, Ok(ReadResult::Data(data, stat))) => data_reply(&data, stat),
            (ReadKind::Children, Ok(ReadResult::Children(names))) => ReadReply::Children(names),
            (_, Err(error)) => error_reply(error)?,
            // The type of the result does not match the read.
            (_, Ok(_)) => read_single(client, read).await?,
        };
        replies.push(reply);
    }
    Ok(replies)
}

fn data_reply(data: &[u8], stat: Stat) -> ReadReply {
    // Copied, because the bytes may share a buffer with the whole reply.
    ReadReply::Data(Box::from(data), stat)
}

/// Converts an error that concerns only one node to a reply. Returns other errors unchanged.
fn error_reply(error: Error) -> Result<ReadReply, Error> {
    if error.kind() == ErrorKind::NoNode {
        Ok(ReadReply::Missing)
    } else if is_unreadable(&error) {
        Ok(ReadReply::Refused(error))
    } else {
        Err(error)
    }
}
