//! [`ClusterSpec`]: the settings with which a cluster starts.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;
#[cfg(feature = "simulation")]
use std::time::SystemTime;

use znode::__private::task::SIMULATED_DOMAIN;

use crate::Ensemble;
use crate::config::instance_spec::InstanceSpec;
use crate::ensemble::peer::{LocalSessions, PeerSettings};

/// The number of ticks that a leader and its learners have to connect and synchronize.
const INIT_LIMIT: u32 = 10;

/// The default of [`ClusterSpec::sync_limit`].
const SYNC_LIMIT: u32 = 5;

/// The default of [`ClusterSpec::finalize_wait`].
const FINALIZE_WAIT: Duration = Duration::from_millis(10);

/// The default of [`ClusterSpec::wait_limit`], unless the tick is long.
const WAIT_LIMIT: Duration = Duration::from_secs(30);

/// The base for the port numbers of simulated servers, where ports are only names. The server's
/// number is added to it.
const NAMED_PORT: u64 = 2180;

/// The settings with which a [`TestingCluster`](crate::TestingCluster) starts.
///
/// ```
/// # #[tokio::main(flavor = "current_thread")]
/// # async fn main() -> std::io::Result<()> {
/// use std::time::Duration;
/// use znode_testing::{ClusterSpec, InstanceSpec, TestingCluster};
///
/// let spec = ClusterSpec::new(3)
///     .observers(1)
///     .each(InstanceSpec::new().tick(Duration::from_millis(50)));
/// let cluster = TestingCluster::start_with(spec).await?;
/// # Ok(())
/// # }
/// ```
#[derive(Debug, Clone)]
#[must_use = "a specification does nothing until a cluster is started with it"]
pub struct ClusterSpec {
    pub(super) participants: u64,
    observers: u64,
    pub(super) each: InstanceSpec,
    /// The specifications of single servers, which replace `each`.
    pub(super) others: BTreeMap<u64, InstanceSpec>,
    // If one of the next five is `None`, the specification of each server decides.
    sync_limit: Option<u32>,
    finalize_wait: Option<Duration>,
    leader_serves: Option<bool>,
    local_sessions: Option<LocalSessions>,
    read_only_after: Option<Duration>,
    pub(super) reconfig_enabled: bool,
    wait_limit: Option<Duration>,
    /// Whether the cluster belongs to a simulation.
    pub(super) is_simulated: bool,
}

impl ClusterSpec {
    /// Creates a specification with this number of voting servers, each with the settings of
    /// [`InstanceSpec::new`].
    pub fn new(participants: u64) -> Self {
        Self {
            participants,
            observers: 0,
            each: InstanceSpec::new(),
            others: BTreeMap::new(),
            sync_limit: None,
            finalize_wait: None,
            leader_serves: None,
            local_sessions: None,
            read_only_after: None,
            reconfig_enabled: true,
            wait_limit: None,
            is_simulated: false,
        }
    }

    /// Sets the number of observers, which do not vote. They get the highest server numbers.
    pub fn observers(mut self, count: u64) -> Self {
        self.observers = count;
        self
    }

    /// Sets the specification of every server. The port in the specification is ignored, since each
    /// server needs its own port. With [`data_dir`](InstanceSpec::data_dir), each server uses a
    /// subdirectory named after its number: `1`, `2` and so on.
    ///
    /// Keys of [`zoo_cfg`](InstanceSpec::zoo_cfg) such as `syncLimit` apply, unless a method of
    /// this type sets the same value. The members and their roles always come from this type.
    pub fn each(mut self, spec: InstanceSpec) -> Self {
        self.each = spec;
        self
    }

    /// Sets the specification of one server. It replaces the specification from
    /// [`each`](Self::each) for this server. The tick of `each` still applies, since all servers
    /// use the same tick. As with `each`, the port is ignored.
    pub fn server(mut self, id: u64, spec: InstanceSpec) -> Self {
        self.others.insert(id, spec);
        self
    }

    /// Sets the number of ticks without a message after which the leader and another server end
    /// their connection (`syncLimit`). The default is 5, which is half a second with the default
    /// tick. Zero counts as 1.
    ///
    /// The limit determines when a server that is paused, cut off or behind a slow link is given
    /// up. It applies only to these faults: a server that is silent because its thread is busy, or
    /// gets no processor time, keeps its connections.
    pub fn sync_limit(mut self, ticks: u32) -> Self {
        self.sync_limit = Some(ticks.max(1));
        self
    }

    /// Sets how long an election waits for a better candidate after a quorum has agreed on a
    /// candidate. The default is 10 ms; Apache's servers wait 200 ms. If all voters agree, the
    /// election ends at once. The election also does not wait for a voter that was connected before
    /// and is now unreachable.
    pub fn finalize_wait(mut self, wait: Duration) -> Self {
        self.finalize_wait = Some(wait);
        self
    }

    /// Sets whether the leader accepts clients (`leaderServes`). The default is `true`. If `false`,
    /// the leader closes the connection of a client that wants to open or resume a session, and the
    /// client connects to another server.
    pub fn leader_serves(mut self, serves: bool) -> Self {
        self.leader_serves = Some(serves);
        self
    }

    /// Starts every session as a local session (`localSessionsEnabled`). A local session exists
    /// only on the server to which its client is connected, and ends when that server stops. The
    /// other servers do not know it. If `upgrade` is true, a local session becomes a global session
    /// before its client creates the first ephemeral node. Otherwise, a client with a local session
    /// cannot create ephemeral nodes
    /// ([`EphemeralOnLocalSession`](znode::ErrorKind::EphemeralOnLocalSession)).
    pub fn local_sessions(mut self, upgrade: bool) -> Self {
        self.local_sessions =
            Some(if upgrade { LocalSessions::Upgrade } else { LocalSessions::Stay });
        self
    }

    /// Allows read-only clients on servers without a leader (`readonlymode.enabled`). A server
    /// accepts them after it has found no leader for the time `wait`. Apache's servers wait for two
    /// seconds, or for one tick if that is longer. A read-only session exists only on its server,
    /// and ends when that server finds a leader.
    pub fn read_only_after(mut self, wait: Duration) -> Self {
        self.read_only_after = Some(wait);
        self
    }

    /// Sets whether the members of the cluster can be changed (`reconfigEnabled`). The default is
    /// `true`. If `false`, the servers refuse every change, and `/zookeeper/config` stays the same.
    /// This setting applies to all servers and overrides the one in [`each`](Self::each).
    pub fn reconfig_enabled(mut self, enabled: bool) -> Self {
        self.reconfig_enabled = enabled;
        self
    }

    /// Sets how long the methods of the cluster wait for a leader, for equal data or for a change
    /// of the members. After that, they fail with a message that says what each server does.
    ///
    /// The default is 30 seconds, or four times the sum of `initLimit` (10 ticks), `syncLimit` and
    /// [`finalize_wait`](Self::finalize_wait) if that is longer. In a simulation, only the time
    /// limit of the simulation applies by default. The limit follows the clock of the caller's
    /// tokio runtime; a caller without one waits without a limit.
    #[doc(alias = "timeout")]
    pub fn wait_limit(mut self, limit: Duration) -> Self {
        self.wait_limit = Some(limit);
        self
    }

    /// Returns the limit that [`wait_limit`](Self::wait_limit) describes, if there is one.
    pub(super) fn effective_wait_limit(&self) -> Option<Duration> {
        if self.wait_limit.is_some() || self.is_simulated {
            return self.wait_limit;
        }

        let PeerSettings { init_limit, sync_limit, election, .. } = self.peer_settings(&self.each);
        let failover = init_limit.saturating_add(sync_limit).saturating_add(election.finalize_wait);
        Some(WAIT_LIMIT.max(failover.saturating_mul(4)))
    }

    /// Changes the specification for a simulation: no sockets, files or threads, and wall clocks
    /// that start at `time`.
    #[cfg(feature = "simulation")]
    pub(crate) fn simulated(mut self, time: SystemTime) -> Self {
        for spec in std::iter::once(&mut self.each).chain(self.others.values_mut()) {
            spec.disk = None;
            spec.own_thread = false;
            spec.started_at = Some(time);
        }
        self.is_simulated = true;
        self
    }

    /// Returns the number of the simulated server with this port.
    #[cfg(feature = "simulation")]
    pub(crate) fn simulated_server_at(port: u16) -> u64 {
        u64::from(port).saturating_sub(NAMED_PORT)
    }

    /// Applies [`InstanceSpec::like_apache`] to all servers.
    #[cfg(feature = "simulation")]
    pub(crate) fn like_apache(mut self) -> Self {
        for spec in std::iter::once(&mut self.each).chain(self.others.values_mut()) {
            spec.rules.imitate_apache();
        }
        self
    }

    /// Returns whether the specification for all servers has [`InstanceSpec::like_apache`].
    #[cfg(feature = "simulation")]
    pub(crate) fn is_like_apache(&self) -> bool {
        self.each.rules.like_apache
    }

    /// Returns the number of servers, voters and observers together.
    pub(crate) fn count(&self) -> u64 {
        self.participants.saturating_add(self.observers)
    }

    /// Returns the specification of one server, with what differs between the servers.
    pub(super) fn instance(&self, id: u64) -> InstanceSpec {
        // Without sockets, ports are only names. Otherwise, the system chooses a free one.
        let port =
            if self.is_simulated { u16::try_from(NAMED_PORT + id).unwrap_or(u16::MAX) } else { 0 };

        let spec = self.others.get(&id).unwrap_or(&self.each).clone();
        let mut spec =
            spec.port(port).tick(self.each.rules.tick).reconfig_enabled(self.reconfig_enabled);
        spec.simulated_host = self.is_simulated.then(|| format!("server-{id}{SIMULATED_DOMAIN}"));
        // Tests and simulations set the wall clocks of the servers.
        spec.follows_system_clock = false;

        if let Some(disk) = &mut spec.disk {
            for dir in [&mut disk.data_dir, &mut disk.log_dir] {
                dir.push(id.to_string());
            }
            // Each server needs its own disk faults.
            disk.faults = Arc::default();
        }
        spec
    }

    /// Returns the settings of a server for elections and for its connections to the others.
    pub(super) fn peer_settings(&self, spec: &InstanceSpec) -> PeerSettings {
        let mut keys = spec.peer_keys.clone();
        // Zero means that no key has set the limit.
        let or_default = |ticks, default| if ticks == 0 { default } else { ticks };
        keys.sync_limit = self.sync_limit.unwrap_or(or_default(keys.sync_limit, SYNC_LIMIT));
        keys.init_limit = or_default(keys.init_limit, INIT_LIMIT);
        keys.connect_to_learner_master_limit =
            or_default(keys.connect_to_learner_master_limit, keys.init_limit);

        let mut settings = keys.peer_settings(&spec.rules);
        settings.leader_serves = self.leader_serves.unwrap_or(settings.leader_serves);
        settings.local_sessions = self.local_sessions.unwrap_or(settings.local_sessions);
        settings.read_only_after = self.read_only_after.or(settings.read_only_after);

        // Elections are faster than Apache's, unless the servers imitate it.
        let default_wait = if spec.rules.like_apache { None } else { Some(FINALIZE_WAIT) };
        if let Some(wait) = self.finalize_wait.or(default_wait) {
            scale_election(&mut settings, &keys, wait);
        }
        settings
    }
}

/// Sets how long an election waits for a better vote, and adapts the delays that no key has
/// changed.
fn scale_election(settings: &mut PeerSettings, keys: &Ensemble, wait: Duration) {
    let defaults = Ensemble::default();
    settings.election.finalize_wait = wait;
    settings.redial_min = (wait / 200).max(Duration::from_millis(1));

    if keys.redial_max_ms == defaults.redial_max_ms {
        settings.redial_max = wait.max(Duration::from_millis(20));
    }
    if keys.notification_min_ms == defaults.notification_min_ms {
        settings.election.notification_min = wait.saturating_mul(5);
    }
    if keys.notification_max_ms == defaults.notification_max_ms {
        settings.election.notification_max = Duration::from_secs(1);
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// With a limit of zero, the servers would end every connection at once.
    #[test]
    fn sync_limit_is_at_least_one_tick() {
        for (set, expected) in [(0, 1), (1, 1), (20, 20)] {
            let settings = ClusterSpec::new(3).sync_limit(set).peer_settings(&InstanceSpec::new());
            assert_eq!(settings.sync_limit, settings.tick * expected, "sync_limit({set})");
        }
    }
}
