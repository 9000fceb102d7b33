//! The parts into which a batch is split: a node with several items, from Curator's `putMulti`.
//!
//! Sans-IO. A part has the name of its batch, followed by a dot and the index of its first item. So
//! it keeps the place, the priority, the due time and the id of the batch, also for Curator's
//! consumers. A part usually has one item. If it has more, it is split in the same way.

/// The number of digits of an index. No node has a billion items.
const INDEX_LEN: usize = 9;

/// Returns the name of the batch from which a part was split. Returns any other name unchanged.
pub(super) fn original_name(name: &str) -> &str {
    parse(name).map_or(name, |(batch, _)| batch)
}

/// Divides the items of the node `name` into at most `count` parts. Returns the name and the items
/// of each.
pub(crate) fn parts<'a, T>(
    name: &'a str,
    items: &'a [T],
    count: usize,
) -> impl Iterator<Item = (String, &'a [T])> {
    let (batch, first) = parse(name).unwrap_or((name, 0));
    let len = items.len().div_ceil(count).max(1);
    let indexes = (first..).step_by(len);
    indexes
        .zip(items.chunks(len))
        .map(move |(index, items)| (format!("{batch}.{index:0INDEX_LEN$}"), items))
}

/// Returns the batch and the index in the name of a part.
fn parse(name: &str) -> Option<(&str, usize)> {
    let (batch, dot_and_index) = name.split_at_checked(name.len().checked_sub(INDEX_LEN + 1)?)?;
    let index = dot_and_index.strip_prefix('.')?;
    Some((batch, index.parse().ok()?))
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::queue::format::names::Order;

    fn names(name: &str, items: usize, count: usize) -> Vec<String> {
        parts(name, &vec![(); items], count).map(|(name, _)| name).collect()
    }

    #[test]
    fn part_is_named_after_its_first_item_in_the_original_batch() {
        assert_eq!(names("b", 5, 2), ["b.000000000", "b.000000003"]);
        assert_eq!(names("b.000000003", 2, 9), ["b.000000003", "b.000000004"]);
        assert_eq!(names("b", 0, 1), [""; 0]);
    }

    #[test]
    fn parts_keep_the_place_of_their_batch() {
        for (order, prefix) in [
            (Order::Put, "queue-"),
            (Order::Priority, "queue-"),
            (Order::Priority, "queue-100000005"),
            (Order::Due, "queue-|FF|"),
            (Order::Id, "queue-|a.b|"),
        ] {
            let name = |number: u32| format!("{prefix}{number:010}");
            let all = [vec![name(1)], names(&name(2), 12, 12), vec![name(3)]].concat();
            assert!(all.iter().map(|name| order.position(name).unwrap()).is_sorted(), "{all:?}");
        }
    }
}
