//! Counters that our clients, Curator's, kazoo's and those of a released revision use together: each
//! sum is reached exactly once.

use futures::StreamExt;
use futures::future::join_all;
use znode::{Client, Version};
use znode_recipes::{Counter, Layout, Mutex, Number};
use znode_tests::support::{reach, soon};

use super::Fixture;
use super::worker::{Others, Worker};

/// How often each client adds one.
const TIMES: usize = 150;
/// The number of tasks among which each of our clients divides that.
const TASKS: usize = 3;

/// Adds with two of our counters and all workers at once. Returns the sum.
async fn add_up<N: Number + Into<i64>>(
    fixture: &Fixture,
    counter: impl Fn(&Client) -> Counter<N>,
    workers: &mut [Worker],
) -> N {
    let ours = [counter(&fixture.connect().await), counter(&fixture.connect().await)];
    let one = N::ZERO.successor().expect("one follows zero");
    let add = async |counter: &Counter<N>| counter.add(one).await.unwrap().into();
    let all = add_beside(workers, &ours, add).await;
    let sum = soon(ours[0].get()).await.unwrap();
    assert_eq!(sum.into(), all);
    sum
}

/// Lets our handles and all workers add at once. Checks their sums, and returns the last one.
async fn add_beside<H>(workers: &mut [Worker], ours: &[H], add: impl AsyncFn(&H) -> i64) -> i64 {
    for worker in &mut *workers {
        worker.send(&format!("add {TIMES}")).await;
    }
    let adding = ours.iter().flat_map(|handle| [handle; TASKS]).map(async |handle| {
        let mut sums = Vec::new();
        for _ in 0..TIMES / TASKS {
            sums.push(soon(add(handle)).await);
        }
        sums
    });
    let mut sums = join_all(adding).await.concat();
    for worker in &mut *workers {
        let lines = worker.reply().await;
        sums.extend(lines.iter().map(|line| {
            let sum = line.strip_prefix("sum ").expect("the worker reports sums");
            sum.parse::<i64>().unwrap()
        }));
    }
    sums.sort_unstable();
    let all = i64::try_from(TIMES * (workers.len() + ours.len())).unwrap();
    assert_eq!(sums, (1..=all).collect::<Vec<_>>());
    all
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "needs Curator and a program of a released revision"]
async fn our_counter_works_together_with_that_of_a_release_and_curators() {
    let mut fixture = Fixture::open().await;
    while let Some(path) = fixture.next_path() {
        let mut workers = [
            fixture.worker(Others::Released, "long", &path).await,
            fixture.worker(Others::Released, "long", &path).await,
            fixture.worker(Others::Curator, "long", &path).await,
        ];
        add_up(&fixture, |client| Counter::<i64>::new(client, &path), &mut workers).await;
    }
}

/// The holders write without a condition, so two holders at once would reach a sum twice.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "needs a program of a released revision"]
async fn our_mutex_and_that_of_a_release_keep_a_number_exact() {
    let mut fixture = Fixture::open().await;
    while let Some(path) = fixture.next_path() {
        fixture.create_parent(&path).await;
        let mut workers = [fixture.worker(Others::Released, "locked", &path).await];
        let clients = [fixture.connect().await, fixture.connect().await];
        let ours = clients.each_ref().map(|client| (client, Mutex::new(client, &path)));
        let add = async |(client, mutex): &(&Client, Mutex)| {
            let guard = mutex.lock().await.unwrap();
            let sum = Counter::<i64>::new(client, &path).get().await.unwrap() + 1;
            client.set_data(&path, sum.to_be_bytes(), Version::ANY).await.unwrap();
            guard.release().await.unwrap();
            sum
        };
        add_beside(&mut workers, &ours, add).await;
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "needs Curator"]
async fn our_counter_works_together_with_curators_distributed_atomic_long() {
    let mut fixture = Fixture::open().await;
    while let Some(path) = fixture.next_path() {
        let mut workers = [
            fixture.worker(Others::Curator, "long", &path).await,
            fixture.worker(Others::Curator, "long", &path).await,
        ];
        add_up(&fixture, |client| Counter::<i64>::new(client, &path), &mut workers).await;
    }
}

/// Kazoo can also use a node of this format.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "needs Curator"]
async fn our_counter_works_together_with_curators_atomic_integer_and_shared_count() {
    let mut fixture = Fixture::open().await;
    while let Some(path) = fixture.next_path() {
        let mut workers = [
            // Curator's shared count is started first, since it cannot read the empty node that
            // kazoo creates.
            fixture.worker(Others::Curator, "shared-count", &path).await,
            fixture.worker(Others::Curator, "integer", &path).await,
            fixture.worker(Others::Kazoo, "integer", &path).await,
        ];
        let sum = add_up(&fixture, |client| Counter::<i32>::new(client, &path), &mut workers).await;
        // Each side is notified of the changes of the other one.
        let [shared, ..] = &mut workers;
        let counter = Counter::<i32>::new(&fixture.connect().await, &path);
        let mut values = counter.values().map(Result::unwrap);
        reach(&mut values, sum).await;
        assert_eq!(shared.run(&format!("await {sum}")).await, [""; 0]);
        assert_eq!(soon(counter.add(1)).await.unwrap(), sum + 1);
        assert_eq!(shared.run(&format!("await {}", sum + 1)).await, [""; 0]);
        assert_eq!(shared.run("add 1").await, [format!("sum {}", sum + 2)]);
        reach(&mut values, sum + 2).await;
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "needs kazoo"]
async fn our_counter_works_together_with_kazoos_counter() {
    let mut fixture = Fixture::open().await;
    while let Some(path) = fixture.next_path() {
        let mut workers = [
            fixture.worker(Others::Kazoo, "counter", &path).await,
            fixture.worker(Others::Kazoo, "counter", &path).await,
        ];
        let ours = |client: &_| Counter::<i64>::new(client, &path).with_layout(Layout::Kazoo);
        add_up(&fixture, ours, &mut workers).await;
    }
}
