//! Access control lists (ACLs) of nodes.

use std::borrow::Cow;
use std::fmt;

use crate::proto::{AclRecord, IdRecord, Perms};

/// One entry of an ACL (access control list): permissions, and the identity that has them.
///
/// ```
/// use znode::{Acl, Perms};
///
/// let readers = Acl::new(Perms::READ, "ip", "10.0.0.0/8")?;
/// assert_eq!(readers.to_string(), "ip:10.0.0.0/8:r");
/// # Ok::<(), znode::InvalidAcl>(())
/// ```
#[derive(Debug, Clone, PartialEq, Eq, Hash)]
pub struct Acl {
    perms: Perms,
    scheme: Cow<'static, str>,
    id: Cow<'static, str>,
}

/// The reason why an ACL, or one of its entries, is invalid.
///
/// ```
/// use znode::{Acl, InvalidAcl, Perms};
///
/// assert_eq!(Acl::new(Perms::READ, "", "bob"), Err(InvalidAcl::EmptyScheme));
/// let refused = Acl::new(Perms::READ, "world", "bob").unwrap_err();
/// assert_eq!(refused, InvalidAcl::World("bob".to_owned()));
/// ```
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
#[non_exhaustive]
pub enum InvalidAcl {
    /// The ACL has no entries. Servers refuse such an ACL, because it gives no client any
    /// permission.
    #[error("an ACL needs at least one entry")]
    EmptyList,
    /// The client has a login, and the application has [not chosen an
    /// ACL](crate::manual::security#permissions) for new nodes.
    #[error(
        "a client with a login must choose the ACL of new nodes; set ConnectOptions::default_acl \
         or the setting default_acl (ZNODE_DEFAULT_ACL) to vec![Acl::creator_all()] (auth::cdrwa) \
         for nodes that only this login can use, or to vec![Acl::open()] (world:anyone:cdrwa) for \
         nodes that everybody can read and change"
    )]
    NotChosen,
    /// The scheme is empty.
    #[error("an access control entry has an empty scheme; use a scheme such as \"digest\"")]
    EmptyScheme,
    /// The entry has the `world` scheme, but not its only valid id, `anyone`. The field is the
    /// invalid id.
    #[error("the scheme \"world\" allows only the id \"anyone\", not {0:?}")]
    World(String),
    /// The entry has the `digest` scheme, but its id does not have the form `user:hash`. The error
    /// does not contain the invalid id, because it may be a password.
    #[error(
        "an id of the scheme \"digest\" is malformed; expected user:base64(sha1(user:password))"
    )]
    Digest,
}

impl Acl {
    /// Creates an ACL entry that grants the permissions `perms` to the identity `id` of
    /// the authentication scheme `scheme`.
    ///
    /// ```
    /// use znode::{Acl, Perms};
    ///
    /// let acl = Acl::new(Perms::READ | Perms::WRITE, "ip", "10.0.0.0/8")?;
    /// assert_eq!((acl.scheme(), acl.id()), ("ip", "10.0.0.0/8"));
    /// assert_eq!(acl.perms(), Perms::READ | Perms::WRITE);
    /// assert!(Acl::new(Perms::ALL, "world", "everybody").is_err());
    /// assert_eq!(Acl::open().id(), "anyone");
    /// assert_eq!(Acl::read_only().perms(), Perms::READ);
    /// assert_eq!(Acl::creator_all().scheme(), "auth");
    /// # Ok::<(), znode::InvalidAcl>(())
    /// ```
    ///
    /// # Errors
    /// [`InvalidAcl`] for an entry that no server accepts. Entries that only some servers accept,
    /// such as those of a custom scheme, are checked by the server.
    pub fn new(
        perms: Perms,
        scheme: impl Into<String>,
        id: impl Into<String>,
    ) -> Result<Self, InvalidAcl> {
        let scheme = scheme.into();
        let id = id.into();

        match scheme.as_str() {
            "" => return Err(InvalidAcl::EmptyScheme),
            "world" if id != "anyone" => return Err(InvalidAcl::World(id)),
            "digest" if id.split(':').count() != 2 => return Err(InvalidAcl::Digest),
            _ => {}
        }

        Ok(Self { perms, scheme: scheme.into(), id: id.into() })
    }

    /// Returns an entry that grants all permissions to every client. It is the default ACL of a
    /// client without a login.
    #[doc(alias = "OPEN_ACL_UNSAFE")]
    pub const fn open() -> Self {
        Self::known(Perms::ALL, "world", "anyone")
    }

    /// Returns an entry that grants every client the permission to read.
    #[doc(alias = "READ_ACL_UNSAFE")]
    pub const fn read_only() -> Self {
        Self::known(Perms::READ, "world", "anyone")
    }

    /// Returns an entry that grants all permissions to the client that creates the node. The server
    /// stores one entry for each identity of this client, such as those from
    /// [`add_auth`](crate::Client::add_auth). If the client has no identity except its IP address,
    /// the server refuses an ACL with this entry.
    #[doc(alias = "CREATOR_ALL_ACL")]
    pub const fn creator_all() -> Self {
        Self::known(Perms::ALL, "auth", "")
    }

    const fn known(perms: Perms, scheme: &'static str, id: &'static str) -> Self {
        Self { perms, scheme: Cow::Borrowed(scheme), id: Cow::Borrowed(id) }
    }

    /// Returns the permissions that this entry grants.
    pub fn perms(&self) -> Perms {
        self.perms
    }

    /// Returns the authentication scheme of the identity: `world`, `auth`, `digest`, `ip`, …
    pub fn scheme(&self) -> &str {
        &self.scheme
    }

    /// Returns the identity that has the permissions.
    pub fn id(&self) -> &str {
        &self.id
    }

    /// Returns an entry that grants `perms` to the same identity.
    pub(crate) fn with_perms(&self, perms: Perms) -> Self {
        Self { perms, ..self.clone() }
    }

    pub(crate) fn record(&self) -> AclRecord<'_> {
        AclRecord::new(self.perms, self.scheme(), self.id())
    }

    pub(crate) fn from_record(record: AclRecord<'_>) -> Self {
        let AclRecord { perms, id: IdRecord { scheme, id } } = record;
        Self {
            perms,
            scheme: Cow::Owned(scheme.unwrap_or_default().into_owned()),
            id: Cow::Owned(id.unwrap_or_default().into_owned()),
        }
    }
}

impl fmt::Display for Acl {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{}:{}:{}", self.scheme, self.id, self.perms)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn client_refuses_invalid_acl_entries() {
        assert_eq!(Acl::new(Perms::ALL, "", "x"), Err(InvalidAcl::EmptyScheme));
        assert!(matches!(Acl::new(Perms::ALL, "world", "me"), Err(InvalidAcl::World(_))));
        assert!(matches!(Acl::new(Perms::ALL, "digest", "me"), Err(InvalidAcl::Digest)));
        assert_eq!(Acl::new(Perms::ALL, "world", "anyone"), Ok(Acl::open()));
    }
}
