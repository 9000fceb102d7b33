//! Decides which item a consumer tries next, when it lists the items, and how it waits.
//!
//! No IO. A [`Backlog`] is all that a handle remembers about a queue, and a [`Search`] is the state
//! of one call. What they know may be outdated. That can change the order of items and the number
//! of requests, but only a claim decides who gets an item.
//!
//! The backlog makes the next [`Step`] of three parts, which do not know each other's state:
//!
//! | part | answers |
//! |---|---|
//! | [`KnownItems`] | which items can be tried, and when does the next delay end? |
//! | [`ListAge`] | is the list too old, and what does a new one cost? |
//! | [`Contention`] | how many items are left to rivals, and is it time to wait in line? |

mod contention;
mod known_items;
mod list_age;
mod steps;

use std::time::Duration;

use self::contention::Contention;
use self::known_items::KnownItems;
use self::list_age::ListAge;
pub(super) use self::steps::{Candidate, Delay, Input, Listing, Now, Puts, Role, Step, Versions};
use super::names::{ItemPosition, Order};

/// How often a consumer asks for new items while it waits without a watch.
const POLL: Duration = Duration::from_millis(100);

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
    asked_at: Duration,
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
    /// The list has all items that were put before the call began or waited.
    Complete,
    /// The call has read the list.
    New,
    /// The call has read the list, and watches it.
    Watched,
}

impl Backlog {
    pub(super) fn new(order: Order) -> Self {
        let contention = Contention::new(!order.can_insert_before());
        Self { order, items: KnownItems::default(), list: None, contention }
    }

    /// Returns the state of a new call.
    pub(super) fn search(&mut self, role: Role, began_at: Duration) -> Search {
        Search {
            role,
            began_at,
            asked_at: began_at,
            freshness: Freshness::Unchecked,
            is_woken: false,
            expects_rivals: role == Role::Outside && self.contention.take_other_waiters(),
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
        search.asked_at = now.elapsed;
        self.items.end_delays(now.elapsed);
        let free = self.list.map(|_| self.items.listed_free());
        if search.role == Role::Outside && self.contention.is_crowded(search.is_woken, free) {
            return Step::WaitInLine;
        }
        let Some(list) = self.list.filter(|list| self.is_usable(*list, search, now)) else {
            return self.list_step(search, now);
        };
        if self.order.can_insert_before()
            && search.freshness == Freshness::Unchecked
            && !self.shares_due_items(list, now)
        {
            return Step::CountPuts;
        }
        self.choose(list, search, now, random).unwrap_or_else(|| self.wait(list, search, now))
    }

    /// Records that this consumer has got an item. If others were in line, the remaining items of
    /// the list are for them.
    pub(super) fn won(&mut self, had_other_waiters: bool, now: Duration) {
        self.contention.won(had_other_waiters);
        if had_other_waiters {
            self.contention.saw_rival(now);
            self.forget_list();
        }
    }

    /// Records that a claim has failed because another one was faster.
    pub(super) fn missed(&mut self, candidate: &Candidate, now: Duration) {
        let was_own_claim = self.items.end_claim(&candidate.place);
        if was_own_claim {
            return;
        }
        self.contention.saw_rival(now);
        if !candidate.is_trickling {
            self.contention.missed(candidate.is_new);
        }
    }

    /// Gives an item its old place again.
    pub(super) fn put_back(&mut self, place: ItemPosition, delay: Delay, now: Duration) {
        self.items.put_back(place, delay, now);
    }

    /// Skips a node as long as it exists. Returns `false` if it was skipped before.
    pub(super) fn skip(&mut self, place: &ItemPosition) -> bool {
        self.items.mark_unreadable(place)
    }

    /// Makes the next search list the items.
    pub(super) fn forget_list(&mut self) {
        self.list = None;
        self.items.forget_ready();
    }

    fn receive(&mut self, search: &mut Search, input: Input, now: Now) {
        search.freshness = match input {
            // One list or count serves all calls that began before it was sent.
            Input::Begin if self.list.is_some_and(|list| list.covers(search.began_at)) => {
                Freshness::Complete
            }
            Input::Begin => search.freshness.min(Freshness::Complete),
            Input::Listed(listing) => {
                (search.running, search.has_skipped) = (None, false);
                self.list = Some(ListAge::new(&listing, self.list, search.asked_at, now));
                self.items.replace(listing.puts.0, listing.items, &listing.claims);
                if listing.is_watched { Freshness::Watched } else { Freshness::New }
            }
            Input::Counted(puts) => {
                if self.list.as_mut().is_some_and(|list| list.confirm(puts, search.asked_at)) {
                    Freshness::Complete
                } else {
                    self.note_change();
                    Freshness::Outdated
                }
            }
            Input::VersionsRead(versions) => {
                if self.list.as_mut().is_some_and(|list| list.renew(versions, now.elapsed)) {
                    (search.running, search.has_skipped) = (None, false);
                    Freshness::New
                } else {
                    self.note_change();
                    Freshness::Outdated
                }
            }
            Input::DelaysRead(delays) => {
                for (place, delay) in delays {
                    if let (Delay::Running(..), Some(running)) = (delay, &mut search.running) {
                        *running += 1;
                    }
                    self.items.delay_read(place, delay, now.elapsed);
                }
                search.freshness
            }
            Input::Notified => {
                (search.is_woken, search.expects_rivals) = (true, true);
                self.contention.woken();
                self.note_change();
                if self.is_trickling(now) { Freshness::Unchecked } else { Freshness::Outdated }
            }
            Input::TimedOut => {
                search.is_woken = true;
                self.contention.woken();
                Freshness::Watched
            }
            Input::Slept => {
                self.contention.slept();
                Freshness::Unchecked
            }
            Input::Turn(role) => {
                search.role = role;
                self.contention.got_turn();
                Freshness::Outdated
            }
        };
    }

    fn note_change(&mut self) {
        if let Some(list) = &mut self.list {
            list.note_change();
        }
    }

    /// Returns whether the items of a long list become ready one by one, in quick succession. All
    /// consumers then try each item, because a turn in line or a skipped item would cost a list.
    fn is_trickling(&self, now: Now) -> bool {
        let Some(list) = self.list else { return false };
        let few = list.cost();
        let mut first = self.items.ready().take(if self.order == Order::Due { few + 1 } else { 0 });
        let due = first.find(|place| place.rank > now.wall_ms);
        let is_soon = self.items.next_ready(due, now).is_some_and(|next| list.outlasts(next));
        is_soon && few > 0 && (due.is_some() || self.items.ready().len() <= few)
    }

    /// Returns whether this consumer and its rivals work off items that were already due when they
    /// were listed. Hardly any new item comes before those, and several consumers have no common
    /// order. So a put does not cause a new list, which would cost more time than the claim.
    fn shares_due_items(&self, list: ListAge, now: Now) -> bool {
        self.order == Order::Due
            && self.contention.has_rivals(now.elapsed)
            && self.items.ready().next().is_some_and(|first| list.was_due(first))
    }

    fn is_usable(&self, list: ListAge, search: &Search, now: Now) -> bool {
        match search.freshness {
            Freshness::Outdated => false,
            Freshness::New | Freshness::Watched => true,
            _ if list.is_too_old(now.elapsed) => false,
            _ if self.is_trickling(now) || self.shares_due_items(list, now) => true,
            // The list needs no further request, and has not been wrong yet.
            Freshness::Complete
                if self.order.can_insert_before() && self.contention.misses() == 0 =>
            {
                true
            }
            // A new list may be cheaper than counting the puts and missing again.
            _ if self.order.can_insert_before() => {
                list.costs_more_than(self.contention.misses() + 1)
            }
            _ => !self.contention.needs_more_items(self.items.ready().len()),
        }
    }

    /// A call that expects rivals sets no watch, because it waits in line if there is no item.
    fn list_step(&self, search: &Search, now: Now) -> Step {
        let watch = match search.role {
            Role::Once | Role::Predecessors => false,
            // Each task has its own call. Those that began before the handle met its rivals would
            // keep racing with the line, and the fastest process would get most of the items.
            Role::Outside if self.contention.has_rivals(now.elapsed) => false,
            Role::Outside => !search.expects_rivals && self.contention.misses() == 0,
            Role::Watcher => true,
        };
        if !watch && self.list.is_some_and(ListAge::may_be_renewed) {
            Step::ReadVersions
        } else {
            Step::List { watch }
        }
    }

    /// Returns the step for the next item, or `None` if no known item can be taken now.
    fn choose(
        &mut self,
        list: ListAge,
        search: &mut Search,
        now: Now,
        random: impl FnOnce() -> u64,
    ) -> Option<Step> {
        let first = self.items.ready().next()?;
        if self.order == Order::Due && first.rank > now.wall_ms {
            return None;
        }
        let is_new = search.freshness >= Freshness::New;
        let may_be_put = is_new && list.has_new_items();
        let is_trickling = !may_be_put && self.is_trickling(now);
        if search.running.is_none() && !is_trickling {
            let ready = self.items.ready().len();
            let skipped = self.contention.items_to_skip(ready, is_new, now.elapsed, random);
            if skipped > 0 {
                self.items.skip_first(skipped);
                self.note_change();
                search.has_skipped = true;
            }
        }
        if let Some(unread) = self.items.delays_to_read(*search.running.get_or_insert(0)) {
            return Some(Step::ReadDelays(unread));
        }
        search.running = None;
        let (place, delay) = self.items.begin_claim()?;
        self.note_change();
        Some(Step::Try(Candidate { place, delay, is_new, is_trickling }))
    }

    /// Returns the step of a call that knows no item that can be taken now.
    fn wait(&self, list: ListAge, search: &Search, now: Now) -> Step {
        let next = self.items.next_ready(self.items.ready().next(), now);
        // A watch costs a list. So it is not set for each of many delays that end in a short time.
        let soon = next.filter(|next| list.outlasts(*next));
        match (search.role, search.freshness, soon) {
            _ if search.has_skipped => self.list_step(search, now),
            (Role::Once, Freshness::New, _) => Step::GiveUp,
            (Role::Predecessors, Freshness::New, _) | (Role::Outside, Freshness::New, None) => {
                Step::WaitInLine
            }
            (_, Freshness::Watched, _) => Step::Wait(next),
            (Role::Once | Role::Predecessors, ..) | (.., None) => self.list_step(search, now),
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

#[cfg(test)]
mod tests;
