//! A service like a user's: three replicas, a queue of charges, a lock per customer, and several
//! statements for each charge. Exploration finds each way in which its fence can be missing.
//!
//! `.ci/long extras` explores the fenced service and each of these ways fully, with five seeds.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::{Arc, Mutex as StdMutex};

use tokio::time::sleep;
use znode::{Client, ConnectOptions, Supervisor};
use znode_recipes::{Mutex, Queue};
use znode_testing::{Simulation, World};
use znode_tests::catalogue::sampled;
use znode_tests::support::size;

use super::{Checked, SECOND};

type Error = Box<dyn std::error::Error + Send + Sync>;

/// The customer and the amount of each charge. Its position is its id.
const CHARGES: [(&str, u32); 3] = [("ada", 1), ("bob", 10), ("ada", 100)];

const LOST_CHARGE: &str = "a charge is lost";

#[derive(Debug, Clone, Copy, PartialEq)]
enum Fence {
    Complete,
    /// No statement stores or compares a token.
    Missing,
    /// The read does not store the token. Only the write does.
    ReadStoresNothing,
    /// The read stores the token, even over a higher one. The holder ignores its guard.
    ReadComparesNothing,
    /// The write does not compare the token.
    WriteComparesNothing,
    /// A statement of its own compares the token before the write.
    SeparateComparison,
}

const BROKEN_FENCES: [Fence; 5] = [
    Fence::Missing,
    Fence::ReadStoresNothing,
    Fence::ReadComparesNothing,
    Fence::WriteComparesNothing,
    Fence::SeparateComparison,
];

#[derive(Default)]
struct Account {
    balance: u32,
    token: i64,
    /// The ids of the charges that were booked.
    booked: BTreeSet<usize>,
}

#[derive(Clone)]
struct Service {
    world: World,
    accounts: Arc<StdMutex<BTreeMap<&'static str, Account>>>,
    fence: Fence,
}

impl Service {
    async fn serve(self, servers: String) -> Result<(), Error> {
        let supervisor = Supervisor::start(ConnectOptions::new(), &servers)?;
        let mut deliveries = Queue::supervised(&supervisor, "/charges").deliveries();
        while let Some(delivery) = deliveries.recv().await {
            let Ok(delivery) = delivery else { continue };
            let id = usize::from(delivery.data()[0]);
            // After each error, the charge is delivered again.
            if self.charge(&supervisor.client(), id).await.is_ok() {
                let _ = delivery.ack().await;
            }
        }
        Ok(())
    }

    async fn charge(&self, client: &Client, id: usize) -> Result<(), Error> {
        let (customer, _) = CHARGES[id];
        let guard = Mutex::new(client, format!("/locks/{customer}")).lock().await?;
        let statements = self.book(client, id, guard.token().into());
        // A late read that lowers the token does harm only if its sender goes on to write.
        if self.fence == Fence::ReadComparesNothing {
            return statements.await;
        }
        guard.run(statements).await?
    }

    async fn book(&self, client: &Client, id: usize, token: i64) -> Result<(), Error> {
        let (customer, amount) = CHARGES[id];
        let fence = self.fence;

        let look_up = move |account: &mut Account| account.booked.contains(&id);
        if self.execute(client, "look up the charge", customer, look_up).await {
            return Ok(());
        }

        let read = move |account: &mut Account| {
            match fence {
                Fence::Missing | Fence::ReadStoresNothing => {}
                Fence::ReadComparesNothing => account.token = token,
                _ if account.token > token => return None,
                _ => account.token = token,
            }
            Some(account.balance)
        };
        let balance = self.execute(client, "read the balance", customer, read).await;
        let balance = balance.ok_or("the lock has a later holder")?;

        if fence == Fence::SeparateComparison {
            let compare = move |account: &mut Account| account.token > token;
            if self.execute(client, "compare the token", customer, compare).await {
                return Err("the lock has a later holder".into());
            }
        }

        let compares = matches!(
            fence,
            Fence::Complete | Fence::ReadStoresNothing | Fence::ReadComparesNothing
        );
        let write = move |account: &mut Account| {
            if compares && account.token > token {
                return Err("the lock has a later holder");
            }
            if fence == Fence::ReadStoresNothing {
                account.token = token;
            }
            // The id is a unique key, so a late write is harmless once its own charge is booked.
            if account.booked.insert(id) {
                account.balance = balance + amount;
            }
            Ok(())
        };
        Ok(self.execute(client, "book the charge", customer, write).await?)
    }

    async fn execute<T: Send + 'static>(
        &self,
        client: &Client,
        name: &str,
        customer: &'static str,
        statement: impl FnOnce(&mut Account) -> T + Send + 'static,
    ) -> T {
        let accounts = Arc::clone(&self.accounts);
        let arrive = move || statement(accounts.lock().unwrap().entry(customer).or_default());
        self.world.external_write(client, name, arrive).await
    }
}

async fn each_charge_is_booked(world: World, fence: Fence) -> Checked {
    let queue = Queue::new(&world.connect().await?, "/charges");
    for id in 0..CHARGES.len() {
        queue.put([u8::try_from(id)?]).await?;
    }

    let service = Service { world: world.clone(), accounts: Arc::default(), fence };
    for _replica in 0..3 {
        world.program(|servers| service.clone().serve(servers));
    }
    while queue.item_count().await? > 0 {
        sleep(SECOND).await; // virtual: the clock is paused
    }
    world.after_faults().await;

    let booked: u32 = service.accounts.lock().unwrap().values().map(|row| row.balance).sum();
    let charged: u32 = CHARGES.iter().map(|(_, amount)| amount).sum();
    assert_eq!(booked, charged, "{LOST_CHARGE}");
    Ok(())
}

#[test]
fn missing_fence_is_found_in_a_sample() {
    for seed in 1..=size(1, 5) {
        let simulation = Simulation::new(seed).run_limit(100);
        let explored = simulation.try_explore(|world| each_charge_is_booked(world, Fence::Missing));
        let Err(failure) = explored else { panic!("it passes with seed {seed}") };
        assert!(failure.said.contains(LOST_CHARGE), "{failure}");
    }
}

/// A full exploration of this service takes minutes. So the small form only samples the fenced
/// service, and `statements.rs` has small programs that lack a part of their fence.
#[test]
fn service_books_each_charge_only_with_its_whole_fence() {
    for seed in 1..=size(1, 5) {
        let simulation = size(sampled(Simulation::new(seed), 2), Simulation::new(seed));
        simulation.explore(|world| each_charge_is_booked(world, Fence::Complete));

        for &fence in size(&[][..], &BROKEN_FENCES) {
            let explored =
                Simulation::new(seed).try_explore(|world| each_charge_is_booked(world, fence));
            let Err(failure) = explored else { panic!("{fence:?} passes with seed {seed}") };
            assert!(failure.said.contains(LOST_CHARGE), "{fence:?}: {failure}");
        }
    }
}
