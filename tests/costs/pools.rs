//! Many instances of a `ColdStandby`, and a lone one.

use std::future::{pending, ready};
use std::ops::ControlFlow;

use tokio::sync::mpsc;
use znode::{Client, Parents};
use znode_recipes::ColdStandby;
use znode_tests::support::spawn;

use crate::PATH;
use crate::meter::{Meter, settle, simulate};

async fn add_jobs(meter: &Meter, count: u32) {
    for nth in 0..count {
        meter.other.ensure_path(&format!("{PATH}/{nth:06}"), Parents::Persistent).await.unwrap();
    }
}

fn notifications(clients: &[Client]) -> u64 {
    clients.iter().map(|client| client.stats().events).sum()
}

#[test]
fn pool_that_starts_together_does_not_race_for_each_job_or_hear_of_checkpoints() {
    const SIZE: u32 = 50;

    simulate(async |meter| {
        add_jobs(meter, SIZE).await;
        let clients = meter.clients(SIZE).await;
        let (shift_sender, mut shifts) = mpsc::unbounded_channel();
        let mut running = Vec::new();
        let start = async {
            for client in &clients {
                let shift_sender = shift_sender.clone();
                spawn(ColdStandby::new(client, PATH).run(move |shift| {
                    shift_sender.send(shift).unwrap();
                    pending::<ControlFlow<()>>()
                }));
            }
            for _ in 0..SIZE {
                running.push(shifts.recv().await.unwrap());
            }
        };
        let cost = meter.measure(start).await;
        println!("the start of {SIZE} instances: {cost:?}");
        assert!(cost.requests <= 35 * u64::from(SIZE), "{cost:?}");

        settle().await;
        let before = notifications(&clients);
        for shift in &running {
            shift.save("x").await.unwrap();
        }
        settle().await;
        assert_eq!(notifications(&clients), before);
        cost
    });
}

#[test]
fn lone_instance_needs_no_watch_between_its_shifts() {
    const SHIFTS: u64 = 20;

    simulate(async |meter| {
        add_jobs(meter, 3).await;
        let standby = ColdStandby::new(&meter.client().await, PATH);
        let mut shifts = 0;
        let run = standby.run(|_| {
            shifts += 1;
            ready(if shifts == SHIFTS { ControlFlow::Break(()) } else { ControlFlow::Continue(()) })
        });

        let cost = meter.measure(async { (run.await.unwrap(), settle().await) }).await;
        println!("{SHIFTS} shifts of a lone instance: {cost:?}");
        assert!(cost.requests <= 2 + 9 * SHIFTS, "{cost:?}");
        cost
    });
}
