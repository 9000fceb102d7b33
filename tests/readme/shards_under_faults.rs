//! Explorations of the manual's shards: one replica takes a part from another, and both stop.

use std::cell::RefCell;
use std::collections::BTreeMap;
use std::sync::{Arc, Mutex};
use std::time::Duration;

use futures::FutureExt;
use futures::channel::oneshot;
use futures::future::BoxFuture;
use tokio::time::{sleep, timeout};
use znode::{ConnectOptions, Parents, Supervisor};
use znode_recipes::{Division, Part, Partitioner, RecipeError};
use znode_testing::{RunningProgram, Simulation, World};
use znode_tests::catalogue::sampled;
use znode_tests::support::scaled;

/// Keys that the manual hashes onto the shards 0 and 1. More shards would only multiply the runs.
const KEYS: [&str; 2] = ["key-23", "key-77"];

/// Longer than a fault that ends a session, and the recovery from it.
const RECOVERY: Duration = Duration::from_secs(50);

thread_local! {
    /// The lines that the manual's code has printed in place of its work.
    static CONSUMED: RefCell<Vec<String>> = RefCell::default();
}

macro_rules! println {
    ($($line:tt)*) => { super::CONSUMED.with_borrow_mut(|lines| lines.push(format!($($line)*))) };
}

#[expect(dead_code, reason = "`run` has too many shards")]
mod guide {
    include!("daily_life/snippets/shards.rs");
    include!("daily_life/snippets/shards_work.rs");
    include!("daily_life/snippets/shards_routes.rs");

    pub(super) async fn serve_two(
        zk: Supervisor,
        address: &str,
        stop: impl Future<Output = ()>,
        own_work: Option<super::Work>,
    ) -> Result<(), RecipeError> {
        let shards = super::two_shards(&zk)?;
        match own_work {
            Some(work) => serve(shards, address, stop, |part| work(zk.clone(), part)).await?,
            None => serve(shards, address, stop, |part| work(&zk, part)).await?,
        }
        Ok(zk.close().await?)
    }

    pub(super) async fn holders(zk: &Supervisor) -> Result<[Option<String>; 2], RecipeError> {
        let table = routes(zk).await?;
        Ok(super::KEYS.map(|key| route(&table, key)))
    }
}

/// Replaces the manual's `work`.
type Work = Arc<dyn Fn(Supervisor, Part) -> BoxFuture<'static, ()> + Send + Sync>;

struct Replica {
    address: &'static str,
    program: RunningProgram<Result<(), RecipeError>>,
    /// Dropping it is the SIGTERM.
    running: oneshot::Sender<()>,
}

/// A table with the checkpoint of each shard, and the fencing token of its last holder.
#[derive(Default)]
struct Database {
    rows: BTreeMap<String, Row>,
    is_fenced: bool,
}

#[derive(Default)]
struct Row {
    token: i64,
    batch: u64,
}

impl Replica {
    fn start(world: &World, address: &'static str, work: Option<Work>) -> Self {
        let (running, stopped) = oneshot::channel();
        let program = world.program(|servers| async move {
            let zk = Supervisor::start(ConnectOptions::new().for_service(), &servers)?;
            guide::serve_two(zk, address, stopped.map(drop), work).await
        });
        Self { address, program, running }
    }

    async fn stop(self, world: &World) {
        drop(self.running);
        let ended = self.program.await;
        assert!(matches!(ended, Some(Ok(()))) || world.has_fault(), "{ended:?}");
    }
}

impl Database {
    /// Stores the token and reads the checkpoint, unless the row has a later holder.
    fn claim(&mut self, shard: String, token: i64) -> Option<u64> {
        let row = self.rows.entry(shard).or_default();
        row.token = row.token.max(token);
        (row.token == token).then_some(row.batch)
    }

    fn save(&mut self, shard: String, token: i64, batch: u64) {
        let row = self.rows.entry(shard).or_default();
        if row.token == token || !self.is_fenced {
            assert!(batch > row.batch, "a former holder has overwritten a checkpoint");
            row.batch = batch;
        }
    }
}

fn two_shards(zk: &Supervisor) -> Result<Partitioner, RecipeError> {
    Ok(Partitioner::supervised(zk, "/shards", ["0", "1"])?.with_division(Division::Stable))
}

/// Starts two replicas one after the other, checks the routes, and stops them.
async fn share_and_stop(world: &World, work: Option<Work>) -> Result<(), RecipeError> {
    let first = Replica::start(world, "host-1:80", work.clone());
    sleep(Duration::from_secs(3)).await;
    let replicas = [first, Replica::start(world, "host-2:80", work)];
    sleep(RECOVERY).await;

    let zk = Supervisor::connect(ConnectOptions::new(), &world.cluster().connect_string()).await?;
    assert!(replicas.iter().all(|it| !it.program.is_finished()) || world.has_fault());
    let are_routes_right = async || {
        let holders = guide::holders(&zk).await.unwrap();
        let count = |it: &Replica| holders.iter().flatten().filter(|to| *to == it.address).count();
        let living = replicas.iter().filter(|it| !it.program.is_finished());
        let counts: Vec<_> = living.map(count).collect();
        matches!(counts[..], [1, 1] | [2] | [])
    };
    // A second fault can be in progress.
    while !are_routes_right().await {
        assert!(world.has_fault(), "the routes are wrong");
        sleep(RECOVERY).await;
    }

    for replica in replicas {
        replica.stop(world).await;
    }
    world.after_faults().await;
    Ok(())
}

#[test]
fn shards_of_the_manual_skip_no_batch_and_are_routed_after_each_fault() {
    sampled(Simulation::new(1), 4).explore(async |world| {
        CONSUMED.take();
        share_and_stop(&world, None).await?;

        let client = world.connect().await?;
        let consumed = CONSUMED.take();
        for shard in 0..2 {
            // Two crashes can leave a shard without a checkpoint.
            let checkpoint = format!("/checkpoints/{shard}");
            client.ensure_path(&checkpoint, Parents::Persistent).await?;
            let (saved, stat) = client.get_data(&checkpoint).await?;
            let next = saved[..].try_into().map_or(0, u64::from_be_bytes);
            assert!(next > 0 || world.has_fault());
            assert_eq!(u64::try_from(stat.version.0)?, next, "a checkpoint was overwritten");
            for batch in 0..next {
                assert!(consumed.contains(&format!("consuming shard {shard}, batch {batch}")));
            }
        }
        Ok(())
    });
}

/// Works as the manual's `work` does, but with the checkpoint in the database.
async fn work_in_database(
    world: World,
    database: Arc<Mutex<Database>>,
    zk: Supervisor,
    part: Part,
) {
    let token = i64::from(part.token());
    let step = async || {
        let (shard, table) = (part.name().to_owned(), Arc::clone(&database));
        let claim = move || table.lock().unwrap().claim(shard, token);
        let batch = world.external_write(&zk.client(), "claim the checkpoint", claim).await?;

        let (shard, table) = (part.name().to_owned(), Arc::clone(&database));
        let save = move || table.lock().unwrap().save(shard, token, batch + 1);
        world.external_write(&zk.client(), "save the checkpoint", save).await;
        Some(())
    };
    while !part.is_recalled() && part.guard().run(step()).await.is_ok() {
        _ = timeout(Duration::from_secs(60), part.recalled()).await;
    }
}

fn explore_with_database(simulation: &Simulation, is_fenced: bool) {
    simulation.explore(async |world| {
        let database = Arc::new(Mutex::new(Database { is_fenced, ..Database::default() }));
        let (for_work, shared) = (world.clone(), Arc::clone(&database));
        let work: Work = Arc::new(move |zk, part| {
            work_in_database(for_work.clone(), Arc::clone(&shared), zk, part).boxed()
        });
        share_and_stop(&world, Some(work)).await?;

        let saved = database.lock().unwrap().rows.values().filter(|row| row.batch > 0).count();
        assert!(saved == 2 || world.has_fault());
        Ok(())
    });
}

#[test]
#[should_panic = "a former holder has overwritten a checkpoint"]
fn checkpoint_in_a_database_is_overwritten_without_a_fence() {
    // Only a late write shows the mistake, so the other faults need not grow with the scale.
    explore_with_database(&Simulation::new(1).run_limit(4).delay_limit(100), false);
}

#[test]
fn fence_protects_a_checkpoint_in_a_database() {
    explore_with_database(&sampled(Simulation::new(1), 1).delay_limit(scaled(8)), true);
}
