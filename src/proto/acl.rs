//! Access control lists (ACLs) on the wire.

use std::borrow::Cow;
use std::fmt;
use std::ops::BitOr;

use super::jute::{Decode, DecodeError, Decoder, Encode};

/// A set of permissions. ZooKeeper does not refuse unknown bits, so this type keeps them.
///
/// ```
/// use znode::Perms;
///
/// let perms = Perms::READ | Perms::WRITE;
/// assert_eq!(perms.to_string(), "rw");
/// assert!(perms.intersects(Perms::WRITE | Perms::ADMIN));
/// assert!(!perms.intersects(Perms::DELETE));
/// ```
#[derive(Clone, Copy, PartialEq, Eq, Hash, Default)]
pub struct Perms(pub i32);

impl Perms {
    /// No permissions.
    pub const NONE: Self = Self(0);
    /// The permission to read data and list children.
    pub const READ: Self = Self(1);
    /// The permission to write data.
    pub const WRITE: Self = Self(2);
    /// The permission to create children.
    pub const CREATE: Self = Self(4);
    /// The permission to delete children.
    pub const DELETE: Self = Self(8);
    /// The permission to write the ACL.
    pub const ADMIN: Self = Self(16);
    /// All permissions.
    pub const ALL: Self = Self(31);

    /// Returns whether the two sets have at least one permission in common. For some operations,
    /// ZooKeeper accepts any of several permissions. For example, a client can read an ACL if it
    /// has READ or ADMIN.
    pub fn intersects(self, wanted: Self) -> bool {
        self.0 & wanted.0 != 0
    }
}

impl BitOr for Perms {
    type Output = Self;

    fn bitor(self, other: Self) -> Self {
        Self(self.0 | other.0)
    }
}

impl fmt::Debug for Perms {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        fmt::Display::fmt(self, f)
    }
}

impl fmt::Display for Perms {
    /// Prints one letter for each permission, as ZooKeeper's shell does: `cdrwa`.
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        const LETTERS: [(Perms, char); 5] = [
            (Perms::CREATE, 'c'),
            (Perms::DELETE, 'd'),
            (Perms::READ, 'r'),
            (Perms::WRITE, 'w'),
            (Perms::ADMIN, 'a'),
        ];

        for (perm, letter) in LETTERS {
            if self.intersects(perm) {
                write!(f, "{letter}")?;
            }
        }
        Ok(())
    }
}

impl Decode<'_> for Perms {
    const MIN_LEN: usize = 4;

    fn decode(from: &mut Decoder<'_>) -> Result<Self, DecodeError> {
        from.read().map(Self)
    }
}

impl Encode for Perms {
    fn encode(&self, out: &mut Vec<u8>) {
        self.0.encode(out);
    }
}

__record! {
    secret
    /// The identity in an access control entry. Both fields may be null on the wire. A server
    /// decodes such an identity, and refuses it when it checks the ACL.
    #[derive(Hash)]
    pub struct IdRecord<'a> {
        /// The authentication scheme: `world`, `auth`, `digest`, `ip`, `x509`, …
        pub scheme: Option<Cow<'a, str>>,
        /// The name of the identity, in the form that the scheme requires.
        pub id: Option<Cow<'a, str>>,
    }
}

__record! {
    /// One entry of an ACL on the wire.
    #[derive(Hash)]
    pub struct AclRecord<'a> {
        /// The permissions.
        pub perms: Perms,
        /// The identity that has the permissions.
        pub id: IdRecord<'a>,
    }
}

impl<'a> AclRecord<'a> {
    /// Creates an entry that grants `perms` to the identity `id` of `scheme`.
    pub fn new(perms: Perms, scheme: impl Into<Cow<'a, str>>, id: impl Into<Cow<'a, str>>) -> Self {
        Self { perms, id: IdRecord { scheme: Some(scheme.into()), id: Some(id.into()) } }
    }
}
