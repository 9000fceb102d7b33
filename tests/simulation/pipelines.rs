//! Transactions that locks, queues and counters join: all their parts happen once or not at all, and
//! they make progress beside each other and beside plain calls.

use std::cell::Cell;
use std::pin::pin;
use std::time::Duration;

use bytes::Bytes;
use futures::future::{join, join_all};
use tokio::time::{sleep, timeout};
use znode::{
    Acl, Client, ConnectOptions, CreateMode, ErrorKind, Outcome, Parents, Supervisor,
    TransactionContext, Version,
};
use znode_recipes::{
    Counter, Delivery, Layout, LockError, LockErrorKind, Mutex, Queue, RecipeError, RecipeErrorKind,
};
use znode_testing::{ClusterSpec, Fault, Simulation, World};

use crate::SECOND;

const MILLISECOND: Duration = Duration::from_millis(1);

fn simulate<F: Future<Output = ()>>(test: impl Fn(World) -> F) {
    let simulation = Simulation::new(1).cluster(ClusterSpec::new(1)).without_sockets();
    simulation.time_limit(600 * SECOND).run(test);
}

/// Connects the first clients of a run, with a round trip of two milliseconds.
async fn connect<const N: usize>(world: &World) -> [Client; N] {
    let mut clients = Vec::new();
    for link in 0..N {
        clients.push(world.connect().await.unwrap());
        world.apply(Fault::SlowLink(link, MILLISECOND)).await;
    }
    clients.try_into().unwrap()
}

fn number(data: Option<Bytes>) -> usize {
    data.map_or(0, |data| str::from_utf8(&data).unwrap().parse().unwrap_or(0))
}

async fn increment(tx: &TransactionContext, path: &str) -> Result<(), znode::Error> {
    tx.set(path, (number(tx.get(path).await?) + 1).to_string());
    Ok(())
}

async fn stored(client: &Client, path: &str) -> usize {
    client.sync("/").await.unwrap();
    number(client.get_data(path).await.ok().map(|(data, _)| data))
}

async fn total(client: &Client, path: &str) -> i64 {
    Counter::new(client, path).get().await.unwrap()
}

async fn length(client: &Client, path: &str) -> usize {
    Queue::new(client, path).item_count().await.unwrap()
}

async fn new_order(client: &Client) -> Delivery {
    let orders = Queue::new(client, "/orders");
    orders.put("order").await.unwrap();
    orders.take().await.unwrap()
}

fn is_lock_lost(error: &RecipeError) -> bool {
    error.lock_error().map(LockError::kind) == Some(LockErrorKind::LockLost)
}

#[derive(Debug, Clone, Copy, PartialEq)]
enum Obstacle {
    None,
    BusyCounter,
    FullQueue,
}

/// Twelve workers in three processes book into one record. No call may fail.
fn book_all(obstacle: Obstacle) {
    const ITEMS: usize = 300;
    const CAPACITY: usize = 2;

    simulate(|world| async move {
        let [other, processes @ ..] = connect::<4>(&world).await;
        Queue::new(&other, "/orders").put_all(["order"; ITEMS]).await.unwrap();
        let left = Cell::new(ITEMS);
        let booked = Cell::new(0);

        let process = async |client: &Client| {
            let dead = Queue::new(client, "/dead");
            let orders = Queue::new(client, "/orders").with_dead_letters(&dead, 5);
            let capacity = if obstacle == Obstacle::FullQueue { CAPACITY } else { ITEMS };
            let parcels = Queue::new(client, "/parcels").with_capacity(capacity);
            let total = Counter::<i64>::new(client, "/total");
            let worker = async |_| {
                let mut count = 0;
                while left.get() > 0 {
                    left.set(left.get() - 1);
                    let order = orders.take().await.unwrap();
                    assert_eq!(order.attempts(), 1);
                    let booking = order.ack_in_transaction(async |tx| {
                        increment(&tx, "/record").await?;
                        total.add_in(&tx, 1).await?;
                        parcels.put_in(&tx, "parcel").await
                    });
                    booking.await.unwrap();
                    booked.set(booked.get() + 1);
                    count += 1;
                }
                count
            };
            join_all((0..4).map(worker)).await.into_iter().sum::<usize>()
        };
        let beside = async {
            let total = Counter::<i64>::new(&other, "/total");
            let parcels = Queue::new(&other, "/parcels");
            let (mut added, mut shipped) = (0, 0);
            while booked.get() < ITEMS && obstacle != Obstacle::None {
                if obstacle == Obstacle::BusyCounter {
                    total.add(1).await.unwrap();
                    added += 1;
                } else {
                    sleep(50 * MILLISECOND).await; // virtual: the clock is paused
                    assert!(length(&other, "/parcels").await <= 3 * CAPACITY);
                    parcels.take().await.unwrap().ack().await.unwrap();
                    shipped += 1;
                }
            }
            (added, shipped)
        };
        let (shares, (added, shipped)) =
            join(join_all(processes.iter().map(process)), beside).await;

        println!("{obstacle:?}: {:?}, shares {shares:?}, {added} added", world.elapsed());
        assert_eq!(stored(&other, "/record").await, ITEMS);
        assert_eq!(total(&other, "/total").await - added, i64::try_from(ITEMS).unwrap());
        assert_eq!(length(&other, "/parcels").await + shipped, ITEMS);
        assert_eq!((length(&other, "/orders").await, length(&other, "/dead").await), (0, 0));
    });
}

#[test]
fn twelve_workers_book_into_one_record() {
    book_all(Obstacle::None);
}

#[test]
fn twelve_workers_book_beside_a_process_that_adds_without_a_pause() {
    book_all(Obstacle::BusyCounter);
}

#[test]
fn twelve_workers_book_although_their_next_queue_is_full() {
    book_all(Obstacle::FullQueue);
}

#[test]
fn both_kinds_of_transaction_run_in_spawned_tasks_with_supervised_handles() {
    simulate(|world| async move {
        let options = world.linked(ConnectOptions::new());
        let zk = Supervisor::connect(options, &world.cluster().connect_string()).await.unwrap();
        let jobs = Queue::supervised(&zk, "/jobs");
        let parcels = Queue::supervised(&zk, "/parcels");
        let count = Counter::<i64>::supervised(&zk, "/total");
        let lock = Mutex::supervised(&zk, "/tenants/a/lock");

        let task = tokio::spawn(async move {
            let guard = lock.lock().await?;
            let writer = guard.client();
            let scheduling = writer.transact(async |tx| {
                let cursor = tx.get("/cursor").await?;
                jobs.put_in(&tx, "job").await?;
                tx.set("/cursor", (number(cursor) + 1).to_string());
                Ok(())
            });
            scheduling.await?;

            let job = jobs.take().await?;
            let data = job.data().to_vec();
            let record = "/tenants/a".to_owned();
            job.ack_in_transaction(async |tx| {
                guard.client().check_in(&tx)?;
                tx.set(&record, (number(tx.get(&record).await?) + 1).to_string());
                count.add_in(&tx, 1).await?;
                parcels.put_in(&tx, data.clone()).await?;
                Ok(())
            })
            .await
        });
        task.await.unwrap().unwrap();

        let client = zk.client();
        assert_eq!((stored(&client, "/cursor").await, stored(&client, "/tenants/a").await), (1, 1));
        assert_eq!((length(&client, "/jobs").await, length(&client, "/parcels").await), (0, 1));
        assert_eq!(total(&client, "/total").await, 1);
    });
}

/// The lock is lost after the closure has run, and the closure's own write would fail, too.
#[test]
fn lost_lock_ends_each_kind_of_transaction_without_any_effect() {
    simulate(|world| async move {
        let [client, operator] = connect(&world).await;
        let (parcels, count) = (Queue::new(&client, "/parcels"), Counter::new(&client, "/total"));
        operator.create("/taken", "", CreateMode::Persistent).await.unwrap();

        for kind in 0..3 {
            let guard = Mutex::new(&client, "/lock").lock().await.unwrap();
            let body = async |tx: TransactionContext| {
                if kind > 0 {
                    guard.client().check_in(&tx)?;
                }
                tx.create("/taken", "", CreateMode::Persistent);
                count.add_in(&tx, 1_i64).await?;
                parcels.put_in(&tx, "parcel").await?;
                operator.delete(guard.path(), Version::ANY).await?;
                Ok(())
            };
            let error = match kind {
                0 => guard.client().transact(body).await,
                1 => new_order(&client).await.ack_in_transaction(body).await,
                _ => client.try_transact(body).await,
            };

            let error = error.unwrap_err();
            assert!(is_lock_lost(&error) && error.outcome() != Outcome::Unknown, "{error:?}");
        }
        assert_eq!((length(&client, "/orders").await, length(&client, "/parcels").await), (1, 0));
        assert_eq!(total(&client, "/total").await, 0);
    });
}

#[test]
fn released_lock_ends_a_transaction_before_its_closure() {
    simulate(|world| async move {
        let [client] = connect(&world).await;
        let guard = Mutex::new(&client, "/lock").lock().await.unwrap();
        let writer = guard.client();
        guard.release().await.unwrap();
        let ended: Result<(), _> = writer.transact(async |_| unreachable!()).await;
        assert!(is_lock_lost(&ended.unwrap_err()));
    });
}

#[test]
fn lost_claim_ends_a_transaction_without_any_effect() {
    simulate(|world| async move {
        let [client, operator] = connect(&world).await;
        let order = new_order(&client).await;
        let claim = order.path().replace("/orders", "/orders-locks");
        operator.delete(&claim, Version::ANY).await.unwrap();

        let booking = order.ack_in_transaction(async |tx| Ok(increment(&tx, "/record").await?));
        assert_eq!(booking.await.unwrap_err().kind(), RecipeErrorKind::Lost);
        assert_eq!(stored(&client, "/record").await, 0);
    });
}

#[test]
fn failed_closure_costs_an_attempt_and_endless_conflicts_do_not() {
    simulate(|world| async move {
        let [client, rival] = connect(&world).await;
        let (orders, count) = (Queue::new(&client, "/orders"), Counter::new(&client, "/total"));
        rival.create("/record", "", CreateMode::Persistent).await.unwrap();

        let overtaken = new_order(&client).await.ack_in_transaction(async |tx| {
            increment(&tx, "/record").await?;
            rival.set_data("/record", "", Version::ANY).await?;
            count.add_in(&tx, 1_i64).await
        });
        let error = overtaken.await.unwrap_err();
        assert_eq!(error.client_error().map(znode::Error::kind), Some(ErrorKind::Conflict));

        let order = orders.take().await.unwrap();
        assert_eq!(order.attempts(), 1);
        let failing = order.try_ack_in_transaction(async |tx| {
            count.add_in(&tx, 1).await?;
            Err::<(), Box<dyn std::error::Error>>("no such product".into())
        });
        assert_eq!(failing.await.unwrap_err().to_string(), "no such product");
        assert_eq!(orders.take().await.unwrap().attempts(), 2);
        assert_eq!(total(&client, "/total").await, 0);
    });
}

#[test]
fn only_the_parts_of_the_last_attempt_are_committed() {
    simulate(|world| async move {
        let [client, rival] = connect(&world).await;
        let parcels = Queue::new(&client, "/parcels").with_capacity(1);
        let count = Counter::<i64>::new(&client, "/total");
        rival.create("/record", "1", CreateMode::Persistent).await.unwrap();

        let booking = new_order(&client).await.ack_in_transaction(async |tx| {
            let read = number(tx.get("/record").await?);
            if read < 4 {
                rival.set_data("/record", (read + 1).to_string(), Version::ANY).await?;
            }
            for _ in 0..2 {
                count.add_in(&tx, read.try_into().unwrap()).await?;
                parcels.put_in(&tx, read.to_string()).await?;
            }
            Ok(read)
        });
        assert_eq!(booking.await.unwrap(), 4);
        assert_eq!((total(&client, "/total").await, length(&client, "/parcels").await), (8, 2));
        assert_eq!(parcels.take().await.unwrap().data(), b"4");
    });
}

#[test]
fn addition_that_overflows_prevents_the_whole_transaction() {
    simulate(|world| async move {
        let [client] = connect(&world).await;
        let count = Counter::new(&client, "/total");
        count.set(i32::MAX).await.unwrap();

        let booking = new_order(&client).await.ack_in_transaction(async |tx| {
            increment(&tx, "/record").await?;
            count.add_in(&tx, 1).await
        });
        assert_eq!(booking.await.unwrap_err().kind(), RecipeErrorKind::Exhausted);
        assert_eq!((stored(&client, "/record").await, length(&client, "/orders").await), (0, 1));
    });
}

#[test]
fn addition_reaches_a_counter_that_was_recreated_with_the_same_version() {
    simulate(|world| async move {
        let [client, operator] = connect(&world).await;
        let count = Counter::<i64>::new(&client, "/total");
        let add =
            async || client.try_transact(async |tx| count.add_in(&tx, 1).await).await.unwrap();
        add().await;
        add().await;

        operator.delete_all("/total").await.unwrap();
        let recreated = Counter::<i64>::new(&operator, "/total");
        recreated.add(100).await.unwrap();
        recreated.add(100).await.unwrap();
        add().await;
        assert_eq!(total(&client, "/total").await, 201);
    });
}

#[test]
fn parts_have_the_acl_and_the_format_of_their_own_handles() {
    simulate(|world| async move {
        let [stranger] = connect(&world).await;
        let options = ConnectOptions::new().auth("digest", "a:a").default_acl(vec![Acl::open()]);
        let open = world.connect_with(options).await.unwrap();
        let private = open.with_default_acl(vec![Acl::creator_all()]);
        let secrets = Queue::new(&private, "/secrets");
        let packed = Queue::new(&open.with_compression(), "/packed");
        let count = Counter::<i64>::new(&private, "/total").with_layout(Layout::Kazoo);

        for sender in [open.clone(), open.with_compression()] {
            let writing = sender.try_transact(async |tx| {
                secrets.put_in(&tx, "secret").await?;
                packed.put_in(&tx, "packed").await?;
                count.add_in(&tx, 21).await
            });
            writing.await.unwrap();

            let secret = secrets.take().await.unwrap();
            assert_eq!(secret.data(), b"secret");
            for path in [secret.path(), "/total"] {
                assert_eq!(stranger.get_data(path).await.unwrap_err().kind(), ErrorKind::NoAuth);
            }
            secret.ack().await.unwrap();
            let item = packed.take().await.unwrap();
            assert_eq!(item.data(), b"packed");
            item.ack().await.unwrap();
        }
        assert_eq!(stored(&open, "/total").await, 42);
    });
}

#[test]
fn parts_that_cannot_join_are_refused() {
    simulate(|world| async move {
        let [client] = connect(&world).await;
        client.ensure_path("/other", Parents::Persistent).await.unwrap();
        let other = client.with_chroot("/other").unwrap();
        let guard = Mutex::new(&other, "/lock").lock().await.unwrap();

        for part in 0..4 {
            let refused = client.try_transact(async |tx| match part {
                0 => guard.client().check_in(&tx),
                1 => Queue::new(&other, "/parcels").put_in(&tx, "parcel").await,
                2 => Counter::new(&other, "/total").add_in(&tx, 1_i64).await,
                _ => {
                    tx.set("/total", "7");
                    Counter::new(&client, "/total").add_in(&tx, 1_i64).await
                }
            });
            assert_eq!(refused.await.unwrap_err().kind(), RecipeErrorKind::InvalidArgument);
        }
    });
}

#[test]
fn item_replaces_another_one_in_its_own_full_queue() {
    simulate(|world| async move {
        let [client] = connect(&world).await;
        let orders = Queue::new(&client, "/orders").with_capacity(1);
        let order = new_order(&client).await;
        order.ack_in_transaction(async |tx| orders.put_in(&tx, "next").await).await.unwrap();
        assert_eq!(orders.take().await.unwrap().data(), b"next");
    });
}

#[test]
fn transactions_that_add_to_two_counters_in_any_order_do_not_stall() {
    simulate(|world| async move {
        let clients = connect::<3>(&world).await;
        let process = async |client: &Client| {
            let counters = ["/a", "/b"].map(|path| Counter::<i64>::new(client, path));
            let task = async |first: usize| {
                for _ in 0..20 {
                    let adding = client.try_transact(async |tx| {
                        counters[first].add_in(&tx, 1).await?;
                        counters[1 - first].add_in(&tx, 1).await
                    });
                    adding.await.unwrap();
                }
            };
            join_all([0, 1, 0, 1].map(task)).await;
        };
        join_all(clients.iter().map(process)).await;

        assert_eq!((total(&clients[0], "/a").await, total(&clients[0], "/b").await), (240, 240));
        assert!(world.elapsed() < 5 * SECOND, "{:?}", world.elapsed());
    });
}

/// The worker of the full queue needs the only room in the other one.
#[test]
fn transaction_that_waits_for_a_second_queue_gives_up_its_room_in_the_first() {
    simulate(|world| async move {
        let [client] = connect(&world).await;
        let [audit, parcels] =
            ["/audit", "/parcels"].map(|path| Queue::new(&client, path).with_capacity(1));
        parcels.put("old").await.unwrap();

        let packing = client.try_transact(async |tx| {
            audit.put_in(&tx, "packed").await?;
            parcels.put_in(&tx, "new").await
        });
        let shipping = async {
            sleep(SECOND / 10).await; // virtual: the clock is paused
            parcels.take().await?.ack_and_put(&audit, "shipped").await?;
            audit.take().await?.ack().await
        };
        tokio::try_join!(packing, shipping).unwrap();
        assert_eq!(audit.take().await.unwrap().data(), b"packed");
    });
}

#[test]
fn closure_that_hangs_after_a_conflict_keeps_neither_a_turn_nor_room() {
    simulate(|world| async move {
        let [client] = connect(&world).await;
        let parcels = Queue::new(&client, "/parcels").with_capacity(1);
        let count = Counter::<i64>::new(&client, "/total");

        let mut hanging = pin!(client.try_transact(async |tx| {
            if tx.get("/record").await?.is_some() {
                std::future::pending::<()>().await;
            }
            client.create("/record", "", CreateMode::Persistent).await?;
            count.add_in(&tx, 1).await?;
            parcels.put_in(&tx, "never").await
        }));
        assert!(timeout(SECOND / 10, &mut hanging).await.is_err());

        let others = async { tokio::try_join!(count.add(5), parcels.put("other")) };
        assert_eq!(timeout(2 * SECOND, others).await.unwrap().unwrap(), (5, ()));
    });
}

#[test]
fn transaction_creates_a_record_together_with_a_queue_and_a_counter_below_it() {
    simulate(|world| async move {
        let [client] = connect(&world).await;
        let jobs = Queue::new(&client, "/tenant/queues/jobs");
        let count = Counter::<i64>::new(&client, "/tenant/stats/count");

        let welcome = new_order(&client).await.ack_in_transaction(async |tx| {
            let is_new = tx.get("/tenant").await?.is_none();
            if is_new {
                assert_eq!(tx.get(count.path()).await?, None);
                tx.set("/tenant", "7");
                jobs.put_in(&tx, "welcome").await?;
                count.add_in(&tx, 1).await?;
            }
            Ok(is_new)
        });
        assert!(welcome.await.unwrap());
        assert_eq!((stored(&client, "/tenant").await, count.get().await.unwrap()), (7, 1));
        assert_eq!(jobs.take().await.unwrap().data(), b"welcome");
    });
}

#[test]
fn transactions_with_a_common_record_and_three_counters_do_not_stall() {
    simulate(|world| async move {
        let clients = connect::<3>(&world).await;
        let process = async |client: &Client| {
            let counters = ["/a", "/b", "/c"].map(|path| Counter::<i64>::new(client, path));
            let task = async |_| {
                for _ in 0..30 {
                    let adding = client.try_transact(async |tx| {
                        increment(&tx, "/record").await?;
                        for counter in &counters {
                            counter.add_in(&tx, 1).await?;
                        }
                        Ok::<_, RecipeError>(())
                    });
                    adding.await.unwrap();
                }
            };
            join_all((0..3).map(task)).await;
        };
        join_all(clients.iter().map(process)).await;

        assert_eq!(total(&clients[0], "/c").await, 270);
        assert!(world.elapsed() < 15 * SECOND, "{:?}", world.elapsed());
    });
}

#[test]
fn released_lock_ends_the_wait_for_a_full_queue() {
    simulate(|world| async move {
        let [client] = connect(&world).await;
        let jobs = Queue::new(&client, "/jobs").with_capacity(1);
        jobs.put("old").await.unwrap();
        let guard = Mutex::new(&client, "/lock").lock().await.unwrap();
        let writer = guard.client();

        let mut putting = pin!(writer.transact(async |tx| jobs.put_in(&tx, "new").await));
        assert!(timeout(SECOND, &mut putting).await.is_err());
        guard.release().await.unwrap();
        assert!(is_lock_lost(&putting.await.unwrap_err()));
    });
}

#[test]
fn deleted_queue_is_no_proof_of_a_lost_commit() {
    simulate(|world| async move {
        let [client, operator] = connect(&world).await;
        let order = new_order(&client).await;
        for path in ["/orders", "/orders-locks"] {
            operator.delete_all(path).await.unwrap();
        }

        world.apply(Fault::CutAtRequest(0, world.requests(0) + 1)).await;
        let booking = order.ack_in_transaction(async |tx| {
            tx.create("/record", "1", CreateMode::Persistent);
            Ok(())
        });
        assert_eq!(booking.await.unwrap_err().outcome(), Outcome::Unknown);
    });
}

#[test]
fn transaction_creates_a_counter_that_is_the_parent_of_its_other_parts() {
    simulate(async |world| {
        let [client] = connect(&world).await;
        let hits = Counter::<i64>::new(&client, "/site/hits");
        let page = Counter::<i64>::new(&client, "/site/hits/pages/home");
        let visits = Queue::new(&client, "/site/hits/visits/new");
        let count = async |tx: TransactionContext| {
            page.add_in(&tx, 1).await?;
            hits.add_in(&tx, 2).await?;
            visits.put_in(&tx, "visit").await
        };
        client.try_transact(count).await.unwrap();

        assert_eq!(total(&client, "/site/hits").await, 2);
        assert_eq!(total(&client, "/site/hits/pages/home").await, 1);
        assert_eq!(length(&client, "/site/hits/visits/new").await, 1);
    });
}

/// As after a plain `put`, a later login must not stop a running producer.
#[test]
fn producer_that_has_put_open_items_in_transactions_continues_after_add_auth() {
    simulate(async |world| {
        let [client] = connect(&world).await;
        let jobs = Queue::new(&client, "/jobs");
        let put = async |tx: TransactionContext| jobs.put_in(&tx, "job").await;
        client.try_transact(put).await.unwrap();

        client.add_auth("digest", "user:secret").await.unwrap();
        client.try_transact(put).await.unwrap();
        assert_eq!(length(&client, "/jobs").await, 2);
    });
}
