//! The steps that a backlog asks of a call, and their results.

use std::collections::BTreeSet;
use std::time::Duration;

use znode::Zxid;

use crate::queue::names::ItemPosition;

/// The `pzxid` and the number of children of a queue's node, and of the parent of its claims. They
/// change with the lists.
pub(in crate::queue) type Versions = [(Zxid, i32); 2];

/// The `czxid` of a queue's node, and a number that changes when an item is put.
pub(in crate::queue) type Puts = (Zxid, u32);

/// How a call waits if there is no item.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(in crate::queue) enum Role {
    /// It does not wait.
    Once,
    /// It watches the queue, and joins the [line](crate::queue::wait_queue) if it has many rivals.
    Outside,
    /// It watches the queue: it is the first in line, or does not use the line.
    Watcher,
    /// It waits for the client before it in line.
    Predecessors,
}

/// What a consumer knows about the node that delays an item.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(in crate::queue) enum Delay {
    None,
    /// The node has to be read. If it has this `czxid`, the delay is over.
    Unread(Option<Zxid>),
    /// The delay with this `czxid` is over. `None` if this client is not allowed to read it.
    Over(Option<Zxid>),
    /// The delay lasts for this time.
    Running(Duration, Option<Zxid>),
}

/// An item that a consumer should try to take.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(in crate::queue) struct Candidate {
    pub(in crate::queue) place: ItemPosition,
    pub(in crate::queue) delay: Delay,
    /// Whether the item was listed a moment ago.
    pub(super) is_new: bool,
    /// Whether the item is one of few whose time has come. A miss then costs less than avoiding it.
    pub(super) is_trickling: bool,
}

/// The time of the monotonic clock, and of the wall clock in milliseconds since 1970.
#[derive(Debug, Clone, Copy)]
pub(in crate::queue) struct Now {
    pub(in crate::queue) elapsed: Duration,
    pub(in crate::queue) wall_ms: i64,
}

/// The nodes of a queue.
#[derive(Debug, Default)]
pub(in crate::queue) struct Listing {
    pub(in crate::queue) items: Vec<ItemPosition>,
    /// The names of claims and delays.
    pub(in crate::queue) claims: BTreeSet<String>,
    pub(in crate::queue) puts: Puts,
    pub(in crate::queue) versions: Versions,
    pub(in crate::queue) is_watched: bool,
}

/// What a call has to do next.
#[derive(Debug, PartialEq, Eq)]
pub(in crate::queue) enum Step {
    Try(Candidate),
    /// There is no item, and the call does not wait.
    GiveUp,
    List {
        watch: bool,
    },
    CountPuts,
    ReadVersions,
    /// Read the delays of these items. A delay with the given `czxid` is over.
    ReadDelays(Vec<(ItemPosition, Option<Zxid>)>),
    /// Wait for the watches of the list, for at most this time.
    Wait(Option<Duration>),
    Sleep(Duration),
    /// Join the line if the call is not in it yet, and wait for a turn.
    WaitInLine,
}

/// The result of the previous step.
#[derive(Debug)]
pub(in crate::queue) enum Input {
    /// The call begins, or tries another item.
    Begin,
    Listed(Listing),
    Counted(Puts),
    VersionsRead(Versions),
    DelaysRead(Vec<(ItemPosition, Delay)>),
    Notified,
    TimedOut,
    Slept,
    /// The call should look at the queue, and has this role from now on.
    Turn(Role),
}
