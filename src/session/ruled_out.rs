//! The servers to which another attempt to connect would fail in the same way.

use std::collections::BTreeSet;

use crate::hosts::connect_string::HostPort;

/// The servers that certainly cannot be used, because another attempt to connect to them would fail
/// in the same way. They are recorded only with the `fail_fast` option, and only until a server has
/// confirmed the session.
#[derive(Debug, Default)]
pub(super) struct RuledOut {
    /// `None` if servers are not recorded.
    hosts: Option<BTreeSet<HostPort>>,
}

impl RuledOut {
    pub(super) fn enable(&mut self) {
        self.hosts = Some(BTreeSet::new());
    }

    pub(super) fn add(&mut self, host: HostPort) {
        if let Some(hosts) = &mut self.hosts {
            hosts.insert(host);
        }
    }

    /// Removes a server that has accepted a connection by now.
    pub(super) fn remove(&mut self, host: &HostPort) {
        if let Some(hosts) = &mut self.hosts {
            hosts.remove(host);
        }
    }

    /// Removes all servers, because the list of servers was replaced.
    pub(super) fn clear(&mut self) {
        if let Some(hosts) = &mut self.hosts {
            hosts.clear();
        }
    }

    /// Stops recording servers, because the session exists.
    pub(super) fn disable(&mut self) {
        self.hosts = None;
    }

    /// Returns whether all `host_count` servers of the list are ruled out.
    pub(super) fn is_complete(&self, host_count: usize) -> bool {
        self.hosts.as_ref().is_some_and(|hosts| hosts.len() >= host_count)
    }
}
