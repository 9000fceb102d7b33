//! The manual's code. Each file in `snippets/` is one block of a page, which `pages.rs` checks.
//!
//! The functions of a snippet are private, so each module adds one that calls them.

/// In the manual, a printed line stands for the real work. Here it is a statement for the database,
/// which takes time and can fail.
macro_rules! println {
    ($($line:tt)*) => { crate::daily_life::database::execute(format!($($line)*)).await? };
}

macro_rules! eprintln {
    ($($line:tt)*) => { crate::daily_life::database::log_error(format!($($line)*)) };
}

pub(super) type Ended = Result<(), znode_recipes::RecipeError>;

/// Resolves at SIGTERM.
pub(super) type Stop = futures::future::Shared<futures::future::BoxFuture<'static, ()>>;

pub(super) mod lock {
    include!("snippets/deposit.rs");

    pub(crate) async fn run(zk: &Supervisor, customer: &str) -> Result<(), Error> {
        deposit(zk, customer, 1).await
    }
}

pub(super) mod lock_errors {
    include!("snippets/may_have_deposited.rs");

    pub(crate) fn is_safe_to_retry(error: &Error) -> bool {
        !may_have_deposited(error)
    }
}

#[expect(dead_code, reason = "the instances take the place of `main`")]
pub(super) mod leader {
    include!("snippets/lead.rs");

    pub(crate) async fn run(zk: Supervisor, name: String, stop: super::Stop) -> super::Ended {
        run_reports(&zk, &name, stop).await.map_err(|error| {
            let error = error.downcast::<znode_recipes::LockError>().expect("the election's error");
            (*error).into()
        })
    }
}

pub(super) mod job {
    include!("snippets/nightly.rs");

    pub(crate) async fn run(supervisor: Supervisor, stop: super::Stop) -> super::Ended {
        nightly(&supervisor, stop).await
    }

    /// The same job, after an edit of its schedule.
    pub(crate) async fn run_by(
        schedule: impl Fn(SystemTime) -> SystemTime + Send + Sync + 'static,
        supervisor: Supervisor,
        stop: super::Stop,
    ) -> super::Ended {
        let timeout = Duration::from_secs(30 * 60);
        let job = PeriodicJob::supervised(&supervisor, "/jobs/report", schedule, timeout);
        job.run_until(stop, report).await
    }
}

pub(super) mod skipping {
    include!("snippets/skip.rs");

    pub(crate) async fn run_newest(job: znode_recipes::PeriodicJob, length: Duration) {
        let work = |period, term| refresh(period, term, move |time| time + length);
        job.run(work).await.unwrap();
    }

    pub(crate) async fn run_recent(job: znode_recipes::PeriodicJob) {
        job.run(remind).await.unwrap();
    }
}

pub(super) mod time_zone {
    include!("snippets/time_zone.rs");

    pub(crate) fn next(zone: &TimeZone, cron: &croner::Cron, time: SystemTime) -> SystemTime {
        next_in(zone, cron, time)
    }
}

pub(super) mod importer {
    include!("snippets/import.rs");

    pub(crate) async fn run(supervisor: znode::Supervisor, batch: u64) -> super::Ended {
        Ok(import(&supervisor, batch).await?)
    }
}

pub(super) mod service {
    include!("snippets/serve.rs");

    pub(crate) async fn run(supervisor: Supervisor, id: String, stop: super::Stop) -> super::Ended {
        serve(supervisor, &id, stop).await
    }
}

pub(super) mod shards {
    include!("snippets/shards.rs");
    include!("snippets/shards_work.rs");
    include!("snippets/shards_routes.rs");

    pub(crate) async fn serve_all(
        zk: Supervisor,
        address: String,
        stop: super::Stop,
    ) -> super::Ended {
        run(&zk, &address, stop).await
    }

    /// Returns the shard of each key, and its route.
    pub(crate) async fn look_up(zk: &Supervisor, keys: &[String]) -> Vec<(u32, Option<String>)> {
        let table = routes(zk).await.unwrap();
        keys.iter().map(|key| (shard_of(key), route(&table, key))).collect()
    }
}

pub(super) mod mail_queue {
    include!("snippets/mails.rs");

    pub(crate) fn open(supervisor: &znode::Supervisor) -> Queue {
        mails(supervisor)
    }
}

pub(super) mod worker {
    include!("snippets/work.rs");

    pub(crate) async fn run(mails: Queue, stop: super::Stop) -> super::Ended {
        work(&mails, stop).await;
        Ok(())
    }
}

pub(super) mod booking {
    include!("snippets/book.rs");

    pub(crate) async fn run(client: &znode::Client, orders: &Queue) -> super::Ended {
        let total = Counter::new(client, "/counters/booked");
        book(orders, &total, &Queue::new(client, "/queues/parcels")).await
    }
}

pub(super) mod rollout {
    include!("snippets/roll_out.rs");

    pub(crate) async fn run(client: &znode::Client) -> super::Ended {
        roll_out(client).await
    }
}

pub(super) mod limits {
    include!("snippets/add_worker.rs");

    pub(crate) async fn run(client: &znode::Client) -> super::Ended {
        Ok(add_worker(client).await?)
    }
}
