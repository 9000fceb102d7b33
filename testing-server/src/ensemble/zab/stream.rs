//! Splits the data that arrives over a link into packets. A snapshot can follow a packet, and this
//! module finds its end.

use std::ops::Range;

use znode::__private::proto::{AclRecord, DecodeError, Decoder, FRAME_LEN_MAX, SessionId};

use super::packet::{Kind, SNAPSHOT_END};
use crate::core::log::record::PathBytes;
use crate::core::log::snapshot::NodeRecord;

/// The limits for packets between servers.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) struct PacketLimits {
    /// The maximum length of the data in a packet, in bytes. A longer packet is refused as soon as
    /// its length has arrived.
    data_len_max: usize,
}

impl PacketLimits {
    /// Returns the limits for a server whose clients can send frames of up to `frame_len_max` bytes
    /// (`jute.maxbuffer`). A transaction can be longer than the request from which it was made. So
    /// the data of a packet can be more than twice as long as a frame, as in Apache ZooKeeper.
    ///
    /// If `frame_len_max` is less than 1 MiB, the limits are those for 1 MiB, because servers also
    /// send each other lists of sessions and members.
    pub(crate) fn new(frame_len_max: usize) -> Self {
        let frame_len_max = frame_len_max.max(1024 * 1024);
        let data_len_max = frame_len_max.saturating_mul(2).saturating_add(1024);
        // A packet stores the length in four bytes.
        Self { data_len_max: data_len_max.min(0x7fff_ffff) }
    }

    /// Returns the maximum length of a transaction in bytes. It is lower than that of a packet,
    /// because a packet for an observer can also contain the number of a server.
    pub(crate) fn entry_len_max(self) -> usize {
        self.data_len_max - 8
    }
}

impl Default for PacketLimits {
    fn default() -> Self {
        Self::new(FRAME_LEN_MAX)
    }
}

/// The maximum number of identities in a forwarded request, and their maximum total size in bytes.
/// A client cannot have more identities.
const IDENTITIES_MAX: usize = 1024;
const IDENTITIES_LEN_MAX: usize = FRAME_LEN_MAX;

/// The maximum length of data and identities in the first packet of a connection, in bytes. The
/// other server is not yet known when this packet arrives.
const FIRST_LEN_MAX: usize = 256;

/// The end of the error texts about data from a known server that is too long.
const ONE_LIMIT: &str = "jute.maxbuffer must be the same on all servers of an ensemble";

/// The names of the parts of a packet in the errors of the decoder.
const FIELD_LEN: &str = "field length";
const IDENTITY_COUNT: &str = "number of client identities";
const SNAPSHOT_END_NAME: &str = "end mark of a snapshot";

/// The result of looking for the next item in the received data.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) enum Next {
    /// A packet, which is in this range of the data.
    Packet(Range<usize>),
    /// A snapshot, which is in this range of the data, and the number of bytes up to the end of its
    /// end mark.
    Snapshot(Range<usize>, usize),
    /// The next item has not arrived completely.
    Incomplete,
    /// The data is invalid. Contains the reason.
    Broken(String),
}

/// Finds packets and snapshots in the data that arrives over one link.
#[derive(Debug, Default)]
pub(crate) struct Reader {
    limits: PacketLimits,
    /// Whether the first packet of the link was already found.
    has_begun: bool,
    /// The position in a snapshot that is still arriving.
    snapshot: Option<Scan>,
}

#[derive(Debug, Default)]
struct Scan {
    /// The number of bytes of the snapshot that were examined.
    offset: usize,
    part: Part,
}

/// The part of a snapshot that comes next. A number says how many of its records are left.
#[derive(Debug, Default, Clone, Copy)]
enum Part {
    #[default]
    SessionCount,
    Sessions(i32),
    AclCount,
    Acls(i32),
    Nodes,
    End,
}

impl Reader {
    /// Creates a reader for a new link.
    pub(crate) fn new(limits: PacketLimits) -> Self {
        Self { limits, ..Self::default() }
    }

    /// Returns whether a snapshot is being received.
    pub(crate) fn is_in_snapshot(&self) -> bool {
        self.snapshot.is_some()
    }

    /// Returns the next item. `bytes` must start directly after the previous item.
    pub(crate) fn next(&mut self, bytes: &[u8]) -> Next {
        let Some(scan) = &mut self.snapshot else { return self.next_packet(bytes) };

        match scan.run(bytes) {
            Ok(()) => {
                let end = scan.offset;
                // The end mark has a length prefix of four bytes.
                let body_len = end - SNAPSHOT_END.len() - 4;
                self.snapshot = None;
                Next::Snapshot(0..body_len, end)
            }
            Err(DecodeError::Truncated { needed, .. }) if needed <= self.limits.data_len_max => {
                Next::Incomplete
            }
            Err(DecodeError::Truncated { needed, .. }) => Next::Broken(format!(
                "the snapshot of another server contains a field that is too long: {needed} bytes; \
                 {ONE_LIMIT}"
            )),
            Err(DecodeError::UnexpectedNull(SNAPSHOT_END_NAME)) => {
                Next::Broken("the snapshot of another server has no end mark".to_owned())
            }
            Err(error) => Next::Broken(format!("cannot read another server's snapshot: {error}")),
        }
    }

    fn next_packet(&mut self, bytes: &[u8]) -> Next {
        match find_packet(bytes, !self.has_begun, self.limits) {
            Ok(Some((range, kind))) => {
                self.has_begun = true;
                // A snapshot follows its packet directly, and has no length prefix.
                if kind == Kind::Snap {
                    self.snapshot = Some(Scan::default());
                }
                Next::Packet(range)
            }
            Ok(None) => Next::Incomplete,
            Err(why) => Next::Broken(why),
        }
    }
}

/// Returns the range and the type of the first packet, or `None` if it has not arrived completely.
/// A packet that is too long is refused as soon as its length has arrived.
fn find_packet(
    bytes: &[u8],
    is_first: bool,
    limits: PacketLimits,
) -> Result<Option<(Range<usize>, Kind)>, String> {
    let mut from = Decoder::new(bytes);
    match skip_packet(&mut from, is_first, limits) {
        Ok(kind) => Ok(Some((0..bytes.len() - from.remaining(), kind))),
        Err(DecodeError::Truncated { .. }) => Ok(None),
        Err(DecodeError::UnknownValue { what: FIELD_LEN, value }) => {
            let why = format!("a message is too large: one of its fields has {value} bytes");
            Err(if is_first { why } else { format!("{why}; {ONE_LIMIT}") })
        }
        Err(DecodeError::UnknownValue { what: IDENTITY_COUNT, value }) => {
            Err(format!("a message contains too many identities of a client: {value}"))
        }
        Err(error) => Err(error.to_string()),
    }
}

/// Skips a packet, and returns its type.
fn skip_packet(
    from: &mut Decoder<'_>,
    is_first: bool,
    limits: PacketLimits,
) -> Result<Kind, DecodeError> {
    let mut data_budget = if is_first { FIRST_LEN_MAX } else { limits.data_len_max };
    let mut identities_budget = if is_first { FIRST_LEN_MAX } else { IDENTITIES_LEN_MAX };

    let kind = from.read()?;
    let _zxid: i64 = from.read()?;
    skip_buffer(from, &mut data_budget)?;

    // A negative count stands for null. Each identity has at least two lengths of four bytes.
    let identities = from.read::<i32>()?;
    let count = usize::try_from(identities).unwrap_or(0);
    if count > IDENTITIES_MAX || count * 8 > identities_budget {
        let value = identities.into();
        return Err(DecodeError::UnknownValue { what: IDENTITY_COUNT, value });
    }

    // An identity is a scheme and an id.
    for _ in 0..count {
        skip_buffer(from, &mut identities_budget)?;
        skip_buffer(from, &mut identities_budget)?;
    }
    Ok(kind)
}

/// Skips data or a string, and subtracts its length from `budget`, the number of bytes that are
/// still allowed.
fn skip_buffer(from: &mut Decoder<'_>, budget: &mut usize) -> Result<(), DecodeError> {
    let len: i32 = from.clone().read()?;
    let left = budget.checked_sub(usize::try_from(len).unwrap_or(0));
    *budget = left.ok_or(DecodeError::UnknownValue { what: FIELD_LEN, value: len.into() })?;

    from.buffer().map(drop)
}

impl Scan {
    /// Continues at the position that the previous call has reached, so that no data is examined
    /// twice.
    fn run(&mut self, bytes: &[u8]) -> Result<(), DecodeError> {
        loop {
            let mut from = Decoder::new(bytes.get(self.offset..).unwrap_or_default());
            let next_part = self.part.skip_record(&mut from)?;

            // Advance only after a complete record. An incomplete one is examined again.
            self.offset = bytes.len() - from.remaining();
            match next_part {
                Some(part) => self.part = part,
                None => return Ok(()),
            }
        }
    }
}

impl Part {
    /// Skips the next record of this part. Returns what follows it, or `None` after the end mark.
    fn skip_record(self, from: &mut Decoder<'_>) -> Result<Option<Self>, DecodeError> {
        let next_part = match self {
            Self::SessionCount => Self::Sessions(from.read()?),
            Self::Sessions(..=0) => Self::AclCount,
            Self::Sessions(left) => {
                let _session: SessionId = from.read()?;
                let _timeout_ms: i32 = from.read()?;
                Self::Sessions(left - 1)
            }

            Self::AclCount => Self::Acls(from.read()?),
            Self::Acls(..=0) => Self::Nodes,
            Self::Acls(left) => {
                let _id: i64 = from.read()?;
                let _acl: Vec<AclRecord<'_>> = from.read()?;
                Self::Acls(left - 1)
            }

            Self::Nodes => {
                let PathBytes(path) = from.read()?;
                // The root has the empty path here, and a slash ends the list of nodes.
                if path == b"/" {
                    Self::End
                } else {
                    let _node: NodeRecord<'_> = from.read()?;
                    Self::Nodes
                }
            }

            Self::End => {
                if from.buffer()? != Some(SNAPSHOT_END) {
                    return Err(DecodeError::UnexpectedNull(SNAPSHOT_END_NAME));
                }
                return Ok(None);
            }
        };
        Ok(Some(next_part))
    }
}

#[cfg(test)]
mod tests {
    use std::borrow::Cow;

    use znode::__private::proto::{JutePut, Xid, Zxid};

    use super::*;
    use crate::ensemble::zab::packet::{Forwarded, RequestInfo, put};

    #[test]
    fn packets_and_snapshots_can_arrive_byte_by_byte() {
        let mut bytes = Vec::new();
        put(Kind::Snap, Zxid(5), None, &mut bytes);
        let snap = bytes.len();
        bytes.extend(
            crate::core::Replica::new(crate::core::settings::Settings::fixed()).snapshot_body(),
        );
        let body = bytes.len() - snap;
        bytes.put_buffer(Some(SNAPSHOT_END));
        let end = bytes.len();
        put(Kind::NewLeader, Zxid(9), Some(b"version=0"), &mut bytes);
        let mut reader = Reader::default();
        let (mut start, mut found) = (0, Vec::new());
        for len in 0..=bytes.len() {
            let next = reader.next(&bytes[start..len]);
            match &next {
                Next::Incomplete => continue,
                Next::Packet(range) => start += range.end,
                Next::Snapshot(_, all) => start += all,
                Next::Broken(why) => panic!("{why}"),
            }
            found.push(next);
        }
        let expected = [
            Next::Packet(0..snap),
            Next::Snapshot(0..body, end - snap),
            Next::Packet(0..bytes.len() - end),
        ];
        assert_eq!(found, expected);
    }

    /// The reader does not wait for the data of the packet.
    #[test]
    fn packet_with_an_excessive_length_is_refused_immediately() {
        let mut bytes = Vec::new();
        put(Kind::Proposal, Zxid(5), None, &mut bytes);
        bytes.truncate(12);
        bytes.extend(0x7fff_ffff_i32.to_be_bytes());
        assert!(matches!(Reader::default().next(&bytes), Next::Broken(_)));
        let mut bytes = Vec::new();
        put(Kind::Proposal, Zxid(5), None, &mut bytes);
        let at = bytes.len() - 4;
        bytes[at..].copy_from_slice(&0x7fff_ffff_i32.to_be_bytes());
        assert!(matches!(Reader::default().next(&bytes), Next::Broken(_)));
        assert!(matches!(Reader::default().next(b"GET / HTTP/1.1"), Next::Broken(_)));
    }

    fn request(words: &[&str]) -> Vec<u8> {
        let info = RequestInfo { session: SessionId(1), cxid: Xid(1), op: 1 };
        let word = |word: &&str| (Cow::Borrowed("digest"), Cow::Owned((*word).to_owned()));
        let authinfo = words.iter().map(word).collect();
        let mut bytes = Vec::new();
        Forwarded { info, body: b"", authinfo }.put(&mut bytes);
        bytes
    }

    /// Parses a packet that is not the first on its link. It arrives in pieces of `piece` bytes.
    fn outcome(bytes: &[u8], piece: usize) -> Next {
        let mut reader = Reader { has_begun: true, ..Reader::default() };
        let ends = (piece..bytes.len()).step_by(piece).chain([bytes.len()]);
        ends.map(|end| reader.next(&bytes[..end]))
            .find(|next| *next != Next::Incomplete)
            .unwrap_or(Next::Incomplete)
    }

    #[test]
    fn packet_with_too_many_client_identities_is_refused() {
        let word = "w".repeat(FRAME_LEN_MAX / 4);
        for (words, fits) in [(&[&*word; 3][..], true), (&[&*word; 5], false)] {
            let bytes = request(words);
            for piece in [bytes.len(), 100_000] {
                let next = outcome(&bytes, piece);
                assert_eq!(matches!(next, Next::Packet(_)), fits, "{piece}");
                assert_eq!(matches!(next, Next::Broken(_)), !fits, "{piece}");
            }
        }
        // This also applies to data that arrived before its length was checked.
        let mut bytes = Vec::new();
        let too_long = vec![0; PacketLimits::default().data_len_max + 1];
        put(Kind::Proposal, Zxid(5), Some(&too_long), &mut bytes);
        assert!(matches!(outcome(&bytes, bytes.len()), Next::Broken(_)));
    }

    #[test]
    fn maximum_packet_length_depends_on_the_maximum_length_of_client_requests() {
        let entry_len_max = |frame_len_max| PacketLimits::new(frame_len_max).entry_len_max();
        assert_eq!(entry_len_max(1024), 2 * 1024 * 1024 + 1016);
        assert_eq!(entry_len_max(FRAME_LEN_MAX), 2 * 1024 * 1024 + 1016);
        assert_eq!(entry_len_max(10_000_000), 20_001_016);
        assert_eq!(entry_len_max(usize::MAX), 0x7fff_ffff - 8);

        let mut bytes = Vec::new();
        put(Kind::Proposal, Zxid(5), Some(&vec![0; 8_000_000]), &mut bytes);
        // The beginning of the packet is enough to decide.
        for len in [16, bytes.len()] {
            let mut reader = Reader { has_begun: true, ..Reader::default() };
            let Next::Broken(why) = reader.next(&bytes[..len]) else { panic!("it is too long") };
            assert!(why.contains("8000000 bytes; jute.maxbuffer must be the same"), "{why}");
        }
        let limits = PacketLimits::new(10_000_000);
        let mut reader = Reader { has_begun: true, ..Reader::new(limits) };
        assert_eq!(reader.next(&bytes[..16]), Next::Incomplete);
        assert_eq!(reader.next(&bytes), Next::Packet(0..bytes.len()));
    }

    #[test]
    fn first_packet_of_a_connection_must_be_short() {
        let mut long = Vec::new();
        put(Kind::FollowerInfo, Zxid(0), Some(&[0; FIRST_LEN_MAX + 1]), &mut long);
        // The length field alone is enough to refuse it.
        assert!(matches!(Reader::default().next(&long[..16]), Next::Broken(_)));
        assert!(matches!(Reader::default().next(&request(&["w"; 100])), Next::Broken(_)));
        let mut reader = Reader::default();
        let mut short = Vec::new();
        put(Kind::FollowerInfo, Zxid(0), Some(&[0; 20]), &mut short);
        assert!(matches!(reader.next(&short), Next::Packet(_)));
        assert!(matches!(reader.next(&long), Next::Packet(_)));
    }
}
