//! Leaves a silent server early, if it also ignores a liveness probe while another server leads.
//!
//! Silence alone does not tell a frozen server from a slow ensemble, and a client that left slow
//! servers would get no write done. A server replies to `srvr` without its disk and without its
//! leader. So the session sends that word on a second connection: first to its own server, and then
//! to the others. If none of them leads, none could serve the session either.
//!
//! `io/net/liveness_probes.rs` runs these probes. The search probes of `rebalance.rs` are unrelated:
//! they look for a better server while the current one works.

use std::time::Duration;

use super::machine::Session;
use super::output::{Outbox, Unconfirmed};
use super::phase::Phase;
use super::urgency::LAST_READ;
use crate::hosts::connect_string::HostPort;
use crate::types::backoff::Backoff;
use crate::types::moment::Moment;

/// The silence after which the session probes its own server.
const SILENCE: Duration = Duration::from_secs(1);

/// How long the session probes only its own server. That server can still reply afterwards, so on a
/// slow link, too, it counts as frozen only if the leader is faster by this time.
const HEAD_START: Duration = Duration::from_millis(750);

/// The backoff after each reply from the session's own server, which may be overloaded.
const REPLIED_BACKOFF: Backoff = Backoff::new(Duration::from_millis(500), Duration::from_secs(8));

/// The backoff between two rounds of probes, while the session waits for the election of a leader.
const LEADERLESS_BACKOFF: Backoff =
    Backoff::new(Duration::from_millis(500), Duration::from_secs(2));

/// The longest ping interval. An idle session notices a silence only after a ping.
const PING_MAX: Duration = Duration::from_secs(2);

/// The state of a session's liveness probes.
#[derive(Debug)]
pub(super) struct Liveness {
    hosts: Vec<HostPort>,
    /// The newest check. It ends when the session's own server replies to a probe, and no longer
    /// counts once its silence has ended.
    check: Option<Check>,
    backoff: Option<ProbeBackoff>,
}

/// The liveness probes that one period of silence has caused.
#[derive(Debug, Clone, Copy)]
struct Check {
    /// The beginning of the silence.
    silent_since: Moment,
    stage: Stage,
    /// When the next stage begins.
    next_at: Moment,
}

#[derive(Debug, Clone, Copy)]
enum Stage {
    /// The session has probed only its own server.
    ProbedOwn,
    /// The session has probed all servers. If none leads, it probes all again.
    ProbedAll { earlier_rounds: u32 },
    /// Another server leads. The session reads what has arrived, and then leaves.
    LeaderFound,
}

/// The backoff after the newest reply from the session's own server. It does not delay probes of
/// the next server.
#[derive(Debug)]
struct ProbeBackoff {
    host: HostPort,
    /// The number of delays right before this one.
    earlier_delays: u32,
    until: Moment,
}

impl<R> Session<R> {
    /// Enables liveness probes. `hosts` is the list of all servers.
    pub(crate) fn leave_silent_server(&mut self, hosts: &[HostPort]) {
        self.liveness = Some(Liveness { hosts: Vec::new(), check: None, backoff: None });
        self.update_liveness_hosts(hosts);
    }

    /// Handles a server's reply to a [liveness probe](Outbox::liveness_probes). Closing the probe's
    /// connection counts as a reply, too.
    pub(crate) fn handle_liveness_reply(&mut self, now: Moment, host: &HostPort, is_leader: bool) {
        let Some(liveness) = &mut self.liveness else { return };
        let Some(check) = &mut liveness.check else { return };

        if *host == self.host {
            // The server is slow, but not frozen, so the session stays.
            let silent_since = check.silent_since;
            liveness.check = None;
            liveness.back_off(now, host, silent_since);
        } else if is_leader && matches!(check.stage, Stage::ProbedAll { .. }) {
            check.stage = Stage::LeaderFound;
            check.next_at = now + LAST_READ;
        }
    }

    /// Records a new list of servers. With only one server, the session sends neither probes nor
    /// additional pings.
    pub(super) fn update_liveness_hosts(&mut self, hosts: &[HostPort]) {
        if let Some(liveness) = &mut self.liveness {
            liveness.hosts = hosts.to_vec();
            self.timers.limit_ping_interval((hosts.len() > 1).then_some(PING_MAX));
        }
    }

    /// Returns when [`handle_liveness_deadline`](Self::handle_liveness_deadline) is due, if nothing
    /// arrives until then.
    #[inline]
    pub(super) fn liveness_deadline(&self) -> Moment {
        let Some(liveness) = &self.liveness else { return Moment::NEVER };
        // There is no other server to move to.
        if liveness.hosts.len() <= 1 {
            return Moment::NEVER;
        }
        let Some(silent_since) = self.silent_since() else { return Moment::NEVER };

        let due_at = if let Some(check) = liveness.check_for(silent_since) {
            check.next_at
        } else if let Some(backoff) = liveness.backoff_for(&self.host) {
            backoff.until.max(silent_since + SILENCE)
        } else {
            silent_since + SILENCE
        };
        due_at.max(self.pacer.probes_allowed_at())
    }

    /// Begins the next [`Stage`]: probes the session's own server, probes all servers, or leaves
    /// the silent one. The replies go to [`handle_liveness_reply`](Self::handle_liveness_reply).
    pub(super) fn handle_liveness_deadline(&mut self, now: Moment, out: &mut Outbox<R>) {
        let Some(silent_since) = self.silent_since() else { return };
        let Some(liveness) = &mut self.liveness else { return };

        let Some(check) = liveness.check_for(silent_since) else {
            out.liveness_probes.push(self.host.clone());
            let next_at = now + HEAD_START;
            liveness.check = Some(Check { silent_since, stage: Stage::ProbedOwn, next_at });
            return;
        };

        let earlier_rounds = match check.stage {
            Stage::ProbedOwn => 0,
            Stage::ProbedAll { earlier_rounds } => earlier_rounds.saturating_add(1),
            Stage::LeaderFound if matches!(self.phase, Phase::Connected(_)) => {
                return self.give_up_connection(now, Unconfirmed::Silent, out);
            }
            Stage::LeaderFound => return self.give_up_attempt(now, out),
        };

        out.liveness_probes.extend_from_slice(&liveness.hosts);
        liveness.check = Some(Check {
            silent_since,
            stage: Stage::ProbedAll { earlier_rounds },
            next_at: now + LEADERLESS_BACKOFF.delay(earlier_rounds),
        });
    }

    /// Returns since when the session has waited for its server without receiving anything, or
    /// `None` if it expects nothing from a server.
    fn silent_since(&self) -> Option<Moment> {
        match &self.phase {
            Phase::Connecting(connecting) => Some(connecting.began_at),
            Phase::Handshaking(handshaking) => Some(handshaking.sent_at),
            Phase::Authenticating(login) => login.asked.as_ref().map(|request| request.sent_at),
            Phase::Connected(connected) => {
                let request_sent_at = self.pending.front().map(|sent| sent.sent_at);
                let ping_sent_at = connected.pings.front().copied();
                let oldest_sent_at = request_sent_at.into_iter().chain(ping_sent_at).min()?;
                Some(oldest_sent_at.max(connected.last_received))
            }
            Phase::Waiting(_) | Phase::Resolving(_) | Phase::Preparing | Phase::Over(_) => None,
        }
    }
}

impl Liveness {
    /// Delays the next probe of `host`, which has replied to a probe after a silence.
    fn back_off(&mut self, now: Moment, host: &HostPort, silent_since: Moment) {
        let mut earlier_delays = 0;
        // The backoff grows only if the server was silent again soon after the previous delay.
        if let Some(previous) = self.backoff_for(host)
            && silent_since < previous.until + REPLIED_BACKOFF.delay(previous.earlier_delays)
        {
            earlier_delays = previous.earlier_delays.saturating_add(1);
        }

        let until = now + REPLIED_BACKOFF.delay(earlier_delays);
        self.backoff = Some(ProbeBackoff { host: host.clone(), earlier_delays, until });
    }

    fn backoff_for(&self, host: &HostPort) -> Option<&ProbeBackoff> {
        self.backoff.as_ref().filter(|backoff| backoff.host == *host)
    }

    /// Returns the check for the silence that began at `silent_since`, if there is one.
    fn check_for(&self, silent_since: Moment) -> Option<Check> {
        self.check.filter(|check| check.silent_since == silent_since)
    }
}
