//! Which calls queue a request before they are polled, and which calls a client's deadline limits.
//! `docs/transactions.md` states both rules, and `Client::with_deadline` has the exceptions.

use std::time::Duration;

use futures::FutureExt;
use futures::future::LocalBoxFuture;
use tokio::time::{sleep, timeout};
use znode::proto::OpCode;
use znode::{AddWatchMode, Client, CreateMode, ErrorKind, Op, Parents, Version};
use znode_recipes::{Barrier, Counter, Guard, LeaderLatch, Mutex, Queue, RecipeError};

use self::Deadline::{Applies, Ignored};
use self::Queued::{AtCall, AtPoll};
use crate::fixture::{disconnect, readmit, soon};
use crate::race::{Race, until_idle};

const NODE: &str = "/node";
const NEW: &str = "/new";
const PERSISTENT: CreateMode = CreateMode::Persistent;
const ANY: Version = Version::ANY;

const DEADLINE: Duration = Duration::from_millis(50);
/// Much longer than the deadline, but too short for the client to leave a silent server.
const STALL: Duration = Duration::from_millis(500);
const GRACE: Duration = Duration::from_secs(5);

/// When a call queues its first request.
#[derive(Debug, Clone, Copy, PartialEq)]
enum Queued {
    AtCall,
    AtPoll,
}

/// What the client's deadline means for a call.
#[derive(Debug, Clone, Copy, PartialEq)]
enum Deadline {
    Applies,
    Ignored,
}

type Running<'a> = LocalBoxFuture<'a, Result<(), RecipeError>>;

/// The name of a call, the rules that it follows, and a function that makes it.
type Row = (&'static str, Queued, Deadline, fn(&Handles) -> Running<'_>);

const CALLS: &[Row] = &[
    // The client's methods that are no `async fn`.
    ("create", AtCall, Applies, |it| erase(it.client.create(NEW, "", PERSISTENT))),
    ("get_data", AtCall, Applies, |it| erase(it.client.get_data(NODE))),
    ("exists_watched", AtCall, Applies, |it| erase(it.client.exists_watched(NODE))),
    ("get_children", AtCall, Applies, |it| erase(it.client.get_children(NODE))),
    ("set_data", AtCall, Applies, |it| erase(it.client.set_data(NODE, "", ANY))),
    ("delete", AtCall, Applies, |it| erase(it.client.delete(NODE, ANY))),
    ("multi", AtCall, Applies, |it| erase(it.client.multi([Op::delete(NODE, ANY)]))),
    ("sync", AtCall, Applies, |it| erase(it.client.sync(NODE))),
    ("add_watch", AtCall, Applies, |it| erase(it.client.add_watch(NODE, AddWatchMode::Persistent))),
    ("typed get_data", AtCall, Applies, |it| erase(it.client.typed::<u8>().get_data(NODE))),
    ("delete_guaranteed", AtCall, Ignored, |it| erase(it.client.delete_guaranteed(NODE))),
    ("close", AtCall, Ignored, |it| erase(it.client.close())),
    // The client's `async fn`s.
    ("create_or_set", AtPoll, Applies, |it| erase(it.client.create_or_set(NODE, "", PERSISTENT))),
    ("create_with_parents", AtPoll, Applies, |it| {
        erase(it.client.create_with_parents(NEW, "", PERSISTENT, Parents::Persistent))
    }),
    ("create_protected", AtPoll, Applies, |it| {
        erase(it.client.create_protected(NEW, "", PERSISTENT))
    }),
    ("ensure_path", AtPoll, Applies, |it| erase(it.client.ensure_path(NEW, Parents::Persistent))),
    ("delete_all", AtPoll, Applies, |it| erase(it.client.delete_all(NODE))),
    ("update", AtPoll, Applies, |it| erase(it.client.update(NODE, |_| "2"))),
    ("multi_proven", AtPoll, Applies, |it| {
        erase(it.client.multi_proven([Op::delete(NODE, ANY)], "/"))
    }),
    // The client's streams.
    ("walk", AtPoll, Applies, |it| {
        let mut walk = it.client.walk(NODE);
        erase(async move { walk.recv().await.unwrap() })
    }),
    ("watch_data", AtPoll, Ignored, |it| {
        let mut values = it.client.watch_data(NODE);
        erase(async move { values.next_value().await })
    }),
    ("watch_children", AtPoll, Ignored, |it| {
        let mut values = it.client.watch_children(NODE);
        erase(async move { values.next_value().await })
    }),
    // Guarded writes. While the client is connected, a grace period defers nothing.
    ("guarded create", AtCall, Applies, |it| erase(it.guard.client().create(NEW, "", PERSISTENT))),
    ("guarded set_data", AtCall, Applies, |it| erase(it.guard.client().set_data(NODE, "", ANY))),
    ("guarded delete", AtCall, Applies, |it| erase(it.guard.client().delete(NODE, ANY))),
    ("guarded multi", AtCall, Applies, |it| {
        erase(it.guard.client().multi([Op::delete(NODE, ANY)]))
    }),
    ("guarded with grace", AtCall, Applies, |it| {
        erase(it.guard.client().with_grace(GRACE).delete(NODE, ANY))
    }),
    // The recipes.
    ("Sequencer::verify", AtPoll, Applies, |it| {
        let sequencer = it.guard.sequencer();
        erase(async move { sequencer.verify(&it.client).await })
    }),
    ("Mutex::lock", AtPoll, Ignored, |it| erase(it.mutex.lock())),
    ("LeaderLatch::lead", AtPoll, Ignored, |it| erase(it.latch.lead())),
    ("Barrier::close", AtPoll, Ignored, |it| erase(it.barrier.close())),
    ("Queue::put", AtPoll, Ignored, |it| erase(it.queue.put("item"))),
    ("Counter::add", AtPoll, Ignored, |it| erase(it.counter.add(1))),
];

/// A client with a deadline, and recipes that use it.
struct Handles {
    client: Client,
    guard: Guard,
    mutex: Mutex,
    latch: LeaderLatch,
    barrier: Barrier,
    queue: Queue,
    counter: Counter<i64>,
}

async fn start() -> (Race, Handles) {
    let race = Race::start().await;
    race.other.create(NODE, "1", PERSISTENT).await.unwrap();

    let client = race.client.with_deadline(DEADLINE);
    let handles = Handles {
        guard: Mutex::new(&client, "/held").lock().await.unwrap(),
        mutex: Mutex::new(&client, "/mutex"),
        latch: LeaderLatch::new(&client, "/latch"),
        barrier: Barrier::new(&client, "/barrier"),
        queue: Queue::new(&client, "/queue"),
        counter: Counter::new(&client, "/counter"),
        client,
    };
    until_idle().await;
    (race, handles)
}

/// Gives all calls one type. It does not poll the call.
fn erase<'a, T, E: Into<RecipeError>>(
    call: impl Future<Output = Result<T, E>> + 'a,
) -> Running<'a> {
    call.map(|result| result.map(drop).map_err(Into::into)).boxed_local()
}

#[tokio::test(start_paused = true)]
async fn only_lazy_calls_send_nothing_until_they_are_polled() {
    for &(name, expected, _, call) in CALLS {
        let (race, handles) = start().await;
        let before = race.wire.requests();

        let running = call(&handles);
        until_idle().await;
        let queued = if race.wire.requests() > before { AtCall } else { AtPoll };
        assert_eq!(queued, expected, "{name}");

        soon(running).await.unwrap_or_else(|error| panic!("{name}: {error}"));
        assert!(race.wire.requests() > before, "{name} has sent nothing");
    }
}

/// The next request is a `close`, because nothing is sent behind that.
#[tokio::test(start_paused = true)]
async fn dropped_call_precedes_the_next_request_unless_it_is_lazy() {
    for &(name, queued, _, call) in CALLS.iter().filter(|(name, ..)| *name != "close") {
        let (race, handles) = start().await;
        let before = race.wire.requests();

        drop(call(&handles));
        soon(handles.client.close()).await.unwrap();

        let sent = race.wire.requests() - before - race.wire.count(OpCode::CloseSession);
        assert_eq!(sent, usize::from(queued == AtCall), "{name}");
    }
}

#[tokio::test(start_paused = true)]
async fn deadline_limits_only_the_calls_that_the_manual_names() {
    for &(name, _, expected, call) in CALLS {
        let (race, handles) = start().await;
        race.wire.hold_replies();

        let mut running = call(&handles);
        let deadline = match timeout(STALL, &mut running).await {
            Ok(result) => {
                let kind = result.unwrap_err().client_error().map(znode::Error::kind);
                assert_eq!(kind, Some(ErrorKind::Timeout), "{name}");
                Applies
            }
            Err(_) => {
                race.wire.resume();
                soon(running).await.unwrap_or_else(|error| panic!("{name}: {error}"));
                Ignored
            }
        };
        assert_eq!(deadline, expected, "{name}");
    }
}

#[tokio::test(start_paused = true)]
async fn deferred_write_keeps_its_place_and_has_no_deadline_until_it_is_queued() {
    let (race, handles) = start().await;
    let writer = handles.guard.client().with_grace(GRACE);
    disconnect(&race.client, &race.wire).await;

    let mut deferred = writer.set_data(NODE, "older", ANY);
    assert!(timeout(STALL, &mut deferred).await.is_err());
    readmit(&race.client, &race.wire).await;

    let later = soon(writer.set_data(NODE, "newer", ANY)).await.unwrap();
    let deferred = soon(deferred).await.unwrap();
    assert!(deferred.mzxid < later.mzxid);
}

#[tokio::test(start_paused = true)]
async fn deadline_limits_no_wait_for_a_watch_or_a_connection() {
    let (race, handles) = start().await;
    let (_, mut watcher) = handles.client.exists_watched(NODE).await.unwrap();
    assert!(timeout(STALL, &mut watcher).await.is_err());

    disconnect(&race.client, &race.wire).await;
    let mut writable = Box::pin(handles.client.until_writable());
    assert!(timeout(STALL, &mut writable).await.is_err());

    // A request that waits for the connection is already queued, so the deadline limits it.
    let read = handles.client.get_data(NODE);
    sleep(STALL).await; // virtual: the clock is paused
    assert_eq!(read.now_or_never().unwrap().unwrap_err().kind(), ErrorKind::Timeout);
}
