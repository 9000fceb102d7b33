//! Information about the ensemble for operators.

use std::fmt::Write as _;

#[cfg(feature = "admin")]
use super::commands::entry;
#[cfg(feature = "admin")]
use super::json::{Json, Map};
use crate::core::ServerCore;
#[cfg(feature = "admin")]
use crate::core::settings::Settings;
use crate::ensemble::peer::PeerState;
use crate::ensemble::peer::status::ProposalSizes;
#[cfg(feature = "admin")]
use crate::ensemble::peer::{QuorumPeer, Role};
use crate::ensemble::quorum::member::MemberAddress;
#[cfg(feature = "admin")]
use crate::ensemble::quorum::member::{Bracketed, Member};

/// The error that a standalone server returns for the command `leader`, with the text of Apache's
/// server.
#[cfg(feature = "admin")]
const NOT_IN_AN_ENSEMBLE: &str = "server is not initialized";

impl ServerCore {
    /// Returns the number of this server in its ensemble, or zero for a standalone server.
    pub(super) fn my_id(&self) -> i64 {
        self.peer.as_deref().map_or(0, |peer| peer.state.me.0)
    }

    /// Returns the sizes of the transactions that this server has proposed, if it is the leader.
    pub(super) fn proposal_sizes(&self) -> Option<ProposalSizes> {
        self.peer.as_ref()?.proposal_sizes()
    }

    /// Returns the part of the `conf` reply that describes the ensemble.
    pub(super) fn ensemble_configuration(&self) -> String {
        let Some(peer) = self.peer.as_deref() else { return String::new() };
        let PeerState { settings, quorums, addresses, .. } = &peer.state;
        let ticks = |time: std::time::Duration| {
            time.as_millis().checked_div(settings.tick.as_millis()).unwrap_or(0)
        };
        let ports = |port: fn(&MemberAddress) -> u16| {
            let ports: Vec<String> = addresses.iter().map(|at| port(at).to_string()).collect();
            ports.join("|")
        };

        let mut text = String::new();
        // Writing to a string cannot fail.
        let _ = write!(
            text,
            "initLimit={}\nsyncLimit={}\nelectionAlg=3\nelectionPort={}\nquorumPort={}\n\
             peerType={}\nmembership: \n{}",
            ticks(settings.init_limit),
            ticks(settings.sync_limit),
            ports(|at| at.election_port),
            ports(|at| at.quorum_port),
            i32::from(quorums.committed.is_observer(peer.state.me)),
            quorums.printed(),
        );
        text
    }

    /// Returns the voters of the ensemble and their addresses.
    #[cfg(feature = "admin")]
    pub(crate) fn voting_view(&self) -> Map {
        let config = self.peer.as_deref().map(|peer| &peer.state.quorums.committed);
        let members = config.into_iter().flat_map(|config| &config.members);
        let voters = members.filter(|(_, member)| member.votes());
        let voters = voters.map(|(sid, member)| (sid.0.to_string(), Json::Map(view(member))));
        vec![("current_config".to_owned(), Json::Map(voters.collect()))]
    }
}

#[cfg(feature = "admin")]
impl ServerCore {
    /// Returns the state of this server as a member of an ensemble, if it has a leader and serves
    /// clients.
    fn serving_member(&self) -> Option<&QuorumPeer> {
        self.peer.as_deref().filter(|peer| peer.is_serving())
    }

    /// Returns the entries in the reply to the command `leader`.
    pub(super) fn leader_entries(&self) -> Map {
        let Some(peer) = self.serving_member() else {
            return vec![entry("error", Json::text(NOT_IN_AN_ENSEMBLE))];
        };
        let (leader, addresses) = match &peer.role {
            Role::Learning(learner) => {
                let member = peer.state.quorums.member(learner.leader);
                let addresses = member.map(|member| member.addresses.as_slice());
                (learner.leader, addresses.unwrap_or_default())
            }
            Role::Leading(_) | Role::Looking => (peer.state.me, peer.state.addresses.as_slice()),
        };
        vec![
            entry("is_leader", Json::Flag(leader == peer.state.me)),
            entry("leader_id", Json::whole(leader.0)),
            entry("leader_ip", Json::text(hosts(addresses).join("|"))),
        ]
    }

    /// Returns the entries in the reply to the command `observers`. The leader knows only the
    /// numbers of its observers. Apache's leader also counts their packets.
    pub(super) fn observer_entries(&self) -> Map {
        let observers: Vec<Json> = match self.peer.as_deref().map(|peer| &peer.role) {
            Some(Role::Leading(leader)) => {
                let observers = leader.serving().filter(|(_, is_observer)| *is_observer);
                let entries = observers.map(|(sid, _)| vec![entry("sid", Json::whole(sid.0))]);
                entries.map(Json::Map).collect()
            }
            _ => Vec::new(),
        };
        vec![
            entry("synced_observers", Json::whole(observers.len())),
            entry("observers", Json::List(observers)),
        ]
    }

    /// Returns the entries in the reply to the command `zabstate`.
    pub(super) fn zab_entries(&self) -> Map {
        let Some(peer) = self.serving_member() else {
            return vec![entry("voting", Json::Flag(false)), entry("zabstate", Json::text(""))];
        };
        let PeerState { me, addresses, quorums, .. } = &peer.state;
        let client = client_address(quorums.committed.client_address(*me), &self.replica.settings);
        let zxid = self.replica.last_processed;
        vec![
            entry("myid", Json::whole(me.0)),
            entry("is_leader", Json::Flag(matches!(peer.role, Role::Leading(_)))),
            entry("quorum_address", Json::Map(address_sets(addresses, |at| at.quorum_port))),
            entry("election_address", Json::Map(address_sets(addresses, |at| at.election_port))),
            entry("client_address", client),
            entry("voting", Json::Flag(quorums.committed.is_voter(*me))),
            entry("last_zxid", Json::text(zxid.to_string())),
            entry("zab_epoch", Json::whole(zxid.epoch())),
            entry("zab_counter", Json::whole(zxid.counter())),
            // A server that serves clients is always in this phase.
            entry("zabstate", Json::text("broadcast")),
        ]
    }
}

#[cfg(feature = "admin")]
fn host_and_port(host: &str, port: u16) -> String {
    format!("{}:{port}", Bracketed(host))
}

/// Returns the places at which these addresses have this port.
#[cfg(feature = "admin")]
fn address_list(addresses: &[MemberAddress], port: fn(&MemberAddress) -> u16) -> Json {
    Json::List(addresses.iter().map(|at| Json::Text(host_and_port(&at.host, port(at)))).collect())
}

/// Returns the hosts of these addresses, each of them once.
#[cfg(feature = "admin")]
fn hosts(addresses: &[MemberAddress]) -> Vec<&str> {
    distinct(addresses.iter().map(|at| &*at.host))
}

/// Returns the values in the same order, but each of them only once.
#[cfg(feature = "admin")]
fn distinct<T: PartialEq>(values: impl Iterator<Item = T>) -> Vec<T> {
    values.fold(Vec::new(), |mut found, value| {
        if !found.contains(&value) {
            found.push(value);
        }
        found
    })
}

/// Returns the address for clients in the reply to `zabstate`. It comes from the server's line in
/// the configuration of the ensemble, or else from `clientPort` and `clientPortAddress`.
#[cfg(feature = "admin")]
fn client_address(line: Option<&(String, u16)>, settings: &Settings) -> Json {
    match (line, settings.client_port) {
        (Some((host, port)), _) => Json::Text(host_and_port(host, *port)),
        (None, 0) => Json::Null,
        (None, port) => {
            let host = settings.client_host.as_deref().unwrap_or("0.0.0.0");
            Json::Text(host_and_port(host, port))
        }
    }
}

/// Returns the addresses of a server in the form of the reply to `zabstate`. Apache's server also
/// says which of them it can reach.
#[cfg(feature = "admin")]
fn address_sets(addresses: &[MemberAddress], port: fn(&MemberAddress) -> u16) -> Map {
    let hosts = hosts(addresses).into_iter().map(Json::text);
    let ports = distinct(addresses.iter().map(port)).into_iter().map(Json::whole);
    vec![
        entry("all_addresses", address_list(addresses, port)),
        entry("all_host_strings", Json::List(hosts.collect())),
        entry("all_ports", Json::List(ports.collect())),
    ]
}

#[cfg(feature = "admin")]
fn view(member: &Member) -> Map {
    let client = member.client.as_ref().map(|(host, port)| host_and_port(host, *port));
    vec![
        entry("serverAddresses", address_list(&member.addresses, |at| at.quorum_port)),
        entry("electionAddresses", address_list(&member.addresses, |at| at.election_port)),
        entry("clientAddress", Json::Text(client.unwrap_or_default())),
        entry("learnerType", Json::Text(member.role.to_string())),
    ]
}

#[cfg(test)]
#[cfg(feature = "admin")]
mod tests {
    use super::*;

    #[test]
    fn equal_hosts_and_ports_of_a_server_are_listed_once() {
        let at = |host: &str, quorum_port| {
            let host = host.to_owned();
            MemberAddress { host, quorum_port, election_port: 3888 }
        };
        let addresses = [at("a", 2888), at("b", 2888), at("a", 2889)];
        let sets = Json::Map(address_sets(&addresses, |at| at.quorum_port)).print();
        for expected in [
            r#""all_addresses" : [ "a:2888", "b:2888", "a:2889" ]"#,
            r#""all_host_strings" : [ "a", "b" ]"#,
            r#""all_ports" : [ 2888, 2889 ]"#,
        ] {
            assert!(sets.contains(expected), "{expected}: {sets}");
        }
    }

    #[test]
    fn client_address_comes_from_the_line_of_the_server_or_from_client_port() {
        let line = ("zk1".to_owned(), 2182);
        let mut settings = Settings { client_port: 2181, client_host: None, ..Settings::fixed() };
        assert_eq!(client_address(Some(&line), &settings), Json::text("zk1:2182"));
        assert_eq!(client_address(None, &settings), Json::text("0.0.0.0:2181"));
        settings.client_host = Some("::1".to_owned());
        assert_eq!(client_address(None, &settings), Json::text("[::1]:2181"));
        settings.client_port = 0;
        assert_eq!(client_address(None, &settings), Json::Null);
    }
}
