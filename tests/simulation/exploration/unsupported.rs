//! Exploration names what cannot run in virtual time, and blames no fault for it.

use std::process::Command;
use std::thread;

use tokio::net::UdpSocket;
use tokio::sync::oneshot;
use tokio::time::timeout;
use znode::Client;
use znode_testing::{Explored, Simulation, World};

use super::{Checked, SECOND};

fn only_baseline() -> Simulation {
    Simulation::new(1).run_limit(0)
}

#[test]
fn socket_in_a_recovery_is_named_and_no_fault_is_blamed() {
    let report_errors = async |servers: String| {
        let client = Client::connect(&servers).await.unwrap();
        if client.exists("/").await.is_err() {
            let _metrics = UdpSocket::bind("127.0.0.1:0").await;
        }
    };
    let failure = Simulation::new(1).try_explore(async |world| {
        world.program(report_errors).await;
        Ok(())
    });

    let report = failure.unwrap_err().to_string();
    assert!(report.starts_with("the test cannot be explored: the test uses a socket"), "{report}");
    assert!(!report.contains("the fault") && !report.contains("enable_io"), "{report}");
}

#[test]
fn timeout_of_a_test_mentions_threads() {
    let simulation = Simulation::new(1).time_limit(SECOND);
    let failure = simulation.try_explore(|_| std::future::pending()).unwrap_err();
    assert!(failure.said.contains("another thread"), "{failure}");
}

/// Runs a test again in another process, and checks that the harness lets its warning through.
/// Returns `false` in that process. So the warning does not show in the output of this suite.
fn has_warned_in_child(test: &str, warning: &str) -> bool {
    const VARIABLE: &str = "ZNODE_TEST_CHILD";
    if std::env::var_os(VARIABLE).is_some() {
        return false;
    }

    let mut command = Command::new(std::env::current_exe().unwrap());
    let output = command.arg(test).env(VARIABLE, "1").output().unwrap();
    assert!(output.status.success(), "{}", String::from_utf8_lossy(&output.stdout));
    let printed = String::from_utf8(output.stderr).unwrap();
    assert!(printed.contains(&format!("warning: {warning}")), "{printed}");
    true
}

#[test]
fn programs_that_only_connect_pass_with_a_visible_warning() {
    if has_warned_in_child("programs_that_only_connect", "the programs only opened and closed") {
        return;
    }

    let give_up = async |servers: String| {
        let client = Client::connect(&servers).await.ok()?;
        timeout(SECOND, std::future::pending::<()>()).await.ok()?;
        client.exists("/").await.ok()
    };
    let explored = only_baseline().explore(async |world| {
        world.program(give_up).await;
        Ok(())
    });
    assert!(explored.to_string().contains("another thread"), "{explored}");
}

/// Lets a thread reply while the program awaits it.
async fn await_thread(world: World) -> Checked {
    let (sender, reply) = oneshot::channel();
    let (connected, is_connected) = oneshot::channel();
    let program = world.program(async |servers| {
        let client = Client::connect(&servers).await.ok()?;
        connected.send(()).ok()?;
        reply.await.ok()?;
        client.exists("/").await.ok()
    });

    if is_connected.await.is_ok() {
        thread::spawn(move || sender.send(())).join().unwrap().unwrap();
    }
    program.await.flatten().ok_or("the program has failed")?;
    Ok(())
}

#[test]
fn program_that_awaits_a_thread_is_named_in_a_pass_and_in_a_failure() {
    let named = "a program has awaited another thread";
    if has_warned_in_child("program_that_awaits_a_thread", named) {
        return;
    }

    let Explored { warnings, .. } = only_baseline().explore(await_thread);
    assert!(matches!(&warnings[..], [only] if only.contains(named)), "{warnings:?}");

    let report = Simulation::new(1).try_explore(await_thread).unwrap_err().to_string();
    assert!(report.contains(named), "{report}");
}

#[test]
fn virtual_time_waits_for_spawn_blocking() {
    let compute = async |servers: String, world: World| {
        let client = Client::connect(&servers).await.unwrap();
        let before = world.elapsed();
        tokio::task::spawn_blocking(|| (0..100_000_u64).sum::<u64>()).await.unwrap();
        assert_eq!(world.elapsed(), before);
        client.exists("/").await.unwrap();
    };
    let explored = only_baseline().explore(async |world| {
        world.program(|at| compute(at, world.clone())).await;
        Ok(())
    });
    assert!(explored.warnings.is_empty(), "{explored}");
}
