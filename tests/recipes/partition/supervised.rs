//! Members that continue to share parts in the next session of their supervisor.

use std::time::Duration;

use futures::StreamExt;
use znode::proto::OpCode;
use znode::{Acl, ConnectOptions, CreateMode, ErrorKind, Parents, Perms, Supervisor, Version};
use znode_recipes::{
    Partitioner, RecipeError, RecipeErrorKind, Share, ShareEvent, ShareEvents, ShareStates,
};

use crate::fixture::{Fixture, expire, is_pending, short, soon, supervise};
use crate::partition::{
    PARTS, PARTY, TABLES, join, names, next, nothing_is_left, take, until, work,
};

fn tables(supervisor: &Supervisor) -> Partitioner {
    let tables = Partitioner::supervised(supervisor, TABLES, PARTS).unwrap();
    tables.with_settling(Duration::ZERO)
}

async fn join_supervised(supervisor: &Supervisor, id: &str) -> Share {
    soon(tables(supervisor).join(id)).await.unwrap()
}

/// Reads an event that reports an interruption.
async fn interrupted(events: &mut ShareEvents) -> RecipeError {
    match soon(events.next()).await.expect("the share has not ended") {
        ShareEvent::Interrupted { error, .. } => error,
        other => panic!("{other:?}"),
    }
}

/// Reads an event that reports the end of an interruption.
async fn resumed(events: &mut ShareEvents) -> u64 {
    match soon(events.next()).await.expect("the share has not ended") {
        ShareEvent::Resumed { generation, .. } => generation,
        other => panic!("{other:?}"),
    }
}

fn refusal(error: &RecipeError) -> Option<ErrorKind> {
    error.client_error().map(znode::Error::kind)
}

/// Waits until there are this many members, and this one has its share.
async fn has_settled(states: &mut ShareStates, members: usize) {
    until(states, |state| state.members.len() == members && state.is_settled()).await;
}

/// The session of the old handles has expired.
#[tokio::test]
async fn parts_are_granted_again_after_their_old_handles_were_dropped() {
    let fixture = Fixture::start().await;
    let (supervisor, wire) = supervise(&fixture, ConnectOptions::new()).await;
    let mut share = join_supervised(&supervisor, "1").await;
    let mut events = share.events();
    let mut lost = take(&mut share, 5).await;
    fixture.end_session(&supervisor.client(), &wire).await;
    assert!(interrupted(&mut events).await.is_session_over());
    for part in lost.values() {
        assert!(soon(part.guard().lost()).await.is_session_over());
        soon(part.recalled()).await;
    }
    assert_eq!(resumed(&mut events).await, 1);
    until(&mut share.states(), |state| state.due == names(PARTS)).await;
    // These parts are assigned to the member again, but its old handles stay recalled.
    assert!(lost.values().all(znode_recipes::Part::is_recalled));
    assert!(share.state().recalled().eq(PARTS));
    assert_eq!(share.held(), names([]));
    assert!(is_pending(&mut share.next()), "a part was granted while it was still in use");
    let old = lost.remove("c").unwrap();
    let token = old.token();
    drop(old);
    let again = next(&mut share).await;
    assert_eq!((again.name(), again.token() > token), ("c", true));
    assert!(!again.is_recalled());
    drop(lost);
    let rest = take(&mut share, 4).await;
    assert_eq!(share.held(), names(PARTS));
    drop((again, rest));
    soon(share.leave()).await.unwrap();
    assert!(soon(events.next()).await.is_none());
    nothing_is_left(&fixture, &fixture.connect().await).await;
}

#[tokio::test]
async fn parts_are_divided_again_when_a_member_has_a_new_session() {
    let fixture = Fixture::start().await;
    let (supervisor, wire) = supervise(&fixture, ConnectOptions::new()).await;
    let other = fixture.connect().await;
    let (ours, theirs) = (join_supervised(&supervisor, "1").await, join(&other, "2").await);
    let [mut of_ours, mut of_theirs] = [&ours, &theirs].map(Share::states);
    let mut events = ours.events();
    // The first member's session ends before the member knows, so others may already have its
    // parts.
    let table = crate::partition::Table::with_expiring(0);
    let workers = [work(ours, 0, &table), work(theirs, 1, &table)];
    for generation in 1..=2 {
        has_settled(&mut of_ours, 2).await;
        has_settled(&mut of_theirs, 2).await;
        fixture.end_session(&supervisor.client(), &wire).await;
        assert!(interrupted(&mut events).await.is_session_over());
        assert_eq!(resumed(&mut events).await, generation);
    }
    has_settled(&mut of_ours, 2).await;
    has_settled(&mut of_theirs, 2).await;
    for worker in workers {
        worker.stop().await;
    }
    nothing_is_left(&fixture, &other).await;
}

/// The refusal is reported only once.
#[tokio::test]
async fn refused_part_is_acquired_when_permission_is_granted() {
    let fixture = Fixture::start().await;
    let (supervisor, wire) = supervise(&fixture, ConnectOptions::new()).await;
    let other = fixture.connect().await;
    let lock = "/tables/locks/c";
    let sealed = [Acl::new(Perms::READ | Perms::ADMIN, "world", "anyone").unwrap()];
    soon(other.ensure_path("/tables/locks", Parents::Persistent)).await.unwrap();
    soon(other.create_with_acl(lock, "", CreateMode::Persistent, &sealed)).await.unwrap();
    let mut share = join_supervised(&supervisor, "1").await;
    let events = share.events();
    let others = take(&mut share, 4).await;
    assert!(!others.contains_key("c"));
    let creates = wire.count(OpCode::Create2);
    wire.until(OpCode::Create2, creates + 2).await;
    soon(other.set_acl(lock, &[Acl::open()], Version::ANY)).await.unwrap();
    assert_eq!(next(&mut share).await.name(), "c");
    assert!(others.values().all(|part| !part.is_recalled()));
    soon(share.leave()).await.unwrap();
    let refused: Vec<_> = soon(events.collect()).await;
    let [ShareEvent::PartRefused { part, error, .. }] = &refused[..] else { panic!("{refused:?}") };
    assert_eq!((&part[..], refusal(error)), ("c", Some(ErrorKind::NoAuth)));
}

/// The member is refused when it joins again in its next session.
#[tokio::test]
async fn refused_member_joins_when_permission_is_granted() {
    let fixture = Fixture::ignoring_stalls().await;
    let (supervisor, wire) = supervise(&fixture, short()).await;
    let other = fixture.connect().await;
    let mut share = join_supervised(&supervisor, "1").await;
    drop(take(&mut share, 5).await);
    let mut events = share.events();
    expire(&supervisor.client(), &wire).await;
    assert!(interrupted(&mut events).await.is_session_over());
    let sealed = [Acl::new(Perms::READ | Perms::ADMIN, "world", "anyone").unwrap()];
    soon(other.set_acl(PARTY, &sealed, Version::ANY)).await.unwrap();
    wire.admit();
    assert_eq!(refusal(&interrupted(&mut events).await), Some(ErrorKind::NoAuth));
    // A listener that is added now also gets the interruption.
    assert_eq!(refusal(&interrupted(&mut share.events()).await), Some(ErrorKind::NoAuth));
    // Joining fails at once, because there is no share yet that could report the error.
    let refused = soon(tables(&supervisor).join("2")).await.unwrap_err();
    assert_eq!(refusal(&refused), Some(ErrorKind::NoAuth));
    soon(other.set_acl(PARTY, &[Acl::open()], Version::ANY)).await.unwrap();
    assert_eq!(resumed(&mut events).await, 1);
    assert_eq!(take(&mut share, 5).await.len(), 5);
}

#[tokio::test]
async fn member_that_has_left_does_not_join_again_in_the_next_session() {
    let fixture = Fixture::ignoring_stalls().await;
    let (supervisor, wire) = supervise(&fixture, short()).await;
    let share = join_supervised(&supervisor, "1").await;
    let mut events = share.events();
    expire(&supervisor.client(), &wire).await;
    assert!(interrupted(&mut events).await.is_session_over());
    assert!(soon(share.leave()).await.unwrap_err().is_session_over());
    assert!(soon(events.next()).await.is_none());
    wire.admit();
    soon(supervisor.next_session(0)).await.unwrap();
    nothing_is_left(&fixture, &fixture.connect().await).await;
}

#[tokio::test]
async fn closing_the_supervisor_ends_the_membership_of_a_partitioner() {
    let fixture = Fixture::start().await;
    let (supervisor, _wire) = supervise(&fixture, ConnectOptions::new()).await;
    let mut share = join_supervised(&supervisor, "1").await;
    let mut events = share.events();
    soon(supervisor.close()).await.unwrap();
    assert!(soon(share.next()).await.unwrap().unwrap_err().is_session_over());
    assert!(soon(share.next()).await.is_none());
    // `Interrupted` would announce that the member joins again.
    assert!(matches!(soon(events.next()).await, Some(ShareEvent::Failed(_))));
    assert!(matches!(soon(share.events().next()).await, Some(ShareEvent::Failed(_))));
    assert!(soon(share.leave()).await.unwrap_err().is_session_over());
}

#[tokio::test]
async fn invalid_parts_and_ids_are_refused_by_a_supervised_partitioner() {
    let fixture = Fixture::start().await;
    let (supervisor, _wire) = supervise(&fixture, ConnectOptions::new()).await;
    let none = Partitioner::supervised(&supervisor, TABLES, [""; 0]).unwrap_err();
    let id = soon(tables(&supervisor).join("a/b")).await.unwrap_err();
    assert_eq!([none, id].map(|error| error.kind()), [RecipeErrorKind::InvalidArgument; 2]);
}
