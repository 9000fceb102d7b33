//! Node names for arbitrary keys.

use std::collections::BTreeSet;

use proptest::prelude::*;
use znode::path::{decode_key, encode_key};
use znode::{CreateMode, Path};

use crate::fixture::{Fixture, soon};

/// Keys and their names. Applications have stored such names, so these pairs must never change.
const NAMES: [(&str, &str); 12] = [
    ("", "%"),
    ("%", "%25"),
    ("%25", "%2525"),
    (".", "%2E"),
    ("..", "%2E%2E"),
    ("azAZ09", "azAZ09"),
    ("jobs-locks", "jobs%2Dlocks"),
    ("_~*+ \0", "%5F%7E%2A%2B%20%00"),
    ("https://example.com/a?b", "https%3A%2F%2Fexample%2Ecom%2Fa%3Fb"),
    ("é", "%C3%A9"),
    ("e\u{301}", "e%CC%81"),
    ("🦀", "%F0%9F%A6%80"),
];

#[test]
fn names_of_keys_are_stable() {
    for (key, name) in NAMES {
        assert_eq!(encode_key(key), name);
        assert_eq!(decode_key(name).unwrap(), key);
    }
}

#[test]
fn name_that_no_key_has_is_refused() {
    let names = ["", "a%", "%%", "%2", "%2e", "%41", "%+A", "%FF", "%C3", "a-b", "/a", "é", "%é"];
    for name in names {
        let error = decode_key(name).unwrap_err();
        assert_eq!(error.path(), name);
        assert!(error.to_string().contains("encode_key"), "{error}");
    }
}

#[tokio::test]
async fn server_lists_the_keys_of_the_nodes_that_were_created() {
    let fixture = Fixture::start().await;
    let client = fixture.connect().await;
    for (key, _) in NAMES {
        let path = format!("/{}", encode_key(key));
        soon(client.create(&path, "", CreateMode::Ephemeral)).await.unwrap();
    }

    let names = soon(client.get_children("/")).await.unwrap();
    let keys: BTreeSet<_> = names.iter().map(|name| decode_key(name).unwrap()).collect();
    assert_eq!(keys, NAMES.map(|(key, _)| key.to_owned()).into());
}

proptest! {
    #[test]
    fn every_key_becomes_one_valid_name_that_decodes_to_it(characters: Vec<char>) {
        let key = String::from_iter(characters);
        let name = encode_key(&key);

        let path = Path::parse(&format!("/{name}")).unwrap();
        prop_assert_eq!(path.components().collect::<Vec<_>>(), [&name]);
        prop_assert_eq!(decode_key(&name), Ok(key));
    }

    /// Only an escape could give a key a second name, and random text rarely has one.
    #[test]
    fn no_key_has_a_second_name(name in "(%[0-7C][0-9A-Fa-f]|[%aZ4é-]){0,3}") {
        match decode_key(&name) {
            Ok(key) => prop_assert_eq!(encode_key(&key), name),
            Err(error) => prop_assert_eq!(error.path(), name),
        }
    }
}
