//! [`Membership`]: the ensemble settings in the form that the server uses.

use std::io;
use std::path::PathBuf;
use std::time::Duration;

use crate::config::Ensemble;
use crate::config::instance_spec::InstanceSpec;
use crate::core::rules::Rules;
use crate::ensemble::election::ElectionTimes;
use crate::ensemble::peer::{LocalSessions, PeerSettings};
use crate::ensemble::quorum::{QuorumConfig, Sid};
use crate::io::peers::Network;
use crate::io::peers::tcp::TcpPeers;
#[cfg(feature = "__tls")]
use crate::io::tls::PeerTls;

/// The time that Apache's servers wait for a better vote after a quorum has agreed.
const FINALIZE_WAIT: Duration = Duration::from_millis(200);

/// The minimum pause before a learner tries again to connect to its leader. The pause is short,
/// since the leader may learn of its election a moment after the learner. Apache's servers always
/// wait for the maximum pause.
const REDIAL_MIN: Duration = Duration::from_millis(1);

/// The minimum time that a server looks for a leader before it accepts read-only clients, as in
/// Apache ZooKeeper. If a tick is longer, the server waits for one tick.
const READ_ONLY_WAIT: Duration = Duration::from_secs(2);

/// The settings that a server needs as a member of an ensemble.
#[derive(Debug, Clone)]
pub(crate) struct Membership {
    /// The number of this server.
    pub(crate) me: Sid,
    /// The members of the ensemble.
    pub(crate) config: QuorumConfig,
    pub(crate) settings: PeerSettings,
    /// The path of the server's `zoo.cfg`. When the members change, the server writes the new
    /// configuration to a file next to it.
    pub(crate) config_file: Option<PathBuf>,
    /// Whether a single remaining voter runs as a standalone server.
    pub(crate) standalone_enabled: bool,
    /// The network that connects the server to the other members.
    pub(crate) network: Network,
}

impl Membership {
    /// Creates the membership of a server that connects to the other members over TCP.
    ///
    /// # Errors
    /// - The server is not one of the members.
    /// - Its number is greater than 254, the maximum that session ids can contain.
    /// - Its certificate or key for connections to other members cannot be used.
    pub(crate) fn over_tcp(ensemble: &Ensemble, spec: &InstanceSpec) -> io::Result<Self> {
        let invalid = |why: String| io::Error::new(io::ErrorKind::InvalidInput, why);
        let unknown = || invalid("myid: must be set to this server's number".to_owned());
        let my_id = ensemble.my_id.ok_or_else(unknown)?;
        if my_id > 254 {
            return Err(invalid(format!("myid={my_id}: must be at most 254")));
        }
        let me = Sid(i64::try_from(my_id).unwrap_or(i64::MAX));
        let Some(member) = ensemble.me() else {
            return Err(invalid(format!("myid={my_id}: the ensemble has no server.{my_id}")));
        };

        let network = Network::Tcp(TcpPeers {
            addresses: member.addresses.clone(),
            listen_on_all: ensemble.listen_on_all_addresses,
            sockets: spec.client_sockets.for_other_ports(),
            dial_timeout: Duration::from_millis(ensemble.connection_timeout_ms),
            keep_alive: ensemble.tcp_keep_alive,
            #[cfg(feature = "__tls")]
            security: spec.peer_tls.as_ref().map(PeerTls::security).transpose()?,
        });

        let config = ensemble.config.clone();
        let settings = ensemble.peer_settings(&spec.rules);
        Ok(Self {
            me,
            config,
            settings,
            config_file: ensemble.config_file.clone(),
            standalone_enabled: ensemble.standalone_enabled,
            network,
        })
    }
}

impl Ensemble {
    /// Returns the settings for elections and for the connections between members.
    pub(crate) fn peer_settings(&self, rules: &Rules) -> PeerSettings {
        let ticks = |count: u32| rules.tick.saturating_mul(count.max(1));
        PeerSettings {
            tick: rules.tick,
            connect_limit: ticks(self.connect_to_learner_master_limit),
            init_limit: ticks(self.init_limit),
            sync_limit: ticks(self.sync_limit),
            redial_min: REDIAL_MIN,
            redial_max: Duration::from_millis(self.redial_max_ms),
            election: ElectionTimes {
                finalize_wait: FINALIZE_WAIT,
                notification_min: Duration::from_millis(self.notification_min_ms),
                notification_max: Duration::from_millis(self.notification_max_ms),
            },
            committed_log: rules.committed_log_count_max(),
            leader_serves: self.leader_serves,
            local_sessions: match (self.local_sessions, self.local_sessions_upgrading) {
                (false, _) => LocalSessions::No,
                (true, false) => LocalSessions::Stay,
                (true, true) => LocalSessions::Upgrade,
            },
            read_only_after: self.read_only_mode.then(|| rules.tick.max(READ_ONLY_WAIT)),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::config::RawSettings;

    const ENSEMBLE: &str = "server.1=h:1:2\nserver.2=h:3:4\nserver.3=h:5:6\ninitLimit=5\n\
                            syncLimit=2\ntickTime=1000\nclientPort=0\n";

    /// Returns what server 1 of an ensemble makes of more lines in its `zoo.cfg`.
    fn member(mut raw: RawSettings, more: &str) -> (PeerSettings, InstanceSpec) {
        raw.take("z", &format!("{ENSEMBLE}{more}")).unwrap();
        raw.ensemble.my_id = Some(1);
        raw.resolve_ensemble(&mut Vec::new()).unwrap();
        let ensemble = raw.ensemble.clone();
        let spec = raw.into_spec().unwrap();
        (Membership::over_tcp(&ensemble, &spec).unwrap().settings, spec)
    }

    #[test]
    fn settings_for_leader_and_learners_come_from_the_file() {
        let (settings, _) = member(RawSettings::default(), "");
        assert_eq!((settings.leader_serves, settings.committed_log), (true, 500));
        assert_eq!(settings.connect_limit, Duration::from_secs(5), "as initLimit");

        let lines = "leaderServes=no\ncommitLogCount=2000\nconnectToLearnerMasterLimit=2";
        let (settings, _) = member(RawSettings::default(), lines);
        assert_eq!((settings.leader_serves, settings.committed_log), (false, 2000));
        assert_eq!(settings.connect_limit, Duration::from_secs(2));
        assert_eq!(settings.init_limit, Duration::from_secs(5));

        let (settings, _) = member(RawSettings::default(), "commitLogCount=7");
        assert_eq!(settings.committed_log, 500, "the minimum");
    }

    /// Apache's servers read `connectToLearnerMasterLimit` from the file only.
    #[test]
    fn settings_for_leader_and_learners_come_from_system_properties() {
        let mut raw = RawSettings::default();
        for (name, value) in [
            ("zookeeper.leaderServes", "no"),
            ("zookeeper.commitLogCount", "2000"),
            ("zookeeper.connectToLearnerMasterLimit", "2"),
            ("jute.maxbuffer", "10000000"),
        ] {
            raw.take_system_property(name, value).unwrap();
        }
        let (settings, spec) = member(raw, "");
        assert_eq!((settings.leader_serves, settings.committed_log), (false, 2000));
        assert_eq!(settings.connect_limit, Duration::from_secs(5));
        assert_eq!(spec.rules.frame_len_max, 10_000_000);
    }

    #[test]
    fn members_of_an_ensemble_can_accept_large_requests() {
        for max in [9_999_999, 50_000_000] {
            let (_, spec) = member(RawSettings::default(), &format!("jute.maxbuffer={max}"));
            assert_eq!(spec.rules.frame_len_max, max);
        }
    }
}
