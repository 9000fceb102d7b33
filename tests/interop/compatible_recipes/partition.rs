//! Parts that our members and kazoo's divide among themselves: no part has two users, and each part
//! has one.

use std::collections::BTreeMap;
use std::time::Duration;

use futures::StreamExt;
use tokio::sync::mpsc::{UnboundedReceiver, UnboundedSender, unbounded_channel};
use znode::{Client, CreateMode, Version};
use znode_recipes::{Part, Partitioner, Share, ShareStates};
use znode_tests::support::{Task, soon, spawn};

use super::Fixture;
use super::worker::{Others, Worker};

const PARTS: [&str; 5] = ["a", "b", "c", "d", "e"];

/// A member that uses the parts of its share.
enum Member {
    Ours { states: ShareStates, used: UnboundedReceiver<(String, bool)>, task: Task<()> },
    Theirs(Box<Worker>),
}

impl Member {
    async fn ours(fixture: &Fixture, path: &str, id: &str) -> Self {
        let client = fixture.connect().await;
        let tables = Partitioner::new(&client, path, PARTS).unwrap();
        let share = soon(tables.with_settling(Duration::ZERO).join(id)).await.unwrap();
        let (report, used) = unbounded_channel();
        let (states, uses) = (share.states(), format!("{path}-uses"));
        Self::Ours { states, used, task: spawn(use_all(client, share, uses, report)) }
    }

    async fn kazoos(fixture: &Fixture, path: &str, id: &str) -> Self {
        let mut worker = fixture.worker(Others::Kazoo, "partitioner", path).await;
        assert_eq!(worker.run(&format!("join {id} {}", PARTS.join(","))).await, [""; 0]);
        Self::Theirs(Box::new(worker))
    }

    /// Waits until the member uses exactly these parts.
    async fn uses(&mut self, parts: &[&str]) {
        match self {
            Self::Theirs(worker) => {
                let reply = worker.run(&format!("uses {}", parts.join(","))).await;
                assert_eq!(reply, [""; 0]);
            }
            Self::Ours { states, .. } => {
                let is_it = |state: &znode_recipes::ShareState| {
                    state.is_settled() && state.held.iter().eq(parts)
                };
                while !is_it(&soon(states.next()).await.expect("the stream has not ended")) {}
            }
        }
    }

    async fn leave(self) {
        match self {
            Self::Theirs(mut worker) => {
                assert_eq!(worker.run("leave").await, [""; 0]);
                worker.end().await;
            }
            Self::Ours { mut used, task, .. } => {
                task.abort();
                let mut uses = BTreeMap::new();
                while let Some((part, is_used)) = soon(used.recv()).await {
                    uses.insert(part, is_used);
                }
                assert!(uses.values().all(|is_used| !is_used), "{uses:?}");
            }
        }
    }
}

/// Uses each part of a share until it is recalled.
async fn use_all(
    client: Client,
    mut share: Share,
    uses: String,
    report: UnboundedSender<(String, bool)>,
) {
    while let Some(part) = share.next().await {
        let part: Part = part.unwrap();
        let (client, report, used) =
            (client.clone(), report.clone(), format!("{uses}/{}", part.name()));
        spawn(async move {
            // This fails if another member uses the part.
            client.create(&used, "ours", CreateMode::Ephemeral).await.unwrap();
            report.send((part.name().to_owned(), true)).unwrap();
            part.recalled().await;
            client.delete(&used, Version::ANY).await.unwrap();
            report.send((part.name().to_owned(), false)).unwrap();
            part.release().await.unwrap();
        });
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "needs kazoo"]
async fn our_partitioner_works_together_with_kazoos_partitioner() {
    let mut fixture = Fixture::open().await;
    while let Some(path) = fixture.next_path() {
        fixture.create_parent(&path).await;
        fixture.create_parent(&format!("{path}-uses")).await;
        let mut first = Member::kazoos(&fixture, &path, "host-1").await;
        first.uses(&PARTS).await;
        let mut third = Member::ours(&fixture, &path, "host-3").await;
        first.uses(&["a", "c", "e"]).await;
        third.uses(&["b", "d"]).await;
        // Parts are divided in the order of the members' names, not of their arrival.
        let mut second = Member::ours(&fixture, &path, "host-2").await;
        first.uses(&["a", "d"]).await;
        second.uses(&["b", "e"]).await;
        third.uses(&["c"]).await;
        let mut zeroth = Member::kazoos(&fixture, &path, "host-0").await;
        zeroth.uses(&["a", "e"]).await;
        first.uses(&["b"]).await;
        second.uses(&["c"]).await;
        third.uses(&["d"]).await;
        second.leave().await;
        zeroth.uses(&["a", "d"]).await;
        first.uses(&["b", "e"]).await;
        third.uses(&["c"]).await;
        zeroth.leave().await;
        first.leave().await;
        third.uses(&PARTS).await;
        third.leave().await;
        let left = fixture.connect().await.get_children(&format!("{path}-uses")).await.unwrap();
        assert_eq!(left, [""; 0]);
    }
}
