//! Changes to the members of a cluster: servers join, leave, or change their role.

use std::collections::BTreeMap;
use std::io;

use znode::__private::proto::requests::ReconfigRequest;
use znode::__private::proto::{ErrorCode, Zxid};

use super::{SERVERS_MAX, TestingCluster, no_such_server, to_sid};
use crate::config::instance_spec::InstanceSpec;
use crate::ensemble::quorum::member::{Member, Role};
use crate::ensemble::quorum::{QuorumConfig, text};
use crate::testing::server::TestingServer;

/// Changes of the members. They do not wait for servers that are paused or cut off from the leader.
impl TestingCluster {
    /// Starts another server with the specification from
    /// [`ClusterSpec::each`](super::ClusterSpec::each) and adds it to the cluster as a voter or an
    /// observer. Returns the number of the new server: one more than the highest number so far.
    /// When this method returns, every running server knows the new configuration.
    ///
    /// A real ensemble grows in the same steps. The new server first follows the leader without a
    /// vote, until it has the data of the other servers. Then the leader proposes the new
    /// configuration as a transaction. A client that is authenticated as superuser can request this
    /// with [`Client::reconfig`](znode::Client::reconfig).
    ///
    /// ```
    /// # #[tokio::main(flavor = "current_thread")]
    /// # async fn main() -> Result<(), Box<dyn std::error::Error>> {
    /// use znode_testing::{Role, TestingCluster};
    ///
    /// let mut cluster = TestingCluster::start(2).await?;
    /// let third = cluster.join(Role::Participant).await?;
    /// assert_eq!((third, cluster.voters()), (3, vec![1, 2, 3]));
    ///
    /// // Three voters still have a quorum if one of them fails.
    /// let leader = cluster.leader().await;
    /// cluster.kill(leader).await;
    /// assert_ne!(cluster.leader().await, leader);
    /// cluster.restart(leader).await?;
    ///
    /// // The leader can be removed too. Another server then becomes leader.
    /// let leader = cluster.leader().await;
    /// cluster.remove(leader).await?;
    /// assert_ne!(cluster.leader().await, leader);
    /// cluster.stop(leader).await;
    /// assert_eq!(cluster.voters().len(), 2);
    /// # Ok(())
    /// # }
    /// ```
    ///
    /// # Errors
    /// - The operating system refuses a socket.
    /// - The cluster already has 254 servers, the most that session ids can distinguish.
    /// - The [specification](super::ClusterSpec::reconfig_enabled) forbids changes of the members.
    /// - The change is not complete within the [wait limit](super::ClusterSpec::wait_limit),
    ///   usually for lack of a quorum. The kind is `TimedOut`. The change may still happen later.
    ///
    /// # Cancel safety
    /// If the new server is already running when the future is dropped, this server keeps running.
    /// Then it is not known whether the server will become a member.
    /// That can happen even after the next change of the members.
    #[doc(alias = "reconfig")]
    pub async fn join(&mut self, role: Role) -> io::Result<u64> {
        self.join_with(role, self.spec.each.clone()).await
    }

    /// Starts another server with the given specification and adds it to the cluster, as
    /// [`join`](Self::join) does. The port in the specification is ignored, and the tick is that of
    /// the cluster.
    ///
    /// # Errors
    /// The same as for [`join`](Self::join).
    ///
    /// # Cancel safety
    /// The same as for [`join`](Self::join).
    pub async fn join_with(&mut self, role: Role, spec: InstanceSpec) -> io::Result<u64> {
        if !self.spec.reconfig_enabled {
            let why = "cannot add a server: ClusterSpec::reconfig_enabled is false";
            return Err(io::Error::new(io::ErrorKind::InvalidInput, why));
        }
        let id = self.servers.keys().next_back().map_or(1, |last| last + 1);
        if id > SERVERS_MAX {
            let why =
                format!("cannot add server {id}: server numbers must be at most {SERVERS_MAX}");
            return Err(io::Error::new(io::ErrorKind::InvalidInput, why));
        }

        let sid = to_sid(id);
        self.spec.others.insert(id, spec);
        let spec = self.spec.instance(id);
        let (addresses, listeners) = spec.listen_addresses()?.bind()?;
        let member = super::member(id, role, &addresses);

        let mut initial = self.config();
        initial.members.insert(sid, member.clone());
        // Version zero makes this configuration older than any that the other servers have
        // committed.
        initial.version = Zxid::ZERO;
        self.add(id, (addresses, listeners), initial, &spec)?;

        // The data of an earlier cluster may name this server with another port.
        self.trust_addresses(id, Zxid(self.config().version.0 + 1));
        let is_done = |known: &Member| known.role == role && known.client == member.client;
        self.set_member(id, &member, is_done).await?;
        Ok(id)
    }

    /// Removes a server from the cluster. When this method returns, every running server knows the
    /// new configuration. The removed server keeps running and follows the leader without a vote,
    /// as ZooKeeper's servers do; call [`stop`](Self::stop) to stop it. A stopped server can be
    /// removed too.
    ///
    /// If the removed server is the leader, the voter with the most recent log becomes leader
    /// without an election.
    ///
    /// # Errors
    /// - There is no server with this number.
    /// - The server is the only voter.
    /// - The [specification](super::ClusterSpec::reconfig_enabled) forbids changes of the members.
    /// - The change is not complete within the [wait limit](super::ClusterSpec::wait_limit),
    ///   usually for lack of a quorum. The kind is `TimedOut`. The change may still happen later.
    ///
    /// # Cancel safety
    /// If the future is dropped, it is not known whether the server will be removed.
    /// That can happen even after the next change of the members.
    pub async fn remove(&self, id: u64) -> io::Result<()> {
        let sid = to_sid(id);
        // The data of an earlier cluster may have members that this cluster has not started.
        if !self.servers.contains_key(&id) && !self.config().members.contains_key(&sid) {
            let why = no_such_server(id, self.servers.len() as u64);
            return Err(io::Error::new(io::ErrorKind::InvalidInput, why));
        }

        let awaited = format!("the removal of server {id}");
        let is_done = |config: &QuorumConfig| !config.members.contains_key(&sid);
        self.reconfigure(&awaited, &QuorumConfig::leaving(sid), is_done).await
    }

    /// Adds a removed server to the cluster again, as a voter or an observer. When this method
    /// returns, every running server knows the new configuration.
    ///
    /// If the server is stopped, [restart](Self::restart) it first. The leader accepts the change
    /// only when a quorum of the new voters has its data, and this method waits until then.
    ///
    /// ```
    /// # #[tokio::main(flavor = "current_thread")]
    /// # async fn main() -> Result<(), Box<dyn std::error::Error>> {
    /// use znode_testing::{Role, TestingCluster};
    ///
    /// let cluster = TestingCluster::start(3).await?;
    /// cluster.remove(3).await?;
    /// cluster.stop(3).await;
    /// assert_eq!(cluster.voters(), [1, 2]);
    ///
    /// cluster.restart(3).await?;
    /// cluster.rejoin(3, Role::Participant).await?;
    /// assert_eq!(cluster.voters(), [1, 2, 3]);
    /// # Ok(())
    /// # }
    /// ```
    ///
    /// # Errors
    /// - The [specification](super::ClusterSpec::reconfig_enabled) forbids changes of the members.
    /// - The change is not complete within the [wait limit](super::ClusterSpec::wait_limit),
    ///   usually for lack of a quorum. The kind is `TimedOut`. The change may still happen later.
    ///
    /// # Panics
    /// If there is no server with this number.
    ///
    /// # Cancel safety
    /// If the future is dropped, it is not known whether the server will become a member.
    /// That can happen even after the next change of the members.
    pub async fn rejoin(&self, id: u64, role: Role) -> io::Result<()> {
        let member = super::member(id, role, self.server(id).addresses());
        self.set_member(id, &member, |known| known.role == role).await
    }

    /// Makes a member a voter or an observer. When this method returns, every running server knows
    /// the new configuration.
    ///
    /// An observer cannot become a voter while the new quorum needs its vote, for example if one of
    /// three voters is dead. The call then times out. Use [`remove`](Self::remove) and
    /// [`rejoin`](Self::rejoin) instead.
    ///
    /// # Errors
    /// - The server is not a member.
    /// - The server is the only voter, and `role` is [`Role::Observer`].
    /// - The [specification](super::ClusterSpec::reconfig_enabled) forbids changes of the members.
    /// - The change is not complete within the [wait limit](super::ClusterSpec::wait_limit),
    ///   usually for lack of a quorum. The kind is `TimedOut`. The change may still happen later.
    ///
    /// # Cancel safety
    /// If the future is dropped, it is not known whether the role will change.
    /// That can happen even after the next change of the members.
    pub async fn change_role(&self, id: u64, role: Role) -> io::Result<()> {
        let sid = to_sid(id);
        let Some(member) = self.config().members.remove(&sid) else {
            let why = format!("server {id} is not a member of the cluster");
            return Err(io::Error::new(io::ErrorKind::InvalidInput, why));
        };
        self.set_member(id, &member.with_role(role), |known| known.role == role).await
    }

    /// Returns the numbers of the voters. If the servers know different configurations, this method
    /// uses the newest committed configuration.
    pub fn voters(&self) -> Vec<u64> {
        self.config().voters().map(|sid| sid.0.unsigned_abs()).collect()
    }

    /// Returns the numbers of the observers. If the servers know different configurations, this
    /// method uses the newest committed configuration.
    pub fn observers(&self) -> Vec<u64> {
        let config = self.config();
        let members = config.members.iter().filter(|(_, member)| !member.votes());
        members.map(|(sid, _)| sid.0.unsigned_abs()).collect()
    }

    /// Returns the configuration that a server has committed, in the format of `/zookeeper/config`.
    ///
    /// # Panics
    /// If there is no server with this number.
    pub fn configuration(&self, id: u64) -> String {
        text::print(&committed_config(self.server(id)))
    }

    /// Returns the newest configuration that any server knows to be committed.
    pub(crate) fn config(&self) -> QuorumConfig {
        let configs = self.servers.values().map(committed_config);
        configs.max_by_key(|config| config.version).unwrap_or_else(no_members)
    }

    /// Replaces the client addresses of an earlier cluster in the configuration.
    ///
    /// # Errors
    /// The leader refuses the new addresses, or the wait limit has passed.
    pub(super) async fn correct_addresses(&self) -> io::Result<()> {
        let stored = self.config();
        let mut actual = stored.clone();
        for (id, server) in &self.servers {
            if let Some(member) = actual.members.get_mut(&to_sid(*id)) {
                member.client = super::member(*id, member.role, server.addresses()).client;
            }
        }

        // Only a cluster that has started on old data has stored other addresses.
        if actual != stored {
            let request = ReconfigRequest {
                joining: None,
                leaving: None,
                new_members: Some(text::print_members(&actual).into()),
                current_config_id: -1,
            };
            let is_done = |config: &QuorumConfig| config.version > stored.version;
            self.reconfigure("a configuration with the new addresses", &request, is_done).await?;
            self.converged().await?;
        }

        let version = self.config().version;
        for id in self.servers.keys() {
            self.trust_addresses(*id, version);
        }
        Ok(())
    }

    /// Lets a server listen at the client addresses that configurations set from this version on.
    fn trust_addresses(&self, id: u64, version: Zxid) {
        self.server(id).shared().lock().addresses_valid_from = version;
    }

    /// Adds or changes a member, unless its line in the configuration already satisfies `is_done`.
    async fn set_member(
        &self,
        id: u64,
        member: &Member,
        is_done: impl Fn(&Member) -> bool,
    ) -> io::Result<()> {
        let sid = to_sid(id);
        let role = if member.votes() { "a voter" } else { "an observer" };
        let awaited = format!("server {id} to become {role}");
        let is_done = |config: &QuorumConfig| config.members.get(&sid).is_some_and(&is_done);
        self.reconfigure(&awaited, &QuorumConfig::joining(sid, member), is_done).await
    }

    /// Changes the configuration within the wait limit. `awaited` describes the change.
    async fn reconfigure(
        &self,
        awaited: &str,
        request: &ReconfigRequest<'_>,
        is_done: impl Fn(&QuorumConfig) -> bool,
    ) -> io::Result<()> {
        self.within_limit(awaited, self.propose_until(request, is_done)).await?
    }

    /// Asks the leader to propose a change until the newest configuration satisfies `is_done`, and
    /// then waits until every running server knows it, unless it is cut off from the leader.
    async fn propose_until(
        &self,
        request: &ReconfigRequest<'_>,
        is_done: impl Fn(&QuorumConfig) -> bool,
    ) -> io::Result<()> {
        while !is_done(&self.config()) {
            let leader = self.elected().await;
            let requested = self.server(leader).shared().reconfigure(request);
            match requested {
                // Retry: another server may be leader now, another change may be in progress, or
                // the new voter may not have synchronized yet.
                Ok(()) | Err(ErrorCode::ReconfigInProgress | ErrorCode::NewConfigNoQuorum) => {}
                Err(error) => {
                    let what = format!("the leader refuses this change of members: {error}");
                    return Err(io::Error::new(io::ErrorKind::InvalidInput, what));
                }
            }

            // The request itself counts as progress, so wait for the progress after it. A leader
            // sends pings regularly, so this wait is short.
            let progress = self.next_progress();
            if !is_done(&self.config()) {
                progress.await;
            }
        }

        let version = self.config().version;
        let is_known_everywhere = || {
            let leader = self.current_leader();
            self.servers.iter().all(|(&id, server)| {
                // A server that is stopped, paused or cut off cannot learn of the change.
                if !self.reaches(id, leader.unwrap_or(id)) {
                    return true;
                }
                let config = committed_config(server);
                // A later change may have undone this one.
                is_done(&config) || config.version > version
            })
        };
        self.until(is_known_everywhere).await;
        Ok(())
    }
}

/// Returns the newest configuration that a server knows to be committed.
fn committed_config(server: &TestingServer) -> QuorumConfig {
    let engine = server.shared().lock();
    engine.core.peer.as_ref().map_or_else(no_members, |peer| peer.state.quorums.committed.clone())
}

fn no_members() -> QuorumConfig {
    QuorumConfig::majority(BTreeMap::new())
}
