//! Three of Apache's servers with their sample timing, which reach each other only through relays.

use std::fmt::Write;

use tokio::sync::Semaphore;
use znode::Client;
use znode_tests::support::reserved_port;

use super::relay::{Link, Port, Relay};
use crate::mixed::FIXED;
use crate::processes::{Ensemble, Kind, UNSYNCED, soon, until};
use crate::words;

pub(super) const SERVERS: [usize; 3] = [1, 2, 3];

/// Java needs much processor time to start, so only this many ensembles start at once.
const STARTS_MAX: u32 = 2;
static STARTS: Semaphore = Semaphore::const_new(STARTS_MAX as usize);

/// An ensemble, and the links between its servers.
pub(super) struct Network {
    pub(super) ensemble: Ensemble,
    routes: Vec<Route>,
}

/// The way from one server to another one.
struct Route {
    from: usize,
    to: usize,
    quorum: Relay,
    election: Relay,
}

impl Network {
    /// Starts the servers, and waits until they serve.
    pub(super) async fn start() -> Self {
        let _start = STARTS.acquire().await.unwrap();

        // With reconfiguration, all servers would adopt the addresses that their leader knows.
        let lines = ["tickTime=2000", "initLimit=10", "syncLimit=5", FIXED, UNSYNCED];
        let mut ensemble = Ensemble::prepare(&[Kind::Apache; 3], 0, &lines);
        // The script's ports are only free at the moment, so two ensembles could get the same one.
        let ports = SERVERS.map(|_| [(); 3].map(|()| reserved_port()));

        let mut routes = Vec::new();
        for from in SERVERS {
            let mut members = String::new();
            for (to, [mut quorum, mut election, client]) in SERVERS.into_iter().zip(ports) {
                if to != from {
                    let route = Route {
                        from,
                        to,
                        quorum: Relay::start(Port::Quorum, quorum).await,
                        election: Relay::start(Port::Election, election).await,
                    };
                    (quorum, election) = (route.quorum.port, route.election.port);
                    routes.push(route);
                }
                writeln!(members, "server.{to}=127.0.0.1:{quorum}:{election};127.0.0.1:{client}")
                    .unwrap();
            }

            let member = ensemble.member(from);
            member.address = format!("127.0.0.1:{}", ports[from - 1][2]);
            member.rewrite(|config| config.replace("\nserver.", "\n#server.") + &members);
            member.start();
        }

        ensemble.all_serve().await;
        Self { ensemble, routes }
    }

    /// Waits until no ensemble is starting.
    pub(super) async fn until_all_have_started() {
        drop(STARTS.acquire_many(STARTS_MAX).await.unwrap());
    }

    /// Returns whether another server than this one leads.
    pub(super) async fn has_replaced(&self, leader: usize) -> bool {
        for server in SERVERS.into_iter().filter(|server| *server != leader) {
            let mode = words::mode(&self.ensemble.members[server - 1].address).await;
            if mode.as_deref() == Some("leader") {
                return true;
            }
        }
        false
    }

    /// Waits until a leader has two followers, and returns its number.
    pub(super) async fn settled_leader(&self) -> usize {
        until(async || {
            let mut modes = Vec::new();
            for member in &self.ensemble.members {
                modes.push(words::mode(&member.address).await?);
            }
            let leader = modes.iter().position(|mode| mode == "leader")?;
            let address = &self.ensemble.members[leader].address;
            let followers = words::figure(address, "zk_synced_followers").await?;
            let is_only_leader = modes.iter().filter(|mode| *mode == "leader").count() == 1;
            (is_only_leader && followers == 2).then_some(leader + 1)
        })
        .await
    }

    /// Separates a server from the other two. Their connections to its port for followers get the
    /// state `followers`, and all other links go silent.
    pub(super) fn isolate(&self, server: usize, followers: Link) {
        for route in self.routes.iter().filter(|route| route.from == server || route.to == server) {
            route.quorum.set(if route.to == server { followers } else { Link::Silent });
            route.election.set(Link::Silent);
        }
    }

    pub(super) fn heal(&self) {
        for route in &self.routes {
            route.quorum.set(Link::Open);
            route.election.set(Link::Open);
        }
    }

    /// Returns the connect string of these servers.
    pub(super) fn hosts(&self, servers: impl IntoIterator<Item = usize>) -> String {
        let addresses = servers.into_iter().map(|n| &*self.ensemble.members[n - 1].address);
        addresses.collect::<Vec<_>>().join(",")
    }

    /// Returns `count` clients for each server, which are connected to it and know all servers.
    pub(super) async fn clients_of_each_server(&self, count: usize) -> [Vec<Client>; 3] {
        // A client that learned of the other servers later would probably move to one of them. So
        // each client knows all from the start, and chooses its server itself.
        let mut clients = [const { Vec::new() }; 3];
        soon(async {
            while clients.iter().any(|clients| clients.len() < count) {
                let client = Client::connect(&self.hosts(SERVERS)).await.unwrap();
                // A session's id begins with the number of the server that has created it.
                let server = usize::from(client.session_id().0.to_be_bytes()[0]);
                if clients[server - 1].len() < count {
                    clients[server - 1].push(client);
                }
            }
        })
        .await;
        clients
    }
}
