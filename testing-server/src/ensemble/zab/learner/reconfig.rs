//! Reconfiguration on a learner, which gets configurations from its leader.

use znode::__private::proto::Decoder;

use super::{Activation, LearnerRole, Phase};
use crate::core::outbox::Outbox;
use crate::ensemble::peer::reconfig::config_of;
use crate::ensemble::peer::roles::RoleChange;
use crate::ensemble::quorum::text::parse;
use crate::ensemble::quorum::{QuorumConfig, Sid};
use crate::ensemble::zab::history::Entry;
use crate::ensemble::zab::packet::{Kind, QuorumPacket};

impl LearnerRole<'_> {
    /// Writes a received transaction to the log. If it is a reconfiguration, the new configuration
    /// is taken into account first.
    pub(super) fn log_next(&mut self, entry: Entry, out: &mut Outbox) -> Result<(), String> {
        // The server must know the configuration when it acknowledges the transaction.
        if let Some(config) = config_of(&entry.bytes)? {
            self.peer.record_proposed_config(config, &self.replica.settings, out);
        }

        out.append_bytes(entry.zxid, &entry.bytes);
        self.peer.history.push(entry)
    }

    /// Processes the newest configuration that a new leader knows. The leader will commit it. If
    /// the configuration cannot be parsed, it is ignored, as in Apache's learners. If the
    /// configuration has changed, the leader also proposes it as a transaction.
    pub(super) fn on_leader_config(&mut self, packet: &QuorumPacket<'_>, out: &mut Outbox) {
        // Apache's learners also take a single byte for no configuration.
        let data = packet.data.filter(|data| data.len() > 1);
        let Some(text) = data.map(String::from_utf8_lossy) else { return };

        match parse(&text) {
            Ok(config) => {
                self.peer.record_proposed_config(config.clone(), &self.replica.settings, out);
                self.learner.config = Some(config);
            }
            Err(error) => {
                tracing::warn!(
                    %error,
                    "ignoring an invalid ensemble configuration from the leader"
                );
            }
        }
    }

    /// Commits the configuration that the leader has sent with its history, because a quorum
    /// follows the leader. If the leader has only proposed this configuration, it is not committed
    /// yet. Returns `true` if the role of this server must change.
    pub(super) fn commit_leaders_config(&mut self, out: &mut Outbox) -> bool {
        let Some(config) = self.learner.config.take() else { return false };

        // A version with the counter zero is that of an initial configuration, which has no
        // transaction. Any other is committed if its transaction is in the leader's history.
        let is_committed =
            config.version.counter() == 0 || config.version <= self.peer.history.last_logged();
        is_committed && self.commit_config(config, None, out)
    }

    /// Processes a packet that says that a reconfiguration is committed. The new configuration
    /// takes effect when this server applies the transaction.
    pub(super) fn on_commit_and_activate(
        &mut self,
        packet: &QuorumPacket<'_>,
    ) -> Result<(), String> {
        let mut from = Decoder::new(packet.data.unwrap_or_default());
        let designated = Sid(from.read().map_err(|error| error.to_string())?);

        // An observer has got no proposal, so the transaction follows in this packet.
        if packet.kind == Kind::InformAndActivate {
            let inform = QuorumPacket {
                kind: Kind::Inform,
                zxid: packet.zxid,
                data: Some(from.rest()),
                authinfo: None,
            };
            self.receive(&inform)?;
        }

        self.on_commit(packet.zxid)?;

        let mut known = self.peer.history.tail().chain(&self.learner.pending);
        let entry = known.find(|entry| entry.zxid == packet.zxid);
        let bytes = entry.map_or(&[][..], |entry| &entry.bytes);
        let why = "the leader committed a reconfiguration that contains no configuration";
        let config = config_of(bytes)?.ok_or(why)?;
        self.learner.activation = Some(Activation { config, designated });
        Ok(())
    }

    /// Takes the role that this server has in the new configuration, after it has applied the
    /// reconfiguration.
    pub(super) fn activate(&mut self, out: &mut Outbox) -> Result<(), RoleChange> {
        if self.learner.phase != Phase::Serving {
            return Ok(());
        }

        let last_processed = self.replica.last_processed;
        let is_applied = |activation: &mut Activation| activation.config.version <= last_processed;
        let Some(Activation { config, designated }) = self.learner.activation.take_if(is_applied)
        else {
            return Ok(());
        };

        if self.commit_config(config, Some(designated), out) {
            return Err(RoleChange::Designate(designated));
        }
        Ok(())
    }

    /// Commits a configuration. `designated` is the leader from then on, if a reconfiguration has
    /// determined one. Returns `true` if this server must change its role or its leader.
    fn commit_config(
        &mut self,
        config: QuorumConfig,
        designated: Option<Sid>,
        out: &mut Outbox,
    ) -> bool {
        let Some(before) = self.peer.commit_config(config, &mut self.replica.settings, out) else {
            return false;
        };

        let me = self.peer.me;
        let committed = &self.peer.quorums.committed;
        let changes_role = before.is_observer(me) != committed.is_observer(me);
        let changes_leader = match designated {
            Some(designated) => designated != self.learner.leader,
            None => !before.keeps_voter(self.learner.leader, committed),
        };
        changes_role || changes_leader
    }
}
