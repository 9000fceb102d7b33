//! Records what clients read and write while servers are killed and stopped, and checks that it is
//! consistent.
//!
//! | file | contents |
//! |---|---|
//! | `record` | clients that record their operations and the replies |
//! | `checker` | checks whether a history is possible |
//! | `bad` | tests of the checker with small histories |

mod bad;
mod checker;
mod record;

use std::time::{Duration, Instant};

use crate::judge::no_mismatch;
use crate::mixed::FIXED;
use crate::processes::{Ensemble, IMPATIENT, Kind, UNSYNCED, turn};
use record::Recorder;
use znode::__private::Random;
use znode_tests::support::{given_seed, scale, scaled};

/// The number of operations between two faults, and the number of faults in a history.
const OPS: u64 = 150;
const FAULTS: u64 = 6;

/// What happens to servers.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum Fault {
    KillLeader,
    KillAny,
    KillAll,
    StopLeader,
    StopAny,
}

impl Fault {
    const KILLS: [Self; 3] = [Self::KillLeader, Self::KillAny, Self::KillAll];
    const ALL: [Self; 5] =
        [Self::KillLeader, Self::KillAny, Self::KillAll, Self::StopLeader, Self::StopAny];

    /// Injects the fault, lets clients continue without the server in some cases, and repairs the
    /// fault.
    async fn inject(self, ensemble: &mut Ensemble, recorder: &mut Recorder, random: &mut Random) {
        let voters = ensemble.members.len();
        let any = 1 + random.below(voters);
        match self {
            Self::KillAll => {
                ensemble.members.iter_mut().for_each(crate::processes::Member::kill);
                ensemble.members.iter_mut().for_each(crate::processes::Member::start);
            }
            Self::KillLeader | Self::KillAny => {
                let leader = ensemble.leader().await;
                let target = if self == Self::KillAny { any } else { leader };
                ensemble.member(target).kill();
                if random.below(2) == 0 {
                    recorder.goes_on(OPS).await;
                }
                ensemble.member(target).start();
            }
            Self::StopLeader | Self::StopAny => {
                let leader = ensemble.leader().await;
                let target = if self == Self::StopAny { any } else { leader };
                ensemble.member(target).signal("-STOP");
                ensemble.leader_except(Some(target)).await;
                recorder.goes_on(OPS).await;
                ensemble.member(target).signal("-CONT");
            }
        }
        recorder.goes_on(OPS).await;
    }
}

/// Records and checks one history after the other, for eight seconds times the scale.
async fn histories(mut ensemble: Ensemble, faults: &[Fault]) {
    let seed = given_seed().unwrap_or(20_261_120);
    let limit = Duration::from_secs(scaled(8));
    println!("ZNODE_TEST_SEED={seed} ZNODE_TEST_SCALE={}", scale());
    let mut random = Random::new(seed);
    #[expect(clippy::disallowed_methods, reason = "the environment sets the real time to run")]
    let began = Instant::now();
    let (mut rounds, mut total) = (0, 0);
    while rounds == 0 || began.elapsed() < limit {
        let mut recorder = Recorder::start(&ensemble, rounds, seed).await;
        for _ in 0..FAULTS {
            let fault = faults[random.below(faults.len())];
            fault.inject(&mut ensemble, &mut recorder, &mut random).await;
        }
        ensemble.all_serve().await;
        let mut ops = recorder.finish(&ensemble).await;
        if ensemble.members[0].kind == Kind::Apache {
            // With Apache's servers, a `sync` through the leader does not wait for anything, not
            // even for writes that clients of followers have already seen. So nothing follows from
            // it.
            ops.retain(|op| !matches!(op.action, checker::Action::Sync));
        }
        if let Err(impossible) = checker::check(&ops) {
            panic!("history {rounds} of seed {seed}: {impossible}");
        }
        no_mismatch(&ensemble).await;
        rounds += 1;
        total += ops.len();
    }
    println!("{rounds} histories, {total} operations, {} faults", rounds * FAULTS);
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn histories_of_our_servers_are_consistent() {
    let _turn = turn().await;
    let ensemble =
        Ensemble::start(&[Kind::Ours; 3], 0, &[IMPATIENT[0], IMPATIENT[1], UNSYNCED]).await;
    histories(ensemble, &Fault::ALL).await;
}

/// Apache's leader is not stopped here, because it serves reads without a proof that it still
/// leads.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "needs Apache ZooKeeper"]
async fn histories_of_apaches_servers_are_consistent() {
    let _turn = turn().await;
    let ensemble =
        Ensemble::start(&[Kind::Apache; 3], 0, &[FIXED, IMPATIENT[0], IMPATIENT[1], UNSYNCED])
            .await;
    histories(ensemble, &Fault::KILLS).await;
}
