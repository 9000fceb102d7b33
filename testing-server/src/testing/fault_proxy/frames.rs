//! Finds the frames in the data from a server, so that the triggers of a proxy can count them.

use super::rules::{FrameAction, Triggers};

/// The length of the field with which each frame begins.
const PREFIX_LEN: usize = 4;

/// The number of bytes of a frame that the triggers need: the header of a reply.
const HEADER_LEN: usize = 16;

/// The maximum length of a frame. Text, such as the reply to a four-letter word, always begins with
/// a larger number, and so does TLS.
const FRAME_LEN_MAX: usize = 64 * 1024 * 1024;

/// Passes the header of each frame to the triggers. Only a header is held back until it is
/// complete; the rest of a frame is forwarded as it arrives.
#[derive(Default)]
pub(super) struct Frames {
    /// The start of a frame whose header is incomplete.
    held: Vec<u8>,
    position: Position,
    /// Whether the first frame, the connect response, has begun.
    has_seen_first: bool,
}

#[derive(Default, Clone, Copy)]
enum Position {
    /// Before a frame, or in its header.
    #[default]
    Header,
    /// In a frame of which `left` bytes are not forwarded yet.
    Body { left: usize, is_last: bool },
    /// In data that has no frames. Each piece of it counts as a frame.
    Unframed,
}

impl Frames {
    /// Adds a piece of data, and returns the bytes to forward and whether to close the connection
    /// after them.
    pub(super) fn filter(&mut self, piece: &[u8], triggers: &Triggers) -> (Vec<u8>, bool) {
        let mut bytes = std::mem::take(&mut self.held);
        bytes.extend_from_slice(piece);

        let mut passed = 0;
        while passed < bytes.len() {
            let rest = &bytes[passed..];
            let (len, header) = match self.position {
                Position::Body { left, is_last } => {
                    let len = left.min(rest.len());
                    passed += len;
                    self.position = match left - len {
                        0 if is_last => return (bytes[..passed].to_vec(), true),
                        0 => Position::Header,
                        left => Position::Body { left, is_last },
                    };
                    continue;
                }
                Position::Unframed => (rest.len(), rest),
                Position::Header => {
                    let Some(prefix) = rest.first_chunk::<PREFIX_LEN>() else { break };
                    let len = u32::from_be_bytes(*prefix) as usize;
                    if len > FRAME_LEN_MAX {
                        self.position = Position::Unframed;
                        continue;
                    }

                    // A frame can be shorter than the header of a reply.
                    let header = rest[PREFIX_LEN..].get(..len.min(HEADER_LEN));
                    let Some(header) = header else { break };
                    (PREFIX_LEN + len, header)
                }
            };

            let action = triggers.filter(header, !self.has_seen_first);
            self.has_seen_first = true;
            match (action, self.position) {
                (FrameAction::Lost, _) => return (bytes[..passed].to_vec(), true),
                // Without frames, the whole piece is forwarded at once.
                (_, Position::Unframed) => return (bytes, action == FrameAction::Last),
                _ => {
                    let is_last = action == FrameAction::Last;
                    self.position = Position::Body { left: len, is_last };
                }
            }
        }

        self.held = bytes.split_off(passed);
        (bytes, false)
    }

    /// Returns the bytes that wait for the rest of a header.
    pub(super) fn held(&self) -> &[u8] {
        &self.held
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn connection_is_closed_at_the_same_byte_however_the_data_is_split() {
        let frame = [&[0, 0, 0, 20, 0, 0, 0, 1][..], &[0; 16]].concat();
        let data = frame.repeat(4);
        let lose: fn(&Triggers) = Triggers::lose_next_reply;
        for (arm, delivered) in [(lose, 1), (|triggers| triggers.cut_after(3), 3)] {
            for piece_len in 1..=data.len() {
                let (triggers, mut frames) = (Triggers::default(), Frames::default());
                arm(&triggers);
                let mut forwarded = Vec::new();
                let is_cut = data.chunks(piece_len).any(|piece| {
                    let (pass, is_cut) = frames.filter(piece, &triggers);
                    forwarded.extend(pass);
                    is_cut
                });
                assert!(is_cut && forwarded == frame.repeat(delivered), "pieces of {piece_len}");
            }
        }
    }
}
