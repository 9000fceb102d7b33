//! An ensemble whose leader is killed again and again: `cargo run --release --example failover`.
//!
//! A client writes as fast as it can while leaders are killed. The example prints how long the
//! ensemble takes to start, and how long each failure interrupts the writes. At the end, it checks
//! that every server has all acknowledged writes. `--rounds N` kills N leaders, and `--servers N`
//! starts N servers.

#![expect(clippy::disallowed_methods, reason = "the example measures times")]

use std::collections::BTreeSet;
use std::env;
use std::time::{Duration, Instant};

use znode::{Client, CreateMode, ErrorKind};
use znode_examples::Error;
use znode_testing::TestingCluster;

/// Returns the number behind an option of the command line, or `default` without this option.
fn option(name: &str, default: u64) -> Result<u64, Error> {
    let mut arguments = env::args().skip_while(|argument| argument != name);
    match arguments.next() {
        None => Ok(default),
        Some(_) => {
            let number = arguments.next().and_then(|number| number.parse().ok());
            number.ok_or_else(|| format!("{name} must be followed by a number").into())
        }
    }
}

#[tokio::main(flavor = "current_thread")]
async fn main() -> Result<(), Error> {
    let servers = option("--servers", 3)?;
    let rounds = option("--rounds", 10)?;
    let started = Instant::now();
    let cluster = TestingCluster::start(servers).await?;
    let client = cluster.connect().await?;
    client.create("/writes", "", CreateMode::Persistent).await?;
    println!("{servers} servers: first write acknowledged after {:.1?}", started.elapsed());

    let session = client.session_id();
    let mut acknowledged = BTreeSet::new();
    let mut pauses = Vec::new();
    for round in 1..=rounds {
        let before = Instant::now();
        while before.elapsed() < Duration::from_millis(50) {
            write(&client, &mut acknowledged).await?;
        }

        let leader = cluster.leader().await;
        let killed = Instant::now();
        cluster.kill(leader).await;
        write(&client, &mut acknowledged).await?;
        let pause = killed.elapsed();
        pauses.push(pause);
        println!("leader {leader} killed ({round}): the next write took {pause:.1?}");

        cluster.restart(leader).await?;
        cluster.await_converged().await;
    }

    pauses.sort_unstable();
    let median = pauses[pauses.len() / 2];
    let max = pauses[pauses.len() - 1];
    println!("median {median:.1?}, max {max:.1?}; {} writes acknowledged", acknowledged.len());

    if client.session_id() != session {
        return Err("the session was replaced".into());
    }
    for id in cluster.ids() {
        let held = cluster.server(id).znode_count().await;
        for path in &acknowledged {
            if cluster.server(id).node(path).await.is_none() {
                return Err(format!("server {id} has lost {path}").into());
            }
        }
        println!("server {id} has {held} nodes, including all acknowledged writes");
    }
    Ok(())
}

/// Creates the next node, and repeats the request until the node is known to exist.
async fn write(client: &Client, acknowledged: &mut BTreeSet<String>) -> Result<(), Error> {
    let path = format!("/writes/{:08}", acknowledged.len());
    loop {
        match client.create(&path, "", CreateMode::Persistent).await {
            Ok(_) => break,
            Err(error) if error.kind() == ErrorKind::NodeExists => break,
            Err(error) if error.kind() == ErrorKind::ConnectionLoss => {
                tokio::time::sleep(Duration::from_millis(1)).await;
            }
            Err(error) => return Err(error.into()),
        }
    }
    acknowledged.insert(path);
    Ok(())
}
