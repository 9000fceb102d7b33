//! Reads the servers that clients can reach from the ensemble's own configuration.

use crate::hosts::connect_string::{HostPort, Scheme, parse_host};

/// Returns the client addresses in an ensemble's configuration, in order. `config` has one line for
/// each server: `server.N=host:port:port[:role][;[client-host:]client-port[…]]`.
///
/// A client host such as `0.0.0.0` means all interfaces of the server. In this case, the function
/// returns the host name that the servers use among each other. For [`Scheme::Tls`], it returns the
/// second client address, which is the secure one. It skips servers without the wanted address, and
/// lines that name no server.
pub(crate) fn client_addresses(config: &str, scheme: Scheme) -> Vec<HostPort> {
    config.lines().filter_map(|line| client_address(line.trim(), scheme)).collect()
}

/// Returns the client address in one line of the configuration, if it has one.
fn client_address(line: &str, scheme: Scheme) -> Option<HostPort> {
    let (key, value) = line.split_once('=')?;
    let server_id = key.trim().strip_prefix("server.")?;
    if server_id.parse::<i64>().is_err() {
        return None;
    }

    let (quorum_part, client_part) = value.trim().split_once(';')?;
    let mut client_entries = client_part.split(';');
    let client_entry = match scheme {
        Scheme::Tcp => client_entries.next()?.trim(),
        Scheme::Tls => client_entries.nth(1)?.trim(),
    };

    // Several addresses of one member are separated by bars; the first one is enough.
    let quorum_address = quorum_part.split('|').next()?;
    let quorum_host = quorum_host(quorum_address)?;

    let is_port_only = client_entry.bytes().all(|byte| byte.is_ascii_digit());
    let address = if is_port_only {
        HostPort::new(quorum_host, client_entry.parse().ok()?)
    } else {
        parse_host(client_entry).ok()?
    };

    // A wildcard address does not say where a client can reach the server.
    let address = match address.host() {
        "0.0.0.0" | "::" | "0:0:0:0:0:0:0:0" => HostPort::new(quorum_host, address.port()),
        _ => address,
    };
    Some(address.with_scheme(scheme))
}

/// Returns the host in `host:port:port[:role]`, the address that the servers use among each other.
fn quorum_host(quorum: &str) -> Option<&str> {
    match quorum.trim().strip_prefix('[') {
        Some(bracketed) => bracketed.split_once(']').map(|(host, _)| host),
        None => quorum.trim().split(':').next().filter(|host| !host.is_empty()),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn client_address_of_each_server_is_read_from_the_configuration() {
        let config = "server.1=zk1:2888:3888:participant;0.0.0.0:2181\n\
             server.2=zk2:2888:3888:observer;2182\n\
             server.3=[fe80::3]:2888:3888:participant;[::]:2183\n\
             server.4=zk4:2888:3888:participant;client4:2184;secure4:2281\n\
             server.5=zk5a:2888:3888|zk5b:2889:3889:participant;2185\n\
             server.6=zk6:2888:3888:participant\n\
             version=100000000\n";
        let hosts = |scheme| {
            client_addresses(config, scheme).iter().map(ToString::to_string).collect::<Vec<_>>()
        };
        let plain = ["zk1:2181", "zk2:2182", "[fe80::3]:2183", "client4:2184", "zk5a:2185"];
        assert_eq!(hosts(Scheme::Tcp), plain);
        assert_eq!(hosts(Scheme::Tls), ["tls://secure4:2281"]);
    }

    #[test]
    fn server_id_can_be_any_long_of_java() {
        for id in [0, 255, 1 << 32, i64::MAX, -2] {
            let config = format!("server.{id}=zk:2888:3888:participant;2181");
            assert_eq!(client_addresses(&config, Scheme::Tcp), [HostPort::new("zk", 2181)], "{id}");
        }
    }

    #[test]
    fn invalid_server_lines_are_ignored() {
        for config in ["", "server.x=a:1:2;3", "server.1=;2181", "server.1=a:1:2;b:c", "=;"] {
            assert_eq!(client_addresses(config, Scheme::Tcp), []);
        }
    }
}
