//! File descriptors: how many of them connections may use, so that the server can always open its
//! files.
//!
//! If clients used all descriptors of the process, the next snapshot would fail, and a server that
//! cannot write its files stops. The operating system gives each new connection the lowest number
//! that is free. So if no connection with a number above a limit is kept, all descriptors above the
//! limit stay free, whatever else the process has open.

use std::fs;

use tokio::net::TcpStream;

use super::engine::Shared;
use crate::core::admin::stats::OpenFiles;

/// The number of descriptors that are kept free for files that the server opens while it runs: a
/// log, a snapshot, certificates, and the folders that it lists or syncs. The server uses only a
/// few of them at a time.
const FILES: usize = 16;

/// The number of descriptors that are kept free for each server of the ensemble: for two
/// connections (elections and data), for two that replace them after an interruption, and two to
/// look up the server's name.
const EACH_SERVER: usize = 6;

/// The number of descriptors that are kept free for operators, who must be able to query a server
/// that accepts no more clients, and for a client listener that moves to another address.
const OPERATORS: usize = 8;

/// The kind of client at the other end of a connection.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Caller {
    /// A ZooKeeper client.
    Client,
    /// An operator, over HTTP.
    #[cfg(feature = "admin")]
    Operator,
    /// Another server, or anything else that connects to the ports for servers.
    Server,
}

/// The limit for the file descriptors of this process.
#[derive(Debug, Clone, Copy)]
pub(super) struct Descriptors {
    /// `None` if there is no limit, or if the server opens nothing while it runs.
    limit: Option<usize>,
}

impl Descriptors {
    /// Reads the limit, if the server `opens` files or connections while it runs.
    pub(super) fn read(opens: bool) -> Self {
        Self { limit: if opens { open_files_max() } else { None } }
    }

    /// Returns the limit of the process if a new connection has to be refused, because the server
    /// needs the descriptor itself.
    pub(super) fn exceeded(
        self,
        stream: &TcpStream,
        caller: Caller,
        shared: &Shared,
    ) -> Option<usize> {
        let limit = self.limit?;
        let engine = shared.lock();
        let peer = engine.core.peer.as_deref();
        let servers = peer.map_or(0, |peer| peer.state.quorums.last_seen().members.len());
        (number(stream) >= usable(limit, caller, servers)).then_some(limit)
    }
}

/// Returns how many of `limit` descriptors may be in use after a connection of this caller was
/// accepted. `servers` is the size of the ensemble, or zero.
fn usable(limit: usize, caller: Caller, servers: usize) -> usize {
    let for_servers = servers.saturating_mul(EACH_SERVER);
    let reserved = match caller {
        Caller::Server => FILES,
        #[cfg(feature = "admin")]
        Caller::Operator => FILES.saturating_add(for_servers),
        Caller::Client => (FILES + OPERATORS).saturating_add(for_servers),
    };
    limit.saturating_sub(reserved)
}

/// Returns the number of a connection's descriptor. The first one is zero.
#[cfg(unix)]
fn number(stream: &TcpStream) -> usize {
    use std::os::fd::AsRawFd as _;

    usize::try_from(stream.as_raw_fd()).unwrap_or(0)
}

/// Other systems do not number descriptors, and have no limit for a process.
#[cfg(not(unix))]
fn number(_: &TcpStream) -> usize {
    0
}

/// Returns how many descriptors this process may have, or `None` without a limit. Only Linux has a
/// file that contains it.
fn open_files_max() -> Option<usize> {
    match fs::read_to_string("/proc/self/limits") {
        Ok(limits) => soft_limit(&limits),
        Err(error) => {
            tracing::info!(
                %error,
                "cannot read the limit of open files; with very many clients, this server may run \
                 out of file descriptors for its own files"
            );
            None
        }
    }
}

/// Returns how many descriptors this process has open, and how many it may have. Only Linux has
/// files that contain these numbers.
///
/// This takes longer than a request of a client, so callers must not hold the lock of the engine.
pub(super) fn open_files() -> OpenFiles {
    // One more descriptor is open while this folder is read.
    let count = fs::read_dir("/proc/self/fd").map(|files| files.count().saturating_sub(1));
    let limits = fs::read_to_string("/proc/self/limits").unwrap_or_default();
    OpenFiles { count: count.ok(), max: soft_limit(&limits) }
}

/// Returns the soft limit of open files from the text of `/proc/self/limits`, or `None` if it is
/// `unlimited`.
fn soft_limit(limits: &str) -> Option<usize> {
    let columns = limits.lines().find_map(|line| line.strip_prefix("Max open files"))?;
    columns.split_whitespace().next()?.parse().ok()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn clients_cannot_use_file_descriptors_reserved_for_files_and_servers() {
        assert_eq!(usable(1024, Caller::Client, 0), 1000);
        assert_eq!(usable(1024, Caller::Client, 3), 982);
        assert_eq!(usable(1024, Caller::Client, 5), 970);
        assert_eq!(usable(64, Caller::Client, 0), 40);
        assert_eq!(usable(10, Caller::Client, 0), 0);
        assert_eq!(usable(usize::MAX, Caller::Client, usize::MAX), 0);
    }

    #[test]
    fn other_servers_cannot_use_file_descriptors_reserved_for_files() {
        for servers in [1, 3, 7] {
            assert_eq!(usable(1024, Caller::Server, servers), 1008);
        }
        #[cfg(feature = "admin")]
        assert_eq!(usable(1024, Caller::Operator, 3), 990);
    }

    #[cfg(target_os = "linux")]
    #[test]
    fn open_files_of_this_process_are_counted() {
        let files = [(); 20].map(|()| fs::File::open("/proc/self/limits").unwrap());
        let OpenFiles { count, max } = open_files();
        assert!(count.is_some_and(|count| count >= files.len()), "{count:?}");
        assert!(max.is_none_or(|max| Some(max) >= count), "{max:?}");
    }

    #[test]
    fn soft_limit_of_open_files_is_read_from_proc() {
        let limits = |soft: &str| {
            format!(
                "Limit                     Soft Limit           Hard Limit           Units     \n\
                 Max processes             63448                63448                processes \n\
                 Max open files            {soft:<20} 1048576              files     \n"
            )
        };
        assert_eq!(soft_limit(&limits("1024")), Some(1024));
        assert_eq!(soft_limit(&limits("unlimited")), None);
        assert_eq!(soft_limit(""), None);
    }
}
