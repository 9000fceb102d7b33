//! The steps that a backlog asks of a call, and their results.

use std::collections::BTreeSet;
use std::time::Duration;

use znode::Zxid;

use crate::queue::format::names::ItemPosition;

/// The `pzxid` and the number of children of a queue's node, and of the parent of its claims. They
/// change with the lists.
pub(crate) type Versions = [(Zxid, i32); 2];

/// The `czxid` of a queue's node, and a number that changes when an item is put.
pub(crate) type Puts = (Zxid, u32);

/// How a call waits if there is no item.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Role {
    /// It does not wait.
    NoWait,
    /// It watches the items, and joins the [wait queue](crate::queue::search::wait_queue) if it has many
    /// contenders. Most calls that wait begin with this role.
    Unqueued,
    /// It watches the items: it is the head of the wait queue, or does not use the wait queue.
    Watcher,
    /// It is in the wait queue, and waits for its predecessor.
    Queued,
}

/// What a consumer knows about the node that delays an item.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Delay {
    /// The item has no delay node.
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
pub(crate) struct Candidate {
    pub(crate) position: ItemPosition,
    pub(crate) delay: Delay,
    /// The number of this attempt among those of the consumer.
    pub(super) claim: u64,
    /// Whether the item was listed a moment ago.
    pub(super) is_new: bool,
    /// Whether the item is one of few that have just become ready. A miss then costs less than
    /// avoiding it.
    pub(super) is_trickling: bool,
}

/// The time of the monotonic clock, and of the wall clock in milliseconds since 1970.
#[derive(Debug, Clone, Copy)]
pub(crate) struct Now {
    pub(crate) elapsed: Duration,
    pub(crate) wall_ms: i64,
}

/// The nodes of a queue.
#[derive(Debug, Default)]
pub(crate) struct Listing {
    pub(crate) items: Vec<ItemPosition>,
    /// The names of claims and delays.
    pub(crate) claims: BTreeSet<String>,
    pub(crate) puts: Puts,
    pub(crate) versions: Versions,
    pub(crate) is_watched: bool,
}

/// What a call has to do next.
#[derive(Debug, PartialEq, Eq)]
pub(crate) enum Step {
    /// End the search, and try to take this item.
    Try(Candidate),
    /// There is no item, and the call does not wait.
    GiveUp,
    /// List the items and their claims, and watch both lists if `watch` is set.
    List { watch: bool },
    /// Check whether an item was put since the list was read.
    CountPuts,
    /// Check whether the lists have changed at all. That is cheaper than reading a long list.
    ReadVersions,
    /// Read the delays of these items. A delay with the given `czxid` is over.
    ReadDelays(Vec<(ItemPosition, Option<Zxid>)>),
    /// Wait for the watches of the list, for at most this time.
    Wait(Option<Duration>),
    /// Wait for this time, without a watch.
    Sleep(Duration),
    /// Join the wait queue if the call is not in it yet, and wait there until it is woken.
    UseWaitQueue,
}

/// The result of the previous step.
#[derive(Debug)]
pub(crate) enum Input {
    /// The call begins, or tries another item.
    Begin,
    Listed(Listing),
    Counted(Puts),
    VersionsRead(Versions),
    DelaysRead(Vec<(ItemPosition, Delay)>),
    /// A watch has fired during [`Step::Wait`].
    Notified,
    /// No watch has fired during [`Step::Wait`].
    TimedOut,
    Slept,
    /// The call should look for an item, and has this role from now on.
    WokenInWaitQueue(Role),
}
