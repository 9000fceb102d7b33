//! A guarded write warns if it stores data in a container that its own lock has created.

use std::ops::ControlFlow;
use std::time::Duration;

use tokio::sync::Notify;
use tokio::time::sleep;
use znode::{CreateMode, Op, Parents, Version};
use znode_recipes::{
    GuardedClient, HotStandby, Layout, LeaderSelector, LockError, LockOptions, MultiLock, Mutex,
    PeriodicJob, ReadWriteLock, Semaphore, Upgrade,
};
use znode_testing::{InstanceSpec, ServerVersion, TestingServer};
use znode_tests::catalogue::USES;
use znode_tests::support::{Capture, GUARD};

use crate::fixture::{Fixture, soon};

const ACCOUNT: &str = "/accounts/bob";

fn warnings(log: &Capture) -> Vec<String> {
    let is_warning = |line: &&str| line.starts_with("WARN") && line.contains("in a container");
    log.text().lines().filter(is_warning).map(str::to_owned).collect()
}

async fn deposit(writer: &GuardedClient) {
    soon(writer.set_data(ACCOUNT, "100", Version::ANY)).await.unwrap();
}

/// The ancestors of the deepest lock are created in another way than those of the others.
#[tokio::test]
async fn data_at_or_above_a_new_lock_causes_a_warning_with_both_paths() {
    for lock in [ACCOUNT, "/accounts/bob/lock", "/accounts/bob/locks/of/deposits"] {
        let (log, _capturing) = Capture::start();
        let fixture = Fixture::start().await;
        let (client, wire) = fixture.connect_wired().await;
        let guard = soon(Mutex::new(&client, lock).lock()).await.unwrap();

        let before = wire.requests();
        deposit(&guard.client()).await;
        assert_eq!(wire.requests(), before + 1);

        let [warning] = &warnings(&log)[..] else { panic!("{lock}: {}", log.text()) };
        assert!(warning.contains(&format!("path={ACCOUNT:?} lock={lock:?}")), "{warning}");
        assert!(warning.contains("with its data once it has no children"), "{warning}");
    }
}

#[tokio::test]
async fn each_session_warns_once() {
    let (log, _capturing) = Capture::start();
    let fixture = Fixture::start().await;
    for sessions in 1..=2 {
        let client = fixture.connect().await;
        for name in ["ada", "bob"] {
            let path = format!("/{sessions}/{name}");
            let guard = soon(Mutex::new(&client, &path).lock()).await.unwrap();
            let ops = [Op::set_data(&path, "100", Version::ANY), Op::check("/", Version::ANY)];
            soon(guard.client().with_grace(GUARD).multi(ops)).await.unwrap();
            assert_eq!(warnings(&log).len(), sessions);
        }
    }
}

#[tokio::test(start_paused = true)]
async fn each_kind_of_lock_warns() -> Result<(), LockError> {
    for kind in ["permit", "permits", "try", "downgrade", "upgrade", "multi-lock", "election"] {
        let (log, _capturing) = Capture::start();
        let server = TestingServer::start().await.unwrap();
        let client = server.connect().await.unwrap();
        let semaphore = Semaphore::new(&client, ACCOUNT, 2);
        let lock = ReadWriteLock::new(&client, ACCOUNT);

        match kind {
            "permit" => deposit(&soon(semaphore.acquire()).await?.client()).await,
            "permits" => {
                deposit(&soon(semaphore.acquire_many(2)).await?.into_guards()[1].client()).await;
            }
            "try" => deposit(&soon(semaphore.try_acquire()).await?.unwrap().client()).await,
            "downgrade" => deposit(&soon(lock.write()).await?.downgrade().await?.client()).await,
            "upgrade" => {
                let upgrade = soon(lock.read()).await?.try_upgrade().await?;
                let Upgrade::Done(guard) = upgrade else { panic!("the only reader is refused") };
                deposit(&guard.client()).await;
            }
            "multi-lock" => {
                let both = MultiLock::new().mutex(&Mutex::new(&client, "/a")).write(&lock);
                deposit(&soon(both.lock()).await?.client()?).await;
            }
            _ => {
                let leading = LeaderSelector::new(&client, ACCOUNT).run(|term| async move {
                    deposit(term.client()).await;
                    ControlFlow::Break(())
                });
                soon(leading).await?;
            }
        }
        assert_eq!(warnings(&log).len(), 1, "{kind}");
    }
    Ok(())
}

#[tokio::test]
async fn persistent_node_empty_data_and_a_refused_write_cause_no_warning() {
    let (log, _capturing) = Capture::start();
    let fixture = Fixture::start().await;
    let client = fixture.connect().await;
    soon(client.ensure_path(ACCOUNT, Parents::Persistent)).await.unwrap();

    for lock in [ACCOUNT, "/accounts/bob/lock", "/accounts/bob/a/b/c/d", "/locks/bob"] {
        let guard = soon(Mutex::new(&client, lock).lock()).await.unwrap();
        deposit(&guard.client()).await;
        soon(guard.client().set_data(lock, "", Version::ANY)).await.unwrap();
        soon(guard.client().set_data(lock, "100", 77)).await.unwrap_err();
    }
    assert_eq!(warnings(&log), [""; 0]);
}

#[tokio::test(start_paused = true)]
async fn lock_that_creates_persistent_parents_causes_no_warning() {
    let (log, _capturing) = Capture::start();
    for lock in [ACCOUNT, "/accounts/bob/a/b/c"] {
        let old = InstanceSpec::new().answer_as(ServerVersion::V3_4);
        for (spec, layout) in [(InstanceSpec::new(), Layout::Kazoo), (old, Layout::Curator)] {
            let server = TestingServer::start_with(spec).await.unwrap();
            let client = server.connect().await.unwrap();
            let mutex = Mutex::new(&client, lock).with_options(LockOptions::new().layout(layout));
            deposit(&soon(mutex.lock()).await.unwrap().client()).await;
        }
    }
    assert_eq!(warnings(&log), [""; 0]);
}

#[tokio::test(start_paused = true)]
async fn only_the_ancestors_of_a_standbys_checkpoint_cause_no_warning() {
    let (log, _capturing) = Capture::start();
    let server = TestingServer::start().await.unwrap();
    let client = server.connect().await.unwrap();

    let log = &log;
    let running = HotStandby::new(&client, ACCOUNT).run(|shift| async move {
        shift.save("1").await.unwrap();
        for (path, count) in [("/accounts", 0), (ACCOUNT, 0), ("/accounts/bob/instances", 1)] {
            shift.term().client().set_data(path, "100", Version::ANY).await.unwrap();
            assert_eq!(warnings(log).len(), count, "{path}");
        }
        ControlFlow::Break(())
    });
    soon(running).await.unwrap();
}

#[tokio::test]
async fn ancestors_of_a_jobs_checkpoint_cause_no_warning() {
    let (log, _capturing) = Capture::start();
    let fixture = Fixture::start().await;
    let client = fixture.connect().await;

    let done = &Notify::new();
    let job = PeriodicJob::new(&client, ACCOUNT, |time| time + Duration::from_millis(1), GUARD);
    let running = job.run_until(done.notified(), |_, term| async move {
        deposit(term.client()).await;
        done.notify_one();
        Ok::<_, LockError>(())
    });
    soon(running).await.unwrap();
    assert_eq!(warnings(&log), [""; 0]);
}

#[tokio::test(start_paused = true)]
async fn no_use_of_a_recipe_causes_the_warning() {
    let (log, _capturing) = Capture::start();
    for it in USES {
        let server = TestingServer::start().await.unwrap();
        soon(it.run(&server.connect().await.unwrap(), "/a/b")).await.unwrap();
        assert_eq!(warnings(&log), [""; 0], "{it}");
    }
}

/// The manual advises this repair.
#[tokio::test(start_paused = true)]
async fn data_in_a_container_stays_only_with_a_persistent_child() {
    for has_child in [false, true] {
        let server = TestingServer::start_with(InstanceSpec::new().like_apache()).await.unwrap();
        let client = server.connect().await.unwrap();
        deposit(&soon(Mutex::new(&client, ACCOUNT).lock()).await.unwrap().client()).await;
        if has_child {
            client.create("/accounts/bob/anchor", "", CreateMode::Persistent).await.unwrap();
        }

        sleep(Duration::from_secs(180)).await; // virtual: the clock is paused
        let _guard = soon(Mutex::new(&client, ACCOUNT).lock()).await.unwrap();
        assert_eq!(client.get_data(ACCOUNT).await.unwrap().0, if has_child { "100" } else { "" });
    }
}
