//! Decides which item a consumer tries next, when it lists the items, and how it waits.
//!
//! No IO. A [`Backlog`] is all that a handle remembers about a queue, and a [`Search`] is the state
//! of one call. What they know may be outdated. That can change the order of items and the number
//! of requests, but only a claim decides who gets an item.

mod steps;

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::time::Duration;

use znode::Zxid;

pub(super) use self::steps::{Candidate, Delay, Input, Listing, Now, Puts, Role, Step, Versions};
use super::names::{ItemPosition, Order, delayed_item};

/// For how long a short list is used. The next list has the items that others have returned.
const LIST_AGE: Duration = Duration::from_secs(2);
/// For how long a long list is used, for each of its names. A fixed time would make the bytes for
/// emptying a queue grow with the square of its length.
const LIST_AGE_PER_NAME: Duration = Duration::from_millis(1);
/// The number of names in a list that costs about as much as one further request.
const NAMES_PER_REQUEST: usize = 64;
/// How often a consumer asks for new items while it waits without a watch.
const POLL: Duration = Duration::from_millis(100);
/// How long a consumer waits for the due time of an item before it reads the wall clock again. The
/// clock may have been wrong, for example after a start of the host.
const CLOCK_AGE_MAX: Duration = Duration::from_secs(60);
/// The maximum number of delays that are read at the same time.
const READS_MAX: usize = 64;
/// The factor by which the window grows. If `n` consumers try the same items, most of them choose
/// different ones after about log₄ `n` misses.
const GROWTH: usize = 4;
/// The maximum number of items among which a consumer chooses.
const WINDOW_MAX: usize = 4_096;

/// What a handle knows about the items of a queue, and about other consumers.
#[derive(Debug)]
pub(super) struct Backlog {
    order: Order,
    list: Option<List>,
    /// The `czxid` of the queue's node. In a new node, the same names belong to other items.
    czxid: Zxid,
    /// The items that this handle has not tried or skipped, and that have no known running delay.
    ready: BTreeMap<ItemPosition, Delay>,
    /// The items with a running delay, by its end, and the `czxid` of the delay if it was read.
    delayed: BTreeMap<(Duration, ItemPosition), Option<Zxid>>,
    /// The listed items that this handle has taken or is claiming, with the number of such claims.
    /// Items and claims are two lists, so an item that is acknowledged between them looks free.
    own: BTreeMap<Arc<str>, usize>,
    /// The nodes that cannot be read as items.
    unreadable: BTreeSet<Arc<str>>,
    /// The number of items among which this consumer chooses, so that rivals try different ones.
    window: usize,
    /// How often in a row a rival was faster.
    misses: usize,
    /// When this consumer last had to try the first item, so that no item is skipped by all.
    first_tried_at: Option<Duration>,
    /// Whether others were in line when this consumer got its previous item.
    had_other_waiters: bool,
}

/// The most recent list.
#[derive(Debug, Clone, Copy)]
struct List {
    at: Duration,
    /// The number of items, claims and delays.
    names: usize,
    /// The number of items without a claim.
    free: usize,
    puts: Puts,
    /// Whether items were put between the previous list and this one.
    has_new_items: bool,
    /// `None` once the list is known to have changed, or one of its items was tried or skipped.
    versions: Option<Versions>,
}

/// The state of one call that takes an item.
#[derive(Debug)]
pub(super) struct Search {
    role: Role,
    freshness: Freshness,
    /// Whether an event or a timer has woken this call. It has woken all other waiting calls, too.
    is_woken: bool,
    expects_rivals: bool,
    /// Whether this call has left items of the list to rivals. They may still be there.
    has_skipped: bool,
    /// The number of running delays that this call has read since it tried an item. `None` until it
    /// has chosen where to begin.
    running: Option<usize>,
}

/// What a call has found out about the list since it began or waited.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
enum Freshness {
    Outdated,
    Unchecked,
    /// No item was put since the list was read.
    Complete,
    /// The call has read the list.
    New,
    /// The call has read the list, and watches it.
    Watched,
}

impl Backlog {
    pub(super) fn new(order: Order) -> Self {
        Self {
            order,
            list: None,
            czxid: Zxid::ZERO,
            ready: BTreeMap::new(),
            delayed: BTreeMap::new(),
            own: BTreeMap::new(),
            unreadable: BTreeSet::new(),
            window: 1,
            misses: 0,
            first_tried_at: None,
            had_other_waiters: false,
        }
    }

    /// Returns the state of a new call.
    pub(super) fn search(&mut self, role: Role) -> Search {
        let expects_rivals = role == Role::Outside && std::mem::take(&mut self.had_other_waiters);
        let freshness = Freshness::Unchecked;
        Search {
            role,
            freshness,
            is_woken: false,
            expects_rivals,
            has_skipped: false,
            running: None,
        }
    }

    /// Takes the result of a call's previous step, and returns its next step.
    pub(super) fn step(
        &mut self,
        search: &mut Search,
        input: Input,
        now: Now,
        random: impl FnOnce() -> u64,
    ) -> Step {
        self.receive(search, input, now);
        while let Some(first) = self.delayed.first_entry().filter(|it| it.key().0 <= now.elapsed) {
            let ((_, place), czxid) = first.remove_entry();
            self.ready.insert(place, Delay::Unread(czxid));
        }
        if search.role == Role::Outside && self.is_crowded(search) {
            return Step::WaitInLine;
        }
        let Some(list) = self.list.filter(|list| self.is_usable(*list, search, now)) else {
            return self.list_step(search);
        };
        if self.order.can_insert_before() && search.freshness == Freshness::Unchecked {
            return Step::CountPuts;
        }
        self.choose(search, now, random).unwrap_or_else(|| self.wait(list, search, now))
    }

    /// Records that this consumer has got an item. If others were in line, the remaining items of
    /// the list are for them.
    pub(super) fn won(&mut self, had_other_waiters: bool) {
        (self.window, self.misses, self.had_other_waiters) =
            (1.max(self.window / 2), 0, had_other_waiters);
        if had_other_waiters {
            self.forget_list();
        }
    }

    /// Records that a rival was faster. One miss changes nothing, so two or three consumers still
    /// take the items in order. Where each consumer must try the first item, misses are normal with
    /// an old list.
    pub(super) fn missed(&mut self, candidate: &Candidate) {
        if self.end_own_claim(&candidate.place) || candidate.is_trickling {
            return;
        }
        if self.misses > 0 && (candidate.is_new || !self.order.can_insert_before()) {
            self.window = WINDOW_MAX.min(self.window * GROWTH);
        }
        self.misses += 1;
    }

    /// Gives an item its old place again.
    pub(super) fn put_back(&mut self, place: ItemPosition, delay: Delay, now: Duration) {
        self.end_own_claim(&place);
        self.set_delay(place, delay, now);
    }

    fn set_delay(&mut self, place: ItemPosition, delay: Delay, now: Duration) {
        if let Delay::Running(time, czxid) = delay {
            self.ready.remove(&place);
            self.delayed.insert((now.saturating_add(time), place), czxid);
        } else {
            self.ready.insert(place, delay);
        }
    }

    /// Skips a node as long as it exists. Returns `false` if it was skipped before.
    pub(super) fn skip(&mut self, place: &ItemPosition) -> bool {
        self.unreadable.insert(Arc::clone(&place.name))
    }

    /// Makes the next search list the items.
    pub(super) fn forget_list(&mut self) {
        self.list = None;
        self.ready.clear();
    }

    /// Returns whether this handle has another claim to the item, or has removed it.
    fn end_own_claim(&mut self, place: &ItemPosition) -> bool {
        self.own.get_mut(&place.name).is_some_and(|claims| {
            *claims = claims.saturating_sub(1);
            *claims > 0
        })
    }

    fn note_change(&mut self) {
        if let Some(list) = &mut self.list {
            list.versions = None;
        }
    }

    fn receive(&mut self, search: &mut Search, input: Input, now: Now) {
        search.freshness = match input {
            Input::Begin => search.freshness.min(Freshness::Complete),
            Input::Listed(listing) => {
                let freshness =
                    if listing.is_watched { Freshness::Watched } else { Freshness::New };
                (search.running, search.has_skipped) = (None, false);
                self.replace_list(listing, now.elapsed);
                freshness
            }
            Input::Counted(puts) if self.list.is_some_and(|list| list.puts == puts) => {
                Freshness::Complete
            }
            Input::VersionsRead(read) if self.list.is_some_and(|it| it.versions == Some(read)) => {
                self.list = self.list.map(|list| List { at: now.elapsed, ..list });
                (search.running, search.has_skipped) = (None, false);
                Freshness::New
            }
            Input::Counted(_) | Input::VersionsRead(_) => {
                self.note_change();
                Freshness::Outdated
            }
            Input::DelaysRead(delays) => {
                for (place, delay) in delays {
                    if let (Delay::Running(..), Some(running)) = (delay, &mut search.running) {
                        *running += 1;
                    }
                    // Another call of this handle may have tried the item in the meantime.
                    if self.ready.contains_key(&place) {
                        self.set_delay(place, delay, now.elapsed);
                    }
                }
                search.freshness
            }
            Input::Notified => {
                (search.is_woken, search.expects_rivals, self.misses) = (true, true, 0);
                self.note_change();
                if self.is_trickling(now) { Freshness::Unchecked } else { Freshness::Outdated }
            }
            Input::TimedOut => {
                (search.is_woken, self.misses) = (true, 0);
                Freshness::Watched
            }
            Input::Slept => {
                (self.window, self.misses) = (1, 0);
                Freshness::Unchecked
            }
            Input::Turn(role) => {
                (search.role, self.misses, self.first_tried_at) = (role, 0, None);
                Freshness::Outdated
            }
        };
    }

    fn replace_list(&mut self, listing: Listing, now: Duration) {
        let Listing { mut items, claims, puts, versions, .. } = listing;
        if std::mem::replace(&mut self.czxid, puts.0) != puts.0 {
            (self.unreadable, self.own, self.delayed) = Default::default();
        }
        let names = items.len() + claims.len();
        let listed: BTreeSet<&str> = items.iter().map(|place| &*place.name).collect();
        self.unreadable.retain(|name| listed.contains(&**name));
        self.own.retain(|name, _| listed.contains(&**name));
        items.retain(|it| !claims.contains(&*it.name) && !self.unreadable.contains(&it.name));
        let has_new_items = self.list.is_none_or(|list| list.puts != puts);
        let (free, versions) = (items.len(), Some(versions));
        self.list = Some(List { at: now, names, free, puts, has_new_items, versions });
        let returned: BTreeSet<&str> = claims.iter().filter_map(|it| delayed_item(it)).collect();
        let with_delay = |place: ItemPosition| {
            let is_returned = returned.contains(&*place.name);
            (place, if is_returned { Delay::Unread(None) } else { Delay::None })
        };
        self.ready = items.into_iter().map(with_delay).collect();
        self.delayed.retain(|(_, place), _| {
            returned.contains(&*place.name) && self.ready.remove(place).is_some()
        });
    }

    /// Returns whether a call cannot avoid its rivals. After an event, one miss is enough to know
    /// that: hundreds of rivals would need several more misses each to find it out.
    fn is_crowded(&self, search: &Search) -> bool {
        let has_choice = !self.order.can_insert_before()
            && self.list.is_none_or(|list| list.free >= self.window);
        self.misses > 0 && (search.is_woken || self.window >= GROWTH && !has_choice)
    }

    /// Returns whether the items of a long list become ready one by one, in quick succession. All
    /// consumers then try each item, because a turn in line or a skipped item would cost a list.
    fn is_trickling(&self, now: Now) -> bool {
        let Some(list) = self.list else { return false };
        let few = list.names / NAMES_PER_REQUEST;
        let mut ready = self.ready.keys().take(if self.order == Order::Due { few + 1 } else { 0 });
        let due = ready.find(|place| place.rank > now.wall_ms);
        let is_soon = self.next_ready(due, now).is_some_and(|next| next < list.lifetime());
        is_soon && few > 0 && (due.is_some() || self.ready.len() <= few)
    }

    /// Returns the time until the next delay ends, or until the item `due` is due.
    fn next_ready(&self, due: Option<&ItemPosition>, now: Now) -> Option<Duration> {
        let delay = self.delayed.keys().next().map(|(end, _)| end.saturating_sub(now.elapsed));
        let due = due.map(|place| Duration::from_millis(place.rank.abs_diff(now.wall_ms)));
        delay.into_iter().chain(due.map(|due| due.min(CLOCK_AGE_MAX))).min()
    }

    fn is_usable(&self, list: List, search: &Search, now: Now) -> bool {
        match search.freshness {
            Freshness::Outdated => false,
            Freshness::New | Freshness::Watched => true,
            _ if now.elapsed > list.at + LIST_AGE.max(list.lifetime()) => false,
            _ if self.is_trickling(now) => true,
            // A new list is cheaper than counting the puts and missing again.
            _ if self.order.can_insert_before() => {
                list.names > NAMES_PER_REQUEST * (self.misses + 1)
            }
            // With too few items left, rivals would try the same ones.
            _ => self.window < GROWTH || self.ready.len() >= self.window,
        }
    }

    /// A call that expects rivals sets no watch, because it waits in line if there is no item.
    fn list_step(&self, search: &Search) -> Step {
        let watch = match search.role {
            Role::Once | Role::Predecessors => false,
            Role::Outside => !search.expects_rivals && self.misses == 0,
            Role::Watcher => true,
        };
        let may_be_kept = |list: List| list.versions.is_some() && list.names > NAMES_PER_REQUEST;
        if !watch && self.list.is_some_and(may_be_kept) {
            Step::ReadVersions
        } else {
            Step::List { watch }
        }
    }

    /// Returns the step for the next item, or `None` if no known item can be taken now.
    fn choose(
        &mut self,
        search: &mut Search,
        now: Now,
        random: impl FnOnce() -> u64,
    ) -> Option<Step> {
        let (first, _) = self.ready.first_key_value()?;
        if self.order == Order::Due && first.rank > now.wall_ms {
            return None;
        }
        let is_new = search.freshness >= Freshness::New;
        let may_be_put = is_new && self.list.is_some_and(|list| list.has_new_items);
        let is_trickling = !may_be_put && self.is_trickling(now);
        if search.running.is_none() && !is_trickling {
            let before = self.ready.len();
            self.skip_random_items(is_new, now.elapsed, random);
            search.has_skipped |= self.ready.len() < before;
        }
        let running = *search.running.get_or_insert(0);
        if let (_, Delay::Unread(_)) = self.ready.first_key_value()? {
            // One item is enough, so the number of reads doubles only while all delays are running.
            let next = self.ready.iter().take(READS_MAX.min(running + 1));
            let unread = next.filter_map(|(place, delay)| match delay {
                Delay::Unread(over) => Some((place.clone(), *over)),
                _ => None,
            });
            return Some(Step::ReadDelays(unread.collect()));
        }
        search.running = None;
        let (place, delay) = self.ready.pop_first()?;
        self.note_change();
        *self.own.entry(Arc::clone(&place.name)).or_default() += 1;
        Some(Step::Try(Candidate { place, delay, is_new, is_trickling }))
    }

    /// Skips a random number of items within the window, until the next list. At least one stays.
    fn skip_random_items(&mut self, is_new: bool, now: Duration, random: impl FnOnce() -> u64) {
        if is_new && self.first_tried_at.is_none_or(|at| now > at + LIST_AGE) {
            self.first_tried_at = Some(now);
        } else if self.window > 1 && !self.order.can_insert_before() {
            for _ in 0..random() % self.window.min(self.ready.len()) as u64 {
                self.ready.pop_first();
                self.note_change();
            }
        }
    }

    /// Returns the step of a call that knows no item that can be taken now.
    fn wait(&self, list: List, search: &Search, now: Now) -> Step {
        let next = self.next_ready(self.ready.keys().next(), now);
        // A watch costs a list. So it is not set for each of many delays that end in a short time.
        let soon = next.filter(|next| *next < list.lifetime());
        match (search.role, search.freshness, soon) {
            _ if search.has_skipped => self.list_step(search),
            (Role::Once, Freshness::New, _) => Step::GiveUp,
            (Role::Predecessors, Freshness::New, _) | (Role::Outside, Freshness::New, None) => {
                Step::WaitInLine
            }
            (_, Freshness::Watched, _) => Step::Wait(next),
            (Role::Once | Role::Predecessors, ..) | (.., None) => self.list_step(search),
            (_, Freshness::Unchecked, Some(_)) => Step::CountPuts,
            (.., Some(soon)) => Step::Sleep(soon.min(POLL)),
        }
    }
}

impl Search {
    pub(super) fn waits(&self) -> bool {
        self.role != Role::Once
    }
}

impl List {
    /// Returns the time after which another list of this length is affordable.
    fn lifetime(self) -> Duration {
        LIST_AGE_PER_NAME * u32::try_from(self.names).unwrap_or(u32::MAX)
    }
}

#[cfg(test)]
mod tests;
