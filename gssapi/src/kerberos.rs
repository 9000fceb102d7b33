//! The SASL mechanism GSSAPI, and its settings.

use std::fmt;
use std::path::PathBuf;

use znode::HostPort;
use znode::sasl::{SaslConversation, SaslError, SaslMechanism, SaslStep};

use crate::context::{LibraryContext, principal_of};
use crate::error::{KerberosError, KerberosFault};
use crate::exchange::Exchange;
use crate::host_name;
use crate::realms;
use crate::server_name::ServerName;
use crate::tickets::Tickets;

/// Authenticates the client by Kerberos, and the servers to the client.
///
/// ```no_run
/// # async fn example() -> Result<(), znode::Error> {
/// use znode::ConnectOptions;
/// use znode_gssapi::Kerberos;
///
/// let client = ConnectOptions::new().sasl(Kerberos::new()).connect("zk1:2181,zk2:2181").await?;
/// # Ok(())
/// # }
/// ```
///
/// By default the client uses the ticket of `kinit`, from the cache that `KRB5CCNAME` or
/// `krb5.conf` names. Each new connection uses the ticket that the cache contains at that time.
///
/// With a [`keytab`](Self::keytab) the client gets its tickets by itself, and renews them:
///
/// ```no_run
/// # async fn example() -> Result<(), znode::Error> {
/// use znode::ConnectOptions;
/// use znode_gssapi::Kerberos;
///
/// let billing = Kerberos::new().keytab("/etc/billing.keytab").client_principal("billing");
/// let client = ConnectOptions::new().sasl(billing).connect("zk1:2181,zk2:2181").await?;
/// # Ok(())
/// # }
/// ```
///
/// The principal of a server is composed as by ZooKeeper's Java client: `zookeeper`, the canonical
/// name of the server's host, and the [realm](Self::realm) of this host. Each part can be set:
///
/// ```
/// use znode_gssapi::Kerberos;
///
/// let kerberos = Kerberos::new()
///     .credentials_cache("FILE:/run/billing/krb5cc")
///     .service("zk")
///     .canonicalize_host_name(false)
///     .realm("EXAMPLE.COM");
/// let same_for_all = Kerberos::new().server_principal("zookeeper/ensemble@EXAMPLE.COM");
/// # let _ = (kerberos, same_for_all);
/// ```
#[derive(Debug, Clone, Default)]
#[must_use = "pass it to `ConnectOptions::sasl`"]
pub struct Kerberos {
    tickets: Tickets,
    server: ServerName,
}

impl Kerberos {
    /// Creates the mechanism with the defaults.
    pub fn new() -> Self {
        Self::default()
    }

    /// Takes the tickets from this credentials cache. The name has the same form as in the
    /// environment variable `KRB5CCNAME`, such as `FILE:/run/billing/krb5cc`.
    pub fn credentials_cache(mut self, name: impl Into<String>) -> Self {
        self.tickets.cache = Some(name.into());
        self
    }

    /// Requests tickets from the Kerberos server, with the client's keys in this file. The tickets
    /// stay in memory, unless a [cache](Self::credentials_cache) is set, too. A new connection
    /// requests a new ticket if the present ticket has passed half of its lifetime.
    pub fn keytab(mut self, path: impl Into<PathBuf>) -> Self {
        self.tickets.keytab = Some(path.into());
        self
    }

    /// Sets the principal of the client. The default is the principal of the credentials cache, or
    /// the first principal in the keytab.
    pub fn client_principal(mut self, principal: impl Into<String>) -> Self {
        self.tickets.principal = Some(principal.into());
        self
    }

    /// Sets the first part of the servers' principals, which is `zookeeper` by default. Java's
    /// client calls this option `zookeeper.sasl.client.username`.
    pub fn service(mut self, service: impl Into<String>) -> Self {
        self.server.service = service.into();
        self
    }

    /// Sets which host name the principal of a server contains: the canonical name (`true`, the
    /// default), or the name in the connect string (`false`). Java's client calls this option
    /// `zookeeper.sasl.client.canonicalize.hostname`.
    ///
    /// The canonical name is the name that the name service returns for the server's address. It is
    /// only used if a lookup of this name returns the same address; otherwise the name in the
    /// connect string is used.
    pub fn canonicalize_host_name(mut self, enabled: bool) -> Self {
        self.server.is_canonicalized = enabled;
        self
    }

    /// Sets the realm of the servers. Java's client calls this option `zookeeper.server.realm`.
    ///
    /// By default the client uses the first of these realms that knows the server: the realm of its
    /// host in the section `[domain_realm]` of `krb5.conf`, the realm of the client, and the default
    /// realm of `krb5.conf`.
    pub fn realm(mut self, realm: impl Into<String>) -> Self {
        self.server.realm = Some(realm.into());
        self
    }

    /// Sets one principal for all servers, such as `zookeeper/ensemble@EXAMPLE.COM`. If it has no
    /// realm, the [realm](Self::realm) of the servers is added. Java's client calls this option
    /// `zookeeper.server.principal`.
    pub fn server_principal(mut self, principal: impl Into<String>) -> Self {
        self.server.principal = Some(principal.into());
        self
    }

    /// Acquires credentials and a ticket for a server, and returns the login with its first token.
    /// If no realm knows the server, returns the error of the first one. This blocks the thread.
    fn begin_login(&self, server: &HostPort) -> Result<(Login, Vec<u8>), KerberosError> {
        let credentials = self.tickets.acquire()?;
        let subject = self.tickets.subject();
        let client = principal_of(&credentials, &subject)?;
        let host = if self.server.needs_canonical_host() {
            host_name::canonical(server).map_err(|error| {
                let what = format!(
                    "cannot look up {} for the principal of the server: {error}; to use this name \
                     without a lookup, set Kerberos::canonicalize_host_name(false)",
                    server.host()
                );
                KerberosError::new(KerberosFault::UnknownHost, what)
            })?
        } else {
            server.configured_name().to_owned()
        };
        let mut first_error = None;
        for principal in self.server.principals(&host, &client, realms::of_host) {
            tracing::debug!(%server, %client, %principal, "logging in by Kerberos");
            let context = LibraryContext::new(credentials.clone(), &principal, subject.clone())?;
            match Exchange::begin(context) {
                Ok((exchange, token)) => return Ok((Login { exchange, principal }, token)),
                Err(error) => match error.fault() {
                    KerberosFault::UnknownServer | KerberosFault::UnknownRealm => {
                        first_error.get_or_insert(error);
                    }
                    _ => return Err(error),
                },
            }
        }
        Err(first_error.expect("a server has at least one possible principal"))
    }
}

impl SaslMechanism for Kerberos {
    fn begin(&self, host: &HostPort, _: [u8; 16]) -> Box<dyn SaslConversation> {
        Box::new(Conversation { kerberos: self.clone(), server: host.clone(), login: None })
    }

    fn may_block(&self) -> bool {
        true
    }
}

/// The conversation on one connection.
struct Conversation {
    kerberos: Kerberos,
    server: HostPort,
    /// `None` before the first token.
    login: Option<Login>,
}

struct Login {
    exchange: Exchange<LibraryContext>,
    /// The principal of the server.
    principal: String,
}

impl SaslConversation for Conversation {
    fn open(&mut self) -> Result<Vec<u8>, SaslError> {
        let (login, token) = self.kerberos.begin_login(&self.server)?;
        self.login = Some(login);
        Ok(token)
    }

    fn answer(&mut self, token: Option<&[u8]>) -> Result<SaslStep, SaslError> {
        match &mut self.login {
            Some(login) => Ok(login.exchange.answer(token)?),
            None => Err(SaslError::new("the server replied before the client had sent a token")),
        }
    }

    fn refused(&self) -> SaslError {
        let principal = self.login.as_ref().map_or("the server", |login| &login.principal);
        let what = format!(
            "the server refused the ticket for {principal}; its log says why. Its keytab must have \
             the present key of this principal, its clock must be right, and its JAAS section \
             `Server` must name Krb5LoginModule"
        );
        KerberosError::new(KerberosFault::TicketRefused, what).into()
    }
}

/// Prints nothing about the security context: the library would have to be asked, and may block.
impl fmt::Debug for Conversation {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Conversation")
            .field("kerberos", &self.kerberos)
            .field("server", &self.server)
            .finish_non_exhaustive()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn server_answer_before_the_first_client_token_is_refused() {
        let mut conversation = Kerberos::new().begin(&HostPort::new("zk1", 2181), [0; 16]);
        assert!(conversation.answer(None).is_err());
        assert!(format!("{conversation:?}").contains("zk1"));
    }

    #[test]
    fn refused_login_is_reported_as_a_refused_ticket() {
        let conversation = Kerberos::new().begin(&HostPort::new("zk1", 2181), [0; 16]);
        let refused = conversation.refused();
        let error = KerberosError::of(&refused).expect("it has a cause");
        assert_eq!(error.fault(), KerberosFault::TicketRefused);
    }
}
