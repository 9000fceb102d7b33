//! The settings of [`InstanceSpec`] for encryption, authentication and permissions.

use std::sync::Arc;

use znode::Secret;

use crate::InstanceSpec;
use crate::core::auth::AuthScheme;
#[cfg(feature = "__tls")]
use crate::io::listeners::PlainPort;
#[cfg(feature = "__tls")]
use crate::io::tls::{SecurePort, ServerTls};

impl InstanceSpec {
    /// Sets the digest of the superuser, who has all permissions (`superDigest`). Its format is
    /// `user:hash`, where the hash is the base64 of the SHA-1 of `user:password`.
    pub fn super_digest(mut self, digest: impl Into<String>) -> Self {
        self.rules.super_digest = Some(Secret::from(digest.into()));
        self
    }

    /// Sets whether the server skips all checks of access control lists (`skipACL`).
    pub fn skip_acl(mut self, skip: bool) -> Self {
        self.rules.skip_acl = skip;
        self
    }

    /// Registers an authentication scheme in addition to `digest` and `ip`. A scheme with one of
    /// these names replaces the built-in one.
    pub fn scheme(mut self, scheme: impl AuthScheme + 'static) -> Self {
        self.rules.schemes.push(Arc::new(scheme));
        self
    }

    /// Adds a second client port that accepts TLS (`secureClientPort`). By default, this is any
    /// free port. To choose the port, call [`secure_port`](Self::secure_port). (Feature `tls`.)
    ///
    /// If a client has a certificate, the identity of the client is the subject of the certificate.
    /// In access control lists, such a client appears as `x509:CN=billing,O=example`, with the
    /// subject in the format and order of RFC 2253.
    #[cfg(feature = "__tls")]
    #[cfg_attr(docsrs, doc(cfg(any(feature = "tls", feature = "tls-installed-provider"))))]
    pub fn tls(mut self, tls: ServerTls) -> Self {
        let port = self.secure.and_then(|secure| secure.port).unwrap_or(0);
        self.secure = Some(SecurePort { address: None, port: Some(port), tls });
        self
    }

    /// Sets the TLS port. The default is 0, which means any free port. (Feature `tls`.)
    ///
    /// # Panics
    /// If [`tls`](Self::tls) was not called before.
    #[cfg(feature = "__tls")]
    #[cfg_attr(docsrs, doc(cfg(any(feature = "tls", feature = "tls-installed-provider"))))]
    pub fn secure_port(mut self, port: u16) -> Self {
        self.secure.as_mut().expect("call tls() before this method").port = Some(port);
        self
    }

    /// Accepts TLS also on the client port that otherwise accepts only connections without TLS. The
    /// server recognizes TLS by the first byte that a client sends (`client.portUnification`;
    /// feature `tls`).
    ///
    /// # Panics
    /// If [`tls`](Self::tls) was not called before.
    #[cfg(feature = "__tls")]
    #[cfg_attr(docsrs, doc(cfg(any(feature = "tls", feature = "tls-installed-provider"))))]
    pub fn unify_ports(mut self) -> Self {
        assert!(self.secure.is_some(), "call tls() before this method");
        self.plain = PlainPort::OrTls;
        self
    }

    /// Gives all permissions to clients with a certificate for this subject
    /// (`X509AuthenticationProvider.superUser`).
    pub fn x509_super_user(mut self, subject: impl Into<String>) -> Self {
        self.rules.x509_super_user = Some(subject.into());
        self
    }

    /// Adds a user who can authenticate with SASL and the mechanism DIGEST-MD5. This method can be
    /// called several times. In access control lists, the user appears as `sasl:user`.
    ///
    /// ```
    /// # #[tokio::main(flavor = "current_thread")]
    /// # async fn main() -> Result<(), Box<dyn std::error::Error>> {
    /// use znode::{ConnectOptions, DigestMd5};
    /// use znode_testing::{InstanceSpec, TestingServer};
    ///
    /// let spec = InstanceSpec::new().sasl_user("bob", "secret").require_sasl();
    /// let server = TestingServer::start_with(spec).await?;
    /// let bob = ConnectOptions::new().sasl(DigestMd5::new("bob", "secret"));
    /// let known = bob.connect(&server.connect_string()).await?.who_am_i().await?;
    /// assert!(known.iter().any(|who| (&*who.scheme, &*who.user) == ("sasl", "bob")));
    /// # Ok(())
    /// # }
    /// ```
    pub fn sasl_user(mut self, user: impl Into<String>, password: impl Into<Secret>) -> Self {
        self.rules.logins.users.insert(user.into(), password.into());
        self.rules.logins.scheme = true;
        self
    }

    /// Gives all permissions to this SASL user (`superUser`). This method can be called several
    /// times.
    pub fn sasl_super_user(mut self, user: impl Into<String>) -> Self {
        self.rules.logins.super_users.push(user.into());
        self
    }

    /// Refuses requests from clients that have not authenticated with SASL
    /// (`sessionRequireClientSASLAuth`).
    pub fn require_sasl(self) -> Self {
        self.enforce_schemes(["sasl"])
    }

    /// Refuses requests from clients that have not authenticated with one of these schemes
    /// (`enforce.auth.schemes`).
    pub fn enforce_schemes<S: Into<String>>(
        mut self,
        schemes: impl IntoIterator<Item = S>,
    ) -> Self {
        self.rules.logins.enforced = schemes.into_iter().map(Into::into).collect();
        self
    }

    /// Sets whether a client whose SASL authentication fails may stay connected without an identity
    /// (`allowSaslFailedClients`). The default is `false`.
    pub fn allow_sasl_failed_clients(mut self, allow: bool) -> Self {
        self.rules.logins.allow_failed = allow;
        self
    }
}
