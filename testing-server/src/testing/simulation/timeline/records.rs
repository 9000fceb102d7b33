//! The records of a run: messages, and marks on the lanes of servers, locks and clients.

use std::collections::{BTreeMap, VecDeque};
use std::fmt;
use std::time::Duration;

use znode::{SessionId, Zxid};

/// The maximum number of messages, and of marks, in a timeline. The newest ones are kept, since a
/// run ends with its failure. With more of them, a browser would take seconds to show the page.
const MESSAGES_MAX: usize = 5_000;
const MARKS_MAX: usize = 5_000;

/// A lane of the timeline.
#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord)]
pub(super) enum Lane {
    /// All servers and clients.
    System,
    /// A server.
    Server(u64),
    /// A lock, with its path.
    Lock(String),
    /// A client.
    Client(usize),
    /// The other systems to which clients write.
    External,
    /// The client with this session. [`Records::find_owners`] replaces this lane by the lane of the
    /// client.
    Owner(SessionId),
}

impl fmt::Display for Lane {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::System => f.write_str("whole system"),
            Self::Server(id) => write!(f, "server {id}"),
            Self::Lock(path) => write!(f, "lock {path}"),
            Self::Client(number) => write!(f, "client {number}"),
            Self::External => f.write_str("other systems"),
            Self::Owner(session) => write!(f, "session {session}"),
        }
    }
}

/// The description of a message.
#[derive(Debug, Clone, PartialEq, Eq, Default)]
pub(super) struct Description {
    pub(super) text: String,
    /// The paths in the message.
    pub(super) paths: Vec<String>,
    /// The session that a server confirms to its client with this message.
    pub(super) session: Option<SessionId>,
    /// The transaction that the message proposes, acknowledges or commits.
    pub(super) zxid: Option<Zxid>,
}

impl Description {
    /// The maximum number of paths in the text.
    const PATHS_SHOWN: usize = 3;

    pub(super) fn new(text: impl Into<String>) -> Self {
        Self { text: text.into(), ..Self::default() }
    }

    /// Creates a description that names these paths.
    pub(super) fn about(what: &str, paths: Vec<String>) -> Self {
        let mut text = what.to_owned();
        for (at, path) in paths.iter().take(Self::PATHS_SHOWN).enumerate() {
            text.push_str(if at == 0 { " " } else { ", " });
            text.push_str(path);
        }

        let more = paths.len().saturating_sub(Self::PATHS_SHOWN);
        if more > 0 {
            text.push_str(&format!(" and {more} more"));
        }
        Self { paths, ..Self::new(text) }
    }
}

/// A message between two lanes.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(super) struct Message {
    pub(super) from: Lane,
    pub(super) to: Lane,
    pub(super) sent: Duration,
    /// `None` if the message has not arrived.
    pub(super) arrived: Option<Duration>,
    pub(super) text: String,
    pub(super) paths: Vec<String>,
}

/// The kind of a mark.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Kind {
    /// The role of a server.
    Role,
    /// A session, from the transaction that creates it to the one that closes it.
    Session,
    /// A connection of a client to a server.
    Connection,
    /// The client whose node is the first in the wait queue of a lock.
    Lock,
    /// What a client holds according to the test.
    Held,
    /// What two clients hold at the same time according to the test.
    Overlap,
    /// A write to another system, until it arrives.
    Write,
    /// A remark of the test, or of the recording.
    Note,
    /// A fault in the plan of the simulation.
    PlannedFault,
    /// A fault that the test has injected itself.
    OwnFault,
}

/// Something that the timeline shows on one or more lanes, from a start to an end.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(super) struct Mark {
    pub(super) kind: Kind,
    pub(super) lanes: Vec<Lane>,
    pub(super) start: Duration,
    /// `None` if the mark lasts until the end of the run.
    pub(super) end: Option<Duration>,
    pub(super) text: String,
    pub(super) path: Option<String>,
    /// The session that the mark belongs to.
    pub(super) session: Option<SessionId>,
}

impl Mark {
    /// Creates a mark that lasts until the end of the run.
    pub(super) fn new(kind: Kind, lane: Lane, start: Duration, text: String) -> Self {
        Self { kind, lanes: vec![lane], start, end: None, text, path: None, session: None }
    }

    /// Sets the end of the mark to its start, for an event without a duration.
    pub(super) fn at_once(self) -> Self {
        Self { end: Some(self.start), ..self }
    }

    /// Ends the mark, and adds the reason to its text.
    pub(super) fn end_because(&mut self, now: Duration, reason: &str) {
        self.end = Some(now);
        self.text.push_str(&format!(", {reason}"));
    }

    /// Sets the session that the mark belongs to.
    pub(super) fn of(self, session: SessionId) -> Self {
        Self { session: Some(session), ..self }
    }
}

/// The newest records, and the number of older ones that were left out.
#[derive(Debug, Clone)]
pub(super) struct Newest<T> {
    records: VecDeque<T>,
    pub(super) left_out: usize,
    max: usize,
}

impl<T> Newest<T> {
    fn new(max: usize) -> Self {
        Self { records: VecDeque::new(), left_out: 0, max }
    }

    /// Adds a record and returns its number. If there are then too many records, the oldest one is
    /// removed.
    pub(super) fn push(&mut self, record: T) -> usize {
        let number = self.left_out + self.records.len();
        self.records.push_back(record);
        if self.records.len() > self.max {
            self.records.pop_front();
            self.left_out += 1;
        }
        number
    }

    /// Returns the record with this number, unless it was removed.
    pub(super) fn get_mut(&mut self, number: usize) -> Option<&mut T> {
        self.records.get_mut(number.checked_sub(self.left_out)?)
    }

    pub(super) fn iter(&self) -> impl Iterator<Item = &T> {
        self.records.iter()
    }
}

/// Everything that was recorded of a run.
#[derive(Debug, Clone)]
pub(super) struct Records {
    pub(super) servers: Vec<u64>,
    pub(super) client_count: usize,
    pub(super) messages: Newest<Message>,
    pub(super) marks: Newest<Mark>,
    /// The client of each session.
    pub(super) clients: BTreeMap<SessionId, usize>,
    /// The number of pings between servers, which are not recorded.
    pub(super) ping_count: usize,
}

impl Default for Records {
    fn default() -> Self {
        Self {
            servers: Vec::new(),
            client_count: 0,
            messages: Newest::new(MESSAGES_MAX),
            marks: Newest::new(MARKS_MAX),
            clients: BTreeMap::new(),
            ping_count: 0,
        }
    }
}

impl Records {
    /// Ends a mark.
    pub(super) fn end(&mut self, mark: usize, now: Duration) {
        if let Some(mark) = self.marks.get_mut(mark) {
            mark.end = Some(now);
        }
    }

    /// Replaces the lanes of sessions by those of their clients, and names the holders of locks.
    /// This is only possible at the end of the run, because a session is created before the server
    /// confirms it to the client.
    pub(super) fn find_owners(&mut self) {
        let Self { marks, clients, .. } = self;
        for mark in &mut marks.records {
            for lane in &mut mark.lanes {
                if let Lane::Owner(session) = &*lane
                    && let Some(client) = clients.get(session)
                {
                    *lane = Lane::Client(*client);
                }
            }

            if mark.kind == Kind::Lock
                && let Some(session) = mark.session
            {
                let client = clients.get(&session).map(|client| Lane::Client(*client));
                let holder = client.unwrap_or(Lane::Owner(session));
                mark.text = format!("{holder}, {}", mark.text);
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn oldest_records_are_left_out_and_counted() {
        let mut newest = Newest::new(3);
        let numbers: Vec<usize> = (0..5).map(|record| newest.push(record * 10)).collect();
        assert_eq!(numbers, [0, 1, 2, 3, 4]);
        assert_eq!(newest.iter().copied().collect::<Vec<_>>(), [20, 30, 40]);
        assert_eq!(newest.left_out, 2);
        for removed_or_unknown in [1, 5] {
            assert_eq!(newest.get_mut(removed_or_unknown), None);
        }
        assert_eq!(newest.get_mut(4), Some(&mut 40));
    }

    #[test]
    fn message_description_names_at_most_three_paths() {
        let paths = |count: usize| (1..=count).map(|at| format!("/{at}")).collect::<Vec<_>>();
        let text = |count| Description::about("Multi", paths(count)).text;
        assert_eq!(text(0), "Multi");
        assert_eq!(text(3), "Multi /1, /2, /3");
        assert_eq!(text(5), "Multi /1, /2, /3 and 2 more");
    }
}
