//! Views against a model of the queue: they never grant the lock where a list would not.

use std::assert_matches;

use proptest::collection::vec;
use proptest::prelude::*;

use super::*;
use crate::node::NameOptions;
use crate::node::sequence::{Naming, QueuePosition};

const NAMING: Naming = Naming::READ_WRITE;

#[derive(Debug, Clone, Copy)]
enum Kind {
    Reader,
    OurWriter,
    /// Its downgrade has a new GUID.
    OtherWriter,
}

fn name(kind: Kind, number: usize) -> String {
    let guid = format!("{number:08}-0000-4000-8000-000000000000");
    let prefix = match kind {
        Kind::Reader => NAMING.prefix(&NameOptions::default(), Mode::Shared, &guid),
        Kind::OurWriter => NAMING.prefix(&NameOptions::default(), Mode::Exclusive, &guid),
        Kind::OtherWriter => format!("_c_{guid}-__WRIT__"),
    };
    format!("{prefix}{number:010}")
}

/// Returns a queue that begins with `head`, and is long enough for probes.
fn queue(head: &[Kind]) -> Vec<String> {
    let kinds = head.iter().copied().chain([Kind::OurWriter; 60]);
    kinds.enumerate().map(|(number, kind)| name(kind, number)).collect()
}

fn node(name: &str) -> ContenderNode<'_> {
    NAMING.parse_contender(name).unwrap()
}

fn list(queue: &[String]) -> View {
    View::of_list(queue.iter().map(|name| node(name)).collect())
}

/// Replaces the first node by a reader's, if it is a writer's.
fn downgrade(queue: &mut [String]) {
    match Downgrade::of(&queue[0]) {
        Downgrade::To(reader) => queue[0] = reader,
        Downgrade::ToUnknownName => {
            queue[0] = format!("other-__READ__{}", node(&queue[0]).sequence.digits());
        }
        Downgrade::Impossible => {}
    }
}

/// Looks at `queue` for `own`. Calls `change` before each read of a probe. Returns whether it probed.
fn look(
    view: &mut View,
    own: &str,
    queue: &mut Vec<String>,
    mut change: impl FnMut(&mut Vec<String>),
) -> bool {
    let Some(probe) = view.probe(node(own)) else {
        *view = list(queue);
        return false;
    };
    let read = |name| {
        change(queue);
        queue.contains(name)
    };
    let exists: Vec<_> = probe.names.iter().map(read).collect();
    view.apply_probe(&probe, &exists);
    true
}

fn is_first(view: &View, own: &str) -> bool {
    view.standing(node(own), 0) == Standing::First
}

#[test]
fn probe_grants_the_lock_once_the_nodes_ahead_are_gone() {
    let mut queue = queue(&[Kind::Reader, Kind::OurWriter, Kind::OurWriter]);
    let (mut view, own) = (list(&queue), queue[2].clone());
    queue.remove(1);
    assert!(look(&mut view, &own, &mut queue, |_| {}));
    let holder = &queue[0];
    let behind = Standing::Behind { nearest: holder, first: holder, position: 1 };
    assert_eq!(view.standing(node(&own), 0), behind);

    queue.remove(0);
    assert!(look(&mut view, &own, &mut queue, |_| {}));
    assert!(is_first(&view, &own));
}

#[test]
fn writer_waits_for_the_reader_that_a_downgrade_leaves() {
    for kind in [Kind::OurWriter, Kind::OtherWriter] {
        let mut queue = queue(&[kind, Kind::Reader, Kind::OurWriter]);
        let mut view = list(&queue);
        let (reader, writer) = (queue[1].clone(), queue[2].clone());
        downgrade(&mut queue);
        assert!(look(&mut view, &reader, &mut queue, |_| {}));
        assert!(is_first(&view, &reader));

        queue.remove(1);
        look(&mut view, &writer, &mut queue, |_| {});
        assert!(!is_first(&view, &writer), "{kind:?}");
    }
}

#[test]
fn downgrade_between_two_reads_of_a_probe_is_not_missed() {
    for downgrade_at in 0..4 {
        let mut queue = queue(&[Kind::OurWriter, Kind::OurWriter]);
        let (mut view, own) = (list(&queue), queue[1].clone());
        let mut reads = 0..;
        assert!(look(&mut view, &own, &mut queue, |queue| {
            if reads.next() == Some(downgrade_at) {
                downgrade(queue);
            }
        }));
        assert!(!is_first(&view, &own), "before read {downgrade_at}");
    }
}

#[test]
fn node_that_is_deleted_with_the_holders_during_a_probe_gets_no_lock() {
    for delete_at in 0..3 {
        let mut queue = queue(&[Kind::Reader, Kind::OurWriter]);
        let (mut view, own) = (list(&queue), queue[1].clone());
        let mut reads = 0..;
        assert!(look(&mut view, &own, &mut queue, |queue| {
            if reads.next() == Some(delete_at) {
                queue.drain(..2);
            }
        }));
        assert!(!is_first(&view, &own), "before read {delete_at}");
    }
}

#[test]
fn node_that_the_newest_look_has_not_shown_gets_no_lock() {
    let mut queue = queue(&[Kind::OurWriter; 3]);
    let mut view = list(&queue);
    let deleted: Vec<_> = queue.drain(..3).collect();
    assert!(look(&mut view, &deleted[1], &mut queue, |_| {}));
    assert_eq!(view.standing(node(&deleted[2]), 0), Standing::Unknown);
}

#[test]
fn node_that_is_being_deleted_is_looked_for_and_not_watched() {
    let mut queue = queue(&[]);
    let (mut view, own) = (list(&queue), queue[1].clone());
    view.expect_deletion(&queue[0]);
    assert_eq!(view.standing(node(&own), 0), Standing::Unknown);

    assert!(look(&mut view, &own, &mut queue, |_| {}));
    assert_matches!(view.standing(node(&own), 0), Standing::Behind { position: 1, .. });
}

#[test]
fn twin_of_a_late_create_grants_nothing_to_its_call() {
    let twin = name(Kind::OurWriter, 0);
    let own = twin.replace("__WRIT__0000000000", "__WRIT__0000000001");
    let queue = [twin, own.clone()];
    assert!(!is_first(&list(&queue[..1]), &own));
    assert!(!is_first(&list(&queue), &own));
}

#[test]
fn batch_takes_only_the_next_node_and_only_spare_permits() {
    let queue = queue(&[]);
    let mut view = list(&queue);
    let joins = |view: &View, at: usize, permits| {
        view.standing(node(&queue[at]), permits) == Standing::First
    };
    view.extend_batch(2);
    assert!(joins(&view, 1, 2) && !joins(&view, 1, 3) && !joins(&view, 2, 1));
    view.extend_batch(0);
    assert!(!joins(&view, 2, 1));

    // Another client's node may be between the listed ones and a newer one.
    let mut view = list(&queue[..1]);
    view.extend_batch(2);
    assert!(!joins(&view, 1, 1));
}

proptest! {
    /// Each number is a change before one read: a downgrade, a deletion, or nothing.
    #[test]
    fn view_grants_the_lock_only_if_no_node_ahead_excludes_it(
        head in vec(prop::sample::select(&[Kind::Reader, Kind::OurWriter, Kind::OtherWriter][..]), 8),
        changes in vec(0..8_usize, 200),
    ) {
        let mut queue = queue(&head);
        let mut view = list(&queue);
        let mut changes = changes.into_iter();
        let waiters = queue[1..8].to_vec();
        for own in waiters {
            let mut change = |queue: &mut Vec<String>| match changes.next() {
                Some(0) if queue[0] != own => downgrade(queue),
                Some(at @ 1..=3) if node(&queue[at - 1]) < node(&own) => drop(queue.remove(at - 1)),
                _ => {}
            };
            for _ in 0..3 {
                change(&mut queue);
                look(&mut view, &own, &mut queue, &mut change);
                let position = NAMING.position_of(&queue, &own, &NameOptions::default(), |_| {});
                prop_assert!(!is_first(&view, &own) || position == Ok(QueuePosition::Held));
            }
        }
    }
}
