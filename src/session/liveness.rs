//! Leaves a silent server early, if it also ignores a question while another server leads.
//!
//! Silence alone does not tell a frozen server from a slow ensemble, and a client that left slow
//! servers would get no write done. A server answers `srvr` without its disk and without its
//! leader. So the session sends that word on a second connection: first to its own server, and then
//! to the others. If none of them leads, none could serve the session either.

use std::time::Duration;

use super::machine::Session;
use super::output::{Outbox, Unconfirmed};
use super::phase::Phase;
use super::urgency::LAST_READ;
use crate::hosts::connect_string::HostPort;
use crate::types::backoff::Backoff;
use crate::types::moment::Moment;

/// The silence after which the session asks its own server.
const SILENCE: Duration = Duration::from_secs(1);

/// How long only the own server is asked. It can still answer afterwards, so on a slow link, too,
/// it counts as frozen only if the leader is faster by this time.
const HEAD_START: Duration = Duration::from_millis(750);

/// The delay after each reply of the own server, which may be overloaded.
const ANSWERED_BACKOFF: Backoff = Backoff::new(Duration::from_millis(500), Duration::from_secs(8));
/// The delay between two rounds, while the session waits for the election of a leader.
const LEADERLESS_BACKOFF: Backoff =
    Backoff::new(Duration::from_millis(500), Duration::from_secs(2));

/// The longest time without a packet. An idle session notices a silence only after a ping.
const PING_MAX: Duration = Duration::from_secs(2);

/// The questions of a session that leaves silent servers.
#[derive(Debug)]
pub(super) struct Inquiry {
    hosts: Vec<HostPort>,
    /// The newest question that the own server has not answered. It ends with its silence.
    question: Option<Question>,
    pause: Option<Pause>,
}

/// The pause after the newest answer of the own server. It does not delay questions to the next one.
#[derive(Debug)]
struct Pause {
    host: HostPort,
    /// The number of pauses right before this one.
    earlier: u32,
    until: Moment,
}

#[derive(Debug, Clone, Copy)]
struct Question {
    /// The beginning of the silence that has caused the question.
    silent_since: Moment,
    stage: Stage,
    /// When the next stage begins.
    next_at: Moment,
}

#[derive(Debug, Clone, Copy)]
enum Stage {
    AskedOwn,
    /// The others were asked, too, after this number of earlier rounds. If none leads, all are
    /// asked again.
    AskedAll(u32),
    /// Another server leads. The session reads what has arrived, and then leaves.
    LeaderFound,
}

impl<R> Session<R> {
    /// Makes the session leave a silent server for another one of `hosts`, which are all servers.
    pub(crate) fn leave_silent_server(&mut self, hosts: &[HostPort]) {
        self.inquiry = Some(Inquiry { hosts: Vec::new(), question: None, pause: None });
        self.update_inquiry(hosts);
    }

    /// Handles the answer of a server to one of the [`questions`](Outbox::questions). A server that
    /// has closed the connection has answered, too.
    pub(crate) fn question_answered(&mut self, now: Moment, host: &HostPort, is_leader: bool) {
        let Some(inquiry) = &mut self.inquiry else { return };
        let Some(question) = &mut inquiry.question else { return };
        if *host == self.host {
            let silent_since = question.silent_since;
            let earlier = match inquiry.pause_for(host) {
                // The server was silent again soon after the previous pause.
                Some(last) if silent_since < last.until + ANSWERED_BACKOFF.delay(last.earlier) => {
                    last.earlier.saturating_add(1)
                }
                _ => 0,
            };
            let until = now + ANSWERED_BACKOFF.delay(earlier);
            inquiry.pause = Some(Pause { host: host.clone(), earlier, until });
            inquiry.question = None;
        } else if is_leader && matches!(question.stage, Stage::AskedAll(_)) {
            (question.stage, question.next_at) = (Stage::LeaderFound, now + LAST_READ);
        }
    }

    /// Takes note of a new list of servers. With only one, the session neither asks nor pings more.
    pub(super) fn update_inquiry(&mut self, hosts: &[HostPort]) {
        if let Some(inquiry) = &mut self.inquiry {
            inquiry.hosts = hosts.to_vec();
            self.timers.limit_ping((hosts.len() > 1).then_some(PING_MAX));
        }
    }

    /// Returns when [`inquire`](Self::inquire) is due, if nothing arrives until then.
    #[inline]
    pub(super) fn inquiry_deadline(&self) -> Moment {
        let Some(inquiry) = &self.inquiry else { return Moment::NEVER };
        let Some(since) = self.silent_since().filter(|_| inquiry.hosts.len() > 1) else {
            return Moment::NEVER;
        };
        let due = match inquiry.question_about(since) {
            Some(question) => question.next_at,
            None => {
                let paused_until = inquiry.pause_for(&self.host).map_or(since, |pause| pause.until);
                paused_until.max(since + SILENCE)
            }
        };
        due.max(self.pacer.probes_from())
    }

    /// Asks the next servers, or leaves the silent one.
    pub(super) fn inquire(&mut self, now: Moment, out: &mut Outbox<R>) {
        let Some(silent_since) = self.silent_since() else { return };
        let Some(inquiry) = &mut self.inquiry else { return };
        let stage = inquiry.question_about(silent_since).map(|question| question.stage);
        let mut ask_all = |earlier: u32| {
            out.questions.extend_from_slice(&inquiry.hosts);
            (Stage::AskedAll(earlier), LEADERLESS_BACKOFF.delay(earlier))
        };
        let (stage, wait) = match stage {
            None => {
                out.questions.push(self.host.clone());
                (Stage::AskedOwn, HEAD_START)
            }
            Some(Stage::AskedOwn) => ask_all(0),
            Some(Stage::AskedAll(earlier)) => ask_all(earlier.saturating_add(1)),
            Some(Stage::LeaderFound) if matches!(self.phase, Phase::Connected(_)) => {
                return self.give_up_connection(now, Unconfirmed::Silent, out);
            }
            Some(Stage::LeaderFound) => return self.give_up_attempt(now, out),
        };
        inquiry.question = Some(Question { silent_since, stage, next_at: now + wait });
    }

    /// Returns since when the session waits for its server without receiving anything.
    fn silent_since(&self) -> Option<Moment> {
        match &self.phase {
            Phase::Connecting(connecting) => Some(connecting.began_at),
            Phase::Handshaking(handshaking) => Some(handshaking.sent_at),
            Phase::Authenticating(login) => login.asked.as_ref().map(|asked| asked.sent_at),
            Phase::Connected(connected) => {
                let request = self.pending.front().map(|sent| sent.sent_at);
                let oldest = request.into_iter().chain(connected.pings.front().copied()).min()?;
                Some(oldest.max(connected.last_received))
            }
            Phase::Waiting(_) | Phase::Resolving(_) | Phase::Preparing | Phase::Over(_) => None,
        }
    }
}

impl Inquiry {
    fn pause_for(&self, host: &HostPort) -> Option<&Pause> {
        self.pause.as_ref().filter(|pause| pause.host == *host)
    }

    fn question_about(&self, silent_since: Moment) -> Option<Question> {
        self.question.filter(|question| question.silent_since == silent_since)
    }
}
