//! Loads the nodes of requests that have arrived together into the processor's caches, before the
//! first of these requests is processed.

use crate::core::Replica;

/// The number of bytes before the path in most requests. They contain the xid and the operation.
const HEADER_LEN: usize = 8;

impl Replica {
    /// Loads the nodes of the next requests into the processor's caches. `bytes` contains the
    /// frames of these requests, each with its length prefix.
    pub(crate) fn prefetch(&self, bytes: &[u8]) {
        if self.tree.is_large() {
            self.tree.prefetch(Paths(bytes));
        }
    }
}

/// Returns the path of each request in these frames. The path is empty if the request has none.
struct Paths<'a>(&'a [u8]);

impl<'a> Iterator for Paths<'a> {
    type Item = &'a [u8];

    fn next(&mut self) -> Option<&'a [u8]> {
        let (frame, rest) = split_item(self.0)?;
        self.0 = rest;
        Some(frame.get(HEADER_LEN..).and_then(split_item).map_or(&[], |(path, _)| path))
    }
}

/// Splits off the first length-prefixed item, and returns it and the remaining bytes.
fn split_item(bytes: &[u8]) -> Option<(&[u8], &[u8])> {
    let (len, rest) = bytes.split_first_chunk::<4>()?;
    rest.split_at_checked(usize::try_from(i32::from_be_bytes(*len)).ok()?)
}

#[cfg(test)]
mod tests {
    use proptest::prelude::*;

    use super::*;

    #[test]
    fn paths_of_requests_are_found_in_received_frames() {
        let frames = [
            &[0, 0, 0, 14, 0, 0, 0, 1, 0, 0, 0, 4, 0, 0, 0, 2, b'/', b'a'][..],
            &[0, 0, 0, 8, 0, 0, 0, 2, 0, 0, 0, 11],
            &[0, 0, 0, 14, 0, 0, 0, 3, 0, 0, 0, 4, 0, 0, 0, 2, b'/', b'b'],
            &[0, 0, 0, 14, 0, 0, 0, 4],
        ];
        let paths: Vec<Vec<u8>> = Paths(&frames.concat()).map(<[u8]>::to_vec).collect();
        assert_eq!(paths, [&b"/a"[..], b"", b"/b"]);
    }

    proptest! {
        #[test]
        fn searching_random_bytes_for_paths_never_panics(bytes: Vec<u8>) {
            let held: usize = Paths(&bytes).map(<[u8]>::len).sum();
            prop_assert!(held <= bytes.len());
        }
    }
}
