//! The node names of a queue's items, which contain their order and their ids.
//!
//! Sans-IO: everything is derived from the names, in Curator's format.

use std::sync::Arc;

/// The order in which the items of a queue are taken, and the format of their node names. Items
/// that are equal in this order are taken by sequence number.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Order {
    /// By sequence number only: `queue-<number>`.
    Put,
    /// By priority: `queue-<0 or 1><priority, 8 hex digits><number>`.
    Priority,
    /// By the time at which they can be taken: `queue-|<milliseconds since 1970, hex>|<number>`.
    Due,
    /// By sequence number only, and each item has an id: `queue-|<id>|<number>`.
    Id,
    /// By sequence number only, in the format of ZooKeeper's own recipe: `qn-<number>`.
    Simple,
    /// By priority, in kazoo's format: `entry-<priority>-<number>`. New items have priority 100.
    Kazoo,
}

/// What the name of an item contains besides the sequence number: its priority, the time at which
/// it can be taken, or its id.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) enum Key {
    None,
    Priority(i32),
    Due(i64),
    Id(String),
}

/// An item's position in its queue, parsed from its name.
#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) struct ItemPosition {
    /// The priority of the item, or the time at which it can be taken. Zero in queues without
    /// priorities and delays. The smallest number comes first.
    pub(crate) rank: i64,
    sequence: i64,
    pub(crate) name: Arc<str>,
}

/// The suffix of the name of a node that delays an item.
const DELAY: &str = "-delay";
const MARKER: &str = "queue-";
const SEPARATOR: char = '|';
/// The priority that kazoo gives to items that are put without one.
const KAZOO_PRIORITY: i64 = 100;

impl Order {
    /// Returns the name of a new item without the sequence number, which the server appends.
    /// Returns `None` if queues with this order have no items with such a key.
    pub(crate) fn prefix(self, key: &Key) -> Option<String> {
        match (self, key) {
            (Self::Put, Key::None) => Some(MARKER.to_owned()),
            (Self::Priority, Key::None) => Self::Priority.prefix(&Key::Priority(0)),
            (Self::Priority, Key::Priority(priority)) => {
                let sign = u8::from(*priority >= 0);
                Some(format!("{MARKER}{sign}{priority:08X}"))
            }
            (Self::Due, Key::None) => Self::Due.prefix(&Key::Due(0)),
            (Self::Due, Key::Due(ms)) => Some(format!("{MARKER}{SEPARATOR}{ms:08X}{SEPARATOR}")),
            (Self::Id, Key::Id(id)) => Some(format!("{MARKER}{SEPARATOR}{id}{SEPARATOR}")),
            (Self::Simple, Key::None) => Some("qn-".to_owned()),
            (Self::Kazoo, Key::None) => Some(format!("entry-{KAZOO_PRIORITY:03}-")),
            _ => None,
        }
    }

    /// Describes the items that this queue accepts, for error messages.
    pub(crate) fn accepted(self) -> &'static str {
        match self {
            Self::Put | Self::Simple | Self::Kazoo => "that have no priority, delay or id",
            Self::Priority => "that have no delay or id; a priority is allowed",
            Self::Due => "that have no priority or id; a delay is allowed",
            Self::Id => "that have an id, and no priority or delay",
        }
    }

    /// Parses the name of an item. Returns `None` if an item of this queue cannot have this name.
    pub(crate) fn position(self, name: &str) -> Option<ItemPosition> {
        let (rank, sequence) = self.parse(name)?;
        Some(ItemPosition { rank, sequence, name: name.into() })
    }

    /// Returns whether an item of this queue can have this name.
    pub(crate) fn is_item_name(self, name: &str) -> bool {
        self.parse(name).is_some()
    }

    /// Returns the [rank](ItemPosition::rank) and the sequence number of the item with this name.
    /// Returns `None` if an item of this queue cannot have this name.
    fn parse(self, name: &str) -> Option<(i64, i64)> {
        let name = super::batch::original_name(name);
        let (rank, digits) = match self {
            Self::Put => (0, name.strip_prefix(MARKER)?),
            Self::Simple => (0, name.strip_prefix("qn-")?),
            Self::Kazoo => {
                let (priority, digits) = name.strip_prefix("entry-")?.split_at_checked(3)?;
                (priority.parse().ok()?, digits.strip_prefix('-')?)
            }
            Self::Priority => {
                let rest = name.strip_prefix(MARKER)?;
                if rest.len() == 10 {
                    // Curator returns an item to the queue under such a name, without its priority.
                    (0, rest)
                } else {
                    // The first digit only makes negative priorities sort first as text. The other
                    // eight are the priority in two's complement.
                    let (priority, digits) = rest.split_at_checked(9)?;
                    let bits = u32::from_str_radix(priority.get(1..)?, 16).ok()?;
                    (i64::from(bits.cast_signed()), digits)
                }
            }
            Self::Due => match split_at_separators(name) {
                Some((due, digits)) => (i64::from_str_radix(due, 16).ok()?, digits),
                // Curator returns an item to the queue under such a name, and it is due at once.
                None => (0, name.strip_prefix(MARKER)?),
            },
            Self::Id => match split_at_separators(name) {
                Some((_, digits)) => (0, digits),
                // An item without an id, from before the queue had ids.
                None => (0, name.strip_prefix(MARKER)?),
            },
        };

        Some((rank, parse_sequence(digits)?))
    }

    /// Returns the id in the name of an item. Returns `None` if the item has none.
    pub(crate) fn id(self, name: &str) -> Option<&str> {
        match self {
            Self::Id => split_at_separators(name).map(|(id, _)| id),
            _ => None,
        }
    }

    /// Returns the name that an item of this queue gets in a queue with the order `target`, without
    /// the sequence number. `name` is its name in this queue. If both queues have the same order,
    /// the item keeps its priority or id. Returns `None` if `target` requires ids, and the items of
    /// this queue have none.
    pub(crate) fn prefix_in(self, target: Self, name: &str) -> Option<String> {
        let key = if self == target { self.key(name) } else { Key::None };
        match (self, target, &key) {
            // An item from before the queue had ids has no id in the other queue, either.
            (Self::Id, Self::Id, Key::None) => Self::Put.prefix(&key),
            _ => target.prefix(&key),
        }
    }

    /// Returns the priority or the id of an item, but not the time at which it could be taken.
    fn key(self, name: &str) -> Key {
        match self {
            Self::Id => self.id(name).map_or(Key::None, |id| Key::Id(id.to_owned())),
            Self::Priority => {
                let rank = self.parse(name).and_then(|(rank, _)| i32::try_from(rank).ok());
                rank.map_or(Key::None, Key::Priority)
            }
            Self::Put | Self::Due | Self::Simple | Self::Kazoo => Key::None,
        }
    }

    /// Returns whether a new item cannot be ordered, because the server has used up its sequence
    /// numbers. It then continues with negative numbers, or repeats the highest one. The server
    /// refuses a second item with the same name, but items with ids have different names.
    pub(crate) fn is_exhausted_at(self, name: &str) -> bool {
        let Some((_, sequence)) = self.parse(name) else { return false };
        let is_repeated = self == Self::Id && sequence == i64::from(i32::MAX);
        sequence < 0 || is_repeated
    }

    /// Returns whether workers of this queue create a claim node before they take an item.
    pub(crate) fn has_claims(self) -> bool {
        !matches!(self, Self::Simple | Self::Kazoo)
    }

    /// Returns whether an item that is put later can come before existing ones.
    pub(crate) fn can_insert_before(self) -> bool {
        matches!(self, Self::Priority | Self::Due | Self::Kazoo)
    }
}

/// Returns the name of the node that delays the item with this name. No item has such a name.
pub(crate) fn delay_name(item: &str) -> String {
    format!("{item}{DELAY}")
}

/// Returns the name of the item that a node delays, given the name of that node.
pub(crate) fn delayed_item(name: &str) -> Option<&str> {
    name.strip_suffix(DELAY)
}

/// Returns whether a node name can contain this id. Curator replaces the other characters by `_`,
/// so that different ids become the same.
pub(super) fn is_valid_id(id: &str) -> bool {
    !id.contains(['/', SEPARATOR])
}

/// Splits `queue-|<key>|<digits>` into the key and the digits.
fn split_at_separators(name: &str) -> Option<(&str, &str)> {
    name.strip_prefix(MARKER)?.strip_prefix(SEPARATOR)?.split_once(SEPARATOR)
}

/// Parses the sequence number at the end of a name: ten digits, or a minus sign and the digits of a
/// negative number.
fn parse_sequence(digits: &str) -> Option<i64> {
    let is_number = digits.len() >= 10 && digits.bytes().skip(1).all(|byte| byte.is_ascii_digit());
    if !is_number || digits.starts_with('+') {
        return None;
    }
    digits.parse::<i32>().ok().map(i64::from)
}

#[cfg(test)]
mod tests {
    use super::*;

    fn name(order: Order, key: &Key, number: u32) -> String {
        format!("{}{number:010}", order.prefix(key).unwrap())
    }

    #[test]
    fn item_names_have_the_format_of_curator() {
        assert_eq!(name(Order::Put, &Key::None, 3), "queue-0000000003");
        assert_eq!(name(Order::Priority, &Key::Priority(5), 3), "queue-1000000050000000003");
        assert_eq!(name(Order::Priority, &Key::Priority(-1), 3), "queue-0FFFFFFFF0000000003");
        assert_eq!(
            name(Order::Due, &Key::Due(0x0018_0000_0000), 3),
            "queue-|1800000000|0000000003"
        );
        assert_eq!(name(Order::Id, &Key::Id("a_b".to_owned()), 3), "queue-|a_b|0000000003");
        assert_eq!(name(Order::Simple, &Key::None, 3), "qn-0000000003");
        assert_eq!(name(Order::Kazoo, &Key::None, 3), "entry-100-0000000003");
        assert_eq!(Order::Put.prefix(&Key::Priority(1)), None);
        assert_eq!(Order::Id.prefix(&Key::None), None);
    }

    #[test]
    fn items_are_sorted_and_other_nodes_are_ignored() {
        let positions = |order: Order, names: &[&str]| {
            let mut positions: Vec<_> =
                names.iter().filter_map(|name| order.position(name)).collect();
            positions.sort();
            positions.into_iter().map(|position| String::from(&*position.name)).collect::<Vec<_>>()
        };
        let numbers = ["queue-0000000010", "queue-0000000009", "queue-", "qn-0000000001", "lock"];
        assert_eq!(positions(Order::Put, &numbers), ["queue-0000000009", "queue-0000000010"]);
        let priorities =
            ["queue-1000000050000000001", "queue-0FFFFFFFF0000000002", "queue-1000000000000000003"];
        assert_eq!(
            positions(Order::Priority, &priorities),
            [priorities[1], priorities[2], priorities[0]]
        );
        // Items that Curator returned to the queue have lost their priority, and the time at which
        // they were due.
        assert_eq!(Order::Priority.position("queue-0000000004").unwrap().rank, 0);
        let due = [
            "queue-|100|0000000001",
            "queue-|FF|0000000002",
            "queue-|x|0000000003",
            "queue-0000000004",
        ];
        assert_eq!(positions(Order::Due, &due), [due[3], due[1], due[0]]);
        let kazoo = ["entry-100-0000000001", "entry-001-0000000002", "entry-0000000003"];
        assert_eq!(positions(Order::Kazoo, &kazoo), [kazoo[1], kazoo[0]]);
        assert_eq!(Order::Id.id("queue-|a_b|0000000003"), Some("a_b"));
        let ids = ["queue-|a|0000000002", "queue-0000000001", "queue-1000000000000000003"];
        assert_eq!(positions(Order::Id, &ids), [ids[1], ids[0]]);
    }

    #[test]
    fn priority_and_id_are_parsed_from_item_names() {
        for key in [Key::Priority(-7), Key::Priority(0), Key::Priority(i32::MAX)] {
            assert_eq!(Order::Priority.key(&name(Order::Priority, &key, 3)), key);
        }
        let id = Key::Id("a_b".to_owned());
        assert_eq!(Order::Id.key(&name(Order::Id, &id, 3)), id);
        assert_eq!(Order::Due.key(&name(Order::Due, &Key::Due(5), 3)), Key::None);
        assert_eq!(Order::Put.key("queue-0000000003"), Key::None);
    }

    #[test]
    fn item_keeps_its_id_only_in_another_queue_with_ids() {
        let (named, plain) = ("queue-|a|0000000003", "queue-0000000003");
        for (order, name, target, prefix) in [
            (Order::Id, named, Order::Id, Some("queue-|a|")),
            (Order::Id, plain, Order::Id, Some("queue-")),
            (Order::Id, named, Order::Put, Some("queue-")),
            (Order::Put, plain, Order::Id, None),
        ] {
            assert_eq!(order.prefix_in(target, name).as_deref(), prefix, "{name} to {target:?}");
        }
    }

    #[test]
    fn node_that_stores_a_delay_is_not_an_item() {
        for (order, key) in [
            (Order::Put, Key::None),
            (Order::Priority, Key::Priority(1)),
            (Order::Due, Key::Due(1)),
            (Order::Id, Key::Id("a-delay".to_owned())),
        ] {
            let item = name(order, &key, 3);
            assert_eq!(delayed_item(&item), None);
            let delay = delay_name(&item);
            assert_eq!((order.position(&delay), delayed_item(&delay)), (None, Some(&item[..])));
        }
    }

    #[test]
    fn negative_sequence_numbers_are_recognized() {
        let has_rolled_over = |name| Order::Put.is_exhausted_at(name);
        assert!(has_rolled_over("queue--2147483648"));
        assert!(has_rolled_over("queue--000000005"));
        assert!(!has_rolled_over("queue-0000000003"));
    }
}
