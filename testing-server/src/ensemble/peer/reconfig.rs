//! Applies changes of the ensemble's configuration to this server.
//!
//! A configuration takes effect in two steps. When it is proposed, a quorum is required both in it
//! and in the current configuration. When it is committed, the role of this server can change: it
//! may become a voter or an observer, or follow another leader.
//!
//! The version of a configuration is the zxid of its transaction. A server takes note of the
//! proposal before it logs that transaction, and a learner acts on the commit only when it has
//! applied the transaction. A leader that is replaced follows the new one once it has no learners
//! left. If a leader fails between the two steps, the next one completes the proposed
//! configuration, or tells the learners to discard it.

use std::net::{IpAddr, SocketAddr};

use znode::__private::proto::Zxid;

use super::PeerState;
use crate::core::Replica;
use crate::core::input::ConfigKind;
use crate::core::log::record::{Body, Logged};
use crate::core::log_limit::{Admitted, LogTopic, shortened};
use crate::core::outbox::Outbox;
use crate::core::settings::Settings;
use crate::ensemble::quorum::QuorumConfig;
use crate::ensemble::quorum::member::client_host;
use crate::ensemble::quorum::text::parse;

impl PeerState {
    /// Processes a configuration that was proposed, or that a leader has reported as its newest.
    /// The configuration is written to the disk before any later write.
    pub(crate) fn record_proposed_config(
        &mut self,
        config: QuorumConfig,
        settings: &Settings,
        out: &mut Outbox,
    ) {
        if settings.rules.reconfig_enabled && self.quorums.record_proposed(config) {
            out.save_config(ConfigKind::Next, self.quorums.last_seen());
        }
    }

    /// Discards a proposed configuration if the log does not contain its transaction, as after a
    /// power failure. This server has then not acknowledged it, and must not complete it as a
    /// leader. Nor may its election wait for a new voter that has the transaction: that server can
    /// neither lead, nor vote for a shorter log.
    pub(super) fn discard_unlogged_config(&mut self, settings: &Settings, out: &mut Outbox) {
        let version = self.quorums.last_seen().version;
        // A version with the counter zero is that of an initial configuration, without a transaction.
        if version.counter() > 0 && version > self.history.last_logged() {
            self.record_proposed_config(self.quorums.committed.clone(), settings, out);
        }
    }

    /// Commits a configuration. Returns the previous one if it differs in more than its version.
    pub(crate) fn commit_config(
        &mut self,
        config: QuorumConfig,
        settings: &mut Settings,
        out: &mut Outbox,
    ) -> Option<QuorumConfig> {
        if !settings.rules.reconfig_enabled {
            return None;
        }
        let before = self.quorums.commit(config)?;

        // Move the ports whose addresses have changed.
        if let Some(mine) = self.quorums.committed.members.get(&self.me)
            && self.addresses != mine.addresses
        {
            self.addresses.clone_from(&mine.addresses);
            self.mesh.moved_to(&mine.addresses);
            out.move_to(&mine.addresses);
        }
        if let Some((host, port)) = self.changed_client_address(&before, settings) {
            out.move_clients(&host, port);
        }

        let committed = &self.quorums.committed;
        out.save_config(ConfigKind::Committed, committed);
        tracing::info!(
            myid = self.me.0,
            config_version = %committed.version,
            "ensemble configuration committed"
        );

        if before.is_same_but_version(committed) { None } else { Some(before) }
    }

    /// Processes the committed configuration that another server has sent in an election message,
    /// while this server looks for a leader. It needs to know the current voters, and may not know
    /// any of them yet. So it accepts the configuration from any server, as Apache's servers do.
    /// Returns `true` if the election must start again.
    pub(super) fn adopt_config(
        &mut self,
        text: &[u8],
        replica: &mut Replica,
        out: &mut Outbox,
    ) -> bool {
        if !replica.settings.rules.reconfig_enabled {
            return false;
        }

        let parsed = std::str::from_utf8(text)
            .map_err(|error| error.to_string())
            .and_then(|text| parse(text).map_err(|error| error.to_string()));
        match parsed {
            Ok(config) => self.commit_config(config, &mut replica.settings, out).is_some(),
            Err(error) => {
                if let Some(Admitted { suppressed }) = replica.admit_log(LogTopic::Servers) {
                    tracing::warn!(
                        error = &*shortened(&error),
                        similar_lines_omitted = suppressed,
                        "ignoring an invalid ensemble configuration from another server"
                    );
                }
                false
            }
        }
    }

    /// Returns the address at which the committed configuration lets this server listen for
    /// clients, if it is not `listening`, the address at which the server was started.
    pub(crate) fn new_client_address(
        &self,
        listening: SocketAddr,
        settings: &Settings,
    ) -> Option<(String, u16)> {
        if !settings.rules.reconfig_enabled {
            return None;
        }

        let (host, port) = self.client_address(settings)?;
        // If the line contains a host name, `listening` is the address of that host.
        let is_other_host = host.parse::<IpAddr>().is_ok_and(|host| host != listening.ip());
        (port != listening.port() || is_other_host).then(|| (host.to_owned(), port))
    }

    /// Returns the address at which this server must listen for clients, according to the
    /// committed configuration and `clientPortAddress`. Returns `None` if the server's line in the
    /// configuration has no client port.
    fn client_address<'a>(&'a self, settings: &'a Settings) -> Option<(&'a str, u16)> {
        let (host, port) = self.quorums.committed.client_address(self.me)?;
        Some((client_host(host, settings.client_host.as_deref()), *port))
    }

    /// Returns the address at which this server must listen for clients after a reconfiguration,
    /// if it may be another one than before. `before` is the previous configuration. Returns `None`
    /// if the server was started without a client port.
    ///
    /// A host in the server's new line replaces the one that `clientPortAddress` sets, also for
    /// later reconfigurations.
    fn changed_client_address(
        &self,
        before: &QuorumConfig,
        settings: &mut Settings,
    ) -> Option<(String, u16)> {
        let (host, port) = self.client_address(settings)?;
        let host = host.to_owned();
        if let Some(configured_host) = &mut settings.client_host {
            configured_host.clone_from(&host);
        }

        let line = self.quorums.committed.client_address(self.me);
        let is_changed = port != settings.client_port || line != before.client_address(self.me);
        (is_changed && settings.client_port != 0).then_some((host, port))
    }

    /// Returns the version of the proposed configuration while a reconfiguration is in progress.
    pub(crate) fn proposed_version(&self) -> Option<Zxid> {
        self.quorums.proposed.as_ref().map(|config| config.version)
    }
}

/// Returns the new configuration if a transaction is a reconfiguration, otherwise `None`.
///
/// # Errors
/// The transaction is a reconfiguration without a valid configuration.
pub(crate) fn config_of(entry: &[u8]) -> Result<Option<QuorumConfig>, String> {
    if !Logged::is_reconfig(entry) {
        return Ok(None);
    }

    let logged = Logged::read(entry).map_err(|error| error.to_string())?;
    let Body::SetData(txn) = &logged.body else {
        return Err("the reconfiguration contains no new configuration".to_owned());
    };

    let text = std::str::from_utf8(txn.data.unwrap_or_default());
    let text = text.map_err(|error| error.to_string())?;
    let invalid = |error| format!("the new configuration of the ensemble is invalid: {error}");
    parse(text).map(Some).map_err(invalid)
}
