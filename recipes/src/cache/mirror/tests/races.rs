//! Tests single orders of events and replies that the random test seldom or never produces.

use super::*;

/// Returns a pair whose mirror is complete, and has only the node `/r`.
fn with_root() -> Pair {
    let mut pair = Pair::new(Scope::Tree);
    pair.execute("/r", 0);
    pair.settle();
    pair
}

fn event(kind: EventType, path: &str, zxid: Option<Zxid>) -> WatchedEvent {
    WatchedEvent { kind, path: path.to_owned(), zxid }
}

#[test]
fn mirror_becomes_complete_although_its_last_stale_node_is_deleted() {
    let mut pair = with_root();
    pair.cut();
    pair.reconnect();
    pair.execute("/r", 2);
    pair.settle();
    assert_eq!(pair.marks, ["filled", "resynced"]);
}

#[test]
fn deletion_of_an_earlier_node_keeps_the_copy_of_its_successor() {
    let mut pair = with_root();
    pair.execute("/r", 2);
    let deletion = event(EventType::NodeDeleted, "/r", Some(Zxid(pair.server.zxid)));
    pair.execute("/r", 0);
    pair.settle();

    pair.mirror.handle_event(&deletion, &mut Vec::new());
    assert!(pair.mirror.get("/r").is_some());
}

/// A restored `exists` watch reports the creation of a node of any age.
#[test]
fn mirror_is_not_complete_before_it_has_read_a_listed_child_that_an_event_has_announced() {
    let mut mirror = with_root().mirror;
    let mut out = Vec::new();
    mirror.invalidate();
    mirror.reread_stale();
    let job = mirror.next_job().unwrap();
    mirror.handle_event(&event(EventType::NodeCreated, "/r/a", None), &mut out);

    let stat = mirror.get("/r").unwrap().stat;
    let outcome = ReadOutcome::Node { stat, data: None, children: Some(vec!["a".to_owned()]) };
    mirror.handle_read(&job, outcome, SessionAtRequest::default(), &mut out);
    assert_eq!(mirror.complete_on(), None);
}

/// After a restored backup, a zxid can belong to another write.
#[test]
fn other_data_with_the_same_metadata_is_reported_as_a_change() {
    let mut mirror = with_root().mirror;
    let node = mirror.get("/r").unwrap();
    let mut out = Vec::new();
    mirror.update(&node.path, node.stat, Some(Box::from(*b"restored")), &mut out);
    assert!(matches!(out[..], [CacheChange::Changed { .. }]), "{out:?}");
}

#[test]
fn write_during_a_read_does_not_cancel_a_requested_list_of_children() {
    let mut slot = Slot { read_state: ReadState::InFlight, ..Slot::default() };
    slot.schedule_read(true, Zxid::ZERO);
    slot.schedule_read(false, Zxid::ZERO);
    assert!(slot.finish_read().unwrap().with_children);
}

#[test]
fn mirror_becomes_complete_if_stale_children_are_removed_with_their_parent() {
    let mut pair = with_root();
    pair.execute("/r/a", 0);
    pair.settle();
    let mut mirror = pair.mirror;
    let mut out = Vec::new();

    // An event causes a read of the parent before the stale nodes are read again.
    mirror.invalidate();
    mirror.handle_event(&event(EventType::NodeDeleted, "/r", None), &mut out);
    let job = mirror.next_job().unwrap();
    mirror.handle_read(&job, ReadOutcome::Missing, SessionAtRequest::default(), &mut out);
    assert!(matches!(out.last(), Some(CacheChange::Resynced)), "{out:?}");
}

#[test]
fn reply_without_data_for_a_removed_copy_causes_another_read() {
    let mut mirror = with_root().mirror;
    mirror.update(&Arc::from("/r/a"), Stat::default(), None, &mut Vec::new());
    assert_eq!(mirror.get("/r/a"), None);
    assert_eq!(&*mirror.next_job().unwrap().path, "/r/a");
}
