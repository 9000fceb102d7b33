//! Candidates, workers and streams that continue in the next session of their supervisor.

use std::collections::BTreeMap;
use std::ops::ControlFlow;
use std::pin::pin;
use std::sync::Arc;
use std::sync::atomic::{AtomicU32, Ordering};
use std::time::Duration;

use futures::StreamExt;
use tokio::sync::{Notify, oneshot};
use znode::proto::OpCode;
use znode::{Acl, ConnectOptions, CreateMode, ErrorKind, Outcome, Perms, Supervisor, Version};
use znode_recipes::{
    AtomicValue, Candidacy, ColdStandby, Configuration, Counter, HotStandby, Latest, LeaderEvent,
    LeaderLatch, LeaderSelector, LostReason, Queue, RecipeErrorKind, ShardedQueue, SimpleQueue,
    Subscription, Term,
};

use crate::fixture::{Fixture, expire, is_pending, short, soon, supervise};
use znode_tests::support::{Wire, spawn};

const ELECTION: &str = "/leaders/one";

struct Service {
    fixture: Fixture,
    supervisor: Supervisor,
    wire: Wire,
}

impl Service {
    async fn start() -> Self {
        let (fixture, wire) = (Fixture::start().await, Wire::tcp());
        let options = ConnectOptions::new().session_timeout(Duration::from_secs(4));
        let options = options.connector(wire.clone());
        let address = fixture.connect_string();
        let supervisor = soon(Supervisor::connect(options, &address)).await.unwrap();
        Self { fixture, supervisor, wire }
    }

    /// Ends the current session, and waits for the next one.
    async fn lose_session(&self) {
        let session = self.supervisor.session();
        self.fixture.end_session(&session.client, &self.wire).await;
        let next = soon(self.supervisor.next_session(session.generation)).await.unwrap();
        assert!(next.generation > session.generation);
    }
}

#[tokio::test]
async fn supervisor_opens_new_sessions_until_it_is_closed() {
    let service = Service::start().await;
    let first = service.supervisor.session();
    assert_eq!(first.generation, 0);
    service.lose_session().await;
    // The second session was opened before this call.
    let second = soon(service.supervisor.next_session(first.generation)).await.unwrap();
    assert_eq!(second.generation, 1);
    assert_ne!(second.client.session_id(), first.client.session_id());
    let closing = async {
        let (next, closed) = tokio::join!(
            service.supervisor.next_session(second.generation),
            service.supervisor.close()
        );
        closed.unwrap();
        next
    };
    assert!(soon(closing).await.is_none());
}

#[tokio::test]
async fn candidate_joins_the_election_again_in_the_next_session() {
    let service = Service::start().await;
    let candidacy = LeaderLatch::supervised(&service.supervisor, ELECTION).join();
    let mut events = candidacy.events();
    let first = soon(candidacy.until_leader()).await.unwrap();
    service.lose_session().await;
    let mut seen = Vec::new();
    let second = soon(async {
        loop {
            match events.next().await.unwrap() {
                LeaderEvent::Elected { epoch, .. } if epoch > first => return epoch,
                LeaderEvent::Elected { .. } | LeaderEvent::Suspect { .. } => {}
                LeaderEvent::Deposed { reason: LostReason::SessionExpired, .. } => {
                    seen.push("deposed");
                }
                LeaderEvent::Interrupted { error, .. } => {
                    assert!(error.is_session_over(), "{error}");
                    seen.push("interrupted");
                }
                LeaderEvent::Resumed { generation, .. } => {
                    assert_eq!(generation, 1);
                    seen.push("resumed");
                }
                other => panic!("{other:?}"),
            }
        }
    })
    .await;
    assert_eq!(seen, ["deposed", "interrupted", "resumed"]);
    assert_eq!(candidacy.epoch(), Some(second));
    soon(Candidacy::leave(candidacy, Default::default())).await.unwrap();
}

#[tokio::test]
async fn waiting_candidate_can_become_the_leader_in_the_next_session() {
    let service = Service::start().await;
    let other = service.fixture.connect().await;
    let leader = soon(LeaderLatch::new(&other, ELECTION).with_id("other").lead()).await.unwrap();
    let latch = LeaderLatch::supervised(&service.supervisor, ELECTION).with_id("ours");
    let mut changes = latch.changes();
    let mut leads = async || soon(changes.next()).await.unwrap().unwrap().map(|leader| leader.id);
    assert_eq!(leads().await.as_deref(), Some("other"));
    let waiting = spawn(latch.lead());
    service.lose_session().await;
    assert_eq!(leads().await.as_deref(), Some("other"), "the new session begins with the leader");
    soon(leader.release()).await.unwrap();
    let ours = soon(waiting).await.unwrap().unwrap();
    assert_eq!(leads().await.as_deref(), Some("ours"));
    soon(ours.release()).await.unwrap();
}

/// Runs work whose session ends while the work runs for the first time. Returns how often the work
/// was started.
async fn turns_until_done<F>(service: &Service, run: impl FnOnce(Arc<Notify>) -> F) -> u32
where
    F: Future<Output = u32> + Send + 'static,
{
    let started = Arc::new(Notify::new());
    let running = spawn(run(Arc::clone(&started)));
    soon(started.notified()).await;
    service.lose_session().await;
    soon(running).await.unwrap()
}

/// Does the work. The first time, it never ends by itself. The second time, it is finished at once.
async fn turn(number: u32, started: &Notify) -> ControlFlow<u32> {
    if number == 1 {
        started.notify_one();
        std::future::pending::<()>().await;
    }
    ControlFlow::Break(number)
}

#[tokio::test]
async fn leader_selector_starts_its_work_again_in_the_next_session() {
    let service = Service::start().await;
    let selector = LeaderSelector::supervised(&service.supervisor, ELECTION);
    let turns = turns_until_done(&service, |started| async move {
        let mut turns = 0;
        let work = |_| {
            turns += 1;
            let (turns, started) = (turns, Arc::clone(&started));
            async move { turn(turns, &started).await }
        };
        selector.run(work).await.unwrap()
    });
    assert_eq!(turns.await, 2);
}

#[tokio::test]
async fn standby_continues_from_the_checkpoint_in_the_next_session() {
    let service = Service::start().await;
    let standby = HotStandby::supervised(&service.supervisor, "/jobs/import");
    let checkpoint = standby.clone();
    let turns = turns_until_done(&service, |started| async move {
        let work = |shift: znode_recipes::Shift| {
            let started = Arc::clone(&started);
            async move {
                let saved = shift.checkpoint().map_or(0, |saved| u32::from(saved[0]));
                if saved == 0 {
                    shift.save([1]).await.unwrap();
                }
                turn(saved + 1, &started).await
            }
        };
        standby.run(work).await.unwrap()
    });
    assert_eq!(turns.await, 2);
    assert_eq!(soon(checkpoint.checkpoint()).await.unwrap().as_deref(), Some(&[1][..]));
}

#[tokio::test]
async fn cold_standby_takes_its_work_again_in_the_next_session() {
    let service = Service::start().await;
    let client = service.supervisor.client();
    soon(client.create("/jobs", "", CreateMode::Persistent)).await.unwrap();
    soon(client.create("/jobs/import", "", CreateMode::Persistent)).await.unwrap();
    let standby = ColdStandby::supervised(&service.supervisor, "/jobs");
    let turns = turns_until_done(&service, |started| async move {
        let mut turns = 0;
        let work = |_| {
            turns += 1;
            let (turns, started) = (turns, Arc::clone(&started));
            async move { turn(turns, &started).await }
        };
        standby.run(work).await.unwrap()
    });
    assert_eq!(turns.await, 2);
}

#[tokio::test]
async fn stopped_leader_selector_finishes_its_current_work() {
    let service = Service::start().await;
    let (stop, stopped) = oneshot::channel::<()>();
    let (started, finish) = (Arc::new(Notify::new()), Arc::new(Notify::new()));
    let running = spawn({
        let selector = LeaderSelector::supervised(&service.supervisor, ELECTION);
        let (started, finish) = (Arc::clone(&started), Arc::clone(&finish));
        async move {
            let mut finished = 0;
            let work = |_| {
                let (started, finish, finished) = (&started, &finish, &mut finished);
                started.notify_one();
                *finished += 1;
                async move {
                    finish.notified().await;
                    ControlFlow::<()>::Continue(())
                }
            };
            let stop = async { drop(stopped.await) };
            let ended = selector.run_until(stop, work).await.unwrap();
            (ended, finished)
        }
    });
    soon(started.notified()).await;
    stop.send(()).unwrap();
    tokio::task::yield_now().await;
    assert!(!running.is_finished());
    finish.notify_one();
    assert_eq!(soon(running).await.unwrap(), (None, 1));
    let selector = LeaderSelector::supervised(&service.supervisor, ELECTION);
    assert!(soon(selector.participants()).await.unwrap().is_empty());
}

#[tokio::test]
async fn work_of_a_leader_selector_can_detect_a_stop_request() {
    let service = Service::start().await;
    let selector = LeaderSelector::supervised(&service.supervisor, ELECTION);
    let stop = Notify::new();
    let (mut turns, steps) = (0, AtomicU32::new(0));
    let job = |term: Term| {
        turns += 1;
        let (is_first, stop, steps) = (turns == 1, &stop, &steps);
        async move {
            while !is_first && !term.is_stopping() {
                if steps.fetch_add(1, Ordering::Relaxed) == 2 {
                    stop.notify_one();
                    term.until_stopping().await;
                }
            }
            ControlFlow::<()>::Continue(())
        }
    };
    assert_eq!(soon(selector.run_until(stop.notified(), job)).await.unwrap(), None);
    assert_eq!((turns, steps.into_inner()), (2, 3));
    assert!(soon(selector.participants()).await.unwrap().is_empty());
}

#[tokio::test]
async fn stream_of_data_yields_a_change_that_happened_between_two_sessions() {
    let service = Service::start().await;
    let other = service.fixture.connect().await;
    soon(other.create("/rate", "1", CreateMode::Persistent)).await.unwrap();
    let mut rate = service.supervisor.watch_data("/rate");
    let mut next = async || soon(rate.recv()).await.unwrap().unwrap().map(|(data, _)| data);
    assert_eq!(next().await.unwrap(), "1");
    service.lose_session().await;
    soon(other.set_data("/rate", "2", Version::ANY)).await.unwrap();
    assert_eq!(next().await.unwrap(), "2");
    soon(other.delete("/rate", Version::ANY)).await.unwrap();
    assert_eq!(next().await, None);
}

#[tokio::test]
async fn streams_of_counters_and_atomic_values_continue_in_the_next_session() {
    let service = Service::start().await;
    let other = service.fixture.connect().await;
    let limit = Counter::<i32>::new(&other, "/limit");
    let motto = AtomicValue::new(&other, "/motto");
    let mut limits = Counter::<i32>::supervised(&service.supervisor, "/limit").values();
    let mut mottoes = AtomicValue::supervised(&service.supervisor, "/motto").values();
    assert_eq!(soon(limits.next()).await.unwrap().unwrap(), 0);
    assert_eq!(soon(mottoes.next()).await.unwrap().unwrap(), None);
    for number in 1..=2 {
        service.lose_session().await;
        soon(limit.add(1)).await.unwrap();
        soon(motto.set([number])).await.unwrap();
        assert_eq!(soon(limits.next()).await.unwrap().unwrap(), i32::from(number));
        assert_eq!(soon(mottoes.next()).await.unwrap().unwrap(), Some(vec![number]));
    }
    // Data that is no number does not end the stream.
    soon(other.set_data("/limit", "many", Version::ANY)).await.unwrap();
    let many = soon(limits.next()).await.unwrap().map_err(|error| error.kind());
    assert!(matches!(many, Ok(_) | Err(RecipeErrorKind::Foreign)), "{many:?}");
    soon(other.set_data("/limit", [0; 4], Version::ANY)).await.unwrap();
    assert_eq!(soon(limits.next()).await.unwrap().unwrap(), 0);
    soon(service.supervisor.close()).await.unwrap();
    assert!(soon(limits.next()).await.is_none());
}

#[tokio::test]
async fn stream_of_unreadable_data_yields_one_error_and_later_the_data() {
    let service = Service::start().await;
    let other = service.fixture.connect().await;
    let hidden = Acl::new(Perms::ADMIN, "world", "anyone").unwrap();
    soon(other.create_with_acl("/rate", "1", CreateMode::Persistent, &[hidden])).await.unwrap();
    let mut rate = service.supervisor.watch_data("/rate");
    let refused = soon(rate.recv()).await.unwrap().unwrap_err();
    assert_eq!(refused.kind(), ErrorKind::NoAuth);
    soon(other.set_acl("/rate", &[Acl::open()], Version::ANY)).await.unwrap();
    assert_eq!(soon(rate.recv()).await.unwrap().unwrap().unwrap().0, "1");
}

#[tokio::test]
async fn subscriber_gets_settings_that_were_published_between_two_sessions() {
    let service = Service::start().await;
    let other = service.fixture.connect().await;
    let motd = Configuration::<String>::new(&other, "/config/motd");
    soon(motd.publish(None, &"one".to_owned())).await.unwrap();
    let mut published =
        Subscription::<String>::supervised(&service.supervisor, "/config/motd", "host-1");
    assert_eq!(soon(published.next()).await.unwrap().unwrap().settings, "one");
    service.lose_session().await;
    assert_eq!(published.latest().unwrap().settings, "one");
    soon(motd.publish(Some(1), &"two".to_owned())).await.unwrap();
    assert_eq!(soon(published.next()).await.unwrap().unwrap().settings, "two");
}

#[tokio::test]
async fn subscriber_gets_one_error_about_a_missing_permission_and_later_the_settings() {
    let service = Service::start().await;
    let other = service.fixture.connect().await;
    let motd = Configuration::<String>::new(&other, "/config/motd");
    soon(motd.publish(None, &"one".to_owned())).await.unwrap();
    let hidden = Acl::new(Perms::ADMIN, "world", "anyone").unwrap();
    soon(other.set_acl("/config/motd", &[hidden], Version::ANY)).await.unwrap();
    let mut published =
        Subscription::<String>::supervised(&service.supervisor, "/config/motd", "host-1");
    let refused = soon(published.next()).await.unwrap().unwrap_err();
    assert_eq!(refused.client_error().map(znode::Error::kind), Some(ErrorKind::NoAuth));
    // The subscription tries again and again, without another error.
    let reads = service.wire.count(OpCode::GetData);
    service.wire.until(OpCode::GetData, reads + 2).await;
    soon(other.set_acl("/config/motd", &[Acl::open()], Version::ANY)).await.unwrap();
    assert_eq!(soon(published.next()).await.unwrap().unwrap().settings, "one");
}

async fn is_current(latest: &Latest<String>) {
    soon(async {
        while !latest.is_current() {
            tokio::task::yield_now().await;
        }
    })
    .await;
}

#[tokio::test]
async fn settings_are_not_marked_as_current_without_a_session() {
    let fixture = Fixture::ignoring_stalls().await;
    let (supervisor, wire) = supervise(&fixture, short()).await;
    let motd = Configuration::<String>::new(&fixture.connect().await, "/config/motd");
    let mut published = Subscription::<String>::supervised(&supervisor, "/config/motd", "host-1");
    let latest = published.handle();
    assert!(!latest.is_current(), "there are no settings yet");
    soon(motd.publish(None, &"one".to_owned())).await.unwrap();
    assert_eq!(soon(published.next()).await.unwrap().unwrap().settings, "one");
    is_current(&latest).await;
    expire(&supervisor.client(), &wire).await;
    assert!(!latest.is_current());
    assert_eq!(latest.get().unwrap().settings, "one");
    soon(motd.publish(Some(1), &"two".to_owned())).await.unwrap();
    wire.admit();
    is_current(&latest).await;
    assert_eq!(latest.get().unwrap().settings, "two");
    soon(supervisor.close()).await.unwrap();
    assert!(!published.is_current());
}

#[tokio::test]
async fn settings_are_not_marked_as_current_while_a_newer_version_is_invalid() {
    let service = Service::start().await;
    let other = service.fixture.connect().await;
    let motd = Configuration::<String>::new(&other, "/config/motd");
    soon(motd.publish(None, &"one".to_owned())).await.unwrap();
    let mut published =
        Subscription::<String>::supervised(&service.supervisor, "/config/motd", "host-1");
    soon(published.next()).await.unwrap().unwrap();
    is_current(&published.handle()).await;
    let no_text = [("other".to_owned(), Vec::new())].into();
    let raw = Configuration::<BTreeMap<String, Vec<u8>>>::new(&other, "/config/motd");
    soon(raw.publish(Some(1), &no_text)).await.unwrap();
    let invalid = soon(published.next()).await.unwrap().unwrap_err();
    assert_eq!(invalid.kind(), RecipeErrorKind::InvalidValue);
    assert!(!published.is_current());
    assert_eq!(published.latest().unwrap().settings, "one");
    soon(motd.publish(Some(2), &"three".to_owned())).await.unwrap();
    assert_eq!(soon(published.next()).await.unwrap().unwrap().settings, "three");
    is_current(&published.handle()).await;
}

#[tokio::test]
async fn queue_worker_continues_to_take_items_in_the_next_session() {
    let service = Service::start().await;
    let jobs = Queue::supervised(&service.supervisor, "/queues/jobs");
    let mut deliveries = pin!(jobs.deliveries());
    soon(jobs.put("one")).await.unwrap();
    let interrupted = soon(deliveries.next()).await.unwrap().unwrap();
    service.lose_session().await;
    assert!(soon(interrupted.ack()).await.unwrap_err().is_session_over());
    let again = soon(deliveries.next()).await.unwrap().unwrap();
    assert_eq!(again.data(), b"one");
    soon(again.ack()).await.unwrap();
}

#[tokio::test]
async fn sharded_queue_worker_continues_to_take_items_in_the_next_session() {
    let service = Service::start().await;
    let other = service.fixture.connect().await;
    let theirs = ShardedQueue::new(&other, "/queues/all").with_limit(1);
    let ours = ShardedQueue::supervised(&service.supervisor, "/queues/all");
    let mut deliveries = pin!(ours.deliveries());
    soon(theirs.put("one")).await.unwrap();
    let interrupted = soon(deliveries.next()).await.unwrap().unwrap();
    service.lose_session().await;
    assert!(soon(interrupted.ack()).await.unwrap_err().is_session_over());
    soon(theirs.put("two")).await.unwrap();
    let mut taken = Vec::new();
    for _ in 0..2 {
        let delivery = soon(deliveries.next()).await.unwrap().unwrap();
        taken.push(String::from_utf8(delivery.data().to_vec()).unwrap());
        soon(delivery.ack()).await.unwrap();
    }
    taken.sort_unstable();
    assert_eq!(taken, ["one", "two"]);
}

#[tokio::test]
async fn waiting_simple_queue_worker_continues_in_each_session() {
    let service = Service::start().await;
    let theirs = SimpleQueue::new(&service.fixture.connect().await, "/queues/mail");
    let mut items = pin!(SimpleQueue::supervised(&service.supervisor, "/queues/mail").items());
    for item in ["one", "two"] {
        soon(theirs.put(item)).await.unwrap();
        assert_eq!(soon(items.next()).await.unwrap().unwrap(), item.as_bytes());
        assert!(is_pending(&mut items.next()));
        service.lose_session().await;
    }
    soon(theirs.put("three")).await.unwrap();
    assert_eq!(soon(items.next()).await.unwrap().unwrap(), b"three");
    soon(service.supervisor.close()).await.unwrap();
    assert!(soon(items.next()).await.is_none());
}

/// The session ends before the reply to the removal of the item has arrived.
#[tokio::test]
async fn simple_queue_worker_reports_a_possibly_lost_item() {
    let service = Service::start().await;
    let theirs = SimpleQueue::new(&service.fixture.connect().await, "/queues/mail");
    soon(theirs.put("one")).await.unwrap();
    let ours = SimpleQueue::supervised(&service.supervisor, "/queues/mail");
    let mut items = pin!(ours.items());
    service.wire.refuse();
    service.wire.cut_before_reply(OpCode::Multi);
    let ending = async {
        while soon(theirs.peek()).await.unwrap().is_some() {}
        service.lose_session().await;
    };
    let (removed, ()) = tokio::join!(soon(items.next()), ending);
    let error = removed.unwrap().unwrap_err();
    assert_eq!((error.is_session_over(), error.outcome()), (true, Outcome::Unknown));
    soon(theirs.put("two")).await.unwrap();
    assert_eq!(soon(items.next()).await.unwrap().unwrap(), b"two");
}

#[tokio::test]
async fn supervised_recipes_report_an_invalid_path() {
    let service = Service::start().await;
    let mut leaders = LeaderLatch::supervised(&service.supervisor, "no path").changes();
    assert!(soon(leaders.next()).await.unwrap().is_err());
    assert!(soon(leaders.next()).await.is_none());
    let mut data = service.supervisor.watch_data("no path");
    assert_eq!(soon(data.recv()).await.unwrap().unwrap_err().kind(), ErrorKind::InvalidPath);
    assert!(soon(data.recv()).await.is_none());
    let candidacy = LeaderLatch::supervised(&service.supervisor, "no path").join();
    assert!(soon(candidacy.until_leader()).await.is_err());
}
