//! Barriers that our clients, Curator's and kazoo's use together: no client passes too early.

use std::time::Duration;

use futures::future::{join_all, select_all, try_join_all};
use znode::{Client, ErrorKind};
use znode_recipes::{Barrier, DoubleBarrier, Inside};
use znode_testing::FaultProxy;
use znode_tests::support::{Task, soon, spawn};

use super::Fixture;
use super::worker::{Others, Worker};

/// The number of rounds with the same processes.
const ROUNDS: usize = 8;

/// A client that waits at a barrier.
enum Participant {
    Ours(Barrier),
    Theirs(Box<Worker>),
}

impl Participant {
    async fn close(&mut self) {
        match self {
            Self::Ours(barrier) => soon(barrier.close()).await.unwrap(),
            Self::Theirs(worker) => assert_eq!(worker.run("close").await, [""; 0]),
        }
    }

    async fn open(&mut self) {
        match self {
            Self::Ours(barrier) => soon(barrier.open()).await.unwrap(),
            Self::Theirs(worker) => assert_eq!(worker.run("open").await, [""; 0]),
        }
    }

    /// Begins to wait. For our client, the task returns whether the barrier is closed afterwards.
    async fn wait(&mut self) -> Option<Task<bool>> {
        match self {
            Self::Ours(barrier) => {
                let barrier = barrier.clone();
                Some(spawn(async move {
                    barrier.wait().await.unwrap();
                    barrier.is_closed().await.unwrap()
                }))
            }
            Self::Theirs(worker) => {
                worker.send("wait").await;
                None
            }
        }
    }

    async fn passes(&mut self, waiting: Option<Task<bool>>) {
        match (self, waiting) {
            (Self::Theirs(worker), None) => assert_eq!(worker.reply().await, ["closed false"]),
            (_, Some(waiting)) => assert!(!soon(waiting).await.unwrap()),
            (Self::Ours(_), None) => panic!("our clients wait in a task"),
        }
    }
}

/// Waits until this many clients watch a node.
async fn until_watched(fixture: &Fixture, client: &Client, path: &str, by: usize) {
    soon(async {
        while fixture.server.watches().await.iter().filter(|watch| watch.path == path).count() < by
        {
            client.sync("/").await.unwrap();
        }
    })
    .await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "needs Curator and kazoo"]
async fn our_barrier_works_together_with_the_barriers_of_curator_and_kazoo() {
    let mut fixture = Fixture::open().await;
    while let Some(path) = fixture.next_path() {
        let client = fixture.connect().await;
        let mut participants = [
            Participant::Ours(Barrier::new(&client, &path)),
            Participant::Theirs(Box::new(fixture.worker(Others::Curator, "barrier", &path).await)),
            Participant::Theirs(Box::new(fixture.worker(Others::Kazoo, "barrier", &path).await)),
        ];
        let count = participants.len();
        for round in 0..count * count {
            participants[round % count].close().await;
            // The client that opens the barrier does not wait at it.
            let opener = round / count;
            let mut waiting = Vec::new();
            for (i, participant) in
                participants.iter_mut().enumerate().filter(|(i, _)| *i != opener)
            {
                waiting.push((i, participant.wait().await));
            }
            until_watched(&fixture, &client, &path, waiting.len()).await;
            participants[opener].open().await;
            for (i, waiting) in waiting {
                participants[i].passes(waiting).await;
            }
        }
    }
}

/// A client that enters a double barrier.
enum Member {
    Ours(Client, Option<Task<Inside>>),
    Theirs(Box<Worker>),
}

/// A task that leaves the barrier.
type Leaving = Task<()>;

impl Member {
    async fn enter(&mut self, path: &str, round: usize, members: usize) {
        match self {
            Self::Ours(client, entering) => {
                let count = u32::try_from(members).unwrap();
                let path = format!("{path}/{round}");
                let barrier = DoubleBarrier::new(client, path, count).unwrap();
                *entering = Some(spawn(async move { barrier.enter().await.unwrap() }));
            }
            Self::Theirs(worker) => worker.send(&format!("enter {round} {members}")).await,
        }
    }

    /// Waits until the client is inside, and checks that it sees this many members.
    async fn sees(&mut self, path: &str, members: usize) -> Option<Inside> {
        match self {
            Self::Ours(client, entering) => {
                let inside = soon(entering.take().expect("the client is entering")).await.unwrap();
                assert_eq!(present(client, path).await, members);
                Some(inside)
            }
            Self::Theirs(worker) => {
                assert_eq!(worker.reply().await, [format!("present {members}")]);
                None
            }
        }
    }

    /// Begins to leave. When the client has left, it must see no members.
    async fn leave(&mut self, path: &str, inside: Option<Inside>) -> Option<Leaving> {
        match (self, inside) {
            (Self::Ours(client, _), Some(inside)) => {
                let (client, path) = (client.clone(), path.to_owned());
                Some(spawn(async move {
                    inside.leave().await.unwrap();
                    assert_eq!(present(&client, &path).await, 0);
                }))
            }
            (Self::Theirs(worker), None) => {
                worker.send("leave").await;
                None
            }
            _ => panic!("only our clients have a handle to leave with"),
        }
    }

    async fn has_left(&mut self, leaving: Option<Leaving>) {
        match self {
            Self::Ours(..) => soon(leaving.expect("the client is leaving")).await.unwrap(),
            Self::Theirs(worker) => assert_eq!(worker.reply().await, ["present 0"]),
        }
    }
}

/// Returns how many members a client sees.
async fn present(client: &Client, path: &str) -> usize {
    match soon(client.get_children(path)).await {
        Ok(children) => children.iter().filter(|name| *name != "ready").count(),
        Err(error) if error.kind() == ErrorKind::NoNode => 0,
        Err(error) => panic!("{error}"),
    }
}

/// In each round, another client is the last to enter, and another one the last to leave. No client
/// leaves before all are in, because clients of kazoo and Curator may wait forever if they have not
/// seen the complete barrier by then. Each round has a path of its own, because Curator's clients
/// would pass too early if nodes of the previous round still existed.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "needs Curator and kazoo"]
async fn our_double_barrier_works_together_with_double_barriers_of_curator_and_kazoo() {
    let mut fixture = Fixture::open().await;
    while let Some(path) = fixture.next_path() {
        let client = fixture.connect().await;
        fixture.create_parent(&path).await;
        let kazoo = fixture.worker(Others::Kazoo, "double-barrier", &path).await;
        let curator = fixture.worker(Others::Curator, "double-barrier", &path).await;
        let mut members = [
            Member::Ours(fixture.connect().await, None),
            Member::Theirs(Box::new(kazoo)),
            Member::Ours(fixture.connect().await, None),
            Member::Theirs(Box::new(curator)),
        ];
        let count = members.len();
        for round in 0..ROUNDS {
            let at = format!("{path}/{round}");
            members.rotate_left(1);
            let (last, others) = members.split_last_mut().expect("there are members");
            for member in &mut *others {
                member.enter(&path, round, count).await;
            }
            soon(async { while present(&client, &at).await < others.len() {} }).await;
            last.enter(&path, round, count).await;
            let seen = members.iter_mut().map(|member| member.sees(&at, count));
            let mut inside = join_all(seen).await;

            members.rotate_left(round / count);
            inside.rotate_left(round / count);
            let mut leaving = Vec::new();
            for (i, (member, inside)) in members.iter_mut().zip(inside).enumerate() {
                if i + 1 == count {
                    // The client with the lowest name may keep its node until this one has left.
                    soon(async { while present(&client, &at).await > 2 {} }).await;
                }
                leaving.push(member.leave(&at, inside).await);
            }
            for (member, leaving) in members.iter_mut().zip(leaving) {
                member.has_left(leaving).await;
            }
        }
    }
}

/// Curator's `leave` hangs if its last list shows two members of the next round. That list reaches
/// the server one of Curator's round trips after the end of the round. Our second member is back
/// after three of ours, or after two if `leave` does not end with a write. The latencies leave
/// 200 ms on both sides, so that a busy machine does not decide the race.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "needs Curator"]
async fn loop_at_one_double_barrier_goes_on_beside_a_more_distant_curator() {
    let fixture = Fixture::open().await;
    // The members' random names decide whether there is a race, so several barriers run at once.
    join_all(["/all/a", "/all/b", "/all/c"].map(|path| loop_beside_curator(&fixture, path))).await;
}

/// Runs two members, which begin to leave each round when Curator's member waits for them.
async fn loop_beside_curator(fixture: &Fixture, path: &str) {
    fixture.create_parent(path).await;
    let near = FaultProxy::start(&fixture.server.connect_string()).await.unwrap();
    let far = FaultProxy::start(&fixture.server.connect_string()).await.unwrap();
    let mut curator =
        Worker::start(Others::Curator, &far.connect_string(), "barrier-loop", path).await;
    near.latency(Duration::from_millis(200));
    far.latency(Duration::from_millis(500));
    curator.send("loop 3").await;

    let connect = async || soon(Client::connect(&near.connect_string())).await.unwrap();
    let clients = [connect().await, connect().await];
    let barriers = clients.each_ref().map(|client| DoubleBarrier::new(client, path, 3).unwrap());
    let mut members = soon(try_join_all(barriers.iter().map(DoubleBarrier::enter))).await.unwrap();

    for _ in 0..3 {
        let watched =
            members.iter().map(|it| Box::pin(until_watched(fixture, &clients[0], it.path(), 1)));
        select_all(watched).await;

        let next_round = members.into_iter().zip(&barriers).map(async |(inside, barrier)| {
            inside.leave().await?;
            barrier.enter().await
        });
        members = soon(try_join_all(next_round)).await.unwrap();
    }
}
