//! Passes events on connections between servers to the election, the leader or the learner.

use znode::__private::proto::Decoder;

use super::roles::Handler;
use super::{PeerState, QuorumPeer, Role};
use crate::core::Replica;
use crate::core::input::{ConnId, LinkKind};
use crate::core::log_limit::{Admitted, LogTopic};
use crate::core::outbox::Outbox;
use crate::ensemble::election::Message;
use crate::ensemble::election::mesh::{self, Action};
use crate::ensemble::election::notification::Notification;
use crate::ensemble::election::vote::{Ballot, ServerState};
use crate::ensemble::quorum::Sid;
use crate::ensemble::zab::packet::QuorumPacket;

impl QuorumPeer {
    /// Processes a new connection from another server.
    pub(crate) fn link_accepted(
        &mut self,
        link: ConnId,
        kind: LinkKind,
        replica: &mut Replica,
        out: &mut Outbox,
    ) {
        match kind {
            LinkKind::Election => {
                let mut actions = Vec::new();
                self.state.mesh.accepted(link, &mut actions);
                if !actions.is_empty() {
                    replica.log_silent_link_closed(mesh::SILENT_MAX);
                }
                self.state.execute(actions, out);
            }
            LinkKind::Quorum => match self.handler(replica) {
                Handler::Leader(mut leader) => leader.on_link_accepted(link, out),
                Handler::Learner(_) | Handler::Looking => out.close(link),
            },
        }
    }

    /// Processes the result of an attempt to connect to a server.
    pub(crate) fn link_dialed(
        &mut self,
        kind: LinkKind,
        to: Sid,
        link: Option<ConnId>,
        replica: &mut Replica,
        out: &mut Outbox,
    ) {
        match kind {
            LinkKind::Election => {
                let state = &mut self.state;
                let mut actions = Vec::new();
                state.mesh.dialed(to, link, &mut actions);
                let elected =
                    state.election.on_dialed(replica.now, to, link.is_some(), &state.quorums);
                state.execute(actions, out);

                if let Some(leader) = elected {
                    self.take_role(leader, replica, out);
                }
            }
            LinkKind::Quorum => match self.handler(replica) {
                Handler::Learner(mut learner) => learner.on_dialed(to, link, out),
                Handler::Leader(_) | Handler::Looking => {
                    // The role that has dialed has ended.
                    if let Some(link) = link {
                        out.close(link);
                    }
                }
            },
        }
    }

    /// Processes an election message, or the greeting before the first one.
    pub(crate) fn link_message(
        &mut self,
        link: ConnId,
        bytes: &[u8],
        replica: &mut Replica,
        out: &mut Outbox,
    ) {
        let state = &mut self.state;
        if state.mesh.awaits_greeting(link) {
            let mut actions = Vec::new();
            let is_known = |sid| state.quorums.member(sid).is_some();
            state.mesh.greeted(link, bytes, is_known, &mut actions);
            state.execute(actions, out);
            return;
        }

        let Some(from) = state.mesh.peer(link) else {
            out.close(link);
            return;
        };
        let notification = match Notification::read(bytes) {
            Ok(notification) => notification,
            Err(error) => {
                if let Some(Admitted { suppressed }) = replica.admit_log(LogTopic::Servers) {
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

        // A server that has a leader gets the configuration from this leader.
        if matches!(self.role, Role::Looking)
            && let Some(config) = notification.config
            && *config != *state.quorums.printed().as_bytes()
            && state.adopt_config(&config, replica, out)
        {
            self.step_down("another server has sent a newer ensemble configuration", replica, out);
        }
        self.on_ballot(from, &notification.ballot, replica, out);
    }

    /// Passes the vote of another server to the election, and takes a role if the election ends.
    fn on_ballot(&mut self, from: Sid, ballot: &Ballot, replica: &mut Replica, out: &mut Outbox) {
        if let Role::Learning(learner) = &self.role
            && learner.is_dialing(from)
            && ballot.state == ServerState::Looking
            && ballot.vote.leader != from
        {
            // Others still reach a server that this one has lost. If the next election did not wait
            // for its vote either, it could end in the same way at once, again and again.
            self.state.election.forget_disconnects();
            self.step_down("the elected leader now votes for another server", replica, out);
        }

        let state = &mut self.state;
        let mut messages = Vec::new();
        let elected = state.election.on_notification(
            replica.now,
            from,
            ballot,
            &state.quorums,
            &mut messages,
        );
        state.send_votes(&messages, out);

        if let Some(leader) = elected {
            self.take_role(leader, replica, out);
        }
    }

    /// Processes a packet between a leader and a learner.
    pub(crate) fn link_packet(
        &mut self,
        link: ConnId,
        bytes: &[u8],
        replica: &mut Replica,
        out: &mut Outbox,
    ) {
        let Ok(packet) = Decoder::new(bytes).read::<QuorumPacket<'_>>() else {
            // The core may get no input for a connection that it closes itself.
            self.link_closed(link, replica, out);
            out.close(link);
            return;
        };

        let outcome = match self.handler(replica) {
            Handler::Leader(mut leader) => leader.on_packet(link, &packet, out),
            Handler::Learner(mut learner) => learner.on_packet(link, &packet, out),
            Handler::Looking => return out.close(link),
        };
        self.change_role(outcome, replica, out);
    }

    /// Processes a snapshot from a leader.
    pub(crate) fn link_snapshot(
        &mut self,
        link: ConnId,
        bytes: &[u8],
        replica: &mut Replica,
        out: &mut Outbox,
    ) {
        let outcome = match self.handler(replica) {
            Handler::Learner(mut learner) => learner.on_snapshot(link, bytes),
            Handler::Leader(_) | Handler::Looking => return out.close(link),
        };
        self.change_role(outcome, replica, out);
    }

    /// Records that a part of a snapshot was transferred, so that neither end of the connection
    /// times out.
    pub(crate) fn link_busy(&mut self, link: ConnId, replica: &mut Replica) {
        match self.handler(replica) {
            Handler::Leader(mut leader) => leader.on_link_busy(link),
            Handler::Learner(mut learner) => learner.on_link_busy(link),
            // The connection was closed with the previous role.
            Handler::Looking => {}
        }
    }

    /// Processes the end of a connection between servers.
    pub(crate) fn link_closed(&mut self, link: ConnId, replica: &mut Replica, out: &mut Outbox) {
        let state = &mut self.state;
        if let Some(sid) = state.mesh.closed(link)
            && state.election.on_disconnected(sid, &state.quorums)
        {
            // The result of this attempt tells the election whether to wait for the server's vote.
            let mut actions = Vec::new();
            state.mesh.redial(sid, &mut actions);
            state.execute(actions, out);
            return;
        }

        let outcome = match self.handler(replica) {
            Handler::Leader(mut leader) => leader.on_link_closed(link),
            Handler::Learner(learner) => learner.on_link_closed(link),
            // This server has only the connections of the election.
            Handler::Looking => Ok(()),
        };
        self.change_role(outcome, replica, out);
    }
}

impl PeerState {
    /// Sends election notifications to other servers.
    pub(super) fn send_votes(&mut self, messages: &[Message], out: &mut Outbox) {
        if messages.is_empty() {
            return;
        }

        let config = self.quorums.printed();
        let mut actions = Vec::new();
        for Message { to, ballot } in messages {
            let mut bytes = Vec::new();
            Notification::put(ballot, config, &mut bytes);
            self.mesh.send(*to, &bytes, &mut actions);
        }
        self.execute(actions, out);
    }

    /// Appends the actions of the mesh to the outbox.
    fn execute(&self, actions: Vec<Action>, out: &mut Outbox) {
        for action in actions {
            match action {
                Action::Dial(to, greeted_addresses) => {
                    let addresses = match self.quorums.member(to) {
                        Some(member) => {
                            let addresses = member.addresses.iter();
                            addresses.map(|at| (at.host.clone(), at.election_port)).collect()
                        }
                        // A server that wants to join is in no configuration yet.
                        None => greeted_addresses,
                    };
                    out.dial(LinkKind::Election, to, addresses);
                }
                Action::Send(link, bytes) => out.raw(link, &bytes),
                Action::Close(link) => out.close(link),
            }
        }
    }
}
