//! Transactions whose nodes another client changes, deletes or protects while they are in use.

use std::pin::pin;
use std::time::Duration;

use futures::StreamExt;
use tokio::time::sleep;
use znode::proto::OpCode;
use znode::{Acl, ErrorKind, Outcome, Perms, Version};
use znode_recipes::{RecipeErrorKind, Vote};
use znode_testing::{ClusterSpec, Simulation};
use znode_tests::support::Capture;

use super::{PATH, apply, ballot, next, orders, propose, vote};
use crate::fixture::soon;
use crate::race::{Race, assert_waits};

const ID: &str = "4711";
const TRANSACTION: &str = "/transactions/orders/4711";
const RETENTION: Duration = Duration::from_secs(60);

#[tokio::test(start_paused = true)]
async fn stalled_coordinator_does_not_abort_a_later_transaction_with_the_same_id() {
    let race = Race::start().await;
    let first = propose(&race.client, ID).await;
    let mut aborting = pin!(first.abort());
    race.pause_after(OpCode::GetData, &mut aborting).await;

    race.other.delete_all(TRANSACTION).await.unwrap();
    let _second = propose(&race.other, ID).await;

    assert_eq!(soon(aborting).await.unwrap_err().kind(), RecipeErrorKind::Lost);
    assert_eq!(orders(&race.other).transactions().await.unwrap()[0].decision(), None);
}

/// The client cannot know that its first request has never arrived.
#[tokio::test(start_paused = true)]
async fn vote_that_is_refused_after_a_lost_request_has_an_unknown_outcome() {
    let race = Race::start().await;
    let _proposal = propose(&race.other, ID).await;
    let ballot = ballot(&race.client, "stock").await;
    race.restrict(&race.child(TRANSACTION, "stock").await, Perms::READ).await;

    race.wire.cut_before_arrival(OpCode::Multi);
    let error = soon(ballot.vote(Vote::Yes)).await.unwrap_err();
    assert_eq!(error.client_error().unwrap().kind(), ErrorKind::NoAuth);
    assert_eq!(error.outcome(), Outcome::Unknown);
}

#[tokio::test(start_paused = true)]
async fn wait_for_a_decision_fails_when_the_transaction_is_deleted() {
    let race = Race::start().await;
    let _proposal = propose(&race.other, ID).await;
    let voted = vote(&race.client, "stock", Vote::Yes).await;
    let mut waiting = pin!(voted.decision_within(Duration::MAX));
    assert_waits(&mut waiting).await;

    race.other.delete_all(TRANSACTION).await.unwrap();
    assert_eq!(soon(waiting).await.unwrap_err().kind(), RecipeErrorKind::Lost);
}

/// A decision expects the node's first version, so it would be retried for ever.
#[tokio::test(start_paused = true)]
async fn abort_fails_if_another_application_has_written_to_the_transaction() {
    let race = Race::start().await;
    let proposal = propose(&race.client, ID).await;
    let (data, _) = race.other.get_data(TRANSACTION).await.unwrap();
    race.other.set_data(TRANSACTION, &data, Version::ANY).await.unwrap();

    assert_eq!(soon(proposal.abort()).await.unwrap_err().kind(), RecipeErrorKind::Foreign);
}

#[tokio::test(start_paused = true)]
async fn recovery_finds_nothing_if_the_transaction_is_deleted_meanwhile() {
    let race = Race::start().await;
    let _proposal = propose(&race.other, ID).await;
    let orders = orders(&race.client);
    let mut recovering = pin!(orders.recover(ID));
    race.pause_after(OpCode::GetData, &mut recovering).await;

    race.other.delete_all(TRANSACTION).await.unwrap();
    assert!(soon(recovering).await.unwrap().is_none());
}

#[tokio::test(start_paused = true)]
async fn list_of_transactions_fails_if_the_session_ends_before_they_are_read() {
    let race = Race::start().await;
    let _proposal = propose(&race.other, ID).await;
    let orders = orders(&race.client);
    let mut listing = pin!(orders.transactions());
    race.pause_after(OpCode::GetChildren, &mut listing).await;

    race.server.expire(race.client.session_id()).await;
    assert!(soon(listing).await.unwrap_err().is_session_over());
}

/// The parent has more changes than its list shows, so any known id may have been used again.
#[tokio::test(start_paused = true)]
async fn ballot_is_not_repeated_after_another_transaction_has_come_and_gone() {
    let race = Race::start().await;
    let _open = propose(&race.other, "open").await;
    let mut ballots = orders(&race.client).ballots("stock");
    assert_eq!(next(&mut ballots).await.id(), "open");

    let _unseen = propose(&race.other, ID).await;
    race.other.delete_all(TRANSACTION).await.unwrap();
    assert_waits(&mut ballots.next()).await;
}

#[tokio::test(start_paused = true)]
async fn transaction_with_a_damaged_vote_is_skipped_with_a_warning() {
    let race = Race::start().await;
    let _damaged = propose(&race.other, ID).await;
    let _intact = propose(&race.other, "intact").await;
    let node = race.child(TRANSACTION, "stock").await;
    race.other.set_data(&node, "perhaps", Version::ANY).await.unwrap();

    let (capture, _recording) = Capture::start();
    assert_eq!(ballot(&race.client, "stock").await.id(), "intact");
    assert_eq!(orders(&race.client).transactions().await.unwrap().len(), 1);
    assert_eq!(capture.text().matches("neither a yes nor a no vote").count(), 2);
}

/// The transaction still exists, because the other participant has not finished it.
#[tokio::test(start_paused = true)]
async fn restarted_participant_gets_no_ballot_that_it_has_applied() {
    let race = Race::start().await;
    let _proposal = propose(&race.other, ID).await;
    apply(&vote(&race.other, "stock", Vote::No).await).await;
    assert_waits(&mut orders(&race.client).ballots("stock").next()).await;
}

#[test]
fn retention_begins_with_the_decision() {
    Simulation::new(1).without_sockets().cluster(ClusterSpec::new(1)).run(|world| async move {
        let client = world.connect().await.unwrap();
        let orders = orders(&client).with_retention(RETENTION);
        let mut ballots = orders.ballots("stock");
        drop(orders.propose(ID, ["stock"], "").await.unwrap());
        let slow = next(&mut ballots).await;

        // A new transaction makes the participant check the retention of the others.
        sleep(2 * RETENTION).await; // virtual: the clock is paused
        let _later = propose(&client, "later").await;
        assert_eq!(next(&mut ballots).await.id(), "later");

        apply(&slow.vote(Vote::Yes).await.unwrap()).await;
        let recovered = orders.recover(ID).await.unwrap().expect("the decision is kept");
        assert!(recovered.outcome().await.unwrap().is_committed());
    });
}

#[test]
fn refused_deletion_after_the_retention_is_logged() {
    Simulation::new(1).without_sockets().cluster(ClusterSpec::new(1)).run(|world| async move {
        let client = world.connect().await.unwrap();
        let orders = orders(&client).with_retention(RETENTION);
        let mut ballots = orders.ballots("stock");
        drop(orders.propose(ID, ["stock"], "").await.unwrap());
        apply(&next(&mut ballots).await.vote(Vote::Yes).await.unwrap()).await;
        let acl = [Acl::new(Perms::READ | Perms::CREATE, "world", "anyone").unwrap()];
        client.set_acl(PATH, &acl, Version::ANY).await.unwrap();

        sleep(2 * RETENTION).await; // virtual: the clock is paused
        let (capture, _recording) = Capture::start();
        let _later = propose(&client, "later").await;
        assert_eq!(next(&mut ballots).await.id(), "later");
        assert!(capture.text().contains("cannot delete a two-phase-commit transaction"));
    });
}
