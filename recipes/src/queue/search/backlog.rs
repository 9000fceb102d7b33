//! Decides which item a consumer tries next, when it lists the items, and how it waits.
//!
//! Sans-IO. A [`Backlog`] is all that a handle remembers about a queue, and a [`Search`] is the
//! state of one call. What they know may be outdated. That can change the order of items and the
//! number of requests, but only a claim decides who gets an item.
//!
//! The backlog derives the next [`Step`] from three parts, which do not know each other's state:
//!
//! | part | decides |
//! |---|---|
//! | [`KnownItems`] | which items can be tried, and when does the next delay end? |
//! | [`ListAge`] | is the list too old, and what does a new one cost? |
//! | [`Contention`] | how many items are left to contenders, and is it time for the wait queue? |

mod contention;
mod known_items;
mod list_age;
mod steps;

use std::time::Duration;

use self::contention::Contention;
use self::known_items::KnownItems;
use self::list_age::ListAge;
pub(crate) use self::steps::{Candidate, Delay, Input, Listing, Now, Puts, Role, Step, Versions};
use crate::queue::format::names::{ItemPosition, Order};

/// How often a consumer polls for new items while it waits without a watch.
const POLL_INTERVAL: Duration = Duration::from_millis(100);

/// What a handle knows about the items of a queue, and about other consumers.
#[derive(Debug)]
pub(super) struct Backlog {
    order: Order,
    items: KnownItems,
    /// `None` if the next search has to list the items.
    list: Option<ListAge>,
    contention: Contention,
}

/// The state of one call that takes an item.
#[derive(Debug)]
pub(super) struct Search {
    role: Role,
    /// The call must not overlook an urgent item that was put before this time.
    began_at: Duration,
    /// When the call got its most recent step. It sent the request for that step no earlier.
    requested_at: Duration,
    freshness: Freshness,
    /// The versions of the list that the call has read last.
    versions: Versions,
    /// Whether an event or a timer has woken this call. It has woken all other waiting calls, too.
    is_woken: bool,
    /// Whether other consumers probably wait for the same item.
    expects_contenders: bool,
    /// Whether this call has left items of the list to contenders. They may still be there.
    has_skipped: bool,
    /// The number of running delays that this call has read since it tried an item. `None` until it
    /// has chosen where to begin.
    running_delays: Option<usize>,
}

/// What a call has found out about the list since it began or waited. Later variants are fresher.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
enum Freshness {
    /// The list has changed, or may have.
    Outdated,
    /// Nothing is known about changes.
    Unchecked,
    /// The list has all items that were put before the call began or waited.
    Complete,
    /// The call has read the list.
    New,
    /// The call has read the list, and watches it.
    Watched,
}

impl Backlog {
    pub(crate) fn new(order: Order) -> Self {
        let contention = Contention::new(!order.can_insert_before());
        Self { order, items: KnownItems::default(), list: None, contention }
    }

    /// Returns the state of a new call.
    pub(super) fn begin_search(&mut self, role: Role, began_at: Duration) -> Search {
        Search {
            role,
            began_at,
            requested_at: began_at,
            freshness: Freshness::Unchecked,
            versions: Versions::default(),
            is_woken: false,
            expects_contenders: role == Role::Unqueued && self.contention.take_other_waiters(),
            has_skipped: false,
            running_delays: None,
        }
    }

    /// Returns whether a call needs only a count of the puts before it can try an item. It may then
    /// begin with [`Input::Counted`], and need not hold up other calls while it counts.
    pub(super) fn begins_with_count(&self, search: &mut Search, now: Now) -> bool {
        search.requested_at = now.elapsed;
        self.list.is_some_and(|list| {
            !list.covers(search.began_at)
                && self.needs_count(list, search, now)
                && self.is_usable(list, search, now)
                && self.has_due_item(now)
        })
    }

    /// Takes the result of a call's previous step, and returns its next step.
    pub(crate) fn step(
        &mut self,
        search: &mut Search,
        input: Input,
        now: Now,
        random: impl FnOnce() -> u64,
    ) -> Step {
        self.handle_input(search, input, now);
        search.requested_at = now.elapsed;
        self.items.end_delays(now.elapsed);

        // Racing against a crowd costs more requests than waiting behind it.
        let free_items = self.list.is_some().then(|| self.items.listed_free());
        if search.role == Role::Unqueued && self.contention.is_crowded(search.is_woken, free_items)
        {
            return Step::UseWaitQueue;
        }

        let list = match self.list {
            Some(list) if self.is_usable(list, search, now) => list,
            _ => return self.list_step(search, now),
        };

        if self.needs_count(list, search, now) {
            return Step::CountPuts;
        }

        match self.item_step(list, search, now, random) {
            Some(step) => step,
            None => self.wait_step(list, search, now),
        }
    }

    /// Records that this consumer has got an item. If other clients were in the wait queue, the
    /// remaining items of the list are for them.
    pub(crate) fn record_win(&mut self, had_other_waiters: bool, now: Duration) {
        self.contention.record_win(had_other_waiters);
        if had_other_waiters {
            self.contention.record_contender(now);
            self.forget_list();
        }
    }

    /// Records that a claim has failed because another claim came first.
    pub(crate) fn record_miss(&mut self, candidate: &Candidate, now: Duration) {
        let was_own_claim = self.items.end_claim(&candidate.position);
        if was_own_claim {
            // Another call of this handle has the item, which shows no contender.
            return;
        }

        self.contention.record_contender(now);
        if !candidate.is_trickling {
            self.contention.record_miss(candidate.claim, candidate.is_new);
        }
    }

    /// Gives an item its old position again.
    pub(crate) fn put_back(&mut self, position: ItemPosition, delay: Delay, now: Duration) {
        self.items.put_back(position, delay, now);
    }

    /// Skips a node as long as it exists. Returns `false` if it was skipped before.
    pub(crate) fn skip(&mut self, position: &ItemPosition) -> bool {
        self.items.mark_unreadable(position)
    }

    /// Makes the next search list the items.
    pub(crate) fn forget_list(&mut self) {
        self.list = None;
        self.items.forget_ready();
    }

    /// Records the result of a step, and what it shows about the freshness of the list.
    fn handle_input(&mut self, search: &mut Search, input: Input, now: Now) {
        search.freshness = match input {
            // One list or count serves all calls that began before it was sent.
            Input::Begin if self.list.is_some_and(|list| list.covers(search.began_at)) => {
                Freshness::Complete
            }
            // After an attempt to take an item, the call's list is no longer new.
            Input::Begin => search.freshness.min(Freshness::Complete),
            Input::Listed(listing) => {
                search.restart_at_first_item();
                search.versions = listing.versions;
                self.list = Some(ListAge::new(&listing, self.list, search.requested_at, now));
                let (queue_czxid, _) = listing.puts;
                self.items.replace(queue_czxid, listing.items, &listing.claims);
                if listing.is_watched { Freshness::Watched } else { Freshness::New }
            }
            // Another call has listed the items while this one was counting.
            Input::Counted(_) if self.list.is_some_and(|list| list.covers(search.requested_at)) => {
                Freshness::Complete
            }
            Input::Counted(puts) => {
                if let Some(list) = &mut self.list
                    && list.confirm(puts, search.requested_at)
                {
                    Freshness::Complete
                } else {
                    self.note_change();
                    Freshness::Outdated
                }
            }
            Input::VersionsRead(versions) => {
                if let Some(list) = &mut self.list
                    && list.renew(versions, now.elapsed)
                {
                    // A new list would be the same.
                    search.restart_at_first_item();
                    search.versions = versions;
                    Freshness::New
                } else {
                    self.note_change();
                    Freshness::Outdated
                }
            }
            Input::DelaysRead(delays) => {
                for (position, delay) in delays {
                    if matches!(delay, Delay::Running(..))
                        && let Some(running_delays) = &mut search.running_delays
                    {
                        *running_delays += 1;
                    }
                    self.items.record_delay(position, delay, now.elapsed);
                }
                search.freshness
            }
            Input::Notified => {
                search.is_woken = true;
                search.expects_contenders = true;
                self.contention.record_wakeup();
                self.note_change();

                // While items trickle, each claim fires the watch. A list for each would cost too
                // much.
                if self.is_trickling(now) { Freshness::Unchecked } else { Freshness::Outdated }
            }
            Input::TimedOut => {
                search.is_woken = true;
                self.contention.record_wakeup();
                // No watch has fired, so the list is unchanged.
                Freshness::Watched
            }
            Input::Slept => {
                self.contention.record_sleep();
                Freshness::Unchecked
            }
            Input::WokenInWaitQueue(role) => {
                search.role = role;
                self.contention.record_wait_queue_wakeup();
                Freshness::Outdated
            }
        };

        // Another call may have replaced the list that this call has read, even by an older one
        // whose reply was polled late. This call's watches and its proof that no item is free hold
        // only for its own list.
        let is_replaced = self.list.is_some_and(|list| list.versions() != search.versions);
        if is_replaced && search.freshness >= Freshness::New {
            search.freshness = Freshness::Unchecked;
        }
    }

    fn note_change(&mut self) {
        if let Some(list) = &mut self.list {
            list.note_change();
        }
    }

    /// Returns whether the items of a long list become ready one by one, in quick succession. All
    /// consumers then try each item, because using the wait queue or skipping an item would cost a
    /// list.
    fn is_trickling(&self, now: Now) -> bool {
        let Some(list) = self.list else { return false };

        // "Few" items are those that can be tried for the cost of one list. In a delayed queue,
        // only few items are due if a later one is found among the first.
        let few = list.cost();
        let next_due = if self.order == Order::Due {
            self.items.ready().take(few + 1).find(|position| position.rank > now.wall_ms)
        } else {
            None
        };
        let few_are_ready = next_due.is_some() || self.items.ready().len() <= few;

        let until_next = self.items.next_ready(next_due, now);
        let next_is_soon = until_next.is_some_and(|duration| list.outlasts(duration));
        few > 0 && few_are_ready && next_is_soon
    }

    /// Returns whether this consumer and its contenders are taking items that were already due when
    /// they were listed. Hardly any new item comes before those, and several consumers have no
    /// common order. So a put does not cause a new list, which would cost more time than the claim.
    fn shares_due_items(&self, list: ListAge, now: Now) -> bool {
        self.order == Order::Due
            && self.contention.has_contenders(now.elapsed)
            && self.items.ready().next().is_some_and(|first| list.was_due(first))
    }

    /// Returns whether an urgent item may have been put since the list was read.
    fn needs_count(&self, list: ListAge, search: &Search, now: Now) -> bool {
        self.order.can_insert_before()
            && search.freshness == Freshness::Unchecked
            && !self.shares_due_items(list, now)
    }

    /// Returns whether a known item can be tried now.
    fn has_due_item(&self, now: Now) -> bool {
        let first = self.items.ready().next();
        first.is_some_and(|first| self.order != Order::Due || first.rank <= now.wall_ms)
    }

    /// Returns whether a call can continue with the current list, instead of reading a new one.
    fn is_usable(&self, list: ListAge, search: &Search, now: Now) -> bool {
        match search.freshness {
            Freshness::Outdated => return false,
            Freshness::New | Freshness::Watched => return true,
            Freshness::Unchecked | Freshness::Complete => {}
        }

        if list.is_too_old(now.elapsed) {
            return false;
        }
        if self.is_trickling(now) || self.shares_due_items(list, now) {
            return true;
        }

        // New items come last, so they matter only if too few are left to avoid the contenders.
        if !self.order.can_insert_before() {
            return !self.contention.needs_more_items(self.items.ready().len());
        }

        // A count would only lead to a list. With contenders, a call counts again after each miss,
        // and most of those counts find nothing new.
        let is_alone = !self.contention.has_contenders(now.elapsed);
        if search.freshness == Freshness::Unchecked && is_alone && list.keeps_growing() {
            return false;
        }

        // The list needs no further request, and has not been wrong yet.
        if search.freshness == Freshness::Complete && self.contention.misses() == 0 {
            return true;
        }

        // A new list may be cheaper than counting the puts and missing again.
        list.costs_more_than(self.contention.wasted_requests() + 1)
    }

    /// Returns the step that refreshes the list.
    fn list_step(&self, search: &Search, now: Now) -> Step {
        let watch = match search.role {
            Role::NoWait | Role::Queued => false,
            // Each task has its own call. Calls that began before the handle met its contenders
            // would keep racing with the wait queue, and the fastest process would get most items.
            Role::Unqueued if self.contention.has_contenders(now.elapsed) => false,
            // A call that expects contenders joins the wait queue if there is no item.
            Role::Unqueued => !search.expects_contenders && self.contention.misses() == 0,
            Role::Watcher => true,
        };

        // Reading the versions sets no watch, so it can replace only an unwatched list.
        if !watch && self.list.is_some_and(ListAge::may_be_renewed) {
            Step::ReadVersions
        } else {
            Step::List { watch }
        }
    }

    /// Returns the step for the next item, or `None` if no known item can be taken now.
    fn item_step(
        &mut self,
        list: ListAge,
        search: &mut Search,
        now: Now,
        random: impl FnOnce() -> u64,
    ) -> Option<Step> {
        if !self.has_due_item(now) {
            return None;
        }

        // If the list has new items, the first one may just have been put, and is not trickling.
        let is_new = search.freshness >= Freshness::New;
        let may_be_just_put = is_new && list.has_new_items();
        let is_trickling = !may_be_just_put && self.is_trickling(now);

        // Skip a random number of items, so that contenders try different ones. A call that returns
        // from reading delays has done that already.
        if search.running_delays.is_none() && !is_trickling {
            let ready = self.items.ready().len();
            let skipped = self.contention.items_to_skip(ready, is_new, now.elapsed, random);
            if skipped > 0 {
                self.items.skip_first(skipped);
                self.note_change();
                search.has_skipped = true;
            }
        }

        // A returned item is tried only when its delay is known to be over.
        let running_delays = *search.running_delays.get_or_insert(0);
        if let Some(unread) = self.items.delays_to_read(running_delays) {
            return Some(Step::ReadDelays(unread));
        }

        search.running_delays = None;
        let (position, delay) = self.items.begin_claim()?;
        let claim = self.contention.begin_claim();
        self.note_change();
        Some(Step::Try(Candidate { position, delay, claim, is_new, is_trickling }))
    }

    /// Returns the step of a call that knows no item that can be taken now.
    fn wait_step(&self, list: ListAge, search: &Search, now: Now) -> Step {
        // The contenders may not have taken the items that this call has left to them.
        if search.has_skipped {
            return self.list_step(search, now);
        }

        let until_next = self.items.next_ready(self.items.ready().next(), now);
        // A watch costs a list. So it is not set for each of many delays that end in a short time.
        let soon = until_next.filter(|duration| list.outlasts(*duration));

        match (search.role, search.freshness, soon) {
            // A new list proves that there is no item now.
            (Role::NoWait, Freshness::New, _) => Step::GiveUp,
            (Role::Queued, Freshness::New, _) | (Role::Unqueued, Freshness::New, None) => {
                Step::UseWaitQueue
            }
            (_, Freshness::Watched, _) => Step::Wait(until_next),
            // The call needs a new list: for that proof, or to set a watch.
            (Role::NoWait | Role::Queued, _, _) | (_, _, None) => self.list_step(search, now),
            // An item is ready soon. Until then, the call polls for new items, without a watch.
            (_, Freshness::Unchecked, Some(_)) => Step::CountPuts,
            (_, _, Some(soon)) => Step::Sleep(soon.min(POLL_INTERVAL)),
        }
    }
}

impl Search {
    /// Returns whether the call waits if there is no item.
    pub(super) fn waits(&self) -> bool {
        self.role != Role::NoWait
    }

    /// Forgets which items the call has skipped or found delayed, because it has a new list.
    fn restart_at_first_item(&mut self) {
        self.running_delays = None;
        self.has_skipped = false;
    }
}

#[cfg(test)]
mod tests;
