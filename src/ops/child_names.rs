//! A list of names that share one allocation.

use std::borrow::Cow;
use std::ops::Range;

use crate::proto::{Decode, DecodeError, Decoder, Stat};

/// The names of a node's children. They share their memory, so that a recipe can read a long list
/// and drop it at little cost.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct ChildNames {
    /// The names, each followed by a slash. So the text is valid UTF-8 only if each name is.
    text: String,
    /// The position of the slash after each name.
    ends: Vec<usize>,
}

impl ChildNames {
    /// Returns the names, in no particular order.
    pub fn iter(&self) -> impl ExactSizeIterator<Item = &str> {
        ranges(&self.ends).map(|range| &self.text[range])
    }

    /// Creates a list from names of which some are not UTF-8. Their invalid bytes become U+FFFD.
    #[cold]
    fn lossy(bytes: &[u8], ends: &[usize]) -> Self {
        let mut names = Self::default();
        for range in ranges(ends) {
            names.text.push_str(&String::from_utf8_lossy(&bytes[range]));
            names.ends.push(names.text.len());
            names.text.push('/');
        }
        names
    }
}

impl Decode<'_> for ChildNames {
    const MIN_LEN: usize = 4;

    fn decode(from: &mut Decoder<'_>) -> Result<Self, DecodeError> {
        let count = from.count(<Cow<'_, str>>::MIN_LEN)?;
        let count = count.ok_or(DecodeError::UnexpectedNull("vector"))?;

        // Each name has a length before it, which takes more bytes than the slash after it.
        let mut bytes = Vec::with_capacity(from.remaining());
        let mut ends = Vec::with_capacity(count);
        for _ in 0..count {
            let name = from.buffer()?.ok_or(DecodeError::UnexpectedNull("string"))?;
            bytes.extend_from_slice(name);
            ends.push(bytes.len());
            bytes.push(b'/');
        }

        // One check of the whole text takes much less time than one check for each name.
        Ok(match String::from_utf8(bytes) {
            Ok(text) => Self { text, ends },
            Err(invalid) => Self::lossy(invalid.as_bytes(), &ends),
        })
    }
}

/// The reply to `getChildren2`: the names of a node's children, and the node's metadata.
pub(super) struct NamesWithStat(pub(super) ChildNames, pub(super) Stat);

impl Decode<'_> for NamesWithStat {
    const MIN_LEN: usize = ChildNames::MIN_LEN + Stat::LEN;

    fn decode(from: &mut Decoder<'_>) -> Result<Self, DecodeError> {
        Ok(Self(from.read()?, from.read()?))
    }
}

/// Returns where each name is in a text, given the position of the slash after each name.
fn ranges(ends: &[usize]) -> impl ExactSizeIterator<Item = Range<usize>> {
    let mut start = 0;
    ends.iter().map(move |&end| {
        let range = start..end;
        start = end + 1;
        range
    })
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::proto::JutePut;
    use crate::proto::replies::NamesReply;

    #[test]
    fn list_contains_the_names_unchanged() {
        for names in [&[][..], &["a"], &["", "lock-1", "", "größer", "x"]] {
            let mut reply = Vec::new();
            reply.put(&NamesReply { names: names.iter().map(|name| (*name).into()).collect() });
            let list: ChildNames = Decoder::new(&reply).read().unwrap();
            assert_eq!(list.iter().collect::<Vec<_>>(), names);
        }
    }

    /// The two names would form a valid character if they were joined.
    #[test]
    fn invalid_bytes_are_replaced_as_in_other_lists() {
        let mut reply = 3_i32.to_be_bytes().to_vec();
        for name in [&b"a\xc3"[..], b"\xa4b", b"c"] {
            reply.put_buffer(Some(name));
        }
        let list: ChildNames = Decoder::new(&reply).read().unwrap();
        assert_eq!(list.iter().collect::<Vec<_>>(), ["a\u{fffd}", "\u{fffd}b", "c"]);
        let other: NamesReply<'_> = Decoder::new(&reply).read().unwrap();
        assert_eq!(list.iter().collect::<Vec<_>>(), other.names);
    }
}
