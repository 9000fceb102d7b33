//! Session tickets, with which another client can resume a session.

use crate::client::Client;
use crate::proto::{SessionId, Zxid};
use crate::session::Established;
use crate::session::input::Resume;
use crate::types::secret::Secret;

/// The data that a client needs to resume a session: the id and the password of the session, and
/// the newest transaction that the session has seen.
///
/// Keep the ticket secret, because any client that has the ticket can use the session.
///
/// ```
/// use znode::{SessionId, SessionTicket, Zxid};
///
/// // As it was stored by the process that had the session before.
/// let ticket = SessionTicket::from_parts(SessionId(0x1234), [7; 16], Zxid(99));
/// assert_eq!((ticket.session_id(), ticket.last_zxid()), (SessionId(0x1234), Zxid(99)));
/// assert_eq!(ticket.password(), [7; 16]);
/// assert!(!format!("{ticket:?}").contains("7, 7"), "it does not print its password");
/// ```
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct SessionTicket {
    session_id: SessionId,
    password: Secret,
    last_zxid: Zxid,
}

impl SessionTicket {
    pub(crate) fn new(established: Established, last_zxid: Zxid) -> Self {
        let Established { session_id, password, .. } = established;
        Self { session_id, password, last_zxid }
    }

    /// Creates a ticket from the values of an earlier ticket. Use this method if these values were
    /// stored, for example by another process. `seen` is the [`last_zxid`](Self::last_zxid) of the
    /// earlier ticket.
    pub fn from_parts(session_id: SessionId, password: impl Into<Secret>, seen: Zxid) -> Self {
        Self { session_id, password: password.into(), last_zxid: seen }
    }

    /// Returns a ticket for the session of `client`. The client continues to use the session. To
    /// hand the session over to another client, use [`Client::detach`].
    ///
    /// Resume or replace the session only after the process of `client` has ended. Otherwise, a
    /// [`Supervisor`](crate::Supervisor) in that process can close the session while another
    /// process uses it: when a supervisor has lost a session, it opens a new session and closes the
    /// old one.
    ///
    /// For a restart after a crash, use `ConnectOptions::session_file`, which makes sure of that.
    ///
    /// Until a server has confirmed the session, as right after
    /// [`Supervisor::start`](crate::Supervisor::start), the ticket has the id 0 and names no
    /// session.
    ///
    /// ```no_run
    /// # async fn example(client: znode::Client) -> Result<(), znode::Error> {
    /// use znode::{ConnectOptions, SessionTicket};
    ///
    /// // The client has given up its session, but the servers may still keep it.
    /// if client.state() == znode::State::Expired {
    ///     let options = ConnectOptions::new().replace(SessionTicket::of(&client));
    ///     let client = options.connect("zk1:2181").await?;
    /// }
    /// # Ok(())
    /// # }
    /// ```
    pub fn of(client: &Client) -> Self {
        Self::new(client.shared().established(), client.last_zxid())
    }

    /// Returns the id of the session.
    pub fn session_id(&self) -> SessionId {
        self.session_id
    }

    /// Returns the password of the session.
    pub fn password(&self) -> &[u8] {
        self.password.expose()
    }

    /// Returns the newest transaction that the session has seen. A server that lags behind this
    /// transaction refuses the session.
    pub fn last_zxid(&self) -> Zxid {
        self.last_zxid
    }

    pub(crate) fn resume(&self) -> Resume {
        let Self { session_id, password, last_zxid } = self.clone();
        Resume { session_id, password, last_zxid }
    }
}
