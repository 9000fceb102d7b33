//! Applies changes of the ensemble's configuration to this server.
//!
//! A configuration takes effect in two steps. When it is proposed, a quorum is required both in it
//! and in the current configuration. When it is committed, the role of this server can change: it
//! may become a voter or an observer, or follow another leader.

use std::net::{IpAddr, SocketAddr};

use znode::proto::Zxid;

use super::{PeerState, Role};
use crate::core::ServerCore;
use crate::core::input::ConfigKind;
use crate::core::log::record::{Body, Logged};
use crate::core::log_limit::{Admitted, LogTopic, shortened};
use crate::core::outbox::Outbox;
use crate::core::settings::Settings;
use crate::ensemble::election::vote::Vote;
use crate::ensemble::quorum::member::client_host;
use crate::ensemble::quorum::text::parse;
use crate::ensemble::quorum::{QuorumConfig, Sid};

impl ServerCore {
    /// Returns the address at which the committed configuration lets this server listen for
    /// clients, if it is not `listening`, the address at which the server was started.
    pub(crate) fn new_client_address(&self, listening: SocketAddr) -> Option<(String, u16)> {
        let peer = self.peer.as_deref().filter(|_| self.replica.settings.rules.reconfig_enabled)?;
        let (host, port) = peer.state.client_address(&self.replica.settings)?;
        // If the line contains a host name, `listening` is the address of that host.
        let is_other_host = host.parse::<IpAddr>().is_ok_and(|host| host != listening.ip());
        (port != listening.port() || is_other_host).then(|| (host.to_owned(), port))
    }

    /// Processes the committed configuration that another server has sent in an election message.
    /// If this server has a leader, it ignores the configuration, since the leader sends one, too.
    /// If it looks for a leader, it needs to know the current voters. It may not know any of them
    /// yet, so it accepts the configuration from any server, as Apache's servers do. Returns `true`
    /// if the election must start again.
    pub(crate) fn config_received(&mut self, text: &[u8], out: &mut Outbox) -> bool {
        let Some(peer) = self.peer.as_deref_mut() else { return false };
        if !matches!(peer.role, Role::Looking) || !self.replica.settings.rules.reconfig_enabled {
            return false;
        }
        match std::str::from_utf8(text)
            .map_err(|error| error.to_string())
            .and_then(|text| parse(text).map_err(|error| error.to_string()))
        {
            Ok(config) => {
                peer.state.commit_config(config, &mut self.replica.settings, out).is_some()
            }
            Err(error) => {
                if let Some(Admitted { suppressed }) = self.replica.admit_log(LogTopic::Servers) {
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

    /// Takes the role that this server has after a reconfiguration. `leader` leads from then on,
    /// without an election.
    pub(crate) fn take_role(&mut self, leader: Sid, out: &mut Outbox) {
        self.leave_role(out);
        let Some(peer) = self.peer.as_deref_mut() else { return };
        tracing::info!(
            myid = peer.state.me.0,
            new_leader = %leader,
            "a reconfiguration has changed the leader; no election is needed"
        );
        let vote = Vote {
            leader,
            zxid: peer.state.history.last_logged().max(self.replica.last_processed),
            peer_epoch: i64::from(peer.state.epochs.current),
        };
        peer.state.election.designate(vote, &peer.state.quorums);
        self.elected(leader, out);
    }
}

impl PeerState {
    /// Processes a configuration that was proposed, or that a leader has reported as its newest.
    /// The configuration is written to the disk before any later write.
    pub(crate) fn config_seen(
        &mut self,
        config: QuorumConfig,
        settings: &Settings,
        out: &mut Outbox,
    ) {
        if settings.rules.reconfig_enabled && self.quorums.see(config) {
            out.save_config(ConfigKind::Next, self.quorums.last_seen());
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
        let now = &self.quorums.committed;
        out.save_config(ConfigKind::Committed, now);
        tracing::info!(
            myid = self.me.0,
            config_version = %now.version,
            "ensemble configuration committed"
        );
        (!before.is_same_but_version(now)).then_some(before)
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
        if let Some(set) = &mut settings.client_host {
            set.clone_from(&host);
        }
        let line = self.quorums.committed.client_address(self.me);
        let is_changed = port != settings.client_port || line != before.client_address(self.me);
        (is_changed && settings.client_port != 0).then_some((host, port))
    }

    /// Returns the version of the proposed configuration while a reconfiguration is in progress.
    pub(crate) fn reconfig_under_way(&self) -> Option<Zxid> {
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
