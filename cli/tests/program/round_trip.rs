//! Random trees are exported and imported, and the copies are compared with the originals.

use std::collections::BTreeMap;

use bytes::Bytes;
use proptest::collection::vec;
use proptest::prelude::*;
use proptest::sample::{Index, select};
use proptest::test_runner::Config;
use znode::__private::{get_nullable_data, is_marked_acl, with_null_data};
use znode::{Acl, Client, CreateMode, Op, Perms, Version, path};
use znode_recipes::SimpleQueue;
use znode_tests::support::scaled;

use crate::fixture::{Fixture, run, soon};

/// The super user of the test's servers, who can export any tree.
const SUPER: &str = "super:secret";

#[derive(Debug, Clone)]
struct Node {
    parent: Index,
    name: String,
    data: Data,
    acl: Vec<Acl>,
    /// For a queue: whether each of its items is kept or deleted.
    items: Vec<bool>,
}

#[derive(Debug, Clone)]
enum Data {
    Null,
    Small(Vec<u8>),
    /// A byte that is repeated.
    Large(u8, usize),
}

fn node() -> impl Strategy<Value = Node> {
    // Few characters, so that names are often valid, need escapes, or look like sequential ones.
    let name = "[a-c !\"\\\\.\u{a0}\u{202e}\u{2028}ü漢-]{1,3}(00000000[0-4][0-9])?";
    let name = name.prop_filter("reserved", |name| !matches!(&name[..], "." | ".."));
    let large = (select(&[b'x', 0xff][..]), 200_000..1_040_000_usize);
    let data = prop_oneof![
        8 => Just(Data::Null),
        8 => vec(any::<u8>(), 0..3).prop_map(Data::Small),
        8 => any::<String>().prop_map(|text| Data::Small(text.into_bytes())),
        1 => large.prop_map(|(byte, len)| Data::Large(byte, len)),
    ];
    let identities = [("world", "anyone"), ("digest", "ann:aGFzaA=="), ("ip", "10.0.0.0/8")];
    let entry = (select(identities.to_vec()), 0..32_u8).prop_map(|((scheme, id), bits)| {
        let all = [Perms::READ, Perms::WRITE, Perms::CREATE, Perms::DELETE, Perms::ADMIN];
        let chosen = all.into_iter().enumerate().filter(|(bit, _)| bits >> bit & 1 == 1);
        Acl::new(chosen.fold(Perms::NONE, |perms, (_, perm)| perms | perm), scheme, id).unwrap()
    });
    let acl = prop_oneof![Just(vec![Acl::open()]), vec(entry, 1..4)];
    // A copy does not get the marks of a container.
    let acl = acl.prop_filter("marked", |acl| !is_marked_acl(acl));
    let items = prop_oneof![2 => Just(Vec::new()), 1 => vec(any::<bool>(), 1..12)];
    (any::<Index>(), name, data, acl, items).prop_map(|(parent, name, data, acl, items)| Node {
        parent,
        name,
        data,
        acl,
        items,
    })
}

async fn super_client(fixture: &Fixture) -> Client {
    let client = fixture.client().await;
    soon(client.add_auth("digest", SUPER)).await.unwrap();
    client.with_default_acl(vec![Acl::open()])
}

/// Creates the nodes, the first one as `/t`. Returns the items of each queue.
async fn create(client: &Client, nodes: &[Node]) -> BTreeMap<String, Vec<Vec<u8>>> {
    let mut paths: Vec<String> = Vec::new();
    let mut queues = BTreeMap::new();
    for node in nodes {
        let path = match paths.is_empty() {
            true => "/t".to_owned(),
            false => path::join(node.parent.get::<String>(&paths), &node.name),
        };
        if paths.contains(&path) {
            continue;
        }
        let create =
            |data: &[u8]| Op::create_with_acl(&path, data, CreateMode::Persistent, &node.acl);
        let create = match &node.data {
            Data::Null => with_null_data(create(b"")),
            Data::Small(data) => create(data),
            Data::Large(byte, len) => create(&vec![*byte; *len]),
        };
        client.multi([create]).await.unwrap();
        for (is_kept, item) in node.items.iter().zip(0_u8..) {
            let (name, mode) = (format!("{path}/qn-"), CreateMode::PersistentSequential);
            let created = client.create(&name, [item], mode).await.unwrap();
            let items: &mut Vec<_> = queues.entry(path.clone()).or_default();
            match is_kept {
                true => items.push(vec![item]),
                false => client.delete(&created.path, Version::ANY).await.unwrap(),
            }
        }
        paths.push(path);
    }
    queues
}

async fn read(client: &Client) -> Vec<(String, Option<Bytes>, Vec<Acl>)> {
    let mut nodes = Vec::new();
    let mut walk = client.walk("/t");
    while let Some(node) = walk.recv().await {
        let path = node.unwrap().path;
        let (data, acl) = (get_nullable_data(client, &path), client.get_acl(&path));
        nodes.push((path, data.await.unwrap().0, acl.await.unwrap().0));
    }
    nodes
}

async fn round_trip(nodes: &[Node], credentials: &str) {
    let (source, target) = (Fixture::start().await, Fixture::start().await);
    let (original, copy) = (super_client(&source).await, super_client(&target).await);
    let queues = soon(create(&original, nodes)).await;
    let znode = async |fixture: &Fixture, arguments: &[&str], credentials: &str, input: &[u8]| {
        let mut command = fixture.program(arguments);
        command.env("ZNODE_AUTH", credentials);
        run(command, input).await.text().to_owned()
    };
    let as_super = format!("digest:{SUPER}");
    let file = znode(&source, &["export", "/t"], &as_super, b"").await;
    znode(&target, &["import", "--all-counters", "/t"], credentials, file.as_bytes()).await;
    assert!(soon(read(&original)).await == soon(read(&copy)).await, "the trees differ");
    znode(&target, &["diff", "/t", "--file", "-"], &as_super, file.as_bytes()).await;
    for (path, mut items) in queues {
        let queue = SimpleQueue::new(&copy, &path);
        items.push(b"new".to_vec());
        soon(queue.put("new")).await.unwrap();
        for item in items {
            assert_eq!(soon(queue.try_take()).await.unwrap(), Some(item), "{path}");
        }
    }
}

/// Each case starts three programs, so it takes far longer than those of other property tests.
fn config() -> Config {
    let cases = scaled(3);
    Config { cases, max_shrink_iters: 50, failure_persistence: None, ..Config::default() }
}

proptest! {
    #![proptest_config(config())]

    #[test]
    fn imported_tree_equals_the_exported_one_and_its_queues_work(
        nodes in vec(node(), 1..16),
        credentials in select(&["", "digest:bob:secret"][..]),
    ) {
        let runtime = tokio::runtime::Builder::new_current_thread().enable_all().build().unwrap();
        runtime.block_on(round_trip(&nodes, credentials));
    }
}
