//! Ensembles of both kinds of servers, in which each server leads once while clients write.

use znode_tests::support::scaled;

use crate::judge::{agree, no_mismatch};
use crate::load::Load;
use crate::processes::{Ensemble, Kind, turn};

/// The members never change, and their configuration has no version.
pub(crate) const FIXED: &str = "reconfigEnabled=false";

/// Returns all combinations of three voting servers in which both kinds occur.
fn mixes() -> Vec<[Kind; 3]> {
    let kind = |number: u32, place: u32| match number >> place & 1 {
        1 => Kind::Ours,
        _ => Kind::Apache,
    };
    (1..=6).map(|number| [0, 1, 2].map(|place| kind(number, place))).collect()
}

/// Makes this server the leader: kills the other two in such an order that, in the end, it has more
/// transactions than the other running server. At least one of the kills hits the leader.
async fn make_lead(ensemble: &mut Ensemble, load: &mut Load, target: usize) {
    let others: Vec<usize> = (1..=3).filter(|number| *number != target).collect();
    let leader = ensemble.leader().await;
    let (first, second) = match leader == others[1] {
        true => (others[1], others[0]),
        false => (others[0], others[1]),
    };
    no_mismatch(ensemble).await;
    ensemble.member(first).kill();
    load.goes_on(30).await;
    ensemble.member(second).kill();
    ensemble.member(first).start();
    load.goes_on(30).await;
    assert_eq!(ensemble.leader().await, target, "a server with fewer transactions leads");
    ensemble.member(second).start();
    ensemble.serves(second).await;
}

async fn mix(voters: [Kind; 3]) {
    println!("{voters:?}");
    // The kind that occurs only once also provides an observer.
    let ours = voters.iter().filter(|kind| **kind == Kind::Ours).count();
    let observer = if ours == 2 { Kind::Apache } else { Kind::Ours };
    let kinds = [&voters[..], &[observer]].concat();
    let mut ensemble = Ensemble::start(&kinds, 1, &[]).await;
    assert_eq!(ensemble.serves(4).await, "observer");
    let mut load = Load::start(ensemble.connect_string(), 4).await;
    load.goes_on(50).await;
    for target in 1..=3 {
        make_lead(&mut ensemble, &mut load, target).await;
        load.leave_ephemeral_nodes().await;
    }
    ensemble.member(4).kill();
    load.goes_on(30).await;
    ensemble.member(4).start();
    ensemble.serves(4).await;
    load.goes_on(30).await;
    println!("  {} writes were acknowledged", load.acknowledged());
    agree(&mut ensemble, load).await;
}

/// The scale says how many of the six combinations are tested.
#[tokio::test]
#[ignore = "needs Apache ZooKeeper"]
async fn our_and_apaches_servers_have_the_same_data_whichever_server_leads() {
    let _turn = turn().await;
    for voters in mixes().into_iter().cycle().skip(2).take(scaled(1)) {
        mix(voters).await;
    }
}

/// Our servers must also work without Apache's.
#[tokio::test]
async fn our_servers_have_the_same_data_whichever_server_leads() {
    let _turn = turn().await;
    mix([Kind::Ours; 3]).await;
}
