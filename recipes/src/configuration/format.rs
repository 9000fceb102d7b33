//! Encodes and decodes the data of the nodes of a configuration: lines that an operator can read.
//!
//! No IO.

use std::collections::BTreeSet;

use znode::Path;

use super::version_index::{Row, Stage, VersionIndex};

/// The first line of the node with the version index. It names the format and the format's version.
const BOOK: &str = "znode-configuration-1";
/// The first line of the root node of each published version.
const TREE: &str = "znode-configuration-tree-1";

pub(super) fn encode_index(index: &VersionIndex) -> Vec<u8> {
    let mut lines = vec![BOOK.to_owned(), format!("change {}", index.change)];
    lines.push(format!("next {}", index.next));
    lines.extend(index.stable.map(|version| format!("stable {version}")));
    lines.extend(index.staged.map(|stage| format!("staged {} {}", stage.version, stage.percent)));
    lines.extend(
        index.versions.iter().map(|row| format!("version {} {}", row.version, row.content)),
    );
    lines.join("\n").into_bytes()
}

/// Decodes the version index. Returns `None` if the data was not written by this recipe, or if its
/// lines contradict each other.
pub(super) fn decode_index(data: &[u8]) -> Option<VersionIndex> {
    let mut lines = std::str::from_utf8(data).ok()?.split('\n').peekable();
    if lines.next()? != BOOK {
        return None;
    }
    let mut value = |word: &str| {
        let value = lines.peek()?.strip_prefix(word)?.strip_prefix(' ')?;
        lines.next();
        Some(value)
    };
    let mut index = VersionIndex {
        change: value("change")?.parse().ok()?,
        next: value("next")?.parse().ok()?,
        ..VersionIndex::default()
    };
    if let Some(stable) = value("stable") {
        index.stable = Some(stable.parse().ok()?);
    }
    if let Some(staged) = value("staged") {
        let (version, percent) = parse_pair(staged)?;
        index.staged = Some(Stage { version, percent: percent.try_into().ok()? });
    }
    while let Some(row) = value("version") {
        let (version, content) = parse_pair(row)?;
        index.versions.push(Row { version, content });
    }
    (lines.next().is_none() && index.is_consistent()).then_some(index)
}

fn parse_pair(numbers: &str) -> Option<(u64, u64)> {
    let (one, other) = numbers.split_once(' ')?;
    Some((one.parse().ok()?, other.parse().ok()?))
}

/// Encodes the data of the root node of a version's tree: the names of all nodes below it.
pub(super) fn encode_names<'a>(names: impl IntoIterator<Item = &'a String>) -> Vec<u8> {
    let lines = std::iter::once(TREE).chain(names.into_iter().map(String::as_str));
    lines.collect::<Vec<_>>().join("\n").into_bytes()
}

/// Decodes the paths of all nodes below the root of a version's tree, parents before their
/// children. Returns `None` if the data was not written by this recipe.
pub(super) fn decode_names(data: &[u8]) -> Option<BTreeSet<String>> {
    let mut lines = std::str::from_utf8(data).ok()?.split('\n');
    if lines.next()? != TREE {
        return None;
    }
    let mut names = BTreeSet::new();
    for name in lines {
        if name.is_empty() || Path::parse(&format!("/{name}")).is_err() {
            return None;
        }
        names.insert(name.to_owned());
    }
    Some(names)
}

#[cfg(test)]
mod tests {
    use proptest::collection::{btree_set, vec};
    use proptest::prelude::*;

    use super::*;

    #[test]
    fn node_names_and_the_list_of_versions_are_stored_as_readable_text() {
        let index =
            VersionIndex::default().publish(None, 5).unwrap().stage(Some(1), 10, 5).unwrap();
        let expected = "znode-configuration-1\nchange 2\nnext 3\nstable 1\nstaged 2 10\n\
                        version 1 1\nversion 2 2";
        assert_eq!(String::from_utf8(encode_index(&index)).unwrap(), expected);
        assert_eq!(decode_index(expected.as_bytes()), Some(index));
        let names = ["db".to_owned(), "db/url".to_owned()];
        assert_eq!(encode_names(&names), b"znode-configuration-tree-1\ndb\ndb/url");
    }

    #[test]
    fn contradictory_list_of_versions_is_refused() {
        let head = "znode-configuration-1\nchange 2\nnext 3\n";
        for rest in [
            "stable 3\nversion 1 1",
            "stable 1",
            "stable 1\nversion 1 2",
            "stable 1\nversion 2 1\nversion 1 1",
            "stable 1\nversion 1 1\nversion 3 3",
            "stable 2\nstaged 1 10\nversion 1 1\nversion 2 2",
            "stable 1\nstaged 2 101\nversion 1 1\nversion 2 2",
            "stable 1\nversion 1 1\n",
            "stable 1\nversion 1",
            "",
        ] {
            assert_eq!(decode_index(format!("{head}{rest}").as_bytes()), None, "{rest}");
        }
        assert_eq!(decode_names(b"znode-configuration-tree-1\n../secrets"), None);
        assert_eq!(decode_names(b""), None);
    }

    proptest! {
        #[test]
        fn node_names_can_be_decoded(names in btree_set("[a-z ü]{1,3}(/[a-z]{1,3}){0,2}", 0..9)) {
            prop_assert_eq!(decode_names(&encode_names(&names)), Some(names));
        }

        #[test]
        fn arbitrary_data_is_decoded_or_refused(
            data in vec(any::<u8>(), 0..40), at in 0_usize..99, byte: u8,
        ) {
            let garbled = |data: Vec<u8>| {
                let (mut data, at) = (data.clone(), at % data.len());
                data[at] = byte;
                data
            };
            let index = VersionIndex::default().publish(None, 5).unwrap();
            let index = index.stage(Some(1), 10, 5).unwrap();
            for data in [data.clone(), garbled(encode_index(&index))] {
                prop_assert!(decode_index(&data).is_none_or(|index| index.is_consistent()));
            }
            for data in [data, garbled(encode_names(&["db".to_owned()]))] {
                prop_assert!(decode_names(&data).is_none_or(|names| names.len() <= data.len()));
            }
        }
    }
}
