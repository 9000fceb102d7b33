//! [`RunningServer`]: how to find a server that is already running.

use std::net::{Ipv4Addr, SocketAddr};
use std::path::{Path, PathBuf};

use super::places::Places;
use super::{ConfigError, folders, hosts, my_id};
use crate::ensemble::quorum::member::{InvalidMember, Member, is_any_address};
use crate::io::text_files::decode_properties;
use crate::properties;

/// The lines of a `zoo.cfg` that help to find the server which was started with it.
///
/// The file may have become invalid since the start, and it must still be possible to stop the
/// server. So each method reads only the lines that it needs, and ignores errors in all others.
#[derive(Debug)]
pub struct RunningServer {
    /// The path of the file, for messages.
    name: String,
    text: String,
}

impl RunningServer {
    /// Reads a configuration file.
    ///
    /// # Errors
    /// The file cannot be read, or is in UTF-16.
    pub fn read(path: &Path) -> Result<Self, ConfigError> {
        let name = path.display().to_string();
        let bytes = znode::__private::limited_file::read(path);
        let bytes = bytes.map_err(|error| ConfigError(format!("{name}: {error}")))?;
        let text = decode_properties(&bytes).map_err(|error| ConfigError(error.in_file(&name)))?;
        Ok(Self { name, text })
    }

    /// Returns the data directory.
    ///
    /// # Errors
    /// The file has no valid line `dataDir`.
    pub fn data_dir(&self) -> Result<PathBuf, ConfigError> {
        let Some(dir) = self.value("dataDir") else {
            return Err(self.wrong("dataDir: must be set to a directory"));
        };
        match folders::check(&dir) {
            Ok(_) => Ok(dir.into()),
            Err(why) => Err(self.wrong(&format!("dataDir={dir}: {why}"))),
        }
    }

    /// Returns the address at which the server accepts clients without TLS, or `None` if the file
    /// sets no port for them.
    ///
    /// # Errors
    /// A line about this address is invalid, or its host cannot be found.
    pub fn client_address(&self) -> Result<Option<SocketAddr>, ConfigError> {
        let port = self.value("clientPort");
        let line = match self.own_line() {
            // With `clientPort`, the server's own line is not necessary.
            Err(_) if port.is_some() => None,
            line => line?,
        };
        let port = match (port, &line) {
            (Some(port), _) => port.parse::<u16>().map_err(|_| {
                self.wrong(&format!("clientPort={port}: must be a whole number from 0 to 65535"))
            })?,
            (None, Some((_, port))) => *port,
            (None, None) => return Ok(None),
        };
        let set = self.value("clientPortAddress").filter(|host| !is_any_address(host));
        let host = set.or_else(|| line.map(|(host, _)| host));
        let host = host.unwrap_or_else(|| Ipv4Addr::UNSPECIFIED.to_string());
        match hosts::listen_address(&host, hosts::look_up) {
            Ok((address, _)) => Ok(Some(SocketAddr::new(address, port))),
            Err(why) => Err(self.wrong(&format!("the address for clients, {host}: {why}"))),
        }
    }

    /// Returns the address for clients in the server's own `server.N` line. This line may be in the
    /// dynamic file.
    fn own_line(&self) -> Result<Option<(String, u16)>, ConfigError> {
        let number = my_id(&self.data_dir()?).map_err(ConfigError)?;
        let Some(key) = number.map(|number| format!("server.{number}")) else { return Ok(None) };
        let dynamic = self.value("dynamicConfigFile");
        let dynamic = dynamic.map(|path| Self::read(Path::new(&path))).transpose()?;
        let file = dynamic.as_ref().unwrap_or(self);
        let Some(line) = file.value(&key) else { return Ok(None) };
        let member = line.parse::<Member>();
        let wrong = |error: InvalidMember| file.wrong(&format!("{key}={line}: {error}"));
        Ok(member.map_err(wrong)?.client)
    }

    fn value(&self, key: &str) -> Option<String> {
        properties::last_value(&self.text, key)
    }

    fn wrong(&self, why: &str) -> ConfigError {
        ConfigError(Places::new(&self.name, &self.text).locate(why))
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::Config;

    /// These lines make a `zoo.cfg` invalid.
    const INVALID: &str = "tickTime=soon\nserver.9=zk9\ndataLogDir=C:\\users\ncolour\n";

    fn server(text: &str) -> RunningServer {
        let text = format!("{text}\n{INVALID}");
        assert!(Config::parse("z", &text).is_err());
        RunningServer { name: "z".to_owned(), text }
    }

    #[test]
    fn running_server_is_found_with_an_invalid_zoo_cfg() {
        let temporary = tempfile::tempdir().unwrap();
        let dir = temporary.path().to_owned();
        std::fs::write(dir.join("myid"), "1\n").unwrap();
        let dynamic = dir.join("zoo.cfg.dynamic");
        std::fs::write(&dynamic, "server.1=h:1:2;127.0.0.3:7\nserver.2=h\n").unwrap();
        let dynamic = format!("dynamicConfigFile={}", dynamic.display());
        for (lines, address) in [
            ("clientPort=7", Some("0.0.0.0:7")),
            ("clientPort=6\nclientPort=7\nclientPortAddress=127.0.0.1", Some("127.0.0.1:7")),
            ("clientPort=7\nserver.1=zk1", Some("0.0.0.0:7")),
            ("server.1=h:1:2;127.0.0.2:7", Some("127.0.0.2:7")),
            ("clientPortAddress=127.0.0.1\nserver.1=h:1:2;7", Some("127.0.0.1:7")),
            (&dynamic[..], Some("127.0.0.3:7")),
            ("secureClientPort=7", None),
        ] {
            let server = server(&format!("dataDir={}\n{lines}", dir.display()));
            assert_eq!(server.data_dir().unwrap(), dir, "{lines}");
            let found = server.client_address().unwrap().map(|found| found.to_string());
            assert_eq!(found.as_deref(), address, "{lines}");
        }
    }

    #[test]
    fn error_names_the_line_without_which_a_server_cannot_be_found() {
        for (lines, why) in [
            ("datadir=/d", "z: dataDir: must be set to a directory"),
            ("dataDir=", "dataDir=: must not be empty"),
            ("dataDir=${ZK_DATA}", "dataDir=${ZK_DATA}: variables are not replaced"),
        ] {
            let error = server(lines).data_dir().unwrap_err().to_string();
            assert!(error.contains(why), "{error}");
        }
        let error = server("dataDir=/d\nclientPort=2181 # old").client_address().unwrap_err();
        assert!(error.to_string().contains("clientPort=2181 # old: must be a whole number"));
        let missing = RunningServer::read(Path::new("/no/such/zoo.cfg")).unwrap_err().to_string();
        assert!(missing.starts_with("/no/such/zoo.cfg: "), "{missing}");
    }
}
