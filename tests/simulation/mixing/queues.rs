//! How processes put items into queues of all kinds, take them, and acknowledge or return them.
//! [`items`](super::items) and [`item_audit`](super::item_audit) have most of the checks.

use std::future::pending;
use std::task::{Poll, ready};
use std::time::Duration;

use futures::future::join_all;
use futures::stream::BoxStream;
use futures::{FutureExt, StreamExt};
use tokio::time::sleep;
use znode::{Client, CreateMode, Op, Zxid};
use znode_recipes::{Counter, Delivery, Queue, RecipeError, ShardedQueue, SimpleQueue};
use znode_testing::Fault;

use super::calls::{Effect, HandleScope};
use super::ground_truth::Committed;
use super::handles::new_handle;
use super::history::{END_OF_TIME, History, Incarnation, counts_between};
use super::items::{self, CallStart, PendingPut, PendingTake, TrackedDelivery};
use super::process::Process;
use super::swarm::Order;
use super::views::{View, text};
use super::{FAULTS_END, POLL, counters, locked, server_path};
use crate::SECOND;

pub(super) const QUEUE: &str = "/queue";
pub(super) const SHARDED: &str = "/sharded";
pub(super) const SIMPLE: &str = "/simple";
/// The queues for the results of work, and for dead letters. No process takes their items.
pub(super) const NEXT: &str = "/next";
pub(super) const DEAD: &str = "/dead";

pub(super) const SHARDS_MAX: usize = 3;
/// The longest work on an item in a run with a burst.
const QUICK_WORK_MAX: Duration = Duration::from_millis(10);

#[derive(Debug, Clone)]
enum Handle {
    Plain(Queue),
    Sharded(ShardedQueue),
    Simple(SimpleQueue),
}

/// What a worker gets. A simple queue returns only data, and needs no acknowledgement.
enum Taken {
    Delivery(Box<Delivery>),
    Data(Vec<u8>),
}

/// A producer or worker, with its handles. Those without a supervisor have the session of `client`.
#[derive(Clone)]
struct QueueUser {
    process: Process,
    subpath: &'static str,
    client: Client,
    handle: Handle,
    /// The queue at [`NEXT`].
    next: Queue,
}

/// Puts and takes items for a while.
///
/// Promise (progress): in the final phase, the workers drain the queue.
pub(super) async fn queue(process: &Process, subpath: &'static str) -> Option<()> {
    let workers = if process.run.swarm.queues.has_one_worker {
        usize::from(process.number == 0)
    } else {
        process.pick(&[1, 1, 2])
    };
    let is_drained = |committed: &Committed<'_>| {
        let nodes = committed.tree(&server_path(subpath));
        locked(&process.run.observed.items).puts_in_flight == 0
            && nodes.iter().all(|node| items::item_index(&text(node)).is_none())
    };

    // A slow producer may begin a put after the queue was drained, so the only worker leaves last.
    let producers = &process.run.observed.producers_without_workers;
    let _producer = (workers == 0).then(|| producers.add());
    let is_over =
        |committed: &Committed<'_>| is_drained(committed) && (workers == 0 || producers.is_empty());

    loop {
        let user = QueueUser::new(process, subpath);
        let consume = async {
            if workers == 0 {
                HandleScope::new(process, "no worker takes an item").until_over(is_over).await;
                return;
            }
            join_all((0..workers).map(async |_| user.for_worker().consume(&is_over).await)).await;
        };
        tokio::select! {
            biased;
            () = consume => {}
            () = user.produce() => {}
        }

        if !process.is_ending() || process.committed().is_some_and(|committed| is_over(&committed))
        {
            return Some(());
        }
        // The workers have ended early, as they do with their session. Go on with new handles.
        sleep(POLL).await; // virtual: the clock is paused
    }
}

impl Handle {
    fn new(process: &Process, subpath: &str) -> Self {
        let options = process.run.swarm.queues;
        let dead_letters = target_queue(process, process.run.swarm.views.dead, DEAD);

        // `Queue` and `ShardedQueue` have the same constructors, but no trait in common.
        macro_rules! with_options {
            ($kind:ident) => {{
                let queue = match options.order {
                    Order::Fifo => new_handle!(process, $kind(subpath)),
                    Order::ById => new_handle!(process, $kind::by_id | supervised_by_id(subpath)),
                    Order::ByPriority => {
                        new_handle!(process, $kind::by_priority | supervised_by_priority(subpath))
                    }
                    Order::Delayed => {
                        new_handle!(process, $kind::delayed | supervised_delayed(subpath))
                    }
                };
                match options.attempts_max {
                    Some(attempts) => queue.with_dead_letters(&dead_letters, attempts),
                    None => queue,
                }
            }};
        }

        match (subpath, options.capacity) {
            (QUEUE, None) => Self::Plain(with_options!(Queue)),
            (QUEUE, Some(capacity)) => Self::Plain(with_options!(Queue).with_capacity(capacity)),
            (SHARDED, _) => {
                let queue = with_options!(ShardedQueue).with_limit(3).with_shards_max(SHARDS_MAX);
                Self::Sharded(queue.with_check_interval(2 * SECOND))
            }
            _ => {
                let queue = new_handle!(process, SimpleQueue(subpath));
                Self::Simple(queue.with_layout(process.layout()))
            }
        }
    }
}

/// Creates a queue that gets its items from another queue, and has its own view.
fn target_queue(process: &Process, view: View, subpath: &str) -> Queue {
    let mut with_view = process.clone();
    with_view.supervisor = view.apply(&process.plain_supervisor);
    new_handle!(with_view, Queue(subpath))
}

impl QueueUser {
    fn new(process: &Process, subpath: &'static str) -> Self {
        let handle = process.cached_handle(subpath, || Handle::new(process, subpath));
        let next = process
            .cached_handle(NEXT, || target_queue(process, process.run.swarm.views.next, NEXT));
        Self { process: process.clone(), subpath, client: process.client(), handle, next }
    }

    fn for_worker(&self) -> Self {
        // In kazoo's layout, the order of a simple queue is exact only between different handles.
        if self.subpath == SIMPLE && self.process.run.swarm.has_kazoo_layout {
            Self { handle: Handle::new(&self.process, SIMPLE), ..self.clone() }
        } else {
            self.clone()
        }
    }
}

/// The producer.
impl QueueUser {
    /// Puts items until the work ends, and never returns.
    async fn produce(&self) {
        while !self.process.is_ending() {
            self.maybe_burst().await;
            if self.client.state().is_terminal() {
                Self::new(&self.process, self.subpath).produce_once().await;
            } else {
                self.produce_once().await;
            }
            self.process.idle().await;
            self.process.idle().await;
        }
        pending::<()>().await;
    }

    /// Once in a run with a burst, puts items about as fast as a worker can take them.
    async fn maybe_burst(&self) {
        let run = &self.process.run;
        let is_due = run.swarm.queues.has_burst && self.process.now() > 2 * SECOND;
        if !is_due {
            return;
        }
        let is_first = locked(&run.observed.items).queues_with_burst.insert(self.subpath);
        if !is_first {
            return;
        }

        for _ in 0..20 {
            self.put(4).await;
            run.world.random_pause(4 * QUICK_WORK_MAX).await;
        }
    }

    /// Puts a batch of items, or sometimes removes items by their id instead.
    async fn produce_once(&self) {
        let process = &self.process;
        let may_remove = process.run.swarm.queues.order == Order::ById && process.profile.drops;
        if may_remove && process.once_in(4) {
            self.remove_by_id().await;
            return;
        }

        if process.profile.observes && process.once_in(4) {
            match &self.handle {
                Handle::Plain(queue) => self.check_item_count(queue).await,
                Handle::Simple(queue) => self.check_peek(queue).await,
                Handle::Sharded(_) => {}
            }
        }

        let count = 1 + process.random_below(process.profile.batch_max);
        self.put(count).await;
    }

    /// Puts `count` items in one call.
    async fn put(&self, count: usize) {
        let process = &self.process;
        let (pending_put, mut items) =
            PendingPut::new(process, &self.client, self.subpath, count, None);
        let put = async {
            match (&self.handle, count) {
                (Handle::Plain(queue), 1) => queue.put(items.remove(0)).await,
                (Handle::Plain(queue), _) => queue.put_all(items).await,
                (Handle::Sharded(queue), 1) => queue.put(items.remove(0)).await,
                (Handle::Sharded(queue), _) => queue.put_all(items).await,
                (Handle::Simple(queue), 1) => queue.put(&pending_put.data()[0]).await,
                (Handle::Simple(queue), _) => queue.put_all(pending_put.data()).await,
            }
        };
        let effect = Effect::of(&process.recipe_call(put).await);
        pending_put.finish(effect);
    }

    /// Promise (recipe): `item_count` returns a number that the queue had during the call.
    async fn check_item_count(&self, queue: &Queue) {
        let since = self.client.last_zxid();
        let Ok(returned) = self.process.recipe_call(queue.item_count()).await else { return };
        let Some(history) = self.process.history() else { return };

        let items = self.items_since(&history, since);
        let had_count = counts_between(&items, since, END_OF_TIME).any(|count| count == returned);
        assert!(had_count, "item_count returns a number that the queue never had");
    }

    /// Promise (recipe): `peek` returns an item only after all older ones are gone.
    async fn check_peek(&self, queue: &SimpleQueue) {
        let since = self.client.last_zxid();
        let Ok(peeked) = self.process.recipe_call(queue.peek()).await else { return };
        let Some(history) = self.process.history() else { return };
        let Some(peeked) = peeked else { return };
        let peeked = String::from_utf8(peeked).unwrap();

        // An item that a cancelled call has put back has a new node, but its old place.
        let nodes = history.children(&server_path(self.subpath));
        let put_at = |data: &str| {
            let own_nodes = nodes.iter().filter(|item| text(item.node) == data);
            own_nodes.map(Incarnation::created).min().unwrap_or(END_OF_TIME)
        };
        let peeked_put_at = put_at(&peeked);
        let is_skipped = |item: &Incarnation<'_>| {
            let is_known = item.created() <= since.max(peeked_put_at);
            item.deleted.is_none() && is_known && put_at(&text(item.node)) < peeked_put_at
        };
        assert!(!nodes.iter().any(is_skipped), "peek skips an item");
    }

    /// Returns the items that were in the queue at `since`, or later.
    fn items_since<'a>(&self, history: &'a History, since: Zxid) -> Vec<Incarnation<'a>> {
        let mut items = history.children(&server_path(self.subpath));
        items.retain(|item| item.deleted.is_none_or(|deleted| deleted > since));
        items
    }

    async fn remove_by_id(&self) {
        let process = &self.process;
        let id = items::item_id(process.random_below(100));
        let remove = match &self.handle {
            Handle::Plain(queue) => queue.remove(&id).left_future(),
            Handle::Sharded(queue) => queue.remove(&id).right_future(),
            Handle::Simple(_) => return,
        };
        let count_removal = |change| {
            let removals = &mut locked(&process.run.observed.items).removals;
            *removals.entry((self.subpath, id.clone())).or_default() += change;
        };

        count_removal(1);
        if process.recipe_call(remove).await == Err(Effect::NotApplied) {
            count_removal(-1);
        }
    }
}

/// The worker.
impl QueueUser {
    /// Takes items and works on them, until the process leaves or the session of the handle ends.
    async fn consume(&self, is_over: &(impl Fn(&Committed<'_>) -> bool + Sync)) {
        let process = &self.process;
        let mut scope = HandleScope::new(process, "no worker takes an item");
        scope.client = self.client.clone();
        let mut stream = if process.profile.selects { Some(self.open_stream()) } else { None };
        // Dropping one of these handles ends its task.
        let mut tasks = Vec::new();
        // A stream may begin to take an item before the call that returns this item.
        let mut start = CallStart::new(process, &scope.current_client());

        while !scope.has_lost_session() {
            let take = async {
                // If the call is dropped, or its outcome is unknown, it stays counted.
                items::add_possible_losses(process, self.subpath, 1);
                let taken = match &mut stream {
                    Some(stream) => {
                        process.recipe_call(self.select_next(stream).map(Option::transpose)).await
                    }
                    None => process.recipe_call(self.tracked_take(&mut start)).await,
                };
                if Effect::of(&taken) != Effect::Unknown {
                    items::add_possible_losses(process, self.subpath, -1);
                }
                taken
            };
            let taken = tokio::select! {
                biased;
                () = scope.until_over(is_over) => break,
                taken = take => taken,
            };

            match taken {
                Ok(Some(Taken::Data(data))) => {
                    items::record_take(process, &data);
                    self.work_on_item().await;
                }
                Ok(Some(Taken::Delivery(delivery))) => {
                    let tracked = TrackedDelivery::new(
                        process,
                        self.subpath,
                        &delivery,
                        start,
                        &scope.current_client(),
                    );
                    let work = self.clone().handle_delivery(*delivery, tracked);
                    if process.profile.works_in_tasks || process.run.swarm.queues.has_burst {
                        let (task, handle) = work.remote_handle();
                        process.run.world.spawn(task);
                        tasks.push(handle);
                    } else {
                        work.await;
                    }
                }
                Ok(None) | Err(_) => {
                    sleep(POLL).await; // virtual: the clock is paused
                    if stream.is_some() {
                        // Without a supervisor, a stream ends after its first error.
                        // An unknown outcome looks like a dropped call, so the next call shows it.
                        let has_ended = matches!(taken, Ok(None) | Err(Effect::NotApplied))
                            && !scope.is_supervised;
                        if !has_ended {
                            // The stream may be in the middle of a take, so `start` stays.
                            continue;
                        }
                        stream = Some(self.open_stream());
                    }
                }
            }
            start = CallStart::new(process, &scope.current_client());
        }

        drop(stream);
        join_all(tasks).await;
    }

    fn open_stream(&self) -> BoxStream<'static, Result<Taken, RecipeError>> {
        let mut stream = match &self.handle {
            Handle::Plain(queue) => {
                queue.deliveries().map(|result| result.map(Taken::delivery)).boxed()
            }
            Handle::Sharded(queue) => {
                queue.deliveries().map(|result| result.map(Taken::delivery)).boxed()
            }
            Handle::Simple(queue) => {
                // A fault may keep a dropped stream from putting its item back.
                items::add_possible_losses(&self.process, self.subpath, 1);
                queue.items().map(|result| result.map(Taken::Data)).boxed()
            }
        };

        // Promise (progress): a stream ends only after an error.
        let mut has_failed = false;
        let checked = futures::stream::poll_fn(move |cx| {
            let next = ready!(stream.poll_next_unpin(cx));
            match &next {
                Some(taken) => has_failed = taken.is_err(),
                None => assert!(has_failed, "the stream of a queue has ended without an error"),
            }
            Poll::Ready(next)
        });
        checked.boxed()
    }

    /// Returns the next item of a stream. Other work wins the `select!` now and then, and meanwhile
    /// the stream is not polled. The session may end during that work.
    async fn select_next<T>(&self, stream: &mut BoxStream<'_, T>) -> Option<T> {
        let process = &self.process;
        let world = &process.run.world;
        loop {
            tokio::select! {
                biased;
                item = stream.next() => return item,
                () = world.random_pause(2 * QUICK_WORK_MAX), if process.now() < FAULTS_END => {}
            }

            let may_expire = process.run.swarm.has_outages && process.profile.work_max > POLL;
            if may_expire && process.once_in(8) {
                world.apply(Fault::Expire(process.number)).await;
            }
            process.work().await;
        }
    }

    /// Takes one item. If the call continues a cancelled one, moves `start` back to that call.
    async fn tracked_take(&self, start: &mut CallStart) -> Result<Option<Taken>, RecipeError> {
        let pending = PendingTake::new(&self.process, self.subpath, start);
        let taken = self.take().await;
        pending.finish();
        taken
    }

    /// Takes one item, with a random timeout.
    async fn take(&self) -> Result<Option<Taken>, RecipeError> {
        macro_rules! take {
            ($queue:expr) => {
                match self.process.draw_timeout() {
                    None => Some($queue.take().await?),
                    Some(Duration::ZERO) => $queue.try_take().await?,
                    Some(timeout) => $queue.take_timeout(timeout).await?,
                }
            };
        }
        Ok(match &self.handle {
            Handle::Plain(queue) => take!(queue).map(Taken::delivery),
            Handle::Sharded(queue) => take!(queue).map(Taken::delivery),
            Handle::Simple(queue) => take!(queue).map(Taken::Data),
        })
    }

    async fn work_on_item(&self) {
        if self.process.run.swarm.queues.has_burst {
            self.process.run.world.random_pause(QUICK_WORK_MAX).await;
        } else {
            self.process.work().await;
        }
    }

    /// Works on an item, and then returns or acknowledges it in a random way.
    async fn handle_delivery(self, delivery: Delivery, tracked: TrackedDelivery) {
        let process = &self.process;
        let lost = process.once_in(4).then(|| delivery.lost());
        if !process.once_in(4) {
            self.work_on_item().await;
        } else if delivery.run(self.work_on_item()).await.is_err() {
            tracked.abandon(delivery);
            return;
        }

        Box::pin(self.end_delivery(delivery, &tracked)).await;
        // Promise (recipe): a delivery that has ended counts as lost.
        if let Some(lost) = lost {
            lost.await;
        }
    }

    async fn end_delivery(&self, delivery: Delivery, tracked: &TrackedDelivery) {
        let process = &self.process;
        // In the final phase, nothing goes back into the queue, so that it drains.
        if !process.is_ending() && process.draw_failure() {
            let delay = Duration::from_millis(process.pick(&[0, 300, 300, 2_000]));
            match process.random_below(5) {
                0 if process.profile.drops => tracked.abandon(delivery),
                4 => tracked.release(delivery).await,
                0 | 1 => tracked.nack(None, delivery.nack()).await,
                _ => tracked.nack(Some(delay), delivery.nack_after(delay)).await,
            }
            return;
        }

        let choices = if process.is_ending() { 6 } else { 7 };
        match (process.random_below(choices), &self.handle) {
            (0, _) => {
                let receipt = Op::create(
                    process.path(&tracked.receipt_subpath()),
                    "",
                    CreateMode::Persistent,
                );
                tracked.ack(true, delivery.ack_with([receipt])).await;
            }
            (1 | 2, _) => self.ack_and_put(delivery, tracked, &self.next, NEXT).await,
            (3, _) => self.ack_and_count(delivery, tracked).await,
            (6, Handle::Plain(queue)) => self.ack_and_put(delivery, tracked, queue, QUEUE).await,
            _ => {
                tracked.ack(false, delivery.ack()).await;
            }
        }
    }

    /// Acknowledges an item, and puts a new one into `target` in the same transaction.
    async fn ack_and_put(
        &self,
        delivery: Delivery,
        tracked: &TrackedDelivery,
        target: &Queue,
        target_subpath: &'static str,
    ) {
        let source = Some(tracked.item);
        let (pending_put, mut items) =
            PendingPut::new(&self.process, &self.client, target_subpath, 1, source);
        let item = items.remove(0);
        let effect = if self.process.once_in(2) {
            tracked.ack(false, delivery.ack_and_put(target, item)).await
        } else {
            let receipt = self.process.path(&tracked.receipt_subpath());
            let moving = delivery.ack_in_transaction(async |tx| {
                tx.create(&receipt, "", CreateMode::Persistent);
                target.put_in(&tx, item.clone()).await
            });
            tracked.ack(true, moving).await
        };
        pending_put.finish(effect);
    }

    /// Acknowledges an item, and adds to the counter in the same transaction.
    async fn ack_and_count(&self, delivery: Delivery, tracked: &TrackedDelivery) {
        let process = &self.process;
        let count = async |counter: Counter<i64>, delta| {
            let adding = async {
                if process.once_in(2) {
                    return delivery.ack_and_add(&counter, delta).await.map(drop);
                }
                delivery.ack_in_transaction(async |tx| counter.add_in(&tx, delta).await).await
            };
            tracked.ack(false, adding).await
        };
        counters::add_with(process, count).await;
    }
}

impl Taken {
    fn delivery(delivery: Delivery) -> Self {
        Self::Delivery(Box::new(delivery))
    }
}
