//! Who leads, and how often that changes.

use std::future::pending;
use std::ops::ControlFlow;

use znode::{Client, Parents};
use znode_recipes::{ColdStandby, HotStandby, LeaderLatch, LeaderSelector};
use znode_tests::support::{Task, spawn};

use super::{Scene, pass};

async fn term(client: &Client, path: &str) {
    LeaderSelector::new(client, path).run(async |_| ControlFlow::Break(())).await.unwrap();
}

#[tokio::test(start_paused = true)]
async fn each_term_is_logged_and_a_follower_is_no_waiter() {
    let scene = Scene::start().await;
    let (client, _) = scene.connect().await;
    let latch = LeaderLatch::new(&client, "/leader");
    let leader = latch.lead().await.unwrap();
    let (epoch, follower) = (leader.token(), latch.join());
    pass(300).await;
    assert_eq!(scene.metrics.sum("znode_lock_waiters"), 0);
    drop(leader);
    follower.until_leader().await.unwrap();

    let [first, end, second] = &scene.lines("")[..] else { panic!("{}", scene.log.text()) };
    for line in [first, end, second] {
        assert!(line.starts_with("INFO") && line.contains(r#"path="/leader""#), "{line}");
    }
    assert!(first.contains("this client leads") && first.contains(&format!("epoch={epoch}")));
    let fields = format!("epoch={epoch} reason=given up by this client duration=300");
    assert!(end.contains("this client no longer leads") && end.contains(&fields), "{end}");
    assert_eq!(scene.metrics.value("znode_leader_terms_total{path=/leader}"), 2);
}

#[tokio::test(start_paused = true)]
async fn follower_has_series_at_zero_under_the_path_on_the_server() {
    let scene = Scene::start().await;
    let (client, _) = scene.connect().await;
    let _first = znode_recipes::Mutex::new(&client, "/app/leader").lock().await.unwrap();
    let selector = LeaderSelector::new(&client.with_chroot("/app").unwrap(), "/leader");
    let _following = spawn(selector.run(|_| pending::<ControlFlow<()>>()));
    pass(1).await;
    assert_eq!(scene.metrics.value("znode_leader{path=/app/leader}"), 0);
    assert_eq!(scene.metrics.value("znode_leader_terms_total{path=/app/leader}"), 0);
}

#[tokio::test(start_paused = true)]
async fn leaders_of_all_kinds_end_with_their_session_and_with_their_handle() {
    let scene = Scene::start().await;
    let (supervisor, wire) = scene.supervise().await;
    supervisor.client().ensure_path("/cold/job", Parents::Persistent).await.unwrap();
    let work = pending::<ControlFlow<()>>;
    let candidacy = LeaderLatch::supervised(&supervisor, "/latch").join();
    let running = [
        spawn(LeaderSelector::supervised(&supervisor, "/selector").run(move |_| work())),
        spawn(HotStandby::supervised(&supervisor, "/hot").run(move |_| work())),
        spawn(ColdStandby::supervised(&supervisor, "/cold").run(move |_| work())),
    ];
    let figures = || ["znode_leader{", "znode_leader_terms"].map(|it| scene.metrics.sum(it));
    pass(1).await;
    assert_eq!((figures(), scene.metrics.names("znode_leader{").len()), ([4, 4], 4));

    wire.refuse();
    wire.cut();
    pass(60).await;
    assert_eq!(figures(), [0, 4]);
    assert_eq!(scene.metrics.sum("znode_locks_lost_total{kind=election"), 4);
    assert_eq!(scene.lines("no longer leads").len(), 4);
    wire.admit();
    pass(60).await;
    assert_eq!(figures(), [4, 8]);
    assert_eq!(scene.metrics.value("znode_expiries_total"), 1);

    drop(candidacy);
    running.iter().for_each(Task::abort);
    pass(1).await;
    assert_eq!(figures(), [0, 8]);
}

#[tokio::test(start_paused = true)]
async fn flapping_leader_is_counted_exactly_and_logged_at_a_limited_rate() {
    let scene = Scene::start().await;
    let (client, _) = scene.connect().await;
    for _ in 0..100 {
        term(&client, "/leader").await;
    }
    assert_eq!(scene.metrics.value("znode_leader_terms_total{path=/leader}"), 100);
    assert_eq!(scene.lines("this client leads").len(), 10);
    term(&client, "/quiet").await;
    assert_eq!(scene.lines("/quiet").len(), 2);
    assert_eq!(scene.lines("similar_lines_omitted=90").len(), 2);
    pass(60).await;
    term(&client, "/leader").await;
    assert_eq!(scene.lines("this client leads").len(), 12);
}

#[tokio::test(start_paused = true)]
async fn only_a_hundred_elections_have_series() {
    let scene = Scene::start().await;
    let (client, _) = scene.connect().await;
    for number in (0..110).chain([0]) {
        term(&client, &format!("/leaders/{number}")).await;
    }
    assert_eq!(scene.metrics.names("znode_leader").len(), 200);
    assert_eq!(scene.lines("this client leads").len(), 60);
    assert_eq!(scene.metrics.value("znode_leader_terms_total{path=/leaders/0}"), 2);
}
