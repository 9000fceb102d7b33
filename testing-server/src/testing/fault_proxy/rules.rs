//! The faults of a proxy: rules that apply until they are changed, and triggers that fire once.

use std::sync::{Mutex, PoisonError};
use std::time::Duration;

use znode::__private::proto::{Decoder, ReplyHeader, Xid};

/// The rules that apply until they are changed.
#[derive(Debug, Clone, Default)]
pub(super) struct Rules {
    pub(super) latency: Duration,
    pub(super) bytes_per_second: Option<u32>,
    /// No data is forwarded.
    pub(super) stalled: bool,
    /// Data from the server is discarded.
    pub(super) half_open: bool,
    /// New connections are closed at once.
    pub(super) refusing: bool,
    /// The number of calls of `cut`. A connection closes when this number rises.
    pub(super) cuts: u64,
    /// The number of calls of `reset`. A connection closes with a TCP reset when this number rises.
    pub(super) resets: u64,
}

/// The triggers that fire once.
#[derive(Debug, Default)]
pub(super) struct Triggers(Mutex<PendingTriggers>);

#[derive(Debug, Default)]
struct PendingTriggers {
    /// The number of frames until the connection is closed.
    frames: Option<u64>,
    lose_reply: bool,
}

/// What the proxy does with a frame from the server.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum FrameAction {
    Pass,
    /// Forward the frame, then close the connection.
    Last,
    /// Close the connection without forwarding the frame.
    Lost,
}

impl Triggers {
    pub(super) fn cut_after(&self, frames: u64) {
        self.with(|armed| armed.frames = Some(frames));
    }

    pub(super) fn lose_next_reply(&self) {
        self.with(|armed| armed.lose_reply = true);
    }

    /// Decides what to do with a frame that begins with these bytes. `is_first` is true for the
    /// first frame of a connection, the connect response.
    pub(super) fn filter(&self, frame: &[u8], is_first: bool) -> FrameAction {
        self.with(|armed| {
            if armed.lose_reply && !is_first && is_reply(frame) {
                armed.lose_reply = false;
                return FrameAction::Lost;
            }

            match armed.frames.as_mut() {
                None => FrameAction::Pass,
                Some(left) if *left > 1 => {
                    *left -= 1;
                    FrameAction::Pass
                }
                Some(_) => {
                    armed.frames = None;
                    FrameAction::Last
                }
            }
        })
    }

    fn with<T>(&self, change: impl FnOnce(&mut PendingTriggers) -> T) -> T {
        change(&mut self.0.lock().unwrap_or_else(PoisonError::into_inner))
    }
}

/// Returns whether a frame is the reply to a request, not an event or a ping reply.
fn is_reply(frame: &[u8]) -> bool {
    let header = Decoder::new(frame).read::<ReplyHeader>();
    header.is_ok_and(|header| header.xid != Xid::NOTIFICATION && header.xid != Xid::PING)
}

#[cfg(test)]
mod tests {
    use super::*;

    fn frame(xid: Xid) -> Vec<u8> {
        [&xid.0.to_be_bytes()[..], &[0; 12]].concat()
    }

    /// The method `cut_after` cuts only one connection.
    #[test]
    fn connection_is_cut_after_the_given_number_of_frames() {
        let triggers = Triggers::default();
        triggers.cut_after(2);
        let reply = frame(Xid(1));
        let actions = [(); 3].map(|()| triggers.filter(&reply, false));
        assert_eq!(actions, [FrameAction::Pass, FrameAction::Last, FrameAction::Pass]);
    }

    /// Connect responses, events and replies to pings are never lost.
    #[test]
    fn only_replies_to_requests_can_be_lost() {
        let triggers = Triggers::default();
        triggers.lose_next_reply();
        assert_eq!(triggers.filter(&frame(Xid(1)), true), FrameAction::Pass);
        assert_eq!(triggers.filter(&frame(Xid::NOTIFICATION), false), FrameAction::Pass);
        assert_eq!(triggers.filter(&frame(Xid::PING), false), FrameAction::Pass);
        assert_eq!(triggers.filter(&frame(Xid(1)), false), FrameAction::Lost);
        assert_eq!(triggers.filter(&frame(Xid(2)), false), FrameAction::Pass);
    }
}
