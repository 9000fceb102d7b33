//! `holders`.

use futures::future::join_all;
use serde_json::Value;
use znode::{Acl, Client, CreateMode, Parents, Version};
use znode_recipes::{Counter, Layout, LeaderLatch, LockOptions, Mutex, Queue, Semaphore};

use crate::fixture::{Fixture, soon};

/// Creates a sequential node as another library would, and returns its path.
async fn contend(client: &Client, prefix: &str, data: &str) -> String {
    let parent = znode::path::parent(prefix).unwrap();
    soon(client.ensure_path(parent, Parents::Persistent)).await.unwrap();
    soon(client.create(prefix, data, CreateMode::EphemeralSequential)).await.unwrap().path
}

/// Returns a line for each lock: its path and kind, the data of its holders, and of its waiters.
async fn locks(fixture: &Fixture, path: &str) -> Vec<String> {
    let ran = fixture.run(&["holders", "--json", path]).await;
    ran.text();
    let line = |lock: &Value| {
        let [holders, waiters] = ["holders", "waiters"].map(|field| {
            let nodes = lock[field].as_array().unwrap().iter();
            nodes.map(|node| node["data"].clone()).collect::<Value>()
        });
        format!("{} {} {holders} {waiters}", lock["path"], lock["kind"]).replace('"', "")
    };
    ran.json().iter().map(line).collect()
}

#[tokio::test]
async fn holders_and_waiters_are_listed_in_their_order() {
    let fixture = Fixture::start().await;
    let client = fixture.client().await;
    assert_eq!(fixture.ok(&["holders"]).await, "no lock is held at or below /\n");
    fixture.run(&["holders", "/missing"]).await.failed(3, "does not exist");
    let options = LockOptions::new().layout(Layout::Kazoo).data("a");
    let guard = soon(Mutex::new(&client, "/app/locks").with_options(options).lock()).await.unwrap();
    let _leader = soon(LeaderLatch::new(&client, "/e").with_id("a").lead()).await.unwrap();
    for (prefix, data) in [
        ("/app/locks/z__lock__", "b"),
        ("/app/locks/0__lock__", "c"),
        ("/e/0-latch-", "b"),
        ("/queue/qn-", "item"),
        ("/rw/4-__READ__", "a"),
        ("/rw/3-__READ__", "b"),
        ("/rw/2-__WRIT__", "c"),
        ("/rw/1-__READ__", "d"),
    ] {
        contend(&client, prefix, data).await;
    }
    assert_eq!(
        locks(&fixture, "/").await,
        ["/app/locks lock [a] [b,c]", "/e election [a] [b]", "/rw read-write-lock [a,b] [c,d]"]
    );
    let holder = &fixture.run(&["holders", "--json", "/app/locks"]).await.json()[0]["holders"][0];
    assert_eq!(holder["session"], client.session_id().to_string());
    assert_eq!(holder["token"], guard.token().to_string());
    assert!(holder["age_ms"].is_u64());
}

/// The three requests are in the queue before the first one gets its lease.
#[tokio::test]
async fn semaphore_with_holders_and_waiters_of_one_session_is_listed_once() {
    let fixture = Fixture::start().await;
    let client = fixture.client().await;
    let first = contend(&client, "/s/locks/lock-", "").await;
    let semaphore = Semaphore::new(&client, "/s", 1).with_options(LockOptions::new().data("a"));
    let until_queued = async |count| loop {
        let (queue, _, changed) = soon(client.get_children_watched("/s/locks")).await.unwrap();
        if queue.len() == count {
            break;
        }
        soon(changed).await.unwrap();
    };
    let check = async {
        until_queued(4).await;
        soon(client.delete(&first, Version::ANY)).await.unwrap();
        until_queued(2).await;
        assert_eq!(locks(&fixture, "/").await, ["/s semaphore [a] [a,a]"]);
        contend(&client, "/s/locks/lock-", "b").await;
        assert_eq!(locks(&fixture, "/s/locks").await, ["/s semaphore [a] [a,a,b]"]);
    };
    tokio::select! {
        () = check => {}
        _ = join_all((0..3).map(|_| semaphore.acquire())) => panic!("3 permits"),
    }
}

#[tokio::test]
async fn lease_that_curator_has_created_in_advance_is_no_holder() {
    let fixture = Fixture::start().await;
    let client = fixture.client().await;
    contend(&client, "/s/leases/lease-", "a").await;
    contend(&client, "/s/locks/lock-", "127.0.0.1").await;
    contend(&client, "/s/leases/lease-", "127.0.0.1").await;
    assert_eq!(locks(&fixture, "/").await, ["/s semaphore [a] [127.0.0.1]"]);
    contend(&client, "/s/locks/lock-", "c").await;
    assert_eq!(locks(&fixture, "/s/leases").await, ["/s semaphore [a] [127.0.0.1,c]"]);
}

#[tokio::test]
async fn mutex_of_kazoos_semaphore_contains_its_waiters() {
    let fixture = Fixture::start().await;
    let client = fixture.client().await;
    contend(&client, "/s-__lock__/1__lock__", "b").await;
    for parent in ["/s", "/members"] {
        contend(&client, &format!("{parent}/{}", "f".repeat(22)), "a").await;
    }
    assert_eq!(locks(&fixture, "/").await, ["/s semaphore [a] [b]"]);
}

#[tokio::test]
async fn text_is_escaped_and_doubtful_nodes_get_a_warning() {
    let fixture = Fixture::start().await;
    let client = fixture.client().await;
    fixture.ok(&["create", "--parents", "-s", "/l\u{202e}/lock-", "\u{1b}[2J\n  holds"]).await;
    contend(&client, "/l\u{202e}/1__lock__", "").await;
    let shown = fixture.ok(&["holders"]).await;
    assert!(shown.is_ascii() && !shown.contains('\u{1b}'), "{shown}");
    assert_eq!(shown.lines().filter(|line| line.starts_with("  holds")).count(), 1);
    assert!(shown.contains("belongs to no session") && shown.contains("kazoo"), "{shown}");
}

#[tokio::test]
async fn unreadable_holder_keeps_its_place() {
    let fixture = Fixture::start().await;
    let (owner, client) = (fixture.client().await, fixture.client().await);
    soon(owner.add_auth("digest", "app:secret")).await.unwrap();
    fixture.ok(&["create", "/l"]).await;
    contend(&owner.with_default_acl(vec![Acl::creator_all()]), "/l/lock-", "a").await;
    contend(&client, "/l/lock-", "b").await;
    let ran = fixture.run(&["holders", "--json"]).await;
    ran.failed(5, "/l/lock-0000000000");
    let lock = &ran.json()[0];
    assert_eq!(lock["holders"][0]["node"], "/l/lock-0000000000");
    assert_eq!(lock["waiters"][0]["data"], "b");
}

#[tokio::test]
async fn deleting_the_node_that_is_shown_frees_the_lock() {
    let fixture = Fixture::start().await;
    let mutex = Mutex::new(&fixture.client().await, "/l");
    let guard = soon(mutex.lock()).await.unwrap();
    let shown = fixture.ok(&["holders", "/l"]).await;
    let [_, holder, node] = shown.lines().collect::<Vec<_>>()[..] else { panic!("{shown}") };
    assert!(holder.starts_with("  holds  session ") && holder.ends_with("\"\""), "{shown}");
    fixture.ok(&["rm", node.trim_start().strip_prefix("node ").unwrap()]).await;
    soon(guard.lost()).await;
    drop(soon(mutex.try_lock()).await.unwrap());
}

/// Workers form a line after they have lost an item to another worker.
#[tokio::test]
async fn idle_workers_of_a_queue_hold_no_lock() {
    let fixture = Fixture::start().await;
    let client = fixture.client().await;
    let workers = join_all((0..3).map(async |_| {
        let queue = Queue::new(&fixture.client().await, "/jobs");
        loop {
            queue.take().await.unwrap().ack().await.unwrap();
        }
    }));
    let until_in_line = async {
        let queue = Queue::new(&client, "/jobs");
        loop {
            queue.put("job").await.unwrap();
            let shown = fixture.ok(&["holders"]).await;
            if shown.contains("/jobs-waiting") && !shown.contains("queue-claims") {
                return shown;
            }
        }
    };
    let shown = tokio::select! {
        shown = soon(until_in_line) => shown,
        _ = workers => unreachable!("the workers never end"),
    };
    assert!(shown.starts_with("/jobs-waiting (queue-line)\n  waits "), "{shown}");
    assert!(shown.ends_with("no lock is held at or below /\n"), "{shown}");
}

#[tokio::test]
async fn lock_is_a_line_only_beside_a_queue_and_without_data() {
    let fixture = Fixture::start().await;
    let client = fixture.client().await;
    for (prefix, data) in [
        ("/alone-waiting/lock-", ""),
        ("/named/qn-", ""),
        ("/named-waiting/lock-", "a"),
        ("/other/child-", ""),
        ("/other-waiting/lock-", ""),
        ("/reaped-witnesses/witness", ""),
        ("/reaped-waiting/lock-", ""),
        ("/simple/qn-", ""),
        ("/simple-waiting/lock-", ""),
    ] {
        contend(&client, prefix, data).await;
    }
    let all = fixture.run(&["holders", "--json"]).await.json();
    let kinds: Vec<_> = all.iter().map(|lock| &lock["kind"]).collect();
    assert_eq!(kinds, ["lock", "lock", "lock", "queue-line", "queue-line"]);
    assert_eq!(all[4]["holders"], serde_json::json!([]));
    assert!(all[4]["waiters"][0]["session"].is_string() && all[4]["waiters"][0]["token"].is_null());
}

#[tokio::test]
async fn turns_and_witnesses_of_a_counter_are_no_contenders() {
    let fixture = Fixture::start().await;
    let client = fixture.client().await;
    let counter = Counter::<i64>::new(&client, "/c");
    soon(counter.add(1)).await.unwrap();
    soon(counter.add(1)).await.unwrap();
    contend(&client, &format!("/c/{}-turn-", "f".repeat(32)), "").await;
    assert_eq!(fixture.ok(&["holders"]).await, "no lock is held at or below /\n");
    let _guard = soon(Mutex::new(&client, "/c").lock()).await.unwrap();
    let lock = &fixture.run(&["holders", "--json"]).await.json()[0];
    assert_eq!(lock["holders"].as_array().unwrap().len(), 1);
    assert_eq!([&lock["waiters"], &lock["warnings"]], [&serde_json::json!([]); 2]);
}
