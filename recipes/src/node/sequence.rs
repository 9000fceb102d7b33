//! The names of sequential nodes: which children are contenders for a lock, in which order, and
//! which of them hold the lock.
//!
//! This file is sans-IO: it derives everything from a list of names.

mod downgrade;
mod foreign;
pub mod inspect;

use std::cmp::Reverse;
use std::collections::BTreeMap;

pub(crate) use self::downgrade::Downgrade;
pub(crate) use self::foreign::strip_uuid;
use self::foreign::{Foreign, split_sequential};
use super::layout::{Layout, NameOptions};
use super::mode::Mode;

/// How a recipe names its contenders, the clients that want a lock: by a prefix, a marker, and the
/// sequence number that the server appends.
///
/// A child is a contender if the last occurrence of a marker in its name is followed by a sequence
/// number. A child with the marker of another recipe shows that the path is used for two purposes,
/// and such contenders would not exclude each other, so this is an error.
///
/// The node of another Rust client is a contender if that client also waits for our nodes, and an
/// error otherwise: such a client may hold the lock wherever its node is in the queue. All other
/// children are no contenders, but a lock asks whether [sequential ones](UnknownChild) are
/// ephemeral. (Curator counts every child: CURATOR-43.)
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) struct Naming {
    curator: Markers,
    kazoo: Markers,
}

/// The markers that clients of one library put into the names of their nodes.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
struct Markers {
    exclusive: &'static str,
    shared: Option<&'static str>,
}

/// The sequence number that a server has appended to the name of a sequential node.
///
/// The number says how many children were created below the same parent before this one. It is a
/// signed 32-bit number with ten digits. After 2³¹ − 1, it continues with negative numbers.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) struct Sequence(i32);

/// A child that belongs to a contender for the lock.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) struct ContenderNode<'a> {
    pub(crate) sequence: Sequence,
    pub(crate) mode: Mode,
    pub(crate) name: &'a str,
}

/// A sequential child with a name that no known recipe uses. If it is ephemeral, it may hold the
/// lock of another library.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) struct UnknownChild<'a> {
    pub(crate) name: &'a str,
    /// The name without its sequence number.
    pub(crate) prefix: &'a str,
    pub(crate) sequence: Sequence,
}

/// The position of a contender in a lock's wait queue.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum QueuePosition<'a> {
    /// The contender holds the lock.
    Held,
    /// The contender has to wait.
    Predecessors(Predecessors<'a>),
    /// The contender's node does not exist any more.
    Gone,
}

/// What a contender that has to wait knows about those before it.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) struct Predecessors<'a> {
    /// The name of the child to watch. The waiting contender cannot hold the lock before this child
    /// is deleted.
    pub(crate) nearest: &'a str,
    /// The number of contenders before the waiting one.
    pub(crate) position: usize,
}

/// Why the order of the contenders cannot be determined from a list of children.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
pub(crate) enum Refusal {
    /// A child has the highest sequence number or a negative one, so the parent has no numbers
    /// left, and the order in which the children were created is not known any more.
    #[error(
        "the number of the child {0:?} is the highest one or has overflowed; stop all clients of \
         this lock, then delete and recreate the child's parent"
    )]
    RolledOver(String),
    /// A child belongs to another recipe.
    #[error("the child {0:?} belongs to a lock or queue of another kind; use another path")]
    OtherRecipe(String),
    /// A child belongs to the `shared_lock` of `zookeeper-async`, which ignores our nodes.
    #[error(
        "the child {0:?} belongs to a shared_lock of zookeeper-async, which does not wait for this \
         client; use a Mutex with Layout::Kazoo, or another path"
    )]
    SharedLock(String),
    /// A child belongs to a lock of `zookeeper-client` that ignores our nodes.
    #[error(
        "the child {child:?} is named like a lock of zookeeper-client that may not wait for this \
         client; use a Mutex with LockOptions::name_prefix({name:?}), or another path"
    )]
    NamedLock { child: Box<str>, name: Box<str> },
    /// An [`UnknownChild`] is not known to be persistent.
    #[error(
        "the sequential child {0:?} is ephemeral or cannot be read, so it may hold the lock of \
         another library; if that lock waits for this client, give the start of its names to \
         LockOptions::name_prefix; otherwise use another path"
    )]
    UnknownLock(String),
}

/// The markers in the names of lock and queue nodes, of all recipes in this library and in others.
const MARKERS: [&str; 9] =
    ["lock-", "__lock__", "__WRIT__", "__READ__", "__rlock__", "latch-", "lease-", "queue-", "qn-"];

/// For how many prefixes of unknown children a lock asks the server. Each child can have its own.
pub(crate) const UNKNOWN_PREFIXES_MAX: usize = 16;

/// The minimum number of characters in a sequence number.
const DIGITS: usize = 10;

/// The child of a semaphore's path that is the path of its internal lock. The lock lets one client
/// at a time acquire a lease.
pub(crate) const LOCKS: &str = "locks";
/// The child of a semaphore's path that has one node for each lease that is held or wanted.
pub(crate) const LEASES: &str = "leases";

impl Naming {
    /// The names of exclusive locks: Curator's `_c_<uuid>-lock-<number>`, which go-zookeeper also
    /// uses, and kazoo's `<hex>__lock__<number>`.
    pub(crate) const LOCK: Self = Self {
        curator: Markers { exclusive: "lock-", shared: None },
        kazoo: Markers { exclusive: "__lock__", shared: None },
    };

    /// The names of read-write locks: Curator's `_c_<uuid>-__READ__<number>` and `…__WRIT__…`, and
    /// kazoo's `<hex>__rlock__<number>` and `…__lock__…`.
    pub(crate) const READ_WRITE: Self = Self {
        curator: Markers { exclusive: "__WRIT__", shared: Some("__READ__") },
        kazoo: Markers { exclusive: "__lock__", shared: Some("__rlock__") },
    };

    /// The names of the leases of a semaphore: Curator's `_c_<uuid>-lease-<number>`. Only their
    /// number matters, not their order.
    pub(crate) const LEASE: Self = Self {
        curator: Markers { exclusive: "lease-", shared: None },
        kazoo: Markers { exclusive: "lease-", shared: None },
    };

    /// The names of candidates for leadership: Curator's `_c_<uuid>-latch-<number>`.
    pub(crate) const LATCH: Self = Self {
        curator: Markers { exclusive: "latch-", shared: None },
        kazoo: Markers { exclusive: "latch-", shared: None },
    };

    /// The names of the turns at a counter. With [`Layout::Kazoo`] they are `<hex>-turn-<number>`,
    /// which no lock mistakes for the node of another lock.
    pub(crate) const TURN: Self = Self {
        curator: Markers { exclusive: "turn-", shared: None },
        kazoo: Markers { exclusive: "-turn-", shared: None },
    };

    /// Returns the name of a new node of this recipe, without the sequence number.
    pub(crate) fn prefix(self, options: &NameOptions, mode: Mode, guid: &str) -> String {
        let marker = self.markers(options.layout).for_mode(mode);
        let mut name = options.layout.prefix(&downgrade::guid_for(marker, guid), marker);
        if let Some(prefix) = &options.prefix {
            name.insert_str(0, prefix);
        }
        name
    }

    fn markers(self, layout: Layout) -> Markers {
        match layout {
            Layout::Curator | Layout::GoZookeeper => self.curator,
            Layout::Kazoo => self.kazoo,
        }
    }

    /// Returns those children that are contenders for the lock, in no particular order.
    ///
    /// # Errors
    /// - `RolledOver` if a child has a negative number: the child is newer than all others, but
    ///   other clients of the same lock, which compare text or signed numbers, treat it as older.
    ///   Also if a child has the highest number, because a server that has reached this number
    ///   gives it to all later children, too.
    /// - `OtherRecipe` if a child belongs to another recipe.
    /// - `SharedLock` or `NamedLock` if a child belongs to another Rust client that does not wait
    ///   for the nodes of a client with these options.
    pub(crate) fn contenders<'a, S: AsRef<str> + ?Sized + 'a>(
        self,
        children: impl IntoIterator<Item = &'a S>,
        options: &NameOptions,
    ) -> Result<Vec<ContenderNode<'a>>, Refusal> {
        let children = children.into_iter();
        let mut contenders = Vec::with_capacity(children.size_hint().0);
        self.for_each_contender(children, options, |contender| contenders.push(contender))?;
        Ok(contenders)
    }

    /// Returns the newest unknown child with each prefix, for the newest [`UNKNOWN_PREFIXES_MAX`]
    /// prefixes. A holder is more likely to be among them than old data, and less likely to vanish.
    /// The newest comes first. Leaves out children with a higher number than `sequence_max`.
    pub(crate) fn unknown_children<'a>(
        self,
        children: impl Iterator<Item = &'a str>,
        options: &NameOptions,
        sequence_max: Option<Sequence>,
    ) -> Vec<UnknownChild<'a>> {
        let mut newest = BTreeMap::new();
        for name in children {
            if let Some((prefix, sequence)) = split_sequential(name)
                && sequence_max.is_none_or(|max| sequence <= max)
                && self.for_each_contender([name].into_iter(), options, drop) == Ok(Some(name))
            {
                let child = newest.entry(prefix).or_insert((sequence, name));
                *child = (sequence, name).max(*child);
            }
        }

        let mut newest = Vec::from_iter(newest);
        newest.sort_unstable_by_key(|(_, child)| Reverse(*child));
        let newest = newest.into_iter().take(UNKNOWN_PREFIXES_MAX);
        newest.map(|(prefix, (sequence, name))| UnknownChild { name, prefix, sequence }).collect()
    }

    /// Calls `visit` with those children that are contenders for the lock, in no particular order.
    /// Returns one of the sequential children that were ignored.
    ///
    /// # Errors
    /// As [`contenders`](Self::contenders).
    fn for_each_contender<'a, S: AsRef<str> + ?Sized + 'a>(
        self,
        children: impl Iterator<Item = &'a S>,
        options: &NameOptions,
        mut visit: impl FnMut(ContenderNode<'a>),
    ) -> Result<Option<&'a str>, Refusal> {
        let mut has_leases = false;
        let mut has_locks = false;
        let mut ignored = None;

        for name in children.map(AsRef::as_ref) {
            let contender = match self.parse_contender(name) {
                // In a latch with an empty id, the second hyphen is not a minus sign.
                Some(ContenderNode { sequence: Sequence(..0), .. })
                    if name.starts_with("latch--0") =>
                {
                    self.foreign_contender(name, options)?
                }
                None => self.foreign_contender(name, options)?,
                marked => marked,
            };

            match contender {
                // With these numbers, the order of the children is no longer that of their
                // creation.
                Some(ContenderNode { sequence: Sequence(..0 | i32::MAX), .. }) => {
                    return Err(Refusal::RolledOver(name.to_owned()));
                }
                Some(contender) => visit(contender),
                None => {
                    if ignored.is_none() && is_unknown_sequential(name) {
                        ignored = Some(name);
                    }
                    has_leases |= name == LEASES;
                    has_locks |= name == LOCKS;
                }
            }
        }

        // Together, these two children show that a semaphore uses the path.
        if has_leases && has_locks {
            return Err(Refusal::OtherRecipe(LEASES.to_owned()));
        }
        Ok(ignored)
    }

    /// Examines a child that has no marker of this recipe. Returns it if it belongs to another
    /// client that waits for our nodes, and `None` if it is ignored.
    ///
    /// # Errors
    /// Returns an error if the child belongs to a recipe that does not wait for our nodes.
    #[inline(never)]
    fn foreign_contender<'a>(
        self,
        name: &'a str,
        options: &NameOptions,
    ) -> Result<Option<ContenderNode<'a>>, Refusal> {
        let Some((stem, sequence)) = split_sequential(name) else {
            // A name with another recipe's marker gets here only if its number is negative.
            if is_marked(name) {
                return Err(Refusal::OtherRecipe(name.to_owned()));
            }
            return Ok(None);
        };
        let contender = ContenderNode { sequence, mode: Mode::Exclusive, name };

        // With a name prefix, the user has said that the clients of such nodes wait for ours.
        if options.prefix.as_deref().is_some_and(|prefix| stem.contains(prefix)) {
            return Ok(Some(contender));
        }

        let our_marker = self.markers(options.layout).exclusive;
        match Foreign::parse(stem) {
            Some(Foreign::Latch) if self == Self::LATCH => Ok(Some(contender)),
            Some(Foreign::Latch) => Err(Refusal::OtherRecipe(name.to_owned())),
            // That lock waits only for children whose number follows an underscore.
            Some(Foreign::SharedLock) if our_marker.ends_with('_') => Ok(Some(contender)),
            Some(Foreign::SharedLock) => Err(Refusal::SharedLock(name.to_owned())),
            // This comes before `Foreign::Lock`, whose pattern also matches Curator's names.
            _ if is_marked(name) => Err(Refusal::OtherRecipe(name.to_owned())),
            Some(Foreign::Lock { name: lock }) => {
                Err(Refusal::NamedLock { child: name.into(), name: lock.into() })
            }
            None => Ok(None),
        }
    }

    /// Returns the position in the wait queue of the contender whose node has the name `ours`.
    ///
    /// A waiting contender watches only one other child: the nearest one before it that it has to
    /// wait for. So the deletion of a child wakes one waiter, or all readers that wait for the same
    /// writer.
    ///
    /// If sequential children are ignored, calls `on_ignored` with one of them.
    ///
    /// # Errors
    /// As [`contenders`](Self::contenders).
    pub(crate) fn position_of<'a, S: AsRef<str> + ?Sized + 'a>(
        self,
        children: impl IntoIterator<Item = &'a S>,
        ours: &str,
        options: &NameOptions,
        on_ignored: impl FnOnce(&str),
    ) -> Result<QueuePosition<'a>, Refusal> {
        let own_node = self.parse_contender(ours);
        let mut is_listed = false;
        let mut position = 0;
        // The last contender that this one has to wait for.
        let mut predecessor: Option<ContenderNode<'a>> = None;

        // One pass is enough, so the list is neither copied nor sorted.
        let ignored = self.for_each_contender(children.into_iter(), options, |other| {
            let Some(own_node) = own_node else { return };
            // Two nodes have the same number only if one has replaced another, or if a user has
            // created one by hand. Then the names determine the order.
            if other < own_node {
                position += 1;
                if other.mode.excludes(own_node.mode) {
                    predecessor = predecessor.max(Some(other));
                }
            } else if other == own_node {
                is_listed = true;
            }
        })?;
        if let Some(ignored) = ignored {
            on_ignored(ignored);
        }

        // Only a list that contains the contender's own node can grant the lock.
        if !is_listed {
            return Ok(QueuePosition::Gone);
        }
        Ok(match predecessor {
            None => QueuePosition::Held,
            Some(node) => {
                QueuePosition::Predecessors(Predecessors { nearest: node.name, position })
            }
        })
    }

    /// Returns the sequence number and the mode of a child, or `None` if the child has no marker
    /// of this recipe.
    pub(crate) fn parse_contender(self, name: &str) -> Option<ContenderNode<'_>> {
        let numbered = NumberedName::parse(name);
        for markers in [self.curator, self.kazoo] {
            if let Some(sequence) = numbered.sequence_after(markers.exclusive) {
                return Some(ContenderNode { sequence, mode: Mode::Exclusive, name });
            }
            if let Some(sequence) =
                markers.shared.and_then(|marker| numbered.sequence_after(marker))
            {
                return Some(ContenderNode { sequence, mode: Mode::Shared, name });
            }
        }
        None
    }
}

impl Markers {
    fn for_mode(self, mode: Mode) -> &'static str {
        match mode {
            Mode::Exclusive => self.exclusive,
            Mode::Shared => self.shared.unwrap_or(self.exclusive),
        }
    }
}

/// Returns whether a child that is no contender may belong to the lock of another library. The
/// turns of a counter at the same path do not.
fn is_unknown_sequential(name: &str) -> bool {
    split_sequential(name).is_some_and(|(stem, _)| !stem.ends_with(Naming::TURN.kazoo.exclusive))
}

/// Checks that no contenders are directly below a path, because those of this recipe are further
/// below. Returns an error if there are any.
pub(crate) fn check_no_contenders(children: &[String]) -> Result<(), Refusal> {
    match children.iter().find(|name| is_marked(name) || is_foreign(name)) {
        Some(name) => Err(Refusal::OtherRecipe(name.clone())),
        None => Ok(()),
    }
}

/// Returns whether a child is named like the node of another Rust client's recipe.
fn is_foreign(name: &str) -> bool {
    split_sequential(name).is_some_and(|(stem, _)| Foreign::parse(stem).is_some())
}

/// Returns whether a child has the marker of any recipe.
fn is_marked(name: &str) -> bool {
    let name = NumberedName::parse(name);
    MARKERS.iter().any(|marker| name.sequence_after(marker).is_some())
}

/// The name of a node, split before the digits at its end.
#[derive(Clone, Copy)]
struct NumberedName<'a> {
    stem: &'a str,
    digit_count: usize,
    /// The value of the digits, or `i64::MAX` if more than ten of them are significant.
    value: i64,
}

impl<'a> NumberedName<'a> {
    /// Reads the digits once for all markers. A contender does this for every name in its queue.
    fn parse(name: &'a str) -> Self {
        let mut stem = name.as_bytes();
        let mut value = 0;
        let mut weight = 1;

        while let [rest @ .., digit @ b'0'..=b'9'] = stem {
            if weight < 10_000_000_000 {
                value += i64::from(*digit - b'0') * weight;
                weight *= 10;
            } else if *digit != b'0' {
                // This is too large for a sequence number, and further digits could overflow.
                value = i64::MAX;
            }
            stem = rest;
        }

        Self { stem: &name[..stem.len()], digit_count: name.len() - stem.len(), value }
    }

    /// Returns the sequence number, if a server has appended it to this marker. Such a number has
    /// at least ten characters, which are digits, except for the minus sign of a negative number.
    /// So a node that a user has named `lock-7` is not a contender.
    fn sequence_after(self, marker: &str) -> Option<Sequence> {
        let is_negative = self.stem.strip_suffix('-').is_some_and(|stem| stem.ends_with(marker));
        if !is_negative && !self.stem.ends_with(marker) {
            return None;
        }

        let len = self.digit_count + usize::from(is_negative);
        if len < DIGITS {
            return None;
        }
        let value = if is_negative { -self.value } else { self.value };
        i32::try_from(value).ok().map(Sequence)
    }
}

impl Sequence {
    /// Returns whether a parent that gives out the number `next` next can have given out this one.
    pub(crate) fn is_below(self, next: u32) -> bool {
        i64::from(self.0) < i64::from(next)
    }

    /// Returns the number with ten digits, as a server formats it.
    pub(crate) fn digits(self) -> String {
        format!("{:010}", self.0)
    }
}

#[cfg(test)]
mod tests;
