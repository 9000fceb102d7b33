//! The packets between a leader and its learners, in the format of Apache ZooKeeper.

use std::borrow::Cow;

use znode::__private::proto::{
    Decode, DecodeError, Decoder, Encode, IdRecord, JutePut, SessionId, Xid, Zxid,
};
use znode::__private::record;

/// The protocol version that learners and leaders report.
pub(crate) const PROTOCOL: i32 = 0x1_0000;

/// The end mark of a snapshot that is sent to a learner.
pub(crate) const SNAPSHOT_END: &[u8] = b"BenWasHere";

/// The type of a packet. Each description links to the method that receives the packet.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) enum Kind {
    /// [To the leader](super::leader::LeaderRole::on_request): a client's write or `sync`, or a
    /// request to create or close a session.
    Request,
    /// [To a learner](super::learner::LearnerRole::on_proposal): a transaction that it must write
    /// to its log.
    Proposal,
    /// [To the leader](super::leader::LeaderRole::on_ack): the learner has written a transaction to
    /// its disk, or [the history of a new leader](super::leader::LeaderRole::on_new_leader_ack).
    Ack,
    /// [To a learner](super::learner::LearnerRole::on_commit): a transaction is committed.
    Commit,
    /// [To a learner](super::learner::LearnerRole::on_ping): a ping.
    /// [The reply](super::leader::LeaderRole::on_ping_reply) contains the sessions that were
    /// active.
    Ping,
    /// [To the leader](super::leader::LeaderRole::on_revalidate): a client wants to resume a
    /// session on the learner. [The reply](super::learner::LearnerRole::on_revalidate_reply) says
    /// whether the session exists.
    Revalidate,
    /// [To a learner](super::learner::LearnerRole::on_sync_reply): the reply to a forwarded `sync`.
    /// The leader has sent all transactions that were committed before.
    Sync,
    /// [To an observer](super::learner::LearnerRole::on_broadcast_packet): a committed transaction.
    Inform,
    /// [To a follower](super::learner::LearnerRole::on_commit_and_activate): a reconfiguration is
    /// committed.
    CommitAndActivate,
    /// [To a learner](super::learner::LearnerRole::on_new_leader): the end of the new leader's
    /// history.
    NewLeader,
    /// [To the leader](super::leader::LeaderRole::on_learner_info): the first packet of a follower.
    /// It contains the follower's number and the last epoch that the follower has promised.
    FollowerInfo,
    /// [To a learner](super::learner::LearnerRole::on_up_to_date): it can start to serve clients.
    UpToDate,
    /// [To a learner](super::learner::LearnerRole::on_sync_plan): the transactions that it lacks
    /// follow.
    Diff,
    /// [To a learner](super::learner::LearnerRole::on_sync_plan): it must remove all transactions
    /// after this zxid from its log.
    Trunc,
    /// [To a learner](super::learner::LearnerRole::on_sync_plan): a snapshot follows.
    Snap,
    /// [To the leader](super::leader::LeaderRole::on_learner_info): the first packet of an
    /// observer, with the same content as [`Self::FollowerInfo`].
    ObserverInfo,
    /// [To a learner](super::learner::LearnerRole::on_leader_info): the new epoch that the leader
    /// proposes.
    LeaderInfo,
    /// [To the leader](super::leader::LeaderRole::on_ack_epoch): the learner promises the epoch.
    /// Contains the last transaction in the learner's log.
    AckEpoch,
    /// [To an observer](super::learner::LearnerRole::on_commit_and_activate): a committed
    /// reconfiguration.
    InformAndActivate,
}

const KINDS: [(Kind, i32); 19] = [
    (Kind::Request, 1),
    (Kind::Proposal, 2),
    (Kind::Ack, 3),
    (Kind::Commit, 4),
    (Kind::Ping, 5),
    (Kind::Revalidate, 6),
    (Kind::Sync, 7),
    (Kind::Inform, 8),
    (Kind::CommitAndActivate, 9),
    (Kind::NewLeader, 10),
    (Kind::FollowerInfo, 11),
    (Kind::UpToDate, 12),
    (Kind::Diff, 13),
    (Kind::Trunc, 14),
    (Kind::Snap, 15),
    (Kind::ObserverInfo, 16),
    (Kind::LeaderInfo, 17),
    (Kind::AckEpoch, 18),
    (Kind::InformAndActivate, 19),
];

impl Kind {
    fn code(self) -> i32 {
        let found = KINDS.iter().find(|(kind, _)| *kind == self);
        found.expect("the table holds every kind").1
    }

    fn of(code: i32) -> Option<Self> {
        KINDS.iter().find(|(_, known)| *known == code).map(|(kind, _)| *kind)
    }
}

impl Decode<'_> for Kind {
    const MIN_LEN: usize = 4;

    fn decode(from: &mut Decoder<'_>) -> Result<Self, DecodeError> {
        let code: i32 = from.read()?;
        let unknown = DecodeError::UnknownValue { what: "packet type", value: code.into() };
        Self::of(code).ok_or(unknown)
    }
}

impl Encode for Kind {
    fn encode(&self, out: &mut Vec<u8>) {
        out.put(&self.code());
    }
}

record! {
    /// A packet between a leader and a learner.
    pub struct QuorumPacket<'a> {
        /// The type of the packet.
        pub kind: Kind,
        /// The zxid of a transaction or of an epoch.
        pub zxid: Zxid,
        /// The content of the packet. Its format depends on the type.
        pub data: Option<&'a [u8]>,
        /// The identities of the client whose request this packet contains; `None` in other
        /// packets.
        pub authinfo: Option<Vec<IdRecord<'a>>>,
    }
}

record! {
    /// The description that a learner sends in its first packet.
    #[derive(Copy)]
    pub struct LearnerInfo {
        /// The number of the learner's server.
        pub sid: i64,
        /// The version of the protocol that the learner uses.
        pub protocol: i32,
        /// The version of the configuration that the learner has committed.
        pub config_version: i64,
    }
}

record! {
    /// The header of a request that a learner forwards.
    #[derive(Copy)]
    pub struct RequestInfo {
        /// The session of the client.
        pub session: SessionId,
        /// The xid of the client's request.
        pub cxid: Xid,
        /// The operation code of the client's request.
        pub op: i32,
    }
}

record! {
    /// A session that was active on a learner, or that a client wants to resume there.
    #[derive(Copy)]
    pub struct SessionInfo {
        /// The session.
        pub session: SessionId,
        /// The timeout of the session in milliseconds.
        pub timeout_ms: i32,
    }
}

record! {
    /// The leader's reply whether a session exists that a client wants to resume.
    #[derive(Copy)]
    pub struct RevalidateReply {
        /// The session that the client wants to resume.
        pub session: SessionId,
        /// Whether the session exists, so that the client can resume it.
        pub is_valid: bool,
    }
}

/// Appends a packet with data.
pub(crate) fn put(kind: Kind, zxid: Zxid, data: Option<&[u8]>, out: &mut Vec<u8>) {
    out.put(&QuorumPacket { kind, zxid, data, authinfo: None });
}

/// Appends a packet whose data is a record.
pub(crate) fn put_record(kind: Kind, zxid: Zxid, record: &impl Encode, out: &mut Vec<u8>) {
    let mut data = Vec::new();
    data.put(record);
    put(kind, zxid, Some(&data), out);
}

/// A client's request that a learner forwards to its leader.
#[derive(Debug)]
pub(crate) struct Forwarded<'a> {
    /// The session, the xid and the operation code of the request.
    pub(crate) info: RequestInfo,
    /// The body of the request, as the client sent it.
    pub(crate) body: &'a [u8],
    /// The identities of the client, each as a scheme and an id.
    pub(crate) authinfo: Vec<(Cow<'a, str>, Cow<'a, str>)>,
}

impl<'a> Forwarded<'a> {
    /// Decodes the content of a [`Kind::Request`] packet.
    ///
    /// # Errors
    /// The content is too short, or an identity is null.
    pub(crate) fn read(packet: &QuorumPacket<'a>) -> Result<Self, DecodeError> {
        let data = packet.data.ok_or(DecodeError::UnexpectedNull("data field"))?;
        let mut from = Decoder::new(data);
        let info = from.read()?;

        let ids = packet.authinfo.iter().flatten();
        let pair = |id: &IdRecord<'a>| Some((id.scheme.clone()?, id.id.clone()?));
        let authinfo = ids.map(pair).collect::<Option<Vec<_>>>();
        let authinfo = authinfo.ok_or(DecodeError::UnexpectedNull("client identity"))?;

        Ok(Self { info, body: from.rest(), authinfo })
    }

    /// Appends the packet.
    pub(crate) fn put(&self, out: &mut Vec<u8>) {
        let ids = self.authinfo.iter().map(|(scheme, id)| IdRecord {
            scheme: Some(Cow::Borrowed(&**scheme)),
            id: Some(Cow::Borrowed(&**id)),
        });
        let authinfo: Option<Vec<IdRecord<'_>>> = Some(ids.collect());

        // The fields of a `QuorumPacket`, without another copy of the body, which may be large.
        out.put(&Kind::Request);
        out.put(&Zxid(-1));
        out.put_len(RequestInfo::MIN_LEN + self.body.len());
        out.put(&self.info);
        out.extend_from_slice(self.body);
        out.put(&authinfo);
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn each_packet_type_has_its_own_code() {
        for (kind, code) in KINDS {
            assert_eq!((Kind::of(code), kind.code()), (Some(kind), code));
        }
        assert_eq!(Kind::of(0), None);
        assert_eq!(Kind::of(20), None);
    }

    #[test]
    fn forwarded_request_is_unchanged_after_encoding_and_decoding() {
        let info = RequestInfo { session: SessionId(7), cxid: Xid(3), op: 1 };
        let authinfo = vec![("ip".into(), "127.0.0.1".into())];
        let mut bytes = Vec::new();
        Forwarded { info, body: b"body", authinfo: authinfo.clone() }.put(&mut bytes);
        let packet: QuorumPacket<'_> = Decoder::new(&bytes).read().unwrap();
        let read = Forwarded::read(&packet).unwrap();
        assert_eq!((read.info, read.body, read.authinfo), (info, &b"body"[..], authinfo));
    }

    #[test]
    fn packets_have_the_same_encoding_as_in_apache_zookeeper() {
        let mut bytes = Vec::new();
        put(Kind::Commit, Zxid(0x1_0000_0002), None, &mut bytes);
        let expected =
            [&[0, 0, 0, 4][..], &[0, 0, 0, 1, 0, 0, 0, 2], &[0xff; 4], &[0xff; 4]].concat();
        assert_eq!(bytes, expected);
    }
}
