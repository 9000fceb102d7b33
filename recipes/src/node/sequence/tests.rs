//! Tests of the names of sequential nodes, and of their order.

use proptest::collection::btree_set;
use proptest::prelude::*;

use super::*;

const GUID: &str = "6c0ae3f5-0f4c-4bd3-a3d2-7e0c2bf9d5c1";
const CURATOR: &str = "_c_6c0ae3f5-0f4c-4bd3-a3d2-7e0c2bf9d5c1-lock-";
const KAZOO: &str = "0f3a5cdd23f14a94ae1b8b2a52ae3ee0__lock__";
const GO: &str = "_c_6c0ae3f50f4c4bd3a3d27e0c2bf9d5c1-lock-";

fn with_layout(layout: Layout) -> NameOptions {
    NameOptions { layout, prefix: None }
}

fn with_prefix(prefix: &str) -> NameOptions {
    NameOptions { layout: Layout::Curator, prefix: Some(prefix.into()) }
}

/// Returns children with these sequence numbers, named alternately by three client libraries.
fn children(numbers: impl IntoIterator<Item = i32>) -> Vec<String> {
    let clients = [CURATOR, KAZOO, GO].into_iter().cycle();
    clients.zip(numbers).map(|(client, number)| format!("{client}{number:010}")).collect()
}

fn position_of<'a>(
    naming: Naming,
    children: &'a [String],
    ours: &str,
) -> Result<QueuePosition<'a>, Refusal> {
    naming.position_of(children, ours, &NameOptions::default(), |_| {})
}

fn contenders(naming: Naming, children: &[String]) -> Result<Vec<ContenderNode<'_>>, Refusal> {
    naming.contenders(children, &NameOptions::default())
}

fn sequence(name: &str) -> Option<i32> {
    Naming::LOCK.parse_contender(name).map(|contender| contender.sequence.0)
}

#[test]
fn sequence_numbers_of_other_client_libraries_are_parsed() {
    assert_eq!(sequence(&format!("{CURATOR}0000000042")), Some(42));
    assert_eq!(sequence(&format!("{KAZOO}0000000042")), Some(42));
    assert_eq!(sequence(&format!("{GO}2147483647")), Some(i32::MAX));
    assert_eq!(sequence("lock-0000000001"), Some(1));
    assert_eq!(sequence("lock-lock-0000000001"), Some(1));
}

#[test]
fn children_without_lock_names_are_not_contenders() {
    for name in [
        "",
        "lock-",
        "lock-7",
        "lock-000000001",
        "lock--",
        "lock-+1",
        "lock- 1",
        "lock-1a",
        "lock-2147483648",
        "lock-0000000001-",
        "config",
        "0000000001",
        "_c_6c0ae3f5-0f4c-4bd3-a3d2-7e0c2bf9d5c1-__WRIT__0000000001",
        "_c_6c0ae3f5-0f4c-4bd3-a3d2-7e0c2bf9d5c1-latch-0000000001",
        "0f3a5cdd23f14a94ae1b8b2a52ae3ee0__rlock__0000000001",
    ] {
        assert_eq!(sequence(name), None, "{name}");
    }
}

#[test]
fn negative_sequence_numbers_are_refused() {
    let ours = children([5, i32::MIN]);
    for us in &ours {
        let refused = position_of(Naming::LOCK, &ours, us).unwrap_err();
        assert_eq!(refused, Refusal::RolledOver(ours[1].clone()));
    }
    // A server gives the last number again and again, so the order would depend on the GUIDs.
    let ours = children([5, i32::MAX]);
    let refused = position_of(Naming::LOCK, &ours, &ours[0]).unwrap_err();
    assert_eq!(refused, Refusal::RolledOver(ours[1].clone()));
    assert_eq!(sequence("lock--000000001"), Some(-1));
    assert_eq!(sequence("lock--2147483648"), Some(i32::MIN));
}

#[test]
fn contenders_are_ordered_by_number_and_not_by_text() {
    // In text order, kazoo's name comes before Curator's.
    let ours = vec![format!("{KAZOO}0000000010"), format!("{CURATOR}0000000009")];
    assert_eq!(position_of(Naming::LOCK, &ours, &ours[1]), Ok(QueuePosition::Held));
    assert_eq!(position_of(Naming::LOCK, &ours, &ours[0]), Ok(behind(&ours[1], 1)));
}

#[test]
fn contender_without_a_node_has_left_the_queue() {
    let others = children([1, 2]);
    let us = format!("{CURATOR}0000000003");
    assert_eq!(position_of(Naming::LOCK, &others, &us), Ok(QueuePosition::Gone));
}

proptest! {
    #[test]
    fn appended_sequence_numbers_are_parsed(number: i32) {
        for child in children([number; 3]) {
            prop_assert_eq!(sequence(&child), Some(number));
        }
    }

    #[test]
    fn arbitrary_names_cause_no_panic(name: String, number: String) {
        sequence(&name);
        sequence(&format!("lock-{number}"));
        for start in ["", "_c_", "latch-"] {
            let _ = contenders(Naming::LOCK, &[format!("{start}{name}0000000001"), name.clone()]);
        }
    }

    /// The first contender holds the lock.
    #[test]
    fn each_contender_waits_for_its_predecessor(
        (sorted, foreign, shuffled) in child_lists(),
    ) {
        for (index, us) in sorted.iter().enumerate() {
            let expected = match index {
                0 => QueuePosition::Held,
                _ => behind(&sorted[index - 1], index),
            };
            prop_assert_eq!(position_of(Naming::LOCK, &shuffled, us), Ok(expected));
        }
        for name in &foreign {
            prop_assert_eq!(position_of(Naming::LOCK, &shuffled, name), Ok(QueuePosition::Gone));
        }
    }

    #[test]
    fn only_readers_can_hold_the_lock_together(modes: Vec<bool>) {
        let names: Vec<_> = (modes.iter().enumerate())
            .map(|(number, is_writer)| match (is_writer, number % 2) {
                (true, 0) => format!("_c_x-__WRIT__{number:010}"),
                (true, _) => format!("x__lock__{number:010}"),
                (false, 0) => format!("_c_x-__READ__{number:010}"),
                (false, _) => format!("x__rlock__{number:010}"),
            })
            .collect();
        let position = |us: &String| position_of(Naming::READ_WRITE, &names, us).unwrap();
        let holds = |index: &usize| position(&names[*index]) == QueuePosition::Held;
        let holders: Vec<_> = (0..modes.len()).filter(holds).collect();
        let readers = modes.iter().take_while(|is_writer| !**is_writer).count();
        let expected = if readers == 0 { modes.len().min(1) } else { readers };
        prop_assert_eq!(holders, (0..expected).collect::<Vec<_>>());
        for index in expected..modes.len() {
            let writers = |at: &usize| modes[index] || modes[*at];
            let last = (0..index).rfind(writers).unwrap();
            let QueuePosition::Predecessors(behind) = position(&names[index]) else { panic!("must wait") };
            prop_assert_eq!((behind.nearest, behind.position), (&names[last][..], index));
        }
    }

    #[test]
    fn number_of_a_contender_is_read_as_the_standard_library_reads_it(
        text in "-?0{0,3}[0-9]{0,12}|-?214748364[6-9]",
    ) {
        let expected = text.parse().ok().filter(|_| text.len() >= DIGITS).map(Sequence);
        let name = format!("x-lock-{text}");
        prop_assert_eq!(Naming::LOCK.parse_contender(&name).map(|node| node.sequence), expected);
    }
}

fn behind(predecessor: &str, position: usize) -> QueuePosition<'_> {
    QueuePosition::Predecessors(Predecessors { nearest: predecessor, position })
}

#[test]
fn lock_node_names_match_the_chosen_client_library() {
    let name = |naming: Naming, layout, mode| naming.prefix(&with_layout(layout), mode, GUID);
    let (lock, rw) = (Naming::LOCK, Naming::READ_WRITE);
    let hex = "6c0ae3f50f4c4bd3a3d27e0c2bf9d5c1";
    assert_eq!(name(lock, Layout::Curator, Mode::Exclusive), CURATOR);
    assert_eq!(name(lock, Layout::GoZookeeper, Mode::Exclusive), GO);
    assert_eq!(name(rw, Layout::Kazoo, Mode::Shared), format!("{hex}__rlock__"));
    assert_eq!(name(rw, Layout::Curator, Mode::Shared), format!("_c_{GUID}-__READ__"));

    // The GUID of a writer announces that a downgrade keeps it.
    let kazoo = "6c0ae3f50f4c8000a3d27e0c2bf9d5c1__lock__";
    assert_eq!(name(lock, Layout::Kazoo, Mode::Exclusive), kazoo);
    assert_eq!(name(rw, Layout::Kazoo, Mode::Exclusive), kazoo);
    let curator = "_c_6c0ae3f5-0f4c-8000-a3d2-7e0c2bf9d5c1-__WRIT__";
    assert_eq!(name(rw, Layout::Curator, Mode::Exclusive), curator);
}

#[test]
fn nodes_of_another_recipe_cause_an_error() {
    for other in [
        "_c_x-__WRIT__0000000001",
        "_c_x-latch-0000000001",
        "_c_x-lease-0000000001",
        "queue-0000000001",
        "x__rlock__0000000001",
    ] {
        let children = vec![format!("{CURATOR}0000000002"), other.to_owned()];
        let refused = position_of(Naming::LOCK, &children, &children[0]).unwrap_err();
        assert_eq!(refused, Refusal::OtherRecipe(other.to_owned()));
    }
    let both = vec![LEASES.to_owned(), LOCKS.to_owned()];
    assert_eq!(contenders(Naming::LOCK, &both), Err(Refusal::OtherRecipe(LEASES.to_owned())));
    assert_eq!(contenders(Naming::LOCK, &both[..1]), Ok(vec![]));
}

/// Returns whether a new node with these options waits for an older child with this stem.
fn waits_for(naming: Naming, options: &NameOptions, stem: &str) -> Result<bool, Refusal> {
    let ours = naming.prefix(options, Mode::Shared, GUID) + "0000000008";
    let children = [format!("{stem}0000000007"), ours.clone()];
    let position = naming.position_of(&children, &ours, options, |_| {})?;
    assert!([QueuePosition::Held, behind(&children[0], 1)].contains(&position), "{position:?}");
    Ok(position != QueuePosition::Held)
}

#[test]
fn latch_waits_for_the_latches_of_other_rust_clients() {
    let options = NameOptions::default();
    for id in ["host1", "", "7", "a-b", "queue", "my-latch", GUID] {
        let stem = format!("latch-{id}-");
        assert_eq!(waits_for(Naming::LATCH, &options, &stem), Ok(true), "{id}");
        let refusal = Refusal::OtherRecipe(format!("{stem}0000000007"));
        assert_eq!(waits_for(Naming::LOCK, &options, &stem), Err(refusal), "{id}");
    }
}

#[test]
fn shared_lock_is_a_contender_only_if_it_waits_for_our_nodes() {
    let (stem, curator) = (format!("{GUID}_"), NameOptions::default());
    let kazoo = with_layout(Layout::Kazoo);
    assert_eq!(waits_for(Naming::LOCK, &kazoo, &stem), Ok(true));
    assert_eq!(waits_for(Naming::READ_WRITE, &curator, &stem), Ok(true));
    for naming in [Naming::LOCK, Naming::LATCH] {
        let refusal = Refusal::SharedLock(format!("{stem}0000000007"));
        assert_eq!(waits_for(naming, &curator, &stem), Err(refusal));
    }
}

#[test]
fn refusal_of_a_named_lock_names_the_prefix_with_which_the_lock_waits() {
    let protected = |name| (format!("_c_{GUID}-{name}"), name);
    let plain = [("n-".to_owned(), "n-"), ("x-0x1f-".to_owned(), "x-")];
    for (stem, name) in plain.into_iter().chain(["job-", "job1", ""].map(protected)) {
        let child = format!("{stem}0000000007");
        assert!(check_no_contenders(std::slice::from_ref(&child)).is_err(), "{stem}");
        let refusal = Refusal::NamedLock { child: child.into(), name: name.into() };
        for naming in [Naming::LOCK, Naming::READ_WRITE, Naming::LATCH] {
            assert_eq!(waits_for(naming, &NameOptions::default(), &stem), Err(refusal.clone()));
            assert_eq!(waits_for(naming, &with_prefix(name), &stem), Ok(true));
        }
    }
}

#[test]
fn locks_with_and_without_a_name_prefix_wait_for_each_other() {
    let (plain, prefixed) = (NameOptions::default(), with_prefix("n-"));
    let stem = Naming::LOCK.prefix(&prefixed, Mode::Exclusive, GUID);
    assert_eq!(stem, format!("n-{CURATOR}"));
    assert_eq!(waits_for(Naming::LOCK, &plain, &stem), Ok(true));
    assert_eq!(waits_for(Naming::LOCK, &prefixed, CURATOR), Ok(true));
}

#[test]
fn only_sequential_children_are_reported_as_ignored() {
    let ours = format!("{CURATOR}0000000008");
    for (other, is_reported) in [
        ("0000000007", true),
        ("report_0000000007", true),
        ("_c_x-job-0000000007", true),
        ("n-7", false),
        ("n-+000000007", false),
        ("config", false),
    ] {
        let mut ignored = None;
        let report = |child: &str| ignored = Some(child.to_owned());
        let position =
            Naming::LOCK.position_of([other, &ours], &ours, &NameOptions::default(), report);
        assert_eq!(position, Ok(QueuePosition::Held), "{other}");
        assert_eq!(ignored.as_deref(), is_reported.then_some(other));
    }
}

/// Generates three lists: contenders in order, children that are not contenders, and all of
/// them together in random order.
fn child_lists() -> impl Strategy<Value = (Vec<String>, Vec<String>, Vec<String>)> {
    let is_foreign =
        |name: &String| contenders(Naming::LOCK, std::slice::from_ref(name)) == Ok(vec![]);
    let foreign = any::<[String; 3]>()
        .prop_map(move |names| names.into_iter().filter(is_foreign).collect::<Vec<_>>());
    (btree_set(0..i32::MAX, 1..40).prop_map(children), foreign).prop_flat_map(
        |(sorted, foreign)| {
            let all: Vec<_> = sorted.iter().chain(&foreign).cloned().collect();
            (Just(sorted), Just(foreign), Just(all).prop_shuffle())
        },
    )
}
