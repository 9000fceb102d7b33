//! Whether a node belongs to a session. The server deletes such a node when the session ends.

use znode::{SessionId, Stat};

/// The value of `ephemeral_owner` for a container node, which belongs to no session.
const CONTAINER: i64 = i64::MIN;
/// The first byte of `ephemeral_owner` for a node with a time to live (TTL), which belongs to no
/// session.
const TTL: i64 = 0xff;

/// Returns whether a node with this metadata is deleted when a session ends.
pub(crate) fn belongs_to_session(stat: &Stat) -> bool {
    let SessionId(owner) = stat.ephemeral_owner;
    let first_byte = (owner >> 56) & 0xff;
    stat.is_ephemeral() && owner != CONTAINER && first_byte != TTL
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn containers_and_ttl_nodes_belong_to_no_session() {
        let has_session = |owner| {
            let stat = Stat { ephemeral_owner: SessionId(owner), ..Stat::default() };
            belongs_to_session(&stat)
        };
        assert!(!has_session(0) && !has_session(i64::MIN) && !has_session(-1 << 56 | 1_000));
        assert!(has_session(0x0100_0000_0000_0001) && has_session(-2 << 56));
    }
}
