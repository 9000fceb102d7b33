//! Sends one stream of operations to Apache ZooKeeper and to our server, which must reply alike.
//!
//! | files | contents |
//! |---|---|
//! | `weighted`, `plan` | random choices; actions that only depend on the seed |
//! | `generate`, `requests`, `draw` | draw actions, requests, paths and access control lists |
//! | `pipelines` | draws many requests that are sent without waiting for replies |
//! | `variations` | where the replies of Apache's server to a pipeline depend on timing |
//! | `servers` | starts the servers of both sides, standalone and as ensembles |
//! | `link`, `drive` | send the actions to a server, and record its replies |
//! | `render` | writes replies as text that should be the same for both servers |
//! | `words` | compares replies to four-letter words |
//! | `multi_read` | fixed requests at the limits of `multiRead` |
//! | `shrink` | finds the shortest stream with a difference |
//!
//! `ZNODE_TEST_SEED` is the first seed (1 by default). `ZNODE_TEST_SCALE` multiplies the numbers of
//! seeds and of pipelines. At a scale above 1, each seed also has five times as many actions.
//!
//! Requests with known differences are never sent, or the differences are masked.
//! `testing-server/docs/differences.md` describes them for users. These are left out:
//!
//! - `createSession` (-10) from a client: Apache accepts it, and we refuse it.
//! - `createTTL` (21) with a mode without a time to live, and a time below zero: it ends Apache's
//!   process, and we reply -8.
//! - The version after `i32::MAX` writes, which skips -1 as in later versions of Apache's server.
//!   That many writes would take too long.
//! - The order of children, ephemeral nodes and identities, also of those that replace `auth`, and
//!   of the deletions at the end of a session: Apache guarantees none.
//! - A resume with a wrong password while the session's client is connected: Apache disconnects
//!   that client, and we do not.
//! - `createContainer` with an ephemeral mode: until Apache has written it to the disk, other
//!   requests find an ephemeral node.
//! - Results that depend on timing on Apache's server. `variations` lists them.
//! - Characters beyond the basic plane, in paths of replies: Java's encoding is not UTF-8.
//! - The four-letter word `hash`: the digest of the tree includes the times of the nodes.
//! - The lines of `envi` and `conf` about Java and directories.
//! - Times, and the state of `/` and ZooKeeper's own nodes before the stream.

mod draw;
mod drive;
mod generate;
mod link;
mod multi_read;
mod pipelines;
mod plan;
mod render;
mod requests;
mod servers;
mod shrink;
mod variations;
mod weighted;
mod words;

use servers::Settings;
use shrink::{Pair, root};
use znode_tests::support::{given_seed, scale, scaled, size};

/// The number of pipelines for each seed. They use the same nodes and sessions.
const STREAM_PIPELINES: usize = 25;

/// The role of a server without an ensemble.
const STANDALONE: &str = "standalone";

fn first_seed() -> u64 {
    given_seed().unwrap_or(1)
}

#[tokio::test]
#[ignore = "needs Apache ZooKeeper"]
async fn our_server_returns_the_same_replies_as_apaches_server() {
    let settings = Settings::in_memory();
    let server = settings.our_server().await;
    let apache = settings.apache_server();
    let first = first_seed();
    let seeds: u64 = scaled(3);
    let len = size(1000, 5000);
    let mut pair = Pair::new(apache.address.clone(), server.connect_string());
    // The second half of the streams sets quotas.
    let streams = [false, true]
        .into_iter()
        .flat_map(|quotas| (first..first + seeds).map(move |seed| (quotas, seed)));
    for (quotas, seed) in streams {
        let actions = generate::stream(seed, len, quotas);
        if let Some(difference) = pair.compare(&actions) {
            let shrunk = pair.shrink(&actions, &difference);
            let scale = scale();
            panic!("ZNODE_TEST_SEED={seed} ZNODE_TEST_SCALE={scale}, quotas {quotas}:\n{shrunk}");
        }
        println!("seed {seed}: {len} actions alike");
    }
    println!("{pair}");
}

#[tokio::test]
#[ignore = "needs Apache ZooKeeper"]
async fn standalone_server_answers_pipelines_as_apaches_server_does() {
    let settings = Settings::with_files();
    let server = settings.our_server().await;
    let apache = settings.apache_server();
    compare_pipelines(Pair::new(apache.address.clone(), server.connect_string()), STANDALONE);
    server.stop().await;
}

/// The servers of our cluster reach each other through the runtime, while the test blocks its own
/// thread.
#[tokio::test(flavor = "multi_thread", worker_threads = 1)]
#[ignore = "needs Apache ZooKeeper"]
async fn each_role_of_an_ensemble_answers_pipelines_as_apaches_servers_do() {
    let settings = Settings::with_files();
    let apache = settings.apache_ensemble();
    let cluster = settings.our_ensemble().await;
    for role in ["leader", "follower", "observer"] {
        compare_pipelines(apache.pair(&cluster, role), role);
    }
    for id in cluster.ids() {
        cluster.stop(id).await;
    }
}

fn compare_pipelines(mut pair: Pair, role: &str) {
    let count: usize = scaled(50);
    let starts = (0..count).step_by(STREAM_PIPELINES);
    for (seed, start) in (first_seed()..).zip(starts) {
        let len = STREAM_PIPELINES.min(count - start);
        let actions = pipelines::stream(seed, len, role != STANDALONE);
        if let Some(difference) = pair.compare(&actions) {
            let shrunk = pair.shrink(&actions, &difference);
            panic!("ZNODE_TEST_SEED={seed}, {role}:\n{shrunk}");
        }
    }
    println!("{role}: {count} pipelines alike; {pair}");
}

#[tokio::test]
#[ignore = "needs Apache ZooKeeper"]
async fn replies_to_four_letter_words_have_the_format_of_apaches_server() {
    let settings = Settings::in_memory();
    let server = settings.our_server().await;
    let apache = settings.apache_server();
    let root = root(1);
    let theirs = words::replies(&apache.address, &root);
    let ours = words::replies(&server.connect_string(), &root);
    for (theirs, ours) in theirs.iter().zip(&ours) {
        assert_eq!(theirs, ours, "theirs, ours");
    }
}
