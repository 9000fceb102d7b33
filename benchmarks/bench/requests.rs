//! Single requests: each session has several pending requests, or sends them when they are due.

use std::collections::VecDeque;
use std::pin::Pin;
use std::sync::{Arc, Mutex, PoisonError};
use std::task::{Context, Poll};
use std::thread;
use std::time::Duration;

use bytes::Bytes;
use futures::FutureExt as _;
use futures::stream::{FuturesUnordered, StreamExt as _};
use tokio::sync::mpsc;
use tokio::task::JoinSet;
use tokio::time::Instant;
use znode::{Client, CreateMode, Created, Reply, Stat, Version};
use znode_benchmarks::{Error, Figure};

use crate::figures::Figures;
use crate::live;
use crate::measure::{Span, Times, answered};
use crate::options::{Mode, Options};

/// The requests of a session, with a node of its own.
#[derive(Clone)]
struct Load {
    client: Client,
    path: String,
    mode: Mode,
    data: Vec<u8>,
    count: u64,
}

/// A pending request.
enum Request {
    Get(Reply<(Bytes, Stat)>),
    Set(Reply<Stat>),
    Create(Reply<Created>),
    Delete(Reply<()>),
}

/// Sends load with all sessions at once.
pub(crate) async fn run(
    options: &Options,
    sessions: &[(Client, String)],
) -> Result<Figures, Error> {
    let span = Span::after_warmup(options);
    let mut tasks = JoinSet::new();
    let mut schedules = Vec::new();
    for (client, path) in sessions {
        let mut load = Load {
            client: client.clone(),
            path: path.clone(),
            mode: options.mode,
            data: vec![b'x'; options.payload],
            count: 0,
        };
        if options.unordered || options.tasks {
            let send_next = move || load.send_next();
            tasks.spawn(send_repeatedly(options.clone(), span, send_next));
        } else if options.rate.is_some() {
            let (schedule, due) = mpsc::unbounded_channel();
            schedules.push(schedule);
            tasks.spawn(load.run_when_due(span, due));
        } else {
            tasks.spawn(load.run_in_order(span, options.depth.max(1)));
        }
    }

    if let Some(rate) = options.rate {
        let interval = Duration::try_from_secs_f64(rate.recip())?;
        thread::spawn(move || schedule_requests(span, interval, &schedules));
    }

    if !options.allocations {
        return span.measure(options, tasks).await;
    }

    live::start();
    let before = answered(sessions);
    let figures = span.measure(options, tasks).await?;
    #[expect(clippy::cast_precision_loss, reason = "figures for people")]
    let per_request = live::allocations() as f64 / (answered(sessions) - before) as f64;
    Ok(figures.with(Figure::Allocations, per_request))
}

/// Notifies one session after the other when a request is due. This uses the system's clock,
/// because that of the runtime has a resolution of a millisecond, which would dominate the result.
#[expect(clippy::disallowed_methods, reason = "programs may read the clock")]
fn schedule_requests(span: Span, each: Duration, schedules: &[mpsc::UnboundedSender<Instant>]) {
    let mut due = Instant::now();
    for schedule in schedules.iter().cycle() {
        due += each;
        if span.is_over(due) {
            return;
        }
        thread::sleep(due.saturating_duration_since(Instant::now()));
        if schedule.send(due).is_err() {
            return;
        }
    }
}

/// Closed loop, like [`Load::run_in_order`], but each future is polled by itself. Other clients
/// must be used like this, because they only queue a request when its future is polled. `send_next`
/// sends a request, and returns the future of its reply.
async fn send_repeatedly<F, E>(
    options: Options,
    span: Span,
    send_next: impl FnMut() -> F + Clone + Send + 'static,
) -> Result<Times, Error>
where
    F: Future<Output = Result<(), E>> + Send,
    Error: From<E>,
{
    let depth = options.depth.max(1);
    if options.tasks {
        in_tasks(span, depth, send_next).await
    } else {
        in_any_order(span, depth, send_next).await
    }
}

/// Awaits each reply in a task of its own.
#[expect(clippy::disallowed_methods, reason = "programs may read the clock")]
async fn in_tasks<F, E>(
    span: Span,
    depth: usize,
    send_next: impl FnMut() -> F + Clone + Send + 'static,
) -> Result<Times, Error>
where
    F: Future<Output = Result<(), E>> + Send,
    Error: From<E>,
{
    // The tasks share their counters, because a histogram for each would not fit into the cache.
    let times = Arc::new(Mutex::new(Times::of(span)?));
    let mut tasks = JoinSet::new();
    for _ in 0..depth {
        let times = Arc::clone(&times);
        let mut send_next = send_next.clone();
        tasks.spawn(async move {
            loop {
                let sent = Instant::now();
                send_next().await?;
                if !times.lock().unwrap_or_else(PoisonError::into_inner).record(sent)? {
                    return Ok::<_, Error>(());
                }
            }
        });
    }

    while let Some(task) = tasks.join_next().await {
        task??;
    }
    let times = Arc::into_inner(times).ok_or("a task still runs")?;
    Ok(times.into_inner().unwrap_or_else(PoisonError::into_inner))
}

/// Awaits all replies in one task, in any order.
#[expect(clippy::disallowed_methods, reason = "programs may read the clock")]
async fn in_any_order<F, E>(
    span: Span,
    depth: usize,
    mut send_next: impl FnMut() -> F,
) -> Result<Times, Error>
where
    F: Future<Output = Result<(), E>>,
    Error: From<E>,
{
    let mut times = Times::of(span)?;
    let mut send_next = || {
        let sent = Instant::now();
        let reply = send_next();
        async move { reply.await.map(|()| sent) }
    };
    let mut pending: FuturesUnordered<_> = (0..depth).map(|_| send_next()).collect();
    while let Some(sent) = pending.next().await {
        if !times.record(sent?)? {
            break;
        }
        pending.push(send_next());
    }
    Ok(times)
}

impl Load {
    /// Closed loop: sends the next request when there is a reply.
    #[expect(clippy::disallowed_methods, reason = "programs may read the clock")]
    async fn run_in_order(mut self, span: Span, depth: usize) -> Result<Times, Error> {
        let mut times = Times::of(span)?;
        let mut pending = VecDeque::with_capacity(depth);
        loop {
            while pending.len() < depth {
                pending.push_back((Instant::now(), self.send_next()));
            }
            let Some((sent, request)) = pending.pop_front() else { break };
            request.await?;
            if !times.record(sent)? {
                break;
            }
        }
        for (_, request) in pending {
            request.await?;
        }
        Ok(times)
    }

    /// Open loop: the time of a request begins when it is due, even if it could not be sent then.
    async fn run_when_due(
        mut self,
        span: Span,
        mut schedule: mpsc::UnboundedReceiver<Instant>,
    ) -> Result<Times, Error> {
        let mut times = Times::of(span)?;
        let mut pending: VecDeque<(Instant, Request)> = VecDeque::new();
        loop {
            let due = match pending.front_mut() {
                None => schedule.recv().await,
                Some((sent, request)) => tokio::select! {
                    biased;
                    due = schedule.recv() => due,
                    answered = request => {
                        answered?;
                        times.record_due(*sent)?;
                        pending.pop_front();
                        continue;
                    }
                },
            };
            let Some(due) = due else { break };
            pending.push_back((due, self.send_next()));
        }

        // The schedule has ended, but the requests in flight still count.
        for (sent, request) in pending {
            request.await?;
            times.record_due(sent)?;
        }
        Ok(times)
    }

    fn send_next(&mut self) -> Request {
        let client = &self.client;
        let path = &self.path;
        let number = self.count;
        self.count += 1;
        let set = || Request::Set(client.set_data(path, &self.data, Version::ANY));
        match self.mode {
            Mode::Set => set(),
            Mode::CreateDelete => {
                let node = format!("{path}/{}", number / 2);
                match number.is_multiple_of(2) {
                    true => {
                        Request::Create(client.create(&node, &self.data, CreateMode::Persistent))
                    }
                    false => Request::Delete(client.delete(&node, Version::ANY)),
                }
            }
            _ => Request::Get(client.get_data(path)),
        }
    }
}

/// Waits for the reply. This is no `async` function, because the future of one would have copies of
/// the reply's future, and its cost would be measured with the client's.
impl Future for Request {
    type Output = Result<(), znode::Error>;

    fn poll(self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<Self::Output> {
        match self.get_mut() {
            Self::Get(reply) => reply.poll_unpin(cx).map_ok(drop),
            Self::Set(reply) => reply.poll_unpin(cx).map_ok(drop),
            Self::Create(reply) => reply.poll_unpin(cx).map_ok(drop),
            Self::Delete(reply) => reply.poll_unpin(cx),
        }
    }
}
