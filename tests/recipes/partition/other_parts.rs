//! Members that differ in their parts or in their `Division` never work beside each other.

use std::collections::BTreeSet;
use std::sync::{Arc, Mutex};
use std::time::Duration;

use futures::StreamExt;
use futures::future::{join_all, try_join_all};
use tokio::sync::oneshot;
use tokio::time::sleep;
use znode::__private::ClientInternals;
use znode::proto::OpCode;
use znode::{Client, ConnectOptions, CreateMode, Supervisor};
use znode_recipes::{Division, Part, Partitioner, RecipeErrorKind, Share, ShareEvent};
use znode_testing::TestingServer;
use znode_tests::support::spawn;

use super::{PARTY, SIGNATURES, TABLES, next, take};
use crate::fixture::{Wire, delete, is_pending, soon};
use crate::race::{Race, assert_waits, until_idle};

const SECOND: Duration = Duration::from_secs(1);

fn numbers(count: usize) -> impl Iterator<Item = String> {
    (0..count).map(|number| number.to_string())
}

fn numbered(client: &Client, count: usize) -> Partitioner {
    Partitioner::new(client, TABLES, numbers(count)).unwrap()
}

/// Returns the message with which `join` fails.
async fn refusal(partitioner: Partitioner) -> String {
    let error = soon(partitioner.join("new")).await.unwrap_err();
    assert_eq!((error.kind(), error.path()), (RecipeErrorKind::Conflict, TABLES));
    error.to_string()
}

#[tokio::test(start_paused = true)]
async fn join_fails_and_names_the_difference() {
    let Race { client, other, server: _server, .. } = Race::start().await;
    let _old = numbered(&other, 3).join("host-1").await.unwrap();
    let (_, party) = other.get_data(PARTY).await.unwrap();

    let renamed = Partitioner::new(&client, TABLES, ["0", "1", "two"]).unwrap();
    for (partitioner, difference) in [
        (numbered(&client, 5), r#"has 3 parts, and this one has 5; it lacks "3", "4""#),
        (numbered(&client, 2), r#"has 3 parts, and this one has 2; this one lacks "2""#),
        (renamed, r#"it lacks "two"; this one lacks "2""#),
        (
            numbered(&client, 3).with_division(Division::Stable),
            "uses Division::RoundRobin, and this one uses Division::Stable",
        ),
    ] {
        let message = refusal(partitioner).await;
        assert!(message.contains(r#""host-1""#) && message.contains(difference), "{message}");
        assert_eq!(other.get_children(SIGNATURES).await.unwrap().len(), 1);
    }
    assert_eq!(other.get_data(PARTY).await.unwrap().1, party, "the members were disturbed");

    // The order of the parts does not matter.
    let reversed = Partitioner::new(&client, TABLES, ["2", "1", "0"]).unwrap();
    let _same = soon(reversed.join("host-2")).await.unwrap();
}

#[tokio::test(start_paused = true)]
async fn long_lists_of_parts_are_compared_and_give_a_short_message() {
    let Race { client, other, server: _server, .. } = Race::start().await;
    for count in [1, 20_000] {
        let idle = numbered(&other, count).with_settling(Duration::MAX);
        let old = idle.join("old").await.unwrap();
        let others = Partitioner::new(&client, TABLES, numbers(20_001).skip(1)).unwrap();
        let message = refusal(others).await;
        assert!(message.contains("20000") && message.len() < 500, "{message}");
        old.leave().await.unwrap();
    }
}

#[tokio::test(start_paused = true)]
async fn members_that_join_at_once_agree_on_one_list() {
    let server = TestingServer::start().await.unwrap();
    server.delay_replies(Duration::from_millis(5));
    for size in [2, 3, 20] {
        let join = async |nth: usize| {
            let count = 8 + nth % 2;
            let joined = numbered(&server.connect().await.unwrap(), count).join("id").await;
            joined.ok().map(|share| (count, share))
        };
        let joined: Vec<_> =
            soon(join_all((0..size).map(join))).await.into_iter().flatten().collect();

        let (winner, _) = joined[0];
        assert!(joined.iter().all(|(count, _)| *count == winner));
        assert_eq!(joined.len(), (0..size).filter(|nth| 8 + nth % 2 == winner).count());
        for (_, share) in joined {
            share.leave().await.unwrap();
        }
    }
}

/// The member with other parts has not learnt yet that it is refused.
#[tokio::test(start_paused = true)]
async fn member_behind_an_undecided_one_waits_for_the_decision() {
    for does_first_leave in [false, true] {
        let Race { client, wire, other, server } = Race::start().await;
        let first = numbered(&other, 8).join("first").await.unwrap();
        let (ours, third) = (numbered(&client, 12), numbered(&server.connect().await.unwrap(), 8));
        let mut joining = Box::pin(third.join("third"));

        let meanwhile = wire.before(OpCode::GetChildren, 1, async || {
            assert_waits(&mut joining).await;
            if does_first_leave {
                first.leave().await.unwrap();
                return None;
            }
            Some(first)
        });
        let (second, _first) = tokio::join!(soon(ours.join("second")), soon(meanwhile));

        assert_eq!(second.is_ok(), does_first_leave);
        assert_eq!(soon(joining).await.is_ok(), !does_first_leave);
    }
}

#[tokio::test(start_paused = true)]
async fn member_that_has_left_excludes_other_parts_until_its_work_has_ended() {
    let Race { client, other, server: _server, .. } = Race::start().await;
    let mut old = numbered(&other, 8).join("old").await.unwrap();
    let part = next(&mut old).await;
    old.leave().await.unwrap();
    refusal(numbered(&client, 12)).await;

    drop(part);
    until_idle().await;
    take(&mut numbered(&client, 12).join("new").await.unwrap(), 12).await;
}

/// The process may exit directly after its last call.
#[tokio::test(start_paused = true)]
async fn last_of_leave_and_release_waits_until_the_signature_is_deleted() {
    for is_leave_last in [true, false] {
        let Race { client, wire, other, server: _server } = Race::start().await;
        let mut old = numbered(&client, 2).join("old").await.unwrap();
        let parts = take(&mut old, 2).await;
        let release = try_join_all(parts.into_values().map(Part::release));
        if is_leave_last {
            release.await.unwrap();
            old.leave().await.unwrap();
        } else {
            old.leave().await.unwrap();
            release.await.unwrap();
        }

        wire.stall();
        let _new = soon(numbered(&other, 3).join("new")).await.unwrap();
    }
}

/// Otherwise the session's next `join`, with other parts, could still find the signature.
#[tokio::test(start_paused = true)]
async fn dropped_share_deletes_its_signature_before_the_next_request() {
    let Race { client, server: _server, .. } = Race::start().await;
    let share = numbered(&client, 2).join("old").await.unwrap();
    drop(share);
    assert!(client.get_children(SIGNATURES).await.unwrap().is_empty());
}

#[tokio::test(start_paused = true)]
async fn unpolled_join_with_other_parts_does_not_block_correct_members() {
    let race = Race::start().await;
    let _first = numbered(&race.other, 2).join("first").await.unwrap();
    let odd = numbered(&race.client, 3);
    let mut unpolled = Box::pin(odd.join("odd"));
    let signatures_version = async || race.other.get_data(SIGNATURES).await.unwrap().1.pzxid;
    let before = signatures_version().await;
    while signatures_version().await == before {
        assert!(is_pending(&mut unpolled));
        until_idle().await;
    }

    let _second = soon(numbered(&race.other, 2).join("second")).await.unwrap();
    assert_eq!(soon(unpolled).await.unwrap_err().kind(), RecipeErrorKind::Conflict);
}

#[tokio::test(start_paused = true)]
async fn member_replaces_a_deleted_signature_and_its_parts_keep_the_new_one() {
    let Race { client, other, server: _server, .. } = Race::start().await;
    let mut old = numbered(&client, 2).join("old").await.unwrap();
    let parts = take(&mut old, 2).await;
    for _ in 0..2 {
        let name = other.get_children(SIGNATURES).await.unwrap().remove(0);
        delete(&other, &format!("{SIGNATURES}/{name}")).await.unwrap();
        until_idle().await;
        refusal(numbered(&other, 3)).await;
    }
    assert!(parts.values().all(|part| !part.is_recalled()));

    old.leave().await.unwrap();
    refusal(numbered(&other, 3)).await;
    try_join_all(parts.into_values().map(Part::release)).await.unwrap();
    assert!(other.get_children(SIGNATURES).await.unwrap().is_empty());
}

#[tokio::test(start_paused = true)]
async fn member_whose_signature_was_deleted_ends_if_other_parts_have_taken_over() {
    let Race { client, wire, other, server: _server } = Race::start().await;
    let mut old = numbered(&client, 1).join("old").await.unwrap();
    let part = next(&mut old).await;

    let take_over = wire.before(OpCode::Create2, 1, async || {
        numbered(&other, 3).with_settling(Duration::MAX).join("new").await.unwrap()
    });
    let (_new, deleted) = tokio::join!(soon(take_over), other.delete_all(SIGNATURES));
    deleted.unwrap();

    assert_eq!(soon(old.recv()).await.unwrap().unwrap_err().kind(), RecipeErrorKind::Conflict);
    assert!(part.is_recalled());
}

#[tokio::test(start_paused = true)]
async fn members_without_a_signature_do_not_keep_others_out() {
    let Race { client, other, server: _server, .. } = Race::start().await;
    let _first = numbered(&other, 8).join("first").await.unwrap();
    let kazoo = format!("{PARTY}/{}-kazoo", "0".repeat(32));
    other.create(&kazoo, "kazoo", CreateMode::Ephemeral).await.unwrap();
    other.create(&format!("{SIGNATURES}/notes"), "", CreateMode::Persistent).await.unwrap();
    let _second = soon(numbered(&client, 8).join("second")).await.unwrap();
}

#[tokio::test(start_paused = true)]
async fn supervised_member_stays_out_while_other_parts_have_taken_over() {
    let server = TestingServer::start().await.unwrap();
    let other = server.connect().await.unwrap();
    let wire = Wire::over(server.connector());
    let options = ConnectOptions::new().connector(wire.clone());
    let supervisor = Supervisor::connect(options, &server.connect_string()).await.unwrap();
    let tables = Partitioner::supervised(&supervisor, TABLES, numbers(8)).unwrap();
    let mut old = tables.join("old").await.unwrap();
    let mut events = old.events();

    wire.refuse();
    assert!(server.expire(supervisor.client().session_id()).await);
    let mut new = numbered(&other, 12).join("new").await.unwrap();
    wire.admit();
    for kind in [RecipeErrorKind::Client, RecipeErrorKind::Conflict] {
        let event = soon(events.recv()).await.unwrap();
        assert!(matches!(&event, ShareEvent::Interrupted { error, .. } if error.kind() == kind));
    }
    drop(take(&mut new, 12).await);
    assert!(old.held().is_empty());

    new.leave().await.unwrap();
    assert!(matches!(soon(events.recv()).await, Some(ShareEvent::Resumed { .. })));
    take(&mut old, 8).await;
}

/// The parts on which members work, each with the length of its member's list.
type AtWork = Arc<Mutex<BTreeSet<(usize, String)>>>;

/// Joins as the manual advises for a change of the parts.
async fn join_after_conflicts(partitioner: &Partitioner, id: &str) -> Share {
    loop {
        match partitioner.join(id).await {
            Err(error) if error.kind() == RecipeErrorKind::Conflict => {
                sleep(5 * SECOND).await; // virtual: the clock is paused
            }
            joined => return joined.unwrap(),
        }
    }
}

/// Runs an instance until `stopped`. Its last step on each part outlasts its membership.
async fn instance(client: Client, count: usize, at_work: AtWork, stopped: oneshot::Receiver<()>) {
    let work = async |part: Part| {
        let entry = (count, part.name().to_owned());
        assert!(at_work.lock().unwrap().insert(entry.clone()));
        assert!(at_work.lock().unwrap().iter().all(|(theirs, _)| *theirs == count));
        part.recalled().await;
        sleep(8 * SECOND).await; // virtual: the clock is paused
        at_work.lock().unwrap().remove(&entry);
    };
    let share = join_after_conflicts(&numbered(&client, count), &client.guid()).await;
    share.take_until(stopped).for_each_concurrent(None, |part| work(part.unwrap())).await;
}

#[tokio::test(start_paused = true)]
async fn rolling_deploy_changes_the_parts_if_new_instances_repeat_their_join() {
    for size in [3, 20] {
        let server = TestingServer::start().await.unwrap();
        let at_work = AtWork::default();
        let start = async |count| {
            let (running, stopped) = oneshot::channel::<()>();
            let client = server.connect().await.unwrap();
            (running, spawn(instance(client, count, Arc::clone(&at_work), stopped)))
        };
        let all_are_served = async |count| {
            sleep(20 * SECOND).await; // virtual: the clock is paused
            assert_eq!(
                *at_work.lock().unwrap(),
                numbers(count).map(|part| (count, part)).collect()
            );
        };

        let old = join_all((0..size).map(|_| start(24))).await;
        all_are_served(24).await;

        let mut new = Vec::new();
        for (running, instance) in old {
            new.push(start(36).await);
            all_are_served(24).await;
            drop(running);
            soon(instance).await.unwrap();
        }
        all_are_served(36).await;

        for (running, instance) in new {
            drop(running);
            soon(instance).await.unwrap();
        }
    }
}
