//! The actions that the server requests, as one ordered list. The order shows, for example, that a
//! transaction is persisted before its reply is sent.

use std::ops::Range;

use znode::__private::proto::{ErrorCode, EventType, JutePut, KeeperState, Xid, Zxid};

use super::input::{ConfigKind, ConnId, EpochKind, LinkKind};
use super::lost_replies::LostReplies;
use crate::core::admin::stats::Sent;
use crate::core::tree::node::count;
use crate::ensemble::quorum::member::MemberAddress;
use crate::ensemble::quorum::{QuorumConfig, Sid};

/// An action that the I/O layer must execute.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) enum Output {
    /// Send bytes of the [`Outbox`] to a client. The same range can be sent to many clients.
    Send {
        /// The connection.
        conn: ConnId,
        /// The bytes: complete frames, with their length prefixes.
        range: Range<usize>,
    },
    /// Send a snapshot to a learner, and bytes of the [`Outbox`] before and after it. The snapshot
    /// is taken piece by piece with
    /// [`learner_snapshot_piece`](super::Replica::learner_snapshot_piece).
    SendSnapshot {
        /// The connection to the learner.
        conn: ConnId,
        /// The bytes: complete packets, and the end of the snapshot.
        range: Range<usize>,
        /// The offset in the [`Outbox`] of the first byte after the snapshot.
        after: usize,
    },
    /// Send all earlier data, then close the connection.
    Close {
        /// The connection.
        conn: ConnId,
    },
    /// Write a transaction to the disk and report it with
    /// [`Persisted`](super::input::Input::Persisted).
    Append {
        /// The zxid of the transaction.
        zxid: Zxid,
        /// The bytes of the log record; empty if the server has no disk.
        range: Range<usize>,
    },
    /// Write an epoch to the disk after all earlier writes, and report it with
    /// [`EpochSaved`](super::input::Input::EpochSaved).
    SaveEpoch {
        /// The kind.
        kind: EpochKind,
        /// The epoch.
        epoch: u32,
    },
    /// Write a configuration to the disk after all earlier writes. The I/O layer does not report
    /// when this is done. When it reports a later write, the configuration is on the disk, too.
    SaveConfig {
        /// The kind.
        kind: ConfigKind,
        /// The configuration.
        config: Box<QuorumConfig>,
    },
    /// Write a snapshot from another server to the disk after all earlier writes. From then on, the
    /// server must never load its older data again.
    SaveSnapshot {
        /// The last transaction in the snapshot.
        zxid: Zxid,
        /// The bytes of the snapshot file.
        range: Range<usize>,
    },
    /// Remove all transactions after this one from the log permanently.
    Truncate {
        /// The last transaction to keep.
        zxid: Zxid,
    },
    /// Truncate the log as [`Truncate`](Self::Truncate) does, and load the files again.
    Reload {
        /// The last transaction to keep.
        zxid: Zxid,
    },
    /// Connect to a server and report it with [`LinkDialed`](super::input::Input::LinkDialed).
    Dial {
        /// The purpose of the connection.
        kind: LinkKind,
        /// The other server.
        to: Sid,
        /// All addresses of the server, as hosts and ports. Any of them can be used.
        addresses: Vec<(String, u16)>,
    },
    /// Start or stop accepting connections from learners. Only a leader accepts them.
    Listen {
        /// Whether learners can connect.
        open: bool,
    },
    /// Change the addresses on which this server listens for other servers.
    Move {
        /// The new addresses.
        addresses: Vec<MemberAddress>,
    },
    /// Change the address on which this server listens for clients.
    MoveClients {
        /// A host name or an IP address.
        host: String,
        /// The port.
        port: u16,
    },
    /// Stop the server permanently, because it could give clients wrong information otherwise.
    Halt {
        /// The reason, for the log.
        why: String,
    },
}

/// The list of requested actions, and the bytes that they send or write. The list is cleared and
/// reused, so that a step of the server does not need to allocate memory.
#[derive(Debug, Default)]
pub(crate) struct Outbox {
    outputs: Vec<Output>,
    arena: Vec<u8>,
    /// Counters of the data sent since the server started.
    sent: Sent,
    /// The number of frames sent to each connection, by slot.
    sent_by_slot: Vec<u64>,
    /// The number of bytes for each connection that are not known to be written, by slot.
    unsent_by_slot: Vec<usize>,
    /// The latest transaction to be written, until [`take_appended`](Self::take_appended) returns
    /// it.
    appended: Option<Zxid>,
    /// The epochs to be written that [`take_saved`](Self::take_saved) has not returned yet.
    saved: Vec<(EpochKind, u32)>,
    /// The replies that a test wants to be lost.
    pub(crate) losses: LostReplies,
    /// The applied writes, if a simulation asks for them.
    #[cfg(feature = "simulation")]
    pub(crate) writes: super::writes::Writes,
}

/// While the replies and events for a client are longer than this, in bytes, its requests wait. A
/// short read can have a reply that is a million times longer, and a client can send many at once.
pub(crate) const REPLIES_LEN_MAX: usize = 1024 * 1024;

/// The maximum capacity of `arena` that is kept when the outbox is cleared, in bytes. A reply with
/// many children may have made the buffer much larger.
const ARENA_KEPT: usize = 256 * 1024;

impl Outbox {
    /// Returns the actions, in order.
    pub(crate) fn outputs(&self) -> &[Output] {
        &self.outputs
    }

    /// Returns the bytes to which an action refers.
    pub(crate) fn bytes(&self, range: &Range<usize>) -> &[u8] {
        &self.arena[range.clone()]
    }

    /// Clears the list after all actions have been executed.
    #[inline]
    pub(crate) fn clear(&mut self) {
        self.outputs.clear();
        self.arena.clear();
        self.arena.shrink_to(ARENA_KEPT);
    }

    /// Counters of the data sent since the server started.
    pub(crate) fn sent(&self) -> Sent {
        self.sent
    }

    /// Returns the number of frames sent to a connection.
    pub(crate) fn sent_to(&self, conn: ConnId) -> u64 {
        self.sent_by_slot.get(conn.slot as usize).copied().unwrap_or(0)
    }

    /// Resets all counters of sent data.
    pub(crate) fn forget_sent(&mut self) {
        self.sent = Sent::default();
    }

    /// Resets the counter of frames sent to a connection to zero.
    pub(crate) fn forget_sent_to(&mut self, conn: ConnId) {
        let slot = conn.slot as usize;
        if self.sent_by_slot.len() <= slot {
            self.sent_by_slot.resize(slot + 1, 0);
        }
        self.sent_by_slot[slot] = 0;
    }

    /// Returns the number of bytes for a client that are not known to be written.
    pub(crate) fn unsent(&self, conn: ConnId) -> usize {
        self.unsent_by_slot.get(conn.slot as usize).copied().unwrap_or(0)
    }

    /// Returns whether a client must read replies before it gets more.
    pub(crate) fn is_congested(&self, conn: ConnId) -> bool {
        self.unsent(conn) > REPLIES_LEN_MAX
    }

    /// Sets the number of bytes that are still to be written to a client.
    pub(crate) fn set_unsent(&mut self, conn: ConnId, unsent: usize) {
        let slot = conn.slot as usize;
        if self.unsent_by_slot.len() <= slot {
            self.unsent_by_slot.resize(slot + 1, 0);
        }
        self.unsent_by_slot[slot] = unsent;
    }

    /// Returns the latest transaction to be written, if there is one since the previous call. A
    /// server without a disk uses this method to report the write at once.
    pub(crate) fn take_appended(&mut self) -> Option<Zxid> {
        self.appended.take()
    }

    /// Requests to close a connection.
    pub(crate) fn close(&mut self, conn: ConnId) {
        self.outputs.push(Output::Close { conn });
    }

    /// Stores the bytes that `write` appends, for a later call of [`append`](Self::append).
    pub(crate) fn entry(&mut self, write: impl FnOnce(&mut Vec<u8>)) -> Range<usize> {
        let start = self.arena.len();
        write(&mut self.arena);
        start..self.arena.len()
    }

    /// Discards the bytes that were stored last, because no action needs them.
    pub(crate) fn discard_entry(&mut self, range: &Range<usize>) {
        debug_assert_eq!(range.end, self.arena.len(), "only the newest bytes can be discarded");
        self.arena.truncate(range.start);
    }

    /// Requests to write a transaction. `range` contains its log record.
    pub(crate) fn append(&mut self, zxid: Zxid, range: Range<usize>) {
        self.outputs.push(Output::Append { zxid, range });
        self.appended = Some(zxid);
    }

    /// Requests to write a transaction that is already encoded as a log record.
    pub(crate) fn append_bytes(&mut self, zxid: Zxid, bytes: &[u8]) {
        let range = self.entry(|arena| arena.extend_from_slice(bytes));
        self.append(zxid, range);
    }

    /// Requests to write an epoch.
    pub(crate) fn save_epoch(&mut self, kind: EpochKind, epoch: u32) {
        self.outputs.push(Output::SaveEpoch { kind, epoch });
        self.saved.push((kind, epoch));
    }

    /// Requests to write a configuration.
    pub(crate) fn save_config(&mut self, kind: ConfigKind, config: &QuorumConfig) {
        self.outputs.push(Output::SaveConfig { kind, config: Box::new(config.clone()) });
    }

    /// Removes and returns the oldest epoch to be written. A server without a disk uses this method
    /// to report the write at once.
    pub(crate) fn take_saved(&mut self) -> Option<(EpochKind, u32)> {
        (!self.saved.is_empty()).then(|| self.saved.remove(0))
    }

    /// Requests to write a snapshot.
    pub(crate) fn save_snapshot(&mut self, zxid: Zxid, bytes: &[u8]) {
        let range = self.entry(|arena| arena.extend_from_slice(bytes));
        self.outputs.push(Output::SaveSnapshot { zxid, range });
    }

    /// Requests to truncate the log.
    pub(crate) fn truncate(&mut self, zxid: Zxid) {
        self.outputs.push(Output::Truncate { zxid });
    }

    /// Requests to truncate the log and to load the remaining data.
    pub(crate) fn reload(&mut self, zxid: Zxid) {
        self.outputs.push(Output::Reload { zxid });
    }

    /// Requests a connection to another server.
    pub(crate) fn dial(&mut self, kind: LinkKind, to: Sid, addresses: Vec<(String, u16)>) {
        self.outputs.push(Output::Dial { kind, to, addresses });
    }

    /// Requests to open or close the port for learners.
    pub(crate) fn listen(&mut self, open: bool) {
        self.outputs.push(Output::Listen { open });
    }

    /// Requests to change the addresses for other servers.
    pub(crate) fn move_to(&mut self, addresses: &[MemberAddress]) {
        self.outputs.push(Output::Move { addresses: addresses.to_vec() });
    }

    /// Requests to change the address for clients.
    pub(crate) fn move_clients(&mut self, host: &str, port: u16) {
        self.outputs.push(Output::MoveClients { host: host.to_owned(), port });
    }

    /// Requests to stop the server permanently.
    pub(crate) fn halt(&mut self, why: String) {
        self.outputs.push(Output::Halt { why });
    }

    /// Encodes a packet for other servers. The caller can send the returned range to several
    /// servers.
    pub(crate) fn encode_packet(&mut self, write: impl FnOnce(&mut Vec<u8>)) -> Range<usize> {
        self.entry(write)
    }

    /// Encodes a packet with `write` and sends it to a server.
    pub(crate) fn packet(&mut self, link: ConnId, write: impl FnOnce(&mut Vec<u8>)) {
        let range = self.entry(write);
        self.send_bytes(link, range);
    }

    /// Sends a snapshot to a learner. `before` encodes the packet before it, and `after` the end of
    /// the snapshot.
    pub(crate) fn snapshot(
        &mut self,
        conn: ConnId,
        before: impl FnOnce(&mut Vec<u8>),
        after: impl FnOnce(&mut Vec<u8>),
    ) {
        let before = self.entry(before);
        let after = self.entry(after);
        let range = before.start..after.end;
        self.outputs.push(Output::SendSnapshot { conn, range, after: after.start });
    }

    /// Sends bytes to another server without encoding them.
    pub(crate) fn raw(&mut self, link: ConnId, bytes: &[u8]) {
        self.packet(link, |arena| arena.extend_from_slice(bytes));
    }

    /// Encodes a frame with `write` and sends it to a client.
    pub(crate) fn frame(&mut self, conn: ConnId, write: impl FnOnce(&mut Vec<u8>)) {
        let range = self.encode(write);
        self.send(conn, range);
    }

    /// Sends text to a client. The text has no length prefix.
    pub(crate) fn text(&mut self, conn: ConnId, text: &str) {
        let start = self.arena.len();
        self.arena.extend_from_slice(text.as_bytes());
        self.outputs.push(Output::Send { conn, range: start..self.arena.len() });
    }

    /// Sends a reply with a body.
    pub(crate) fn reply_with(
        &mut self,
        to: ReplyTo,
        zxid: Zxid,
        error: ErrorCode,
        body: impl FnOnce(&mut Vec<u8>),
    ) {
        if !self.losses.is_empty() && self.losses.should_drop(to, error) {
            return self.close(to.conn);
        }
        self.frame(to.conn, |buffer| {
            put_header(buffer, to.xid, zxid, error);
            body(buffer);
        });
    }

    /// Sends a reply that consists only of a header.
    pub(crate) fn reply(&mut self, to: ReplyTo, zxid: Zxid, error: ErrorCode) {
        self.reply_with(to, zxid, error, |_| {});
    }

    /// Encodes a notification about a watch event. The caller can send the returned range to
    /// several clients.
    pub(crate) fn event(&mut self, event: EventType, path: &[u8], zxid: Zxid) -> Range<usize> {
        self.encode(|buffer| {
            put_header(buffer, Xid::NOTIFICATION, zxid, ErrorCode::Ok);
            buffer.put(&event.code());
            buffer.put(&KeeperState::SyncConnected.code());
            buffer.put_buffer(Some(path));
        })
    }

    /// Sends an encoded frame to a client. If the previous action sends the bytes directly before
    /// this frame to the same client, both actions are combined.
    pub(crate) fn send(&mut self, conn: ConnId, range: Range<usize>) {
        self.sent.frames += 1;
        if let Some(sent) = self.sent_by_slot.get_mut(conn.slot as usize) {
            *sent += 1;
        }
        if let Some(unsent) = self.unsent_by_slot.get_mut(conn.slot as usize) {
            *unsent = unsent.saturating_add(range.len());
        }
        self.send_bytes(conn, range);
    }

    /// Sends bytes that do not count as a frame for a client, such as a packet for another server.
    pub(crate) fn send_bytes(&mut self, conn: ConnId, range: Range<usize>) {
        if !self.losses.is_empty() && self.losses.must_close(conn) {
            return;
        }
        match self.outputs.last_mut() {
            Some(
                Output::Send { conn: last, range: sent }
                | Output::SendSnapshot { conn: last, range: sent, .. },
            ) if *last == conn && sent.end == range.start => {
                sent.end = range.end;
            }
            _ => self.outputs.push(Output::Send { conn, range }),
        }
    }

    fn encode(&mut self, write: impl FnOnce(&mut Vec<u8>)) -> Range<usize> {
        let start = self.arena.len();
        self.arena.extend_from_slice(&[0; 4]);
        write(&mut self.arena);
        let end = self.arena.len();
        // If the frame is longer than 2 GiB, this length is wrong. No client accepts such a frame.
        let len = count(end - start - 4);
        self.arena[start..start + 4].copy_from_slice(&len.to_be_bytes());
        self.sent.encoded(end - start - 4);
        start..end
    }
}

/// Identifies the request to which a reply belongs.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) struct ReplyTo {
    /// The connection.
    pub(crate) conn: ConnId,
    /// The xid of the request.
    pub(crate) xid: Xid,
}

/// Appends the header of a reply. The whole header is appended at once, since every reply needs it.
fn put_header(buffer: &mut Vec<u8>, xid: Xid, zxid: Zxid, error: ErrorCode) {
    let mut header = [0; 16];
    header[..4].copy_from_slice(&xid.0.to_be_bytes());
    header[4..12].copy_from_slice(&zxid.0.to_be_bytes());
    header[12..].copy_from_slice(&error.code().to_be_bytes());
    buffer.extend_from_slice(&header);
}

#[cfg(test)]
mod tests {
    use super::*;

    const CONN: ConnId = ConnId { slot: 1, generation: 0 };
    const OTHER: ConnId = ConnId { slot: 2, generation: 0 };

    #[test]
    fn consecutive_frames_for_a_connection_are_sent_together() {
        let mut out = Outbox::default();
        let to = |conn| ReplyTo { conn, xid: Xid(7) };
        out.reply(to(CONN), Zxid(1), ErrorCode::Ok);
        out.reply(to(CONN), Zxid(2), ErrorCode::NoNode);
        out.reply(to(OTHER), Zxid(3), ErrorCode::Ok);
        let sends = [(CONN, 0..40), (OTHER, 40..60)];
        assert_eq!(out.outputs(), sends.map(|(conn, range)| Output::Send { conn, range }));
        assert_eq!(out.bytes(&(0..4)), 16_i32.to_be_bytes());
        out.clear();
        assert!(out.outputs().is_empty());
    }

    #[test]
    fn watch_event_is_encoded_only_once_for_several_clients() {
        let mut out = Outbox::default();
        let range = out.event(EventType::NodeCreated, b"/a", Zxid(9));
        out.send(CONN, range.clone());
        out.send(OTHER, range.clone());
        assert_eq!(out.outputs().len(), 2);
        assert_eq!(range.len(), 4 + 16 + 8 + 4 + 2);
    }
}
