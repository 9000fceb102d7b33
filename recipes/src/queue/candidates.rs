//! Lists the items of a queue that can be taken, and waits for one if there is none.

use std::collections::{BTreeSet, VecDeque};
use std::fmt;
use std::pin::pin;
use std::sync::atomic::{AtomicBool, AtomicUsize, Ordering};
use std::sync::{Arc, MutexGuard, PoisonError};
use std::time::{Duration, UNIX_EPOCH};

use tokio::sync::Mutex;
use tokio::time::{Instant, timeout, timeout_at};
use znode::{ChildNames, Error};

use super::contention::Contention;
use super::delays::Delays;
use super::line::{LastJoin, Line, Turn, task_patience};
use super::names::{Order, Place};
use super::paths::QueuePaths;
use super::seen::Seen;
use super::watches::{CLOCK_AGE_MAX, Listing, Watches};
use crate::node::retry::none_without_node;
use crate::node::runtime::wall_clock;

/// What a client knows about the items that can be taken: the items of the most recent list, the
/// items to skip, and how many clients compete for items. All clones of a queue's handle share
/// this, so that each item is tried only once.
#[derive(Debug, Clone, Default)]
pub(super) struct Candidates {
    /// The items of the most recent list. A task that waits for an item keeps this locked, and
    /// lists the items for all other tasks.
    seen: Arc<Mutex<Seen>>,
    /// The number of tasks that wait for an item.
    waiting: Arc<AtomicUsize>,
    /// The names of nodes that cannot be read as items, and about which a warning was logged.
    bad: Arc<std::sync::Mutex<BTreeSet<String>>>,
    /// Whether a warning about items of another kind of queue was logged.
    has_warned: Arc<AtomicBool>,
    contention: Arc<std::sync::Mutex<Contention>>,
    last_join: LastJoin,
    delays: Delays,
}

/// A task that waits for an item, with the number of all such tasks. Dropping this value ends the
/// wait.
struct WaitingTask<'a>(&'a AtomicUsize);

/// The result of listing a queue: the items that can be taken now, in queue order.
struct Look {
    places: VecDeque<Place>,
    /// The time after which the items must be listed again, because a delayed item can be taken
    /// then. `None` if no item is delayed.
    next_due: Option<Duration>,
}

impl Candidates {
    /// Returns the first item that probably no client has taken yet. If [many clients
    /// compete](Contention) for items, returns one of the first few. If there is no item, waits for
    /// one. If many clients wait, this client joins their [line](super::line). `deadline` is when
    /// the caller stops waiting.
    ///
    /// # Errors
    /// Returns the client's error if a server refuses a request or the session ends.
    ///
    /// # Cancel safety
    /// Cancel safe: no item is lost.
    pub(super) async fn next(
        &self,
        deadline: Option<Instant>,
        paths: &QueuePaths,
        line: &mut Line,
    ) -> Result<Place, Error> {
        let _task = WaitingTask::new(&self.waiting);
        let patience = task_patience(self.waiting.load(Ordering::Relaxed), deadline);
        let mut locking = pin!(self.seen.lock());
        let mut seen = loop {
            if let Ok(seen) = timeout(patience, &mut locking).await {
                break seen;
            }
            // It is possible that nothing polls the future of the task that lists the items.
            if let Some(place) = Box::pin(self.try_next(paths)).await? {
                return Ok(place);
            }
        };
        loop {
            if let Line::Inside(turn) = line {
                return self.next_in_line(paths, &mut seen, turn).await;
            }
            let may_join = matches!(line, Line::Outside);
            match self.next_outside(paths, &mut seen, may_join).await? {
                Some(place) => return Ok(place),
                None => *line = Line::join(paths, &self.last_join).await?,
            }
        }
    }

    /// Returns an item as [`next`](Self::next) does, or `None` if none can be taken until
    /// `deadline`. Callers with a time limit use this instead of dropping the whole call: if the
    /// call had already sent the removal of an item, the server would still execute it, and the
    /// item would be lost.
    pub(super) async fn next_until(
        &self,
        deadline: Option<Instant>,
        paths: &QueuePaths,
        line: &mut Line,
    ) -> Result<Option<Place>, Error> {
        match deadline {
            Some(at) => timeout_at(at, self.next(deadline, paths, line)).await.ok().transpose(),
            None => self.next(None, paths, line).await.map(Some),
        }
    }

    /// Returns an item that can be taken, for a client that is not in [line](super::line). Waits
    /// until there is one. Returns `None` if so many clients wait that this one should join the
    /// line.
    ///
    /// A client that waits for the first time watches the items itself. It learns that other
    /// clients wait, too, if it is woken and gets no item, or if others are faster several times.
    async fn next_outside(
        &self,
        paths: &QueuePaths,
        seen: &mut Seen,
        may_join: bool,
    ) -> Result<Option<Place>, Error> {
        let has_choice = !paths.order.is_overtaken();
        seen.clear_if_outdated();
        if may_join && self.contention().gives_up_race(seen.count) {
            return Ok(None);
        }
        let left = seen.places.len();
        let mut expects_rivals = false;
        if may_join && (left > 0 || !has_choice) && self.is_crowded(left, has_choice) {
            if self.is_crowded(seen.count, has_choice) {
                return Ok(None);
            }
            // The list was long, so the queue probably has more items than are left in the list.
            expects_rivals = true;
            seen.places.clear();
        }
        if let Some(place) = seen.take(self.position(paths)) {
            return Ok(Some(place));
        }
        expects_rivals |= may_join && self.contention().expects_rivals();
        loop {
            if expects_rivals {
                let look = self.look(paths).await?;
                if self.is_crowded(look.places.len(), has_choice) {
                    return Ok(None);
                }
                return Ok(seen.take_from(look.places, self.position(paths), has_choice));
            }
            let (look, mut watches) = self.look_closely(paths, false).await?;
            if !look.places.is_empty() {
                let taken = seen.list_and_take(look.places, self.position(paths));
                seen.changed = paths.order.is_overtaken().then(|| watches.into_items());
                return Ok(taken);
            }
            let is_woken = watches.wait(look.next_due).await?;
            if may_join && is_woken {
                self.contention().woken();
                expects_rivals = true;
            }
        }
    }

    /// Waits in [line](super::line), and returns the first item that can be taken when it is this
    /// client's turn. If a client outside of the line was faster, the next call returns another one
    /// of the first few items.
    async fn next_in_line(
        &self,
        paths: &QueuePaths,
        seen: &mut Seen,
        turn: &mut Turn,
    ) -> Result<Place, Error> {
        // If other clients are in line, those behind this one take the remaining items.
        let keeps_others = !turn.had_others() && !paths.order.is_overtaken();
        let position = if turn.tries_again() {
            seen.clear_if_outdated();
            let position = self.position(paths);
            if let Some(place) = seen.take(position) {
                return Ok(place);
            }
            position
        } else {
            0
        };
        loop {
            turn.wait(paths).await?;
            if !turn.is_first() {
                let look = self.look(paths).await?;
                match seen.take_from(look.places, position, keeps_others) {
                    Some(place) => return Ok(place),
                    None => continue,
                }
            }
            // The client before this one has left the line with an item, so there may be more.
            let expects_items = !turn.is_watching();
            let (look, watches) = self.look_closely(paths, expects_items).await?;
            let watches = turn.keep(watches);
            if let Some(place) = seen.take_from(look.places, position, keeps_others) {
                return Ok(place);
            }
            watches.wait(look.next_due).await?;
        }
    }

    /// Returns the first item that probably no client has taken yet, or `None` if there is none
    /// now. Does not wait: if another task of this client is waiting for an item, lists the items
    /// once more instead of waiting for that task.
    ///
    /// # Errors
    /// As [`next`](Self::next).
    ///
    /// # Cancel safety
    /// As [`next`](Self::next).
    pub(super) async fn try_next(&self, paths: &QueuePaths) -> Result<Option<Place>, Error> {
        let mut seen = self.seen.try_lock().ok();
        if let Some(seen) = &mut seen {
            seen.clear_if_outdated();
            if let Some(place) = seen.take(self.position(paths)) {
                return Ok(Some(place));
            }
        }
        let mut look = self.look(paths).await?;
        let keeps_others = !paths.order.is_overtaken();
        Ok(match &mut seen {
            Some(seen) => seen.take_from(look.places, self.position(paths), keeps_others),
            None => look.places.pop_front().map(Place::detached),
        })
    }

    /// Returns one of the first items of the most recent list, and removes the item from the list.
    /// Returns `None` if the list is empty or too old. Sends no request.
    pub(super) fn seen(&self, paths: &QueuePaths) -> Option<Place> {
        let mut seen = self.seen.try_lock().ok()?;
        seen.clear_if_outdated();
        seen.take(self.position(paths))
    }

    /// Records that this client has taken an item, so that it expects fewer competitors.
    pub(super) fn won(&self) {
        self.contention().won();
    }

    /// Records whether other clients were in line when this client waited for the item that it got.
    pub(super) fn remember_line(&self, line: &Line) {
        self.contention().remember_line(line.had_others());
    }

    /// Records that another client was faster and has taken the item at `place`. The items before
    /// it were probably taken, too, so this client does not try them until it has listed the items
    /// again.
    pub(super) fn lost(&self, place: &Place) {
        self.contention().lost();
        if let Ok(mut seen) = self.seen.try_lock() {
            let tried = seen.places.partition_point(|other| other <= place);
            seen.places.drain(..tried);
        }
    }

    /// Returns whether other clients will probably take the remaining items of the most recent list
    /// before this client can.
    pub(super) fn is_in_race(&self) -> bool {
        self.contention().is_in_race()
    }

    fn is_crowded(&self, items: usize, has_choice: bool) -> bool {
        self.contention().is_crowded(items, has_choice)
    }

    /// Returns the index of the item to try in the list of items that can be taken. In queues where
    /// items that are put later can come before earlier ones, this is always the first one.
    fn position(&self, paths: &QueuePaths) -> usize {
        if paths.order.is_overtaken() {
            return 0;
        }
        let contention = *self.contention();
        contention.position(|| paths.client.random())
    }

    /// Skips a node of the queue as long as it exists, because it cannot be read as an item. Logs
    /// one warning about it.
    pub(super) fn pass_over(&self, place: &Place, path: &str, error: impl fmt::Display) {
        if self.bad().insert(String::from(&*place.name)) {
            tracing::warn!(
                path,
                %error,
                "cannot read a node of the queue as an item; skipping this node"
            );
        }
    }

    /// Puts an item that this client has returned to the queue back into the most recent list, at
    /// its place. The next list also contains the items that other clients have returned.
    pub(super) fn give_back(&self, place: Place) {
        let Ok(mut seen) = self.seen.try_lock() else { return };
        if !seen.places.is_empty() {
            let at = seen.places.partition_point(|other| *other < place);
            seen.places.insert(at, place);
        }
    }

    /// Records that an item that this client has returned to the queue cannot be taken again until
    /// `delay` has passed.
    pub(super) fn delay(&self, place: &Place, delay: Duration) {
        self.delays.begin(&place.name, delay);
    }

    fn bad(&self) -> MutexGuard<'_, BTreeSet<String>> {
        self.bad.lock().unwrap_or_else(PoisonError::into_inner)
    }

    fn contention(&self) -> MutexGuard<'_, Contention> {
        self.contention.lock().unwrap_or_else(PoisonError::into_inner)
    }

    /// Lists the items that can be taken: no client has claimed them, and they are not delayed.
    async fn look(&self, paths: &QueuePaths) -> Result<Look, Error> {
        let (client, path, claims) = (&paths.client, &*paths.path, &*paths.claims);
        let (items, claimed) = client
            .retry_idempotent(|| {
                let items = client.child_names(path);
                let claimed = paths.order.has_claims().then(|| client.child_names(claims));
                async {
                    let items = none_without_node(items.await)?;
                    let Some(claimed) = claimed else { return Ok((items, ChildNames::default())) };
                    Ok((items, none_without_node(claimed.await)?))
                }
            })
            .await?;
        let items: Vec<&str> = items.iter().collect();
        self.free(paths, &items, &claimed.iter().collect()).await
    }

    /// Lists the items that can be taken, and sets the watches for which the client waits if there
    /// are none. `expects_items` is as for [`Watches::set`].
    async fn look_closely(
        &self,
        paths: &QueuePaths,
        expects_items: bool,
    ) -> Result<(Look, Watches), Error> {
        let (watches, Listing { items, claims }) = Watches::set(paths, expects_items).await?;
        let items: Vec<&str> = items.iter().collect();
        let claims = claims.iter().collect();
        Ok((self.free(paths, &items, &claims).await?, watches))
    }

    /// Returns the items that can be taken, in queue order, and the time until the next delayed
    /// item can be taken. `items` and `claims` are the names of the nodes that were listed.
    async fn free(
        &self,
        paths: &QueuePaths,
        items: &[&str],
        claims: &BTreeSet<&str>,
    ) -> Result<Look, Error> {
        let mut places = self.unclaimed(paths, items, claims);
        let mut next_due = self.delays.apply(paths, &mut places, items, claims).await?;
        if paths.order == Order::Due {
            let now = wall_clock_ms();
            let later = places.split_off(places.partition_point(|place| place.rank <= now));
            let time = later.first().map(|place| place.rank.saturating_sub(now));
            let time = time.map(|ms| Duration::from_millis(ms.unsigned_abs()).min(CLOCK_AGE_MAX));
            next_due = next_due.into_iter().chain(time).min();
        }
        Ok(Look { places: places.into(), next_due })
    }

    /// Returns the items that no client has claimed, in queue order. Leaves out the nodes that
    /// cannot be read as items.
    fn unclaimed(&self, paths: &QueuePaths, items: &[&str], claims: &BTreeSet<&str>) -> Vec<Place> {
        let mut places = paths.order.places(items);
        if places.len() < items.len() {
            paths.warn_of_other_items(items, &self.has_warned);
        }
        let bad = &mut *self.bad();
        if !bad.is_empty() {
            let listed: BTreeSet<&str> = items.iter().copied().collect();
            bad.retain(|name| listed.contains(name.as_str()));
        }
        places.retain(|place| !claims.contains(&*place.name) && !bad.contains(&*place.name));
        places.sort_unstable();
        places
    }
}

impl<'a> WaitingTask<'a> {
    fn new(count: &'a AtomicUsize) -> Self {
        count.fetch_add(1, Ordering::Relaxed);
        Self(count)
    }
}

impl Drop for WaitingTask<'_> {
    fn drop(&mut self) {
        self.0.fetch_sub(1, Ordering::Relaxed);
    }
}

/// Returns the wall clock time in milliseconds since 1970.
pub(super) fn wall_clock_ms() -> i64 {
    let since = wall_clock().duration_since(UNIX_EPOCH).unwrap_or_default();
    i64::try_from(since.as_millis()).unwrap_or(i64::MAX)
}
