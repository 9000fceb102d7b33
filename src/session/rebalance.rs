//! Moves the session from a working server to another one: to a writable one, to a nearer one, or
//! to spread the load. No request is lost, because the session moves only when none is in flight.
//!
//! The session finds a writable or nearer server by *search probes*, one server at a time. They are
//! unrelated to the liveness probes of `liveness.rs`, which concern a silent server.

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

/// The backoff before each search probe. Both limits are those of ZooKeeper's own client.
const SEARCH_BACKOFF: Backoff = Backoff::new(Duration::from_millis(100), Duration::from_mins(1));

impl<R> Session<R> {
    /// Returns when the next search probe is due, or `NEVER` if no server would be better.
    pub(super) fn schedule_search(&mut self, now: Moment, read_only: bool) -> Moment {
        let may_find_better = (read_only && self.hosts.size() > 1) || self.hosts.better().is_some();
        if !may_find_better {
            // Only this resets the backoff. So it continues to grow if the session returns from a
            // server that only seemed to be better.
            self.searches = 0;
            return Moment::NEVER;
        }

        let due_at = now + SEARCH_BACKOFF.delay(self.searches);
        due_at.max(self.pacer.probes_allowed_at())
    }

    /// Requests a probe of the next server that may be better. The result goes to
    /// [`handle_search_result`](Self::handle_search_result).
    pub(super) fn send_search_probe(&mut self, out: &mut Outbox<R>) {
        let Phase::Connected(connected) = &mut self.phase else { return };
        connected.search_at = Moment::NEVER;

        // Any writable server is better than a read-only one.
        let candidate =
            if connected.read_only { Some(self.hosts.next().host) } else { self.hosts.better() };
        if let Some(host) = candidate {
            out.push(Output::Probe(host));
        }
    }

    /// Handles the result of a search probe: the session will move to this server if it is better,
    /// and otherwise continues to search.
    pub(super) fn handle_search_result(&mut self, now: Moment, host: HostPort, result: Probed) {
        let Phase::Connected(connected) = &mut self.phase else { return };
        self.searches = self.searches.saturating_add(1);

        let is_suitable = match result {
            Probed::Writable => true,
            // It is unknown whether the server is writable, which is what a read-only session
            // needs.
            Probed::Reachable => !connected.read_only,
            Probed::ReadOnly | Probed::Unreachable => false,
        };
        if is_suitable && host != self.host {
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

        self.update_liveness_hosts(&hosts);
        self.pacer.record_hosts(&hosts);
        self.ruled_out.clear();
        for removed in self.lookups.extract_if(.., |host| !hosts.contains(host)) {
            out.push(Output::CancelResolve(removed));
        }

        // A server to which the client is still connecting counts as current, too: when it has
        // confirmed the session, it may no longer be in the list.
        let current = match self.phase {
            Phase::Waiting(_) | Phase::Resolving(_) => None,
            _ => Some(&self.host),
        };
        let must_move = self.hosts.update(hosts, current);

        match &mut self.phase {
            // The server that would be tried next may have been removed from the list.
            Phase::Waiting(waiting) => waiting.host = self.hosts.next().host,
            Phase::Resolving(_) => {
                let host = self.hosts.next().host;
                self.phase = Phase::Waiting(Waiting { host, until: Moment::START });
            }
            _ if must_move => self.destination = Some(Destination::Next),
            _ => self.reschedule_search(now),
        }
    }

    /// Decides whether the new list of servers may have a better server, and when to probe it.
    fn reschedule_search(&mut self, now: Moment) {
        let Phase::Connected(connected) = &self.phase else { return };
        let scheduled_at = connected.search_at;
        let read_only = connected.read_only;

        let mut search_at = self.schedule_search(now, read_only);
        // A probe that was scheduled before is not postponed: the list may change more often than
        // servers are probed.
        if search_at < Moment::NEVER {
            search_at = search_at.min(scheduled_at);
        }

        if let Phase::Connected(connected) = &mut self.phase {
            connected.search_at = search_at;
        }
    }

    /// Leaves the current server if the session has to move to another one. Call this only when no
    /// request is in flight. Queued requests do not fail: they wait for the next connection.
    pub(super) fn move_to_destination(&mut self, now: Moment, out: &mut Outbox<R>) {
        if !matches!(self.phase, Phase::Connected(_)) {
            return;
        }
        let Some(destination) = self.destination.take() else { return };

        let Attempt { host, pause: delay } = match destination {
            Destination::Host(host) => Attempt { host, pause: Duration::ZERO },
            Destination::Next => self.hosts.next(),
        };

        self.grant_grace_period(now);
        self.pacer.record_disconnected(now);
        self.auth.forget_in_flight();
        self.phase = Phase::Waiting(Waiting { host, until: now + delay });

        // Without a connection, even for a moment, the client cannot be sure of its locks and
        // ephemeral nodes.
        out.push(Output::Disconnect);
        out.push(Output::State(State::Suspect));
    }
}
