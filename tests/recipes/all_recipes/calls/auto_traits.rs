//! Which public types can be moved to another thread, and which can be shared between threads. The
//! compiler makes these checks.

use znode::*;
use znode_recipes::*;
use znode_tests::catalogue::assert_covers;

/// Evaluates to the names of the types.
macro_rules! assert_all {
    ($bounds:path: $($type:ty),+ $(,)?) => {{
        fn check<T: $bounds + Send + 'static>() {}
        $(check::<$type>();)+
        [$(stringify!($type)),+]
    }};
}

/// Otherwise, a future that borrows one of them across an `.await` could not be spawned.
#[test]
fn handles_and_errors_are_send_and_sync() {
    assert_all!(Sync:
        Client, ConnectConfig, ConnectOptions, DefaultWatch, Error, HostListUpdater, OneshotWatcher,
        PersistentWatcher, Retries, RetryPolicy, SessionTicket, SupervisedEphemeral,
        SupervisedSession, SupervisedWatcher, Supervisor, TransactionContext, Typed<u8>,
    );
    let recipes = assert_all!(Sync:
        AtomicValue, Ballot, Barrier, Cache, CacheBuilder, CachedCounter<i64>, Candidacy,
        ColdStandby, Configuration<Json<u8>>, CountdownLatch, Counter<i64>, Decided, Delivery,
        Discovery, DoubleBarrier, Group, Guard, GuardedClient, HotStandby, Inside, Latest<Json<u8>>,
        LeaderLatch, LeaderSelector, LockError, Membership, MultiGuard, MultiLock, Mutex, Part,
        Partitioner, PeriodicJob, Permits, PersistentNode, Proposal, Provider, Queue, ReadGuard,
        ReadWriteLock, RecipeError, ReentrantGuard, Registration, Semaphore, ShardedQueue, Share,
        Shift, SimpleQueue, Subscription<Json<u8>>, Term, TtlNode, TwoPhaseCommit, UniqueIds, Voted,
        WriteGuard,
    );
    assert_covers(recipes, &["Client", "with_lock_delay"]);
}

#[test]
fn streams_and_futures_are_send_and_unpin() {
    assert_all!(Unpin:
        EventStream, Reply<()>, StateStream, SupervisorEvents, TypedWatched<u8>, Walk, Watched<u8>,
    );
    assert_all!(Unpin:
        Ballots, CacheChanges, Deliveries, GroupChanges, GuardStates, GuardedReply<()>,
        InstanceChanges, LeaderChanges, LeaderEvents, Lost, NodeStates, Revoked, ShareEvents,
        ShareStates, Values<i64>, Waiting,
    );
}
