//! The `server.N` line of this server, compared with the other lines about it.

use std::net::{IpAddr, Ipv4Addr};

use super::{RawSettings, hosts};
use crate::ensemble::quorum::member::Member;

impl RawSettings {
    /// Compares the line of this server, whose key is `server.N`, with the other settings, and
    /// takes the address for clients from it.
    ///
    /// # Errors
    /// Another setting contradicts the line.
    pub(super) fn resolve_member(
        &mut self,
        key: &str,
        me: &Member,
        notes: &mut Vec<String>,
    ) -> Result<(), String> {
        if let Some(role) = self.peer_type.filter(|role| *role != me.role) {
            let own_role = me.role;
            notes.push(format!(
                "{key}: this line sets the role {own_role}, so peerType={role} has no effect"
            ));
        }

        if let Some((host, port)) = &me.secure_client
            && self.security.secure_port != Some(*port)
        {
            let has_plain_port = me.client.is_some() || self.client_port.is_some();
            if !has_plain_port && self.security.secure_port.is_none() {
                return Err(format!(
                    "{key}: the only port for clients is the one for TLS, which this server does \
                     not take from this line; set secureClientPort={port} and \
                     secureClientPortAddress={host}"
                ));
            }
            let why = "has no effect in this line; set secureClientPort";
            notes.push(format!("{key}: the port {port} for TLS {why}={port}"));
        }

        let Some((host, port)) = &me.client else { return Ok(()) };
        if let Some(configured) = self.client_port.filter(|configured| configured != port) {
            return Err(format!("clientPort={configured}: must be {port}, as in the line {key}"));
        }
        self.client_port = Some(*port);

        let place = format!("{key}: the client address {host}:{port}");
        let found = hosts::listen_address(host, self.look_up);
        let (address, note) = found.map_err(|why| format!("{place}: {why}"))?;
        if let Some(note) = note {
            notes.push(note.at(&place).to_string());
        }
        self.resolve_client_address(key, address, notes)
    }

    /// Chooses the address at which the server listens for clients. `line` is the address in the
    /// server's own line. If this line has only a port, `line` means all addresses, but the server
    /// never listens at more addresses than `clientPortAddress` allows.
    fn resolve_client_address(
        &mut self,
        key: &str,
        line: IpAddr,
        notes: &mut Vec<String>,
    ) -> Result<(), String> {
        let set = match self.client_address {
            Some(set) => set,
            None if self.is_address_replaceable => Ipv4Addr::UNSPECIFIED.into(),
            None => self.address,
        };
        self.is_address_replaceable = set.is_unspecified();
        if self.is_address_replaceable || set == line {
            self.client_address = Some(line);
        } else if line.to_canonical().is_unspecified() {
            notes.push(format!(
                "{key}: clients can connect only to {set}, because clientPortAddress is set"
            ));
            self.client_address = Some(set);
        } else if self.client_address.is_some() {
            return Err(format!("clientPortAddress={set}: must be {line}, as in the line {key}"));
        } else {
            // `set` is only the address of the specification to which the lines are applied.
            self.client_address = Some(line);
        }
        Ok(())
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::{Config, InstanceSpec};

    #[test]
    fn client_port_address_also_restricts_clients_after_a_reconfiguration() {
        for (lines, listens, restricted) in [
            ("clientPort=7\nclientPortAddress=127.0.0.1", "127.0.0.1:7", true),
            ("clientPortAddress=127.0.0.1\nserver.1=h:1:2;7", "127.0.0.1:7", true),
            ("clientPortAddress=127.0.0.1\nserver.1=h:1:2;127.0.0.1:7", "127.0.0.1:7", true),
            ("clientPortAddress=0.0.0.0\nserver.1=h:1:2;127.0.0.1:7", "127.0.0.1:7", false),
            ("server.1=h:1:2;127.0.0.1:7", "127.0.0.1:7", false),
            ("server.1=h:1:2;7", "0.0.0.0:7", false),
        ] {
            let spec = Config::parse("z", &format!("dataDir=/d\n{lines}")).unwrap().into_spec();
            assert_eq!(spec.listen_address().to_string(), listens, "{lines}");
            let expected = restricted.then(|| "127.0.0.1".to_owned());
            assert_eq!(spec.restricted_client_host(), expected, "{lines}");
        }
    }

    /// ZooKeeper 3.10 opens this port, and 3.9 refuses the line.
    #[test]
    fn port_for_tls_in_a_server_line_causes_a_note() {
        let config = Config::parse("z", "dataDir=/d\nserver.1=h:1:2;7;8").unwrap();
        let note = "z:2: server.1: the port 8 for TLS has no effect in this line; set \
                    secureClientPort=8";
        assert_eq!(config.notes(), [note]);
    }

    #[test]
    fn server_line_with_only_a_port_keeps_the_address_of_a_specification() {
        let listens = |line: &str| {
            let spec = InstanceSpec::new().address(IpAddr::from([127, 0, 0, 3]));
            spec.zoo_cfg(&format!("clientPort=7\n{line}")).unwrap().listen_address().to_string()
        };
        assert_eq!(listens("server.1=h:1:2;7"), "127.0.0.3:7");
        assert_eq!(listens("server.1=h:1:2;127.0.0.4:7"), "127.0.0.4:7");
        assert_eq!(listens("clientPortAddress=0.0.0.0\nserver.1=h:1:2;7"), "0.0.0.0:7");
        let default = InstanceSpec::new().zoo_cfg("clientPort=7\nserver.1=h:1:2;7").unwrap();
        assert_eq!(default.listen_address().to_string(), "0.0.0.0:7");
    }

    #[test]
    fn earlier_server_line_of_a_specification_does_not_restrict_clients() {
        let config = Config::parse("z", "dataDir=/d\nserver.1=h:1:2;127.0.0.1:7").unwrap();
        let spec = config.into_spec();
        for (line, listens) in
            [("server.1=h:1:2;127.0.0.1:7", "127.0.0.1:7"), ("server.1=h:1:2;7", "0.0.0.0:7")]
        {
            let spec = spec.clone().zoo_cfg(line).unwrap();
            assert_eq!(spec.listen_address().to_string(), listens);
            assert_eq!(spec.restricted_client_host(), None, "{line}");
        }
    }
}
