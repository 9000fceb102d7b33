//! The table of everything that works in the background, and how to start it.

use std::any::Any;
use std::future::pending;
use std::ops::ControlFlow;
use std::time::Duration;

use futures::FutureExt;
use futures::future::LocalBoxFuture;
use znode::{AddWatchMode, Client, Supervisor};
use znode_recipes::{
    Cache, Candidacy, ColdStandby, Configuration, Discovery, Group, HotStandby, Latest,
    LeaderLatch, LeaderSelector, Partitioner, PeriodicJob, PersistentNode, Provider,
    ServiceInstance, Strategy, TtlNode,
};
use znode_tests::catalogue::{Failure, TTL};

use super::MINUTE;

/// The handle that keeps the work going, or the error that the call itself has returned.
pub(super) type Started = Result<Box<dyn Any>, Failure>;

/// Where the work gets its sessions from.
pub(super) struct Source {
    pub(super) client: Client,
    pub(super) supervisor: Supervisor,
    pub(super) is_supervised: bool,
}

/// What some work does with its nodes.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Access {
    /// It only watches them. Without a permission, a server accepts that, and withholds the events.
    Watches,
    /// It keeps reading them.
    Reads,
    /// It keeps nodes of its own, and creates them again after a deletion.
    Keeps,
    /// It makes one change.
    ChangesOnce,
}

/// One kind of work.
pub(super) struct Work {
    pub(super) name: &'static str,
    pub(super) access: Access,
    /// Starts the work at a path. A call such as `run` stays pending while the work goes on.
    pub(super) start: for<'a> fn(&'a Source, &'a str) -> LocalBoxFuture<'a, Started>,
}

/// Calls the plain or the supervised constructor of a recipe.
macro_rules! open {
    ($source:ident, $recipe:ident($($argument:expr),*)) => {
        open!($source, $recipe, new, supervised($($argument),*))
    };
    ($source:ident, $recipe:ident, $plain:ident, $supervised:ident($($argument:expr),*)) => {
        if $source.is_supervised {
            $recipe::$supervised(&$source.supervisor, $($argument),*)
        } else {
            $recipe::$plain(&$source.client, $($argument),*)
        }
    };
}

macro_rules! table {
    ($($name:literal $access:ident |$source:ident, $path:ident| $start:expr,)*) => {
        &[$(Work {
            name: $name,
            access: Access::$access,
            start: |$source, $path| {
                async move { Ok(Box::new($start) as Box<dyn Any>) }.boxed_local()
            },
        }),*]
    };
}

type Texts = Configuration<String>;

#[allow(unreachable_code, reason = "`PeriodicJob::run` returns only with an error")]
pub(super) const WORK: &[Work] = table![
    "LeaderLatch::join" Keeps |source, path| open!(source, LeaderLatch(path)).join(),
    "LeaderSelector::run" Keeps |source, path| open!(source, LeaderSelector(path)).run(lead).await?,
    "HotStandby::run" Keeps |source, path| open!(source, HotStandby(path)).run(lead).await?,
    "ColdStandby::run" Keeps |source, path| open!(source, ColdStandby(path)).run(lead).await?,
    "PeriodicJob::run" Keeps |source, path| {
        let schedule = |time| time + Duration::from_millis(1);
        let job = open!(source, PeriodicJob(path, schedule, 60 * MINUTE));
        job.run(|_, _| pending::<Result<(), String>>()).await?
    },
    "Partitioner::join" Keeps |source, path| {
        open!(source, Partitioner(path, ["a"]))?.join("name").await?
    },
    "PersistentNode::ephemeral" Keeps |source, path| {
        open!(source, PersistentNode, ephemeral, supervised(format!("{path}/node"), ""))?
    },
    "TtlNode" Keeps |source, path| open!(source, TtlNode(format!("{path}/node"), TTL, ""))?,
    "Group::join" Keeps |source, path| open!(source, Group(path)).join("name", "").await?,
    "Discovery::register" Keeps |source, path| {
        open!(source, Discovery(path)).register(ServiceInstance::new("child", "one")).await?
    },
    "Discovery::provider" Reads |source, path| {
        open!(source, Discovery(path)).provider("child", Strategy::round_robin())?
    },
    "Cache::tree" Reads |source, path| {
        open!(source, Cache, tree, supervised_tree(path)).start().await?
    },
    "Configuration::subscribe" Reads |source, path| open!(source, Texts(path)).subscribe("name"),
    "Supervisor::ephemeral" Keeps |source, path| {
        source.supervisor.ephemeral(&format!("{path}/node"), "")?
    },
    "Supervisor::watch" Watches |source, path| {
        source.supervisor.watch(path, AddWatchMode::PersistentRecursive)?
    },
    "Client::delete_guaranteed" ChangesOnce |source, path| {
        for _ in 0..10 {
            drop(source.client.delete_guaranteed(&format!("{path}/child")));
        }
    },
];

/// The recipes that work only while a call is awaited, which returns their errors. They only delete
/// their nodes in the background.
pub(super) const ONLY_CALLS: &[&str] = &[
    "AtomicValue",
    "Barrier",
    "CachedCounter",
    "CountdownLatch",
    "Counter",
    "DoubleBarrier",
    "GuardedClient",
    "MultiLock",
    "Mutex",
    "Queue",
    "ReadWriteLock",
    "Semaphore",
    "ShardedQueue",
    "SimpleQueue",
    "TwoPhaseCommit",
    "UniqueIds",
    "with_lock_delay",
];

async fn lead<T>(_: T) -> ControlFlow<()> {
    pending().await
}

/// Does not compile unless the compiler warns of each unused handle whose drop ends its work.
#[deny(unfulfilled_lint_expectations)]
#[expect(dead_code, reason = "the compiler makes this check")]
fn unused_handles_cause_warnings() {
    fn make<T>() -> T {
        unreachable!("the function is never called")
    }
    macro_rules! check {
        ($($handle:ty),*) => {$(
            #[expect(unused_must_use, reason = "the handle is dropped at once")]
            {
                make::<$handle>();
            }
        )*};
    }

    check!(Candidacy, Cache, Provider, Latest<String>, znode_recipes::Subscription<String>);
    check!(PersistentNode, TtlNode, znode_recipes::Membership, znode_recipes::Registration);
    check!(znode_recipes::Share, znode_recipes::Guard, znode_recipes::Proposal);
    check!(znode::SupervisedEphemeral, znode::SupervisedWatcher, znode::HostListUpdater);
}
