//! The options for logins, for the default ACL and for TLS.

use std::sync::{Arc, OnceLock};

use super::ConnectOptions;
use crate::error::Error;
use crate::hosts::connect_string::{ConnectString, Scheme};
#[cfg(feature = "__tls")]
use crate::io::tls::TlsOptions;
use crate::sasl::SaslMechanism;
use crate::types::acl::{Acl, InvalidAcl};
use crate::types::default_acl::DefaultAcl;
use crate::types::secret::Secret;

impl ConnectOptions {
    /// Adds an identity that the client sends on every connection; see
    /// [`Client::add_auth`](crate::Client::add_auth). A [`Supervisor`](crate::Supervisor) opens no
    /// session without an identity of this scheme. To create nodes, the client then needs a
    /// [`default_acl`](Self::default_acl).
    #[doc(alias = "authorization")]
    pub fn auth(mut self, scheme: impl Into<String>, auth: impl Into<Secret>) -> Self {
        self.auth.push((scheme.into(), auth.into()));
        self
    }

    /// Sets the ACL of the nodes that the client and its recipes create.
    /// [`Client::with_default_acl`](crate::Client::with_default_acl) overrides it for one handle.
    ///
    /// A client with a login [must choose](crate::manual::security#permissions) this ACL before it
    /// creates a node. For other clients, the default is [`Acl::open`].
    ///
    /// ```no_run
    /// # async fn example() -> Result<(), znode::Error> {
    /// use znode::{Acl, ConnectOptions};
    ///
    /// let login = ConnectOptions::new().auth("digest", "billing:secret");
    /// let client = login.default_acl(vec![Acl::creator_all()]).connect("zk1:2181").await?;
    /// # Ok(())
    /// # }
    /// ```
    #[doc(alias = "aclProvider")]
    pub fn default_acl(mut self, acl: Vec<Acl>) -> Self {
        self.default_acl = DefaultAcl::new(acl);
        self
    }

    /// Sets the SASL mechanism by which the client authenticates on each connection, before any
    /// other request. To create nodes, the client then needs a [`default_acl`](Self::default_acl).
    ///
    /// The session ends with `AuthFailed` if the server refuses the login, is not configured for
    /// SASL, or cannot prove its own identity.
    /// [`ClientEvent::SaslAuthenticated`](crate::ClientEvent) reports success.
    ///
    /// There are two mechanisms: `DigestMd5` uses a password, and needs the `sasl` feature.
    /// `Kerberos`, in the `znode-gssapi` package, uses a ticket.
    ///
    /// ```no_run
    /// # async fn example(login: impl znode::sasl::SaslMechanism) -> Result<(), znode::Error> {
    /// // `login` is, for example, `DigestMd5::new("bob", "secret")`.
    /// let client = znode::ConnectOptions::new().sasl(login).connect("zk1:2181").await?;
    /// # Ok(())
    /// # }
    /// ```
    pub fn sasl(mut self, mechanism: impl SaslMechanism) -> Self {
        self.sasl = Some(Arc::new(mechanism));
        self
    }

    /// Sets the TLS options: which certificates the client trusts, and which certificate it
    /// presents. The client then uses TLS for all servers except `tcp://` servers, also in later
    /// lists of servers. With a custom [`connector`](Self::connector), TLS uses the connections
    /// that this connector establishes.
    ///
    /// [`TlsOptions`] supports every kind of certificate that ZooKeeper's servers use.
    ///
    /// Requires the `tls` or `tls-installed-provider` feature.
    ///
    /// ```no_run
    /// # async fn example(roots: Vec<u8>) -> Result<(), znode::Error> {
    /// use znode::{ConnectOptions, TlsOptions};
    ///
    /// let tls = TlsOptions::new().root_certificates(roots);
    /// let client = ConnectOptions::new().tls(tls).connect("tls://zk1:2281/billing").await?;
    /// # Ok(())
    /// # }
    /// ```
    #[cfg(feature = "__tls")]
    #[cfg_attr(docsrs, doc(cfg(any(feature = "tls", feature = "tls-installed-provider"))))]
    #[doc(alias("ssl", "mtls"))]
    pub fn tls(mut self, options: TlsOptions) -> Self {
        self.tls = Some(options);
        self
    }

    /// Makes a client with a login refuse new nodes until the application chooses their ACL. Open
    /// nodes would expose its data, and private ones would lock other identities out of recipes.
    ///
    /// # Errors
    /// `InvalidAcl` if these options create a chroot, and have no ACL for it.
    pub(super) fn demand_default_acl(&mut self, ensemble: &ConnectString) -> Result<(), Error> {
        let has_login = self.has_login(ensemble);
        // A resumed session may have created open nodes, whose recipes an `add_auth` must not stop.
        let is_decided = has_login || self.resume.is_some();
        self.creates_open_nodes =
            Arc::new(if is_decided { OnceLock::from(!has_login) } else { OnceLock::new() });

        let chroot = ensemble.chroot();
        if self.create_chroot
            && !chroot.is_root()
            && has_login
            && self.default_acl.chosen().is_none()
        {
            let error = Error::invalid_acl("create_chroot", InvalidAcl::NotChosen);
            return Err(error.with_path(Some(chroot.as_str())));
        }
        Ok(())
    }

    /// Returns whether the client connects with an identity, SASL or a client certificate.
    pub(super) fn has_login(&self, ensemble: &ConnectString) -> bool {
        let has_certificate = self.connector_has_certificate;
        #[cfg(feature = "__tls")]
        let has_certificate =
            self.tls.as_ref().map_or(has_certificate, TlsOptions::has_certificate);

        !self.auth.is_empty() || self.sasl.is_some() || (has_certificate && ensemble.has_tls())
    }

    /// Returns whether a connection with TLS can have a client certificate. A custom connector can
    /// present one without telling.
    pub(super) fn may_have_certificate(&self) -> bool {
        #[cfg(feature = "__tls")]
        if let Some(tls) = &self.tls {
            return tls.has_certificate();
        }
        self.connector.is_some()
    }

    /// Returns the scheme of servers that are named without one: TLS if the client can use it.
    pub(super) fn default_scheme(&self) -> Scheme {
        #[cfg(feature = "__tls")]
        if self.tls.is_some() {
            return Scheme::Tls;
        }
        if self.plain_connector().supports(Scheme::Tls) { Scheme::Tls } else { Scheme::Tcp }
    }
}
