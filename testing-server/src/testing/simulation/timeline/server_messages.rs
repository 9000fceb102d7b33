//! Describes the messages between servers.

use znode::__private::proto::{DecodeError, Decoder, OpCode};

use super::client_messages::{request, unreadable};
use super::records::Description;
use crate::core::log::record::{Body, Logged};
use crate::ensemble::election::notification::Notification;
use crate::ensemble::election::vote::{ServerState, Vote};
use crate::ensemble::zab::packet::{Forwarded, Kind, QuorumPacket};

/// Describes an election message.
pub(super) fn notification(bytes: &[u8]) -> Description {
    let ballot = match Notification::read(bytes) {
        Ok(notification) => notification.ballot,
        Err(error) => return Description::new(format!("unreadable election message: {error}")),
    };

    let state = match ballot.state {
        ServerState::Looking => "looking",
        ServerState::Following => "following",
        ServerState::Leading => "leading",
        ServerState::Observing => "observing",
    };
    let Vote { leader, zxid, .. } = ballot.vote;
    let vote = if leader == Vote::NONE.leader {
        "no vote".to_owned()
    } else {
        format!("votes for server {}, last zxid {zxid}", leader.0)
    };
    Description::new(format!("election round {}, {state}: {vote}", ballot.round))
}

/// Describes a packet between a leader and a learner, or returns `None` for a ping.
pub(super) fn packet(bytes: &[u8]) -> Option<Description> {
    let packet = match Decoder::new(bytes).read::<QuorumPacket<'_>>() {
        Ok(packet) => packet,
        Err(error) => return Some(unreadable(&error)),
    };

    let QuorumPacket { kind, zxid, .. } = packet;
    let named = format!("{kind:?} {zxid}");
    let description = match kind {
        Kind::Ping => return None,
        Kind::Request => forwarded(&packet).unwrap_or_else(|error| unreadable(&error)),
        Kind::Proposal | Kind::Inform => {
            proposal(&packet, &named).unwrap_or_else(|error| unreadable(&error))
        }
        // With the zxid, the recording finds the paths of the proposal.
        Kind::Ack | Kind::Commit => Description { zxid: Some(zxid), ..Description::new(named) },
        Kind::UpToDate | Kind::Sync | Kind::Revalidate => Description::new(format!("{kind:?}")),
        _ => Description::new(named),
    };
    Some(description)
}

/// Describes a packet that contains a transaction. `named` has the packet's kind and zxid.
fn proposal(packet: &QuorumPacket<'_>, named: &str) -> Result<Description, DecodeError> {
    let logged = Logged::read(packet.data.unwrap_or_default())?;
    let op = match OpCode::try_from(logged.header.kind) {
        Ok(op) => format!("{op:?}"),
        Err(_) => "transaction".to_owned(),
    };

    let described = Description::about(&format!("{named}: {op}"), paths(&logged.body));
    Ok(Description { zxid: Some(packet.zxid), ..described })
}

/// Describes the request of a client that a learner forwards to its leader.
fn forwarded(packet: &QuorumPacket<'_>) -> Result<Description, DecodeError> {
    let Forwarded { info, body, .. } = Forwarded::read(packet)?;
    let described = request(OpCode::try_from(info.op)?, &mut Decoder::new(body))?;
    let text = format!("Request of session {}: {}", info.session, described.text);
    Ok(Description { text, ..described })
}

/// Returns the paths of the nodes that a transaction changes.
fn paths(body: &Body<'_>) -> Vec<String> {
    let text = |path: &[u8]| String::from_utf8_lossy(path).into_owned();
    match body {
        Body::Create { path, .. } | Body::Delete(path) => vec![text(path)],
        Body::SetData(txn) => vec![text(txn.path.0)],
        Body::SetAcl(txn) => vec![text(txn.path.0)],
        Body::Multi(bodies) => bodies.iter().flat_map(paths).collect(),
        Body::CloseSession(deleted) => deleted.iter().map(|path| text(path)).collect(),
        Body::CreateSession(_) | Body::Check | Body::FailedMulti(_) | Body::Error(_) => Vec::new(),
    }
}

#[cfg(test)]
mod tests {
    use znode::__private::proto::{JutePut, SessionId, Xid, Zxid};

    use super::*;
    use crate::core::log::record::TxnHeader;
    use crate::ensemble::zab::packet::{RequestInfo, put};

    #[test]
    fn packet_description_names_the_changed_nodes() {
        let mut entry = Vec::new();
        let (session, cxid, zxid) = (SessionId(0x1001), Xid(3), Zxid(0x1_0000_0002));
        let kind = OpCode::Delete.code();
        entry.put(&TxnHeader { session, cxid, zxid, time_ms: 0, kind });
        entry.put_string("/a");
        let mut proposal = Vec::new();
        put(Kind::Proposal, zxid, Some(&entry), &mut proposal);
        let described = packet(&proposal).unwrap();
        assert_eq!(described.text, "Proposal 0x100000002: Delete /a");
        assert_eq!((described.paths, described.zxid), (vec!["/a".to_owned()], Some(zxid)));

        let mut body = Vec::new();
        body.put_string("/b");
        body.put(&0i32);
        let info = RequestInfo { session, cxid, op: kind };
        let mut forwarded = Vec::new();
        Forwarded { info, body: &body, authinfo: Vec::new() }.put(&mut forwarded);
        let described = packet(&forwarded).unwrap();
        assert_eq!(described.text, "Request of session 0x1001: Delete /b");
    }

    #[test]
    fn pings_between_servers_are_not_described() {
        let mut ping = Vec::new();
        put(Kind::Ping, Zxid(0), None, &mut ping);
        assert_eq!(packet(&ping), None);
    }
}
