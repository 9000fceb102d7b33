//! Warns before the sequence numbers for the children of a node are used up. After that, no client
//! can get a lock there, or put an item into the queue there.

use znode::Client;

/// The warnings begin when fewer numbers than this are left. A lock that is requested a hundred
/// times a second uses them up in eleven days.
const WARN_BELOW: i32 = 100_000_000;
/// Only names with this suffix cause a warning, so at most one node in a million does.
const SAMPLED_SUFFIX: &str = "000000";
/// The number of digits of a sequence number.
const DIGITS: usize = 10;

/// Logs a warning if the name of a new sequential node shows that few numbers are left for the
/// children of its parent.
pub(crate) fn check(client: &Client, node: &str) {
    if let Some(left) = remaining_if_low(node) {
        tracing::warn!(
            session_id = %client.session_id(),
            path = znode::path::parent(node).unwrap_or("/"),
            left,
            "few sequence numbers are left for the children of this node; when they are used up, \
             requests for a lock and new items of a queue fail here; delete the node at a time \
             when it is empty and no client uses it"
        );
    }
}

/// Returns how many numbers are left after that of a new node, if this should be logged.
fn remaining_if_low(node: &str) -> Option<i32> {
    if !node.ends_with(SAMPLED_SUFFIX) {
        return None;
    }

    let digits = node.get(node.len().checked_sub(DIGITS)?..)?;
    let number: i32 = digits.parse().ok()?;
    let left = i32::MAX.checked_sub(number)?;
    (left < WARN_BELOW).then_some(left)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn few_remaining_numbers_are_logged_once_in_a_million_nodes() {
        assert_eq!(remaining_if_low("/a/_c_x-lock-2147000000"), Some(483_647));
        assert_eq!(remaining_if_low("/a/_c_x-lock-2048000000"), Some(99_483_647));
        for number in ["2147000001", "2047000000", "0000000000", "-001000000", "2148000000"] {
            assert_eq!(remaining_if_low(&format!("/a/_c_x-lock-{number}")), None, "{number}");
        }
        assert_eq!(remaining_if_low("000000"), None);
    }
}
