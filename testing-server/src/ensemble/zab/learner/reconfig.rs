//! Reconfiguration on a learner, which gets configurations from its leader.

use bytes::Bytes;
use znode::proto::Decoder;

use super::{Activation, Phase};
use crate::core::ServerCore;
use crate::core::outbox::Outbox;
use crate::ensemble::peer::reconfig::config_of;
use crate::ensemble::peer::{QuorumPeer, Role};
use crate::ensemble::quorum::Sid;
use crate::ensemble::quorum::text::parse;
use crate::ensemble::zab::history::Entry;
use crate::ensemble::zab::packet::{Kind, QuorumPacket};

impl ServerCore {
    /// Writes a received transaction to the log. If it is a reconfiguration, the new configuration
    /// is taken into account first.
    pub(super) fn log_next(&mut self, entry: Entry, out: &mut Outbox) -> Result<(), String> {
        self.config_logged(&entry.bytes, out)?;
        out.append_bytes(entry.zxid, &entry.bytes);
        let Some(QuorumPeer { history, .. }) = self.peer.as_deref_mut() else { return Ok(()) };
        history.push(entry)
    }

    /// Processes the newest configuration that a new leader knows. The leader will commit it. If
    /// the configuration cannot be parsed, it is ignored, as in Apache's learners. If the
    /// configuration has changed, the leader also proposes it as a transaction.
    pub(super) fn on_leader_config(&mut self, packet: &QuorumPacket<'_>, out: &mut Outbox) {
        let data = packet.data.filter(|data| data.len() > 1);
        let Some(text) = data.map(String::from_utf8_lossy) else { return };
        match parse(&text) {
            Ok(config) => {
                self.config_seen(config.clone(), out);
                if let Some(QuorumPeer { role: Role::Learning(learner), .. }) =
                    self.peer.as_deref_mut()
                {
                    learner.config = Some(config);
                }
            }
            Err(error) => {
                let what = "ignoring an invalid ensemble configuration from the leader";
                tracing::warn!(%error, "{what}");
            }
        }
    }

    /// Commits the configuration that the leader has sent with its history, because a quorum
    /// follows the leader. If the leader has only proposed this configuration, it is not committed
    /// yet. Returns `true` if the role of this server must change.
    pub(super) fn leaders_config_agreed(&mut self, out: &mut Outbox) -> bool {
        let Some(QuorumPeer { role: Role::Learning(learner), history, .. }) =
            self.peer.as_deref_mut()
        else {
            return false;
        };
        let decided = history.last_logged();
        let begins = |version: znode::proto::Zxid| version.counter() == 0 || version <= decided;
        let config = learner.config.take().filter(|config| begins(config.version));
        config.is_some_and(|config| self.config_agreed(config, None, out))
    }

    /// Processes a packet that says that a reconfiguration is committed. The new configuration
    /// takes effect when this server applies the transaction.
    pub(super) fn on_commit_and_activate(
        &mut self,
        packet: &QuorumPacket<'_>,
    ) -> Result<(), String> {
        let mut from = Decoder::new(packet.data.unwrap_or_default());
        let designated = Sid(from.read().map_err(|error| error.to_string())?);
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
        let Some(QuorumPeer { role: Role::Learning(learner), history, .. }) =
            self.peer.as_deref_mut()
        else {
            return Ok(());
        };
        let mut known = history.tail().chain(&learner.pending);
        let entry = known.find(|entry| entry.zxid == packet.zxid);
        let bytes = entry.map_or_else(Bytes::new, |entry| entry.bytes.clone());
        let why = "the leader committed a reconfiguration that contains no configuration";
        let config = config_of(&bytes)?.ok_or(why)?;
        learner.activation = Some(Activation { config, designated });
        Ok(())
    }

    /// Takes the role that this server has in the new configuration, after it has applied the
    /// reconfiguration.
    pub(super) fn activate(&mut self, out: &mut Outbox) {
        let last_processed = self.replica.last_processed;
        let Some(QuorumPeer { role: Role::Learning(learner), .. }) = self.peer.as_deref_mut()
        else {
            return;
        };
        let is_due = |activation: &mut Activation| activation.config.version <= last_processed;
        if learner.phase != Phase::Serving {
            return;
        }
        let Some(Activation { config, designated }) = learner.activation.take_if(is_due) else {
            return;
        };
        if self.config_agreed(config, Some(designated), out) {
            self.take_role(designated, out);
        }
    }
}
