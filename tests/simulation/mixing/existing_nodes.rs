//! Lets recipes find their nodes already there: created in advance, or as the parent of a lock.
//! Checks that the servers reap no container in which a recipe has stored something.

use znode::Parents;
use znode_recipes::Mutex;
use znode_tests::support::if_free;

use super::exemptions::Exemption;
use super::handles::new_handle;
use super::history::History;
use super::locks::{GuardKind, node_paths, release, use_guards};
use super::process::Process;
use super::queues::SIMPLE;
use super::swarm::Recipe;
use super::{Run, server_path};

/// In some runs, creates the empty nodes of the recipes, as `docs/security.md` advises.
pub(super) async fn create_in_advance(process: &Process) {
    let swarm = &process.run.swarm;
    if !swarm.has_nodes_in_advance {
        return;
    }
    for &recipe in &swarm.recipes {
        for subpath in subpaths(recipe) {
            _ = process.client().ensure_path(&process.path(subpath), Parents::Persistent).await;
        }
    }
}

/// Awaits a call of the recipe at `subpath`. In some runs, holds a lock below that node meanwhile.
pub(super) async fn with_nested_lock<T>(
    process: &Process,
    subpath: &str,
    call: impl Future<Output = T>,
) -> T {
    if !process.sometimes(process.run.swarm.has_nested_locks) {
        return call.await;
    }

    let mutex = new_handle!(process, Mutex(&format!("{subpath}/lock")));
    let mutex = mutex.with_options(process.lock_options());
    let guard = process.lock_call(if_free(mutex.try_lock())).await.flatten();
    if let Some(guard) = &guard {
        use_guards(process, &[guard], GuardKind::Lock).await;
    }

    let result = call.await;

    if let Some(guard) = guard {
        let nodes = node_paths(process, [&guard]);
        release(process, nodes, guard.release()).await;
    }
    result
}

/// Promise (recipe): the servers never reap a node that stores a value, even if a nested lock has
/// created it as a container. Nor do they reap the node of a simple queue.
pub(super) fn audit(run: &Run, history: &History) {
    use Recipe::{AtomicValue, CountdownLatch, Counter, UniqueNumbers};
    for subpath in
        [Counter, AtomicValue, UniqueNumbers, CountdownLatch].into_iter().flat_map(subpaths)
    {
        for pair in history.writes(&server_path(subpath)).windows(2) {
            let (Some(node), None) = (&pair[0].node, &pair[1].node) else { continue };
            let deletion = &pair[1];
            let span = node.stat.czxid..deletion.zxid;
            assert!(
                node.stat.data_length == 0
                    || deletion.is_forced
                    || run.is_exempt(Exemption::State, &format!("{}/*", node.path), span),
                "{subpath} was reaped with its value"
            );
        }
    }

    let queue_writes = history.writes(&server_path(SIMPLE));
    let is_kept = queue_writes.iter().all(|write| write.node.is_some() || write.is_forced);
    assert!(is_kept, "the simple queue was reaped, so the names of its items begin again");
}

/// Returns the nodes of a recipe that may exist before its first use.
fn subpaths(recipe: Recipe) -> &'static [&'static str] {
    use Recipe::*;
    match recipe {
        Mutex | ReadWriteLock | MultiLock => &["/mutex", "/read-write"],
        Semaphore => &["/semaphore", "/limit"],
        ChangingLimit => &["/changing", "/changing-limit"],
        Latch | Candidacy | LeaderChanges => &["/latch"],
        Selector => &["/selector"],
        HotStandby => &["/hot"],
        PeriodicJob => &["/periodic"],
        Partitioner => &["/parts"],
        Group | GroupChanges => &["/group"],
        SupervisedEphemeral | PersistentNode | TtlNode => &["/nodes"],
        Discovery | Provider => &["/services"],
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
        // The node of a barrier closes it. Processes create the nodes of the others themselves.
        Barrier | LockOverload | ColdStandby | Transact | Cache | WatchedValue | OneShotWatch
        | PersistentWatch => &[],
    }
}
