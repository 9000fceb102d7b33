//! Passes events on connections between servers to the modules that process them.

use znode::proto::Decoder;

use super::{QuorumPeer, Role};
use crate::core::ServerCore;
use crate::core::input::{ConnId, LinkKind};
use crate::core::log_limit::{Admitted, LogTopic};
use crate::core::outbox::Outbox;
use crate::ensemble::election::Message;
use crate::ensemble::election::mesh::{self, Action};
use crate::ensemble::election::notification::Notification;
use crate::ensemble::election::vote::ServerState;
use crate::ensemble::quorum::Sid;
use crate::ensemble::zab::learner::LearnerRole;
use crate::ensemble::zab::packet::QuorumPacket;

impl ServerCore {
    /// Processes a new connection from another server.
    pub(crate) fn link_accepted(&mut self, link: ConnId, kind: LinkKind, out: &mut Outbox) {
        match (kind, self.peer.as_deref_mut()) {
            (LinkKind::Election, Some(peer)) => {
                let mut actions = Vec::new();
                peer.state.mesh.accepted(link, &mut actions);
                if !actions.is_empty() {
                    self.log_silent_closed(mesh::SILENT_MAX);
                }
                self.act(actions, out);
            }
            (LinkKind::Quorum, Some(_)) => self.learner_connected(link, out),
            (_, None) => out.close(link),
        }
    }

    /// Logs that the oldest connection was closed over which no message has arrived, because there
    /// were more than `max` of them. It may have been a connection of another server.
    #[cold]
    pub(crate) fn log_silent_closed(&mut self, max: usize) {
        if let Some(Admitted { suppressed }) = self.replica.admit_log(LogTopic::Servers) {
            tracing::warn!(
                connections_max = max,
                similar_lines_omitted = suppressed,
                "closing the oldest connection on the quorum or election port: too many have sent \
                 no message"
            );
        }
    }

    /// Processes the result of an attempt to connect to a server.
    pub(crate) fn link_dialed(
        &mut self,
        kind: LinkKind,
        to: Sid,
        link: Option<ConnId>,
        out: &mut Outbox,
    ) {
        match (kind, self.peer.as_deref_mut()) {
            (LinkKind::Election, Some(peer)) => {
                let mut actions = Vec::new();
                peer.state.mesh.dialed(to, link, &mut actions);
                let decided = peer.state.election.sought(
                    self.replica.now,
                    to,
                    link.is_some(),
                    &peer.state.quorums,
                );
                self.act(actions, out);
                if let Some(leader) = decided {
                    self.elected(leader, out);
                }
            }
            (LinkKind::Quorum, Some(_)) => match self.learner() {
                Some(mut learner) => learner.on_dialed(to, link, out),
                None => link.into_iter().for_each(|link| out.close(link)),
            },
            (_, None) => link.into_iter().for_each(|link| out.close(link)),
        }
    }

    /// Processes an election message.
    pub(crate) fn link_message(&mut self, link: ConnId, bytes: &[u8], out: &mut Outbox) {
        let Some(peer) = self.peer.as_deref_mut() else { return };
        if peer.state.mesh.is_stranger(link) {
            let mut actions = Vec::new();
            let quorums = &peer.state.quorums;
            let is_known = |sid| quorums.member(sid).is_some();
            peer.state.mesh.greeted(link, bytes, is_known, &mut actions);
            return self.act(actions, out);
        }
        let Some(from) = peer.state.mesh.peer(link) else {
            return out.close(link);
        };
        let notification = match Notification::read(bytes) {
            Ok(notification) => notification,
            Err(error) => {
                if let Some(Admitted { suppressed }) = self.replica.admit_log(LogTopic::Servers) {
                    tracing::warn!(
                        sid = %from,
                        error,
                        similar_lines_omitted = suppressed,
                        "ignoring an invalid election message of another server"
                    );
                }
                return;
            }
        };
        let known = peer.state.quorums.printed().as_bytes();
        let news = notification.config.filter(|config| *config != known);
        if let Some(config) = news
            && self.config_received(&config, out)
        {
            self.step_down("another server has sent a newer ensemble configuration", out);
        }
        let Some(peer) = self.peer.as_deref_mut() else { return };
        let ballot = &notification.ballot;
        if let Role::Learning(learner) = &peer.role
            && learner.awaits(from)
            && ballot.state == ServerState::Looking
            && ballot.vote.leader != from
        {
            self.step_down("the elected leader now votes for another server", out);
        }
        let Some(peer) = self.peer.as_deref_mut() else { return };
        let mut messages = Vec::new();
        let decided = peer.state.election.receive(
            self.replica.now,
            from,
            ballot,
            &peer.state.quorums,
            &mut messages,
        );
        self.send_votes(&messages, out);
        if let Some(leader) = decided {
            self.elected(leader, out);
        }
    }

    /// Processes a packet between a leader and a learner.
    pub(crate) fn link_packet(&mut self, link: ConnId, bytes: &[u8], out: &mut Outbox) {
        let read = Decoder::new(bytes).read::<QuorumPacket<'_>>();
        let Ok(packet) = read else {
            self.link_closed(link, out);
            return out.close(link);
        };
        match self.peer.as_deref() {
            Some(QuorumPeer { role: Role::Leading(_), .. }) => {
                self.leader_packet(link, &packet, out);
            }
            Some(QuorumPeer { role: Role::Learning(_), .. }) => {
                self.as_learner(out, |learner, out| learner.on_packet(link, &packet, out));
            }
            _ => out.close(link),
        }
    }

    /// Records that a part of a snapshot was transferred, so that neither end of the connection
    /// times out.
    pub(crate) fn link_busy(&mut self, link: ConnId) {
        let now = self.replica.now;
        let Some(peer) = self.peer.as_deref_mut() else { return };

        match &mut peer.role {
            Role::Leading(leader) => leader.delivers(link, now),
            Role::Learning(learner) => {
                LearnerRole::new(learner, &mut peer.state, &mut self.replica).on_link_busy(link)
            }
            Role::Looking => {}
        }
    }

    /// Processes a snapshot from a leader.
    pub(crate) fn link_snapshot(&mut self, link: ConnId, bytes: &[u8], out: &mut Outbox) {
        if !self.is_learning() {
            return out.close(link);
        }
        self.as_learner(out, |learner, _| learner.on_snapshot(link, bytes));
    }

    /// Processes the end of a connection between servers.
    pub(crate) fn link_closed(&mut self, link: ConnId, out: &mut Outbox) {
        let Some(peer) = self.peer.as_deref_mut() else { return };
        if let Some(sid) = peer.state.mesh.closed(link)
            && peer.state.election.misses(sid, &peer.state.quorums)
        {
            let mut actions = Vec::new();
            peer.state.mesh.seek(sid, &mut actions);
            return self.act(actions, out);
        }
        match &peer.role {
            Role::Leading(_) => {
                self.learner_lost(link);
                self.hand_over_alone(out);
            }
            Role::Learning(_) => self.as_learner(out, |learner, _| learner.on_link_closed(link)),
            Role::Looking => {}
        }
    }

    /// Sends election notifications to other servers.
    pub(crate) fn send_votes(&mut self, messages: &[Message], out: &mut Outbox) {
        let Some(peer) = self.peer.as_deref_mut() else { return };
        if messages.is_empty() {
            return;
        }
        let config = peer.state.quorums.printed();
        let mut actions = Vec::new();
        for Message { to, ballot } in messages {
            let mut bytes = Vec::new();
            Notification::put(ballot, config, &mut bytes);
            peer.state.mesh.send(*to, &bytes, &mut actions);
        }
        self.act(actions, out);
    }

    fn act(&mut self, actions: Vec<Action>, out: &mut Outbox) {
        let Some(peer) = self.peer.as_deref() else { return };
        for action in actions {
            match action {
                Action::Dial(to, addresses) => {
                    let member = peer.state.quorums.member(to);
                    let known = member.map(|member| {
                        let addresses = member.addresses.iter();
                        addresses.map(|at| (at.host.clone(), at.election_port)).collect()
                    });
                    out.dial(LinkKind::Election, to, known.unwrap_or(addresses));
                }
                Action::Send(link, bytes) => out.raw(link, &bytes),
                Action::Close(link) => out.close(link),
            }
        }
    }
}
