//! Limits the number and the length of log lines that clients and other peers can cause.

use std::borrow::Cow;
use std::collections::BTreeMap;
use std::net::IpAddr;
use std::time::Duration;

use znode::Moment;

/// The maximum number of lines in each [`PERIOD`], for each topic and for each reason to refuse
/// clients. A few lines are enough to identify the cause.
const BURST: u32 = 5;
const PERIOD: Duration = Duration::from_secs(10);

/// The maximum number of lines about expired sessions in each [`PERIOD`]. It is higher because an
/// operator may look for any session that has lost its locks. But there must be a maximum, because
/// every client can open sessions and let them expire.
const SESSIONS_BURST: u32 = 100;

/// The number of characters at the beginning of a long text that are logged, and also the number at
/// its end.
const SHOWN_MAX: usize = 200;

/// The topics of log lines that clients or unknown peers can cause repeatedly.
#[derive(Debug, Clone, Copy)]
pub(crate) enum LogTopic {
    /// Connections that cannot be accepted.
    Connections,
    /// Failed authentication.
    Authentication,
    /// Clients that have seen newer data than this server has.
    Clients,
    /// Writes that are refused because of their content, and writes that exceed a quota.
    Writes,
    /// Connections between servers that fail, and invalid data on the ports for other servers.
    Servers,
    /// Expired sessions.
    Sessions,
    /// Failed TLS handshakes.
    #[cfg(feature = "__tls")]
    Tls,
}

/// The limits for log lines: one for each topic, and one for each reason to refuse clients.
#[derive(Debug, Default)]
pub(crate) struct LogLimits {
    topics: [LogLimit; 7],
    /// The limits for lines about refused clients. The key is the log message, which states the
    /// reason.
    refusals: BTreeMap<&'static str, RefusalLimit>,
}

/// The limit for the log lines about one topic.
#[derive(Debug, Default)]
pub(crate) struct LogLimit {
    period_began: Moment,
    logged: u32,
    suppressed: u64,
}

#[derive(Debug, Default)]
struct RefusalLimit {
    limit: LogLimit,
    /// The addresses of the clients that were logged in this period. There are at most [`BURST`].
    clients: Vec<IpAddr>,
}

/// The permission to write one log line.
#[derive(Debug, PartialEq, Eq)]
pub(crate) struct Admitted {
    /// The number of lines about this topic that were suppressed since the previous line; `None` if
    /// there were none.
    pub(crate) suppressed: Option<u64>,
}

impl LogLimits {
    /// Returns the permission to log a line about this topic now, or `None` if there were too many.
    pub(crate) fn admit(&mut self, topic: LogTopic, now: Moment) -> Option<Admitted> {
        let limit = &mut self.topics[topic as usize];
        match topic {
            LogTopic::Sessions => limit.admit_up_to(SESSIONS_BURST, now),
            _ => limit.admit_at(now),
        }
    }

    /// Returns the permission to log the refusal of a client now. `message` states the reason. In
    /// each period, one line is allowed for each client address and reason, so that a client that
    /// connects all the time does not hide other clients.
    pub(crate) fn admit_refusal(
        &mut self,
        message: &'static str,
        client: IpAddr,
        now: Moment,
    ) -> Option<Admitted> {
        let RefusalLimit { limit, clients } = self.refusals.entry(message).or_default();
        if limit.begin_period(now) {
            clients.clear();
        }
        if clients.contains(&client) {
            limit.suppressed += 1;
            return None;
        }
        let line = limit.admit(BURST)?;
        clients.push(client);
        Some(line)
    }
}

impl LogLimit {
    /// Returns the permission to log a line now, or `None` if there were too many.
    pub(crate) fn admit_at(&mut self, now: Moment) -> Option<Admitted> {
        self.admit_up_to(BURST, now)
    }

    fn admit_up_to(&mut self, lines_max: u32, now: Moment) -> Option<Admitted> {
        self.begin_period(now);
        self.admit(lines_max)
    }

    /// Begins a new period if the current period is over. Returns whether a new period has begun.
    fn begin_period(&mut self, now: Moment) -> bool {
        let is_over = now.since(self.period_began) >= PERIOD;
        if is_over {
            self.period_began = now;
            self.logged = 0;
        }
        is_over
    }

    fn admit(&mut self, lines_max: u32) -> Option<Admitted> {
        if self.logged == lines_max {
            self.suppressed += 1;
            return None;
        }
        self.logged += 1;
        let suppressed = std::mem::take(&mut self.suppressed);
        Some(Admitted { suppressed: (suppressed > 0).then_some(suppressed) })
    }
}

/// Returns a text for a log line. If the text is long, its middle is omitted: clients and other
/// servers can send a text with a million characters.
pub(crate) fn shortened(text: &str) -> Cow<'_, str> {
    let omitted_from = text.char_indices().nth(SHOWN_MAX).map(|(at, _)| at);
    let omitted_to = text.char_indices().rev().nth(SHOWN_MAX - 1).map(|(at, _)| at);
    match (omitted_from, omitted_to) {
        (Some(from), Some(to)) if from < to => {
            Cow::Owned(format!("{} … {}", &text[..from], &text[to..]))
        }
        _ => Cow::Borrowed(text),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn middle_of_a_long_text_is_not_logged() {
        let short = "ö".repeat(2 * SHOWN_MAX);
        assert_eq!(shortened(&short), short);
        let long = format!("server.1={}: no port", "ö".repeat(1_000_000));
        let logged = shortened(&long);
        assert!(logged.starts_with("server.1=ö") && logged.ends_with("ö: no port"), "{logged}");
        assert_eq!(logged.chars().count(), 2 * SHOWN_MAX + 3);
    }

    /// The first line of the next period contains the number of suppressed lines.
    #[test]
    fn suppressed_log_lines_are_reported_in_the_next_period() {
        let mut limits = LogLimits::default();
        let begin = Moment::START + Duration::from_secs(60);
        let admitted = (0..100).filter_map(|_| limits.admit(LogTopic::Clients, begin));
        let admitted: Vec<_> = admitted.collect();
        assert_eq!(admitted.len(), 5);
        assert!(admitted.iter().all(|line| line.suppressed.is_none()));
        let next = begin + PERIOD;
        assert_eq!(limits.admit(LogTopic::Clients, next), Some(Admitted { suppressed: Some(95) }));
        assert_eq!(limits.admit(LogTopic::Clients, next), Some(Admitted { suppressed: None }));
    }

    #[test]
    fn each_log_topic_has_its_own_limit() {
        let mut limits = LogLimits::default();
        while limits.admit(LogTopic::Connections, Moment::START).is_some() {}
        assert!(limits.admit(LogTopic::Servers, Moment::START).is_some());
    }

    #[test]
    fn log_lines_about_expired_sessions_are_limited() {
        let mut limits = LogLimits::default();
        let lines = (0..1000).filter(|_| limits.admit(LogTopic::Sessions, Moment::START).is_some());
        assert_eq!(lines.count(), 100);
    }

    /// So a client that connects all the time does not hide other clients.
    #[test]
    fn refused_client_is_logged_once_in_each_period() {
        let address = |host: u8| IpAddr::from([10, 0, 0, host]);
        let mut limits = LogLimits::default();
        let begin = Moment::START + Duration::from_secs(60);
        let mut logged = |host, now| limits.admit_refusal("too many", address(host), now);
        assert_eq!(logged(1, begin), Some(Admitted { suppressed: None }));
        assert!((0..100).all(|_| logged(1, begin).is_none()));
        assert_eq!(logged(2, begin), Some(Admitted { suppressed: Some(100) }));
        let others = (3..=20).filter(|host| logged(*host, begin).is_some());
        assert_eq!(others.count(), 3, "five lines in each period");
        assert_eq!(logged(1, begin + PERIOD), Some(Admitted { suppressed: Some(15) }));
    }

    #[test]
    fn every_refusal_reason_has_its_own_log_limit() {
        let client = IpAddr::from([10, 0, 0, 1]);
        let mut limits = LogLimits::default();
        for message in ["too many", "too long"] {
            assert!(limits.admit_refusal(message, client, Moment::START).is_some());
            assert!(limits.admit_refusal(message, client, Moment::START).is_none());
        }
    }
}
