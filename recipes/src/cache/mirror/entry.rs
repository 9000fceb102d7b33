//! `CacheEntry`: the copy of one node in a cache, in a compact form.

use std::sync::Arc;

use znode::{Error, SessionId, Stat, Version, Zxid};

use crate::cache::cached_node::CachedNode;

/// Nodes with at least this many bytes of data are stored in the form in which callers get them.
/// Nodes with less data are packed, which halves their memory. They are copied for each caller,
/// which takes no longer than finding them.
const UNPACKED_LEN_MIN: usize = 1024;

/// What a cache knows about the node at a path.
#[derive(Debug, Default)]
pub(super) enum CacheEntry {
    #[default]
    Empty,
    Packed(Packed),
    Unpacked(Arc<CachedNode>),
    /// The node exists, but cannot be read for this reason.
    Refused(Box<Error>),
}

/// A packed copy of a node without its path: its metadata, followed by its data. For numbers that
/// are close to each other, only the differences are stored. Each number is a varint.
#[derive(Debug)]
pub(super) struct Packed(Box<[u8]>);

impl CacheEntry {
    /// Creates the copy of a node.
    pub(super) fn new(node: &Arc<CachedNode>) -> Self {
        if node.data.len() < UNPACKED_LEN_MIN {
            Self::Packed(Packed::new(&node.stat, &node.data))
        } else {
            Self::Unpacked(Arc::clone(node))
        }
    }

    /// Returns the node, or `None` if there is no copy.
    pub(super) fn node(&self, path: &Arc<str>) -> Option<Arc<CachedNode>> {
        match self {
            Self::Packed(packed) => {
                let (stat, data) = packed.unpack();
                Some(Arc::new(CachedNode { path: Arc::clone(path), stat, data: Box::from(data) }))
            }
            Self::Unpacked(node) => Some(Arc::clone(node)),
            Self::Empty | Self::Refused(_) => None,
        }
    }

    /// Returns the metadata of the node, or `None` if there is no copy.
    pub(super) fn stat(&self) -> Option<Stat> {
        match self {
            Self::Packed(packed) => Some(packed.unpack().0),
            Self::Unpacked(node) => Some(node.stat),
            Self::Empty | Self::Refused(_) => None,
        }
    }

    pub(super) fn is_node(&self) -> bool {
        matches!(self, Self::Packed(_) | Self::Unpacked(_))
    }

    /// Returns why the node cannot be read, if it exists and cannot be read.
    pub(super) fn refusal(&self) -> Option<&Error> {
        match self {
            Self::Refused(error) => Some(error),
            _ => None,
        }
    }
}

impl Packed {
    fn new(stat: &Stat, data: &[u8]) -> Self {
        let czxid = stat.czxid.0;
        let stored_len = i64::try_from(data.len()).unwrap_or(i64::MAX);
        let numbers = [
            czxid,
            stat.mzxid.0.wrapping_sub(czxid),
            stat.pzxid.0.wrapping_sub(czxid),
            stat.ctime,
            stat.mtime.wrapping_sub(stat.ctime),
            stat.version.0.into(),
            stat.cversion.into(),
            stat.aversion.0.into(),
            stat.ephemeral_owner.0,
            // Not zero if the client has decompressed the data, or the cache has not read it.
            i64::from(stat.data_length).wrapping_sub(stored_len),
            stat.num_children.into(),
        ];

        let mut header = Vec::with_capacity(numbers.len() * VARINT_LEN_MAX);
        for number in numbers {
            write_varint(&mut header, number);
        }
        Self([&header, data].concat().into_boxed_slice())
    }

    /// Returns the metadata and the data. Reads the numbers in the order in which `new` wrote them.
    fn unpack(&self) -> (Stat, &[u8]) {
        let mut rest = &*self.0;
        let czxid = read_varint(&mut rest);
        let mzxid = read_varint(&mut rest).wrapping_add(czxid);
        let pzxid = read_varint(&mut rest).wrapping_add(czxid);
        let ctime = read_varint(&mut rest);
        let mtime = read_varint(&mut rest).wrapping_add(ctime);
        let version = narrow(read_varint(&mut rest));
        let cversion = narrow(read_varint(&mut rest));
        let aversion = narrow(read_varint(&mut rest));
        let owner = read_varint(&mut rest);
        let len_difference = read_varint(&mut rest);
        let num_children = narrow(read_varint(&mut rest));

        // The data follows the last number.
        let stored_len = i64::try_from(rest.len()).unwrap_or(i64::MAX);
        let stat = Stat {
            czxid: Zxid(czxid),
            mzxid: Zxid(mzxid),
            ctime,
            mtime,
            version: Version(version),
            cversion,
            aversion: Version(aversion),
            ephemeral_owner: SessionId(owner),
            data_length: narrow(len_difference.wrapping_add(stored_len)),
            num_children,
            pzxid: Zxid(pzxid),
        };
        (stat, rest)
    }
}

/// The maximum number of bytes of a varint. Each byte contains 7 bits.
const VARINT_LEN_MAX: usize = 10;

/// Appends a number as a zigzag-encoded varint. Numbers close to zero take one byte.
fn write_varint(out: &mut Vec<u8>, number: i64) {
    let mut remaining = ((number << 1) ^ (number >> 63)).cast_unsigned();
    loop {
        let [byte, ..] = remaining.to_le_bytes();
        remaining >>= 7;
        if remaining == 0 {
            out.push(byte);
            return;
        }
        out.push(byte | 0x80);
    }
}

/// Removes the first varint from `input`, and returns its number.
fn read_varint(input: &mut &[u8]) -> i64 {
    let mut zigzag = 0_u64;
    for shift in (0..).step_by(7).take(VARINT_LEN_MAX) {
        let Some((byte, rest)) = input.split_first() else { break };
        *input = rest;
        zigzag |= u64::from(byte & 0x7f) << shift;
        if byte & 0x80 == 0 {
            break;
        }
    }
    (zigzag >> 1).cast_signed() ^ -(zigzag & 1).cast_signed()
}

/// Converts a packed number back to the `i32` that it was created from.
fn narrow(number: i64) -> i32 {
    i32::try_from(number).unwrap_or_default()
}

#[cfg(test)]
mod tests {
    use proptest::prelude::*;

    use super::*;

    fn any_number() -> impl Strategy<Value = i64> {
        prop_oneof![any::<i64>(), -3..3_i64, Just(i64::MIN), Just(i64::MAX)]
    }

    proptest! {
        #[test]
        fn packed_node_can_be_unpacked(
            long: [i64; 6],
            near in prop::collection::vec(any_number(), 6),
            short: [i32; 5],
            len in 0..UNPACKED_LEN_MIN + 2,
        ) {
            for longs in [&long[..], &near] {
                let [czxid, mzxid, pzxid, ctime, mtime, owner] = longs else { unreachable!() };
                let [version, cversion, aversion, data_length, num_children] = short;
                let stat = Stat {
                    czxid: Zxid(*czxid),
                    mzxid: Zxid(*mzxid),
                    ctime: *ctime,
                    mtime: *mtime,
                    version: Version(version),
                    cversion,
                    aversion: Version(aversion),
                    ephemeral_owner: SessionId(*owner),
                    data_length,
                    num_children,
                    pzxid: Zxid(*pzxid),
                };
                let data = vec![7; len].into_boxed_slice();
                let node = Arc::new(CachedNode { path: "/r".into(), stat, data });
                let entry = CacheEntry::new(&node);
                prop_assert_eq!(matches!(entry, CacheEntry::Packed(_)), len < UNPACKED_LEN_MIN);
                prop_assert_eq!(entry.stat(), Some(stat));
                prop_assert_eq!(entry.node(&node.path), Some(node));
            }
        }
    }

    #[test]
    fn metadata_of_a_node_takes_few_bytes() {
        let zxid = Zxid(0x2_0000_3039);
        let [ctime, mtime] = [1_700_000_000_000; 2];
        let at = Stat { czxid: zxid, mzxid: zxid, pzxid: zxid, ..Stat::default() };
        let stat = Stat { ctime, mtime, data_length: 100, ..at };
        let Packed(packed) = Packed::new(&stat, &[7; 100]);
        assert!(packed.len() < 100 + Stat::LEN / 3, "{}", packed.len());
    }

    #[test]
    fn entry_returns_its_node_whether_or_not_it_is_packed() {
        for len in [UNPACKED_LEN_MIN - 1, UNPACKED_LEN_MIN] {
            let stat = Stat { data_length: len.try_into().unwrap(), ..Stat::default() };
            let node = Arc::new(CachedNode { path: "/r".into(), stat, data: vec![7; len].into() });
            let entry = CacheEntry::new(&node);
            assert_eq!(entry.stat(), Some(stat));
            assert_eq!(entry.node(&node.path), Some(node));
        }
    }
}
