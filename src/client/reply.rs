//! The future of an operation whose request is already queued.

use std::fmt;
use std::pin::Pin;
use std::sync::{Arc, OnceLock};
use std::task::{Context, Poll, ready};
use std::time::Duration;

use bytes::Bytes;
use tokio::sync::oneshot;
use tokio::task::coop::has_budget_remaining;

use crate::client::Client;
use crate::client::compression::Compression;
use crate::client::operation_span::OperationSpan;
use crate::client::watcher::PendingWatcher;
use crate::error::{Action, Error};
use crate::io::rt::budget::SpendBudget;
use crate::io::rt::timer::Timer;
use crate::proto::{Decode, Decoder, ErrorCode};
use crate::session::{Answer, Cause, Ending, Failure};
use crate::types::chroot::Chroot;
use crate::types::purpose::Purpose;

/// The future of an operation of the client. It resolves to the result of the operation.
///
/// The request is already queued when a method returns this future. It is sent even if the future
/// is never polled.
///
/// ```no_run
/// # async fn example(client: znode::Client) -> Result<(), znode::Error> {
/// use std::time::Duration;
/// use znode::Reply;
///
/// // All three requests are queued now, so this takes one round trip.
/// let reads = ["/a", "/b", "/c"].map(|path| client.get_data(path));
/// for read in reads {
///     let (data, _) = read.await?;
///     println!("{data:?}");
/// }
/// let listed: Reply<_> = client.get_children("/").timeout(Duration::from_secs(1));
/// let children = listed.await?;
/// # Ok(())
/// # }
/// ```
///
/// # Errors
/// Those that the method documents, and those that
/// [every request](crate#what-is-known-after-an-error) can have.
///
/// # Cancel safety
/// Dropping the future does not cancel the request: the request is still executed. If the request
/// sets a watch, the client removes the watch again.
#[must_use = "the operation is in flight, but its failure would go unnoticed"]
pub struct Reply<T> {
    state: State<T>,
}

enum State<T> {
    /// The operation has failed before anything was sent, with this error. `None` after the future
    /// has returned its result.
    Refused(Option<Error>, SpendBudget),
    Waiting(Waiting<T>),
}

struct Waiting<T> {
    reply: oneshot::Receiver<Result<Answer, Failure>>,
    call: Call,
    decode: DecodeFn<T>,
    /// Fires when the caller stops waiting for the reply. Usually the timer is not set.
    deadline: Timer,
}

/// Decodes the reply to an operation into its result.
pub(crate) type DecodeFn<T> = fn(&mut Call, &Answer) -> Result<T, Error>;

/// What the client remembers of an operation until its reply arrives: it needs this to decode the
/// reply and to describe errors.
pub(crate) struct Call {
    /// The operation, with the name of its method.
    pub(crate) op: &'static str,
    /// The path of the operation, as the caller gave it.
    pub(crate) path: Option<Box<str>>,
    /// The chroot to remove from the paths of the reply.
    pub(crate) chroot: Chroot,
    /// The watcher of the request, if it sets a watch.
    pub(crate) armed: Option<PendingWatcher>,
    /// The path and the action of each operation of a transaction.
    pub(crate) op_paths: Box<[(String, Action)]>,
    /// The span of the operation, if a subscriber of `tracing` records it.
    pub(crate) span: Option<Box<OperationSpan>>,
    /// The compression of the data in the reply.
    pub(crate) compression: Compression,
    pub(crate) purpose: Purpose,
    /// The client's `creates_open_nodes`, if a success of this operation decides that.
    pub(crate) creates_open_nodes: Option<Arc<OnceLock<bool>>>,
}

impl Call {
    /// Describes an operation of `client`, and begins its span.
    pub(crate) fn new(client: &Client, op: &'static str, path: Option<&str>) -> Self {
        Self {
            op,
            path: path.map(Box::from),
            chroot: client.chroot.clone(),
            armed: None,
            op_paths: Box::default(),
            span: OperationSpan::begin(client.shared(), op, path),
            compression: client.compression,
            purpose: client.shared().purpose,
            creates_open_nodes: None,
        }
    }

    /// Marks the operation as one that creates a node with the default ACL of `client`.
    pub(crate) fn use_default_acl(&mut self, client: &Client) {
        let decision = &client.shared().creates_open_nodes;
        if decision.get().is_none() && client.default_acl.chosen().is_none() {
            self.creates_open_nodes = Some(Arc::clone(decision));
        }
    }

    /// Records that the operation has created its nodes.
    pub(crate) fn record_creation(&self) {
        if let Some(decision) = &self.creates_open_nodes {
            decision.get_or_init(|| true);
        }
    }

    /// Returns a decoder for the body of the reply, or the server's error.
    #[inline]
    pub(crate) fn accept<'a>(&self, reply: &'a Answer) -> Result<Decoder<'a>, Error> {
        match reply.code {
            ErrorCode::Ok => Ok(Decoder::new(&reply.body)),
            code => Err(self.rejected(code)),
        }
    }

    /// Decodes the record in a reply. Returns an error if the reply has an error code.
    pub(crate) fn read<'a, R: Decode<'a>>(&self, reply: &'a Answer) -> Result<R, Error> {
        let mut decoder = self.accept(reply)?;
        decoder.read().map_err(|error| self.name(Error::undecodable(self.op, error)))
    }

    /// Checks that a reply has one result for each operation of the request.
    pub(crate) fn check_result_count(&self, count: usize) -> Result<(), Error> {
        if count == self.op_paths.len() {
            return Ok(());
        }
        let message = format!("the reply has {count} results instead of {}", self.op_paths.len());
        Err(self.name(Error::unexpected(self.op, &message)))
    }

    /// Decompresses the data in a reply if this client uses compression. Otherwise returns the data
    /// unchanged.
    pub(crate) fn decoded(&self, data: Bytes) -> Result<Bytes, Error> {
        self.compression
            .decode(data)
            .map_err(|error| self.name(Error::invalid_data(self.op, error)))
    }

    #[cold]
    pub(crate) fn rejected(&self, code: ErrorCode) -> Error {
        let error = self.name(Error::rejected(self.op, code));
        error.locate_missing(&self.chroot, self.op == "create")
    }

    /// Records an error in the span of the operation, if it has one.
    #[cold]
    pub(crate) fn fail(&self, error: &Error) {
        if let Some(span) = &self.span {
            span.fail(error);
        }
    }

    /// Adds the path of the operation to an error, and a hint if the session has ended.
    pub(crate) fn name(&self, error: Error) -> Error {
        error.with_path(self.path.as_deref()).with_session_hint(self.purpose)
    }

    /// Removes and returns the watcher that the operation sets. Panics if the operation sets none.
    pub(crate) fn watcher(&mut self) -> PendingWatcher {
        self.armed.take().expect("the operation was made with a watcher, and is answered once")
    }

    /// Returns a path of the reply without the chroot of the client. A path outside the chroot is
    /// an error.
    pub(crate) fn strip(&self, path: &str) -> Result<String, Error> {
        self.chroot.strip(path).map(str::to_owned).ok_or_else(|| {
            let chroot = self.chroot.path();
            let message =
                format!("the path {path:?} is not below {chroot:?}, this client's chroot");
            self.name(Error::unexpected(self.op, &message))
        })
    }
}

impl<T> Reply<T> {
    pub(crate) fn refused(error: Error) -> Self {
        Self { state: State::Refused(Some(error), SpendBudget::default()) }
    }

    pub(crate) fn waiting(
        reply: oneshot::Receiver<Result<Answer, Failure>>,
        call: Call,
        decode: DecodeFn<T>,
        deadline: Timer,
    ) -> Self {
        Self { state: State::Waiting(Waiting { reply, call, decode, deadline }) }
    }

    /// Sets the timeout for the reply, counted from now. It replaces the timeout of the client; see
    /// [`Client::with_deadline`](crate::Client::with_deadline).
    ///
    /// A timeout does not cancel the request, even if the request is still in the client's queue,
    /// because later requests in the queue can depend on it. So the request can still be executed,
    /// and the error is `Timeout` with the outcome `Unknown`.
    ///
    /// ```no_run
    /// # async fn example(client: znode::Client) -> Result<(), znode::Error> {
    /// use std::time::Duration;
    ///
    /// let (data, _) = client.get_data("/a").timeout(Duration::from_millis(500)).await?;
    /// # Ok(())
    /// # }
    /// ```
    pub fn timeout(mut self, timeout: Duration) -> Self {
        if let State::Waiting(waiting) = &mut self.state {
            waiting.deadline.reset(timeout);
        }
        self
    }
}

// No field is ever pinned: `T` only appears as the result of a function pointer.
impl<T> Unpin for Reply<T> {}

impl<T> Future for Reply<T> {
    type Output = Result<T, Error>;

    /// # Panics
    /// If the future is polled again after it has returned its result.
    fn poll(mut self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<Self::Output> {
        let state = &mut self.state;
        let result = match state {
            State::Refused(error, budget) => {
                ready!(Pin::new(budget).poll(cx));
                Err(error.take().expect("polled again after it was ready"))
            }
            State::Waiting(waiting) => match waiting.poll_result(cx) {
                Poll::Ready(result) => result,
                Poll::Pending => {
                    // The deadline comes second, so that a reply that is ready wins.
                    ready!(Pin::new(&mut waiting.deadline).poll(cx));
                    Err(waiting.call.name(Error::timeout(waiting.call.op)))
                }
            },
        };

        if let (Err(error), State::Waiting(waiting)) = (&result, &*state) {
            waiting.call.fail(error);
        }

        // This drops the watcher of the request, if it has one, and so removes its watch.
        *state = State::Refused(None, SpendBudget::default());
        Poll::Ready(result)
    }
}

impl<T> Waiting<T> {
    fn poll_result(&mut self, cx: &mut Context<'_>) -> Poll<Result<T, Error>> {
        let Self { reply, call, decode, .. } = self;

        // tokio limits how many results a task may take before other tasks get a turn. The channel
        // would enforce this limit with a delayed wake-up, and a `FuturesUnordered` would then poll
        // all its other futures in vain: it stops only for futures that wake themselves.
        if !has_budget_remaining() {
            cx.waker().wake_by_ref();
            return Poll::Pending;
        }

        // A runtime that shuts down drops the send task, and the reply with it.
        let runtime_ended = Failure { cause: Cause::Ended(Ending::RuntimeEnded), sent: true };
        let received = ready!(Pin::new(reply).poll(cx)).unwrap_or(Err(runtime_ended));
        Poll::Ready(match received {
            Ok(reply) => decode(call, &reply),
            Err(failure) => Err(call.name(Error::failed(call.op, failure))),
        })
    }
}

impl<T> fmt::Debug for Reply<T> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match &self.state {
            State::Refused(error, _) => f.debug_tuple("Refused").field(error).finish(),
            State::Waiting(waiting) => f
                .debug_struct("Waiting")
                .field("op", &waiting.call.op)
                .field("path", &waiting.call.path)
                .finish(),
        }
    }
}
