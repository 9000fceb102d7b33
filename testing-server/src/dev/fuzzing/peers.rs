//! Fuzz targets for the input from other servers of an ensemble.

use std::collections::BTreeMap;
use std::ops::Range;
use std::time::Duration;

use znode::__private::proto::{JutePut, Zxid};
use znode::Moment;

use super::Choices;
use super::world::check_snapshot;
use crate::core::ServerCore;
use crate::core::input::{ConnId, EpochKind, Input, LinkKind};
use crate::core::outbox::{Outbox, Output};
use crate::core::settings::Settings;
use crate::ensemble::election::ElectionTimes;
use crate::ensemble::election::mesh::{self, Mesh};
use crate::ensemble::election::notification::Notification;
use crate::ensemble::election::vote::{Ballot, ServerState, Vote};
use crate::ensemble::peer::{
    Epochs, LocalSessions, PeerSettings, PeerState, QuorumPeer, Role as PeerRole,
};
use crate::ensemble::quorum::member::{Member, MemberAddress, Role};
use crate::ensemble::quorum::{QuorumConfig, Quorums, Sid};
use crate::ensemble::zab::packet::{Forwarded, QuorumPacket};
use crate::ensemble::zab::stream;

/// The server under test, and the server that sends it fuzzed input.
const ME: Sid = Sid(2);
const OTHER: Sid = Sid(3);
/// The connections of the other server.
const ELECTION: ConnId = ConnId { slot: 1, generation: 0 };
const QUORUM: ConnId = ConnId { slot: 2, generation: 0 };

/// One server of an ensemble, without sockets.
struct Peer {
    core: ServerCore,
    now: Moment,
    out: Outbox,
    /// Whether the server has stopped because of an unrecoverable error.
    halted: bool,
    closed: Vec<ConnId>,
}

impl Peer {
    fn new() -> Self {
        let mut core = ServerCore::new(Settings {
            server_id: 2,
            ..Settings::with_rules(|rules| rules.reconfig_enabled = true)
        });
        let epochs = Epochs::default();
        let quorums = Quorums::new(ensemble());
        let peer = QuorumPeer::new(PeerState::new(
            ME,
            settings(),
            quorums,
            &ensemble(),
            epochs,
            Zxid::ZERO,
        ));
        core.peer = Some(Box::new(peer));

        let mut peer = Self {
            core,
            now: Moment::START,
            out: Outbox::default(),
            halted: false,
            closed: Vec::new(),
        };
        peer.step(Input::Restart);
        peer
    }

    /// Gives the server an input and answers its outputs, as a disk and a network without faults
    /// would.
    fn step(&mut self, input: Input<'_>) {
        self.core.step(self.now, input, &mut self.out);
        for _ in 0..1000 {
            if self.out.outputs().is_empty() {
                return;
            }
            let outputs = self.out.outputs().to_vec();
            self.out.clear();
            for output in outputs {
                self.answer(output);
            }
        }
        panic!("the server produces outputs without end");
    }

    fn answer(&mut self, output: Output) {
        let now = self.now;
        let out = &mut self.out;
        match output {
            // The learner never receives the whole snapshot, so it stays in progress.
            Output::Send { .. }
            | Output::SendSnapshot { .. }
            | Output::Listen { .. }
            | Output::Truncate { .. } => {}
            Output::Close { conn } => self.closed.push(conn),
            Output::Append { zxid, .. } | Output::SaveSnapshot { zxid, .. } => {
                self.core.step(now, Input::Persisted(zxid), out);
            }
            Output::SaveConfig { .. } | Output::Move { .. } | Output::MoveClients { .. } => {}
            Output::SaveEpoch { kind, epoch } => {
                self.core.step(now, Input::EpochSaved { kind, epoch }, out);
            }
            Output::Dial { kind, to, .. } => {
                let link = (kind == LinkKind::Quorum && to == OTHER).then_some(QUORUM);
                self.core.step(now, Input::LinkDialed { kind, to, link }, out);
            }
            Output::Reload { .. } => self.core.reloaded(now, None, out),
            Output::Halt { why } => {
                assert!(!why.is_empty());
                self.halted = true;
            }
        }
    }

    fn pass(&mut self, time: Duration) {
        self.now += time;
        self.step(Input::Tick);
    }

    /// Lets the other server take part in the election and vote for `leader`.
    fn elect(&mut self, leader: Sid) {
        self.step(Input::LinkAccepted { link: ELECTION, kind: LinkKind::Election });
        let greeting = greeting();
        self.step(Input::LinkMessage { link: ELECTION, bytes: &greeting });
        let zxid = if leader == OTHER { Zxid(5) } else { Zxid::ZERO };
        let vote = Vote { leader, zxid, peer_epoch: 0 };
        let ballot =
            Ballot { vote, round: 1, state: ServerState::Looking, has_legacy_format: false };
        let mut bytes = Vec::new();
        Notification::put(&ballot, "", &mut bytes);
        self.step(Input::LinkMessage { link: ELECTION, bytes: &bytes });
        self.pass(Duration::from_millis(200));
        let is_elected = self.core.peer.as_ref().is_some_and(|peer| match &peer.role {
            PeerRole::Leading(_) => leader == ME,
            PeerRole::Learning(_) => leader == OTHER,
            PeerRole::Looking => false,
        });
        assert!(is_elected, "the election has not ended as expected");
    }

    /// Passes the packets in these bytes to the server, one after the other.
    fn receive(&mut self, bytes: &[u8]) {
        let mut reader = stream::Reader::default();
        let mut rest = bytes;
        while !self.halted && !self.closed.contains(&QUORUM) {
            match reader.next(rest) {
                stream::Next::Packet(range) => {
                    let used = range.end;
                    self.step(Input::LinkPacket { link: QUORUM, bytes: &rest[range] });
                    rest = &rest[used..];
                }
                stream::Next::Snapshot(range, used) => {
                    self.step(Input::LinkSnapshot { link: QUORUM, bytes: &rest[range] });
                    rest = &rest[used..];
                }
                stream::Next::Incomplete => break,
                stream::Next::Broken(why) => {
                    assert!(!why.is_empty());
                    break;
                }
            }
            self.now += Duration::from_millis(1);
        }

        self.step(Input::LinkClosed { link: QUORUM });
    }

    /// Returns whether the other server has sent a newer configuration in which this server is a
    /// quorum by itself. Apache ZooKeeper adopts such a configuration, too, and then leads alone.
    fn has_become_a_quorum(&self) -> bool {
        let peer = self.core.peer.as_ref().expect("the server is a member of an ensemble");
        let quorums = &peer.state.quorums;
        let is_reconfigured = !quorums.committed.has_quorums_of(&ensemble());
        is_reconfigured && quorums.is_quorum(|sid| sid == ME)
    }

    /// Closes the connections to all other servers. Checks that the server does not serve without a
    /// quorum, and that its state can still be written to a snapshot.
    fn check(mut self) {
        self.step(Input::LinkClosed { link: ELECTION });
        for _ in 0..8 {
            self.pass(Duration::from_secs(20));
        }

        if self.core.is_serving() && !self.halted {
            assert!(self.has_become_a_quorum(), "the server serves without a quorum");
        }
        check_snapshot(&mut self.core.replica);
    }
}

fn settings() -> PeerSettings {
    let ms = Duration::from_millis;
    PeerSettings {
        tick: ms(100),
        connect_limit: ms(1000),
        init_limit: ms(1000),
        sync_limit: ms(500),
        redial_min: ms(100),
        redial_max: ms(1000),
        election: ElectionTimes {
            finalize_wait: ms(200),
            notification_min: ms(200),
            notification_max: ms(60_000),
        },
        committed_log: 16,
        leader_serves: true,
        local_sessions: LocalSessions::No,
        read_only_after: None,
    }
}

fn ensemble() -> QuorumConfig {
    let member = |sid| (Sid(sid), Member { addresses: vec![address(sid)], ..MEMBER });
    QuorumConfig::majority((1..=3).map(member).collect::<BTreeMap<_, _>>())
}

const MEMBER: Member =
    Member { addresses: Vec::new(), role: Role::Participant, client: None, secure_client: None };

fn address(sid: i64) -> MemberAddress {
    let port = u16::try_from(sid).unwrap_or(0);
    MemberAddress { host: "127.0.0.1".to_owned(), quorum_port: port, election_port: port + 10 }
}

/// Returns the first message of the other server on a connection for elections.
fn greeting() -> Vec<u8> {
    let mut actions = Vec::new();
    let mut mesh = Mesh::new(OTHER, &[address(OTHER.0)]);
    // A server connects only if it has a message to send.
    mesh.send(ME, b"", &mut actions);
    mesh.dialed(ME, Some(ELECTION), &mut actions);
    let greeting = actions.into_iter().find_map(|action| match action {
        mesh::Action::Send(_, bytes) => Some(bytes),
        _ => None,
    });
    greeting.unwrap_or_default()
}

/// Any bytes on a connection for elections. The first byte selects whether they include the
/// greeting.
pub(super) fn election(bytes: &[u8]) {
    let mut from = Choices(bytes);
    let greets = from.byte() % 2 == 1;
    let mut peer = Peer::new();
    peer.step(Input::LinkAccepted { link: ELECTION, kind: LinkKind::Election });
    if !greets {
        peer.step(Input::LinkMessage { link: ELECTION, bytes: &greeting() });
    }

    let mut is_greeting = greets;
    let mut rest = from.0;
    while let mesh::Next::Message(range, used) = mesh::next(rest, is_greeting) {
        // A vote must survive being encoded and decoded again.
        if !is_greeting && let Ok(read) = Notification::read(&rest[range.clone()]) {
            let mut again = Vec::new();
            Notification::put(&read.ballot, "", &mut again);
            let again = Notification::read(&again).expect("a written notification can be read");
            assert_eq!(again.ballot.vote, read.ballot.vote);
        }

        peer.step(Input::LinkMessage { link: ELECTION, bytes: &rest[range] });
        is_greeting = false;
        rest = &rest[used..];
        if peer.closed.contains(&ELECTION) {
            break;
        }
        peer.pass(Duration::from_millis(50));
    }

    peer.check();
}

/// Packets that a learner sends to a leader.
pub(super) fn leader(bytes: &[u8]) {
    let mut peer = Peer::new();
    peer.elect(ME);
    peer.step(Input::LinkAccepted { link: QUORUM, kind: LinkKind::Quorum });
    peer.receive(bytes);
    peer.check();
}

/// Packets that a leader sends to a learner.
pub(super) fn learner(bytes: &[u8]) {
    let mut peer = Peer::new();
    peer.elect(OTHER);
    peer.step(Input::EpochSaved { kind: EpochKind::Current, epoch: 0 });
    peer.receive(bytes);
    peer.check();
}

/// Any bytes on a connection between servers. They must be split into the same packets, whatever
/// the size of the pieces in which they arrive.
pub(super) fn packets(bytes: &[u8]) {
    let mut from = Choices(bytes);
    let step = usize::from(from.byte()) + 1;
    let rest = from.0;
    let (whole, how) = split(rest, rest.len().max(1));
    assert_eq!(split(rest, step), (whole.clone(), how), "in pieces of {step}");
    for range in whole {
        let mut from = znode::__private::proto::Decoder::new(&rest[range]);
        if let Ok(packet) = from.read::<QuorumPacket<'_>>() {
            let mut again = Vec::new();
            again.put(&packet);
            let again =
                znode::__private::proto::Decoder::new(&again).read::<QuorumPacket<'_>>().is_ok();
            assert!(again, "a written packet can be read");
            let _ = Forwarded::read(&packet);
        }
    }
}

/// Splits bytes that arrive in pieces of this size into packets. The second value is true if a part
/// cannot be a packet.
fn split(bytes: &[u8], step: usize) -> (Vec<Range<usize>>, bool) {
    let mut reader = stream::Reader::default();
    let mut found = Vec::new();
    let mut start = 0;
    let mut end = 0;
    loop {
        match reader.next(&bytes[start..end]) {
            stream::Next::Packet(range) => {
                found.push(start + range.start..start + range.end);
                start += range.end;
            }
            stream::Next::Snapshot(range, used) => {
                found.push(start + range.start..start + range.end);
                start += used;
            }
            stream::Next::Broken(_) => return (found, true),
            stream::Next::Incomplete if end == bytes.len() => return (found, false),
            stream::Next::Incomplete => end = (end + step).min(bytes.len()),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::core::log_limit::LogTopic;
    use crate::ensemble::zab::leader::put_promise;
    use crate::ensemble::zab::packet::{Kind, LearnerInfo, PROTOCOL, put, put_record};

    /// Returns a server that won the election and waits until its followers accept the new epoch.
    fn elected_leader() -> Peer {
        let mut peer = Peer::new();
        peer.elect(ME);
        assert!(matches!(peer.role(), PeerRole::Leading(_)), "{:?}", peer.role());
        peer
    }

    impl Peer {
        fn role(&self) -> &PeerRole {
            &self.core.peer.as_ref().unwrap().role
        }

        /// Connects a learner, which sends its server number.
        fn connect_learner(&mut self, sid: i64) -> ConnId {
            let link = ConnId { slot: u32::try_from(sid).unwrap() + 5, generation: 0 };
            self.step(Input::LinkAccepted { link, kind: LinkKind::Quorum });
            let info = LearnerInfo { sid, protocol: PROTOCOL, config_version: 0 };
            let mut bytes = Vec::new();
            put_record(Kind::FollowerInfo, Zxid::ZERO, &info, &mut bytes);
            self.step(Input::LinkPacket { link, bytes: &bytes });
            link
        }

        /// Sends the reply of a learner to a new epoch. `history` is the epoch of its data, or
        /// `None` if the learner has accepted this epoch before.
        fn accept_epoch(&mut self, link: ConnId, history: Option<u32>) {
            let last = Zxid(i64::from(history.unwrap_or_default()) << 32 | 7);
            let mut bytes = Vec::new();
            put_promise(last, history, &mut bytes);
            self.step(Input::LinkPacket { link, bytes: &bytes });
        }
    }

    /// The learner may have accepted the same epoch number from another leader.
    #[test]
    fn leader_steps_down_if_a_learner_has_already_accepted_the_same_epoch() {
        let mut peer = elected_leader();
        let link = peer.connect_learner(3);
        peer.accept_epoch(link, None);
        assert!(matches!(peer.role(), PeerRole::Looking), "{:?}", peer.role());
    }

    /// Returns a server to which the leader of `epoch` has sent how it brings the server to its own
    /// history: `plan`, up to `zxid`.
    fn learner(epoch: i64, plan: Kind, zxid: Zxid) -> Peer {
        let mut peer = Peer::new();
        peer.elect(OTHER);
        let (mut asks, mut plans) = (Vec::new(), Vec::new());
        put_record(Kind::LeaderInfo, Zxid(epoch << 32), &PROTOCOL, &mut asks);
        put(plan, zxid, None, &mut plans);
        for bytes in [&asks, &plans] {
            peer.step(Input::LinkPacket { link: QUORUM, bytes });
        }
        peer
    }

    /// The transfer of a snapshot may take longer than `initLimit`, but not a pause in it.
    #[test]
    fn learner_waits_while_a_snapshot_makes_progress() {
        let mut peer = learner(1, Kind::Snap, Zxid(5));
        for _ in 0..5 {
            peer.pass(Duration::from_millis(900));
            assert!(matches!(peer.role(), PeerRole::Learning(_)), "{:?}", peer.role());
            peer.step(Input::LinkBusy { link: QUORUM });
        }
        peer.pass(Duration::from_millis(1000));
        assert!(matches!(peer.role(), PeerRole::Looking), "{:?}", peer.role());
    }

    /// Apache's leader can send its last transactions again after a snapshot that contains them.
    #[test]
    fn learner_ignores_transactions_that_its_snapshot_contains() {
        for (next, is_valid) in [(6, true), (7, false)] {
            let mut peer = learner(1, Kind::Snap, Zxid(5));
            let snapshot = crate::core::Replica::new(Settings::fixed()).snapshot_body();
            peer.step(Input::LinkSnapshot { link: QUORUM, bytes: &snapshot });
            for zxid in [4, 5, next].map(Zxid) {
                for (kind, data) in [(Kind::Proposal, Some(&[0; 40][..])), (Kind::Commit, None)] {
                    let mut bytes = Vec::new();
                    put(kind, zxid, data, &mut bytes);
                    peer.step(Input::LinkPacket { link: QUORUM, bytes: &bytes });
                }
            }
            assert_eq!(matches!(peer.role(), PeerRole::Learning(_)), is_valid, "{next}");
        }
    }

    /// Apache's issue ZOOKEEPER-4925.
    #[test]
    fn learner_refuses_a_gap_at_the_start_of_an_epoch() {
        for (counter, is_complete) in [(1, true), (2, false)] {
            let zxid = Zxid(1 << 32 | counter);
            let mut peer = learner(2, Kind::Diff, zxid);
            let mut bytes = Vec::new();
            put(Kind::Proposal, zxid, Some(&[0; 40]), &mut bytes);
            peer.step(Input::LinkPacket { link: QUORUM, bytes: &bytes });
            assert_eq!(matches!(peer.role(), PeerRole::Learning(_)), is_complete, "{zxid}");
        }
    }

    /// `connectToLearnerMasterLimit` applies until the connection is open, and `initLimit` after
    /// that.
    #[test]
    fn learner_that_cannot_connect_in_time_looks_for_another_leader() {
        let mut peer = Peer::new();
        peer.core.peer.as_mut().unwrap().state.settings.connect_limit = Duration::from_millis(300);
        peer.core.peer.as_mut().unwrap().follow(Sid(1), &mut peer.core.replica, &mut peer.out);
        // The connection attempt is not answered yet.
        let is_dial = |output: &Output| matches!(output, Output::Dial { to: Sid(1), .. });
        assert!(peer.out.outputs().iter().any(is_dial), "{:?}", peer.out.outputs());
        peer.out.clear();
        peer.pass(Duration::from_millis(299));
        assert!(matches!(peer.role(), PeerRole::Learning(_)), "{:?}", peer.role());
        peer.pass(Duration::from_millis(1));
        assert!(matches!(peer.role(), PeerRole::Looking), "{:?}", peer.role());

        let mut peer = Peer::new();
        peer.core.peer.as_mut().unwrap().state.settings.connect_limit = Duration::from_millis(300);
        peer.elect(OTHER);
        peer.pass(Duration::from_millis(999));
        assert!(matches!(peer.role(), PeerRole::Learning(_)), "connected: {:?}", peer.role());
        peer.pass(Duration::from_millis(1));
        assert!(matches!(peer.role(), PeerRole::Looking), "{:?}", peer.role());
    }

    /// While a snapshot is in progress, the server keeps the old state of each changed node.
    #[test]
    fn snapshot_for_a_learner_ends_when_its_connection_is_lost() {
        for is_learner_lost in [true, false] {
            let mut peer = elected_leader();
            peer.core.replica.last_processed = Zxid(9);
            peer.core.peer.as_mut().unwrap().state.history.restart(Zxid(9));
            let link = peer.connect_learner(3);
            let mut bytes = Vec::new();
            put_promise(Zxid::ZERO, Some(0), &mut bytes);
            peer.step(Input::LinkPacket { link, bytes: &bytes });
            assert!(!peer.core.replica.tree.has_no_freeze(), "the learner gets no snapshot");
            match is_learner_lost {
                true => peer.step(Input::LinkClosed { link }),
                false => {
                    let member = peer.core.peer.as_mut().unwrap();
                    member.step_down("test", &mut peer.core.replica, &mut peer.out);
                }
            }
            assert!(peer.core.replica.tree.has_no_freeze());
        }
    }

    /// Any program that can connect to the port can cause these lines.
    #[test]
    fn log_lines_about_refused_learners_are_limited() {
        let mut peer = elected_leader();
        peer.connect_learner(3);
        for sid in 9..19 {
            let non_voter = peer.connect_learner(sid);
            peer.accept_epoch(non_voter, Some(5));
        }
        assert_eq!(peer.closed.len(), 10);
        assert_eq!(peer.core.replica.admit_log(LogTopic::Servers), None);
    }

    /// A server that does not vote cannot win an election. If its newer data ended each leader, no
    /// leader could last.
    #[test]
    fn leader_does_not_step_down_for_a_non_voter() {
        let mut peer = elected_leader();
        peer.connect_learner(3);
        let non_voter = peer.connect_learner(9);
        peer.accept_epoch(non_voter, Some(5));
        assert!(matches!(peer.role(), PeerRole::Leading(_)), "{:?}", peer.role());
        assert_eq!(peer.closed, [non_voter]);
        // A voter with newer data can become leader, so this leader gives up.
        let mut peer = elected_leader();
        let voter = peer.connect_learner(3);
        peer.accept_epoch(voter, Some(5));
        assert!(matches!(peer.role(), PeerRole::Looking), "{:?}", peer.role());
    }
}
