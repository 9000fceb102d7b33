//! Counters that our clients, Curator's and kazoo's use together: each sum is reached exactly once.

use futures::StreamExt;
use futures::future::join_all;
use znode_recipes::{Counter, Layout, Number};
use znode_tests::support::{reach, soon};

use crate::Fixture;
use crate::worker::{Others, Worker};

/// How often each client adds one.
const TIMES: usize = 150;

/// Adds with two of our counters and all workers at once. Returns the sum.
async fn add_up<N: Number + Into<i64>>(
    fixture: &Fixture,
    counter: impl Fn(&znode::Client) -> Counter<N>,
    workers: &mut [Worker],
) -> N {
    for worker in &mut *workers {
        worker.send(&format!("add {TIMES}")).await;
    }
    let ours = [counter(&fixture.connect().await), counter(&fixture.connect().await)];
    let one = N::ZERO.successor().expect("one follows zero");
    let adding = ours.iter().map(|counter| async move {
        let mut sums: Vec<i64> = Vec::new();
        for _ in 0..TIMES {
            sums.push(soon(counter.add(one)).await.unwrap().into());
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
    let all = i64::try_from(TIMES * (workers.len() + 2)).unwrap();
    assert_eq!(sums, (1..=all).collect::<Vec<_>>());
    let sum = soon(ours[0].get()).await.unwrap();
    assert_eq!(sum.into(), all);
    sum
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
