//! A cancelled `take` loses nothing and keeps its progress, in each kind of queue. The tests run
//! only on our server.

use std::time::Duration;

use futures::StreamExt;
use futures::future::{join, try_join_all};
use futures::stream::BoxStream;
use tokio::task::yield_now;
use tokio::time::{interval, sleep, timeout};
use znode::CreateMode::PersistentSequential;
use znode::proto::OpCode;
use znode::{Acl, Client, ConnectOptions, ErrorKind, Outcome, Parents, Perms, Quota, Version};
use znode_recipes::{Delivery, Layout, Queue, RecipeError, ShardedQueue, SimpleQueue};
use znode_testing::{InstanceSpec, TestingServer};
use znode_tests::support::{Capture, scaled};

use super::{QUEUE, text};
use crate::fixture::{drop_at, soon};
use crate::race::{Race, until_idle};

const ROUND_TRIP: Duration = Duration::from_millis(20);
/// Less than a round trip.
const TICK: Duration = Duration::from_millis(7);
const SECOND: Duration = Duration::from_secs(1);
/// More ticks than a call needs for an item.
const TICKS_MAX: u32 = 16;
const LOST_ITEM: &str = "to its queue; it may be lost";

const KINDS: [fn(&Client) -> Handle; 5] = [
    |client| Handle::Queue(Queue::new(client, QUEUE)),
    |client| Handle::Queue(Queue::by_priority(client, QUEUE)),
    |client| Handle::Sharded(ShardedQueue::new(client, QUEUE)),
    |client| Handle::Simple(SimpleQueue::new(client, QUEUE)),
    |client| Handle::Simple(SimpleQueue::new(client, QUEUE).with_layout(Layout::Kazoo)),
];

#[derive(Debug)]
enum Handle {
    Queue(Queue),
    Sharded(ShardedQueue),
    Simple(SimpleQueue),
}

#[derive(Debug)]
enum Taken {
    Delivery(Box<Delivery>),
    Data(Vec<u8>),
}

/// A queue with the items "0", "1" and so on, at a server whose replies are slow.
struct Scene {
    server: TestingServer,
    client: Client,
    worker: Handle,
    /// A handle in another session.
    other: Handle,
}

impl Handle {
    /// Takes an item. `None` stands for `take`, which has no limit.
    async fn take(&self, limit: Option<Duration>) -> Option<Taken> {
        macro_rules! take {
            ($queue:expr) => {
                match limit {
                    None => Some($queue.take().await.unwrap()),
                    Some(limit) => $queue.take_timeout(limit).await.unwrap(),
                }
            };
        }
        match self {
            Self::Queue(queue) => take!(queue).map(Taken::delivery),
            Self::Sharded(queue) => take!(queue).map(Taken::delivery),
            Self::Simple(queue) => take!(queue).map(Taken::Data),
        }
    }

    fn stream(&self) -> BoxStream<'static, Option<Taken>> {
        match self {
            Self::Queue(queue) => queue.deliveries().map(|it| it.ok().map(Taken::delivery)).boxed(),
            Self::Sharded(queue) => {
                queue.deliveries().map(|it| it.ok().map(Taken::delivery)).boxed()
            }
            Self::Simple(queue) => queue.items().map(|it| it.ok().map(Taken::Data)).boxed(),
        }
    }

    async fn put(&self, item: &str) {
        match self {
            Self::Queue(queue) => queue.put(item).await.unwrap(),
            Self::Sharded(queue) => queue.put(item).await.unwrap(),
            Self::Simple(queue) => queue.put(item).await.unwrap(),
        }
    }

    async fn drain(&self) -> Vec<String> {
        let mut items = Vec::new();
        while let Some(taken) = self.take(Some(Duration::ZERO)).await {
            items.push(taken.finish().await);
        }
        items
    }
}

impl Taken {
    fn delivery(delivery: Delivery) -> Self {
        Self::Delivery(Box::new(delivery))
    }

    /// Acknowledges the item, which must be in its first attempt, and returns its data.
    async fn finish(self) -> String {
        match self {
            Self::Data(data) => text(&data).to_owned(),
            Self::Delivery(delivery) => {
                assert_eq!(delivery.attempts(), 1);
                let item = text(delivery.data()).to_owned();
                delivery.ack().await.unwrap();
                item
            }
        }
    }
}

impl Scene {
    async fn start(open: fn(&Client) -> Handle, items: usize) -> Self {
        let server = TestingServer::start().await.unwrap();
        let client = server.connect().await.unwrap();
        let other = open(&server.connect().await.unwrap());
        for item in numbers(items) {
            other.put(&item).await;
        }
        server.delay_replies(ROUND_TRIP);
        Self { worker: open(&client), server, client, other }
    }
}

/// Returns a slow server whose simple queue has one item, and a client that has not used it yet.
async fn start_with_one_item(has_room_for_a_witness: bool) -> (TestingServer, Client) {
    let spec = InstanceSpec::new().zoo_cfg("enforceQuota=true").unwrap();
    let server = TestingServer::start_with(spec).await.unwrap();
    let (client, producer) = tokio::try_join!(server.connect(), server.connect()).unwrap();
    SimpleQueue::new(&producer, QUEUE).put("job").await.unwrap();
    if !has_room_for_a_witness {
        let quota = Quota { count_hard: Some(1), ..Quota::default() };
        producer.set_quota(&format!("{QUEUE}-witnesses"), &quota).await.unwrap();
    }
    server.delay_replies(ROUND_TRIP);
    (server, client)
}

fn numbers(count: usize) -> Vec<String> {
    (0..count).map(|number| number.to_string()).collect()
}

/// Returns each kind of queue with each time at which a call can be cancelled.
fn cancellations() -> impl Iterator<Item = (fn(&Client) -> Handle, Duration)> {
    KINDS.into_iter().flat_map(|open| (1..TICKS_MAX).map(move |ticks| (open, TICK * ticks)))
}

#[tokio::test(start_paused = true)]
async fn take_beside_a_fast_ticker_gets_all_items_in_order() {
    for open in KINDS {
        for limit in [None, Some(Duration::ZERO), Some(TICK / 2), Some(TICK * 2), Some(SECOND)] {
            let scene = Scene::start(open, 5).await;
            let mut items = Vec::new();
            for _ in 0..5 * 2 * TICKS_MAX {
                if let Ok(Some(taken)) = timeout(TICK, scene.worker.take(limit)).await {
                    items.push(taken.finish().await);
                }
            }
            assert_eq!(items, numbers(5), "{:?}, {limit:?}", scene.worker);
        }
    }
}

#[tokio::test(start_paused = true)]
async fn limit_below_a_round_trip_takes_a_waiting_item() {
    for open in KINDS {
        let scene = Scene::start(open, 3).await;
        for expected in numbers(3) {
            let taken = scene.worker.take(Some(TICK)).await.expect("an item waits");
            assert_eq!(taken.finish().await, expected);
        }
        assert!(scene.worker.take(Some(TICK)).await.is_none());
    }
}

#[tokio::test(start_paused = true)]
async fn try_take_gets_the_item_of_a_cancelled_take() {
    for (open, time) in cancellations() {
        let scene = Scene::start(open, 2).await;
        if timeout(time, scene.worker.take(None)).await.is_err() {
            assert_eq!(scene.worker.drain().await, numbers(2), "{:?}, {time:?}", scene.worker);
        }
    }
}

#[tokio::test(start_paused = true)]
async fn item_of_a_cancelled_take_returns_after_a_second() {
    for (open, time) in cancellations() {
        let scene = Scene::start(open, 2).await;
        if timeout(time, scene.worker.take(None)).await.is_err() {
            sleep(SECOND + 10 * ROUND_TRIP).await; // virtual: the clock is paused
            assert_eq!(scene.other.drain().await, numbers(2), "{:?}, {time:?}", scene.worker);
        }
    }
}

#[tokio::test(start_paused = true)]
async fn item_of_a_cancelled_take_returns_when_the_handle_is_dropped() {
    for (open, time) in cancellations() {
        let scene = Scene::start(open, 2).await;
        if timeout(time, scene.worker.take(None)).await.is_err() {
            drop(scene.worker);
            sleep(10 * ROUND_TRIP).await; // virtual: the clock is paused
            assert_eq!(scene.other.drain().await, numbers(2), "{:?}, {time:?}", scene.other);
        }
    }
}

#[tokio::test(start_paused = true)]
async fn close_returns_the_item_of_a_cancelled_take() {
    for (open, time) in cancellations() {
        let scene = Scene::start(open, 2).await;
        if timeout(time, scene.worker.take(None)).await.is_err() {
            scene.client.close().await.unwrap();
            assert_eq!(scene.other.drain().await, numbers(2), "{:?}, {time:?}", scene.worker);
        }
    }
}

#[tokio::test(start_paused = true)]
async fn close_returns_the_item_of_a_stream_that_is_not_polled() {
    for (open, time) in cancellations() {
        let scene = Scene::start(open, 2).await;
        let mut stream = scene.worker.stream();
        if timeout(time, stream.next()).await.is_err() {
            scene.client.close().await.unwrap();
            assert!(stream.next().await.flatten().is_none());
            assert_eq!(scene.other.drain().await, numbers(2), "{:?}, {time:?}", scene.worker);
        }
    }
}

#[tokio::test(start_paused = true)]
async fn detach_returns_the_item_of_a_cancelled_take() {
    for (open, time) in cancellations() {
        let scene = Scene::start(open, 2).await;
        if timeout(time, scene.worker.take(None)).await.is_err() {
            let ticket = scene.client.detach().await.unwrap();
            let options = ConnectOptions::new().connector(scene.server.connector()).resume(ticket);
            let resumed = options.connect(&scene.server.connect_string()).await.unwrap();
            assert_eq!(open(&resumed).drain().await, numbers(2), "{:?}, {time:?}", scene.worker);
        }
    }
}

#[tokio::test(start_paused = true)]
async fn detach_returns_the_item_of_a_stream_that_is_not_polled() {
    for (open, time) in cancellations() {
        let scene = Scene::start(open, 2).await;
        let mut stream = scene.worker.stream();
        if timeout(time, stream.next()).await.is_err() {
            let _ticket = scene.client.detach().await.unwrap();
            assert_eq!(scene.other.drain().await, numbers(2), "{:?}, {time:?}", scene.worker);
        }
    }
}

#[tokio::test(start_paused = true)]
async fn item_of_a_cancelled_take_survives_a_dropped_handle_and_a_lost_connection() {
    for (open, time) in cancellations() {
        let scene = Scene::start(open, 2).await;
        if timeout(time, scene.worker.take(None)).await.is_err() {
            drop(scene.worker);
            scene.server.drop_connections().await;
            sleep(20 * SECOND).await; // virtual: the clock is paused
            assert_eq!(scene.other.drain().await, numbers(2), "{:?}, {time:?}", scene.other);
            let _ticket = scene.client.detach().await.unwrap();
        }
    }
}

#[tokio::test(start_paused = true)]
async fn remove_withdraws_the_item_of_a_cancelled_take() {
    for ticks in 1..TICKS_MAX {
        let scene = Scene::start(KINDS[0], 0).await;
        let queue = Queue::by_id(&scene.client, QUEUE);
        queue.put(znode_recipes::Item::new("order").with_id("a")).await.unwrap();
        if timeout(TICK * ticks, queue.take()).await.is_err() {
            assert_eq!(queue.remove("a").await.unwrap(), 1, "{ticks}");
            assert!(queue.try_take().await.unwrap().is_none());
        }
    }
}

/// The cancelled call was searching for both.
#[tokio::test(start_paused = true)]
async fn cancelled_take_does_not_hold_up_another_call_of_its_handle() {
    for open in KINDS {
        let scene = Scene::start(open, 1).await;
        scene.other.drain().await;

        let cancelled = async {
            timeout(SECOND / 4, scene.worker.take(None)).await.unwrap_err();
            scene.other.put("late").await;
        };
        let patient = timeout(SECOND / 4 + 10 * ROUND_TRIP, scene.worker.take(None));
        let ((), taken) = tokio::join!(biased; cancelled, patient);
        assert_eq!(taken.expect("it waits too long").unwrap().finish().await, "late");
    }
}

/// No task runs after the cancellation, as when `main` returns without closing its client.
#[test]
fn simple_queue_keeps_the_item_of_a_take_that_is_cancelled_at_the_end_of_a_program() {
    let outside = tokio::runtime::Runtime::new().unwrap();
    let server = outside.block_on(TestingServer::start()).unwrap();
    let other = SimpleQueue::new(&outside.block_on(server.connect()).unwrap(), QUEUE);

    for pending in 1.. {
        outside.block_on(other.put("job")).unwrap();
        let program = tokio::runtime::Builder::new_current_thread().enable_all().build().unwrap();
        let taken = program.block_on(async {
            let client = Client::connect(&server.connect_string()).await.unwrap();
            drop_at(pending, SimpleQueue::new(&client, QUEUE).take()).await
        });
        drop(program);

        if taken.is_some() {
            break;
        }
        assert_eq!(outside.block_on(soon(other.take())).unwrap(), b"job");
    }
}

/// The quota has no room for a witness, but for the item after its removal.
#[tokio::test(start_paused = true)]
async fn simple_queue_puts_an_item_back_without_a_witness() {
    for ticks in 1..TICKS_MAX {
        let (server, client) = start_with_one_item(false).await;
        let other = SimpleQueue::new(&server.connect().await.unwrap(), QUEUE);
        if timeout(TICK * ticks, SimpleQueue::new(&client, QUEUE).take()).await.is_err() {
            client.close().await.unwrap();
            assert_eq!(other.peek().await.unwrap().unwrap(), b"job", "{ticks} ticks");
        }
    }
}

#[tokio::test(start_paused = true)]
async fn simple_queue_warns_if_it_may_not_put_an_item_back() {
    let (log, _recording) = Capture::start();
    let race = Race::start().await;
    let queue = SimpleQueue::new(&race.client, QUEUE);
    queue.put("job").await.unwrap();
    race.restrict(QUEUE, Perms::READ | Perms::DELETE).await;

    race.pause_after(OpCode::Multi, &mut Box::pin(queue.take())).await;
    drop(queue);
    until_idle().await;
    assert_eq!(log.text().matches(LOST_ITEM).count(), 1);
}

#[test]
fn simple_queue_warns_if_the_runtime_ends_during_a_removal() {
    for has_room_for_a_witness in [true, false] {
        let (log, _recording) = Capture::start();
        let mut builder = tokio::runtime::Builder::new_current_thread();
        let runtime = builder.enable_all().start_paused(true).build().unwrap();
        let (server, client) = runtime.block_on(start_with_one_item(has_room_for_a_witness));
        let queue = SimpleQueue::new(&client, QUEUE);
        let mut take = Box::pin(queue.take());
        runtime.block_on(async {
            while server.node(QUEUE).await.unwrap().stat.num_children > 0 {
                timeout(TICK, &mut take).await.unwrap_err();
            }
        });

        drop(runtime);
        drop(take);
        drop(queue);
        assert_eq!(log.text().matches(LOST_ITEM).count(), 1, "{has_room_for_a_witness}");
    }
}

/// The worker may remove items, but not put them back.
#[tokio::test(start_paused = true)]
async fn running_take_gets_the_item_that_close_or_detach_cannot_put_back() {
    for (ticks, detaches) in (1..TICKS_MAX).flat_map(|ticks| [(ticks, false), (ticks, true)]) {
        let (log, _recording) = Capture::start();
        let race = Race::start().await;
        let queue = SimpleQueue::new(&race.client, QUEUE);
        queue.put("job").await.unwrap();
        race.restrict(QUEUE, Perms::READ | Perms::DELETE).await;
        race.server.delay_replies(ROUND_TRIP);

        let shutdown = async {
            sleep(TICK * ticks).await; // virtual: the clock is paused
            if detaches {
                let _ticket = race.client.detach().await.unwrap();
            } else {
                race.client.close().await.unwrap();
            }
        };
        let (taken, ()) = tokio::join!(queue.take(), shutdown);

        let is_removed = race.server.node(QUEUE).await.unwrap().stat.num_children == 0;
        assert_eq!(taken.ok(), is_removed.then(|| b"job".to_vec()), "{ticks} ticks");
        assert!(!log.text().contains(LOST_ITEM), "{ticks} ticks");
    }
}

#[tokio::test(start_paused = true)]
async fn simple_queue_warns_if_a_stream_is_dropped_with_an_item_that_was_not_put_back() {
    let (log, _recording) = Capture::start();
    let race = Race::start().await;
    let queue = SimpleQueue::new(&race.client, QUEUE);
    queue.put("job").await.unwrap();
    race.restrict(QUEUE, Perms::READ | Perms::DELETE).await;

    let mut items = queue.items();
    race.pause_after(OpCode::Multi, &mut items.next()).await;
    race.client.close().await.unwrap();
    drop((items, queue));
    until_idle().await;
    assert_eq!(log.text().matches(LOST_ITEM).count(), 1);
}

/// The servers put the item back, but the worker never learns that.
#[tokio::test(start_paused = true)]
async fn running_take_does_not_get_an_item_that_may_be_back_in_the_queue() {
    let race = Race::start().await;
    let queue = SimpleQueue::new(&race.client, QUEUE);
    queue.put("job").await.unwrap();

    let mut take = Box::pin(queue.take());
    race.pause_after(OpCode::Multi, &mut take).await;
    race.wire.refuse();
    race.wire.cut_before_reply(OpCode::Multi);
    let _ = race.client.close().await;

    assert_eq!(take.await.unwrap_err().outcome(), Outcome::Unknown);
    assert_eq!(SimpleQueue::new(&race.other, QUEUE).peek().await.unwrap().unwrap(), b"job");
}

/// The quota has no room for a witness, and the worker may not put the item back.
#[tokio::test(start_paused = true)]
async fn running_take_without_a_witness_gets_the_item_that_close_cannot_put_back() {
    for ticks in 1..TICKS_MAX {
        let (server, client) = start_with_one_item(false).await;
        let acl = [Acl::new(Perms::READ | Perms::DELETE, "world", "anyone").unwrap()];
        client.set_acl(QUEUE, &acl, Version::ANY).await.unwrap();

        let queue = SimpleQueue::new(&client, QUEUE);
        let shutdown = async {
            sleep(TICK * ticks).await; // virtual: the clock is paused
            client.close().await.unwrap();
        };
        let (taken, ()) = tokio::join!(queue.take(), shutdown);

        let is_removed = server.node(QUEUE).await.unwrap().stat.num_children == 0;
        assert_eq!(taken.ok(), is_removed.then(|| b"job".to_vec()), "{ticks} ticks");
    }
}

/// The item belongs to `shop`, and the worker's own nodes are open. The worker knows the whole ACL,
/// or lacks the permission `a` for another user's entry, or may not create the item again.
#[tokio::test(start_paused = true)]
async fn cancelled_take_neither_exposes_nor_loses_its_item() {
    let writer = Acl::new(Perms::READ | Perms::WRITE, "auth", "").unwrap();
    let other = Acl::new(Perms::READ, "digest", "a:mDmPUap4qvYwm+PZOtJ/scGyHLY=").unwrap();
    for (acl, may_create, is_back) in [
        (vec![Acl::creator_all(), other.clone()], true, true),
        (vec![writer.clone()], true, true),
        (vec![writer, other], true, false),
        (vec![Acl::creator_all()], false, false),
    ] {
        let race = Race::start().await;
        let login = ConnectOptions::new().auth("digest", "shop:x").default_acl(vec![Acl::open()]);
        let worker = login
            .connector(race.server.connector())
            .connect(&race.server.connect_string())
            .await
            .unwrap();
        let private = worker.with_default_acl(acl);
        for path in [QUEUE, &format!("{QUEUE}-witnesses")] {
            worker.ensure_path(path, Parents::Persistent).await.unwrap();
        }
        private.create(&format!("{QUEUE}/qn-"), "job", PersistentSequential).await.unwrap();
        if !may_create {
            race.restrict(QUEUE, Perms::READ | Perms::DELETE).await;
        }

        race.server.delay_replies(ROUND_TRIP);
        let queue = SimpleQueue::new(&worker, QUEUE);
        while race.server.node(QUEUE).await.unwrap().stat.num_children > 0 {
            timeout(TICK, queue.take()).await.unwrap_err();
        }
        sleep(2 * SECOND).await; // virtual: the clock is paused

        let read = race.other.get_data(&format!("{QUEUE}/qn-0000000000")).await.unwrap_err();
        assert_eq!(read.kind(), if is_back { ErrorKind::NoAuth } else { ErrorKind::NoNode });
        assert_eq!(queue.try_take().await.unwrap().unwrap(), b"job");
        assert_eq!(queue.try_take().await.unwrap(), None);
    }
}

/// Each worker is busy with its ticker for most of the time.
#[tokio::test(start_paused = true)]
async fn workers_of_one_handle_do_not_undo_each_others_takes() {
    let work = async |queue: &Queue, offset| {
        sleep(offset).await; // virtual: the clock is paused
        let mut ticker = interval(SECOND / 4);
        loop {
            tokio::select! {
                biased;
                job = queue.take() => return job.unwrap().ack().await.unwrap(),
                _ = ticker.tick() => sleep(SECOND / 5).await, // virtual: the clock is paused
            }
        }
    };

    for offset in 0..25 {
        let race = Race::start().await;
        let queue = Queue::new(&race.client, QUEUE);
        queue.put_all(["a", "b"]).await.unwrap();
        race.server.delay_replies(SECOND / 19);
        let workers = join(work(&queue, Duration::ZERO), work(&queue, offset * SECOND / 100));
        assert!(timeout(10 * SECOND, workers).await.is_ok(), "offset {offset}");
    }
}

/// Four workers select between `take` and a busy branch. The race is rare, so a larger
/// `ZNODE_TEST_SCALE` repeats it more often.
#[tokio::test(flavor = "multi_thread", worker_threads = 4)]
async fn close_beside_cancelled_takes_on_other_threads_loses_no_item_and_counts_no_attempt() {
    const ITEMS: usize = 8;

    async fn work<T>(take: impl AsyncFn() -> Result<T, RecipeError>, mut turn: usize) -> Vec<T> {
        let mut taken = Vec::new();
        loop {
            turn += 7;
            let busy = async {
                for _ in 0..turn % 4 {
                    yield_now().await;
                }
            };
            tokio::select! {
                biased;
                item = take() => match item {
                    Ok(item) => taken.push(item),
                    Err(_) => return taken,
                },
                () = busy => yield_now().await,
            }
        }
    }

    let server = TestingServer::start().await.unwrap();
    let other = server.connect().await.unwrap();
    let (plain, simple) = (Queue::new(&other, "/plain"), SimpleQueue::new(&other, "/simple"));
    for round in 0..scaled(100_usize) {
        tokio::try_join!(plain.put_all(["job"; ITEMS]), simple.put_all(["job"; ITEMS])).unwrap();
        let client = server.connect().await.unwrap();
        let handles = (Queue::new(&client, "/plain"), SimpleQueue::new(&client, "/simple"));
        let workers = [0, 1, 2, 3].map(|turn| {
            let (plain, simple) = handles.clone();
            let claiming = work(async move || plain.take().await, turn);
            tokio::spawn(join(claiming, work(async move || simple.take().await, turn)))
        });

        for _ in 0..round % 5 {
            other.sync("/").await.unwrap();
        }
        client.close().await.unwrap();
        let (claimed, removed): (Vec<_>, Vec<_>) =
            try_join_all(workers).await.unwrap().into_iter().unzip();

        let mut items = removed.concat().len();
        while simple.try_take().await.unwrap().is_some() {
            items += 1;
        }
        assert_eq!(items, ITEMS, "round {round}");

        let mut earlier_attempts = 0;
        for _ in 0..ITEMS {
            let job = soon(plain.take()).await.unwrap();
            earlier_attempts += job.attempts() as usize - 1;
            job.ack().await.unwrap();
        }
        assert_eq!(earlier_attempts, claimed.iter().flatten().count(), "round {round}");
    }
}
