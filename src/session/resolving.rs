//! Looks up the addresses of servers before the session connects to one of them.
//!
//! A lookup may take longer than the timeout of an attempt to connect: a resolver asks its second
//! name server after 5 seconds. So that timeout begins when the addresses are known. Meanwhile the
//! session looks up other servers, too, and connects to the first one whose addresses are found.
//! The other lookups continue, and later attempts use their results.

use std::time::Duration;

use super::machine::Session;
use super::output::{Outbox, Output};
use super::phase::{Phase, Resolving};
use crate::hosts::Attempt;
use crate::hosts::connect_string::HostPort;
use crate::types::moment::Moment;

/// How long the session waits for a lookup before it begins to look up the next server, too.
const STAGGER: Duration = Duration::from_millis(250);

/// The maximum number of lookups that run at once. Each may occupy a thread, and no ensemble has as
/// many servers for clients.
const LOOKUPS_MAX: usize = 16;

impl<R> Session<R> {
    /// Requests a lookup of the attempt's server, unless one is still running. The result goes to
    /// [`handle_resolved`](Self::handle_resolved) or to
    /// [`handle_unresolved`](Self::handle_unresolved). The session waits for it during the
    /// attempt's delay, before it looks up the next server.
    pub(super) fn start_lookup(&mut self, now: Moment, attempt: Attempt, out: &mut Outbox<R>) {
        let Attempt { host, pause: delay } = attempt;
        self.phase = Phase::Resolving(Resolving { next_at: now + delay.max(STAGGER) });

        if self.lookups.len() < LOOKUPS_MAX && !self.lookups.contains(&host) {
            self.lookups.push(host.clone());
            out.push(Output::Resolve(host));
        }
    }

    /// Handles a lookup that has found the addresses of a server, and connects to that server.
    pub(super) fn handle_resolved(
        &mut self,
        now: Moment,
        host: HostPort,
        addresses: usize,
        out: &mut Outbox<R>,
    ) {
        self.lookups.retain(|other| *other != host);

        // Another lookup may have been faster.
        if !matches!(self.phase, Phase::Resolving(_)) {
            return;
        }
        self.host = host;
        self.addresses = addresses;

        // If the SASL mechanism may block, the session connects when it has the first token.
        let waits_for_token = self.prepare_sasl(out);
        if !waits_for_token {
            self.start_connecting(now, out);
        }
    }

    /// Handles a lookup that has failed. If no other lookup is running, the session tries the next
    /// server.
    pub(super) fn handle_unresolved(&mut self, now: Moment, host: &HostPort, out: &mut Outbox<R>) {
        self.lookups.retain(|other| other != host);

        if matches!(self.phase, Phase::Resolving(_)) && self.lookups.is_empty() {
            self.schedule_next_attempt(now, out);
        }
    }
}
