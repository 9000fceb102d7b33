//! Authentication of clients, and checks of access control lists.
//!
//! [`digest`] and [`ip`] are the schemes that Apache enables by default. [`x509`] is enabled with a
//! TLS port, and [`sasl`] with SASL users. Other schemes implement [`AuthScheme`]. `world`, `auth`
//! and `super` are not schemes; the permission check handles them itself.

pub(crate) mod check;
pub(crate) mod digest;
pub(crate) mod digest_algorithm;
pub(crate) mod ip;
pub(crate) mod sasl;
pub(crate) mod x500;
pub(crate) mod x509;

use std::fmt;
use std::net::IpAddr;
use std::sync::Arc;

use crate::core::settings::Settings;

/// An identity of a client. An [`AuthScheme`] determines the identities, and access control lists
/// refer to them.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Identity {
    /// The scheme that determined the identity.
    pub(crate) scheme: Box<str>,
    /// The id, in the format of the scheme.
    pub(crate) id: Box<str>,
}

impl Identity {
    /// Creates an identity. `scheme` is the name of an authentication scheme, and `id` has the
    /// format of this scheme.
    pub fn new(scheme: &str, id: &str) -> Self {
        Self { scheme: scheme.into(), id: id.into() }
    }
}

/// An authentication scheme. Access control lists can contain the ids of the scheme. The trait
/// corresponds to Apache's `AuthenticationProvider`.
/// [`InstanceSpec::scheme`](crate::InstanceSpec::scheme) adds a scheme to a server.
///
/// The methods must not block, because the server processes no other requests while a method runs.
///
/// ```
/// use std::net::IpAddr;
/// use znode_testing::{AuthScheme, Identity, InstanceSpec};
///
/// /// Believes every client that sends a name.
/// #[derive(Debug)]
/// struct Names;
///
/// impl AuthScheme for Names {
///     fn name(&self) -> &str {
///         "name"
///     }
///
///     fn authenticate(&self, _peer: IpAddr, auth: Option<&[u8]>) -> Option<Vec<Identity>> {
///         let name = std::str::from_utf8(auth?).ok()?;
///         Some(vec![Identity::new("name", name)])
///     }
///
///     fn is_valid(&self, id: &str) -> bool {
///         !id.is_empty()
///     }
///
///     fn matches(&self, id: &str, named: &str) -> bool {
///         id == named
///     }
///
///     fn is_authenticated(&self) -> bool {
///         true
///     }
/// }
///
/// let spec = InstanceSpec::new().scheme(Names);
/// ```
pub trait AuthScheme: fmt::Debug + Send + Sync {
    /// Returns the name by which requests and access control lists refer to the scheme.
    fn name(&self) -> &str;

    /// Authenticates a client. `peer` is the IP address of the client, and `auth` is the data that
    /// the client has sent as proof, or `None` if the client has sent a null. Returns the
    /// identities of the client, or `None` to refuse the authentication.
    fn authenticate(&self, peer: IpAddr, auth: Option<&[u8]>) -> Option<Vec<Identity>>;

    /// Returns whether `id` is valid as an id of this scheme in an access control list.
    fn is_valid(&self, id: &str) -> bool;

    /// Returns whether an entry of an access control list applies to a client. `id` is the id of
    /// the client, and `named` is the id in the entry.
    fn matches(&self, id: &str, named: &str) -> bool;

    /// Returns whether a client gets an identity of this scheme only by authenticating. This is not
    /// the case for IP addresses, for example. When a client creates an access control list with
    /// the scheme `auth`, only identities for which this method returns `true` are added to the
    /// list.
    fn is_authenticated(&self) -> bool;

    /// Returns the part of an id that is not secret, such as the user name. `whoAmI` returns this
    /// part. The default implementation returns the whole id.
    fn user<'a>(&self, id: &'a str) -> &'a str {
        id
    }
}

/// The authentication schemes of a server.
#[derive(Debug)]
pub(crate) struct Schemes {
    all: Vec<Arc<dyn AuthScheme>>,
    /// Whether the server skips all permission checks: `skipACL`.
    pub(crate) skip_acl: bool,
}

impl Schemes {
    /// Creates the schemes of a server. If two schemes have the same name, a scheme from the
    /// settings replaces the built-in one.
    pub(crate) fn new(settings: &Settings) -> Self {
        let mut all: Vec<Arc<dyn AuthScheme>> = settings.rules.schemes.clone();
        if settings.x509 {
            all.push(Arc::new(x509::X509::new(settings.rules.x509_super_user.clone())));
        }
        if settings.rules.logins.scheme {
            let anyone = settings.rules.logins.anyone.as_deref().map(Into::into);
            all.push(Arc::new(sasl::Sasl::new(anyone)));
        }
        if settings.rules.has_digest_scheme {
            let super_digest = settings.rules.super_digest.clone();
            all.push(Arc::new(digest::Digest::new(super_digest, settings.rules.digest_algorithm)));
        }
        all.push(Arc::new(ip::Ip));
        Self { all, skip_acl: settings.rules.skip_acl }
    }

    /// Returns the scheme with this name.
    pub(crate) fn find(&self, name: &str) -> Option<&dyn AuthScheme> {
        self.all.iter().find(|scheme| scheme.name() == name).map(|scheme| &**scheme)
    }

    /// Returns the part of an identity that is not secret. The result is empty if the scheme of the
    /// identity is unknown.
    pub(crate) fn user<'a>(&self, identity: &'a Identity) -> &'a str {
        self.find(&identity.scheme).map_or("", |scheme| scheme.user(&identity.id))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn digest_scheme_can_be_disabled() {
        let schemes = |enabled| {
            Schemes::new(&Settings::with_rules(|rules| rules.has_digest_scheme = enabled))
        };
        assert!(schemes(true).find("digest").is_some());
        assert!(schemes(false).find("digest").is_none() && schemes(false).find("ip").is_some());
    }
}
