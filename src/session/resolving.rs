//! Looks up the addresses of servers before the session connects to one of them.
//!
//! A lookup may take longer than the time limit for an attempt to connect: a resolver asks its
//! second name server after 5 seconds. So the time of an attempt begins when the addresses are
//! known. Meanwhile the session looks up other servers, too, and connects to the first one whose
//! addresses are found. The other lookups continue, and later attempts use their results.

use std::time::Duration;

use super::machine::Session;
use super::output::{Outbox, Output};
use super::pacing::AttemptLimits;
use super::phase::{Connecting, Phase, Resolving};
use crate::hosts::Attempt;
use crate::hosts::connect_string::{HostPort, Scheme};
use crate::types::moment::Moment;

/// How long the session waits for a lookup before it begins to look up the next server, too.
const STAGGER: Duration = Duration::from_millis(250);

/// How many addresses of one host name the session can try before it is lost, each with an attempt
/// of its own. With more, an attempt could be too short for a server under load.
const ADDRESSES_TRIED: usize = 3;

/// The maximum number of lookups that run at once. Each may occupy a thread, and no ensemble has as
/// many servers for clients.
const LOOKUPS_MAX: usize = 16;

impl<R> Session<R> {
    /// Starts to look up the server of the next attempt, unless its lookup is still running. The
    /// session waits for the result during the pause of the attempt.
    pub(super) fn resolve(&mut self, now: Moment, attempt: Attempt, out: &mut Outbox<R>) {
        let Attempt { host, pause } = attempt;
        self.phase = Phase::Resolving(Resolving { next_at: now + pause.max(STAGGER) });
        if self.lookups.len() < LOOKUPS_MAX && !self.lookups.contains(&host) {
            self.lookups.push(host.clone());
            out.push(Output::Resolve(host));
        }
    }

    /// Handles a lookup that has found the addresses of a server. If the session waits for
    /// addresses, it connects to this server. If the SASL login may block, the session first begins
    /// the login.
    pub(super) fn resolved(
        &mut self,
        now: Moment,
        host: HostPort,
        addresses: usize,
        out: &mut Outbox<R>,
    ) {
        self.lookups.retain(|other| *other != host);
        if matches!(self.phase, Phase::Resolving(_)) {
            (self.host, self.addresses) = (host, addresses);
            if !self.prepare_sasl(out) {
                self.connect(now, out);
            }
        }
    }

    /// Begins to connect to the server whose addresses were found. There may be a different server
    /// at each address, and each attempt begins with a different address.
    pub(super) fn connect(&mut self, now: Moment, out: &mut Outbox<R>) {
        let servers = self.hosts.size().max(self.addresses.min(ADDRESSES_TRIED));
        let limits = AttemptLimits {
            session_timeout: self.timers.timeout(),
            time_left: self.timers.time_left(now),
            servers,
            has_session: self.identity.is_known,
            is_urgent: self.is_urgent,
            is_tls: self.host.scheme() == Scheme::Tls,
        };
        let deadline = self.pacer.begin_attempt(now, limits);
        self.phase = Phase::Connecting(Connecting { began_at: now, deadline });
        out.push(Output::Connect(self.host.clone()));
    }

    /// Handles a lookup that has failed. If no other lookup is running, the session tries the next
    /// server.
    pub(super) fn unresolved(&mut self, now: Moment, host: &HostPort, out: &mut Outbox<R>) {
        self.lookups.retain(|other| other != host);
        if matches!(self.phase, Phase::Resolving(_)) && self.lookups.is_empty() {
            self.try_next(now, out);
        }
    }
}
