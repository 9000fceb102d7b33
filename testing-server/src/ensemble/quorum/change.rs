//! Computes a new configuration of an ensemble from the current one and a client's request. The
//! request either adds and removes single servers, or lists all members of the new configuration.

use std::collections::{BTreeMap, BTreeSet};
use std::net::IpAddr;

use znode::__private::proto::Zxid;
use znode::__private::proto::requests::ReconfigRequest;

use super::member::{Member, Role};
use super::text::{InvalidConfig, number, parse};
use super::{QuorumConfig, Sid};

impl QuorumConfig {
    /// Returns the configuration that results from a request. `version` is the zxid of the
    /// transaction that changes the configuration, and becomes the version of the result. If
    /// `standalone_enabled` is set, the result must have at least two voters.
    ///
    /// # Errors
    /// The reason why the request is invalid. Errors are checked in the same order as in Apache's
    /// server. The client gets the [`code`](InvalidConfig::code) of the error.
    pub(crate) fn changed(
        &self,
        request: &ReconfigRequest<'_>,
        version: Zxid,
        standalone_enabled: bool,
    ) -> Result<Self, InvalidConfig> {
        let next = match request.new_members.as_deref() {
            Some(members) => Self::of_request(members, standalone_enabled),
            None => self.incremented(request.joining.as_deref(), request.leaving.as_deref()),
        };
        let next = Self { version, ..next? };
        next.check_readable()?;

        let voters_min = if standalone_enabled { 2 } else { 1 };
        let voters = next.voters().count();
        if voters < voters_min {
            return Err(InvalidConfig::rule(format!(
                "too few voting servers in the new configuration: {voters}; at least {voters_min} \
                 are required"
            )));
        }
        Ok(next)
    }

    /// Parses a complete list of members. They are separated by commas or line ends.
    fn of_request(members: &str, standalone_enabled: bool) -> Result<Self, InvalidConfig> {
        let next = parse(&members.replace(',', "\n"))?;
        let voters = next.voters().count();
        let observers = next.members.len() - voters;

        // Apache's parser also refuses such a file, with its own error.
        if voters == 0 && !standalone_enabled {
            return Err(InvalidConfig::Voters("at least 1 member must be a participant"));
        }
        if observers > 0 && (voters == 0 || voters == 1 && standalone_enabled) {
            return Err(InvalidConfig::Voters("observers require at least 2 participants"));
        }
        Ok(next)
    }

    /// Removes the servers in `leaving`, then adds or changes the servers in `joining`.
    fn incremented(
        &self,
        joining: Option<&str>,
        leaving: Option<&str>,
    ) -> Result<Self, InvalidConfig> {
        if !self.is_majority() {
            let why = "the ensemble has group.N lines, so members cannot join or leave one by \
                       one; send the list of all members";
            return Err(InvalidConfig::rule(why));
        }

        let mut next = self.clone();
        for leaver in items(leaving) {
            let Ok(sid) = leaver.parse() else {
                let why = format!("leaving member {leaver:?}: must be the number of a server");
                return Err(InvalidConfig::number(why));
            };
            next.members.remove(&Sid(sid));
        }

        let mut addresses = AddressIndex::default();
        for (sid, member) in &next.members {
            addresses.add(*sid, member);
        }

        for joiner in items(joining) {
            let (sid, member) = parse_joiner(joiner)?;
            // A member that is changed may keep its own addresses.
            if let Some(before) = next.members.remove(&sid) {
                addresses.remove(sid, &before);
            }
            if let Some((other, (host, port))) = addresses.conflict(&member) {
                let why = format!("{joiner}: {other} already uses {host}:{port}");
                return Err(InvalidConfig::rule(why));
            }

            addresses.add(sid, &member);
            next.members.insert(sid, member);
        }
        Ok(next)
    }

    /// Returns a request that adds the server `sid`, or changes it if it is already a member.
    pub(crate) fn joining(sid: Sid, member: &Member) -> ReconfigRequest<'static> {
        ReconfigRequest {
            joining: Some(format!("{sid}={member}").into()),
            leaving: None,
            new_members: None,
            current_config_id: -1,
        }
    }

    /// Returns a request that removes the server `sid`.
    pub(crate) fn leaving(sid: Sid) -> ReconfigRequest<'static> {
        ReconfigRequest {
            joining: None,
            leaving: Some(sid.0.to_string().into()),
            new_members: None,
            current_config_id: -1,
        }
    }
}

/// Parses one item of the list of joining servers: `server.N=…`.
fn parse_joiner(joiner: &str) -> Result<(Sid, Member), InvalidConfig> {
    let invalid = |why: &str| InvalidConfig::rule(format!("{joiner}: {why}"));
    let parts: Vec<&str> = joiner.split('=').map(str::trim).collect();
    let (key, value) = match parts[..] {
        [key, value] if !key.is_empty() && !value.is_empty() => (key, value),
        _ => return Err(invalid("must be server.N=host:port:port[:role];port")),
    };

    // Apache's server also reads only what follows the last dot.
    let Ok(sid) = number(key.rsplit('.').next().unwrap_or(key)) else {
        let why = "must begin with server.N, where N is a number";
        return Err(InvalidConfig::number(format!("{joiner}: {why}")));
    };

    let member = value.parse::<Member>().map_err(|error| invalid(&error.to_string()))?;
    if member.client.is_none() {
        return Err(invalid("must end with a client port, such as ;2181"));
    }
    Ok((Sid(sid), member))
}

/// Returns the items of a comma-separated list. Empty items are omitted.
fn items(list: Option<&str>) -> impl Iterator<Item = &str> {
    let list = list.unwrap_or_default().split(',').map(str::trim);
    list.filter(|item| !item.is_empty())
}

/// The addresses at which servers listen, and the servers at each of them. With this index, the
/// time to check a request grows with its length, not with the square of its length.
#[derive(Debug, Default)]
struct AddressIndex(BTreeMap<(String, u16), BTreeSet<Sid>>);

impl AddressIndex {
    fn add(&mut self, sid: Sid, member: &Member) {
        for (host, port) in member.listening_addresses() {
            self.0.entry((host.to_owned(), port)).or_default().insert(sid);
        }
    }

    fn remove(&mut self, sid: Sid, member: &Member) {
        for (host, port) in member.listening_addresses() {
            if let Some(sids) = self.0.get_mut(&(host.to_owned(), port)) {
                sids.remove(&sid);
            }
        }
    }

    /// Returns a server that listens at an address of `member`, and this address.
    fn conflict<'a>(&self, member: &'a Member) -> Option<(Sid, (&'a str, u16))> {
        member.listening_addresses().find_map(|(host, port)| {
            let sids = self.0.get(&(host.to_owned(), port))?;
            Some((*sids.first()?, (host, port)))
        })
    }
}

impl Member {
    /// Returns all addresses at which this server listens, except loopback and wildcard addresses,
    /// since each machine has its own.
    fn listening_addresses(&self) -> impl Iterator<Item = (&str, u16)> {
        let peers = self
            .addresses
            .iter()
            .flat_map(|at| [(&*at.host, at.quorum_port), (&*at.host, at.election_port)]);
        let clients = self.client.iter().chain(&self.secure_client);
        let clients = clients.map(|(host, port)| (&**host, *port));
        peers.chain(clients).filter(|(host, _)| !is_loopback_or_wildcard(host))
    }

    /// Returns this member with another role.
    pub(crate) fn with_role(&self, role: Role) -> Self {
        Self { role, ..self.clone() }
    }
}

fn is_loopback_or_wildcard(host: &str) -> bool {
    let address = host.parse::<IpAddr>();
    let special = |address: IpAddr| address.is_loopback() || address.is_unspecified();
    host == "localhost" || address.is_ok_and(special)
}

#[cfg(test)]
mod tests {
    use znode::__private::proto::ErrorCode;

    use super::super::text::print;
    use super::*;

    const THREE: &str = "server.1=a:1:2:participant;0.0.0.0:9\n\
                         server.2=b:1:2:participant;0.0.0.0:9\n\
                         server.3=c:1:2:participant;0.0.0.0:9\nversion=7";

    fn request(joining: &str, leaving: &str) -> ReconfigRequest<'static> {
        ReconfigRequest {
            joining: Some(joining.to_owned().into()),
            leaving: Some(leaving.to_owned().into()),
            new_members: None,
            current_config_id: -1,
        }
    }

    fn anew(members: &str) -> ReconfigRequest<'static> {
        let new_members = Some(members.to_owned().into());
        ReconfigRequest { joining: None, leaving: None, new_members, current_config_id: -1 }
    }

    fn made(request: &ReconfigRequest<'_>, standalone_enabled: bool) -> Result<String, ErrorCode> {
        let three = parse(THREE).unwrap();
        let changed = three.changed(request, Zxid(0x10), standalone_enabled);
        changed.map(|config| print(&config)).map_err(|error| error.code())
    }

    #[test]
    fn removed_server_can_be_added_by_the_same_request() {
        let both = made(&request("server.4=d:1:2;9, server.2 = b:5:6:observer;9", "3,"), true);
        assert_eq!(
            both.unwrap(),
            "server.1=a:1:2:participant;0.0.0.0:9\nserver.2=b:5:6:observer;0.0.0.0:9\n\
             server.4=d:1:2:participant;0.0.0.0:9\nversion=10"
        );
        // A request can remove a server and add it again, and the address of a removed server can
        // be reused.
        let again = made(&request("server.3=c:1:2;8,4=b:1:2;9", "3,2"), true).unwrap();
        assert!(again.contains("server.3=c:1:2:participant;0.0.0.0:8\n"), "{again}");
        assert!(again.contains("server.4=b:1:2:"), "{again}");
    }

    #[test]
    fn joining_server_needs_complete_and_unused_addresses() {
        for (joining, error) in [
            ("server.4=d:1:2", ErrorCode::BadArguments),
            ("server.4=d:1;9", ErrorCode::BadArguments),
            ("server.4", ErrorCode::BadArguments),
            ("server.4=d:1:2=x;9", ErrorCode::BadArguments),
            ("server.x=d:1:2;9", ErrorCode::MarshallingError),
            ("server.-4=d:1:2;9", ErrorCode::MarshallingError),
            ("server.4=a:1:3;9", ErrorCode::BadArguments),
            ("server.4=d:1:2;b:2", ErrorCode::BadArguments),
        ] {
            assert_eq!(made(&request(joining, ""), true), Err(error), "{joining}");
        }
        assert_eq!(made(&request("", "three"), true), Err(ErrorCode::MarshallingError));
        // A server may change its own address, and loopback addresses never conflict.
        assert!(made(&request("server.1=a:1:3;9", ""), true).is_ok());
        let local = parse("server.1=127.0.0.1:1:2;9\nserver.2=localhost:3:4;9").unwrap();
        let near = request("server.3=127.0.0.1:1:2;9", "");
        assert!(local.changed(&near, Zxid(1), true).is_ok());
    }

    /// All clients wait while the leader checks such a request. If each address were compared with
    /// all others, this would take minutes.
    #[test]
    fn new_server_cannot_use_one_of_many_addresses_of_another_server() {
        let member = |sid: i64, hosts: std::ops::Range<u32>| {
            let addresses: Vec<String> = hosts.map(|host| format!("h{host}:1:2")).collect();
            format!("server.{sid}={};9", addresses.join("|"))
        };
        let joining = format!("{},{}", member(4, 50_000..100_000), member(5, 0..50_001));
        let three = parse(THREE).unwrap();
        let error = three.changed(&request(&joining, ""), Zxid(0x10), true).unwrap_err();
        assert!(error.to_string().ends_with(": server.4 already uses h50000:1"));
    }

    #[test]
    fn configuration_that_other_servers_cannot_parse_is_refused() {
        for joining in ["server.4=[[d]:1:2;9", "server.4=d:1:2;9;10", "server.4=d:1:2;;10"] {
            let refused = made(&request(joining, ""), true);
            assert_eq!(refused, Err(ErrorCode::BadArguments), "{joining}");
            let anew = anew(&format!("server.1=a:1:2,server.2=b:1:2,{joining}"));
            assert_eq!(made(&anew, true), Err(ErrorCode::BadArguments), "{joining}");
        }
        let many = |count: u32| {
            let members = (1..=count).map(|sid| format!("server.{sid}=h{sid}:1:2"));
            made(&anew(&members.collect::<Vec<_>>().join(",")), true)
        };
        assert!(many(10_000).is_ok());
        assert_eq!(many(20_000), Err(ErrorCode::BadArguments));
        let grouped = |of: &str| anew(&format!("server.1=a:1:2,server.2=b:1:2,group.1=1:2:{of}"));
        assert_eq!(made(&grouped("3"), true), Err(ErrorCode::BadArguments));
        assert!(made(&grouped("3,weight.3=1"), true).is_ok());
    }

    #[test]
    fn reconfiguration_that_leaves_too_few_voters_is_refused() {
        assert_eq!(made(&request("", "1,2"), true), Err(ErrorCode::BadArguments));
        assert!(made(&request("", "1,2"), false).is_ok());
        assert_eq!(made(&request("", "1,2,3"), false), Err(ErrorCode::BadArguments));
        assert_eq!(made(&anew("server.1=a:1:2;9"), true), Err(ErrorCode::BadArguments));
        assert!(made(&anew("server.1=a:1:2;9"), false).is_ok());
        let observers = anew("server.1=a:1:2:observer;9");
        assert_eq!(made(&observers, false), Err(ErrorCode::MarshallingError));
        assert_eq!(made(&observers, true), Err(ErrorCode::MarshallingError));
        assert_eq!(made(&anew(""), true), Err(ErrorCode::BadArguments));
    }

    #[test]
    fn reconfiguration_can_replace_all_members_and_groups() {
        let groups = "server.1=a:1:2,server.2=b:1:2,group.1=1:2,version=zz";
        assert_eq!(made(&anew(groups), true), Err(ErrorCode::MarshallingError));
        let groups = "server.1=a:1:2,server.2=b:1:2\ngroup.1=1:2,version=99";
        let made_of = made(&anew(groups), true).unwrap();
        assert!(made_of.ends_with("group.1=1:2\nversion=10"), "{made_of}");
        let alien = "server.1=a:1:2,server.2=b:1:2,tickTime=3";
        assert_eq!(made(&anew(alien), true), Err(ErrorCode::BadArguments));
        // With groups, single servers cannot be added or removed.
        let grouped = parse("server.1=a:1:2\nserver.2=b:1:2\ngroup.1=1:2").unwrap();
        let refused = grouped.changed(&request("server.3=c:1:2;9", ""), Zxid(1), true);
        assert_eq!(refused.unwrap_err().code(), ErrorCode::BadArguments);
    }
}
