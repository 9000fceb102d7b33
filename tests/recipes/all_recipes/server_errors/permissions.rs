//! Each recipe works with the permissions that the table in `docs/security.md` gives it, and creates
//! only the nodes that the table names. The clock is paused, so the test runs only on our server.

use std::time::Duration;

use futures::StreamExt;
use tokio::time::{sleep, timeout};
use znode::{Acl, AddWatchMode, Client, CreateMode, EventType, Perms, WatchUpdate};
use znode_recipes::Cache;
use znode_testing::TestingServer;
use znode_tests::catalogue::{TTL, USES};
use znode_tests::support::Capture;

const PAGE: &str = include_str!("../../../../docs/security.md");
const PATH: &str = "/home/one";
const SECOND: Duration = Duration::from_secs(1);

/// The uses of these write nodes of the program, which need permissions of their own.
const WITH_OWN_WRITES: [&str; 3] = ["Client", "GuardedClient", "Cache"];

/// Returns the row of a recipe.
fn row(name: &str) -> &'static str {
    let is_its =
        |row: &&str| row.split('|').nth(1).is_some_and(|it| it.contains(&format!("`{name}`")));
    PAGE.lines().find(is_its).unwrap_or_else(|| panic!("{name} has no row"))
}

/// Connects a client whose nodes have the permissions of this row, and creates `/home`.
async fn connect(server: &TestingServer, row: &str) -> Client {
    let acl = Acl::new(permissions(row), "world", "anyone").unwrap();
    let client = server.connect().await.unwrap().with_default_acl(vec![acl]);
    client.create("/home", "", CreateMode::Persistent).await.unwrap();
    client
}

/// Returns the permissions in the last cell of a row.
fn permissions(row: &str) -> Perms {
    let letters = row.rsplit('|').nth(1).unwrap().split('`').nth(1).unwrap();
    let all = [('c', Perms::CREATE), ('r', Perms::READ), ('w', Perms::WRITE), ('d', Perms::DELETE)];
    let given = all.into_iter().filter(|(letter, _)| letters.contains(*letter));
    given.fold(Perms::NONE, |all, (_, one)| all | one)
}

/// Returns the words in a path that neither the test nor chance has chosen.
fn words(path: &str) -> impl Iterator<Item = &str> {
    let is_word = |word: &&str| word.len() > 2 && !word.chars().all(|it| it.is_ascii_hexdigit());
    let words = path.split(|it: char| !it.is_ascii_alphabetic());
    words.filter(is_word).filter(|word| !["home", "one", "two", "name"].contains(word))
}

#[tokio::test(start_paused = true)]
async fn recipes_need_only_the_documented_permissions_and_nodes() {
    let (capture, _recording) = Capture::start();
    let mut wrong = Vec::new();
    for used in USES.iter().filter(|used| !WITH_OWN_WRITES.contains(&used.recipe)) {
        let row = row(used.recipe);
        let server = TestingServer::start().await.unwrap();
        let client = connect(&server, row).await;
        let mut updates =
            client.add_watch("/home", AddWatchMode::PersistentRecursive).await.unwrap();
        let work = async {
            let rest = used.begin(&client, PATH).await?;
            // Recipes also write while they are only kept.
            sleep(TTL).await; // virtual: the clock is paused
            rest.await
        };
        let worked = timeout(2 * TTL, work).await;
        if !matches!(worked, Ok(Ok(()))) {
            wrong.push(format!("{used}: {worked:?}"));
        }
        while let Ok(Some(update)) = timeout(SECOND, updates.next()).await {
            if let WatchUpdate::Event(event) = update
                && event.kind == EventType::NodeCreated
                && words(&event.path).any(|word| !row.contains(word))
            {
                wrong.push(format!("{used} creates {}", event.path));
            }
        }
        wrong.extend(server.ephemerals().await.into_values().flatten());
    }
    wrong.extend(
        capture.text().lines().filter(|it| it.starts_with("WARN znode_recipes")).map(String::from),
    );
    assert!(wrong.is_empty(), "{wrong:#?}");
}

#[tokio::test(start_paused = true)]
async fn cache_needs_only_the_documented_permissions() {
    let server = TestingServer::start().await.unwrap();
    let client = connect(&server, row("Cache")).await;
    assert!(Cache::tree(&client, "/home").start().await.unwrap().get("/home").is_some());
}
