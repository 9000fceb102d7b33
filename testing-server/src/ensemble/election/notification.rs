//! The messages that servers send to each other during an election.

use znode::__private::proto::{Decoder, JutePut, Zxid};

use super::vote::{Ballot, ServerState, Vote};
use crate::ensemble::quorum::Sid;

/// The version of the message format. In this version, a message contains the configuration of its
/// sender.
const VERSION: i32 = 2;

/// The lengths of the two oldest message formats, in bytes. The first contains no epoch, and the
/// second contains no format version. Neither contains a configuration.
const LEN_WITHOUT_EPOCH: usize = 28;
const LEN_WITHOUT_VERSION: usize = 40;

/// An election message.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) struct Notification {
    /// The vote of the sender.
    pub(crate) ballot: Ballot,
    /// The configuration that the sender has committed, as text. Older servers do not send it.
    pub(crate) config: Option<Vec<u8>>,
}

impl Notification {
    /// Decodes a message.
    ///
    /// # Errors
    /// The message is invalid. Later messages over the same connection may be valid, so the
    /// connection can stay open (ZOOKEEPER-3769).
    pub(crate) fn read(bytes: &[u8]) -> Result<Self, String> {
        let mut from = Decoder::new(bytes);
        let text = |error: znode::__private::proto::DecodeError| error.to_string();

        let state: i32 = from.read().map_err(text)?;
        let state =
            ServerState::of(state).ok_or_else(|| format!("unknown server state {state}"))?;
        let leader = Sid(from.read().map_err(text)?);
        let zxid: Zxid = from.read().map_err(text)?;
        let round = from.read().map_err(text)?;

        // The legacy formats end early, and only their lengths tell them apart.
        let peer_epoch = match bytes.len() {
            LEN_WITHOUT_EPOCH => i64::from(zxid.epoch()),
            _ => from.read().map_err(text)?,
        };
        let version: i32 = match bytes.len() {
            LEN_WITHOUT_EPOCH | LEN_WITHOUT_VERSION => 0,
            _ => from.read().map_err(text)?,
        };
        let config = match version {
            2.. => from.buffer().map_err(text)?.map(<[u8]>::to_vec),
            _ => None,
        };

        let vote = Vote { leader, zxid, peer_epoch };
        let ballot = Ballot { vote, round, state, has_legacy_format: version == 0 };
        Ok(Self { ballot, config })
    }

    /// Appends an encoded message with this vote and this configuration to `out`.
    pub(crate) fn put(ballot: &Ballot, config: &str, out: &mut Vec<u8>) {
        out.put(&ballot.state.code());
        out.put(&ballot.vote.leader.0);
        out.put(&ballot.vote.zxid);
        out.put(&ballot.round);
        out.put(&ballot.vote.peer_epoch);
        out.put(&VERSION);
        out.put_string(config);
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn ballot() -> Ballot {
        Ballot {
            vote: Vote { leader: Sid(3), zxid: Zxid(0x2_0000_0007), peer_epoch: 2 },
            round: 5,
            state: ServerState::Looking,
            has_legacy_format: false,
        }
    }

    #[test]
    fn election_notification_is_unchanged_after_encoding_and_decoding() {
        let mut bytes = Vec::new();
        Notification::put(&ballot(), "version=0", &mut bytes);
        let read = Notification::read(&bytes).unwrap();
        assert_eq!(read.ballot, ballot());
        assert_eq!(read.config.as_deref(), Some(&b"version=0"[..]));
    }

    #[test]
    fn election_notifications_of_older_servers_are_decoded() {
        let mut bytes = Vec::new();
        Notification::put(&ballot(), "", &mut bytes);
        let oldest = Notification::read(&bytes[..28]).unwrap().ballot;
        assert_eq!((oldest.vote.peer_epoch, oldest.has_legacy_format), (2, true));
        let older = Notification::read(&bytes[..40]).unwrap();
        assert_eq!((older.ballot.has_legacy_format, older.config), (true, None));
    }

    /// Apache's issue ZOOKEEPER-3769.
    #[test]
    fn invalid_election_notification_is_refused_with_an_error() {
        let mut bytes = Vec::new();
        Notification::put(&ballot(), "version=0", &mut bytes);
        for len in (0..bytes.len()).filter(|len| ![28, 40].contains(len)) {
            assert!(Notification::read(&bytes[..len]).is_err(), "{len}");
        }
        bytes[3] = 4;
        assert_eq!(Notification::read(&bytes).unwrap_err(), "unknown server state 4");
    }
}
