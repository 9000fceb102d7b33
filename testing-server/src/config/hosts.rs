//! The addresses on which a server listens, as IP addresses or as host names.
//!
//! As in Apache ZooKeeper, a host name is looked up once, when the server starts.

use std::io;
use std::net::{IpAddr, Ipv4Addr, ToSocketAddrs as _};

use super::notes::Note;

/// A function that returns the addresses of a host name.
pub(super) type Lookup = fn(&str) -> io::Result<Vec<IpAddr>>;

/// Asks the operating system for the addresses of a host name.
pub(super) fn look_up(host: &str) -> io::Result<Vec<IpAddr>> {
    let found = (host, 0).to_socket_addrs()?;
    Ok(found.map(|address| address.ip()).collect())
}

/// Finds no host, so that tests and fuzzing do not use the network.
#[cfg(any(test, feature = "fuzzing"))]
pub(super) fn resolve_nothing(_: &str) -> io::Result<Vec<IpAddr>> {
    Err(io::Error::new(io::ErrorKind::NotFound, "unknown host"))
}

/// Returns the address on which to listen, with a note if the choice may surprise.
///
/// # Errors
/// The host has no address.
pub(super) fn listen_address(
    host: &str,
    look_up: Lookup,
) -> Result<(IpAddr, Option<Note>), String> {
    const LOOPBACK: IpAddr = IpAddr::V4(Ipv4Addr::LOCALHOST);

    let local_only = "only clients on this machine can connect";
    if host.is_empty() {
        let why = format!("an empty address stands for {LOOPBACK}, so {local_only}");
        return Ok((LOOPBACK, Some(Note::remark(why))));
    }

    let bare = host.trim_matches(['[', ']']);
    if let Ok(address) = bare.parse() {
        return Ok((address, None));
    }
    if bare.eq_ignore_ascii_case("localhost") {
        return Ok((LOOPBACK, None));
    }

    let not_found = |why: &dyn std::fmt::Display| {
        format!("cannot find this host: {why}; check the name and DNS, or write an IP address")
    };
    let found = look_up(bare).map_err(|error| not_found(&error))?;
    // Java prefers IPv4 addresses too.
    let first = found.iter().find(|address| address.is_ipv4()).or_else(|| found.first());
    let address = *first.ok_or_else(|| not_found(&"no address is known"))?;

    let has_others = found.iter().any(|other| *other != address);
    let note = match (address.is_loopback(), has_others) {
        (true, _) => Some(format!("the address of this host is {address}, so {local_only}")),
        (false, true) => Some(format!("this host has several addresses; only {address} is used")),
        (false, false) => None,
    };
    Ok((address, note.map(Note::remark)))
}

#[cfg(test)]
mod tests {
    use super::*;

    fn hosts(host: &str) -> io::Result<Vec<IpAddr>> {
        let text = match host {
            "zk1" => "10.0.0.5",
            "both" => "fe80::7 10.0.0.6",
            "debian" => "127.0.1.1",
            "six" => "fe80::7",
            "empty" => "",
            _ => return resolve_nothing(host),
        };
        Ok(text.split_whitespace().map(|address| address.parse().unwrap()).collect())
    }

    #[test]
    fn server_listens_on_the_first_ipv4_address_of_a_host_name() {
        for (host, address, note) in [
            ("10.0.0.9", "10.0.0.9", ""),
            ("[::1]", "::1", ""),
            ("localhost", "127.0.0.1", ""),
            ("zk1", "10.0.0.5", ""),
            ("six", "fe80::7", ""),
            ("both", "10.0.0.6", "this host has several addresses; only 10.0.0.6 is used"),
            ("debian", "127.0.1.1", "the address of this host is 127.0.1.1, so only clients on"),
            ("", "127.0.0.1", "an empty address stands for 127.0.0.1, so only clients on this"),
        ] {
            let (found, noted) = listen_address(host, hosts).unwrap();
            assert_eq!(found, address.parse::<IpAddr>().unwrap(), "{host}");
            let noted = noted.map(|note| note.to_string()).unwrap_or_default();
            assert!(noted.starts_with(note) && noted.is_empty() == note.is_empty(), "{noted}");
        }
        for (host, why) in [("empty", "no address is known"), ("zk2", "unknown host")] {
            let error = listen_address(host, hosts).unwrap_err();
            assert!(error.starts_with(&format!("cannot find this host: {why}; ")), "{error}");
        }
    }
}
