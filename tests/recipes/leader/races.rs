//! Elections that change between two requests of a candidate or an observer.

use std::future::pending;
use std::ops::ControlFlow;
use std::pin::pin;
use std::time::Duration;

use futures::StreamExt;
use tokio::sync::Notify;
use znode::proto::OpCode;
use znode::{ConnectOptions, CreateMode, ErrorKind, Parents, Perms, Supervisor, Version};
use znode_recipes::{ColdStandby, LeaderLatch, LeaderSelector, PeriodicJob};
use znode_tests::support::{Capture, run_one_period};

use super::next;
use crate::fixture::{LOCK, children_are, delete, disconnect, expire, soon};
use crate::race::{Race, assert_waits, until_idle};

#[tokio::test(start_paused = true)]
async fn observer_sees_a_leader_that_creates_the_election_between_two_reads() {
    let race = Race::start().await;
    let mut changes = LeaderLatch::new(&race.client, LOCK).changes();
    assert_eq!(soon(changes.next()).await.unwrap().unwrap(), None);
    race.pause_after(OpCode::GetChildren2, &mut changes.next()).await;

    let _leading = LeaderLatch::new(&race.other, LOCK).with_id("first").lead().await.unwrap();
    assert_eq!(soon(changes.next()).await.unwrap().unwrap().unwrap().id, "first");
}

#[tokio::test(start_paused = true)]
async fn write_to_the_node_of_the_leader_is_no_change_of_the_leader() {
    let race = Race::start().await;
    let leading = LeaderLatch::new(&race.other, LOCK).with_id("first").lead().await.unwrap();
    let mut changes = LeaderLatch::new(&race.client, LOCK).changes();
    assert!(soon(changes.next()).await.unwrap().unwrap().is_some());
    assert_waits(&mut changes.next()).await;

    race.other.set_data(leading.path(), "first", Version::ANY).await.unwrap();
    assert_waits(&mut changes.next()).await;
    drop(leading);
    assert_eq!(soon(changes.next()).await.unwrap().unwrap(), None);
}

#[tokio::test(start_paused = true)]
async fn successor_is_reported_if_the_leader_leaves_before_its_node_is_read() {
    let race = Race::start().await;
    let first = LeaderLatch::new(&race.other, LOCK).lead().await.unwrap();
    let _second = LeaderLatch::new(&race.other, LOCK).with_id("second").join();
    children_are(&race.other, 2).await;
    let observer = LeaderLatch::new(&race.client, LOCK);
    let mut reading = pin!(observer.leader());
    race.pause_after(OpCode::GetChildren, &mut reading).await;

    first.release().await.unwrap();
    assert_eq!(soon(reading).await.unwrap().unwrap().id, "second");
}

#[tokio::test(start_paused = true)]
async fn waiting_candidate_joins_again_after_its_node_was_deleted() {
    let race = Race::start().await;
    let latch = LeaderLatch::new(&race.other, LOCK);
    let first = latch.lead().await.unwrap();
    let second = LeaderLatch::new(&race.client, LOCK).join();
    until_idle().await;

    delete(&race.other, &latch.participants().await.unwrap()[1].path).await.unwrap();
    first.release().await.unwrap();
    let epoch = soon(second.until_leader()).await.unwrap();
    assert_eq!(latch.leader().await.unwrap().unwrap().epoch, epoch);
}

#[tokio::test(start_paused = true)]
async fn events_that_begin_during_a_disconnection_report_a_suspect_leadership() {
    let race = Race::start().await;
    let candidacy = LeaderLatch::new(&race.client, LOCK).join();
    soon(candidacy.until_leader()).await.unwrap();
    disconnect(&race.client, &race.wire).await;
    until_idle().await;

    let mut events = candidacy.events();
    assert_eq!([next(&mut events).await, next(&mut events).await], ["elected", "suspect"]);
}

#[tokio::test(start_paused = true)]
async fn wait_for_a_suspect_leadership_ends_with_the_session() {
    let race = Race::start().await;
    let candidacy = LeaderLatch::new(&race.client, LOCK).join();
    soon(candidacy.until_leader()).await.unwrap();
    disconnect(&race.client, &race.wire).await;

    assert!(soon(candidacy.until_leader()).await.unwrap_err().is_session_over());
}

#[tokio::test(start_paused = true)]
async fn cold_standby_ignores_a_job_that_is_deleted_before_it_is_acquired() {
    let race = Race::start().await;
    race.other.ensure_path("/jobs/import", Parents::Persistent).await.unwrap();
    let standby = ColdStandby::new(&race.client, "/jobs");
    let mut running = pin!(standby.run(async |_| ControlFlow::Break(())));
    race.pause_after(OpCode::GetData, &mut running).await;

    let (capture, _recording) = Capture::start();
    delete(&race.other, "/jobs/import").await.unwrap();
    assert_waits(&mut running).await;
    assert_eq!(race.other.exists("/jobs/import").await.unwrap(), None);
    assert!(!capture.text().contains("cannot take over a job"));
}

/// The refusal of a fenced write is the first sign of the deletion.
#[tokio::test(start_paused = true)]
async fn job_continues_if_its_lock_is_deleted_before_a_write() {
    const HOUR: Duration = Duration::from_secs(3600);

    let race = Race::start().await;
    let job = PeriodicJob::new(&race.client, "/job", |time| time + HOUR, HOUR);
    let mut running = pin!(run_one_period(&job));
    race.pause_after(OpCode::Multi, &mut running).await;

    race.wire.hold_replies();
    delete(&race.other, &race.child("/job/instances", "lock").await).await.unwrap();
    race.pause_after(OpCode::Multi, &mut running).await;
    race.wire.resume();
    until_idle().await;

    assert_eq!(race.other.exists("/job/checkpoint").await.unwrap(), None);
    assert_waits(&mut running).await;
}

#[tokio::test(start_paused = true)]
async fn job_waits_for_the_correction_of_a_checkpoint_that_is_damaged_before_its_turn() {
    const HOUR: Duration = Duration::from_secs(3600);
    const CHECKPOINT: &str = "/job/checkpoint";
    const LONG_AGO: &str = "2020-01-01T00:00:00Z";

    let Race { server, wire, other, .. } = Race::start().await;
    other.ensure_path("/job", Parents::Persistent).await.unwrap();
    other.create(CHECKPOINT, LONG_AGO, CreateMode::Persistent).await.unwrap();
    let options = ConnectOptions::new().connector(wire.clone());
    let supervisor = Supervisor::connect(options, &server.connect_string()).await.unwrap();
    let job = PeriodicJob::supervised(&supervisor, "/job", |time| time + HOUR, HOUR);

    let mut running = pin!(run_one_period(&job));
    let damage = wire.before(OpCode::Create2, 1, async || {
        other.set_data(CHECKPOINT, "yesterday", Version::ANY).await.unwrap();
    });
    tokio::join!(assert_waits(&mut running), damage);
    assert_eq!(other.get_data(CHECKPOINT).await.unwrap().0, "yesterday");

    other.set_data(CHECKPOINT, LONG_AGO, Version::ANY).await.unwrap();
    soon(running).await.unwrap();
}

#[tokio::test(start_paused = true)]
async fn selector_whose_term_has_ended_with_its_session_stops_without_a_new_session() {
    let Race { server, wire, .. } = Race::start().await;
    let options = ConnectOptions::new().connector(wire.clone());
    let supervisor = Supervisor::connect(options, &server.connect_string()).await.unwrap();
    let stop = Notify::new();
    let selector = LeaderSelector::supervised(&supervisor, LOCK);
    let mut running = pin!(selector.run_until(stop.notified(), |_| pending::<ControlFlow<()>>()));
    assert_waits(&mut running).await;

    expire(&supervisor.client(), &wire).await;
    assert_waits(&mut running).await;
    stop.notify_one();
    assert_eq!(soon(running).await.unwrap(), None);
}

#[tokio::test(start_paused = true)]
async fn selector_reports_that_its_node_cannot_be_deleted_after_the_work() {
    let race = Race::start().await;
    let running = LeaderSelector::new(&race.client, LOCK).run(|_| async {
        race.restrict(LOCK, Perms::READ).await;
        ControlFlow::Break(())
    });
    let error = soon(running).await.unwrap_err();
    assert_eq!(error.client_error().unwrap().kind(), ErrorKind::NoAuth);
}
