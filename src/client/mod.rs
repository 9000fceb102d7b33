//! The handle for all operations of a session.

pub(crate) mod compression;
pub(crate) mod handle;
pub(crate) mod operation_span;
pub(crate) mod reply;
pub(crate) mod session_info;
pub(crate) mod session_ticket;
pub(crate) mod watcher;

use std::fmt;
use std::future::Future;
use std::sync::Arc;
use std::time::Duration;

use crate::client::compression::Compression;
use crate::client::handle::Handle;
use crate::client::session_ticket::SessionTicket;
use crate::connect::options::ConnectOptions;
use crate::error::Error;
use crate::io::own_thread::Owner;
use crate::io::runtime::Runtime;
use crate::io::shared::Shared;
use crate::proto::SessionId;
use crate::session::Ending;
use crate::types::acl::Acl;
use crate::types::chroot::Chroot;
use crate::types::path::Path;

/// A handle to one session with an ensemble. Clones are cheap and share the session.
///
/// Requests are queued when a method is called, not when its future is polled, and the server
/// executes the requests of one session in that order. The futures can be awaited in any order. If
/// a future is dropped, its request is still sent.
///
/// When the last client handle and the last watcher of a session are dropped, the session is closed
/// in the background. The session is also closed when the client's tokio runtime stops; the section
/// [The end of a program](crate#the-end-of-a-program) names the exceptions. [`close`](Self::close)
/// closes the session immediately and waits until it is closed. [`detach`](Self::detach) ends the
/// client without closing the session.
///
/// ```no_run
/// # async fn example() -> Result<(), znode::Error> {
/// use znode::{Client, CreateMode};
///
/// let client = Client::connect("zk1:2181,zk2:2181").await?;
/// let same = client.clone();
/// let above = client.create("/jobs", "", CreateMode::Persistent);
/// let below = same.create("/jobs/1", "", CreateMode::Persistent); // executed after `above`
/// above.await?;
/// below.await?;
/// # Ok(())
/// # }
/// ```
#[derive(Clone)]
pub struct Client {
    pub(crate) handle: Arc<Handle>,
    pub(crate) chroot: Chroot,
    pub(crate) default_acl: Arc<[Acl]>,
    /// The time limit for each request of this handle.
    pub(crate) deadline: Option<Duration>,
    /// The compression of data by this handle.
    pub(crate) compression: Compression,
}

impl Client {
    /// Connects to an ensemble and opens a session, with the defaults of [`ConnectOptions`].
    ///
    /// `connect_string` contains the servers, and optionally a chroot, the node below which the
    /// client works; see [`ConnectString`](crate::ConnectString).
    ///
    /// ```no_run
    /// # async fn example() -> Result<(), znode::Error> {
    /// let client = znode::Client::connect("zk1:2181,zk2:2181/billing").await?;
    /// # Ok(())
    /// # }
    /// ```
    ///
    /// # Errors
    /// - `InvalidConnectString`, before anything is sent;
    /// - `Tls(NotConfigured)` if a server has the scheme `tls://`, which needs
    ///   `ConnectOptions::tls` (feature `tls`);
    /// - `ConnectTimeout` if no server has confirmed the session within 10 seconds. The message
    ///   says for each server why it could not be used.
    ///
    /// # Cancel safety
    /// If the future is dropped after a session was opened, this session is closed.
    ///
    /// # Panics
    /// In a tokio runtime without time or IO, unless the client has its own thread.
    pub async fn connect(connect_string: &str) -> Result<Self, Error> {
        ConnectOptions::new().connect(connect_string).await
    }

    /// Creates the first client of a session, whose task runs in `runtime`.
    pub(crate) fn new(
        shared: Arc<Shared>,
        runtime: Runtime,
        owner: Option<Arc<Owner>>,
        chroot: Chroot,
    ) -> Self {
        let default_acl = Arc::from([Acl::open()]);
        let (deadline, compression) = (None, Compression::Unset);
        let handle = Arc::new(Handle::new(shared, runtime, owner));
        Self { handle, chroot, default_acl, deadline, compression }
    }

    /// Returns the chroot of this client.
    ///
    /// ```no_run
    /// # async fn example(client: znode::Client) -> Result<(), znode::Error> {
    /// let billing = client.with_chroot("/billing")?;
    /// assert_eq!(billing.chroot().as_str(), "/billing");
    /// # Ok(())
    /// # }
    /// ```
    pub fn chroot(&self) -> &Path {
        self.chroot.path()
    }

    /// Returns a client that uses the same session, but has another chroot. `below` is the path of
    /// the new chroot, relative to the chroot of this client. The node at this path need not exist,
    /// and is not created.
    ///
    /// ```no_run
    /// # async fn example(client: znode::Client) -> Result<(), znode::Error> {
    /// let billing = client.with_chroot("/billing")?;
    /// billing.get_data("/rate").await?; // reads "/billing/rate"
    /// # Ok(())
    /// # }
    /// ```
    ///
    /// # Errors
    /// `InvalidPath`.
    pub fn with_chroot(&self, below: &str) -> Result<Self, Error> {
        let chroot = self.chroot.join(below);
        let chroot = chroot.map_err(|invalid| Error::invalid_path("with_chroot", invalid))?;
        Ok(Self { chroot, ..self.clone() })
    }

    /// Returns a client that uses the same session, and has no chroot.
    pub(crate) fn without_chroot(&self) -> Self {
        Self { chroot: Chroot::new(Path::root()), ..self.clone() }
    }

    /// Returns a client that uses the same session, and creates nodes with the access control list
    /// `acl` by default.
    ///
    /// ```no_run
    /// # async fn example(client: znode::Client) -> Result<(), znode::Error> {
    /// use znode::{Acl, CreateMode};
    ///
    /// let ours = client.with_default_acl(vec![Acl::creator_all()]);
    /// ours.create("/secret", "", CreateMode::Persistent).await?;
    /// # Ok(())
    /// # }
    /// ```
    #[must_use]
    pub fn with_default_acl(&self, acl: Vec<Acl>) -> Self {
        Self { default_acl: acl.into(), ..self.clone() }
    }

    /// Returns a client that uses the same session, and waits at most `timeout` for the answer to
    /// each request. The time begins when the request is queued.
    /// [`Reply::timeout`](crate::Reply::timeout) describes what happens to a request after the
    /// timeout. If an operation consists of several requests, the limit applies to each of them.
    /// Deletions that continue in the background have no time limit, so that no nodes are left
    /// behind.
    ///
    /// ```no_run
    /// # async fn example(client: znode::Client) -> Result<(), znode::Error> {
    /// let hasty = client.with_deadline(std::time::Duration::from_millis(200));
    /// let (rate, _) = hasty.get_data("/rate").await?;
    /// hasty.without_deadline().delete_all("/jobs/done").await?;
    /// # Ok(())
    /// # }
    /// ```
    #[must_use]
    pub fn with_deadline(&self, timeout: Duration) -> Self {
        Self { deadline: Some(timeout), ..self.clone() }
    }

    /// Returns a client that uses the same session, and has no time limit for requests.
    #[must_use]
    pub fn without_deadline(&self) -> Self {
        Self { deadline: None, ..self.clone() }
    }

    /// Returns a client that uses the same session, and neither compresses the data that it writes
    /// nor decompresses the data that it reads. The original client keeps its own setting for
    /// compression (feature `gzip`).
    ///
    /// ```no_run
    /// # async fn example(client: znode::Client) -> Result<(), znode::Error> {
    /// let (stored, _) = client.without_compression().get_data("/rate").await?;
    /// println!("{} bytes are stored", stored.len());
    /// # Ok(())
    /// # }
    /// ```
    #[must_use]
    pub fn without_compression(&self) -> Self {
        self.plain()
    }

    /// Returns a random number, for unique names. Do not use this number as a secret, because it
    /// can be computed from the seed of the client; see [`ConnectOptions::seed`].
    ///
    /// ```no_run
    /// # async fn example(client: znode::Client) -> Result<(), znode::Error> {
    /// let worker = format!("/workers/{:016x}", client.random());
    /// client.create(&worker, "", znode::CreateMode::Ephemeral).await?;
    /// # Ok(())
    /// # }
    /// ```
    pub fn random(&self) -> u64 {
        self.shared().random()
    }

    /// Closes the session: the servers delete its ephemeral nodes and remove its watches.
    /// Operations that were called before `close` are still executed. Every operation that is
    /// called after `close` fails with `Closed`, even through another handle to this session.
    ///
    /// If the session has already ended for this client, there is nothing to close, and this method
    /// returns `Ok`; [`ConnectOptions::replace`] closes such a session if the servers still keep
    /// it. If the connected server does not answer, this method returns an error after up to two
    /// thirds of the session timeout.
    ///
    /// ```no_run
    /// # async fn example(client: znode::Client) -> Result<(), znode::Error> {
    /// client.close().await?;
    /// # Ok(())
    /// # }
    /// ```
    ///
    /// # Errors
    /// `ConnectionLoss` if no server has confirmed that the session is closed, for example because
    /// the client has no connection at this time. The session then ends when its timeout has
    /// passed, at the latest. All handles to the session are closed nevertheless.
    ///
    /// # Cancel safety
    /// The request is queued when this method is called; dropping the future does not cancel it.
    pub fn close(&self) -> impl Future<Output = Result<(), Error>> + Send + use<> {
        self.shared().announce_close();
        let was_open = !self.state().is_terminal();
        self.handle.close();
        let shared = Arc::clone(&self.handle.shared);
        async move {
            shared.ended().await;
            match shared.ending() {
                // No server has confirmed a session, so no request was sent.
                _ if shared.established().session_id == SessionId::NONE => Ok(()),
                Some(Ending::LeftToExpire) => Err(Error::close_not_told()),
                Some(Ending::Expired | Ending::AuthFailed)
                    if was_open && !shared.handover.is_end_confirmed() =>
                {
                    Err(Error::close_not_told())
                }
                _ => Ok(()),
            }
        }
    }

    /// Stops this client and all other handles to its session, but does not close the session: the
    /// servers keep it until its timeout has passed. Another client can resume it with
    /// [`ConnectOptions::resume`]. Operations that were called before `detach` are completed first.
    ///
    /// The ephemeral nodes of the session remain, including the nodes of locks that this client
    /// holds or waits for. This client cannot delete them any more after it was detached. So
    /// release a lock before you call `detach`, unless the client that resumes the session should
    /// continue to hold this lock.
    ///
    /// ```no_run
    /// # async fn example(client: znode::Client) -> Result<(), znode::Error> {
    /// use znode::ConnectOptions;
    ///
    /// let ticket = client.detach().await?;
    /// let again = ConnectOptions::new().resume(ticket).connect("zk1:2181").await?;
    /// # Ok(())
    /// # }
    /// ```
    ///
    /// # Errors
    /// The reason why the session has ended, if it ended before the client was detached.
    ///
    /// # Cancel safety
    /// The request is queued when this method is called; dropping the future does not cancel it.
    pub fn detach(&self) -> impl Future<Output = Result<SessionTicket, Error>> + Send + use<> {
        self.shared().submissions.detach();
        let shared = Arc::clone(&self.handle.shared);
        async move {
            shared.ended().await;
            match shared.ending() {
                Some(Ending::Detached) | None => {
                    Ok(SessionTicket::new(shared.established(), shared.last_zxid()))
                }
                Some(ending) => Err(Error::ended("detach", ending)),
            }
        }
    }

    /// Returns whether the client was [detached](Self::detach). A detached client cannot be used
    /// any more, but its session was not closed.
    ///
    /// ```no_run
    /// # async fn example(client: znode::Client) -> Result<(), znode::Error> {
    /// let ticket = client.detach().await?;
    /// assert!(client.is_detached() && ticket.session_id() == client.session_id());
    /// # Ok(())
    /// # }
    /// ```
    pub fn is_detached(&self) -> bool {
        self.shared().ending() == Some(Ending::Detached)
    }

    /// Returns a client that uses the same session, and neither compresses nor decompresses data.
    pub(crate) fn plain(&self) -> Self {
        Self { compression: Compression::Plain, ..self.clone() }
    }

    pub(crate) fn shared(&self) -> &Shared {
        &self.handle.shared
    }
}

impl fmt::Debug for Client {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Client")
            .field("session_id", &self.session_id())
            .field("state", &self.state())
            .field("chroot", self.chroot())
            .finish_non_exhaustive()
    }
}
