//! The frames of ZooKeeper's protocol: a length, followed by that many bytes.

/// The number of bytes of the length in front of each frame.
const LENGTH_LEN: usize = 4;

/// Takes a complete frame off `rest`, and returns it without its length.
pub(crate) fn next_frame<'a>(rest: &mut &'a [u8]) -> Option<&'a [u8]> {
    let (length, after) = rest.split_first_chunk::<LENGTH_LEN>()?;
    let len = usize::try_from(u32::from_be_bytes(*length)).ok()?;
    let (frame, after) = after.split_at_checked(len)?;
    *rest = after;
    Some(frame)
}

/// Appends a frame to `out`. `write` appends the content of the frame.
pub(crate) fn put_frame(out: &mut Vec<u8>, write: impl FnOnce(&mut Vec<u8>)) {
    let start = out.len();
    out.extend_from_slice(&[0; LENGTH_LEN]);
    write(out);
    let len = u32::try_from(out.len() - start - LENGTH_LEN).unwrap_or(u32::MAX);
    out[start..start + LENGTH_LEN].copy_from_slice(&len.to_be_bytes());
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn incomplete_frame_is_left_in_the_buffer() {
        let mut sent = Vec::new();
        put_frame(&mut sent, |out| out.extend_from_slice(b"first"));
        put_frame(&mut sent, |out| out.extend_from_slice(b"second"));
        let mut rest = &sent[..sent.len() - 1];
        assert_eq!(next_frame(&mut rest), Some(&b"first"[..]));
        assert_eq!(next_frame(&mut rest), None);
        assert_eq!(rest, b"\0\0\0\x06secon");
    }
}
