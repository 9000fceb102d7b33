//! Records each item of a queue, and checks each delivery: one worker at a time, delays and
//! attempts. [`item_audit`](super::item_audit) checks the rest in the end.

use std::collections::{BTreeMap, BTreeSet};
use std::ops::Range;
use std::time::Duration;

use znode::{Client, SessionId, Zxid};
use znode_recipes::{Delivery, Item, RecipeError, RecipeErrorKind};

use super::calls::Effect;
use super::exemptions::Exemption;
use super::history::Incarnation;
use super::process::Process;
use super::queues::{QUEUE, SHARDED, SIMPLE};
use super::swarm::Order;
use super::views::text;
use super::{POLL, Run, locked};
use crate::SECOND;

#[derive(Debug, Default)]
pub(super) struct Observations {
    /// All items. The data of each one contains its index.
    pub(super) items: Vec<ItemRecord>,
    /// The number of items of earlier runs. A backup may have brought them back.
    pub(super) inherited: usize,
    /// The queues that have had their burst.
    pub(super) queues_with_burst: BTreeSet<&'static str>,
    pub(super) puts_in_flight: usize,
    /// The queues and ids for which a process has called `remove`, and how many of these calls may
    /// have removed an item.
    pub(super) removals: BTreeMap<(&'static str, String), i32>,
    /// How many items of the simple queue may have been removed without being returned.
    pub(super) possible_losses: i32,
    /// The cancelled takes of each process and queue: their beginning, and their end.
    cancelled_takes: BTreeMap<(usize, &'static str), Vec<(CallStart, Duration)>>,
    /// The sessions that have lasted until their processes ended.
    pub(super) surviving_sessions: BTreeSet<SessionId>,
}

/// An item that a process has tried to put.
#[derive(Debug)]
pub(super) struct ItemRecord {
    pub(super) queue: &'static str,
    /// The first item of the same call.
    pub(super) first_of_batch: usize,
    /// The item that was acknowledged in the same call, by `ack_and_put`.
    pub(super) source: Option<usize>,
    pub(super) put_start: CallStart,
    /// When the call has succeeded.
    pub(super) put_succeeded_at: Option<Duration>,
    pub(super) effect: Effect,
    pub(super) priority: i32,
    pub(super) delay: Duration,
    pub(super) deliveries: Vec<DeliveryRecord>,
    /// How often the simple queue has returned the item.
    pub(super) takes: usize,
}

/// The beginning of a call that puts or takes an item.
#[derive(Debug, Clone, Copy)]
pub(super) struct CallStart {
    pub(super) time: Duration,
    /// The newest transaction that the client had seen.
    pub(super) zxid: Zxid,
}

#[derive(Debug)]
pub(super) struct DeliveryRecord {
    pub(super) take_start: CallStart,
    /// The newest committed write when the worker got the item.
    pub(super) zxid: Zxid,
    pub(super) session: SessionId,
    item_path: String,
    claim_path: String,
    /// The `czxid` of the item.
    item_created: Zxid,
    pub(super) attempts: u32,
    pub(super) state: DeliveryState,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum DeliveryState {
    Held,
    Acknowledged {
        effect: Effect,
        /// Whether the call was `ack_with`, and creates a node as its receipt.
        has_receipt: bool,
    },
    /// The delay ends at `earliest` or later. Only a call that has succeeded has a `latest` end.
    Returned {
        earliest: Duration,
        latest: Option<Duration>,
    },
    /// `nack` has reported that it had no effect. The item still returns when its claim ends.
    NackRefused,
    /// Unless `release` has confirmed it, the attempt may still count.
    Released {
        is_confirmed: bool,
    },
}

/// A call that puts items. It counts as in flight until this is dropped.
#[derive(Debug)]
pub(super) struct PendingPut<'a> {
    process: &'a Process,
    items: Range<usize>,
}

/// A call that takes an item. It counts as cancelled if this is dropped before `finish`.
#[derive(Debug)]
pub(super) struct PendingTake<'a> {
    process: &'a Process,
    queue: &'static str,
    start: Option<CallStart>,
}

/// Records what a worker does with a delivery.
#[derive(Debug)]
pub(super) struct TrackedDelivery {
    process: Process,
    pub(super) item: usize,
    /// The index among the deliveries of the item.
    index: usize,
    attempts: u32,
}

impl Observations {
    pub(super) fn after_restore(&self) -> Self {
        let items = self.items.iter().map(|record| ItemRecord {
            source: None,
            effect: Effect::Unknown,
            deliveries: Vec::new(),
            takes: 0,
            ..*record
        });
        Self { items: items.collect(), inherited: self.items.len(), ..Self::default() }
    }
}

impl CallStart {
    pub(super) fn new(process: &Process, client: &Client) -> Self {
        Self { time: process.now(), zxid: client.last_zxid() }
    }
}

impl DeliveryRecord {
    /// Returns whether the operator has deleted the item since the call, or any claim or delay of it.
    /// A worker that has lost its claim can remove that of the next one.
    fn is_exempt(&self, run: &Run) -> bool {
        let since = self.take_start.zxid;
        let claim_nodes = format!("{}*", self.claim_path);
        run.is_exempt(Exemption::Claim, &claim_nodes, self.item_created.min(since)..)
            || run.is_exempt(Exemption::Item, &self.item_path, since..)
    }

    /// Returns whether a worker has acknowledged an earlier item of this name, which the operator
    /// had deleted under that worker. The acknowledgement can remove this item instead.
    fn has_stale_ack(&self, run: &Run, items: &[ItemRecord]) -> bool {
        items.iter().flat_map(|item| &item.deliveries).any(|earlier| {
            let span = earlier.take_start.zxid..self.item_created;
            earlier.item_path == self.item_path
                && matches!(earlier.state, DeliveryState::Acknowledged { .. })
                && run.is_exempt(Exemption::Item, &self.item_path, span)
        })
    }
}

impl<'a> PendingPut<'a> {
    /// Creates and records `count` items for one call.
    pub(super) fn new(
        process: &'a Process,
        client: &Client,
        queue: &'static str,
        count: usize,
        source: Option<usize>,
    ) -> (Self, Vec<Item>) {
        let has_options = matches!(queue, QUEUE | SHARDED);
        let order = if has_options { process.run.swarm.queues.order } else { Order::Fifo };
        let mut observed = locked(&process.run.observed.items);
        let first = observed.items.len();

        let mut items = Vec::new();
        for index in first..first + count {
            let mut item = Item::new(item_data(index));
            let mut priority = 0;
            let mut delay = Duration::ZERO;
            match order {
                Order::Fifo => {}
                Order::ById => item = item.with_id(item_id(index)),
                Order::ByPriority => {
                    priority = process.pick(&[-1, 0, 7]);
                    item = item.with_priority(priority);
                }
                Order::Delayed => {
                    delay = Duration::from_millis(process.pick(&[0, 300, 2_000]));
                    item = item.with_delay(delay);
                }
            }
            items.push(item);

            observed.items.push(ItemRecord {
                queue,
                first_of_batch: first,
                source,
                put_start: CallStart::new(process, client),
                put_succeeded_at: None,
                effect: Effect::Unknown,
                priority,
                delay,
                deliveries: Vec::new(),
                takes: 0,
            });
        }

        observed.puts_in_flight += 1;
        (Self { process, items: first..first + count }, items)
    }

    /// Returns the data of the items, for a simple queue.
    pub(super) fn data(&self) -> Vec<String> {
        self.items.clone().map(item_data).collect()
    }

    /// Records the result of the call.
    pub(super) fn finish(self, effect: Effect) {
        let succeeded_at = (effect == Effect::Applied).then_some(self.process.now());
        for record in &mut locked(&self.process.run.observed.items).items[self.items.clone()] {
            record.effect = effect;
            record.put_succeeded_at = succeeded_at;
        }
    }
}

impl Drop for PendingPut<'_> {
    fn drop(&mut self) {
        locked(&self.process.run.observed.items).puts_in_flight -= 1;
    }
}

impl<'a> PendingTake<'a> {
    /// Records a call that begins at `start`, and moves that back if it continues an earlier call.
    ///
    /// Promise (cancel safety): a call continues a take that was cancelled at most a second ago.
    pub(super) fn new(process: &'a Process, queue: &'static str, start: &mut CallStart) -> Self {
        let mut observed = locked(&process.run.observed.items);
        let cancelled = observed.cancelled_takes.entry((process.number, queue)).or_default();
        cancelled.retain(|(_, end)| process.now() <= *end + SECOND + POLL);

        // The call may continue any of them. The oldest stays for the next call, unless it is alone.
        cancelled.sort_by_key(|(start, _)| start.time);
        if let Some((oldest, _)) = cancelled.first() {
            *start = *oldest;
        }
        cancelled.pop();
        Self { process, queue, start: Some(*start) }
    }

    pub(super) fn finish(mut self) {
        self.start = None;
    }
}

impl Drop for PendingTake<'_> {
    fn drop(&mut self) {
        let Some(start) = self.start else { return };
        let mut observed = locked(&self.process.run.observed.items);
        let cancelled = observed.cancelled_takes.entry((self.process.number, self.queue));
        cancelled.or_default().push((start, self.process.now()));
    }
}

impl TrackedDelivery {
    /// Checks and records a delivery. `client` has the current session of the worker.
    pub(super) fn new(
        process: &Process,
        queue: &str,
        delivery: &Delivery,
        take_start: CallStart,
        client: &Client,
    ) -> Self {
        process.count_use();
        let run = &process.run;
        let options = run.swarm.queues;
        let attempts = delivery.attempts();

        // Promise (recipe): an item has the data and the id with which it was put, and is delivered
        // at most `attempts_max` times.
        let item = check_item_data(delivery.data());
        let expected_id = (options.order == Order::ById).then(|| item_id(item));
        assert_eq!(delivery.id(), expected_id.as_deref());
        let has_attempts_left = options.attempts_max.is_none_or(|max| attempts <= max);
        assert!(has_attempts_left, "an item is delivered after its last attempt");

        // Promise (sessions): the claim belongs to the worker's current session.
        let session = client.session_id();
        let item_path = process.to_server_path(delivery.path());
        let claim_path = claim_path(queue, &item_path);
        let history = run.truth.history();
        let claims = history.incarnations(&claim_path);
        let is_claimed = claims.iter().any(|claim| claim.node.stat.ephemeral_owner == session)
            || process.history().is_none();
        assert!(
            is_claimed && !client.state().is_terminal(),
            "an item of an ended session is delivered"
        );

        // Promise (recipe): an item comes from its own queue, and not before its delay has passed.
        let record = &mut locked(&run.observed.items).items[item];
        assert_eq!(record.queue, queue, "an item is delivered from another queue");
        assert!(
            process.now() >= record.put_start.time + record.delay,
            "an item is delivered before it is due"
        );

        let nodes = history.incarnations(&item_path);
        let own_node = nodes.iter().rfind(|stored| item_index(&text(stored.node)) == Some(item));
        let item_created = own_node.map_or(Zxid::ZERO, Incarnation::created);
        let new = DeliveryRecord {
            take_start,
            zxid: history.last,
            session,
            item_path,
            claim_path,
            item_created,
            attempts,
            state: DeliveryState::Held,
        };
        for earlier in &record.deliveries {
            if earlier.item_created == item_created
                && let Some(violation) = redelivery_violation(process, earlier, &new)
            {
                assert!(earlier.is_exempt(run) || new.is_exempt(run), "{violation}");
            }
        }

        let index = record.deliveries.len();
        record.deliveries.push(new);
        Self { process: process.clone(), item, index, attempts }
    }

    /// Returns the node that `ack_with` creates for this delivery.
    pub(super) fn receipt_subpath(&self) -> String {
        receipt_subpath(&self.process.run, self.item, self.index)
    }

    /// Awaits a call that acknowledges the item.
    pub(super) async fn ack(
        &self,
        has_receipt: bool,
        call: impl Future<Output = Result<(), RecipeError>>,
    ) -> Effect {
        self.set_state(DeliveryState::Acknowledged { effect: Effect::Unknown, has_receipt });
        let effect = Effect::of(&self.call(call).await);
        self.set_state(DeliveryState::Acknowledged { effect, has_receipt });
        effect
    }

    /// Awaits a call that returns the item with this delay, or with the default backoff.
    pub(super) async fn nack(
        &self,
        delay: Option<Duration>,
        call: impl Future<Output = Result<(), RecipeError>>,
    ) {
        let delay_min = delay.unwrap_or(self.backoff_min());
        let delay_max = delay.unwrap_or(2 * self.backoff_min());
        let earliest = self.process.now() + delay_min;
        self.set_state(DeliveryState::Returned { earliest, latest: None });

        let state = match Effect::of(&self.call(call).await) {
            Effect::Applied => {
                DeliveryState::Returned { earliest, latest: Some(self.process.now() + delay_max) }
            }
            // Such a call promises no delay.
            Effect::Unknown => DeliveryState::Returned { earliest: Duration::ZERO, latest: None },
            Effect::NotApplied => DeliveryState::NackRefused,
        };
        self.set_state(state);
    }

    /// Releases the item, which takes its attempt back.
    pub(super) async fn release(&self, delivery: Delivery) {
        self.set_state(DeliveryState::Released { is_confirmed: false });
        let is_confirmed = self.call(delivery.release()).await.is_ok();
        self.set_state(DeliveryState::Released { is_confirmed });
    }

    /// Drops the delivery. That returns the item, after its first attempt without a delay.
    pub(super) fn abandon(&self, delivery: Delivery) {
        let delay = if self.attempts > 1 { self.backoff_min() } else { Duration::ZERO };
        self.set_state(DeliveryState::Returned {
            earliest: self.process.now() + delay,
            latest: None,
        });
        drop(delivery);
    }

    /// Awaits a call of the delivery, and checks its error.
    ///
    /// Promise (outcome): `Lost` needs a cause, such as the deletion of the item or of its claim.
    async fn call(
        &self,
        call: impl Future<Output = Result<(), RecipeError>>,
    ) -> Result<(), Effect> {
        let run = &self.process.run;
        let context = self.process.begin_call();
        let Some(result) = self.process.call(call).await else { return Err(Effect::Unknown) };
        let Err(error) = result else { return Ok(()) };

        let items = &locked(&run.observed.items).items;
        let delivery = &items[self.item].deliveries[self.index];
        if error.kind() == RecipeErrorKind::Lost
            && (delivery.is_exempt(run) || delivery.has_stale_ack(run, items))
        {
            return Err(Effect::of_failure(error.outcome()));
        }
        Err(context.check_error(&error))
    }

    /// Returns the shortest delay of `nack`: 50 ms, doubled with each attempt, up to 30 s.
    fn backoff_min(&self) -> Duration {
        let doublings = (self.attempts - 1).min(20);
        Duration::from_millis(30_000.min(50 << doublings))
    }

    fn set_state(&self, state: DeliveryState) {
        let mut observed = locked(&self.process.run.observed.items);
        observed.items[self.item].deliveries[self.index].state = state;
    }
}

/// Returns what is wrong with a delivery, given an earlier delivery of the same item.
///
/// Promise (one holder): an item has one worker at a time. Promise (recipe): its attempts increase,
/// and it is not delivered after its acknowledgement, or during its delay.
fn redelivery_violation(
    process: &Process,
    earlier: &DeliveryRecord,
    new: &DeliveryRecord,
) -> Option<&'static str> {
    let run = &process.run;
    let committed = process.committed()?;

    let is_released = matches!(earlier.state, DeliveryState::Released { .. });
    if earlier.attempts == new.attempts && !is_released {
        return Some("two deliveries have the same number of attempts");
    }
    if earlier.attempts > new.attempts {
        // A delivery can arrive late, after the servers have ended its session.
        return committed
            .has_session(new.session)
            .then_some("the attempts of an item have decreased");
    }

    match earlier.state {
        DeliveryState::Held => {
            committed.has_session(earlier.session).then_some("two workers have one item")
        }
        DeliveryState::Acknowledged { effect, .. } => {
            (effect == Effect::Applied).then_some("an item is delivered after its acknowledgement")
        }
        DeliveryState::Returned { earliest, latest } => {
            let now = process.now();
            // Without a `latest` end, the session may have ended before the delay was stored.
            let is_due = now >= earliest
                || (latest.is_none() && !committed.has_session(earlier.session))
                || run.is_exempt_if(Exemption::Clock, now + run.truth.clock_error() >= earliest);
            (!is_due).then_some("an item is delivered during its delay")
        }
        DeliveryState::NackRefused | DeliveryState::Released { .. } => None,
    }
}

/// Records that the simple queue has returned an item.
pub(super) fn record_take(process: &Process, data: &[u8]) {
    process.count_use();
    let item = check_item_data(data);
    locked(&process.run.observed.items).items[item].takes += 1;
}

/// Changes the number of calls that may lose an item, if `queue` is the simple queue.
pub(super) fn add_possible_losses(process: &Process, queue: &str, count: i32) {
    if queue == SIMPLE {
        locked(&process.run.observed.items).possible_losses += count;
    }
}

/// Returns the index of the item whose data is a part of this text.
pub(super) fn item_index(text: &str) -> Option<usize> {
    let (_, rest) = text.split_once("item ")?;
    let (digits, _) = rest.split_once(';')?;
    digits.parse().ok()
}

/// Returns the path of the claims to an item, which is Curator's lock path.
pub(super) fn claim_path(queue: &str, item_path: &str) -> String {
    item_path.replacen(queue, &format!("{queue}-locks"), 1)
}

/// Returns the id of an item in a queue with ids. Several items have the same one.
pub(super) fn item_id(item: usize) -> String {
    format!("id{}", item % 7)
}

/// Returns the node that `ack_with` creates for a delivery of an item.
pub(super) fn receipt_subpath(run: &Run, item: usize, delivery: usize) -> String {
    format!("/receipt-{}-{item}-{delivery}", run.truth.era)
}

fn item_data(item: usize) -> String {
    format!("item {item};")
}

/// Checks that delivered data is exactly that of an item, and returns the index of this item.
fn check_item_data(delivered: &[u8]) -> usize {
    item_index(&String::from_utf8_lossy(delivered))
        .filter(|item| delivered == item_data(*item).as_bytes())
        .expect("an item has the data that was put")
}
