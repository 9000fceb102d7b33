//! The worker of `docs/queues.md` that keeps the order of its items.

use std::{ops::ControlFlow, panic::AssertUnwindSafe, time::Duration};

use futures::FutureExt;
use tokio::time::{sleep, timeout};
use znode_recipes::{LeaderSelector, Queue, Term};

type Error = Box<dyn std::error::Error + Send + Sync>;

async fn work_in_order<F: Future<Output = Result<(), Error>>>(
    zk: &znode::Supervisor,
    process: &impl Fn(Vec<u8>) -> F,
    stop: impl Future<Output = ()>,
) -> Result<(), Error> {
    let lead = |term: Term| async move {
        let events = Queue::new(&zk.client(), "/queues/events"); // in the term's session
        while !term.is_stopping() {
            if let Err(error) = process_next(&events, process).await {
                eprintln!("an event will be repeated: {error}");
                sleep(Duration::from_secs(1)).await;
            }
        }
        ControlFlow::Break(())
    };
    LeaderSelector::supervised(zk, "/leaders/events").run_until(stop, lead).await?;
    Ok(())
}

async fn process_next<F: Future<Output = Result<(), Error>>>(
    events: &Queue,
    process: impl Fn(Vec<u8>) -> F,
) -> Result<(), Error> {
    let Some(event) = events.take_timeout(Duration::from_secs(5)).await? else { return Ok(()) };
    let work = async { timeout(Duration::from_secs(10), process(event.data().to_vec())).await? };
    let result = AssertUnwindSafe(work).catch_unwind().await.unwrap_or(Err("panic".into()));
    match result {
        Ok(()) => event.ack().await?,
        Err(_) => event.nack_after(Duration::ZERO).await?,
    }
    result
}

mod tests {
    use std::sync::{Arc, Mutex};

    use znode::{ConnectOptions, Supervisor};
    use znode_testing::{RunningProgram, Simulation, World};
    use znode_tests::catalogue::sampled;

    use super::*;

    const EVENTS: [u8; 4] = [1, 2, 3, 4];

    /// How long a healthy worker needs for an event.
    const STEP: Duration = Duration::from_secs(2);

    /// Longer than a simulation may run.
    const FOREVER: Duration = Duration::from_secs(3600);

    /// What a worker does with each event.
    #[derive(Debug, Clone, Copy)]
    enum Work {
        Succeeds,
        Fails,
        Panics,
        Hangs,
    }

    /// A filled queue, and the events that its workers have processed.
    struct Service {
        world: World,
        queue: Queue,
        processed: Arc<Mutex<Vec<u8>>>,
    }

    impl Service {
        async fn new(world: &World) -> Self {
            let queue = Queue::new(&world.connect().await.unwrap(), "/queues/events");
            queue.put_all(EVENTS.map(|event| vec![event])).await.unwrap();
            Self { world: world.clone(), queue, processed: Arc::default() }
        }

        fn start_worker(&self, work: Work, lifetime: Duration) -> RunningProgram<()> {
            let processed = Arc::clone(&self.processed);
            self.world.program(move |servers| async move {
                let zk = Supervisor::start(ConnectOptions::new().for_service(), &servers).unwrap();
                let process = |event: Vec<u8>| process(work, event[0], &processed);
                work_in_order(&zk, &process, sleep(lifetime)).await.unwrap();
            })
        }

        async fn assert_finishes_in_order(&self) {
            while self.queue.item_count().await.unwrap() > 0 {
                sleep(STEP).await;
            }
            assert_eq!(*self.processed.lock().unwrap(), EVENTS);
        }
    }

    /// The event is its own idempotency key.
    async fn process(work: Work, event: u8, processed: &Mutex<Vec<u8>>) -> Result<(), Error> {
        sleep(STEP).await;
        match work {
            Work::Succeeds => {}
            Work::Fails => return Err("the database is down".into()),
            // Unlike `panic!`, this prints nothing.
            Work::Panics => std::panic::resume_unwind(Box::new("a bug")),
            Work::Hangs => sleep(FOREVER).await,
        }

        let mut processed = processed.lock().unwrap();
        if !processed.contains(&event) {
            processed.push(event);
        }
        Ok(())
    }

    #[test]
    fn restarted_worker_begins_with_the_item_of_the_crashed_one() {
        Simulation::new(1).run(async |world| {
            let service = Service::new(&world).await;
            let crashing = service.start_worker(Work::Hangs, FOREVER);
            sleep(STEP).await;
            crashing.kill();

            let _restarted = service.start_worker(Work::Succeeds, FOREVER);
            service.assert_finishes_in_order().await;
        });
    }

    #[test]
    fn order_survives_failed_work_and_a_deploy() {
        for work in [Work::Succeeds, Work::Fails, Work::Panics, Work::Hangs] {
            println!("the old version: {work:?}");
            Simulation::new(1).run(async |world| {
                let service = Service::new(&world).await;
                let old = service.start_worker(work, 2 * STEP);
                sleep(STEP).await;

                let _new = service.start_worker(Work::Succeeds, FOREVER);
                service.assert_finishes_in_order().await;
                assert!(old.is_finished());
            });
        }
    }

    #[test]
    fn order_survives_each_fault() {
        sampled(Simulation::new(1), 8).explore(async |world| {
            let service = Service::new(&world).await;
            // A run can have two crashes.
            let _workers = [(); 3].map(|()| service.start_worker(Work::Succeeds, FOREVER));
            service.assert_finishes_in_order().await;
            Ok(())
        });
    }
}
