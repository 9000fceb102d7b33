//! A typed update keeps the keys that its type does not know, or is refused.

use std::collections::{BTreeMap, BTreeSet};

use serde::de::DeserializeOwned;
use serde::{Deserialize, Serialize};
use znode::{CreateMode, ErrorKind};

use crate::fixture::{Fixture, soon};

#[derive(Serialize, Deserialize, Default, PartialEq, Eq, PartialOrd, Ord)]
struct Count {
    #[serde(alias = "old")]
    n: u128,
}

#[derive(Serialize, Deserialize, Default)]
#[serde(default)]
struct Account {
    #[serde(skip_serializing_if = "Option::is_none")]
    note: Option<String>,
    #[serde(alias = "visits")]
    logins: Count,
}

#[derive(Serialize, Deserialize)]
struct Tagged {
    n: u32,
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    tags: Vec<String>,
}

#[derive(Serialize, Deserialize)]
#[serde(untagged)]
enum OneOrMany {
    Many(Vec<BTreeMap<String, u32>>),
    One { n: u32 },
}

/// Returns the text of a node after an update, or `None` if that was refused.
async fn updated<T: Serialize + DeserializeOwned>(
    stored: &str,
    change: impl FnMut(&mut T),
) -> Option<String> {
    let fixture = Fixture::start().await;
    let client = fixture.connect().await;
    soon(client.create("/a", stored, CreateMode::Persistent)).await.unwrap();
    let result = soon(client.typed::<T>().update("/a", change)).await;

    let (data, _) = soon(client.get_data("/a")).await.unwrap();
    if let Err(error) = result {
        assert_eq!((error.kind(), &data[..]), (ErrorKind::InvalidData, stored.as_bytes()));
        assert!(error.to_string().contains("set_data"), "{error}");
        return None;
    }
    Some(String::from_utf8(data.to_vec()).unwrap())
}

#[tokio::test]
async fn unknown_keys_stay_exactly_and_known_ones_are_written_once() {
    let log_in = |account: &mut Account| account.logins.n += 1;
    for (stored, expected) in [
        (r#"{"logins":{"n":1},"new":[1, 2]}"#, Some(r#"{"logins":{"n":2},"new":[1, 2]}"#)),
        (r#" { "logins": {"new": null, "n": 1} } "#, Some(r#"{"logins":{"n":2,"new":null}}"#)),
        (
            r#"{"\"":0.10000000000000000001}"#,
            Some(r#"{"logins":{"n":1},"\"":0.10000000000000000001}"#),
        ),
        (r#"{"note":null,"visits":{"old":1},"new":0}"#, Some(r#"{"logins":{"n":2},"new":0}"#)),
        (
            r#"{"logins":{"n":18446744073709551616},"x":1}"#,
            Some(r#"{"logins":{"n":18446744073709551617},"x":1}"#),
        ),
        (r#"{"visits":{"n":1,"new":0}}"#, None),
    ] {
        assert_eq!(updated(stored, log_in).await.as_deref(), expected, "{stored}");
    }

    let cleared = updated(r#"{"note":"a","new":0}"#, |it: &mut Account| it.note = None).await;
    assert_eq!(cleared.unwrap(), r#"{"logins":{"n":0},"new":0}"#);
}

#[tokio::test]
async fn unknown_keys_in_an_array_stay_only_if_their_elements_do() {
    const STORED: &str = r#"[{"n":2,"new":0},{"n":1}]"#;
    let appended = updated(STORED, |all: &mut Vec<Count>| all.push(Count::default())).await;
    assert_eq!(appended.unwrap(), r#"[{"n":2,"new":0},{"n":1},{"n":0}]"#);
    assert_eq!(updated(STORED, |_: &mut BTreeSet<Count>| {}).await.unwrap(), STORED);
    assert_eq!(updated(STORED, Vec::<Count>::clear).await.unwrap(), "[]");
    assert_eq!(updated(STORED, |all: &mut Vec<Count>| all.reverse()).await, None);
}

#[tokio::test]
async fn unknown_keys_go_with_a_removed_entry_and_refuse_a_moved_one() {
    type Counts = BTreeMap<String, Count>;
    const STORED: &str = r#"{"a":{"n":1,"new":0},"b":{"n":2,"new":3}}"#;
    let removed = updated(STORED, |all: &mut Counts| all.retain(|key, _| key == "b")).await;
    assert_eq!(removed.unwrap(), r#"{"b":{"n":2,"new":3}}"#);

    let moved = updated(STORED, |all: &mut Counts| {
        let count = all.remove("a").unwrap();
        all.insert("c".to_owned(), count);
    });
    assert_eq!(moved.await, None);
}

#[tokio::test]
async fn unknown_keys_of_a_tagged_enum_stay_with_their_variant() {
    #[derive(Serialize, Deserialize)]
    #[serde(tag = "type")]
    enum Job {
        Waiting { tries: u32 },
        Done { result: u32 },
        Off,
    }

    const STORED: &str = r#"{"type":"Waiting","tries":1,"new":0}"#;
    let retried = updated(STORED, |job| *job = Job::Waiting { tries: 2 }).await;
    assert_eq!(retried.unwrap(), r#"{"type":"Waiting","tries":2,"new":0}"#);
    assert_eq!(updated(STORED, |job| *job = Job::Done { result: 7 }).await, None);
    assert_eq!(updated(STORED, |job| *job = Job::Off).await, None);
}

#[tokio::test]
async fn object_with_unknown_keys_is_not_moved() {
    type Pair = BTreeMap<u8, Option<Count>>;
    let swap = |pair: &mut Pair| {
        let (first, second) = (pair.remove(&1).unwrap(), pair.remove(&2).unwrap());
        pair.extend([(1, second), (2, first)]);
    };
    for stored in [r#"{"1":{"n":1,"new":0},"2":{"n":2}}"#, r#"{"1":{"n":1,"new":0},"2":null}"#] {
        assert_eq!(updated(stored, swap).await, None, "{stored}");
    }

    let finish = |lists: &mut BTreeMap<u8, Vec<Count>>| {
        let count = lists.get_mut(&1).unwrap().pop().unwrap();
        lists.insert(2, vec![Count { n: count.n + 1 }]);
    };
    assert_eq!(updated(r#"{"1":[{"n":1,"new":0}]}"#, finish).await, None);
}

#[tokio::test]
async fn optional_fields_and_renamed_maps_refuse_no_update() {
    #[derive(Serialize, Deserialize)]
    struct Job {
        #[serde(alias = "old")]
        sizes: BTreeMap<u32, u32>,
        #[serde(skip_serializing_if = "Option::is_none")]
        owner: Option<u32>,
        #[serde(skip_serializing_if = "Option::is_none")]
        result: Option<u32>,
    }

    let sizes = (0..300).map(|key| format!(r#""{key}":0"#)).collect::<Vec<_>>().join(",");
    let stored = format!(r#"{{"old":{{{sizes}}},"owner":1,"new":0}}"#);
    let done = updated(&stored, |job: &mut Job| job.result = job.owner.take()).await;
    assert_eq!(done.unwrap(), format!(r#"{{"sizes":{{{sizes}}},"result":1,"new":0}}"#));
}

#[tokio::test]
async fn only_keys_that_need_their_own_probe_count_towards_the_limit() {
    let with_long_key = |entry: &str| {
        let entries = (0..1000).map(|key| format!(r#""{key}":{entry},"#)).collect::<String>();
        format!(r#"{{{entries}"{}":{{"n":1}}}}"#, "x".repeat(500_000))
    };
    let change = |_: &mut BTreeMap<String, Count>| {};

    let kept = updated(&with_long_key(r#"{"n":1,"new":0}"#), change).await.unwrap();
    assert_eq!(kept.matches(r#"{"n":1,"new":0}"#).count(), 1000);
    assert!(updated(&with_long_key(r#"{"old":1}"#), change).await.is_none());
}

#[tokio::test]
async fn key_that_one_type_omits_stays_in_another_type_with_the_same_fields() {
    #[derive(Serialize, Deserialize)]
    struct Both {
        a: Vec<Tagged>,
        b: Count,
    }

    let many = |element| [element; 300].join(",");
    for b in [r#"{"n":5,"tags":["new"]}"#, r#"{"n":5,"tags":[]}"#] {
        let stored = format!(r#"{{"a":[{}],"b":{b}}}"#, many(r#"{"n":1,"tags":[]}"#));
        let kept = updated(&stored, |_: &mut Both| {}).await;
        assert_eq!(kept.unwrap(), format!(r#"{{"a":[{}],"b":{b}}}"#, many(r#"{"n":1}"#)));
    }
}

#[tokio::test]
async fn alias_with_many_different_values_refuses_no_update() {
    let stored = (0..1000).map(|n| format!(r#"{{"old":{n}}}"#)).collect::<Vec<_>>().join(",");
    let renamed = updated(&format!("[{stored}]"), |_: &mut Vec<Count>| {}).await;
    assert_eq!(renamed.unwrap(), format!("[{}]", stored.replace("old", "n")));
}

#[tokio::test]
async fn unknown_key_below_an_alias_is_found_although_a_sibling_knows_it() {
    #[derive(Serialize, Deserialize)]
    struct Both {
        #[serde(alias = "old")]
        a: Count,
        b: Tagged,
    }

    let stored = r#"{"old":{"n":1,"tags":["new"]},"b":{"n":1,"tags":["new"]}}"#;
    assert_eq!(updated(stored, |_: &mut Both| {}).await, None);
}

#[tokio::test]
async fn unknown_key_below_an_alias_is_found_although_another_alias_has_the_same_text() {
    #[derive(Serialize, Deserialize)]
    struct Both {
        #[serde(alias = "x")]
        a: Count,
        #[serde(alias = "y")]
        b: Tagged,
    }

    let stored = r#"{"x":{"n":1,"tags":["new"]},"y":{"n":1,"tags":["new"]}}"#;
    assert_eq!(updated(stored, |_: &mut Both| {}).await, None);
}

#[tokio::test]
async fn kept_key_does_not_undo_the_change() {
    #[derive(Deserialize)]
    struct Stored {
        n: Option<u32>,
        legacy: Option<u32>,
    }
    #[derive(Serialize, Deserialize)]
    #[serde(from = "Stored")]
    struct Migrated {
        n: Option<u32>,
    }
    impl From<Stored> for Migrated {
        fn from(stored: Stored) -> Self {
            Self { n: stored.legacy.or(stored.n) }
        }
    }
    #[derive(Serialize, Deserialize)]
    struct Both {
        a: Count,
        b: Migrated,
    }

    let stored = r#"{"a":{"n":1,"legacy":0},"b":{"legacy":5}}"#;
    assert_eq!(updated(stored, |both: &mut Both| both.b.n = Some(6)).await, None);
}

#[tokio::test]
async fn unknown_keys_refuse_a_type_that_writes_their_object_as_an_array() {
    #[derive(Serialize, Deserialize)]
    #[serde(from = "OneOrMany")]
    struct List(Vec<BTreeMap<String, u32>>);
    impl From<OneOrMany> for List {
        fn from(stored: OneOrMany) -> Self {
            match stored {
                OneOrMany::Many(all) => Self(all),
                OneOrMany::One { n } => Self(vec![[("n".to_owned(), n)].into()]),
            }
        }
    }

    let change = |_: &mut BTreeMap<String, List>| {};
    assert_eq!(updated(r#"{"a":{"n":1}}"#, change).await.unwrap(), r#"{"a":[{"n":1}]}"#);
    assert_eq!(updated(r#"{"a":{"n":1,"new":0}}"#, change).await, None);
}

#[tokio::test]
async fn root_with_unknown_keys_is_not_moved() {
    let wrap = |root: &mut _| *root = OneOrMany::Many(vec![[("n".to_owned(), 1)].into()]);
    assert_eq!(updated(r#"{"n":1,"new":0}"#, wrap).await, None);
}

#[tokio::test]
async fn unknown_key_in_a_set_stays_although_another_variant_knows_it() {
    #[derive(Serialize, Deserialize, PartialEq, Eq, PartialOrd, Ord)]
    #[serde(tag = "type")]
    enum Step {
        Call { timeout: u32 },
        Send { port: u32 },
    }

    let stored = r#"[{"type":"Send","port":1,"timeout":9},{"type":"Call","timeout":2}]"#;
    assert_eq!(updated(stored, |_: &mut BTreeSet<Step>| {}).await.unwrap(), stored);
}

#[tokio::test]
async fn large_set_in_another_order_refuses_no_update() {
    #[derive(Serialize, Deserialize, PartialEq, Eq, PartialOrd, Ord)]
    struct Host {
        name: String,
        zone: Option<u8>,
    }

    for zone in [r#", "zone": null"#, ""] {
        let hosts = (0..5000).rev().map(|n| format!(r#"{{"name": "{n:04}"{zone}}}"#));
        let stored = format!("[{}]", hosts.collect::<Vec<_>>().join(","));
        let kept = updated(&stored, |_: &mut BTreeSet<Host>| {}).await.unwrap();
        assert!(kept.starts_with(r#"[{"name":"0000","zone":null},{"name":"0001""#));
    }
}

#[tokio::test]
async fn large_set_with_equal_first_fields_refuses_no_update() {
    #[derive(Serialize, Deserialize, PartialEq, Eq, PartialOrd, Ord)]
    struct Host {
        zone: u8,
        #[serde(skip_serializing_if = "Option::is_none")]
        id: Option<u32>,
        #[serde(skip_serializing_if = "Option::is_none")]
        port: Option<u32>,
    }

    // The set writes the hosts with a port first, so each index gets a host with the other key.
    let hosts = |key| (0..2500).map(move |n| format!(r#"{{"zone":0,"{key}":{n}}}"#));
    let list = |first, second| hosts(first).chain(hosts(second)).collect::<Vec<_>>().join(",");
    let kept = updated(&format!("[{}]", list("id", "port")), |_: &mut BTreeSet<Host>| {}).await;
    assert!(kept == Some(format!("[{}]", list("port", "id"))));
}

#[tokio::test]
async fn flattened_option_refuses_no_update() {
    #[derive(Serialize, Deserialize)]
    struct Host {
        name: String,
        zone: Option<u8>,
        #[serde(flatten)]
        count: Option<Small>,
    }
    #[derive(Serialize, Deserialize)]
    struct Small {
        n: u8,
    }
    #[derive(Serialize, Deserialize)]
    struct Renamed {
        #[serde(alias = "old")]
        host: Host,
    }

    let change = |all: &mut Vec<Host>| all[0].zone = Some(2);
    let kept = updated(r#"[{"name":"z\u00fcrich","n":1}]"#, change).await;
    assert_eq!(kept.unwrap(), r#"[{"name":"zürich","zone":2,"n":1}]"#);

    let kept = updated(r#"{"old":{"name":"a","zone":2,"n":1}}"#, |_: &mut Renamed| {}).await;
    assert_eq!(kept.unwrap(), r#"{"host":{"name":"a","zone":2,"n":1}}"#);
}

#[tokio::test]
async fn update_changes_no_other_floating_point_number() {
    let kept = updated("[0.40218645676711196]", |all: &mut Vec<f64>| all.push(0.5)).await;
    assert_eq!(kept.unwrap(), "[0.40218645676711196,0.5]");
}

#[tokio::test]
async fn deeply_nested_unknown_key_stays() {
    let stored = format!(r#"[{{"n":1,"new":{}{}}}]"#, "[".repeat(100_000), "]".repeat(100_000));
    assert!(updated(&stored, |_: &mut Vec<Count>| {}).await == Some(stored.clone()));
}
