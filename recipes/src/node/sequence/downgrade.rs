//! The name that a writer's node gets in a downgrade.
//!
//! A downgrade puts a reader's node with the same number in the place of a writer's. Curator and
//! znode before 0.3.0 give it a new GUID. Our writers keep theirs, so that a waiter can ask for the
//! reader's node without a list. They announce that in the third group of the GUID, which begins
//! with its version: [`KEEPS_GUID`] has the version 8, and a random GUID has the version 4.

use std::borrow::Cow;
use std::ops::Range;

use super::foreign::{UUID_LEN, split_sequential, strip_uuid};
use super::{Markers, Naming};

const KEEPS_GUID: &str = "8000";

/// Where a GUID has its third group, with hyphens and without.
const GROUP_IN_UUID: Range<usize> = 14..18;
const GROUP_IN_HEX: Range<usize> = 12..16;

/// The length of a GUID without hyphens.
const HEX_LEN: usize = 32;

/// What can replace a contender's node.
#[derive(Debug, PartialEq, Eq)]
pub(crate) enum Downgrade {
    /// The node is no writer's.
    Impossible,
    /// A reader's node with this name.
    To(String),
    /// A reader's node whose name only a list can show.
    ToUnknownName,
}

impl Downgrade {
    /// Examines a name, whichever recipe has listed it: kazoo names a mutex's nodes like a writer's.
    pub(crate) fn of(name: &str) -> Self {
        let Some((stem, sequence)) = split_sequential(name) else { return Self::ToUnknownName };
        let Naming { curator, kazoo } = Naming::READ_WRITE;

        let (start, markers, keeps_guid) = if let Some(start) = stem.strip_suffix(curator.exclusive)
        {
            (start, curator, start.strip_suffix('-').is_some_and(ends_with_kept_guid))
        } else if let Some(start) = stem.strip_suffix(kazoo.exclusive) {
            (start, kazoo, ends_with_kept_guid(start))
        } else {
            return Self::Impossible;
        };

        match markers {
            Markers { shared: Some(marker), .. } if keeps_guid => {
                Self::To([start, marker, &sequence.digits()].concat())
            }
            _ => Self::ToUnknownName,
        }
    }
}

/// Returns the GUID for a new node with this marker. That of a writer announces that it is kept.
pub(super) fn guid_for<'a>(marker: &str, guid: &'a str) -> Cow<'a, str> {
    let Naming { curator, kazoo } = Naming::READ_WRITE;
    let mut guid = Cow::Borrowed(guid);
    if marker == curator.exclusive || marker == kazoo.exclusive {
        guid.to_mut().replace_range(GROUP_IN_UUID, KEEPS_GUID);
    }
    guid
}

/// Returns whether `text` ends with the GUID of one of our writers, in any layout.
fn ends_with_kept_guid(text: &str) -> bool {
    let last = |len: usize| text.get(text.len().checked_sub(len)?..);
    let uuid = last(UUID_LEN).filter(|uuid| strip_uuid(uuid).is_some());
    let hex = last(HEX_LEN).filter(|hex| hex.bytes().all(|byte| byte.is_ascii_hexdigit()));

    uuid.is_some_and(|uuid| &uuid[GROUP_IN_UUID] == KEEPS_GUID)
        || hex.is_some_and(|hex| &hex[GROUP_IN_HEX] == KEEPS_GUID)
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::node::{Layout, Mode, NameOptions};

    const GUID: &str = "01234567-89ab-4def-8123-456789abcdef";

    #[test]
    fn our_writer_keeps_its_guid_in_each_layout_and_with_a_prefix() {
        for (layout, reader) in [
            (Layout::Curator, "_c_01234567-89ab-8000-8123-456789abcdef-__READ__"),
            (Layout::GoZookeeper, "_c_0123456789ab80008123456789abcdef-__READ__"),
            (Layout::Kazoo, "0123456789ab80008123456789abcdef__rlock__"),
        ] {
            for prefix in ["", "n-", "ä8000"] {
                let options = NameOptions { layout, prefix: Some(prefix.into()) };
                let writer = Naming::READ_WRITE.prefix(&options, Mode::Exclusive, GUID);
                let expected = Downgrade::To(format!("{prefix}{reader}0000000007"));
                assert_eq!(Downgrade::of(&format!("{writer}0000000007")), expected);
            }
        }
    }

    #[test]
    fn other_writers_are_not_trusted_whatever_their_prefix_contains() {
        let hex = GUID.replace('-', "");
        for stem in [
            format!("_c_{GUID}-__WRIT__"),
            format!("_c_{hex}-__WRIT__"),
            format!("{hex}__lock__"),
            format!("_c_01234567-89ab-8000-_c_{GUID}-__WRIT__"),
            format!("0123456789ab8000{hex}__lock__"),
            "_c_0123456x-89ab-8000-8123-456789abcdef-__WRIT__".to_owned(),
            format!("{}__lock__", "ä".repeat(17)),
            "__WRIT__".to_owned(),
        ] {
            assert_eq!(Downgrade::of(&format!("{stem}0000000007")), Downgrade::ToUnknownName);
        }
    }

    #[test]
    fn readers_and_curators_mutex_do_not_downgrade() {
        for marker in ["__READ__", "__rlock__", "lock-", "latch-"] {
            let name = format!("_c_{GUID}-{marker}0000000007");
            assert_eq!(Downgrade::of(&name), Downgrade::Impossible);
        }
    }
}
