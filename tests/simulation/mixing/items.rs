//! Takes notes on each item of a queue, and checks each delivery: one worker at a time, delays and
//! attempts. [`audit`](super::item_audit::audit) checks the rest in the end.

use std::collections::BTreeSet;
use std::ops::Range;
use std::time::Duration;

use znode::{Client, SessionId, Zxid};
use znode_recipes::{Delivery, Item, RecipeError, RecipeErrorKind};

use super::calls::Effect;
use super::exemptions::Excuse;
use super::history::Life;
use super::process::Program;
use super::queues::{QUEUE, SHARDED, SIMPLE};
use super::swarm::Order;
use super::views::text;
use super::{Run, locked};

#[derive(Debug, Default)]
pub(super) struct Notes {
    /// All items. The data of each one contains its index.
    pub(super) items: Vec<Noted>,
    /// The number of items of earlier runs. A backup may have brought them back.
    pub(super) inherited: usize,
    /// The queues that have had their burst.
    pub(super) bursts: BTreeSet<&'static str>,
    /// The number of calls that are putting items.
    pub(super) putting: usize,
    /// The queues and ids for which a program has called `remove`.
    pub(super) removed: BTreeSet<(&'static str, String)>,
    /// How many items of the simple queue may have been removed without being returned.
    pub(super) losses_max: i32,
    /// The sessions that have lasted until their programs ended.
    pub(super) survivors: BTreeSet<SessionId>,
}

#[derive(Debug)]
pub(super) struct Noted {
    pub(super) queue: &'static str,
    /// The first item of the same call.
    pub(super) batch: usize,
    /// The item that was acknowledged in the same call.
    pub(super) source: Option<usize>,
    pub(super) asked: Asked,
    /// When the call has succeeded.
    pub(super) answered: Option<Duration>,
    pub(super) effect: Effect,
    pub(super) priority: i32,
    pub(super) delay: Duration,
    pub(super) deliveries: Vec<Delivered>,
    /// How often the simple queue has returned the item.
    pub(super) takes: usize,
}

/// The beginning of a call.
#[derive(Debug, Clone, Copy)]
pub(super) struct Asked {
    pub(super) at: Duration,
    /// The newest transaction that the client had seen.
    pub(super) seen: Zxid,
}

#[derive(Debug)]
pub(super) struct Delivered {
    pub(super) asked: Asked,
    /// The newest committed write when the worker got the item.
    pub(super) zxid: Zxid,
    session: SessionId,
    /// The paths of the item and of its claim, and the `czxid` of the item.
    node: String,
    claim: String,
    created: Zxid,
    pub(super) attempts: u32,
    pub(super) state: State,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum State {
    Held,
    Acknowledged {
        effect: Effect,
        has_receipt: bool,
    },
    /// The delay ends at `earliest` or later. Only a call that has succeeded has a `latest` end.
    Returned {
        earliest: Duration,
        latest: Option<Duration>,
    },
}

/// A call that puts items, until it is dropped.
#[derive(Debug)]
pub(super) struct Batch<'a> {
    program: &'a Program,
    items: Range<usize>,
}

/// A delivery that a worker has got.
#[derive(Debug)]
pub(super) struct Handout {
    program: Program,
    pub(super) item: usize,
    index: usize,
    attempts: u32,
}

impl Notes {
    pub(super) fn after_restore(&self) -> Self {
        let unknown = |it: &Noted| Noted {
            source: None,
            effect: Effect::Unknown,
            deliveries: Vec::new(),
            takes: 0,
            ..*it
        };
        let items = self.items.iter().map(unknown).collect();
        Self { items, inherited: self.items.len(), ..Self::default() }
    }
}

impl Asked {
    pub(super) fn new(program: &Program, client: &Client) -> Self {
        Self { at: program.now(), seen: client.last_zxid() }
    }
}

impl Delivered {
    /// Returns whether the operator has deleted the item since the call, or any claim or delay of it.
    /// A worker that has lost its claim can remove that of the next one.
    fn is_damaged(&self, run: &Run) -> bool {
        let since = self.asked.seen;
        run.excuses(Excuse::Claim, &format!("{}*", self.claim), self.created.min(since)..)
            || run.excuses(Excuse::Item, &self.node, since..)
    }

    /// Returns whether a worker has acknowledged an earlier item of this name, which the operator
    /// had deleted under that worker. The acknowledgement can remove this item instead.
    fn has_stale_namesake(&self, run: &Run, items: &[Noted]) -> bool {
        items.iter().flat_map(|item| &item.deliveries).any(|earlier| {
            earlier.node == self.node
                && matches!(earlier.state, State::Acknowledged { .. })
                && run.excuses(Excuse::Item, &self.node, earlier.asked.seen..self.created)
        })
    }
}

impl<'a> Batch<'a> {
    pub(super) fn new(
        program: &'a Program,
        client: &Client,
        queue: &'static str,
        count: usize,
        source: Option<usize>,
    ) -> (Self, Vec<Item>) {
        let order = matches!(queue, QUEUE | SHARDED).then_some(program.run.swarm.queues.order);
        let notes = &mut *locked(&program.run.notes.items);
        let (batch, mut items) = (notes.items.len(), Vec::new());
        for number in batch..batch + count {
            let (item, mut priority, mut delay) = (Item::new(data(number)), 0, Duration::ZERO);
            items.push(match order {
                Some(Order::ById) => item.with_id(id(number)),
                Some(Order::ByPriority) => {
                    priority = program.pick(&[-1, 0, 7]);
                    item.with_priority(priority)
                }
                Some(Order::Delayed) => {
                    delay = Duration::from_millis(program.pick(&[0, 300, 2_000]));
                    item.with_delay(delay)
                }
                Some(Order::AsPut) | None => item,
            });
            notes.items.push(Noted {
                queue,
                batch,
                source,
                asked: Asked::new(program, client),
                answered: None,
                effect: Effect::Unknown,
                priority,
                delay,
                deliveries: Vec::new(),
                takes: 0,
            });
        }
        notes.putting += 1;
        (Self { program, items: batch..batch + count }, items)
    }

    pub(super) fn data(&self) -> Vec<String> {
        self.items.clone().map(data).collect()
    }

    pub(super) fn end(self, effect: Effect) {
        for item in &mut locked(&self.program.run.notes.items).items[self.items.clone()] {
            item.effect = effect;
            item.answered = (effect == Effect::Done).then(|| self.program.now());
        }
    }
}

impl Drop for Batch<'_> {
    fn drop(&mut self) {
        locked(&self.program.run.notes.items).putting -= 1;
    }
}

impl Handout {
    /// Checks a delivery. `client` has the present session of the worker.
    pub(super) fn new(
        program: &Program,
        queue: &str,
        delivery: &Delivery,
        asked: Asked,
        client: &Client,
    ) -> Self {
        program.count_use();
        let (options, attempts) = (program.run.swarm.queues, delivery.attempts());
        let item = checked_number(delivery.data());
        let own_id = (options.order == Order::ById).then(|| id(item));
        assert_eq!(delivery.id(), own_id.as_deref());
        let is_allowed = options.attempts_max.is_none_or(|most| attempts <= most);
        assert!(is_allowed, "an item is delivered after its last attempt");
        let session = client.session_id();
        let node = program.absolute(delivery.path());
        let claim = claim_path(queue, &node);
        let history = program.run.facts.history();
        let is_own = |it: &Life<'_>| it.node.stat.ephemeral_owner == session;
        let is_claimed = history.lives(&claim).iter().any(is_own) || program.history().is_none();
        assert!(
            is_claimed && !client.state().is_terminal(),
            "an item of an ended session is delivered"
        );
        let life =
            history.lives(&node).into_iter().rfind(|it| number(&text(it.node)) == Some(item));
        let created = life.map_or(Zxid::ZERO, |life| life.created());
        let noted = &mut locked(&program.run.notes.items).items[item];
        assert_eq!(noted.queue, queue, "an item is delivered from another queue");
        assert!(
            program.now() >= noted.asked.at + noted.delay,
            "an item is delivered before it is due"
        );
        let state = State::Held;
        let new =
            Delivered { asked, zxid: history.last, session, node, claim, created, attempts, state };
        for earlier in noted.deliveries.iter().filter(|earlier| earlier.created == created) {
            if let Some(fault) = wrong_succession(program, earlier, &new) {
                assert!(
                    earlier.is_damaged(&program.run) || new.is_damaged(&program.run),
                    "{fault}"
                );
            }
        }
        noted.deliveries.push(new);
        Self { program: program.clone(), item, index: noted.deliveries.len() - 1, attempts }
    }

    /// Returns the path of the node that `ack_with` creates.
    pub(super) fn receipt(&self) -> String {
        receipt(&self.program.run, self.item, self.index)
    }

    pub(super) async fn ack(
        &self,
        has_receipt: bool,
        call: impl Future<Output = Result<(), RecipeError>>,
    ) -> Effect {
        self.set(State::Acknowledged { effect: Effect::Unknown, has_receipt });
        let effect = Effect::of(&self.call(call).await);
        self.set(State::Acknowledged { effect, has_receipt });
        effect
    }

    /// Awaits a call that returns the item with this delay, or with the default one.
    pub(super) async fn nack(
        &self,
        delay: Option<Duration>,
        call: impl Future<Output = Result<(), RecipeError>>,
    ) {
        let (least, most) = delay.map_or((self.backoff(), 2 * self.backoff()), |it| (it, it));
        let earliest = self.program.now() + least;
        self.set(State::Returned { earliest, latest: None });
        self.set(match self.call(call).await {
            Ok(()) => State::Returned { earliest, latest: Some(self.program.now() + most) },
            Err(_) => State::Returned { earliest: Duration::ZERO, latest: None },
        });
    }

    pub(super) fn drop(&self, delivery: Delivery) {
        let delay = if self.attempts > 1 { self.backoff() } else { Duration::ZERO };
        self.set(State::Returned { earliest: self.program.now() + delay, latest: None });
        drop(delivery);
    }

    /// Awaits a call of the delivery. It may fail if the item or its claim was deleted.
    async fn call(
        &self,
        call: impl Future<Output = Result<(), RecipeError>>,
    ) -> Result<(), Effect> {
        let (run, begun) = (&self.program.run, self.program.begin());
        self.program.call(call).await.ok_or(Effect::Unknown)?.map_err(|error| {
            let items = &locked(&run.notes.items).items;
            let delivered = &items[self.item].deliveries[self.index];
            let is_damaged =
                || delivered.is_damaged(run) || delivered.has_stale_namesake(run, items);
            match error.kind() == RecipeErrorKind::Lost && is_damaged() {
                true => Effect::of_failure(error.outcome()),
                false => begun.explain(&error),
            }
        })
    }

    /// Returns the shortest delay of `nack`.
    fn backoff(&self) -> Duration {
        Duration::from_millis(30_000.min(50 << (self.attempts - 1).min(20)))
    }

    fn set(&self, state: State) {
        locked(&self.program.run.notes.items).items[self.item].deliveries[self.index].state = state;
    }
}

/// Returns what is wrong with a delivery after one that a worker has got before. A delivery can
/// arrive late, after the servers have ended its session.
fn wrong_succession(
    program: &Program,
    earlier: &Delivered,
    new: &Delivered,
) -> Option<&'static str> {
    let (run, committed) = (&program.run, program.committed()?);
    let is_alive = |it: &Delivered| committed.has_session(it.session);
    match earlier.state {
        _ if earlier.attempts == new.attempts => {
            Some("two deliveries have the same number of attempts")
        }
        _ if earlier.attempts > new.attempts => {
            is_alive(new).then_some("the attempts of an item have decreased")
        }
        State::Held => is_alive(earlier).then_some("two workers have one item"),
        State::Acknowledged { effect, .. } => {
            (effect == Effect::Done).then_some("an item is delivered after its acknowledgement")
        }
        State::Returned { earliest, latest } => {
            let is_due = program.now() >= earliest
                || latest.is_none() && !is_alive(earlier)
                || run
                    .excuses_if(Excuse::Clock, program.now() + run.facts.clock_error() >= earliest);
            (!is_due).then_some("an item is delivered during its delay")
        }
    }
}

/// Notes that the simple queue has returned an item.
pub(super) fn taken(program: &Program, data: &[u8]) {
    program.count_use();
    locked(&program.run.notes.items).items[checked_number(data)].takes += 1;
}

/// Changes the number of calls that may lose an item of the simple queue.
pub(super) fn may_lose(program: &Program, queue: &str, by: i32) {
    if queue == SIMPLE {
        locked(&program.run.notes.items).losses_max += by;
    }
}

/// Returns the index of the item whose data is a part of this text.
pub(super) fn number(text: &str) -> Option<usize> {
    text.split_once("item ")?.1.split_once(';')?.0.parse().ok()
}

/// Returns the path of the claims to an item, which is Curator's lock path.
pub(super) fn claim_path(queue: &str, item: &str) -> String {
    item.replacen(queue, &format!("{queue}-locks"), 1)
}

pub(super) fn id(item: usize) -> String {
    format!("id{}", item % 7)
}

pub(super) fn receipt(run: &Run, item: usize, delivery: usize) -> String {
    format!("/receipt-{}-{item}-{delivery}", run.facts.era)
}

fn data(item: usize) -> String {
    format!("item {item};")
}

fn checked_number(delivered: &[u8]) -> usize {
    let item = number(&String::from_utf8_lossy(delivered));
    item.filter(|item| delivered == data(*item).as_bytes())
        .expect("an item has the data that was put")
}
