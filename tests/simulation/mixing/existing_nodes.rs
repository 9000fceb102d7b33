//! Gives the nodes of recipes a past: they were made in advance, or as the parent of a lock. Checks
//! that the servers reap no container in which a recipe has stored something.

use znode::Parents;
use znode_recipes::Mutex;
use znode_testing::NodeView;

use super::exemptions::Excuse;
use super::handles::make;
use super::history::{History, Life};
use super::locks::{Kind, nodes, release, use_guards};
use super::process::Program;
use super::queues::SIMPLE;
use super::swarm::Recipe;
use super::{Run, rooted};

/// Creates the empty nodes of the program's recipes, as `docs/security.md` advises.
pub(super) async fn make_in_advance(program: &Program) {
    let swarm = &program.run.swarm;
    let recipes = swarm.recipes.iter().filter(|_| swarm.has_nodes_in_advance);
    for below in recipes.flat_map(|recipe| paths(*recipe)).collect::<Vec<_>>() {
        _ = program.client().ensure_path(&program.path(below), Parents::Persistent).await;
    }
}

/// Awaits a call of the recipe at `below`. In some runs, holds a lock below that node meanwhile.
pub(super) async fn nested<T>(program: &Program, below: &str, call: impl Future<Output = T>) -> T {
    if !program.sometimes(program.run.swarm.has_nested_locks) {
        return call.await;
    }
    let mutex =
        make!(program, Mutex(&format!("{below}/lock"))).with_options(program.lock_options());
    let guard = program.lock_call(mutex.try_lock()).await.flatten();
    if let Some(guard) = &guard {
        use_guards(program, &[guard], Kind::Lock).await;
    }
    let result = call.await;
    if let Some(guard) = guard {
        release(program, nodes(program, [&guard]), guard.release()).await;
    }
    result
}

pub(super) fn audit(run: &Run, history: &History) {
    use Recipe::{AtomicValue, CountdownLatch, Counter, UniqueNumbers};
    for below in [Counter, AtomicValue, UniqueNumbers, CountdownLatch].into_iter().flat_map(paths) {
        for pair in history.writes(&rooted(below)).windows(2) {
            let (Some(node), None) = (&pair[0].node, &pair[1].node) else { continue };
            let life = node.stat.czxid..pair[1].zxid;
            assert!(
                node.stat.data_length == 0
                    || pair[1].is_forced
                    || run.excuses(Excuse::State, &format!("{}/*", node.path), life)
                    || run.excuses_if(Excuse::NewContainer, was_childless(history, node)),
                "{below} was reaped with its value"
            );
        }
    }
    let is_kept =
        history.writes(&rooted(SIMPLE)).iter().all(|it| it.node.is_some() || it.is_forced);
    assert!(is_kept, "the simple queue was reaped, so the names of its items begin again");
}

/// Returns whether the first child of a node was the witness of a writer.
fn was_childless(history: &History, node: &NodeView) -> bool {
    let mut children = history.children(&node.path);
    children.retain(|child| child.created() >= node.stat.czxid);
    children.into_iter().min_by_key(Life::created).is_some_and(|it| it.name().ends_with("-witness"))
}

/// Returns the nodes of a recipe that may exist before its first use.
fn paths(recipe: Recipe) -> &'static [&'static str] {
    use Recipe::*;
    match recipe {
        Mutex | ReadWriteLock | MultiLock => &["/mutex", "/read-write"],
        Semaphore => &["/semaphore", "/limit"],
        ChangingLimit => &["/changing", "/changing-limit"],
        Latch | Candidacy => &["/latch"],
        Selector => &["/selector"],
        HotStandby => &["/hot"],
        Partitioner => &["/parts"],
        Group => &["/group"],
        PersistentNode | TtlNode => &["/nodes"],
        Discovery => &["/services"],
        Queue => &["/queue", "/queue-locks", "/queue-waiting"],
        ShardedQueue => &["/sharded", "/sharded-locks", "/sharded-leaders"],
        SimpleQueue => &["/simple", "/simple-witnesses", "/simple-waiting"],
        Configuration => &["/settings"],
        Counter => &["/counter"],
        AtomicValue => &["/value"],
        UniqueNumbers => &["/blocks", "/ids"],
        CountdownLatch => &["/countdown-0", "/countdown-1", "/countdown-2", "/countdown-3"],
        DoubleBarrier => &["/steps"],
        TwoPhaseCommit => &["/commits"],
        // The node of a barrier closes it. Programs create the nodes of the others themselves.
        Barrier | Rush | ColdStandby | Transact | Cache | WatchedValue | OneShotWatch
        | PersistentWatch => &[],
    }
}
