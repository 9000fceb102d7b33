//! Supervised numbers, barriers, settings and two-phase commits while a session ends.

use futures::future::join_all;
use tokio::time::Instant;
use znode::proto::OpCode;
use znode::{ErrorKind, Outcome};
use znode_recipes::{
    Barrier, CachedCounter, Configuration, CountdownLatch, Counter, DoubleBarrier, Layout,
    RecipeError, TwoPhaseCommit, UniqueIds, Vote,
};
use znode_tests::support::in_time;

use super::{SECOND, Service, TIMEOUT, pass};
use crate::fixture::soon;

impl Service {
    async fn replace_session(&self) {
        self.lose_session().await;
        self.admit().await;
    }

    /// Ends the session in place of the reply to `op`, and expects an unknown outcome of `write`.
    async fn interrupt<T>(&self, op: OpCode, write: impl Future<Output = Result<T, RecipeError>>) {
        self.wire.refuse();
        self.wire.cut_before_reply(op);
        let error = tokio::join!(write, self.replace_session()).0.map(drop).unwrap_err();
        assert!(error.is_session_over() && error.outcome() == Outcome::Unknown, "{error}");
    }
}

#[tokio::test(start_paused = true)]
async fn interrupted_change_of_a_number_happens_once() {
    let service = Service::connected().await;
    let counter =
        Counter::<i64>::supervised(&service.supervisor, "/counter").with_layout(Layout::Kazoo);
    counter.add(0).await.unwrap();
    service.interrupt(OpCode::Multi, counter.add(1)).await;
    assert_eq!(counter.add(1).await.unwrap(), 2);
    let requests = service.wire.requests();
    counter.clone().add(1).await.unwrap();
    assert_eq!(service.wire.requests(), requests + 1);
    assert_eq!(service.other.get_data("/counter").await.unwrap().0, "3");

    let latch = CountdownLatch::supervised(&service.supervisor, "/latch", 4).unwrap();
    latch.count_down().await.unwrap();
    service.interrupt(OpCode::Multi, latch.count_down()).await;
    assert_eq!(latch.count().await.unwrap(), 2);
}

#[tokio::test(start_paused = true)]
async fn interrupted_write_of_a_barrier_has_an_unknown_outcome() {
    let service = Service::connected().await;
    let barrier = Barrier::supervised(&service.supervisor, "/barrier");
    service.interrupt(OpCode::Multi, barrier.close()).await;
    assert!(barrier.is_closed().await.unwrap());
    service.interrupt(OpCode::Delete, barrier.open()).await;
    assert!(!barrier.is_closed().await.unwrap());

    let alone = DoubleBarrier::supervised(&service.supervisor, "/steps", 1).unwrap();
    service.interrupt(OpCode::Multi, alone.enter()).await;
    alone.enter().await.unwrap().leave().await.unwrap();
}

#[tokio::test(start_paused = true)]
async fn interrupted_publication_reaches_a_subscription_of_the_same_handle() {
    let service = Service::connected().await;
    let motd = Configuration::<String>::supervised(&service.supervisor, "/motd");
    let mut changes = motd.subscribe("host");
    service.interrupt(OpCode::Multi, motd.publish(None, &"first".into())).await;
    assert_eq!(soon(changes.recv()).await.unwrap().unwrap().settings, "first");
    assert_eq!(motd.publish(Some(1), &"second".into()).await.unwrap(), 2);
}

#[tokio::test(start_paused = true)]
async fn unfinished_transactions_continue_in_the_next_session() {
    let service = Service::connected().await;
    let commits = TwoPhaseCommit::supervised(&service.supervisor, "/commits");
    let mut ballots = commits.ballots("stock");
    for id in ["first", "second"] {
        drop(commits.propose(id, ["stock"], "").await.unwrap());
    }
    let held = soon(ballots.recv()).await.unwrap().unwrap();
    pass(SECOND).await;
    // This id has the same bucket in the archive as the first, so its first request succeeds.
    service.interrupt(OpCode::Multi, commits.propose("third-4", ["stock"], "")).await;
    assert!(held.vote(Vote::No).await.unwrap_err().is_session_over());
    for id in ["first", "second", "third-4"] {
        let ballot = soon(ballots.recv()).await.unwrap().unwrap();
        assert_eq!(ballot.vote(Vote::Yes).await.unwrap().id(), id);
        let proposal = commits.recover(id).await.unwrap().unwrap();
        assert!(proposal.outcome().await.unwrap().is_committed());
    }
}

#[tokio::test(start_paused = true)]
async fn waits_at_barriers_begin_again_and_keep_their_limit() {
    let service = Service::connected().await;
    let Service { supervisor, other, .. } = &service;
    let barrier = Barrier::supervised(supervisor, "/barrier");
    let latch = CountdownLatch::supervised(supervisor, "/latch", 1).unwrap();
    let steps = DoubleBarrier::supervised(supervisor, "/steps", 2).unwrap();
    barrier.close().await.unwrap();
    // The first limit ends between two sessions, and the second one in the next session.
    for limit in [2 * TIMEOUT, 20 * TIMEOUT] {
        let waits = async {
            let begun = Instant::now();
            let waited = tokio::try_join!(
                in_time(barrier.wait_within(limit)),
                in_time(latch.wait_within(limit)),
                in_time(steps.enter_within(limit))
            );
            assert!(matches!(waited, Ok((None, None, None))), "{waited:?}");
            assert_eq!(begun.elapsed(), limit);
        };
        tokio::join!(waits, service.replace_session());
    }
    let others = async {
        service.replace_session().await;
        Barrier::new(other, "/barrier").open().await?;
        CountdownLatch::new(other, "/latch", 1)?.count_down().await?;
        DoubleBarrier::new(other, "/steps", 2)?.enter().await
    };
    let _inside = tokio::try_join!(barrier.wait(), latch.wait(), steps.enter(), others).unwrap();
    assert_eq!(steps.members().await.unwrap(), 2);
}

#[tokio::test(start_paused = true)]
async fn member_is_not_counted_twice_while_the_servers_keep_its_old_session() {
    let service = Service::connected().await;
    let steps = DoubleBarrier::supervised(&service.supervisor, "/steps", 2).unwrap();
    let outage = async {
        pass(SECOND).await;
        drop(service.supervisor.client().detach().await.unwrap());
    };
    assert!(tokio::join!(in_time(steps.enter_within(20 * TIMEOUT)), outage).0.unwrap().is_none());
}

#[tokio::test(start_paused = true)]
async fn only_the_reservation_of_numbers_waits_for_a_session() {
    let service = Service::start().await;
    let counter = Counter::<i64>::supervised(&service.supervisor, "/numbers");
    let numbers = CachedCounter::new(counter, 2).unwrap();
    let ids = UniqueIds::supervised(&service.supervisor, "/ids").with_age_max(100 * TIMEOUT);
    let next = || async { <[_; 2]>::from(tokio::join!(numbers.next(), ids.next())) };
    let begun = Instant::now();
    for failed in join_all([next(), next(), next()]).await.concat() {
        assert_eq!(failed.unwrap_err().client_error().unwrap().kind(), ErrorKind::Timeout);
    }
    assert_eq!(begun.elapsed(), TIMEOUT);
    service.admit().await;
    let [_, id] = next().await.map(Result::unwrap);
    service.lose_session().await;
    assert_eq!(next().await.map(Result::unwrap), [2, id + 1]);
    service.admit().await;
    assert_eq!(next().await.map(Result::unwrap), [3, id + 2]);
}
