//! The round trips and the requests of single calls are those in the manual's table.

use std::cell::RefCell;
use std::fmt::Debug;
use std::ops::ControlFlow;
use std::time::Duration;

use futures::TryStreamExt;
use futures::future::try_join_all;
use tokio::time::sleep;
use znode::__private::ClientInternals;
use znode::{Client, Parents, Version};
use znode_recipes::{
    AtomicValue, Barrier, Cache, CachedCounter, ColdStandby, Configuration, CountdownLatch,
    Counter, Discovery, DoubleBarrier, Group, HotStandby, Item, LeaderLatch, LeaderSelector,
    LockOptions, MultiLock, Mutex, Partitioner, PeriodicJob, PersistentNode, Queue, ReadWriteLock,
    Semaphore, ServiceInstance, ShardedQueue, SimpleQueue, Strategy, TtlNode, TwoPhaseCommit,
    UniqueIds, Upgrade, Vote,
};
use znode_tests::catalogue::assert_covers;
use znode_tests::support::{if_free, run_one_period};

use crate::meter::{Meter, simulate};
use crate::{MINUTE, PATH, documented};

pub(crate) const ROUND_TRIP: Duration = Duration::from_millis(100);

/// Rounds to the nearest number.
pub(crate) fn round_trips(time: Duration) -> u128 {
    (time + ROUND_TRIP / 2).as_millis() / ROUND_TRIP.as_millis()
}

/// The figures of a recipe's calls, as the manual prints them.
struct Calls<'a> {
    meter: &'a Meter,
    figures: RefCell<Vec<String>>,
}

impl Calls<'_> {
    /// Makes a call, and records its figures.
    async fn count<T, E: Debug>(&self, name: &str, call: impl Future<Output = Result<T, E>>) -> T {
        // Requests of earlier calls may be under way.
        sleep(3 * ROUND_TRIP).await;
        let began = self.meter.world.elapsed();
        let mut output = None;
        let cost = self.meter.measure(async { output = Some(call.await.unwrap()) }).await;
        let trips = round_trips(self.meter.world.elapsed() - began);
        self.figures.borrow_mut().push(format!("{name} {trips} ({})", cost.requests));
        output.unwrap()
    }
}

/// The manual's table of costs.
#[derive(Default)]
struct Table {
    /// The recipes whose rows were checked.
    checked: Vec<&'static str>,
}

impl Table {
    /// Runs the calls twice with one handle, and compares the second run with the manual.
    fn check<H>(
        &mut self,
        recipe: &'static str,
        open: impl Fn(&Client) -> H,
        run: impl AsyncFn(&Calls<'_>, &H),
    ) {
        self.checked.push(recipe);
        simulate(async |meter| {
            meter.round_trip.set(ROUND_TRIP);
            let handle = open(&meter.client().await);
            let calls = Calls { meter, figures: RefCell::default() };
            run(&calls, &handle).await;
            calls.figures.take();
            let cost = meter.measure(run(&calls, &handle)).await;
            let counted = calls.figures.take().join(", ");
            println!("{recipe}: {counted}");
            let cell = documented(recipe, "round trips (requests)");
            assert!(
                cell.contains(&counted),
                "{recipe} takes {counted}, but the manual says {cell}"
            );
            cost
        });
    }
}

async fn lock_and_release(calls: &Calls<'_>, mutex: &Mutex) {
    let guard = calls.count("`lock`", mutex.lock()).await;
    calls.count("`release`", async { guard.release().await }).await;
}

#[test]
fn lock_on_a_new_path_costs_what_the_manual_says() {
    Table::default().check("Mutex", Client::clone, async |calls, client| {
        let new = || format!("/home/{}", client.guid());
        for (call, path) in
            [("`lock` on a new path", new()), ("with two new parents", new() + "/a/b")]
        {
            drop(calls.count(call, Mutex::new(client, path).lock()).await);
        }
    });
}

#[test]
fn transaction_takes_a_round_trip_for_each_step_of_its_reads_and_one_for_its_commit() {
    let open = |client: &Client| {
        let lock = Mutex::new(client, "/home/lock");
        let total = Counter::<i64>::new(client, "/home/total");
        (Queue::new(client, PATH), Queue::new(client, "/home/next"), total, lock)
    };
    Table::default().check("Delivery", open, async |calls, (orders, next, total, lock)| {
        let guard = lock.lock().await.unwrap();
        for (name, records) in [
            ("`ack_in_transaction` without reads", &[][..]),
            ("with one step of two reads", &["/home/a", "/home/b"]),
        ] {
            orders.put("order").await.unwrap();
            let booking = orders.take().await.unwrap().ack_in_transaction(async |tx| {
                guard.client().check_in(&tx)?;
                try_join_all(records.iter().map(|record| tx.get(record))).await?;
                for record in records {
                    tx.set(record, "booked");
                }
                total.add_in(&tx, 1).await?;
                next.put_in(&tx, "parcel").await
            });
            calls.count(name, booking).await;
        }
    });
}

#[test]
fn addition_after_that_of_another_process_costs_what_the_manual_says() {
    let open = |client: &Client| (client.clone(), Counter::<i64>::new(client, PATH));
    Table::default().check("Counter", open, async |calls, (client, counter)| {
        counter.add(1).await.unwrap();
        Counter::<i64>::new(&calls.meter.other, PATH).add(1).await.unwrap();
        calls.count("`add` after another handle's", counter.add(1)).await;
        let new = Counter::<i64>::new(client, PATH);
        calls.count("of a new handle", new.add(1)).await;
    });
}

#[test]
fn take_by_priority_beside_a_producer_costs_what_the_manual_says() {
    let open = |client: &Client| Queue::by_priority(client, PATH);
    Table::default().check("Queue", open, async |calls, queue| {
        let producer = Queue::by_priority(&calls.meter.other, PATH);
        producer.put_all(vec![Item::new("job").with_priority(1); 200]).await.unwrap();
        for _ in 0..3 {
            queue.take().await.unwrap().ack().await.unwrap();
            producer.put(Item::new("job").with_priority(1)).await.unwrap();
        }
        calls.count("by priority while items arrive", queue.take()).await.ack().await.unwrap();
    });
}

#[test]
fn removal_of_many_items_costs_what_the_manual_says() {
    let open = |client: &Client| Queue::by_id(client, PATH);
    Table::default().check("Queue", open, async |calls, queue| {
        queue.put_all(vec![Item::new("job").with_id("7"); 30]).await.unwrap();
        assert_eq!(calls.count("`remove` of 30 items", queue.remove("7")).await, 30);
    });
}

#[test]
fn revocation_of_many_readers_costs_what_the_manual_says() {
    let open = |client: &Client| ReadWriteLock::new(client, PATH);
    Table::default().check("ReadWriteLock", open, async |calls, lock| {
        let readers = ReadWriteLock::new(&calls.meter.other, PATH);
        let _guards = try_join_all((0..20).map(|_| readers.read())).await.unwrap();
        assert_eq!(calls.count("`revoke` of 20 readers", lock.revoke()).await, 20);
    });
}

#[test]
fn calls_of_each_recipe_cost_what_the_manual_says() {
    let mut table = Table::default();
    check_locks(&mut table);
    check_elections(&mut table);
    check_queues(&mut table);
    check_numbers_and_values(&mut table);
    check_barriers_and_transactions(&mut table);
    check_members_and_caches(&mut table);
    assert_covers(table.checked, &["Client"]);
}

fn check_locks(table: &mut Table) {
    let mutex = |client: &Client| Mutex::new(client, PATH);
    table.check("Mutex", mutex, lock_and_release);
    table.check("Mutex", mutex, async |calls, mutex| {
        let _holder = Mutex::new(&calls.meter.other, PATH).lock().await.unwrap();
        assert!(
            calls.count("`try_lock` of a held lock", if_free(mutex.try_lock())).await.is_none()
        );
    });
    table.check(
        "strict",
        |it| mutex(it).with_options(LockOptions::new().strict()),
        lock_and_release,
    );
    table.check("with_lock_delay", |it| mutex(it).with_lock_delay(MINUTE), lock_and_release);
    table.check("GuardedClient", mutex, async |calls, mutex| {
        let guard = mutex.lock().await.unwrap();
        calls
            .count("a write", async { guard.client().set_data("/home", "", Version::ANY).await })
            .await;
        let writer = guard.client();
        let copying = writer.transact(async |tx| {
            tx.set("/home", tx.get("/home").await?.unwrap_or_default());
            Ok(())
        });
        calls.count("`transact` with one step of reads", copying).await;
    });
    table.check(
        "ReadWriteLock",
        |it| ReadWriteLock::new(it, PATH),
        async |calls, lock| {
            drop(calls.count("`write`", lock.write()).await);
            let reader = calls.count("`read`", lock.read()).await;
            let Upgrade::Done(writer) = calls.count("`try_upgrade`", reader.try_upgrade()).await
            else {
                panic!("there is no other contender");
            };
            drop(calls.count("`downgrade`", writer.downgrade()).await);
        },
    );
    let both = |it: &Client| MultiLock::new().mutex(&mutex(it)).mutex(&Mutex::new(it, "/home/two"));
    table.check("MultiLock", both, async |calls, both| {
        let guard = calls.count("`lock` of two", both.lock()).await;
        calls.count("`release`", async { guard.release().await }).await;
    });
    let acquire = async |calls: &Calls<'_>, semaphore: &Semaphore| {
        let permit = calls.count("`acquire`", semaphore.acquire()).await;
        calls.count("`release`", async { permit.release().await }).await;
    };
    table.check("Semaphore", |it| Semaphore::new(it, PATH, 2), acquire);
    table.check(
        "with_shared_limit",
        |it| Semaphore::with_shared_limit(it, PATH, "/limit", 2),
        acquire,
    );
}

fn check_elections(table: &mut Table) {
    table.check(
        "LeaderLatch",
        |it| LeaderLatch::new(it, PATH),
        async |calls, latch| {
            drop(calls.count("`lead`", latch.lead()).await);
        },
    );
    table.check(
        "LeaderSelector",
        |it| LeaderSelector::new(it, PATH),
        async |calls, selector| {
            calls.count("a whole term", selector.run(|_| async { ControlFlow::Break(()) })).await;
        },
    );
    table.check(
        "HotStandby",
        |it| HotStandby::new(it, PATH),
        async |calls, standby| {
            calls.count("a whole shift", standby.run(|_| async { ControlFlow::Break(()) })).await;
        },
    );
    table.check(
        "PeriodicJob",
        |client| PeriodicJob::new(client, PATH, |time| time + ROUND_TRIP, MINUTE),
        async |calls, job| calls.count("a period", run_one_period(job)).await,
    );
    table.check(
        "ColdStandby",
        |it| ColdStandby::new(it, "/home"),
        async |calls, standby| {
            calls.meter.other.ensure_path(PATH, Parents::Persistent).await.unwrap();
            calls
                .count("`run` with one shift", standby.run(|_| async { ControlFlow::Break(()) }))
                .await;
        },
    );
}

fn check_queues(table: &mut Table) {
    table.check(
        "Queue",
        |it| Queue::new(it, PATH),
        async |calls, queue| {
            calls.count("`put`", queue.put("a")).await;
            queue.put("b").await.unwrap();
            calls.count("`take`", queue.take()).await.ack().await.unwrap();
            let delivery = calls.count("of a listed item", queue.take()).await;
            calls.count("`ack`", delivery.ack()).await;
        },
    );
    table.check(
        "ShardedQueue",
        |it| ShardedQueue::new(it, PATH),
        async |calls, queue| {
            calls.count("`put`", queue.put("a")).await;
            let delivery = calls.count("`take` with one shard", queue.take()).await;
            calls.count("`ack`", delivery.ack()).await;
        },
    );
    table.check(
        "SimpleQueue",
        |it| SimpleQueue::new(it, PATH),
        async |calls, queue| {
            calls.count("`put`", queue.put("a")).await;
            queue.put("b").await.unwrap();
            calls.count("`take`", queue.take()).await;
            calls.count("of a listed item", queue.take()).await;
        },
    );
}

fn check_numbers_and_values(table: &mut Table) {
    let counter = |client: &Client| Counter::<i64>::new(client, PATH);
    table.check("Counter", counter, async |calls, counter| {
        calls.count("`add`", counter.add(1)).await;
        calls.count("`get`", counter.get()).await;
    });
    table.check(
        "AtomicValue",
        |it| AtomicValue::new(it, PATH),
        async |calls, value| {
            calls.count("`set`", value.set(calls.meter.other.guid())).await;
        },
    );
    table.check(
        "CachedCounter",
        |it| CachedCounter::new(counter(it), 2).unwrap(),
        async |calls, numbers| {
            calls.count("`next` of a new block", numbers.next()).await;
            calls.count("otherwise", numbers.next()).await;
        },
    );
    table.check(
        "UniqueIds",
        |it| UniqueIds::new(it, PATH),
        async |calls, ids| {
            sleep(20 * ROUND_TRIP).await;
            calls.count("`next` of a new block", ids.next()).await;
            calls.count("otherwise", ids.next()).await;
        },
    );
    table.check(
        "Configuration",
        |it| Configuration::<String>::new(it, PATH),
        async |calls, settings| {
            let version = calls.count("`get`", settings.get("me")).await.map(|it| it.version);
            let text = format!("after {version:?}");
            calls.count("`publish`", settings.publish(version, &text)).await;
        },
    );
}

fn check_barriers_and_transactions(table: &mut Table) {
    table.check(
        "Barrier",
        |it| Barrier::new(it, PATH),
        async |calls, barrier| {
            calls.count("`close`", barrier.close()).await;
            calls.count("`open`", barrier.open()).await;
            calls.count("`wait`", barrier.wait()).await;
        },
    );
    table.check(
        "DoubleBarrier",
        |it| DoubleBarrier::new(it, PATH, 1).unwrap(),
        async |calls, barrier| {
            let inside = calls.count("`enter`", barrier.enter()).await;
            calls.count("`leave`", inside.leave()).await;
        },
    );
    table.check(
        "CountdownLatch",
        |it| CountdownLatch::new(it, PATH, 9).unwrap(),
        async |calls, latch| {
            calls.count("`count_down`", latch.count_down()).await;
        },
    );
    table.check(
        "TwoPhaseCommit",
        // With this retention, both decisions expire together, as those of one minute usually do.
        |it| TwoPhaseCommit::new(it, PATH).with_retention(Duration::MAX),
        async |calls, commit| {
            // These ids share their bucket in the archive.
            let other = TwoPhaseCommit::new(&calls.meter.other, PATH);
            let id = if other.recover("4711").await.unwrap().is_none() { "4711" } else { "4742" };
            let proposal = calls.count("`propose`", commit.propose(id, ["a", "b"], "x")).await;
            let mut votes = Vec::new();
            for (name, call) in [("a", "the first `vote` of two"), ("b", "the last one")] {
                let ballot = commit.ballots(name).try_next().await.unwrap().unwrap();
                votes.push(calls.count(call, ballot.vote(Vote::Yes)).await);
            }
            calls.count("`outcome`", proposal.outcome()).await;
            for voted in votes {
                voted.decision().await.unwrap().applied().await.unwrap();
            }
        },
    );
}

fn check_members_and_caches(table: &mut Table) {
    table.check("PersistentNode", Client::clone, async |calls, client| {
        let create = async {
            let node = PersistentNode::ephemeral(client, PATH, "x")?;
            node.until_created().await.map(|_| node)
        };
        let node = calls.count("creation", create).await;
        calls.count("`set`", async { node.set("y").await }).await;
        calls.count("`remove`", node.remove()).await;
    });
    table.check("TtlNode", Client::clone, async |calls, client| {
        let create = async {
            let node = TtlNode::new(client, PATH, MINUTE, "x")?;
            node.until_created().await.map(|_| node)
        };
        let node = calls.count("creation", create).await;
        calls.count("`remove`", node.remove()).await;
    });
    table.check(
        "Group",
        |it| Group::new(it, PATH),
        async |calls, group| {
            let member = calls.count("`join`", group.join("me", "x")).await;
            calls.count("`members` of one", group.members()).await;
            calls.count("`leave`", member.leave()).await;
        },
    );
    table.check(
        "Discovery",
        |it| Discovery::new(it, PATH),
        async |calls, services| {
            let instance =
                calls.count("`register`", services.register(ServiceInstance::new("a", "b"))).await;
            let provider = services.provider("a", Strategy::random()).unwrap();
            provider.instance().await.unwrap();
            calls.count("`Provider::instance`", provider.instance()).await;
            drop(provider);
            calls.count("`unregister`", instance.unregister()).await;
        },
    );
    table.check(
        "Partitioner",
        |it| Partitioner::new(it, PATH, ["a"]).unwrap(),
        async |calls, parts| {
            calls.count("`join`", parts.join("me")).await.leave().await.unwrap();
        },
    );
    table.check("Cache", Client::clone, async |calls, client| {
        drop(calls.count("`start` for one node", Cache::node(client, "/home").start()).await);
    });
}

#[test]
fn calls_of_supervised_handles_cost_as_much_as_those_of_plain_ones() {
    simulate(async |meter| {
        meter.round_trip.set(ROUND_TRIP);
        let supervisor = &meter.supervisor().await;
        let client = &supervisor.client();
        let calls = Calls { meter, figures: RefCell::default() };
        let figures = async |mutex: Mutex, queue: Queue, counter: Counter<i64>| {
            for _ in 0..3 {
                drop(calls.count("lock", mutex.lock()).await);
                calls.count("put", queue.put("x")).await;
                calls.count("add", counter.add(1)).await;
            }
            calls.figures.take()
        };
        let plain = figures(
            Mutex::new(client, "/home/a"),
            Queue::new(client, "/home/b"),
            Counter::new(client, "/home/c"),
        )
        .await;
        assert_eq!(plain[6..], ["lock 1 (2)", "put 1 (1)", "add 1 (2)"]);
        let supervised = figures(
            Mutex::supervised(supervisor, "/home/d"),
            Queue::supervised(supervisor, "/home/e"),
            Counter::supervised(supervisor, "/home/f"),
        );
        meter.measure(async { assert_eq!(supervised.await, plain) }).await
    });
}
