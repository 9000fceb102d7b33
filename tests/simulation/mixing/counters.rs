//! How programs use counters, atomic values and unique numbers. Checks that each change is made
//! once, on the value that the call returns, and that no number is given out twice.

use std::collections::BTreeMap;

use futures::{Stream, StreamExt};
use znode::Zxid;
use znode_recipes::{AtomicValue, CachedCounter, Counter, Layout, RecipeError, UniqueIds};
use znode_testing::NodeView;

use super::calls::{Effect, Stay};
use super::excuses::Excuse;
use super::facts::Committed;
use super::handles::make;
use super::history::History;
use super::past::nested;
use super::program::Program;
use super::views::{data, is_compressed, text};
use super::{Run, locked, rooted};

const COUNTER: &str = "/counter";
/// An atomic value with a number as text.
const VALUE: &str = "/value";
const BLOCKS: &str = "/blocks";
const IDS: &str = "/ids";

#[derive(Debug, Default)]
pub(super) struct Notes {
    changes: Vec<Change>,
    /// The unique numbers, each with a transaction before its handle was made.
    given_out: BTreeMap<(&'static str, i64), Zxid>,
}

/// A call that changes a number. No two calls add or set the same number.
#[derive(Debug, Clone, Copy)]
struct Change {
    node: &'static str,
    step: Step,
    /// The newest transaction that the program had seen before the call.
    since: Zxid,
    effect: Effect,
    /// The previous number, according to the result.
    before: Option<i64>,
}

#[derive(Debug, Clone, Copy)]
enum Step {
    Add(i64),
    Set(i64),
}

impl Notes {
    pub(super) fn after_restore(&self) -> Self {
        let unknown = |change: &Change| Change { effect: Effect::Unknown, before: None, ..*change };
        Self { changes: self.changes.iter().map(unknown).collect(), ..Self::default() }
    }
}

pub(super) async fn counter(program: &Program) -> Option<()> {
    let stay = Stay::new(program, "the values of a counter lack the newest one");
    let kept =
        || program.kept(COUNTER, || make!(program, Counter(COUNTER)).with_layout(program.layout()));
    let values = kept().values();
    let step = || {
        let counter = kept();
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
    let changes = &program.run.notes.counters;
    let index = locked(changes).changes.len();
    let since = program.seen();
    let unique = i64::try_from(index).unwrap() + 1;
    let step = program.pick(&[Step::Add(unique), Step::Set(unique << 32)]);
    locked(changes).changes.push(Change {
        node,
        step,
        since,
        effect: Effect::Unknown,
        before: None,
    });
    let result = nested(program, node, program.recipe_call(call(step, program.below(3)))).await;
    let result = result.and_then(|before| before.ok_or(Effect::Refused));
    program.count_use();
    locked(changes).changes[index] =
        Change { node, step, since, effect: Effect::of(&result), before: result.ok() };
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
    let mut last = None;
    while !stay.has_ended() && stay.goes_on(|_| true).await {
        let next = async { if below == IDS { ids.next().await } else { cached.next().await } };
        if let Ok(number) = nested(program, below, program.recipe_call(next)).await {
            program.count_use();
            let earlier =
                locked(&program.run.notes.counters).given_out.insert((below, number), since);
            let is_new = earlier.is_none_or(|earlier| is_reset(earlier.min(since)));
            assert!(is_new, "{below} has given out a number twice");
            assert!(
                last.replace(number) < Some(number) || is_reset(since),
                "{below} has gone back"
            );
        }
        program.idle().await;
    }
    Some(())
}

/// Returns whether the node of a number was deleted after a transaction.
/// [`past::audit`](super::past::audit) checks that the operator has caused that.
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
        let witness = rooted(&format!("{below}/*-witness"));
        for change in notes.changes.iter().filter(|change| change.node == below) {
            let is_own = |(before, after, _): &mut (i64, i64, Zxid)| match change.step {
                Step::Add(delta) => *after - *before == delta,
                Step::Set(number) => *after == number,
            };
            let own: Vec<_> = steps.extract_if(.., is_own).collect();
            if own.len() > 1 && run.excuses(Excuse::Witness, &witness, change.since..own[1].2) {
                continue;
            }
            change.effect.check(own.len(), "a change of a number");
            let is_right = change.before.is_none_or(|before| before == own[0].0);
            assert!(is_right, "a change of {below} has returned a wrong number");
        }
        assert!(steps.is_empty(), "{below} has a number that no call explains");
    }
}
