//! The commands of the admin server: finds the command for a request, checks the permission, and
//! creates the response.

use std::net::SocketAddr;
use std::sync::{Mutex, PoisonError};
use std::time::Duration;

use hyper::header::{AUTHORIZATION, HeaderValue};
use hyper::{Request, StatusCode};
use tokio::time::Instant;

use super::super::descriptors::open_files;
use super::super::engine::{Engine, Shared};
use super::super::files;
use super::{Answer, Reply, SnapshotRequest, of_type, status};
use crate::core::admin::commands::{Command, ShellInfo, answer};
use crate::core::admin::json::Map;

const JSON_TYPE: &str = "application/json";

/// The address and the settings of the admin server.
#[derive(Debug, Clone)]
pub(crate) struct AdminPort {
    pub(crate) address: SocketAddr,
    /// The prefix of the paths of all commands: `admin.commandURL`.
    pub(crate) command_url: String,
    /// The time limit for a client to send a request, or to read the next part of a response:
    /// `admin.idleTimeout`.
    pub(crate) idle_timeout: Duration,
    /// Whether the command `snapshot` is enabled: `admin.snapshot.enabled`.
    pub(crate) snapshots: bool,
    /// The minimum time between two snapshots: `admin.rateLimiterIntervalInMS`.
    pub(crate) snapshot_interval: Duration,
    /// Whether the server starts without the admin server if it cannot listen on the address.
    pub(crate) is_optional: bool,
}

impl AdminPort {
    /// Returns Apache's default settings.
    pub(crate) fn new(address: SocketAddr) -> Self {
        Self {
            address,
            command_url: "/commands".to_owned(),
            idle_timeout: Duration::from_secs(30),
            snapshots: true,
            snapshot_interval: Duration::from_secs(300),
            is_optional: false,
        }
    }
}

/// The admin server.
#[derive(Debug)]
pub(super) struct Commands {
    port: AdminPort,
    /// The time of the last snapshot.
    last_snapshot: Mutex<Option<Instant>>,
}

impl Commands {
    pub(super) fn new(port: AdminPort) -> Self {
        Self { port, last_snapshot: Mutex::new(None) }
    }

    pub(super) fn idle_timeout(&self) -> Duration {
        self.port.idle_timeout
    }

    pub(super) fn answer<B>(
        &self,
        shared: &Shared,
        peer: SocketAddr,
        request: &Request<B>,
    ) -> Reply {
        let path = request.uri().path().strip_prefix(&*self.port.command_url);
        let name = match path {
            Some("" | "/") => return of_type("text/html", self.links()).into(),
            Some(path) => path.strip_prefix('/'),
            None => None,
        };
        let Some(name) = name else { return status(StatusCode::NOT_FOUND).into() };
        let query = request.uri().query().unwrap_or_default();

        let Some((command, primary_name)) = Command::find(name) else {
            let error = format!("Unknown command: {name}");
            return json(StatusCode::OK, name, Map::new(), Some(&error)).into();
        };
        let refused = shared.lock().core.command_error(command);
        if let Some(error) = refused {
            return json(StatusCode::OK, name, Map::new(), Some(error)).into();
        }

        if command == Command::Snapshot {
            let authorization = request.headers().get(AUTHORIZATION).map(HeaderValue::as_bytes);
            return match authorize(shared, peer, authorization) {
                Ok(()) => self.snapshot(primary_name, query),
                Err((code, why)) => json(code, name, Map::new(), Some(why)).into(),
            };
        }

        let facts = facts(shared, command, query);
        let values = shared.lock().command(command, &facts);
        json(StatusCode::OK, primary_name, values, None).into()
    }

    fn links(&self) -> String {
        let url = &self.port.command_url;
        Command::names()
            .map(|name| format!("<a href=\"{url}/{name}\">{name}</a>\n<br/>\n"))
            .collect()
    }

    /// Checks whether a snapshot may be taken now.
    fn snapshot(&self, name: &'static str, query: &str) -> Reply {
        if !self.port.snapshots {
            return json(StatusCode::SERVICE_UNAVAILABLE, name, Map::new(), None).into();
        }
        if !self.is_time() {
            return json(StatusCode::TOO_MANY_REQUESTS, name, Map::new(), None).into();
        }
        let is_sent = parameter(query, "streaming")
            .is_none_or(|streaming| streaming.eq_ignore_ascii_case("true"));
        Reply::Snapshot(SnapshotRequest { name, is_sent })
    }

    /// Returns whether enough time has passed since the last snapshot. If so, a new waiting time
    /// begins.
    #[expect(clippy::disallowed_methods, reason = "the shell is where the clock is read")]
    fn is_time(&self) -> bool {
        let now = Instant::now();
        let mut last = self.last_snapshot.lock().unwrap_or_else(PoisonError::into_inner);
        let waited =
            last.is_none_or(|last| now.duration_since(last) >= self.port.snapshot_interval);
        if waited {
            *last = Some(now);
        }
        waited
    }
}

/// Checks that a client has all permissions on the root node. The `Authorization` header contains a
/// scheme and optionally its credentials.
fn authorize(
    shared: &Shared,
    peer: SocketAddr,
    authorization: Option<&[u8]>,
) -> Result<(), (StatusCode, &'static str)> {
    const REFUSED: (StatusCode, &str) = (StatusCode::UNAUTHORIZED, "Not authenticated");

    let missing = (StatusCode::UNAUTHORIZED, "Auth info is missing for the command");
    let header = str::from_utf8(authorization.ok_or(missing)?).map_err(|_| REFUSED)?;
    let mut words = header.split(' ');
    let scheme = words.next().unwrap_or_default();
    let credentials = words.next();
    if words.next().is_some() {
        return Err(REFUSED);
    }

    let engine = shared.lock();
    let scheme = engine.core.replica.schemes.find(scheme).ok_or(REFUSED)?;
    let identities = scheme.authenticate(peer.ip(), credentials.map(str::as_bytes));
    let identities = identities.filter(|proved| !proved.is_empty()).ok_or(REFUSED)?;

    if !engine.core.replica.may_administer(&identities) {
        return Err((StatusCode::FORBIDDEN, "Not authorized"));
    }
    Ok(())
}

fn facts(shared: &Shared, command: Command, query: &str) -> ShellInfo {
    let mut facts = ShellInfo {
        trace_mask: parameter(query, "traceMask").map(str::to_owned),
        ..ShellInfo::default()
    };
    if command.needs_file_info() {
        let settings = shared.lock().core.replica.settings.clone();
        facts.sizes = files::sizes(&settings);
        facts.last_snapshot = files::last_snapshot(&settings);
    }
    if command == Command::Monitor {
        facts.open_files = open_files();
    }
    facts
}

pub(super) fn json(code: StatusCode, name: &str, values: Map, error: Option<&str>) -> Answer {
    let mut response = of_type(JSON_TYPE, answer(name, values, error).print());
    *response.status_mut() = code;
    response
}

/// Returns the first value of a parameter in a query.
fn parameter<'a>(query: &'a str, name: &str) -> Option<&'a str> {
    let mut pairs = query.split('&').filter_map(|pair| pair.split_once('='));
    pairs.find(|(key, _)| *key == name).map(|(_, value)| value)
}

impl Engine {
    /// Returns the result of a command.
    fn command(&mut self, command: Command, facts: &ShellInfo) -> Map {
        self.with_outbox(|core, out| core.command(command, facts, out))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn parameters_are_found_by_their_names() {
        assert_eq!(parameter("a=1&traceMask=5&traceMask=6", "traceMask"), Some("5"));
        assert_eq!(parameter("traceMask", "traceMask"), None);
        assert_eq!(parameter("", "a"), None);
    }
}
