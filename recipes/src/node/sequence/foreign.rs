//! The names that the recipes of other Rust clients give to their nodes.
//!
//! These names have none of Curator's or kazoo's markers before their sequence number. Such a
//! node is a contender only if its client also waits for our nodes. Otherwise both could hold the
//! lock, so our lock refuses.

use super::{DIGITS, Sequence};

/// The length of a UUID with its hyphens.
pub(super) const UUID_LEN: usize = 36;

/// The recipe of another Rust client to which a node belongs.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Foreign<'a> {
    /// `latch-<id>-<number>`: the `LeaderLatch` of `zookeeper` and `zookeeper-async`. It waits for
    /// each child whose number follows a hyphen.
    Latch,
    /// `<uuid>_<number>`: the `shared_lock` of `zookeeper-async`, which is an exclusive lock. It
    /// waits for each child whose number follows an underscore.
    SharedLock,
    /// `_c_<uuid>-<name><number>`, `n-<number>` or `x-<session>-<number>`: the lock of
    /// `zookeeper-client`, with the prefixes that its documentation suggests. It waits for each
    /// sequential child that begins with `name`.
    Lock { name: &'a str },
}

impl<'a> Foreign<'a> {
    /// Returns the recipe whose nodes have this name before their sequence number.
    pub(super) fn parse(stem: &'a str) -> Option<Self> {
        if has_id_after(stem, "latch-") {
            Some(Self::Latch)
        } else if has_id_after(stem, "x-") {
            Some(Self::Lock { name: "x-" })
        } else if stem == "n-" {
            Some(Self::Lock { name: stem })
        } else if let Some(protected) = stem.strip_prefix("_c_") {
            let name = strip_uuid(protected)?.strip_prefix('-')?;
            Some(Self::Lock { name })
        } else if strip_uuid(stem) == Some("_") {
            Some(Self::SharedLock)
        } else {
            None
        }
    }
}

/// Splits the name of a sequential node into the part that its creator has chosen, and the number.
/// The first part can end with digits, too.
pub(super) fn split_sequential(name: &str) -> Option<(&str, Sequence)> {
    let (stem, digits) = name.split_at_checked(name.len().checked_sub(DIGITS)?)?;
    if !digits.bytes().all(|byte| byte.is_ascii_digit()) {
        return None;
    }
    Some((stem, Sequence(digits.parse().ok()?)))
}

/// Returns whether `stem` has the form `<prefix><id>-`.
fn has_id_after(stem: &str, prefix: &str) -> bool {
    stem.strip_prefix(prefix).is_some_and(|rest| rest.ends_with('-'))
}

/// Returns the rest of a text that begins with a UUID.
pub(crate) fn strip_uuid(text: &str) -> Option<&str> {
    let (uuid, rest) = text.split_at_checked(UUID_LEN)?;
    let is_uuid = uuid.bytes().enumerate().all(|(index, byte)| match index {
        8 | 13 | 18 | 23 => byte == b'-',
        _ => byte.is_ascii_hexdigit(),
    });
    is_uuid.then_some(rest)
}
