//! Transactions that read, decide and write, and are repeated after a conflict.

use std::cell::{Cell, RefCell};

use bytes::Bytes;
use znode::proto::OpCode;
use znode::{
    AddWatchMode, Client, ConnectOptions, CreateMode, Error, ErrorKind, EventType, Op, Outcome,
    Parents, TransactionContext, Version,
};
use znode_testing::TestingServer;

use crate::drop_everywhere::{drop_at_every_await, nothing_protected};
use crate::fixture::{Fixture, Wire, next_event, soon};
use znode_tests::support::spawn;

const PERSISTENT: CreateMode = CreateMode::Persistent;
const CUTS: [fn(&Wire, OpCode); 2] = [Wire::cut_before_reply, Wire::cut_before_arrival];

async fn create(client: &Client, path: &str, data: &str) {
    soon(client.create(path, data, PERSISTENT)).await.unwrap();
}

fn number(data: Option<Bytes>) -> u32 {
    data.map_or(0, |data| std::str::from_utf8(&data).unwrap().parse().unwrap())
}

async fn read(client: &Client, path: &str) -> u32 {
    soon(client.sync("/")).await.unwrap();
    number(Some(soon(client.get_data(path)).await.unwrap().0))
}

/// Counts this call, and returns the number of calls so far.
fn count(calls: &Cell<u32>) -> u32 {
    calls.set(calls.get() + 1);
    calls.get()
}

/// Adds one to the number at a path, and returns it.
async fn increment(tx: &TransactionContext, path: &str) -> Result<u32, Error> {
    let next = number(tx.get(path).await?) + 1;
    tx.set(path, next.to_string());
    Ok(next)
}

#[tokio::test]
async fn transaction_can_read_its_own_writes() {
    let fixture = Fixture::start().await;
    let client = fixture.connect().await;
    create(&client, "/a", "1").await;
    create(&client, "/old", "").await;
    let sum = soon(client.transact(async |tx| {
        let (a, none) = tokio::try_join!(tx.get("/a"), tx.get("/b"))?;
        assert_eq!(none, None);
        tx.set("/b", "2");
        tx.create("/b/e", "", CreateMode::Ephemeral);
        tx.create("/b/job-", "x", CreateMode::PersistentSequential);
        tx.delete("/old");
        assert_eq!((tx.get("/b").await?, tx.get("/old").await?), (Some("2".into()), None));
        Ok(number(a) + number(tx.get("/b").await?))
    }));
    assert_eq!(sum.await.unwrap(), 3);
    assert_eq!((read(&client, "/a").await, read(&client, "/b").await), (1, 2));
    let mut children = soon(client.get_children("/b")).await.unwrap();
    children.sort();
    assert_eq!(children, ["e", "job-0000000001"]);
    assert_eq!(soon(client.exists("/old")).await.unwrap(), None);
    // `set` writes to nodes that the transaction has not read, whether they exist or not.
    let writing = client.transact(async |tx| {
        tx.set("/a", "5");
        tx.set("/new", "6");
        Ok(())
    });
    soon(writing).await.unwrap();
    assert_eq!((read(&client, "/a").await, read(&client, "/new").await), (5, 6));
}

#[tokio::test]
async fn transaction_runs_again_if_another_client_changes_its_data() {
    let fixture = Fixture::start().await;
    let (client, other) = (fixture.connect().await, fixture.connect().await);
    create(&client, "/read", "1").await;
    create(&client, "/written", "1").await;
    for changed in ["/read", "/written", "/missing"] {
        let seen = RefCell::new(Vec::new());
        let transaction = client.transact(async |tx| {
            let read =
                [tx.get("/read").await?, tx.get("/written").await?, tx.get("/missing").await?];
            let sum: u32 = read.into_iter().map(number).sum();
            let is_first = seen.borrow().is_empty();
            if is_first {
                soon(other.create_or_set(changed, "1000", PERSISTENT)).await.unwrap();
            }
            seen.borrow_mut().push(sum);
            tx.set("/written", sum.to_string());
            Ok(())
        });
        soon(transaction).await.unwrap();
        let seen = seen.take();
        assert_eq!(seen.len(), 2, "{changed}");
        assert_eq!(read(&other, "/written").await, seen[1]);
        assert_ne!(seen[0], seen[1]);
    }
}

#[tokio::test]
async fn transactions_of_many_clients_lose_no_update() {
    const CLIENTS: u32 = 6;
    const ROUNDS: u32 = 10;
    let fixture = Fixture::start().await;
    let client = fixture.connect().await;
    create(&client, "/a", "1000").await;
    let mut tasks = Vec::new();
    for _ in 0..CLIENTS {
        let client = fixture.connect().await;
        // The closure can borrow local variables.
        let to = "/b".to_owned();
        tasks.push(spawn(async move {
            for _ in 0..ROUNDS {
                let transfer = client.transact(async |tx| {
                    let (a, b) = tokio::try_join!(tx.get("/a"), tx.get(&to))?;
                    tx.set("/a", (number(a) - 1).to_string());
                    tx.set(&to, (number(b) + 1).to_string());
                    Ok(())
                });
                transfer.await.unwrap();
            }
        }));
    }
    for task in tasks {
        soon(task).await.unwrap();
    }
    let moved = CLIENTS * ROUNDS;
    assert_eq!((read(&client, "/a").await, read(&client, "/b").await), (1000 - moved, moved));
}

#[tokio::test]
async fn transaction_runs_again_if_a_missing_node_is_created() {
    let fixture = Fixture::start().await;
    let (client, other) = (fixture.connect().await, fixture.connect().await);
    create(&client, "/count", "0").await;
    for path in ["/x", "/p/q/r"] {
        let alone = client.transact(async |tx| {
            let is_missing = tx.get(path).await?.is_none();
            increment(&tx, "/count").await?;
            Ok(is_missing)
        });
        assert!(soon(alone).await.unwrap());
        assert_eq!(soon(client.exists(path)).await.unwrap(), None);
        let calls = Cell::new(0);
        let late = client.transact(async |tx| {
            let call = count(&calls);
            let is_missing = tx.get(path).await?.is_none();
            if call == 1 {
                let creating = other.create_with_parents(path, "", PERSISTENT, Parents::Persistent);
                soon(creating).await.unwrap();
            }
            increment(&tx, "/count").await?;
            Ok(is_missing)
        });
        assert!(!soon(late).await.unwrap());
        assert_eq!(calls.get(), 2);
    }
    assert_eq!(read(&client, "/count").await, 4);
}

/// The transaction creates the node and deletes it again, to check that it is missing. As
/// documented, this triggers watches.
#[tokio::test]
async fn transaction_that_reads_a_missing_node_triggers_watch_events() {
    let fixture = Fixture::start().await;
    let client = fixture.connect().await;
    create(&client, "/a", "0").await;
    let mut events = soon(client.add_watch("/x", AddWatchMode::Persistent)).await.unwrap();
    soon(client.transact(async |tx| Ok((tx.get("/x").await?, increment(&tx, "/a").await?))))
        .await
        .unwrap();
    for expected in [EventType::NodeCreated, EventType::NodeDeleted] {
        assert_eq!(next_event(&mut events).await.kind, expected);
    }
}

#[tokio::test]
async fn read_only_transaction_triggers_no_watch() {
    let fixture = Fixture::start().await;
    let (client, wire) = fixture.connect_wired().await;
    create(&client, "/jobs", "0").await;
    let _watching = soon(client.get_children_watched("/jobs")).await.unwrap();
    for paths in [["/jobs", "/jobs/a"], ["/jobs/a", "/jobs/b/c"]] {
        let reading =
            client.transact(async |tx| Ok((tx.get(paths[0]).await?, tx.get(paths[1]).await?)));
        assert_eq!(soon(reading).await.unwrap().1, None);
        assert_eq!(wire.notifications(), 0, "{paths:?}");
    }
}

/// One of the two nodes exists at every moment.
#[tokio::test]
async fn read_only_transaction_finds_a_node_that_moves_between_its_reads() {
    let fixture = Fixture::start().await;
    let client = fixture.connect().await;
    create(&client, "/b", "").await;
    let calls = Cell::new(0);
    let reading = client.transact(async |tx| {
        let a = tx.get("/a").await?;
        if count(&calls) == 1 {
            client
                .multi([Op::delete("/b", Version::ANY), Op::create("/a", "", PERSISTENT)])
                .await?;
        }
        Ok((a.is_some(), tx.get("/b").await?.is_some()))
    });
    assert_eq!(soon(reading).await.unwrap(), (true, false));
}

/// The new job has the same version as the old one.
#[tokio::test]
async fn transaction_with_a_witness_notices_a_recreated_node() {
    let fixture = Fixture::start().await;
    let (client, other) = (fixture.connect().await, fixture.connect().await);
    create(&client, "/jobs", "7").await;
    create(&client, "/jobs/a", "1").await;
    let calls = Cell::new(0);
    let taking = client.transact(async |tx| {
        tx.witness("/jobs").await?;
        let job = tx.get("/jobs/a").await?;
        if count(&calls) == 1 {
            let replacing = other.transact(async |tx| {
                tx.witness("/jobs").await?;
                tx.delete("/jobs/a");
                tx.create("/jobs/a", "2", PERSISTENT);
                Ok(())
            });
            replacing.await?;
        }
        tx.delete("/jobs/a");
        Ok(number(job))
    });
    assert_eq!(soon(taking).await.unwrap(), 2);
    assert_eq!(read(&client, "/jobs").await, 7, "the witness keeps its data");
}

#[tokio::test]
async fn witness_must_exist_and_be_read_first() {
    let fixture = Fixture::start().await;
    let client = fixture.connect().await;
    let missing = soon(client.transact(async |tx| tx.witness("/none").await)).await;
    assert_eq!(missing.unwrap_err().kind(), ErrorKind::NoNode);
    let late = client.transact(async |tx| tokio::try_join!(tx.witness("/"), tx.get("/a")));
    assert_eq!(soon(late).await.unwrap_err().kind(), ErrorKind::BadArguments);
}

#[tokio::test]
async fn deletion_of_a_read_node_is_refused_without_a_witness() {
    let fixture = Fixture::start().await;
    let client = fixture.connect().await;
    create(&client, "/job", "").await;
    let taking = client.transact(async |tx| {
        tx.get("/job").await?;
        tx.delete("/job");
        Ok(())
    });
    let error = soon(taking).await.unwrap_err();
    assert_eq!((error.kind(), error.outcome()), (ErrorKind::BadArguments, Outcome::NotSent));
    assert!(error.to_string().contains("tx.witness"), "{error}");

    let deleting = client.transact(async |tx| {
        tx.delete("/job");
        Ok(())
    });
    soon(deleting).await.unwrap();
}

#[tokio::test]
async fn read_only_transaction_returns_data_of_a_single_moment() {
    let fixture = Fixture::start().await;
    let (client, other) = (fixture.connect().await, fixture.connect().await);
    create(&client, "/a", "1").await;
    create(&client, "/b", "1").await;
    let calls = Cell::new(0);
    let reading = client.transact(async |tx| {
        let call = count(&calls);
        let a = number(tx.get("/a").await?);
        if call == 1 {
            // Both change between the two reads.
            for path in ["/a", "/b"] {
                soon(other.set_data(path, "2", Version::ANY)).await.unwrap();
            }
            soon(client.sync("/")).await.unwrap();
        }
        Ok((a, number(tx.get("/b").await?)))
    });
    assert_eq!(soon(reading).await.unwrap(), (2, 2));
    assert_eq!(calls.get(), 2);
}

/// None of its writes takes effect.
#[tokio::test]
async fn transaction_with_a_refused_write_is_not_repeated() {
    let fixture = Fixture::start().await;
    let client = fixture.connect().await;
    create(&client, "/a", "0").await;
    create(&client, "/a/b", "0").await;
    let calls = Cell::new(0);
    let refused = async |write: fn(&TransactionContext)| {
        let transaction = client.transact(async |tx| {
            count(&calls);
            increment(&tx, "/a").await?;
            write(&tx);
            Ok(())
        });
        soon(transaction).await.unwrap_err()
    };
    let error = refused(|tx| tx.create("/a/b", "", PERSISTENT)).await;
    assert_eq!((error.kind(), error.path()), (ErrorKind::NodeExists, Some("/a/b")));
    let error = refused(|tx| tx.delete("/none")).await;
    assert_eq!((error.kind(), error.path()), (ErrorKind::NoNode, Some("/none")));
    let error = refused(|tx| tx.set("/none/x", "")).await;
    assert_eq!((error.kind(), error.path()), (ErrorKind::NoNode, Some("/none/x")));
    let error = refused(|tx| tx.set("no path", "")).await;
    assert_eq!((error.kind(), error.outcome()), (ErrorKind::InvalidPath, Outcome::NotSent));
    assert_eq!((calls.get(), read(&client, "/a").await), (4, 0));
}

#[tokio::test]
async fn transaction_is_never_executed_twice_after_a_lost_reply() {
    let fixture = Fixture::start().await;
    let other = fixture.connect().await;
    create(&other, "/a", "0").await;
    create(&other, "/w", "").await;
    let (client, wire) = fixture.connect_wired().await;
    // The request never arrived. The client sees that in the node, and repeats the request.
    wire.cut_before_arrival(OpCode::Multi);
    assert_eq!(soon(client.transact(async |tx| increment(&tx, "/a").await)).await.unwrap(), 1);
    assert_eq!(read(&other, "/a").await, 1);
    // The request was executed. But another client could have written the same data, so the
    // outcome is unknown.
    wire.cut_before_reply(OpCode::Multi);
    let error = soon(client.transact(async |tx| increment(&tx, "/a").await)).await.unwrap_err();
    assert_eq!((error.kind(), error.outcome()), (ErrorKind::ConnectionLoss, Outcome::Unknown));
    assert_eq!((error.op(), read(&other, "/a").await), ("transact", 2));
    for (expected, cut) in (3..).zip(CUTS) {
        cut(&wire, OpCode::Multi);
        let proven = client.transact_proven("/w", async |tx| increment(&tx, "/a").await);
        assert_eq!(soon(proven).await.unwrap(), expected);
        assert_eq!(read(&other, "/a").await, expected);
        nothing_protected(&other, "/w").await;
    }
    let error = soon(client.transact_proven("/none", async |tx| increment(&tx, "/a").await)).await;
    assert_eq!(error.unwrap_err().kind(), ErrorKind::NoNode);
}

#[tokio::test]
async fn transaction_can_be_dropped_at_every_await() {
    let fixture = Fixture::start().await;
    let client = fixture.connect().await;
    create(&client, "/a", "0").await;
    let make = |client: Client| async move {
        client.transact(async |tx| Ok((tx.get("/x").await?, increment(&tx, "/a").await?))).await
    };
    drop_at_every_await(&fixture, &[OpCode::GetData, OpCode::Multi], make, async |_, output| {
        if let Some(Err(error)) = output {
            assert_eq!(error.outcome(), Outcome::Unknown);
        }
    })
    .await;
    assert_eq!(soon(client.exists("/x")).await.unwrap(), None);
}

/// The error names the changed node. The pauses between the attempts take half a minute, so this
/// test needs a paused clock, and runs on our server only.
#[tokio::test(start_paused = true)]
async fn transaction_fails_after_too_many_conflicts() {
    let server = TestingServer::start().await.unwrap();
    let options = ConnectOptions::new().connector(server.connector());
    let client = options.connect(&server.connect_string()).await.unwrap();
    client.create("/a", "0", PERSISTENT).await.unwrap();
    let calls = Cell::new(0);
    let late = client.transact(async |tx| {
        count(&calls);
        let next = increment(&tx, "/a").await?;
        client.set_data("/a", "0", Version::ANY).await?;
        Ok(next)
    });
    let error = late.await.unwrap_err();
    assert_eq!((error.kind(), error.path()), (ErrorKind::Conflict, Some("/a")));
    assert_eq!((error.outcome(), calls.get()), (Outcome::Rejected, 50));
}

/// The error of a program whose transactions can fail for its own reasons.
#[derive(Debug, PartialEq)]
enum BankError {
    Total(u32),
    Client(ErrorKind),
}

impl From<Error> for BankError {
    fn from(error: Error) -> Self {
        Self::Client(error.kind())
    }
}

#[tokio::test]
async fn transaction_that_fails_with_its_own_error_writes_nothing() {
    let fixture = Fixture::start().await;
    let client = fixture.connect().await;
    for path in ["/a", "/b", "/w"] {
        create(&client, path, "1").await;
    }
    let add = async |tx: TransactionContext| {
        let total = increment(&tx, "/a").await? + increment(&tx, "/b").await?;
        if total > 4 { Err(BankError::Total(total)) } else { Ok(total) }
    };
    assert_eq!(soon(client.try_transact_proven("/w", add)).await, Ok(4));
    assert_eq!(soon(client.try_transact(add)).await, Err(BankError::Total(6)));
    assert_eq!(soon(client.try_transact_proven("/w", add)).await, Err(BankError::Total(6)));
    assert_eq!((read(&client, "/a").await, read(&client, "/b").await), (2, 2));
    let refused = client.try_transact(async |tx| {
        tx.delete("/none");
        Ok(())
    });
    assert_eq!(soon(refused).await, Err(BankError::Client(ErrorKind::NoNode)));
}

/// Another client moves an amount between the two reads, so the first total is wrong.
#[tokio::test]
async fn error_after_a_mixture_of_old_and_new_data_is_not_returned() {
    let fixture = Fixture::start().await;
    let client = fixture.connect().await;
    create(&client, "/a", "5").await;
    create(&client, "/b", "5").await;
    let calls = Cell::new(0);
    let audit = client.try_transact(async |tx| {
        let first = number(tx.get("/a").await?);
        if count(&calls) == 1 {
            client.multi([Op::set_data("/a", "0", None), Op::set_data("/b", "10", None)]).await?;
        }
        let total = first + number(tx.get("/b").await?);
        if total == 10 { Ok(()) } else { Err(BankError::Total(total)) }
    });
    assert_eq!((soon(audit).await, calls.get()), (Ok(()), 2));
}

#[tokio::test]
async fn transaction_with_one_read_ends_although_the_node_keeps_changing() {
    let fixture = Fixture::start().await;
    let client = fixture.connect().await;
    create(&client, "/busy", "0").await;
    let calls = Cell::new(0);
    let reading = client.transact(async |tx| {
        let seen = number(tx.get("/busy").await?);
        count(&calls);
        client.set_data("/busy", (seen + 1).to_string(), Version::ANY).await?;
        Ok(seen)
    });
    assert_eq!(soon(reading).await.unwrap(), 1);
    assert_eq!(calls.get(), 2);
}

#[tokio::test]
async fn only_a_call_that_writes_nothing_pays_for_a_sync() {
    let fixture = Fixture::start().await;
    let (client, wire) = fixture.connect_wired().await;
    create(&client, "/a", "0").await;
    let counted = Cell::new(wire.requests());
    let requests = || wire.requests() - counted.replace(wire.requests());

    for expected in [2, 3] {
        soon(client.update("/a", |_| "1")).await.ok();
        assert_eq!(requests(), expected, "update");
        soon(client.delete_all("/a")).await.ok();
        assert_eq!(requests(), expected, "delete_all");
    }
    soon(client.transact(async |tx| tx.get("/a").await)).await.unwrap();
    assert_eq!(requests(), 3);
    soon(client.transact(async |tx| increment(&tx, "/a").await)).await.unwrap();
    assert_eq!(requests(), 2);

    soon(client.copy_all("/a", "relative")).await.unwrap_err();
    assert_eq!(requests(), 0);
}

#[tokio::test]
async fn lost_sync_does_not_make_an_outcome_unknown() {
    let fixture = Fixture::start().await;
    let (client, wire) = fixture.connect_wired().await;
    for call in 0..3 {
        wire.cut_before_reply(OpCode::Sync);
        let error = match call {
            0 => soon(client.update("/missing", |_| "")).await.unwrap_err(),
            1 => soon(client.delete_all("/missing")).await.unwrap_err(),
            _ => soon(client.copy_all("/missing", "/copy")).await.unwrap_err(),
        };
        assert_eq!((error.kind(), error.outcome()), (ErrorKind::NoNode, Outcome::Rejected));
        assert_eq!(wire.count(OpCode::Sync), 2 * (call + 1));
    }
}
