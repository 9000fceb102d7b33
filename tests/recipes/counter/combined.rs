//! The waiting additions of a handle share one write, and each of them gets its own result.

use futures::future::{join_all, try_join_all};
use tokio::task::unconstrained;
use znode::Outcome;
use znode::proto::OpCode::Multi;
use znode_recipes::{Layout, RecipeErrorKind};

use super::counter;
use crate::fixture::{CUTS, Fixture, is_pending, soon};

/// Polls all calls in their order, before any other task runs.
fn begin<F: Future>(calls: impl IntoIterator<Item = F>) -> Vec<impl Future<Output = F::Output>> {
    let mut calls: Vec<_> = calls.into_iter().map(unconstrained).map(Box::pin).collect();
    assert!(calls.iter_mut().all(is_pending));
    calls
}

#[tokio::test]
async fn hundred_additions_take_one_request() {
    let fixture = Fixture::start().await;
    let (client, wire) = fixture.connect_wired().await;
    let counter = counter(&client);
    soon(counter.set(0)).await.unwrap();
    let before = wire.count(Multi);
    let sums = soon(try_join_all(begin((0..100).map(|_| counter.add(1))))).await.unwrap();
    assert_eq!(sums, Vec::from_iter(1..=100));
    assert_eq!(wire.count(Multi) - before, 1);
}

#[tokio::test]
async fn combined_additions_count_once_after_a_conflict_and_a_lost_connection() {
    let fixture = Fixture::start().await;
    let (client, wire) = fixture.connect_wired().await;
    let (ours, theirs) = (counter(&client), counter(&fixture.connect().await));
    for (cut, has_conflict) in CUTS.into_iter().flat_map(|cut| [(cut, false), (cut, true)]) {
        soon(ours.set(0)).await.unwrap();
        if has_conflict {
            soon(theirs.add(0)).await.unwrap();
        }
        cut(&wire, Multi);
        let sums = soon(try_join_all([1, 10, 100].map(|delta| ours.add(delta)))).await.unwrap();
        assert_eq!(sums, [1, 11, 111]);
        assert_eq!(soon(ours.get()).await.unwrap(), 111);
    }
}

#[tokio::test]
async fn addition_that_is_dropped_before_the_write_is_left_out() {
    let fixture = Fixture::start().await;
    let counter = counter(&fixture.connect().await);
    soon(counter.set(0)).await.unwrap();
    let additions = begin([1, 10, 100, 1_000].map(|delta| counter.add(delta)));
    let kept: Vec<_> = additions.into_iter().skip(1).step_by(2).collect();
    assert_eq!(soon(try_join_all(kept)).await.unwrap(), [10, 1_010]);
}

#[tokio::test]
async fn overflow_and_another_layout_fail_only_their_own_additions() {
    let fixture = Fixture::start().await;
    let counter = counter(&fixture.connect().await);
    let text = counter.clone().with_layout(Layout::Kazoo);
    let additions = [counter.add(1), counter.add(i64::MAX), text.add(5), counter.add(2)];
    let results = soon(join_all(begin(additions))).await;
    let results = results.into_iter().map(|it| it.map_err(|it| (it.kind(), it.outcome())));
    let refused = |kind| Err((kind, Outcome::NotSent));
    assert_eq!(
        Vec::from_iter(results),
        [Ok(1), refused(RecipeErrorKind::Exhausted), refused(RecipeErrorKind::Foreign), Ok(3)]
    );
}

#[tokio::test]
async fn additions_do_not_overtake_other_changes() {
    let fixture = Fixture::start().await;
    let counter = counter(&fixture.connect().await);
    let changes = async { tokio::try_join!(counter.add(1), counter.set(50), counter.add(2)) };
    assert_eq!(soon(changes).await.unwrap(), (1, 1, 52));
}

#[tokio::test]
async fn only_sent_additions_have_an_unknown_outcome_at_the_end_of_the_session() {
    let fixture = Fixture::start().await;
    let (client, wire) = fixture.connect_wired().await;
    let counter = counter(&client);
    soon(counter.add(1)).await.unwrap();
    let before = wire.count(Multi);
    wire.refuse();
    wire.cut_before_reply(Multi);
    let sent = begin([counter.add(1), counter.add(1)]);
    wire.until(Multi, before + 1).await;
    let waiting = begin([counter.add(1), counter.add(1)]);
    fixture.end_session(&client, &wire).await;
    for (calls, outcome) in [(sent, Outcome::Unknown), (waiting, Outcome::NotSent)] {
        for result in soon(join_all(calls)).await {
            assert_eq!(result.unwrap_err().outcome(), outcome);
        }
    }
}
