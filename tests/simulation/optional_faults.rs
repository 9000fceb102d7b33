//! The faults that a test has to ask for: paused clients, lost replies, and what operators do.

use std::fs;
use std::path::Path;
use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering::Relaxed};
use std::time::Duration;

use tokio::time::sleep;
use znode::proto::OpCode;
use znode::{Acl, Client, ConnectOptions, CreateMode, Outcome, Parents, Perms, State};
use znode_recipes::PersistentNode;
use znode_testing::{ClusterSpec, Fault, Faults, InstanceSpec, LostReply, Simulation, World};

use crate::{SECOND, failure, simulation};

/// Returns a simulation whose servers send few pings.
fn quiet(seed: u64) -> Simulation {
    simulation(seed).cluster(ClusterSpec::new(3).each(InstanceSpec::new().tick(SECOND)))
}

fn injected(seed: u64, faults: Faults) -> Vec<(Duration, Fault)> {
    quiet(seed).faults(faults).run(|world| async move {
        world.after_faults().await;
        world.cluster().await_converged().await;
        assert_eq!(world.cluster().voters(), [1, 2, 3]);
        world.injected()
    })
}

fn with_all_kinds(faults: Faults) -> Faults {
    let every = 3 * SECOND;
    let faults = faults.with_paused_clients(every).with_lost_replies(every);
    let faults = faults.with_deletions("/", every).with_wiped_servers(every);
    faults.with_restores(every).with_member_changes(every)
}

async fn exists(world: &World, path: &str) -> bool {
    world.cluster().await_converged().await;
    world.cluster().server(1).node(path).await.is_some()
}

async fn create(world: &World, path: &str) -> Client {
    let client = world.connect().await.unwrap();
    client.ensure_path(path, Parents::Persistent).await.unwrap();
    client
}

/// Users keep seeds that have found a bug. The numbers are those of the released revisions.
#[test]
fn random_faults_of_a_seed_never_change() {
    let released =
        [(52, 0x841e_bc2f_39ea_93aa), (53, 0x458f_6770_42d2_9685), (45, 0x1cca_4d03_0c3e_be47)];
    for (seed, expected) in (1..).zip(released) {
        let faults = injected(seed, Faults::random());
        let add = |hash: u64, byte: u8| hash.wrapping_mul(31).wrapping_add(byte.into());
        let hash = format!("{faults:?}").bytes().fold(0, add);
        assert_eq!((faults.len(), hash), expected, "{faults:?}");
    }
}

#[test]
fn optional_faults_leave_the_other_faults_as_they_are_and_are_repaired() {
    let mut kinds = String::new();
    for seed in 1..=3 {
        let all = injected(seed, with_all_kinds(Faults::random()));
        let mut rest = all.iter();
        assert!(injected(seed, Faults::random()).iter().all(|fault| rest.any(|at| at == fault)));
        kinds.push_str(&format!("{all:?}"));
    }
    for kind in ["PauseClient", "LoseReply", "Wipe(", "WipeAll", "Restore", "Leave", "Join"] {
        assert!(kinds.contains(kind), "{kind}");
    }
}

#[test]
fn paused_client_runs_neither_its_own_tasks_nor_those_of_its_recipes() {
    quiet(1).run(|world| async move {
        let steps = Arc::new(AtomicUsize::new(0));
        let (program, counted) = (world.clone(), Arc::clone(&steps));
        world.spawn(async move {
            let client = program.connect().await.unwrap();
            let _node = PersistentNode::ephemeral(&client, "/kept", "").unwrap();
            let counting = program.spawn(async move {
                loop {
                    sleep(SECOND / 10).await; // virtual: the clock is paused
                    counted.fetch_add(1, Relaxed);
                }
            });
            counting.await.unwrap()
        });
        sleep(SECOND).await; // virtual: the clock is paused
        world.apply(Fault::PauseClient(0)).await;
        let before = (steps.load(Relaxed), world.requests(0));
        world.apply(Fault::Delete("/kept".to_owned())).await;
        sleep(5 * SECOND).await; // virtual: the clock is paused
        assert_eq!((steps.load(Relaxed), world.requests(0)), before);
        assert!(!exists(&world, "/kept").await);
        world.apply(Fault::ResumeClient(0)).await;
        sleep(SECOND).await; // virtual: the clock is paused
        assert!(steps.load(Relaxed) > before.0 && exists(&world, "/kept").await);
    });
}

#[test]
fn session_of_a_paused_client_expires() {
    quiet(1).run(|world| async move {
        let options = ConnectOptions::new().session_timeout(2 * SECOND);
        let client = world.connect_with(options).await.unwrap();
        client.create("/alive", "", CreateMode::Ephemeral).await.unwrap();
        world.apply(Fault::PauseClient(0)).await;
        sleep(5 * SECOND).await; // virtual: the clock is paused
        assert!(!exists(&world, "/alive").await);
        world.apply(Fault::MendAll).await;
        client.sync("/").await.unwrap_err();
        assert_eq!(client.state(), State::Expired);
    });
}

#[test]
fn tasks_of_a_paused_client_resume_in_any_order() {
    let is_connection_first = |seed| {
        let plan = [(SECOND, Fault::PauseClient(0)), (3 * SECOND, Fault::ResumeClient(0))];
        quiet(seed).faults(Faults::plan(plan)).run(|world| async move {
            let program = world.clone();
            let task = world.spawn(async move {
                let client = program.connect().await.unwrap();
                sleep(SECOND / 2).await; // virtual: the clock is paused
                program.apply(Fault::SlowLink(0, SECOND / 2)).await;
                let reply = client.exists("/");
                sleep(2 * SECOND).await; // virtual: the clock is paused
                futures::FutureExt::now_or_never(reply).is_some()
            });
            task.await.unwrap()
        })
    };
    let orders: Vec<bool> = (1..=10).map(is_connection_first).collect();
    assert!(orders.contains(&true) && orders.contains(&false), "{orders:?}");
}

#[test]
fn chosen_reply_is_lost_until_everything_is_repaired() {
    quiet(1).run(|world| async move {
        let client = world.connect().await.unwrap();
        for id in 1..=3 {
            world.apply(Fault::LoseReply(id, LostReply::of(OpCode::Create))).await;
        }
        let lost = client.create("/a", "", CreateMode::Persistent).await.unwrap_err();
        assert_eq!(lost.outcome(), Outcome::Unknown);
        assert!(exists(&world, "/a").await);
        world.apply(Fault::MendAll).await;
        client.until_writable().await;
        client.create("/b", "", CreateMode::Persistent).await.unwrap();
    });
}

#[test]
fn operator_deletes_a_subtree_without_permissions() {
    quiet(1).run(|world| async move {
        let client = create(&world, "/a/b/c").await;
        let read_only = [Acl::new(Perms::READ, "world", "anyone").unwrap()];
        client.set_acl("/a/b", &read_only, znode::Version::ANY).await.unwrap();
        world.apply(Fault::Delete("/zookeeper".to_owned())).await;
        world.apply(Fault::DeleteBelow("/a".to_owned(), 2)).await;
        client.sync("/").await.unwrap();
        assert!(exists(&world, "/a").await && !exists(&world, "/a/b").await);
        let deleted: Vec<_> = world.injected().into_iter().map(|(_, fault)| fault).collect();
        assert_eq!(deleted, ["/a/b/c", "/a/b"].map(|path| Fault::Delete(path.to_owned())));
    });
}

#[test]
fn wiped_server_gets_the_data_back_and_the_last_copies_are_not_wiped() {
    quiet(1).run(|world| async move {
        let _client = create(&world, "/kept").await;
        assert!(exists(&world, "/kept").await);
        for fault in [Fault::Kill(1), Fault::Wipe(1), Fault::Wipe(2), Fault::Wipe(3)] {
            world.apply(fault).await;
        }
        assert!(world.cluster().server(1).node("/kept").await.is_none());
        world.apply(Fault::Restart(1)).await;
        assert!(exists(&world, "/kept").await);
    });
}

#[test]
fn restored_ensemble_has_the_data_of_the_backup_and_a_wiped_one_has_none() {
    quiet(1).run(|world| async move {
        create(&world, "/old").await;
        world.apply(Fault::Restore).await;
        assert!(exists(&world, "/old").await, "there is no backup yet");
        world.apply(Fault::Backup).await;
        create(&world, "/new").await;
        world.apply(Fault::Restore).await;
        assert!(exists(&world, "/old").await && !exists(&world, "/new").await);
        world.apply(Fault::WipeAll).await;
        assert!(!exists(&world, "/old").await);
        create(&world, "/newest").await;
    });
}

#[test]
fn server_leaves_and_joins_again() {
    quiet(1).run(|world| async move {
        let _client = create(&world, "/kept").await;
        world.apply(Fault::Leave(1)).await;
        sleep(3 * SECOND).await; // virtual: the clock is paused
        assert_eq!(world.cluster().voters(), [2, 3]);
        world.apply(Fault::Join(1)).await;
        sleep(3 * SECOND).await; // virtual: the clock is paused
        assert_eq!(world.cluster().voters(), [1, 2, 3]);
        assert!(exists(&world, "/kept").await);
    });
}

#[test]
fn server_joins_after_all_members_that_it_knew_have_left() {
    use Fault::{Join, Leave};
    let plan = [Leave(3), Leave(2), Join(3), Leave(1), Join(2), Leave(3), Join(1), Fault::MendAll];
    let faults = injected(1, Faults::plan((1..).map(|second| second * SECOND).zip(plan)));
    assert_eq!(faults.len(), 8);
}

/// The paused leader has not noticed that its follower has lost its data.
#[test]
fn server_leaves_only_after_a_wiped_one_has_its_data_again() {
    use Fault::{Leave, MendAll, Pause, Wipe};
    let plan = [Pause(3), Wipe(1), Leave(3), MendAll];
    let faults = injected(1, Faults::plan((1..).map(|step| 4 * step * SECOND).zip(plan)));
    assert_eq!(faults.len(), 4);
}

#[test]
fn optional_faults_shrink_and_show_in_the_timeline() {
    let plan = [
        Fault::PauseClient(0),
        Fault::ResumeClient(0),
        Fault::Backup,
        Fault::Leave(3),
        Fault::Join(3),
        Fault::Wipe(2),
        Fault::LoseReply(1, LostReply::of(OpCode::Delete).at("/a").after(1)),
        Fault::DeleteBelow("/a".to_owned(), 7),
        Fault::Restore,
    ];
    let plan = Faults::plan((1..).map(|second| second * SECOND).zip(plan));
    let file = Path::new(env!("CARGO_TARGET_TMPDIR")).join("timelines/optional-faults.html");
    let simulation = quiet(1).faults(plan).timeline(&file);
    let is_restored = |world: World| async move {
        let client = create(&world, "/a/b").await;
        sleep(4 * SECOND).await; // virtual: the clock is paused
        client.close().await.unwrap();
        drop(create(&world, "/later").await);
        world.after_faults().await;
        exists(&world, "/later").await
    };
    assert!(!simulation.run(is_restored));
    let page = fs::read_to_string(&file).unwrap();
    for text in [
        "the program of client 0 is paused",
        "server 3 joins the ensemble",
        "server 2 loses its data",
        "LostReply::of(Delete).at(",
        "an operator deletes /a/b",
        "an operator restores the backup",
    ] {
        assert!(page.contains(text), "{text}");
    }
    let message =
        failure(&simulation, |world| Box::pin(async move { assert!(is_restored(world).await) }));
    let listed: Vec<_> = message.lines().filter_map(|line| line.strip_prefix("  ")).collect();
    assert_eq!(listed, ["3s Backup", "9s Restore"], "{message}");
}
