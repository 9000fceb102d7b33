//! Kills a server with `kill -9` while clients write, and checks that no acknowledged write is
//! lost.

use std::collections::BTreeMap;

use tokio::sync::mpsc;
use tokio::task::JoinSet;
use znode::__private::Random;
use znode::{Client, CreateMode, Version};
use znode_tests::support::{given_seed, scale, scaled};

use crate::{Dir, Server, command};

const WRITERS: u32 = 12;
/// The server is killed after one of this many acknowledgements in each round.
const ACKS_MAX: u64 = 400;

/// An acknowledged write.
enum Ack {
    Created(String),
    Counted(u32, u64),
}

/// Creates a node and increments a counter, again and again, until the server is killed.
async fn write(
    client: Client,
    writer: u32,
    round: u64,
    from: u64,
    acks: mpsc::UnboundedSender<Ack>,
) {
    for step in 1.. {
        let path = format!("/r{round}-w{writer}-{step}");
        if client.create(&path, path.as_bytes(), CreateMode::Persistent).await.is_err() {
            return;
        }
        let _ = acks.send(Ack::Created(path));
        let count = from + step;
        let data = count.to_string();
        let counter = format!("/counter-{writer}");
        if client.set_data(&counter, data.as_bytes(), Version::ANY).await.is_err() {
            return;
        }
        let _ = acks.send(Ack::Counted(writer, count));
    }
}

/// Checks that every acknowledged node exists, and that no counter is behind its last acknowledged
/// value.
async fn check(client: &Client, created: &[String], counted: &BTreeMap<u32, u64>) {
    for path in created {
        let (data, _) = client.get_data(path).await.unwrap_or_else(|error| panic!("lost: {error}"));
        assert_eq!(data, path.as_bytes(), "{path}");
    }
    for (writer, count) in counted {
        let (data, _) = client.get_data(&format!("/counter-{writer}")).await.unwrap();
        let found: u64 = std::str::from_utf8(&data).unwrap().parse().unwrap();
        assert!(found == *count || found == count + 1, "{writer}: {found}, acknowledged {count}");
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn no_acknowledged_write_is_lost_when_the_server_is_killed() {
    let seed = given_seed().unwrap_or(20_261_120);
    let rounds: u64 = scaled(5);
    println!("ZNODE_TEST_SEED={seed} ZNODE_TEST_SCALE={}", scale());
    let mut random = Random::new(seed);
    let dir = Dir::new();
    let purge = "autopurge.purgeInterval=1\nautopurge.snapRetainCount=3\n";
    let config = dir.config(&format!("tickTime=100\nsnapCount=300\n{purge}"));
    let mut counted: BTreeMap<u32, u64> = (0..WRITERS).map(|writer| (writer, 0)).collect();
    let mut total = 0;
    let mut last_round = Vec::new();
    for round in 0..rounds {
        let mut server = Server::start(command().arg(&config));
        let client = Client::connect(&server.connect_string).await.unwrap();
        if round == 0 {
            for writer in 0..WRITERS {
                let path = format!("/counter-{writer}");
                client.create(&path, b"0", CreateMode::Persistent).await.unwrap();
            }
        }
        check(&client, &last_round, &counted).await;
        let (sender, mut acks) = mpsc::unbounded_channel();
        let mut writers = JoinSet::new();
        for writer in 0..WRITERS {
            let client = match writer % 4 {
                0 => Client::connect(&server.connect_string).await.unwrap(),
                _ => client.clone(),
            };
            // The last write may have been executed without being acknowledged.
            let from = counted[&writer] + 1;
            client
                .set_data(&format!("/counter-{writer}"), from.to_string(), Version::ANY)
                .await
                .unwrap();
            counted.insert(writer, from);
            writers.spawn(write(client, writer, round, from, sender.clone()));
        }
        drop(sender);
        let kill_after = 1 + random.below(ACKS_MAX);
        last_round.clear();
        let mut seen = 0;
        while let Some(ack) = acks.recv().await {
            match ack {
                Ack::Created(path) => last_round.push(path),
                Ack::Counted(writer, count) => _ = counted.insert(writer, count),
            }
            seen += 1;
            if seen == kill_after {
                server.kill();
            }
        }
        writers.join_all().await;
        total += seen;
    }
    let server = Server::start(command().arg(&config));
    let client = Client::connect(&server.connect_string).await.unwrap();
    check(&client, &last_round, &counted).await;
    let counters = u64::from(WRITERS);
    assert!(total > rounds * counters, "only {total} writes were acknowledged");
    println!("{rounds} kills, {total} acknowledged writes, none lost");
}
