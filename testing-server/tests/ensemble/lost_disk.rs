//! Servers that lose their disks. With `db.autocreate=false` they do not vote until they have
//! everything again, so no acknowledged write is lost.

use std::time::Duration;

use tokio::time::timeout;
use znode::__private::Random;
use znode_tests::support::{given_seed, scale, scaled};

use crate::judge::agree;
use crate::load::{Load, retry_lost};
use crate::mixed::FIXED;
use crate::processes::{Ensemble, IMPATIENT, Kind, UNSYNCED, soon, turn, until};
use crate::words;

/// Enough time for two of our servers to start and to elect a leader, which they must not do here.
const ELECTION: Duration = Duration::from_secs(1);
/// Enough time for two of Apache's servers to do this.
const ELECTION_OF_APACHES: Duration = Duration::from_secs(4);

/// The number of rounds after which the test starts a new ensemble. The clients create thousands of
/// nodes in each round, and a server without a disk must load all of them within `initLimit`. After
/// 50 rounds, Apache's server can need several times as long.
const ROUNDS_PER_ENSEMBLE: u8 = 5;

fn election(ensemble: &Ensemble) -> Duration {
    match ensemble.members.iter().any(|member| member.kind == Kind::Apache) {
        true => ELECTION_OF_APACHES,
        false => ELECTION,
    }
}

/// One server misses writes, and another one acknowledges them and loses its disk. These two start
/// first.
async fn lose_a_disk(ensemble: &mut Ensemble, load: &mut Load, random: &mut Random) {
    // The previous server without a disk must have all data again.
    for member in &ensemble.members {
        let client = member.connect().await;
        retry_lost(async || client.sync("/").await).await;
        // If the connection is lost here, the session expires later.
        let _ = soon(client.close()).await;
    }
    let mut numbers = vec![1, 2, 3];
    let mut draw = || numbers.swap_remove(random.below(numbers.len()));
    let (behind, lost, knows) = (draw(), draw(), draw());
    ensemble.member(behind).kill();
    load.goes_on(20).await;
    let first = if random.below(2) == 0 { lost } else { knows };
    for number in [first, lost + knows - first] {
        match random.below(2) {
            0 => ensemble.member(number).kill(),
            _ => ensemble.member(number).stop().await,
        }
    }
    ensemble.member(lost).lose_data();

    let first = if random.below(2) == 0 { lost } else { behind };
    for number in [first, lost + behind - first] {
        ensemble.member(number).start();
    }
    // If these two served clients, the third server would drop the writes that only it has.
    let served = timeout(election(ensemble), ensemble.leader()).await;
    println!("  {lost} lost its disk, {behind} was behind; leader of these two: {served:?}");
    ensemble.member(knows).start();
    ensemble.all_serve().await;
    load.goes_on(20).await;
}

/// Faults are derived from `ZNODE_TEST_SEED`.
async fn rounds(kinds: [Kind; 3], rounds: u64) {
    let _turn = turn().await;
    let seed = given_seed().unwrap_or(20_261_219);
    println!("ZNODE_TEST_SEED={seed} ZNODE_TEST_SCALE={} {kinds:?}", scale());
    let mut random = Random::new(seed);
    for done in (0..rounds).step_by(ROUNDS_PER_ENSEMBLE.into()) {
        let rounds = (rounds - done).min(ROUNDS_PER_ENSEMBLE.into());
        rounds_on_one_ensemble(kinds, rounds, &mut random).await;
    }
}

async fn rounds_on_one_ensemble(kinds: [Kind; 3], rounds: u64, random: &mut Random) {
    let lines = ["db.autocreate=false", FIXED, UNSYNCED, IMPATIENT[0], IMPATIENT[1]];
    let mut ensemble = Ensemble::prepare(&kinds, 0, &lines);
    for member in &mut ensemble.members {
        member.initialize();
        member.start();
    }
    ensemble.all_serve().await;
    let mut load = Load::start(ensemble.connect_string(), 2).await;
    load.goes_on(20).await;
    for _ in 0..rounds {
        lose_a_disk(&mut ensemble, &mut load, random).await;
    }
    println!("  {} writes were acknowledged", load.acknowledged());
    agree(&mut ensemble, load).await;
}

#[tokio::test]
async fn no_acknowledged_write_is_lost_when_a_server_loses_its_disk() {
    rounds([Kind::Ours; 3], scaled(3)).await;
}

/// No acknowledged write is lost. Some of the servers are ours, and some are Apache's.
#[tokio::test]
#[ignore = "needs Apache ZooKeeper"]
async fn a_mixed_ensemble_survives_the_loss_of_a_disk() {
    let count = scaled(3);
    rounds([Kind::Ours, Kind::Apache, Kind::Apache], count).await;
    rounds([Kind::Apache, Kind::Ours, Kind::Ours], count).await;
}

/// With `db.autocreate=false`, servers without data wait for one that has data.
async fn uninitialized_servers_accept_no_clients(kind: Kind) {
    let _turn = turn().await;
    let mut ensemble = Ensemble::prepare(&[kind; 3], 0, &["db.autocreate=false", FIXED]);
    ensemble.member(1).start();
    ensemble.member(2).start();
    // On a busy machine, Java needs longer to start than an election takes.
    for member in &ensemble.members[..2] {
        until(async || member.data().exists().then_some(())).await;
    }
    let served = timeout(election(&ensemble), ensemble.leader()).await;
    assert!(served.is_err(), "{kind:?}: {served:?} leads without data");
    for number in [1, 2] {
        assert!(words::mode(&ensemble.member(number).address).await.is_none());
        ensemble.member(number).kill();
        // Apache's server has written epoch -1 to a file, and would refuse to load it.
        ensemble.member(number).lose_data();
        ensemble.member(number).initialize();
        ensemble.member(number).start();
    }
    ensemble.serves(1).await;
    ensemble.serves(2).await;
}

#[tokio::test]
async fn our_uninitialized_servers_accept_no_clients() {
    uninitialized_servers_accept_no_clients(Kind::Ours).await;
}

#[tokio::test]
#[ignore = "needs Apache ZooKeeper"]
async fn apaches_uninitialized_servers_accept_no_clients() {
    uninitialized_servers_accept_no_clients(Kind::Apache).await;
}
