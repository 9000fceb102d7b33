//! Splits a byte stream into frames: a length, followed by that number of bytes.

use bytes::{Buf, Bytes, BytesMut};

use crate::proto::Xid;

/// The maximum length of a reply. A server does not limit what it sends (the list of a million
/// children is some 20 MiB), so this is far above `jute.maxbuffer`. The memory for a reply grows
/// only as its bytes really arrive.
///
/// Apache's server allows 64 MiB of data in the reply to a `multiRead`, and also sends that much
/// with its refusal of more. The last MiB is for the metadata of these results.
pub(in crate::io) const REPLY_LEN_MAX: usize = 65 * 1024 * 1024;

/// How many bytes are read from a connection at once under load. A smaller buffer would cost system
/// calls, a larger one memory while the client is idle.
const READ_LEN: usize = 16 * 1024;

/// The least free space for a read. The end of the old buffer is often long enough for a short
/// reply. A new buffer for each read would cost more than such a reply, because callers still use
/// the old one.
const SHORT_READ_LEN: usize = 1024;

/// The error for a frame whose length is invalid, after which the connection cannot be used any
/// more.
#[derive(Debug, PartialEq, Eq, thiserror::Error)]
#[error("the server announced a message of {len} bytes; allowed are 0 to {REPLY_LEN_MAX}")]
pub(in crate::io) struct BadLength {
    len: i32,
}

impl BadLength {
    /// Returns an explanation for a server that has never sent a valid frame: which protocol it
    /// seems to use.
    pub(in crate::io) fn describe_peer(&self) -> &'static str {
        match self.len.to_be_bytes() {
            [b'H', b'T', b'T', b'P'] => "the server speaks HTTP, not ZooKeeper's protocol",
            // An alert or a handshake message, of any version.
            [0x15 | 0x16, 3, ..] => "the server speaks TLS; use tls:// in the connect string",
            _ => "the server does not speak ZooKeeper's protocol",
        }
    }
}

/// Splits received bytes into frames, and keeps the bytes of incomplete ones.
#[derive(Debug, Default)]
pub(in crate::io) struct FrameReader {
    buffer: BytesMut,
    /// The length of the longest recent read. It halves with each shorter read.
    recent_len: usize,
}

impl FrameReader {
    /// Returns the buffer for the next bytes from the connection. It has room for twice as many
    /// bytes as were received recently, but at least for [`SHORT_READ_LEN`] and at most for
    /// [`READ_LEN`] bytes.
    pub(in crate::io) fn read_buffer(&mut self) -> &mut BytesMut {
        let room = (2 * self.recent_len).clamp(SHORT_READ_LEN, READ_LEN);
        if self.buffer.capacity() - self.buffer.len() < room {
            self.buffer.reserve(READ_LEN);
        }
        &mut self.buffer
    }

    /// Records that this many bytes were read into the buffer.
    pub(in crate::io) fn received(&mut self, len: usize) {
        self.recent_len = len.max(self.recent_len / 2);
    }

    /// Returns the next frame, if it is complete.
    ///
    /// # Errors
    /// [`BadLength`]; the connection cannot be used any more.
    #[inline]
    pub(in crate::io) fn next(&mut self) -> Result<Option<Bytes>, BadLength> {
        let Some(prefix) = self.buffer.first_chunk::<4>() else {
            return Ok(None);
        };
        let announced = i32::from_be_bytes(*prefix);
        let len = match usize::try_from(announced) {
            Ok(len) if len <= REPLY_LEN_MAX => len,
            _ => return Err(BadLength { len: announced }),
        };

        if self.buffer.len() < 4 + len {
            return Ok(None);
        }
        self.buffer.advance(4);
        Ok(Some(self.buffer.split_to(len).freeze()))
    }

    /// Returns the xid of the frame that is arriving, even if the frame is not complete. Each reply
    /// begins with the xid of its request. Returns `None` before the xid has arrived.
    #[inline]
    pub(in crate::io) fn arriving_xid(&self) -> Option<Xid> {
        let [_, _, _, _, xid @ ..] = self.buffer.first_chunk::<8>()?;
        Some(Xid(i32::from_be_bytes(*xid)))
    }

    /// Releases the memory of a large reply, if no received bytes are left.
    pub(in crate::io) fn release_memory(&mut self) {
        if self.buffer.is_empty() && self.buffer.capacity() > 4 * READ_LEN {
            self.buffer = BytesMut::new();
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn frames_are_found_if_their_bytes_arrive_in_parts() {
        let stream = [0, 0, 0, 2, 7, 8, 0, 0, 0, 0, 0, 0, 0, 1, 9];
        for cut in 0..=stream.len() {
            let mut reader = FrameReader::default();
            let mut frames = Vec::new();
            for part in [&stream[..cut], &stream[cut..]] {
                reader.read_buffer().extend_from_slice(part);
                while let Some(frame) = reader.next().unwrap() {
                    frames.push(frame.to_vec());
                }
            }
            assert_eq!(frames, [vec![7, 8], vec![], vec![9]]);
        }
    }

    #[test]
    fn xid_of_a_reply_is_known_before_the_reply_is_complete() {
        let mut reader = FrameReader::default();
        reader.read_buffer().extend_from_slice(&[0, 0, 0, 5, 0, 0, 0]);
        assert_eq!(reader.arriving_xid(), None);
        reader.read_buffer().extend_from_slice(&[7]);
        assert_eq!(reader.arriving_xid(), Some(Xid(7)));
    }

    #[test]
    fn replies_share_a_buffer_although_callers_keep_them() {
        for len in [2_u8, 250] {
            let mut reader = FrameReader::default();
            let reply = [&[0, 0, 0, len][..], &[7].repeat(usize::from(len))].concat();
            let mut kept = Vec::new();
            for _ in 0..10 {
                // Five replies arrive together.
                let received = reply.repeat(5);
                reader.read_buffer().extend_from_slice(&received);
                reader.received(received.len());
                kept.extend((0..5).map(|_| reader.next().unwrap().unwrap()));
            }
            let distance = kept[49].as_ptr() as usize - kept[0].as_ptr() as usize;
            assert_eq!(distance, 49 * reply.len());
        }
    }

    /// The last read of a long series may be short.
    #[test]
    fn under_load_there_is_room_for_many_replies() {
        let mut reader = FrameReader::default();
        reader.received(READ_LEN);
        reader.received(6);
        assert!(reader.read_buffer().capacity() >= READ_LEN);
    }

    #[test]
    fn invalid_length_causes_no_large_allocation() {
        for length in [[0xff; 4], [0x7f, 0xff, 0xff, 0xff], *b"HTTP"] {
            let mut reader = FrameReader::default();
            reader.read_buffer().extend_from_slice(&length);
            assert!(reader.next().is_err());
            assert!(reader.buffer.capacity() <= 2 * READ_LEN);
        }
    }
}
