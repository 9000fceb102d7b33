//! How processes use counters, atomic values and unique numbers. Checks that each change is applied
//! once, on the value that the call returns, also if additions share a write, and that no number is
//! given out twice.

use std::collections::BTreeMap;
use std::sync::atomic::AtomicI64;
use std::sync::atomic::Ordering::Relaxed;

use futures::future::join_all;
use futures::{Stream, StreamExt};
use znode::Zxid;
use znode_recipes::{AtomicValue, CachedCounter, Counter, Layout, RecipeError, UniqueIds};
use znode_testing::NodeView;

use super::calls::{Effect, HandleScope};
use super::exemptions::Exemption;
use super::existing_nodes::with_nested_lock;
use super::ground_truth::Committed;
use super::handles::new_handle;
use super::history::History;
use super::process::Process;
use super::views::{data, is_compressed, text};
use super::{Run, locked, server_path};

const COUNTER: &str = "/counter";
/// An atomic value with a number as text.
const VALUE: &str = "/value";
/// The counter behind a `CachedCounter`.
const BLOCKS: &str = "/blocks";
const IDS: &str = "/ids";
/// The limit for the random numbers that calls add or set. It is so high that no two calls, or sums
/// of a few calls, have the same one. So the numbers before and after a write identify its calls.
const NUMBER_MAX: usize = 1 << 48;

#[derive(Debug, Default)]
pub(super) struct Observations {
    changes: Vec<Change>,
    /// The additions that are in flight: the number of the process, and the index of the change.
    additions_in_flight: Vec<(usize, usize)>,
    /// The unique numbers by subpath, each with a transaction before its handle was created.
    given_out: BTreeMap<(&'static str, i64), Zxid>,
}

/// A call that changes a number.
#[derive(Debug, Clone)]
struct Change {
    subpath: &'static str,
    operation: Operation,
    /// The newest transaction that the process had seen before the call.
    since: Zxid,
    effect: Effect,
    /// The previous number, according to the result.
    previous: Option<i64>,
    /// The indices of the process's additions that were in flight when this one began.
    concurrent: Vec<usize>,
}

#[derive(Debug, Clone, Copy)]
enum Operation {
    Add(i64),
    Set(i64),
}

/// A committed write that has changed a number.
struct Transition {
    before: i64,
    after: i64,
    zxid: Zxid,
}

impl Observations {
    pub(super) fn after_restore(&self) -> Self {
        let changes = self.changes.iter().map(|change| Change {
            effect: Effect::Unknown,
            previous: None,
            ..change.clone()
        });
        Self { changes: changes.collect(), ..Self::default() }
    }

    /// Records the beginning of a call, and returns its index.
    fn begin(&mut self, process: &Process, subpath: &'static str, operation: Operation) -> usize {
        let index = self.changes.len();

        // Only the additions of one process to a counter can share a write.
        let mut concurrent = Vec::new();
        if subpath == COUNTER && matches!(operation, Operation::Add(_)) {
            for &(number, other) in &self.additions_in_flight {
                if number == process.number {
                    concurrent.push(other);
                }
            }
            self.additions_in_flight.push((process.number, index));
        }

        self.changes.push(Change {
            subpath,
            operation,
            since: process.last_seen_zxid(),
            effect: Effect::Unknown,
            previous: None,
            concurrent,
        });
        index
    }

    /// Records the result of a call.
    fn finish(&mut self, index: usize, effect: Effect, previous: Option<i64>) {
        self.additions_in_flight.retain(|(_, other)| *other != index);
        self.changes[index].effect = effect;
        self.changes[index].previous = previous;
    }

    /// Returns the calls that change the number at `subpath`, with their indices.
    fn changes_of(&self, subpath: &str) -> impl Iterator<Item = (usize, &Change)> {
        self.changes.iter().enumerate().filter(move |(_, change)| change.subpath == subpath)
    }

    /// Returns the groups of additions that can have shared a write, by their sums.
    fn groups_by_sum(&self, subpath: &str) -> BTreeMap<i64, Vec<usize>> {
        let mut all_groups = BTreeMap::new();
        for (index, change) in self.changes_of(subpath) {
            let Operation::Add(delta) = change.operation else { continue };

            // Combine this addition with each subset of the concurrent ones.
            let mut groups = vec![(delta, vec![index])];
            for &other in &change.concurrent {
                for (sum, mut group) in groups.clone() {
                    group.push(other);
                    groups.push((self.changes[other].operation.apply(sum), group));
                }
            }
            all_groups.extend(groups);
        }
        all_groups
    }

    /// Returns whether these calls have the results that they would have in some serial order,
    /// beginning with the number `before`.
    fn is_serializable(&self, before: i64, calls: &[usize]) -> bool {
        if calls.is_empty() {
            return true;
        }
        (0..calls.len()).any(|position| {
            let mut rest = calls.to_vec();
            let first = &self.changes[rest.remove(position)];
            first.previous.is_none_or(|previous| previous == before)
                && self.is_serializable(first.operation.apply(before), &rest)
        })
    }
}

impl Operation {
    fn apply(self, before: i64) -> i64 {
        match self {
            Self::Add(delta) => before + delta,
            Self::Set(number) => number,
        }
    }
}

/// Follows the values of a counter, and concurrently changes it.
pub(super) async fn counter(process: &Process) -> Option<()> {
    let scope = HandleScope::new(process, "the values of a counter lack the newest one");
    let values = cached_counter(process).values();
    let follow = check_values(process, scope, COUNTER, values);
    process.with_background_steps(follow, || change_counter_in_tasks(process)).await
}

/// Lets `call` add to the counter as a part of another change, and records the effect that it
/// returns.
pub(super) async fn add_with<F: Future<Output = Effect>>(
    process: &Process,
    call: impl FnOnce(Counter<i64>, i64) -> F,
) {
    let observed = &process.run.observed.counters;
    let delta = i64::try_from(process.random_below(NUMBER_MAX)).unwrap() + 1;
    let index = locked(observed).begin(process, COUNTER, Operation::Add(delta));
    let effect = call(cached_counter(process), delta).await;
    // A cancelled `ack_and_add` continues, so it can still share a write with later additions.
    if effect != Effect::Unknown {
        locked(observed).finish(index, effect, None);
    }
}

fn cached_counter(process: &Process) -> Counter<i64> {
    process.cached_handle(COUNTER, || {
        new_handle!(process, Counter(COUNTER)).with_layout(process.layout())
    })
}

/// Changes the counter from one to four tasks. Several tasks share writes.
async fn change_counter_in_tasks(process: &Process) {
    let counter = cached_counter(process);
    let task_count = process.pick(&[1, 1, 2, 4]);
    let mut tasks = Vec::new();
    for counter in vec![counter; task_count] {
        tasks.push(change_counter_repeatedly(process, counter));
    }
    join_all(tasks).await;
}

/// Changes the counter once or eight times. Processes that call without a delay take turns.
async fn change_counter_repeatedly(process: &Process, counter: Counter<i64>) {
    for _ in 0..process.pick(&[1, 1, 8]) {
        let counter = counter.clone();
        change(process, COUNTER, move |operation, method| {
            call_counter(process, counter, operation, method)
        })
        .await;
    }
}

/// Applies an operation with one of three methods. Returns the previous number if it has changed
/// it.
async fn call_counter(
    process: &Process,
    counter: Counter<i64>,
    operation: Operation,
    method: usize,
) -> Result<Option<i64>, RecipeError> {
    let previous = match (operation, method) {
        (Operation::Add(delta), 0) => Some(counter.add(delta).await? - delta),
        (Operation::Add(delta), 1) => Some(counter.subtract(-delta).await? - delta),
        (Operation::Add(delta), _) => {
            let sum = counter.update(|number| Some(number + delta)).await?;
            sum.map(|sum| sum - delta)
        }
        (Operation::Set(number), 0) => Some(counter.set(number).await?),
        (Operation::Set(number), 1) => {
            let since = process.last_seen_zxid();
            let is_first = counter.initialize(number).await?;
            // Promise (recipe): `initialize` does nothing only if the counter has a number.
            assert!(is_first || had_number(process, since), "initialize is ignored");
            is_first.then_some(0)
        }
        (Operation::Set(number), _) => {
            let expected = counter.get().await?;
            counter.compare_and_set(expected, number).await?.then_some(expected)
        }
    };
    Ok(previous)
}

/// Follows the values of an atomic value, and concurrently changes it.
pub(super) async fn atomic_value(process: &Process) -> Option<()> {
    let scope = HandleScope::new(process, "the values of an atomic value lack the newest one");
    let values = cached_value(process).values();
    let numbers = values.map(|read| Ok(parse(&read?.unwrap_or_default())));
    let follow = check_values(process, scope, VALUE, numbers);
    process.with_background_steps(follow, || change_value(process)).await
}

fn cached_value(process: &Process) -> AtomicValue {
    process.cached_handle(VALUE, || new_handle!(process, AtomicValue(VALUE)))
}

async fn change_value(process: &Process) {
    let value = cached_value(process);
    change(process, VALUE, move |operation, method| call_value(value, operation, method)).await;
}

/// Does what [`call_counter`] does, for an atomic value.
async fn call_value(
    value: AtomicValue,
    operation: Operation,
    method: usize,
) -> Result<Option<i64>, RecipeError> {
    let previous = match (operation, method) {
        (Operation::Add(delta), _) => {
            let add = |data: &[u8]| Some((parse(data) + delta).to_string().into_bytes());
            let sum = value.update(add).await?;
            sum.map(|sum| parse(&sum) - delta)
        }
        (Operation::Set(number), 0) => {
            let replaced = value.set(number.to_string()).await?;
            Some(parse(&replaced.unwrap_or_default()))
        }
        (Operation::Set(number), 1) => value.initialize(number.to_string()).await?.then_some(0),
        (Operation::Set(number), _) => {
            let expected = value.get().await?.unwrap_or_default();
            let is_set = value.compare_and_set(&expected, number.to_string()).await?;
            is_set.then_some(parse(&expected))
        }
    };
    Ok(previous)
}

fn parse(data: &[u8]) -> i64 {
    String::from_utf8_lossy(data).parse().unwrap_or(0)
}

/// Draws an operation and one of three methods, passes them to `call`, and records the result.
/// `call` returns the previous number if it has changed it.
async fn change<F: Future<Output = Result<Option<i64>, RecipeError>>>(
    process: &Process,
    subpath: &'static str,
    call: impl FnOnce(Operation, usize) -> F,
) {
    let observed = &process.run.observed.counters;
    let number = i64::try_from(process.random_below(NUMBER_MAX)).unwrap() + 1;
    let operation =
        process.pick(&[Operation::Add(number), Operation::Add(number), Operation::Set(number)]);
    let index = locked(observed).begin(process, subpath, operation);

    let method = process.random_below(3);
    let result =
        with_nested_lock(process, subpath, process.recipe_call(call(operation, method))).await;
    process.count_use();

    let result = result.and_then(|previous| previous.ok_or(Effect::NotApplied));
    locked(observed).finish(index, Effect::of(&result), result.ok());
}

/// Promise (watches and caches): a stream yields only numbers that have existed, in their order,
/// and the newest one in the end.
async fn check_values(
    process: &Process,
    mut scope: HandleScope<'_>,
    subpath: &str,
    mut values: impl Stream<Item = Result<i64, RecipeError>> + Unpin,
) -> Option<()> {
    let run = &process.run;
    let path = server_path(subpath);
    let mut last_value = None;
    // The index of the last value among all states of the node.
    let mut position = 0;

    loop {
        let has_converged = |committed: &Committed<'_>| {
            last_value == Some(stored_number(run, subpath, committed.node(&path).as_ref()))
        };
        let Ok(value) = scope.next(&mut values, has_converged).await? else {
            scope.check_may_end();
            return None;
        };
        last_value = Some(value);

        if let Some(history) = process.history() {
            let mut later_states = history.states_since(&path, Zxid::ZERO).skip(position);
            let offset = later_states.position(|node| stored_number(run, subpath, node) == value);
            position += offset.expect("a stream yields an older number, or one that never existed");
        }
    }
}

/// Returns whether the counter has had a number after a transaction, or later.
fn had_number(process: &Process, since: Zxid) -> bool {
    let Some(history) = process.history() else { return true };
    history.states_since(&server_path(COUNTER), since).flatten().any(|node| !data(node).is_empty())
}

/// Returns the number in a node, which is in the format of Curator or of kazoo.
fn stored_number(run: &Run, subpath: &str, node: Option<&NodeView>) -> i64 {
    let Some(node) = node else { return 0 };
    if subpath == VALUE || run.swarm.layout() == Layout::Kazoo {
        text(node).parse().unwrap_or(0)
    } else {
        data(node).try_into().map_or(0, i64::from_be_bytes)
    }
}

/// Draws numbers from a `CachedCounter` or from `UniqueIds`, also concurrently.
///
/// Promise (recipe): no number is given out twice, and the numbers of one handle increase.
pub(super) async fn unique_numbers(process: &Process) -> Option<()> {
    let run = &process.run;
    let mut scope = HandleScope::new(process, "unique numbers do not end");
    let subpath = process.pick(&[BLOCKS, IDS]);
    let block = process.pick(&[1, 3]);
    let counter = process.cached_handle(BLOCKS, || new_handle!(process, Counter(BLOCKS)));
    let cached = CachedCounter::new(counter, i64::from(block)).unwrap();
    let ids = new_handle!(process, UniqueIds(IDS)).with_block(block).unwrap();

    let since = process.last_seen_zxid();
    let last_number = AtomicI64::new(i64::MIN);
    let check_next_number = || async {
        let number = if subpath == IDS { ids.next().await } else { cached.next().await }?;
        process.count_use();

        let earlier_since =
            locked(&run.observed.counters).given_out.insert((subpath, number), since);
        if let Some(earlier_since) = earlier_since {
            let is_exempt = was_reset(run, subpath, earlier_since.min(since));
            assert!(is_exempt, "{subpath} has given out a number twice");
        }

        let previous = last_number.swap(number, Relaxed);
        assert!(previous < number || was_reset(run, subpath, since), "{subpath} has gone back");
        Ok(())
    };

    while !scope.has_lost_session() && scope.continues(|_| true).await {
        let call_count = process.pick(&[1, 1, 4]);
        let calls = (0..call_count).map(|_| process.recipe_call(check_next_number()));
        with_nested_lock(process, subpath, join_all(calls)).await;
        process.idle().await;
    }
    Some(())
}

/// Returns whether the node of a number was deleted after a transaction.
/// [`existing_nodes::audit`](super::existing_nodes::audit) checks that the operator has caused that.
fn was_reset(run: &Run, subpath: &str, since: Zxid) -> bool {
    let Some(history) = run.history() else { return true };
    let was_deleted =
        history.states_since(&server_path(subpath), since).skip(1).any(|node| node.is_none());
    run.is_exempt_if(Exemption::State, was_deleted)
}

pub(super) fn audit(run: &Run, history: &History) {
    let observed = locked(&run.observed.counters);
    for subpath in [COUNTER, VALUE] {
        audit_number(run, history, &observed, subpath);
    }
}

/// Promise (outcome): each write belongs to some calls, and each call is applied at most once, as
/// its result says. Promise (recipe): each call returns the number that it has changed.
fn audit_number(run: &Run, history: &History, observed: &Observations, subpath: &str) {
    // Find the calls of each write: a group of additions by the difference, or else a `Set`.
    let groups_by_sum = observed.groups_by_sum(subpath);
    let mut writes = Vec::new();
    let mut commits_by_call = BTreeMap::<usize, Vec<Zxid>>::new();
    for Transition { before, after, zxid } in transitions(run, history, subpath) {
        let set = observed.changes_of(subpath).find(
            |(_, change)| matches!(change.operation, Operation::Set(number) if number == after),
        );
        let calls = match (groups_by_sum.get(&(after - before)), set) {
            (Some(additions), _) => additions.clone(),
            (None, Some((index, _))) => vec![index],
            (None, None) => panic!("{subpath} has a number that no call explains"),
        };
        for call in &calls {
            commits_by_call.entry(*call).or_default().push(zxid);
        }
        writes.push((before, calls));
    }

    let witnesses = server_path(&format!("{subpath}/*-witness"));
    for (index, change) in observed.changes_of(subpath) {
        let commits = commits_by_call.get(&index).map_or(&[][..], Vec::as_slice);
        // Without its witness, a write whose reply was lost seems not to have happened.
        let is_exempt_repeat = commits.len() >= 2
            && run.is_exempt(Exemption::Witness, &witnesses, change.since..commits[1]);
        if !is_exempt_repeat {
            change.effect.check(commits.len(), "a change of a number");
        }
    }

    for (before, calls) in writes {
        // The result of a repeated call can fit only one of its writes.
        let is_repeated = calls.iter().any(|call| commits_by_call[call].len() > 1);
        let is_right = is_repeated || observed.is_serializable(before, &calls);
        assert!(is_right, "a change of {subpath} has returned a wrong number");
    }
}

/// Returns the writes of this run that have changed a number, without deletions.
///
/// Promise (views): an atomic value is compressed if its view is.
fn transitions(run: &Run, history: &History, subpath: &str) -> Vec<Transition> {
    let must_be_compressed = subpath == VALUE && run.swarm.views.main.is_compressed;
    let mut transitions = Vec::new();
    let mut before = 0;
    for write in history.writes(&server_path(subpath)) {
        let after = stored_number(run, subpath, write.node.as_ref());
        if let Some(node) = &write.node
            && after != before
            && write.zxid > history.restored
        {
            assert!(
                !must_be_compressed || is_compressed(node),
                "an atomic value is not compressed"
            );
            transitions.push(Transition { before, after, zxid: write.zxid });
        }
        before = after;
    }
    transitions
}
