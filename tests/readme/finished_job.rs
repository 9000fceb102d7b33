//! The example of `ColdStandby`, which removes each finished job.

use std::{ops::ControlFlow, time::Duration};

use tokio::time::sleep;
use znode::{Op, Supervisor, Version};
use znode_recipes::{ColdStandby, LockError, Shift};

async fn run_jobs<F: Future<Output = std::io::Result<()>>>(
    zk: &Supervisor,
    work: &impl Fn(Shift) -> F,
) -> Result<(), LockError> {
    let run_job = |shift: Shift| async move {
        if let Err(error) = work(shift.clone()).await {
            eprintln!("{} will continue from its checkpoint: {error}", shift.path());
            sleep(Duration::from_secs(5)).await;
            return ControlFlow::Continue(());
        }
        while let Err(error) = remove_job(zk, &shift).await {
            eprintln!("cannot remove {} yet: {error}", shift.path());
            sleep(Duration::from_secs(1)).await;
        }
        ControlFlow::Continue(())
    };
    ColdStandby::supervised(zk, "/exports").run(run_job).await
}

async fn remove_job(zk: &Supervisor, shift: &Shift) -> Result<(), LockError> {
    let job = shift.path();
    let mut deletions = Vec::new();
    for parent in [&format!("{job}/instances"), job] {
        for child in zk.client().get_children(parent).await? {
            deletions.push(Op::delete(format!("{parent}/{child}"), Version::ANY));
        }
    }
    deletions.push(Op::delete(job, Version::ANY));
    shift.term().client().multi(deletions).await?;
    Ok(())
}

mod tests {
    use std::cell::{Cell, RefCell};
    use std::collections::BTreeSet;

    use futures::future::try_join_all;
    use znode::{Client, ConnectOptions, Parents};
    use znode_testing::{Fault, Simulation, World};

    use super::*;

    /// Creates jobs, and runs instances until all jobs are removed. `work` also gets the number of
    /// its instance's client.
    async fn run_pool(
        world: &World,
        job_count: usize,
        instance_count: usize,
        work: impl AsyncFn(usize, Shift) -> std::io::Result<()>,
    ) {
        let servers = world.cluster().connect_string();
        let work = &work;
        let instances = try_join_all((0..instance_count).map(|client| {
            let options = world.linked(ConnectOptions::new().for_service());
            let zk = Supervisor::start(options, &servers).unwrap();
            async move { run_jobs(&zk, &|shift| work(client, shift)).await }
        }));

        let operator = world.connect().await.unwrap();
        for job in 0..job_count {
            operator.ensure_path(&format!("/exports/{job}"), Parents::Persistent).await.unwrap();
        }
        tokio::select! {
            biased;
            ended = instances => panic!("an instance has ended: {ended:?}"),
            () = until_all_are_removed(&operator) => {}
        }
    }

    async fn until_all_are_removed(operator: &Client) {
        let mut lists = operator.watch_children("/exports");
        loop {
            let jobs = lists.next_value().await.unwrap().unwrap();
            if jobs.into_value().unwrap().is_empty() {
                return;
            }
        }
    }

    /// Finishes one job, and then injects the fault that `cut` returns for its instance's client.
    fn assert_job_keeps_checkpoint(simulation: &Simulation, cut: impl Fn(&World, usize) -> Fault) {
        simulation.run(async |world| {
            let is_saved = Cell::new(false);
            let work = async |client, shift: Shift| {
                if shift.checkpoint().is_none() {
                    assert!(!is_saved.get(), "the job starts over");
                    shift.save("all rows").await?;
                    is_saved.set(true);
                    world.apply(cut(&world, client)).await;
                }
                Ok(())
            };
            run_pool(&world, 1, 3, work).await;
            assert!(is_saved.get());
        });
    }

    #[test]
    fn finished_job_keeps_its_checkpoint_if_its_removal_loses_a_request_or_reply() {
        Simulation::seeds(1..=4, |simulation| {
            for step in 1..=6 {
                assert_job_keeps_checkpoint(&simulation, |world, client| {
                    Fault::CutAtRequest(client, world.requests(client) + step)
                });
                assert_job_keeps_checkpoint(&simulation, |world, client| {
                    Fault::CutAtReply(client, world.replies(client) + step)
                });
            }
        });
    }

    #[test]
    fn jobs_without_a_checkpoint_run_once_among_many_contenders() {
        const JOBS: usize = 24;

        Simulation::seeds(1..=4, |simulation| {
            simulation.like_apache().run(async |world| {
                let done = RefCell::new(BTreeSet::new());
                let work = async |_client, shift: Shift| {
                    let is_first = done.borrow_mut().insert(shift.path().to_owned());
                    assert!(is_first, "{} starts over", shift.path());
                    Ok(())
                };
                run_pool(&world, JOBS, 8, work).await;
                assert_eq!(done.borrow().len(), JOBS);
            });
        });
    }
}
