//! Keeps a client's list of servers up to date, from host names, a file or the ensemble's
//! configuration.

use std::io;
use std::net::SocketAddr;
use std::path::PathBuf;
use std::pin::pin;
use std::sync::Arc;
use std::time::Duration;

use futures::StreamExt;
use futures::stream::FuturesUnordered;

use crate::client::Client;
use crate::client::internals::ClientInternals;
use crate::error::Error;
use crate::framework::retry::{Retries, RetryPolicy};
use crate::hosts::client_addresses;
use crate::hosts::connect_string::{HostPort, InvalidConnectString, Scheme, parse_connect_string};
use crate::io::net::probe;
use crate::io::net::staggered::first_success;
use crate::io::net::tcp::TcpConnector;
use crate::io::net::transport::Connector;
use crate::io::rt::task::{AbortOnDrop, Runtime};
use crate::supervisor::Supervisor;

/// The shortest delay after a failed attempt to read the ensemble's configuration.
const READ_BACKOFF_MIN: Duration = Duration::from_secs(1);
/// The longest delay after a failed attempt to read the ensemble's configuration. The configuration
/// stays unreadable until an operator grants a permission or replaces servers before ZooKeeper 3.5.
const READ_BACKOFF_MAX: Duration = Duration::from_mins(1);

/// The shortest delay between two probes of the servers of a new configuration. If a
/// reconfiguration removes the leader, they serve clients as soon as the next leader is ready.
const PROBE_BACKOFF_MIN: Duration = Duration::from_millis(100);
/// The longest delay between two such probes. The addresses may never work from the client's host.
const PROBE_BACKOFF_MAX: Duration = Duration::from_mins(1);

/// The time between the first changed address and the new list of servers, in which the lookups of
/// other names can finish. Each new list may move clients to other servers, so addresses that
/// change together should lead to one new list only.
const DEBOUNCE_DELAY: Duration = Duration::from_millis(100);

/// Keeps a client's list of servers up to date, until this value is dropped or the session has
/// ended. As long as this value exists, it keeps the session open, as a [`Client`] does.
///
/// ```no_run
/// # async fn example(client: znode::Client) -> Result<(), znode::Error> {
/// let updater: znode::HostListUpdater = client.follow_config();
/// // The client follows the servers that join and leave the ensemble.
/// drop(updater); // the list stays as it is
/// # Ok(())
/// # }
/// ```
#[derive(Debug)]
#[must_use = "dropping it stops the updates"]
#[doc(alias("EnsembleTracker", "EnsembleProvider"))]
pub struct HostListUpdater {
    _task: AbortOnDrop<()>,
}

/// # The list of servers
impl Client {
    /// Replaces the client's list of servers. If the client's current server is not in the new
    /// list, the client moves to another server. Otherwise, the client decides at random whether it
    /// moves. The probability is chosen so that all servers have the same load when all clients
    /// have the new list, and no more clients move than necessary. Before the client moves, it
    /// waits for the replies to its requests. Its state is [`Suspect`](crate::State::Suspect) until
    /// it is connected again.
    ///
    /// ```no_run
    /// # fn example(client: znode::Client) -> Result<(), znode::Error> {
    /// client.update_hosts("zk1:2181,zk2:2181,zk4:2181")?;
    /// # Ok(())
    /// # }
    /// ```
    ///
    /// If the client [is set up for TLS](crate::manual::tls), only `tcp://` means plain text. So
    /// give such a client the servers' secure ports.
    ///
    /// The client does not look up SRV records, as Java's does for `dns-srv://`. To follow them,
    /// look them up with a resolver of your choice, connect to their servers, and run this loop.
    /// With a [`Supervisor`], call the method on its current [`client`](Supervisor::client)
    /// instead, and do not end the loop with a session. Later sessions get the list, too.
    ///
    /// ```no_run
    /// use std::io;
    /// use std::time::Duration;
    ///
    /// /// `look_up` returns the `host:port` of each SRV record.
    /// async fn follow_srv(
    ///     client: &znode::Client,
    ///     look_up: impl AsyncFn() -> io::Result<Vec<String>>,
    /// ) {
    ///     let mut current = Vec::new();
    ///     while !client.state().is_terminal() {
    ///         match look_up().await {
    ///             Ok(mut servers) => {
    ///                 // Name servers change the order of the records.
    ///                 servers.sort();
    ///                 if servers != current {
    ///                     // An empty list is an error, and the client keeps its servers.
    ///                     match client.update_hosts(&servers.join(",")) {
    ///                         Ok(()) => current = servers,
    ///                         Err(error) => eprintln!("cannot use the SRV records: {error}"),
    ///                     }
    ///                 }
    ///             }
    ///             Err(error) => eprintln!("cannot look up the SRV records: {error}"),
    ///         }
    ///         tokio::time::sleep(Duration::from_secs(60)).await;
    ///     }
    /// }
    /// ```
    ///
    /// # Errors
    /// `InvalidConnectString` if `hosts` is not a valid list; the old list is kept in this case. A
    /// chroot in `hosts` is ignored, and is not an error.
    #[doc(alias = "updateServerList")]
    pub fn update_hosts(&self, hosts: &str) -> Result<(), Error> {
        let list = self.parse_hosts(hosts).map_err(Error::invalid_connect_string)?;
        self.replace_hosts(list);
        Ok(())
    }

    fn parse_hosts(&self, text: &str) -> Result<Vec<HostPort>, InvalidConnectString> {
        let list = parse_connect_string(text, self.shared().default_scheme)?;
        Ok(list.hosts().to_vec())
    }

    fn replace_hosts(&self, hosts: Vec<HostPort>) {
        self.shared().update_hosts(hosts.clone(), hosts);
    }

    /// Keeps the client's list of servers equal to the IP addresses of the host names in `names`,
    /// such as the name of a headless service in Kubernetes. The client looks up the names every
    /// `period`, all at the same time, and replaces the list when an address has changed. If a
    /// lookup fails or finds no address, the addresses that were found before for this name stay in
    /// the list. The names are looked up by the client's [`Connector`], or by the operating system
    /// if the connector cannot do this.
    ///
    /// Without this method, the client looks up the name of a server only when it is about to
    /// connect to this server. With this method, each address counts as a separate server. So when
    /// addresses are added or removed, some clients move to another server, as
    /// [`update_hosts`](Self::update_hosts) describes. Its rule for TLS applies to `names`, too.
    ///
    /// The updates end with the session. Later sessions of a [`Supervisor`] use `names` as their
    /// list, and look up a name each time they connect to it.
    ///
    /// ```no_run
    /// # async fn example(client: znode::Client) -> Result<(), znode::Error> {
    /// use std::time::Duration;
    ///
    /// let names = "zookeeper-headless:2181";
    /// let _updater = client.follow_dns(names, Duration::from_secs(30))?; // until it is dropped
    /// # Ok(())
    /// # }
    /// ```
    ///
    /// # Errors
    /// `InvalidConnectString`. A chroot in `names` is ignored.
    pub fn follow_dns(&self, names: &str, period: Duration) -> Result<HostListUpdater, Error> {
        let hosts = self.parse_hosts(names).map_err(Error::invalid_connect_string)?;
        let client = self.clone();
        Ok(spawn_updater(self, async move {
            let look_up = |name| resolve(client.clone(), name);
            // The next session of a supervisor gets the names: nothing would update its addresses.
            let replace = |list| client.shared().update_hosts(list, hosts.clone());
            tokio::select! {
                () = client.shared().ended() => {}
                () = follow_names(client.runtime(), &hosts, period, look_up, replace) => {}
            }
        }))
    }

    /// Keeps the client's list of servers equal to the list in the file `path`, which contains a
    /// connect string. The client reads the file every `period`, and replaces its list when the
    /// file contains other servers. If the file is missing or holds no valid connect string, the
    /// list does not change. A chroot in the connect string is ignored. A list without a scheme
    /// keeps TLS, as with [`update_hosts`](Self::update_hosts).
    ///
    /// The updates end when the returned value is dropped, or with the session. For a
    /// [`Supervisor`], see [New servers](crate::manual::sessions#new-servers).
    ///
    /// ```no_run
    /// # async fn example(client: znode::Client) -> Result<(), znode::Error> {
    /// use std::time::Duration;
    ///
    /// let file = "/etc/zookeeper/hosts"; // contains "zk1:2181,zk2:2181"
    /// let _updater = client.follow_file(file, Duration::from_secs(5));
    /// # Ok(())
    /// # }
    /// ```
    pub fn follow_file(&self, path: impl Into<PathBuf>, period: Duration) -> HostListUpdater {
        let client = self.clone();
        let path = path.into();
        spawn_updater(self, async move {
            let mut current_hosts = Vec::new();
            let mut is_failing = false;

            while !client.state().is_terminal() {
                match read_hosts_file(&client, path.clone()).await {
                    Ok(hosts) => {
                        is_failing = false;
                        if hosts != current_hosts {
                            client.replace_hosts(hosts.clone());
                            current_hosts = hosts;
                        }
                    }
                    // The failure is logged once, until the file can be read again.
                    Err(_) if is_failing => {}
                    Err(error) => {
                        is_failing = true;
                        tracing::warn!(
                            session_id = %client.session_id(),
                            path = %path.display(),
                            %error,
                            "cannot read the file with the list of servers; keeping the previous \
                             list"
                        );
                    }
                }
                client.runtime().sleep(period).await;
            }
        })
    }

    /// Keeps the client's list of servers equal to the configuration of the ensemble. The node
    /// `/zookeeper/config` contains the address at which each server accepts clients. The client
    /// replaces its list whenever this node changes.
    ///
    /// The client uses a new list only if it can reach at least one server of that list, because
    /// the configuration can contain addresses that only the servers themselves can reach. Until
    /// then, it retries with an exponential backoff of up to a minute.
    ///
    /// If the connect string contains a `tls://` server, the client uses only the addresses for
    /// TLS. **ZooKeeper 3.9 and earlier publish none**, so give such a client the new servers by
    /// its connect string or by [`update_hosts`](Self::update_hosts). The client logs a warning if
    /// members have no address for it, and keeps its list if none has one.
    ///
    /// If the client cannot read the configuration, its list does not change. This is always the
    /// case with servers before ZooKeeper 3.5. The client logs one warning, and retries with an
    /// exponential backoff of up to a minute.
    ///
    /// ```no_run
    /// # async fn example(client: znode::Client) -> Result<(), znode::Error> {
    /// let _updater = client.follow_config(); // until it is dropped, or the session ends
    /// # Ok(())
    /// # }
    /// ```
    pub fn follow_config(&self) -> HostListUpdater {
        let client = self.without_deadline();
        spawn_updater(self, async move {
            tokio::select! {
                biased;
                () = client.shared().ended() => {}
                () = follow_config(client.clone()) => {}
            }
        })
    }
}

impl Supervisor {
    /// Keeps the list of servers equal to the ensemble's configuration, as
    /// [`Client::follow_config`] does, but in all sessions of the supervisor. Each new session
    /// begins with the newest list of the previous session, so all members of the ensemble can be
    /// replaced while the application runs. The supervisor keeps running as long as the returned
    /// updater exists.
    ///
    /// ```no_run
    /// # fn example(supervisor: znode::Supervisor) {
    /// let _updater = supervisor.follow_config(); // until it is dropped
    /// # }
    /// ```
    pub fn follow_config(&self) -> HostListUpdater {
        let supervisor = self.clone();
        spawn_updater(&self.client(), async move {
            let mut session = supervisor.session();
            loop {
                // The updater outlives its session, because it may find the servers for the next
                // session only after this one has ended.
                let client = session.client.without_deadline();
                let _updater = spawn_updater(&session.client, follow_config(client));

                let Some(next) = supervisor.next_session(session.generation).await else { return };
                session = next;
            }
        })
    }
}

fn spawn_updater(
    client: &Client,
    work: impl Future<Output = ()> + Send + 'static,
) -> HostListUpdater {
    HostListUpdater { _task: client.runtime().spawn_owned(work) }
}

/// Looks up a host name with the client's connector, or with the system's resolver if the connector
/// cannot look up names.
async fn resolve(client: Client, name: HostPort) -> io::Result<Vec<SocketAddr>> {
    match client.shared().resolve(&name).await {
        Ok(found) if found.is_empty() => TcpConnector.resolve(&name).await,
        found => found,
    }
}

/// Looks up all host names every `period`, at the same time, and calls `replace` with the new list
/// of servers whenever an address has changed.
async fn follow_names<F>(
    runtime: &Runtime,
    names: &[HostPort],
    period: Duration,
    resolve: impl Fn(HostPort) -> F,
    replace: impl Fn(Vec<HostPort>),
) where
    F: Future<Output = io::Result<Vec<SocketAddr>>>,
{
    // Each name has one lookup in `lookups`, so that a slow name does not delay the others.
    let look_up_after = |index: usize, delay: Duration| {
        let name = names[index].clone();
        let resolve = &resolve;
        async move {
            runtime.sleep(delay).await;
            (index, resolve(name).await)
        }
    };
    let mut lookups: FuturesUnordered<_> =
        (0..names.len()).map(|index| look_up_after(index, Duration::ZERO)).collect();

    let mut addresses = vec![Vec::new(); names.len()];
    let mut is_failing = vec![false; names.len()];
    let mut current_list = Vec::new();
    let mut debounce = pin!(runtime.sleep(Duration::ZERO));
    let mut is_update_pending = false;

    loop {
        tokio::select! {
            biased;
            Some((index, result)) = lookups.next() => {
                log_lookup(&names[index], &result, &mut is_failing[index]);
                update_addresses(&names[index], result.map(Vec::into_iter), &mut addresses[index]);
                lookups.push(look_up_after(index, period));

                // Only the first change starts the timer. Later ones join the same update.
                if !is_update_pending && server_list(names, &addresses) != current_list {
                    is_update_pending = true;
                    debounce.set(runtime.sleep(DEBOUNCE_DELAY));
                }
            }
            () = &mut debounce, if is_update_pending => {
                is_update_pending = false;
                current_list = server_list(names, &addresses);
                replace(current_list.clone());
            }
        }
    }
}

/// Keeps the client's list of servers equal to the ensemble's configuration. Returns when the
/// session has ended and the last configuration that it has read is in use.
async fn follow_config(client: Client) {
    // The retries since the configuration was last read.
    let mut retries: Option<Retries> = None;
    loop {
        match client.retry_idempotent(|| client.get_config_watched()).await {
            Ok((config, _, mut changed)) => {
                retries = None;
                let config = String::from_utf8_lossy(&config);
                let hosts = client_addresses(&config, client.shared().scheme());
                warn_of_members_without_address(&client, &config, &hosts);

                // A newer configuration cancels the switch to this one.
                let mut switch = pin!(switch_when_reachable(&client, hosts));
                tokio::select! {
                    biased;
                    () = &mut switch => {
                        if changed.await.is_err() {
                            return;
                        }
                    }
                    event = &mut changed => {
                        if event.is_err() {
                            // The session has ended, but a supervisor needs the list for the next.
                            switch.await;
                            return;
                        }
                    }
                }
            }
            Err(error) if error.is_session_over() => return,
            Err(error) => {
                // Log this once, until the configuration can be read again.
                if retries.is_none() {
                    tracing::warn!(
                        session_id = %client.session_id(),
                        %error,
                        "cannot read the ensemble's configuration; keeping the old list of \
                         servers, and retrying"
                    );
                }

                let policy = RetryPolicy::exponential(READ_BACKOFF_MIN, READ_BACKOFF_MAX);
                let retries = retries.get_or_insert_with(|| policy.retries());
                // These retries have no limit, so this call does not return an error.
                let _ = retries.pause(&client, ()).await;
            }
        }
    }
}

/// Warns if the client cannot follow some members of `config`, because it would lose the ensemble
/// when they replace the others. `hosts` are the addresses that it can use.
fn warn_of_members_without_address(client: &Client, config: &str, hosts: &[HostPort]) {
    let scheme = client.shared().scheme();
    let members: Vec<_> = config
        .lines()
        .filter(|line| line.starts_with("server.") && client_addresses(line, scheme).is_empty())
        .filter_map(|line| line.split('=').next())
        .collect();
    // A standalone server has no members at all.
    if members.is_empty() {
        return;
    }

    let session_id = client.session_id();
    let members = members.join(",");
    let reason = match scheme {
        Scheme::Tcp => "no client address",
        Scheme::Tls => "no address for TLS, which ZooKeeper 3.9 and earlier never publish",
    };
    if hosts.is_empty() {
        tracing::warn!(
            %session_id,
            members,
            reason,
            "cannot follow the ensemble's configuration; keeping the old list of servers, so \
             change the connect string before you remove them"
        );
    } else {
        tracing::warn!(
            %session_id,
            members,
            reason,
            "cannot use some members of the ensemble's configuration; following only the others"
        );
    }
}

/// Replaces the client's list of servers by `hosts` as soon as one of them can be reached. The
/// members of an ensemble often know each other by addresses that do not work elsewhere
/// (CURATOR-384, CURATOR-392, CURATOR-638).
async fn switch_when_reachable(client: &Client, hosts: Vec<HostPort>) {
    if hosts.is_empty() {
        return;
    }

    if !is_any_reachable(client, &hosts).await {
        let session_id = client.session_id();
        let servers = hosts.iter().map(HostPort::to_string).collect::<Vec<_>>().join(",");
        tracing::warn!(
            %session_id,
            unreachable_servers = servers,
            "cannot reach any server of the ensemble's new configuration; keeping the old list of \
             servers, and retrying"
        );

        // These retries have no limit, so only a reachable server ends the loop.
        let mut retries = RetryPolicy::exponential(PROBE_BACKOFF_MIN, PROBE_BACKOFF_MAX).retries();
        while retries.pause(client, ()).await.is_ok() {
            if is_any_reachable(client, &hosts).await {
                break;
            }
        }
        let message = "using the servers of the ensemble's new configuration";
        tracing::info!(%session_id, servers, "{message}");
    }

    client.replace_hosts(hosts);
}

async fn is_any_reachable(client: &Client, hosts: &[HostPort]) -> bool {
    let probes = Vec::from(hosts).into_iter().map(|host| {
        let probing = probe::probe(Arc::clone(&client.handle.shared), host);
        async move {
            let is_reachable = probing.await.found.is_reachable();
            if is_reachable { Ok(()) } else { Err(()) }
        }
    });
    first_success(probes).await.is_ok()
}

/// Logs the failed lookup of a host name, but only once until a lookup succeeds. `is_failing` says
/// whether the previous lookup of this name has failed, and is updated.
fn log_lookup(name: &HostPort, found: &io::Result<Vec<SocketAddr>>, is_failing: &mut bool) {
    let was_failing = std::mem::replace(is_failing, found.is_err());
    if let Err(error) = found
        && !was_failing
    {
        tracing::warn!(
            server = %name,
            %error,
            "cannot resolve the name of a server; keeping its known addresses, and retrying"
        );
    }
}

/// Replaces the known addresses of a host name by those that a lookup has found. Keeps the known
/// ones if the lookup failed or found none.
fn update_addresses(
    name: &HostPort,
    found: io::Result<impl Iterator<Item = SocketAddr>>,
    known: &mut Vec<HostPort>,
) {
    let Ok(found) = found else { return };
    let mut found = found.map(|address| name.at(address)).peekable();
    if found.peek().is_some() {
        *known = found.collect();
    }
}

/// Returns the list of servers for all host names: the known addresses of each, or the name itself
/// if it has none yet, so that its server is not lost. The list is sorted, so that it can be
/// compared with another. It is empty if no name has an address.
fn server_list(names: &[HostPort], known: &[Vec<HostPort>]) -> Vec<HostPort> {
    if known.iter().all(Vec::is_empty) {
        return Vec::new();
    }

    let mut servers = Vec::new();
    for (name, addresses) in names.iter().zip(known) {
        match addresses.as_slice() {
            [] => servers.push(name.clone()),
            addresses => servers.extend_from_slice(addresses),
        }
    }
    servers.sort_unstable();
    servers.dedup();
    servers
}

/// Returns the servers in a file.
async fn read_hosts_file(client: &Client, path: PathBuf) -> io::Result<Vec<HostPort>> {
    let text =
        client.runtime().read_files(move || crate::io::limited_file::read_text(&path)).await??;
    client.parse_hosts(text.trim()).map_err(io::Error::other)
}

#[cfg(test)]
mod tests {
    use tokio::time::timeout;

    use super::*;

    #[test]
    fn previous_addresses_are_kept_if_a_host_lookup_fails() {
        let names = [HostPort::new("a", 1), HostPort::new("b", 1)];
        let mut known = [vec![], vec![]];
        for (name, known) in names.iter().zip(&mut known) {
            let address = SocketAddr::from(([127, 0, 0, name.host().as_bytes()[0]], 1));
            update_addresses(name, Ok([address].into_iter()), known);
        }
        let both = server_list(&names, &known);
        assert_eq!(both.len(), 2);
        let failed = Err::<std::iter::Empty<_>, _>(io::Error::other("no server replies"));
        update_addresses(&names[0], failed, &mut known[0]);
        update_addresses(&names[1], Ok(std::iter::empty()), &mut known[1]);
        assert_eq!(server_list(&names, &known), both);
    }

    #[tokio::test(start_paused = true)]
    async fn slow_lookup_of_a_host_name_does_not_delay_other_lookups() {
        let names = [HostPort::new("slow", 1), HostPort::new("fast", 1)];
        let resolve = |name: HostPort| async move {
            let (byte, seconds) = if name.host() == "slow" { (1, 5) } else { (2, 0) };
            tokio::time::sleep(Duration::from_secs(seconds)).await; // virtual time
            Ok(vec![SocketAddr::from(([127, 0, 0, byte], 1))])
        };
        let (sender, mut lists) = tokio::sync::mpsc::unbounded_channel();
        let replace = |list: Vec<HostPort>| {
            let hosts: Vec<_> = list.iter().map(|host| host.host().to_owned()).collect();
            sender.send(hosts).unwrap();
        };
        let runtime = Runtime::new(false).unwrap();
        let following = follow_names(&runtime, &names, Duration::from_secs(3600), resolve, replace);
        let seen = async {
            let first = timeout(Duration::from_secs(1), lists.recv()).await.unwrap().unwrap();
            assert_eq!(first, ["127.0.0.2", "slow"]);
            let second = timeout(Duration::from_secs(6), lists.recv()).await.unwrap().unwrap();
            assert_eq!(second, ["127.0.0.1", "127.0.0.2"]);
        };
        tokio::select! {
            () = seen => {}
            () = following => unreachable!("it has no end"),
        }
    }
}
