//! Moves the session from a working server to another one: to one that accepts writes, to a nearer
//! one, or to spread the load. No request is lost, because the session moves only after the server
//! has answered all of them.

use std::time::Duration;

use super::input::Probed;
use super::machine::Session;
use super::output::{Outbox, Output};
use super::phase::{Destination, Phase, Waiting};
use crate::hosts::Attempt;
use crate::hosts::connect_string::HostPort;
use crate::types::backoff::Backoff;
use crate::types::moment::Moment;
use crate::types::state::State;

/// The delay before another server is probed, in search of a better one. Both limits are those of
/// ZooKeeper's own client.
const SEARCH_BACKOFF: Backoff = Backoff::new(Duration::from_millis(100), Duration::from_secs(60));

impl<R> Session<R> {
    /// Returns when the client should begin to probe other servers, or `NEVER` if none would be
    /// better. If the session returns from a server that only seemed to be better, the pauses
    /// continue to grow.
    pub(super) fn begin_search(&mut self, now: Moment, read_only: bool) -> Moment {
        let is_wanted = (read_only && self.hosts.size() > 1) || self.hosts.better().is_some();
        if is_wanted {
            return (now + SEARCH_BACKOFF.delay(self.searches)).max(self.pacer.probes_from());
        }
        self.searches = 0;
        Moment::NEVER
    }

    /// Requests a probe of the next server that may be better.
    pub(super) fn search(&mut self, out: &mut Outbox<R>) {
        let Phase::Connected(connected) = &mut self.phase else { return };
        connected.search_at = Moment::NEVER;
        let candidate =
            if connected.read_only { Some(self.hosts.next().host) } else { self.hosts.better() };
        if let Some(host) = candidate {
            out.push(Output::Probe(host));
        }
    }

    /// Handles the result of a probe: the session will move to this server if it is better, and
    /// otherwise continues to search.
    pub(super) fn probed(&mut self, now: Moment, host: HostPort, found: Probed) {
        let current = &self.host;
        let Phase::Connected(connected) = &mut self.phase else { return };
        let is_better = host != *current
            && match found {
                Probed::Writable => true,
                Probed::Reachable => !connected.read_only,
                Probed::ReadOnly | Probed::Unreachable => false,
            };
        self.searches = self.searches.saturating_add(1);
        if is_better {
            self.destination = Some(Destination::Host(host));
        } else {
            connected.search_at = now + SEARCH_BACKOFF.delay(self.searches);
        }
    }

    /// Replaces the list of servers. The session may have to move to another server, or to search
    /// for a better one in the new list.
    pub(super) fn update_hosts(&mut self, now: Moment, hosts: Vec<HostPort>, out: &mut Outbox<R>) {
        if hosts.is_empty() {
            return;
        }
        self.update_inquiry(&hosts);
        self.pacer.hosts_updated(&hosts);
        for removed in self.lookups.extract_if(.., |host| !hosts.contains(host)) {
            out.push(Output::CancelResolve(removed));
        }
        // This includes a server to which the client is connecting: when it has confirmed the
        // session, it may not be in the list any more.
        let is_chosen = !matches!(self.phase, Phase::Waiting(_) | Phase::Resolving(_));
        let current = is_chosen.then_some(&self.host);
        self.ruled_out.clear();
        let moves = self.hosts.update(hosts, current);
        match &mut self.phase {
            // The server that would be tried next may have been removed from the list.
            Phase::Waiting(waiting) => waiting.host = self.hosts.next().host,
            Phase::Resolving(_) => {
                let host = self.hosts.next().host;
                self.phase = Phase::Waiting(Waiting { host, until: Moment::START });
            }
            _ if moves => self.destination = Some(Destination::Next),
            _ => self.search_new_list(now),
        }
    }

    /// Decides whether the new list of servers may have a better server, and when to probe it. A
    /// probe that was planned before is not postponed: the list may change more often than servers
    /// are probed.
    fn search_new_list(&mut self, now: Moment) {
        let Phase::Connected(connected) = &self.phase else { return };
        let (read_only, planned_at) = (connected.read_only, connected.search_at);
        let search_at = self.begin_search(now, read_only);
        if let Phase::Connected(connected) = &mut self.phase {
            let is_wanted = search_at < Moment::NEVER;
            connected.search_at = if is_wanted { search_at.min(planned_at) } else { search_at };
        }
    }

    /// Leaves the present server if the session has to move to another one. Call this only when all
    /// requests were answered.
    pub(super) fn leave_if_asked(&mut self, now: Moment, out: &mut Outbox<R>) {
        if !matches!(self.phase, Phase::Connected(_)) {
            return;
        }
        let Some(destination) = self.destination.take() else { return };
        let Attempt { host, pause } = match destination {
            Destination::Host(host) => Attempt { host, pause: Duration::ZERO },
            Destination::Next => self.hosts.next(),
        };
        self.cut_off(now);
        self.pacer.disconnected(now);
        out.push(Output::Disconnect);
        self.auth.connection_lost();
        self.phase = Phase::Waiting(Waiting { host, until: now + pause });
        // Without a connection, even for a moment, the client cannot be sure of its locks and
        // ephemeral nodes.
        out.push(Output::State(State::Suspect));
    }
}
