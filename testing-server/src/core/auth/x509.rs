//! The `x509` scheme: identifies a client by the subject of its certificate.

use std::net::IpAddr;

use super::{AuthScheme, Identity, x500};

/// The `x509` scheme. A client gets an identity of this scheme from the certificate of its TLS
/// connection, not by an `auth` request.
#[derive(Debug)]
pub(crate) struct X509 {
    /// The certificate subject of the superuser: `X509AuthenticationProvider.superUser`.
    super_user: Option<String>,
}

impl X509 {
    /// Creates the scheme. `super_user` is the certificate subject of the superuser, if there is
    /// one.
    pub(crate) fn new(super_user: Option<String>) -> Self {
        Self { super_user }
    }
}

impl AuthScheme for X509 {
    fn name(&self) -> &str {
        "x509"
    }

    fn authenticate(&self, _peer: IpAddr, _auth: Option<&[u8]>) -> Option<Vec<Identity>> {
        None
    }

    fn is_valid(&self, id: &str) -> bool {
        x500::is_valid(id)
    }

    fn matches(&self, id: &str, named: &str) -> bool {
        id == named || self.super_user.as_deref() == Some(id)
    }

    fn is_authenticated(&self) -> bool {
        true
    }
}

/// Returns the identities of a client whose certificate has this subject.
pub(crate) fn identities(subject: &str, super_user: Option<&str>) -> Vec<Identity> {
    let mut identities = Vec::with_capacity(2);
    if super_user == Some(subject) {
        identities.push(Identity::new("super", subject));
    }
    identities.push(Identity::new("x509", subject));
    identities
}
