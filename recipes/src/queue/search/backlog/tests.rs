//! Compares the decisions of a `Backlog` with a plain model, which looks at all items each time.

use std::collections::{BTreeMap, BTreeSet};

use proptest::collection::vec;
use proptest::prelude::*;
use znode::Zxid;

use super::contention::WINDOW_MAX;
use super::known_items::CLOCK_AGE_MAX;
use super::list_age::{LIST_AGE, NAMES_PER_REQUEST};
use super::*;
use crate::queue::format::names::{Key, delay_name};

const ORDERS: [Order; 3] = [Order::Put, Order::Priority, Order::Due];
/// More steps than any search of these tests needs.
const STEPS_MAX: usize = 10_000;

/// A queue as the servers have it.
struct Model {
    order: Order,
    items: BTreeMap<ItemPosition, Stored>,
    puts: u32,
    /// The number of claims that were created or deleted.
    claims: i64,
    zxid: i64,
    now: Duration,
    /// The number of names in all lists that were read.
    listed: usize,
}

#[derive(Debug, Default)]
struct Stored {
    is_claimed: bool,
    /// The end and the `czxid` of the item's delay.
    delay: Option<(Duration, Zxid)>,
}

#[derive(Debug, Clone)]
enum Action {
    /// Puts this number of items with this priority, or this delay in tenths of a second.
    Put(usize, i32),
    Pass(u64),
    /// A consumer takes an item, and does this with it.
    Take(usize, Role, End),
}

#[derive(Debug, Clone, Copy)]
enum End {
    Acknowledge,
    Return(u64),
    Keep,
}

impl Model {
    fn new(order: Order) -> Self {
        Self {
            order,
            items: BTreeMap::new(),
            puts: 0,
            claims: 0,
            zxid: 0,
            now: Duration::ZERO,
            listed: 0,
        }
    }

    fn now(&self) -> Now {
        Now { elapsed: self.now, wall_ms: self.now.as_millis().try_into().unwrap() }
    }

    fn put(&mut self, count: usize, rank: i32) {
        let key = match self.order {
            Order::Priority => Key::Priority(rank),
            Order::Due => Key::Due(self.now().wall_ms + i64::from(rank) * 100),
            _ => Key::None,
        };
        for _ in 0..count {
            let name = format!("{}{:010}", self.order.prefix(&key).unwrap(), self.puts);
            self.items.insert(self.order.position(&name).unwrap(), Stored::default());
            self.puts += 1;
        }
    }

    /// Returns when an item without a claim can be taken.
    fn due(&self, position: &ItemPosition, item: &Stored) -> Option<Duration> {
        let ms = if self.order == Order::Due { position.rank.unsigned_abs() } else { 0 };
        let end = item.delay.map_or(Duration::ZERO, |(end, _)| end);
        (!item.is_claimed).then(|| end.max(Duration::from_millis(ms)))
    }

    fn first(&self) -> Option<ItemPosition> {
        let is_free = |(position, item): &(&ItemPosition, &Stored)| {
            self.due(position, item).is_some_and(|due| due <= self.now)
        };
        self.items.iter().find(is_free).map(|(position, _)| position.clone())
    }

    fn list(&mut self, is_watched: bool) -> Listing {
        let mut claims = BTreeSet::new();
        for (position, item) in &self.items {
            claims.extend(item.is_claimed.then(|| position.name.to_string()));
            claims.extend(item.delay.map(|_| delay_name(&position.name)));
        }
        self.listed += self.items.len() + claims.len();
        let items = self.items.keys().rev().cloned().collect();
        Listing { items, claims, puts: (Zxid(1), self.puts), versions: self.versions(), is_watched }
    }

    fn versions(&self) -> Versions {
        [(Zxid(self.puts.into()), 0), (Zxid(self.claims), 0)]
    }

    fn read(&self, position: &ItemPosition) -> Delay {
        match self.items.get(position).and_then(|item| item.delay) {
            None => Delay::None,
            Some((end, czxid)) if end <= self.now => Delay::Over(Some(czxid)),
            Some((end, czxid)) => Delay::Running(end.saturating_sub(self.now), Some(czxid)),
        }
    }

    /// Claims an item if that is possible, and tells the backlog.
    fn claim(&mut self, backlog: &mut Backlog, candidate: &Candidate) -> bool {
        let Some(item) = self.items.get_mut(&candidate.position).filter(|item| !item.is_claimed)
        else {
            backlog.record_miss(candidate, self.now);
            return false;
        };
        if item.delay.is_some_and(|(_, czxid)| candidate.delay != Delay::Over(Some(czxid))) {
            backlog.put_back(candidate.position.clone(), Delay::Unread(None), self.now);
            return false;
        }
        let now = self.now;
        assert!(item.delay.is_none_or(|(end, _)| end <= now), "{candidate:?} is delayed");
        *item = Stored { is_claimed: true, delay: None };
        self.claims += 1;
        backlog.record_win(false, now);
        true
    }

    /// Runs a call while nothing else happens. Returns `None` if it gives up or would wait forever.
    fn take(&mut self, backlog: &mut Backlog, role: Role) -> Option<ItemPosition> {
        let (mut search, mut input) = (backlog.begin_search(role, self.now), Input::Begin);
        for _ in 0..STEPS_MAX {
            self.zxid += 1;
            let random = self.zxid.unsigned_abs().wrapping_mul(0x9e37_79b9_7f4a_7c15) >> 32;
            input = match backlog.step(&mut search, input, self.now(), || random) {
                Step::Try(candidate) if self.claim(backlog, &candidate) => {
                    return Some(candidate.position);
                }
                Step::Try(_) => Input::Begin,
                Step::GiveUp | Step::Wait(None) => {
                    assert_eq!(self.first(), None);
                    return None;
                }
                Step::List { watch } => Input::Listed(self.list(watch)),
                Step::CountPuts => Input::Counted((Zxid(1), self.puts)),
                Step::ReadVersions => Input::VersionsRead(self.versions()),
                Step::ReadDelays(positions) => {
                    let read =
                        |(position, _): &(ItemPosition, _)| (position.clone(), self.read(position));
                    Input::DelaysRead(positions.iter().map(read).collect())
                }
                Step::Wait(Some(time)) => {
                    let next = self
                        .items
                        .iter()
                        .filter_map(|(position, item)| self.due(position, item))
                        .min();
                    assert!(next >= Some(self.now + time), "waits {time:?} at {:?}", self.now);
                    self.now += time;
                    Input::TimedOut
                }
                Step::Sleep(time) => {
                    self.now += time;
                    Input::Slept
                }
                Step::UseWaitQueue => Input::WokenInWaitQueue(Role::Watcher),
            };
        }
        panic!("the search does not end");
    }

    fn end(&mut self, backlog: &mut Backlog, position: ItemPosition, end: End) {
        self.claims += 1;
        match end {
            End::Acknowledge => drop(self.items.remove(&position)),
            End::Keep => {}
            End::Return(ms) => {
                let time = Duration::from_millis(ms);
                let delay = (ms > 0).then_some((self.now + time, Zxid(self.zxid)));
                self.items.insert(position.clone(), Stored { is_claimed: false, delay });
                let delay = if ms > 0 { Delay::Running(time, None) } else { Delay::None };
                backlog.put_back(position, delay, self.now);
            }
        }
    }
}

fn actions(consumers: usize) -> impl Strategy<Value = Vec<Action>> {
    let end = prop_oneof![
        Just(End::Acknowledge),
        Just(End::Keep),
        Just(End::Return(0)),
        (1..3_000_u64).prop_map(End::Return),
    ];
    let role = prop_oneof![Just(Role::NoWait), Just(Role::Unqueued), Just(Role::Watcher)];
    let action = prop_oneof![
        2 => (1..4_usize, 0..20).prop_map(|(count, rank)| Action::Put(count, rank)),
        1 => (0..20).prop_map(|rank| Action::Put(NAMES_PER_REQUEST, rank)),
        3 => (0..1_500_u64).prop_map(Action::Pass),
        20 => (0..consumers, role, end).prop_map(|(who, role, end)| Action::Take(who, role, end)),
    ];
    vec(action, 0..60)
}

/// Executes the actions, and checks each item that is taken.
fn run(order: Order, actions: Vec<Action>, backlogs: &mut [Backlog]) -> Model {
    let (mut model, is_alone) = (Model::new(order), backlogs.len() == 1);
    for action in actions {
        match action {
            Action::Put(count, rank) => model.put(count, rank),
            Action::Pass(ms) => model.now += Duration::from_millis(ms),
            Action::Take(who, role, end) => {
                let Some(position) = model.take(&mut backlogs[who], role) else { continue };
                assert!(order != Order::Due || position.rank <= model.now().wall_ms);
                assert!(!is_alone || model.first().is_none_or(|first| position < first));
                model.end(&mut backlogs[who], position, end);
            }
        }
    }
    model
}

proptest! {
    #[test]
    fn single_consumer_takes_the_first_item(order in 0..3_usize, actions in actions(1)) {
        run(ORDERS[order], actions, &mut [Backlog::new(ORDERS[order])]);
    }

    /// Whatever contenders have done, a consumer gives up or waits only if no item can be taken.
    #[test]
    fn consumers_with_contenders_leave_no_item_behind(order in 0..3_usize, actions in actions(4)) {
        let mut backlogs = [ORDERS[order]; 4].map(Backlog::new);
        let mut model = run(ORDERS[order], actions, &mut backlogs);
        while let Some(position) = model.take(&mut backlogs[0], Role::Unqueued) {
            model.end(&mut backlogs[0], position, End::Acknowledge);
        }
        prop_assert!(model.items.values().all(|item| item.is_claimed));
    }
}

#[test]
fn item_that_a_contender_has_returned_is_first_in_the_next_list() {
    let mut model = Model::new(Order::Put);
    let [mut ours, mut contender] = [Order::Put; 2].map(Backlog::new);
    model.put(10, 0);
    let first = model.take(&mut contender, Role::NoWait).unwrap();
    model.take(&mut ours, Role::NoWait).unwrap();
    model.end(&mut contender, first.clone(), End::Return(0));
    model.now += LIST_AGE + Duration::from_millis(1);
    assert_eq!(model.take(&mut ours, Role::NoWait), Some(first));
}

#[test]
fn consumer_returns_to_skipped_items_if_the_later_ones_are_delayed() {
    for window in [2, 4, 16, 64] {
        let mut model = Model::new(Order::Put);
        let [mut ours, mut contender] = [Order::Put; 2].map(Backlog::new);
        model.put(window + 1, 0);
        let first = model.take(&mut contender, Role::NoWait).unwrap();
        while let Some(position) = model.take(&mut contender, Role::NoWait) {
            model.end(&mut contender, position, End::Return(60_000));
        }
        model.end(&mut contender, first.clone(), End::Return(0));
        ours.contention = Contention::with_window(window, Some(model.now));
        assert_eq!(model.take(&mut ours, Role::NoWait), Some(first));
    }
}

#[test]
fn slow_consumers_list_a_constant_number_of_names_for_each_item() {
    const ITEMS: usize = 10_000;

    for (order, consumers) in [(Order::Put, 1), (Order::Put, 3), (Order::Priority, 3)] {
        let mut model = Model::new(order);
        let mut backlogs: Vec<_> = (0..consumers).map(|_| Backlog::new(order)).collect();
        model.put(ITEMS, 0);
        for nth in 0..ITEMS {
            let backlog = &mut backlogs[nth % consumers];
            let position = model.take(backlog, Role::Unqueued).unwrap();
            model.end(backlog, position, End::Acknowledge);
            model.now += Duration::from_millis(5);
        }
        let names = model.listed / ITEMS / consumers;
        assert!(names < 10, "{names} names for each item, {order:?}, {consumers} consumers");
    }
}

/// The wall clock may have been wrong when the consumer began to wait.
#[test]
fn waiting_consumer_reads_the_wall_clock_every_minute_without_a_request() {
    let (mut model, mut backlog) = (Model::new(Order::Due), Backlog::new(Order::Due));
    model.put(1, 36_000);
    let mut search = backlog.begin_search(Role::Unqueued, model.now);
    let mut step = |input, minutes, wall_ms| {
        backlog.step(&mut search, input, Now { elapsed: CLOCK_AGE_MAX * minutes, wall_ms }, || 0)
    };
    assert_eq!(step(Input::Listed(model.list(true)), 0, 0), Step::Wait(Some(CLOCK_AGE_MAX)));
    assert_eq!(step(Input::TimedOut, 1, 60_000), Step::Wait(Some(CLOCK_AGE_MAX)));
    assert!(matches!(step(Input::TimedOut, 2, 3_600_000), Step::Try(_)));
}

#[test]
fn head_of_wait_queue_keeps_its_list_while_contenders_get_the_trickling_items() {
    let mut model = Model::new(Order::Put);
    let mut backlog = Backlog::new(Order::Put);
    model.put(200, 0);
    for nth in 1..=200 {
        let position = model.take(&mut backlog, Role::NoWait).unwrap();
        model.end(&mut backlog, position, End::Return(30 * nth));
    }
    backlog.contention = Contention::with_window(WINDOW_MAX, None);
    let mut search = backlog.begin_search(Role::Watcher, model.now);
    assert_eq!(backlog.step(&mut search, Input::Notified, model.now(), || 0), Step::CountPuts);
}
