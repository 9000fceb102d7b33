//! Splits received bytes into frames.

use crate::core::admin::Word;

/// What the received bytes begin with.
#[derive(Debug, PartialEq, Eq)]
pub(crate) enum Next<'a> {
    /// A complete frame without its length, and the bytes after it.
    Frame(&'a [u8], &'a [u8]),
    /// A four-letter word. The bytes after it are ignored.
    Word(Word),
    /// The first frame or word is not complete yet.
    Incomplete,
    /// The length is not valid for a frame.
    Broken,
}

/// Returns the first frame or four-letter word in `bytes`. `fresh` is true if these are the first
/// bytes of the connection. Frames longer than `len_max` are invalid.
pub(crate) fn next(bytes: &[u8], fresh: bool, len_max: usize) -> Next<'_> {
    let Some((len, rest)) = bytes.split_first_chunk::<4>() else {
        return Next::Incomplete;
    };
    if fresh && let Some(word) = Word::recognise(*len) {
        return match rest.first_chunk() {
            _ if !word.has_argument() => Next::Word(word),
            Some(argument) => Next::Word(word.with_argument(*argument)),
            None => Next::Incomplete,
        };
    }
    match usize::try_from(i32::from_be_bytes(*len)) {
        Ok(len) if len <= len_max => match rest.split_at_checked(len) {
            Some((frame, rest)) => Next::Frame(frame, rest),
            None => Next::Incomplete,
        },
        _ => Next::Broken,
    }
}

#[cfg(test)]
mod tests {
    use znode::__private::proto::FRAME_LEN_MAX;

    use super::*;

    fn next(bytes: &[u8], fresh: bool) -> Next<'_> {
        super::next(bytes, fresh, FRAME_LEN_MAX)
    }

    fn len(len: i32) -> Vec<u8> {
        len.to_be_bytes().to_vec()
    }

    #[test]
    fn frame_ends_where_its_length_field_says() {
        let bytes = [len(2), b"abrest".to_vec()].concat();
        assert_eq!(next(&bytes, true), Next::Frame(b"ab", b"rest"));
        assert_eq!(next(&bytes[..5], true), Next::Incomplete);
        assert_eq!(next(&bytes[..3], true), Next::Incomplete);
        assert_eq!(next(&len(0), false), Next::Frame(b"", b""));
    }

    /// Tests the protection against exhaustion.
    #[test]
    fn negative_and_excessive_frame_lengths_are_invalid() {
        let limit = i32::try_from(FRAME_LEN_MAX).unwrap();
        assert_eq!(next(&len(limit), false), Next::Incomplete);
        assert_eq!(next(&len(limit + 1), false), Next::Broken);
        assert_eq!(next(&len(-1), false), Next::Broken);
        assert_eq!(next(b"GET / HTTP", true), Next::Broken);
    }

    #[test]
    fn four_letter_word_after_another_request_is_invalid() {
        assert!(matches!(next(b"ruok\n", true), Next::Word(_)));
        assert_eq!(next(b"ruok\n", false), Next::Broken);
    }
}
