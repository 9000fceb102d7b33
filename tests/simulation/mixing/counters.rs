//! How programs use counters, atomic values and unique numbers. Checks that each change is made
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

use super::calls::{Effect, Stay};
use super::exemptions::Excuse;
use super::existing_nodes::nested;
use super::ground_truth::Committed;
use super::handles::make;
use super::history::History;
use super::process::Program;
use super::views::{data, is_compressed, text};
use super::{Run, locked, rooted};

const COUNTER: &str = "/counter";
/// An atomic value with a number as text.
const VALUE: &str = "/value";
const BLOCKS: &str = "/blocks";
const IDS: &str = "/ids";
/// The limit for the random numbers that calls add or set. It is so high that no two calls, or sums
/// of a few calls, have the same one.
const NUMBER_MAX: usize = 1 << 48;

#[derive(Debug, Default)]
pub(super) struct Notes {
    changes: Vec<Change>,
    /// The additions that are under way: the number of the program, and the index of the change.
    adding: Vec<(usize, usize)>,
    /// The unique numbers, each with a transaction before its handle was made.
    given_out: BTreeMap<(&'static str, i64), Zxid>,
}

/// A call that changes a number.
#[derive(Debug, Clone)]
struct Change {
    node: &'static str,
    step: Step,
    /// The newest transaction that the program had seen before the call.
    since: Zxid,
    effect: Effect,
    /// The previous number, according to the result.
    before: Option<i64>,
    /// The indices of the program's additions that were under way when this one began.
    beside: Vec<usize>,
}

#[derive(Debug, Clone, Copy)]
enum Step {
    Add(i64),
    Set(i64),
}

impl Notes {
    pub(super) fn after_restore(&self) -> Self {
        let unknown =
            |change: &Change| Change { effect: Effect::Unknown, before: None, ..change.clone() };
        Self { changes: self.changes.iter().map(unknown).collect(), ..Self::default() }
    }

    /// Notes a call, and returns its index.
    fn begin(&mut self, program: &Program, node: &'static str, step: Step) -> usize {
        let (index, mut beside) = (self.changes.len(), Vec::new());
        if node == COUNTER && matches!(step, Step::Add(_)) {
            let own = self.adding.iter().filter(|(number, _)| *number == program.number);
            beside.extend(own.map(|(_, other)| other));
            self.adding.push((program.number, index));
        }
        let (since, effect) = (program.seen(), Effect::Unknown);
        self.changes.push(Change { node, step, since, effect, before: None, beside });
        index
    }

    /// Returns the groups of additions that can have shared a write, by their sums.
    fn sums(&self, node: &str) -> BTreeMap<i64, Vec<usize>> {
        let mut sums = BTreeMap::new();
        for (index, last) in self.changes.iter().enumerate().filter(|(_, it)| it.node == node) {
            let Step::Add(delta) = last.step else { continue };
            let mut groups = vec![(delta, vec![index])];
            for &other in &last.beside {
                for (sum, group) in groups.clone() {
                    groups
                        .push((self.changes[other].step.after(sum), [group, vec![other]].concat()));
                }
            }
            sums.extend(groups);
        }
        sums
    }

    /// Returns whether these calls have the results that they would have in some order.
    fn are_in_sequence(&self, before: i64, calls: &[usize]) -> bool {
        let can_be_first = |at: usize| {
            let (first, rest) = (&self.changes[calls[at]], [&calls[..at], &calls[at + 1..]]);
            first.before.is_none_or(|it| it == before)
                && self.are_in_sequence(first.step.after(before), &rest.concat())
        };
        calls.is_empty() || (0..calls.len()).any(can_be_first)
    }
}

impl Step {
    fn after(self, before: i64) -> i64 {
        match self {
            Self::Add(delta) => before + delta,
            Self::Set(number) => number,
        }
    }
}

pub(super) async fn counter(program: &Program) -> Option<()> {
    let stay = Stay::new(program, "the values of a counter lack the newest one");
    let kept =
        || program.kept(COUNTER, || make!(program, Counter(COUNTER)).with_layout(program.layout()));
    let values = kept().values();
    let call = |counter: Counter<i64>| {
        change(program, COUNTER, move |step, way| async move {
            Ok(match (step, way) {
                (Step::Add(delta), 0) => Some(counter.add(delta).await? - delta),
                (Step::Add(delta), 1) => Some(counter.subtract(-delta).await? - delta),
                (Step::Add(delta), _) => {
                    counter.update(|it| Some(it + delta)).await?.map(|it| it - delta)
                }
                (Step::Set(number), 0) => Some(counter.set(number).await?),
                (Step::Set(number), 1) => {
                    let since = program.seen();
                    let is_first = counter.initialize(number).await?;
                    assert!(is_first || had_number(program, since), "initialize is ignored");
                    is_first.then_some(0)
                }
                (Step::Set(number), _) => {
                    let seen = counter.get().await?;
                    counter.compare_and_set(seen, number).await?.then_some(seen)
                }
            })
        })
    };
    // Several tasks share writes, and programs that call without a pause take turns.
    let task = |counter: Counter<i64>| async move {
        for _ in 0..program.pick(&[1, 1, 8]) {
            call(counter.clone()).await;
        }
    };
    let step = || join_all(vec![kept(); program.pick(&[1, 1, 2, 4])].into_iter().map(task));
    program.beside(check_values(program, stay, COUNTER, values), step).await
}

pub(super) async fn atomic_value(program: &Program) -> Option<()> {
    let stay = Stay::new(program, "the values of an atomic value lack the newest one");
    let kept = || program.kept(VALUE, || make!(program, AtomicValue(VALUE)));
    let parse = |data: &[u8]| -> i64 { String::from_utf8_lossy(data).parse().unwrap_or(0) };
    let values = kept().values();
    let values = values.map(|read| Ok(parse(&read?.unwrap_or_default())));
    let step = || {
        let value = kept();
        change(program, VALUE, move |step, way| async move {
            Ok(match (step, way) {
                (Step::Add(delta), _) => {
                    let add = |data: &[u8]| Some((parse(data) + delta).to_string().into_bytes());
                    value.update(add).await?.map(|sum| parse(&sum) - delta)
                }
                (Step::Set(number), 0) => {
                    Some(parse(&value.set(number.to_string()).await?.unwrap_or_default()))
                }
                (Step::Set(number), 1) => value.initialize(number.to_string()).await?.then_some(0),
                (Step::Set(number), _) => {
                    let seen = value.get().await?.unwrap_or_default();
                    value.compare_and_set(&seen, number.to_string()).await?.then(|| parse(&seen))
                }
            })
        })
    };
    program.beside(check_values(program, stay, VALUE, values), step).await
}

/// Makes one change, in one of three ways. `call` returns the previous number if it has changed it.
async fn change<F: Future<Output = Result<Option<i64>, RecipeError>>>(
    program: &Program,
    node: &'static str,
    call: impl FnOnce(Step, usize) -> F,
) {
    let notes = &program.run.notes.counters;
    let number = i64::try_from(program.below(NUMBER_MAX)).unwrap() + 1;
    let step = program.pick(&[Step::Add(number), Step::Add(number), Step::Set(number)]);
    let index = locked(notes).begin(program, node, step);
    let result = nested(program, node, program.recipe_call(call(step, program.below(3)))).await;
    let result = result.and_then(|before| before.ok_or(Effect::Refused));
    program.count_use();
    let mut notes = locked(notes);
    notes.adding.retain(|(_, other)| *other != index);
    (notes.changes[index].effect, notes.changes[index].before) = (Effect::of(&result), result.ok());
}

async fn check_values(
    program: &Program,
    mut stay: Stay<'_>,
    below: &str,
    mut values: impl Stream<Item = Result<i64, RecipeError>> + Unpin,
) -> Option<()> {
    let (path, mut last, mut position) = (rooted(below), None, 0);
    let number = |node: Option<&NodeView>| number(&program.run, below, node);
    loop {
        let is_settled = |now: &Committed<'_>| last == Some(number(now.node(&path).as_ref()));
        let Ok(value) = stay.next(&mut values, is_settled).await? else {
            return stay.check_end();
        };
        last = Some(value);
        if let Some(history) = program.history() {
            let mut later = history.since(&path, Zxid::ZERO).skip(position);
            let found = later.position(|state| number(state) == value);
            position += found.expect("a stream yields an older number, or one that never existed");
        }
    }
}

/// Returns whether the counter has had a number after a transaction, or later.
fn had_number(program: &Program, since: Zxid) -> bool {
    let Some(history) = program.history() else { return true };
    history.since(&rooted(COUNTER), since).flatten().any(|node| !data(node).is_empty())
}

/// Returns the number in a node, which is in the format of Curator or of kazoo.
fn number(run: &Run, below: &str, node: Option<&NodeView>) -> i64 {
    let Some(node) = node else { return 0 };
    match below == VALUE || run.swarm.layout() == Layout::Kazoo {
        true => text(node).parse().unwrap_or(0),
        false => data(node).try_into().map_or(0, i64::from_be_bytes),
    }
}

pub(super) async fn unique_numbers(program: &Program) -> Option<()> {
    let mut stay = Stay::new(program, "unique numbers do not end");
    let (below, block) = (program.pick(&[BLOCKS, IDS]), program.pick(&[1, 3]));
    let counter = program.kept(BLOCKS, || make!(program, Counter(BLOCKS)));
    let cached = CachedCounter::new(counter, i64::from(block)).unwrap();
    let ids = make!(program, UniqueIds(IDS)).with_block(block).unwrap();
    let since = program.seen();
    let is_reset = |since| is_reset(&program.run, below, since);
    let last = AtomicI64::new(i64::MIN);
    let next = || async {
        let number = if below == IDS { ids.next().await } else { cached.next().await }?;
        program.count_use();
        let earlier = locked(&program.run.notes.counters).given_out.insert((below, number), since);
        let is_new = earlier.is_none_or(|earlier| is_reset(earlier.min(since)));
        assert!(is_new, "{below} has given out a number twice");
        assert!(last.swap(number, Relaxed) < number || is_reset(since), "{below} has gone back");
        Ok(())
    };
    while !stay.has_ended() && stay.goes_on(|_| true).await {
        let calls = (0..program.pick(&[1, 1, 4])).map(|_| program.recipe_call(next()));
        nested(program, below, join_all(calls)).await;
        program.idle().await;
    }
    Some(())
}

/// Returns whether the node of a number was deleted after a transaction.
/// [`existing_nodes::audit`](super::existing_nodes::audit) checks that the operator has caused that.
fn is_reset(run: &Run, below: &str, since: Zxid) -> bool {
    let Some(history) = run.history() else { return true };
    let is_deleted = history.since(&rooted(below), since).skip(1).any(|node| node.is_none());
    run.excuses_if(Excuse::State, is_deleted)
}

pub(super) fn audit(run: &Run, history: &History) {
    let notes = locked(&run.notes.counters);
    for below in [COUNTER, VALUE] {
        let (mut before, mut steps) = (0, Vec::new());
        for write in history.writes(&rooted(below)) {
            let after = number(run, below, write.node.as_ref());
            if let Some(node) =
                write.node.as_ref().filter(|_| after != before && write.zxid > history.restored)
            {
                let is_plain = run.swarm.views.main.is_compressed && !is_compressed(node);
                assert!(below != VALUE || !is_plain, "an atomic value is not compressed");
                steps.push((before, after, write.zxid));
            }
            before = after;
        }
        let changes = || notes.changes.iter().enumerate().filter(|(_, it)| it.node == below);
        let (sums, mut effects) = (notes.sums(below), BTreeMap::<usize, Vec<Zxid>>::new());
        let mut writes = Vec::new();
        for (before, after, zxid) in steps {
            let set = changes().find(|(_, it)| matches!(it.step, Step::Set(it) if it == after));
            let calls = sums.get(&(after - before)).cloned().or(set.map(|(index, _)| vec![index]));
            let calls =
                calls.unwrap_or_else(|| panic!("{below} has a number that no call explains"));
            for call in &calls {
                effects.entry(*call).or_default().push(zxid);
            }
            writes.push((before, calls));
        }
        let witness = rooted(&format!("{below}/*-witness"));
        for (index, change) in changes() {
            let own = effects.get(&index).map_or(&[][..], Vec::as_slice);
            if own.len() < 2 || !run.excuses(Excuse::Witness, &witness, change.since..own[1]) {
                change.effect.check(own.len(), "a change of a number");
            }
        }
        for (before, calls) in writes {
            let is_repeated = calls.iter().any(|call| effects[call].len() > 1);
            let is_right = is_repeated || notes.are_in_sequence(before, &calls);
            assert!(is_right, "a change of {below} has returned a wrong number");
        }
    }
}
