//! The owner of a node as a number. ZooKeeper stores in this number whether a node is ephemeral, is
//! a container, or has a time to live.

use znode::__private::proto::SessionId;

/// The owner value of a container.
const CONTAINER: i64 = i64::MIN;
/// The bits that are set in an owner value that contains a time to live.
const TTL_MASK: i64 = 0xff << 56;
/// The maximum time to live in milliseconds. An owner value has 40 bits for the time.
pub(crate) const TTL_MS_MAX: i64 = (1 << 40) - 1;

/// The meaning of the owner value of a node.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum OwnerKind {
    /// A persistent node without a time to live.
    Nobody,
    /// An ephemeral node, which belongs to this session.
    Session(SessionId),
    /// A container, which is deleted after its last child is deleted.
    Container,
    /// A node with a time to live, in milliseconds.
    Ttl(i64),
}

impl OwnerKind {
    /// Decodes an owner value.
    pub(crate) fn of(owner: i64) -> Self {
        match owner {
            0 => Self::Nobody,
            CONTAINER => Self::Container,
            owner if owner & TTL_MASK == TTL_MASK => Self::Ttl(owner & TTL_MS_MAX),
            owner => Self::Session(SessionId(owner)),
        }
    }

    /// Returns the owner value.
    pub(crate) fn encode(self) -> i64 {
        match self {
            Self::Nobody => 0,
            Self::Session(session) => session.0,
            Self::Container => CONTAINER,
            Self::Ttl(ttl_ms) => TTL_MASK | ttl_ms,
        }
    }

    /// Returns whether the node is ephemeral.
    pub(crate) fn is_ephemeral(self) -> bool {
        matches!(self, Self::Session(_))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn ephemeral_owner_field_is_unchanged_after_encoding_and_decoding() {
        let kinds = [
            OwnerKind::Nobody,
            OwnerKind::Session(SessionId(0x0100_0000_0000_0001)),
            OwnerKind::Container,
            OwnerKind::Ttl(1),
            OwnerKind::Ttl(TTL_MS_MAX),
        ];
        for kind in kinds {
            assert_eq!(OwnerKind::of(kind.encode()), kind);
        }
    }

    #[test]
    fn ephemeral_owner_field_has_the_same_values_as_in_apache_zookeeper() {
        assert_eq!(OwnerKind::Container.encode().cast_unsigned(), 0x8000_0000_0000_0000);
        assert_eq!(OwnerKind::Ttl(0x1234).encode().cast_unsigned(), 0xff00_0000_0000_1234);
    }
}
