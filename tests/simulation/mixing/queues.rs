//! How programs put items into queues of all kinds, take them, and acknowledge or return them.
//! [`items`](super::items) has the checks.

use std::future::pending;
use std::time::Duration;

use futures::future::join_all;
use futures::stream::BoxStream;
use futures::{FutureExt, StreamExt};
use tokio::time::sleep;
use znode::{Client, CreateMode, Op, Zxid};
use znode_recipes::{Delivery, Item, Queue, RecipeError, ShardedQueue, SimpleQueue};
use znode_testing::Fault;

use super::calls::{Effect, Stay};
use super::ground_truth::Committed;
use super::handles::make;
use super::history::{Life, counts};
use super::items::{self, Asked, Batch, Handout};
use super::process::Program;
use super::swarm::Order;
use super::views::{View, text};
use super::{FAULTS_END, POLL, locked, rooted};
use crate::SECOND;

pub(super) const QUEUE: &str = "/queue";
pub(super) const SHARDED: &str = "/sharded";
pub(super) const SIMPLE: &str = "/simple";
/// The queues for the results of work, and for dead letters. No program takes their items.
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

enum Taken {
    Delivery(Box<Delivery>),
    Data(Vec<u8>),
}

/// The handles of one use of a queue. Plain ones have the session of `client`.
#[derive(Clone)]
struct Queues {
    program: Program,
    below: &'static str,
    client: Client,
    handle: Handle,
    next: Queue,
}

/// Puts and takes items for a while. In the end, goes on until the queue is empty.
pub(super) async fn queue(program: &Program, below: &'static str) -> Option<()> {
    let workers = match program.run.swarm.queues.has_one_worker {
        true => usize::from(program.number == 0),
        false => program.pick(&[1, 1, 2]),
    };
    let is_empty = |committed: &Committed<'_>| {
        let mut nodes = committed.tree(&rooted(below)).into_iter();
        locked(&program.run.notes.items).putting == 0
            && nodes.all(|node| items::number(&text(&node)).is_none())
    };
    loop {
        let queues = Queues::new(program, below);
        let work = async {
            if workers == 0 {
                return Stay::new(program, "no worker takes an item").end(is_empty).await;
            }
            join_all((0..workers).map(async |_| queues.for_worker().work(&is_empty).await)).await;
        };
        tokio::select! {
            biased;
            () = work => {}
            () = queues.produce() => {}
        }
        if !program.is_ending() || program.committed().is_some_and(|now| is_empty(&now)) {
            return Some(());
        }
        sleep(POLL).await; // virtual: the clock is paused
    }
}

impl Queues {
    fn new(program: &Program, below: &'static str) -> Self {
        let handle = program.kept(below, || Self::handle(program, below));
        let next = program.kept(NEXT, || Self::other(program, program.run.swarm.views.next, NEXT));
        Self { program: program.clone(), below, client: program.client(), handle, next }
    }

    /// Returns a queue that gets its items from this one, and has its own view.
    fn other(program: &Program, view: View, below: &str) -> Queue {
        let mut viewer = program.clone();
        viewer.supervisor = view.of(&program.plain);
        make!(viewer, Queue(below))
    }

    fn handle(program: &Program, below: &str) -> Handle {
        let options = program.run.swarm.queues;
        let dead = Self::other(program, program.run.swarm.views.dead, DEAD);
        macro_rules! with_options {
            ($kind:ident) => {{
                let queue = match options.order {
                    Order::AsPut => make!(program, $kind(below)),
                    Order::ById => make!(program, $kind::by_id | supervised_by_id(below)),
                    Order::ByPriority => {
                        make!(program, $kind::by_priority | supervised_by_priority(below))
                    }
                    Order::Delayed => make!(program, $kind::delayed | supervised_delayed(below)),
                };
                match options.attempts_max {
                    Some(attempts) => queue.with_dead_letters(&dead, attempts),
                    None => queue,
                }
            }};
        }
        match (below, options.capacity) {
            (QUEUE, None) => Handle::Plain(with_options!(Queue)),
            (QUEUE, Some(items)) => Handle::Plain(with_options!(Queue).with_capacity(items)),
            (SHARDED, _) => {
                let queue = with_options!(ShardedQueue).with_limit(3).with_shards_max(SHARDS_MAX);
                Handle::Sharded(queue.with_check_interval(2 * SECOND))
            }
            _ => Handle::Simple(make!(program, SimpleQueue(below)).with_layout(program.layout())),
        }
    }

    /// In kazoo's layout, the order of a simple queue is exact only between different handles.
    fn for_worker(&self) -> Self {
        match self.below == SIMPLE && self.program.run.swarm.has_kazoo_layout {
            true => Self { handle: Self::handle(&self.program, SIMPLE), ..self.clone() },
            false => self.clone(),
        }
    }

    /// Puts items until the work ends, and never returns.
    async fn produce(&self) {
        while !self.program.is_ending() {
            self.burst().await;
            match self.client.state().is_terminal() {
                true => Self::new(&self.program, self.below).put().await,
                false => self.put().await,
            }
            self.program.idle().await;
            self.program.idle().await;
        }
        pending::<()>().await;
    }

    /// Once in a run, puts items about as fast as a worker can take them.
    async fn burst(&self) {
        let Program { run, .. } = &self.program;
        let is_due = run.swarm.queues.has_burst && self.program.now() > 2 * SECOND;
        if is_due && locked(&run.notes.items).bursts.insert(self.below) {
            for _ in 0..20 {
                self.put_items(4).await;
                run.world.random_pause(4 * QUICK_WORK_MAX).await;
            }
        }
    }

    async fn process(&self) {
        match self.program.run.swarm.queues.has_burst {
            true => self.program.run.world.random_pause(QUICK_WORK_MAX).await,
            false => self.program.work_a_step().await,
        }
    }

    async fn put(&self) {
        let program = &self.program;
        if program.run.swarm.queues.order == Order::ById
            && program.habits.drops
            && program.below(4) == 0
        {
            return self.remove().await;
        }
        if program.habits.asks && program.below(4) == 0 {
            self.look().await;
        }
        self.put_items(1 + program.below(program.habits.batch_max)).await;
    }

    async fn put_items(&self, count: usize) {
        let program = &self.program;
        let (batch, mut items) = Batch::new(program, &self.client, self.below, count, None);
        let put = async {
            match (&self.handle, count) {
                (Handle::Plain(queue), 1) => queue.put(items.remove(0)).await,
                (Handle::Plain(queue), _) => queue.put_all(items).await,
                (Handle::Sharded(queue), 1) => queue.put(items.remove(0)).await,
                (Handle::Sharded(queue), _) => queue.put_all(items).await,
                (Handle::Simple(queue), 1) => queue.put(&batch.data()[0]).await,
                (Handle::Simple(queue), _) => queue.put_all(batch.data()).await,
            }
        };
        let effect = Effect::of(&program.recipe_call(put).await);
        batch.end(effect);
    }

    /// Checks that a read returns something that was true during the call.
    async fn look(&self) -> Option<()> {
        let (program, since) = (&self.program, self.client.last_zxid());
        let (count, first) = match &self.handle {
            Handle::Plain(queue) => {
                (Some(program.recipe_call(queue.item_count()).await.ok()?), None)
            }
            Handle::Simple(queue) => (None, program.recipe_call(queue.peek()).await.ok()?),
            Handle::Sharded(_) => return None,
        };
        let history = program.history()?;
        let mut lives = history.children(&rooted(self.below));
        lives.retain(|life| life.deleted.is_none_or(|deleted| deleted > since));
        let has_been = |count| counts(&lives, since, Zxid(i64::MAX)).any(|it| it == count);
        assert!(count.is_none_or(has_been), "item_count returns a number that the queue never had");
        let first = String::from_utf8(first?).unwrap();
        lives.sort_by_key(Life::created);
        let mut before = lives.iter().take_while(|life| text(life.node) != first);
        assert!(before.all(|life| life.deleted.is_some()), "peek skips an item");
        Some(())
    }

    async fn remove(&self) {
        let (program, id) = (&self.program, items::id(self.program.below(100)));
        let remove = match &self.handle {
            Handle::Plain(queue) => queue.remove(&id).left_future(),
            Handle::Sharded(queue) => queue.remove(&id).right_future(),
            Handle::Simple(_) => return,
        };
        locked(&program.run.notes.items).removed.insert((self.below, id.clone()));
        _ = program.recipe_call(remove).await;
    }

    /// Takes items and works on them, until the program leaves or the session of the handle ends.
    async fn work(&self, is_empty: &(impl Fn(&Committed<'_>) -> bool + Sync)) {
        let program = &self.program;
        let mut stay = Stay::new(program, "no worker takes an item");
        stay.client = self.client.clone();
        let mut stream = program.habits.selects.then(|| self.stream());
        // Dropping a handle ends its task.
        let mut tasks = Vec::new();
        // A stream may begin to take an item before the call that returns this item.
        let mut asked = Asked::new(program, &stay.session());
        while !stay.has_ended() {
            let may_lose = |by| items::may_lose(program, self.below, by);
            let take = async {
                may_lose(1);
                let taken = match &mut stream {
                    Some(stream) => {
                        program.recipe_call(self.select(stream).map(Option::transpose)).await
                    }
                    None => program.recipe_call(self.take()).await,
                };
                may_lose(-i32::from(Effect::of(&taken) != Effect::Unknown));
                taken
            };
            let taken = tokio::select! {
                biased;
                () = stay.end(is_empty) => break,
                taken = take => taken,
            };
            match taken {
                Ok(Some(Taken::Data(data))) => {
                    items::taken(program, &data);
                    self.process().await;
                }
                Ok(Some(Taken::Delivery(delivery))) => {
                    let handout =
                        Handout::new(program, self.below, &delivery, asked, &stay.session());
                    let finish = self.clone().finish(*delivery, handout);
                    if program.habits.works_in_tasks || program.run.swarm.queues.has_burst {
                        let (task, handle) = finish.remote_handle();
                        drop(program.run.world.spawn(task));
                        tasks.push(handle);
                    } else {
                        finish.await;
                    }
                }
                Ok(None) | Err(_) => {
                    sleep(POLL).await; // virtual: the clock is paused
                    // Without a supervisor, a stream ends after its first error.
                    if matches!(taken, Err(Effect::Refused)) && !stay.is_supervised {
                        stream = stream.map(|_| self.stream());
                    } else if stream.is_some() {
                        continue;
                    }
                }
            }
            asked = Asked::new(program, &stay.session());
        }
        drop(stream);
        join_all(tasks).await;
    }

    fn stream(&self) -> BoxStream<'static, Result<Taken, RecipeError>> {
        let delivered = |it: Result<_, _>| it.map(Taken::delivery);
        match &self.handle {
            Handle::Plain(queue) => queue.deliveries().map(delivered).boxed(),
            Handle::Sharded(queue) => queue.deliveries().map(delivered).boxed(),
            Handle::Simple(queue) => {
                // The stream may be dropped during a removal.
                items::may_lose(&self.program, self.below, 1);
                queue.items().map(|it| it.map(Taken::Data)).boxed()
            }
        }
    }

    /// Returns the next item of a stream. Other work wins the `select!` now and then, and meanwhile
    /// the stream is not polled. The session may end during that work.
    async fn select<T>(&self, stream: &mut BoxStream<'_, T>) -> Option<T> {
        let (program, world) = (&self.program, &self.program.run.world);
        loop {
            tokio::select! {
                biased;
                item = stream.next() => return item,
                () = world.random_pause(2 * QUICK_WORK_MAX), if program.now() < FAULTS_END => {}
            }
            if program.run.swarm.has_outages
                && program.habits.work_max > POLL
                && program.below(8) == 0
            {
                world.apply(Fault::Expire(program.number)).await;
            }
            program.work_a_step().await;
        }
    }

    async fn take(&self) -> Result<Option<Taken>, RecipeError> {
        macro_rules! take {
            ($queue:expr) => {
                match self.program.patience() {
                    None => Some($queue.take().await?),
                    Some(Duration::ZERO) => $queue.try_take().await?,
                    Some(limit) => $queue.take_timeout(limit).await?,
                }
            };
        }
        Ok(match &self.handle {
            Handle::Plain(queue) => take!(queue).map(Taken::delivery),
            Handle::Sharded(queue) => take!(queue).map(Taken::delivery),
            Handle::Simple(queue) => take!(queue).map(Taken::Data),
        })
    }

    /// Works on an item, and acknowledges or returns it.
    async fn finish(self, delivery: Delivery, handout: Handout) {
        self.process().await;
        let (program, habits) = (&self.program, &self.program.habits);
        if !program.is_ending() && program.fails() {
            let delay = Duration::from_millis(program.pick(&[0, 300, 300, 2_000]));
            return match program.below(4) {
                0 if habits.drops => handout.drop(delivery),
                0 | 1 => handout.nack(None, delivery.nack()).await,
                _ => handout.nack(Some(delay), delivery.nack_after(delay)).await,
            };
        }
        let chain = async |delivery: Delivery, queue: &Queue, below| {
            let (batch, items) = Batch::new(program, &self.client, below, 1, Some(handout.item));
            let item: Item = items.into_iter().next().unwrap();
            batch.end(handout.ack(false, delivery.ack_and_put(queue, item)).await);
        };
        match (program.below(if program.is_ending() { 6 } else { 7 }), &self.handle) {
            (0, _) => {
                let receipt =
                    Op::create(program.path(&handout.receipt()), "", CreateMode::Persistent);
                handout.ack(true, delivery.ack_with([receipt])).await;
            }
            (1 | 2, _) => chain(delivery, &self.next, NEXT).await,
            (6, Handle::Plain(queue)) => chain(delivery, queue, QUEUE).await,
            _ => _ = handout.ack(false, delivery.ack()).await,
        }
    }
}

impl Taken {
    fn delivery(delivery: Delivery) -> Self {
        Self::Delivery(Box::new(delivery))
    }
}
