//! Describes the messages between servers as text.

use znode::__private::proto::{Decoder, OpCode, Zxid};

use crate::core::input::LinkKind;
use crate::core::log::record::Logged;
use crate::core::log::snapshot::Snapshot;
use crate::ensemble::election::notification::Notification;
use crate::ensemble::election::vote::{ServerState, Vote};
use crate::ensemble::peer::reconfig::config_of;
use crate::ensemble::quorum::text::parse;
use crate::ensemble::quorum::{QuorumConfig, Sid};
use crate::ensemble::zab::packet::{Forwarded, Kind, LearnerInfo, QuorumPacket};

/// Describes a message. Returns `None` for a ping.
pub(super) fn describe(
    kind: LinkKind,
    is_greeting: bool,
    is_snapshot: bool,
    bytes: &[u8],
) -> Option<String> {
    match kind {
        LinkKind::Election if is_greeting => Some("greeting".to_owned()),
        LinkKind::Election => Some(notification(bytes)),
        LinkKind::Quorum if is_snapshot => Some(snapshot(bytes)),
        LinkKind::Quorum => packet(bytes),
    }
}

fn notification(bytes: &[u8]) -> String {
    let Ok(Notification { ballot, .. }) = Notification::read(bytes) else {
        return "invalid notification".to_owned();
    };
    let Vote { leader, zxid, peer_epoch } = ballot.vote;
    let state = match ballot.state {
        ServerState::Looking => "looking, votes for",
        ServerState::Following => "following, votes for",
        ServerState::Leading => "leading, votes for",
        ServerState::Observing => "observing, votes for",
    };
    let leader = leader.0;
    let round = ballot.round;
    if ballot.vote == Vote::NONE {
        return format!("{state} no server, round {round}");
    }
    format!("{state} {leader} with zxid {}, epoch {peer_epoch}, round {round}", zxid_text(zxid))
}

fn snapshot(bytes: &[u8]) -> String {
    match Snapshot::read_body(bytes) {
        Ok(snapshot) => {
            let nodes = snapshot.nodes.len();
            let sessions = snapshot.sessions.len();
            format!("snapshot with {nodes} nodes and {sessions} sessions")
        }
        Err(damage) => format!("invalid snapshot: {damage}"),
    }
}

fn packet(bytes: &[u8]) -> Option<String> {
    let Ok(packet) = Decoder::new(bytes).read::<QuorumPacket<'_>>() else {
        return Some("invalid packet".to_owned());
    };

    let data = packet.data.unwrap_or_default();
    let at = zxid_text(packet.zxid);
    Some(match packet.kind {
        Kind::Ping => return None,
        Kind::FollowerInfo | Kind::ObserverInfo => {
            let info: Option<LearnerInfo> = Decoder::new(data).read().ok();
            let sid = info.map_or(-1, |info| info.sid);
            let epoch = packet.zxid.epoch();
            format!("{:?}: server {sid}, accepted epoch {epoch}", packet.kind)
        }
        Kind::LeaderInfo => format!("LeaderInfo: new epoch {}", packet.zxid.epoch()),
        Kind::AckEpoch => match Decoder::new(data).read::<i32>() {
            Ok(-1) => format!("AckEpoch: accepted before, last zxid {at}"),
            Ok(epoch) => format!("AckEpoch: last zxid {at}, current epoch {epoch}"),
            Err(_) => "AckEpoch without an epoch".to_owned(),
        },
        Kind::Proposal | Kind::Inform => {
            let op = Logged::read(data).map_or(0, |logged| logged.header.kind);
            let config = config_of(data).ok().flatten();
            let config = config.map(|config| format!(" to {}", members(&config)));
            format!("{:?} {at}, {}{}", packet.kind, name(op), config.unwrap_or_default())
        }
        Kind::Request => match Forwarded::read(&packet) {
            Ok(request) => format!("Request: {}", name(request.info.op)),
            Err(_) => "invalid Request".to_owned(),
        },
        Kind::NewLeader => match parse(&String::from_utf8_lossy(data)) {
            Ok(config) if config.version != Zxid::ZERO => {
                format!("NewLeader {at}; {}", members(&config))
            }
            _ => format!("NewLeader {at}"),
        },
        Kind::CommitAndActivate | Kind::InformAndActivate => {
            let designated = Decoder::new(data).read::<i64>().unwrap_or(-1);
            format!("{:?} {at}; leader {designated}", packet.kind)
        }
        Kind::UpToDate | Kind::Sync | Kind::Revalidate => format!("{:?}", packet.kind),
        kind => format!("{kind:?} {at}"),
    })
}

/// Describes a configuration: the voters, the observers in parentheses, and the version.
fn members(config: &QuorumConfig) -> String {
    let named = |sid: &Sid| match config.is_observer(*sid) {
        true => format!("({})", sid.0),
        false => sid.0.to_string(),
    };
    let members: Vec<String> = config.members.keys().map(named).collect();
    format!("members {}, version {}", members.join(" "), zxid_text(config.version))
}

fn name(op: i32) -> String {
    OpCode::try_from(op).map_or_else(|_| op.to_string(), |op| format!("{op:?}"))
}

/// Formats a zxid as epoch and counter, separated by a point.
fn zxid_text(zxid: Zxid) -> String {
    match zxid.0 {
        ..0 => "untrusted".to_owned(),
        _ => format!("{}.{}", zxid.epoch(), zxid.counter()),
    }
}
