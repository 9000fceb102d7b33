//! The workloads in which the tasks of several sessions compete for one counter or lock.

use std::time::Duration;

use futures::future::try_join_all;
use tokio::task::JoinSet;
use znode::Client;
use znode_recipes::{Counter, LockErrorKind, Mutex};

use crate::workloads::{Outcome, Round, now};

/// The number of sessions, and the timeout of a request for a lock. `compare/page.md` names both.
pub(crate) const SESSIONS: usize = 5;
const LIMIT: Duration = Duration::from_millis(100);

/// How many operations each session has completed in the last round.
#[derive(Default)]
pub(crate) struct Completed([u32; SESSIONS]);

/// The handle that the tasks of a session share.
#[derive(Clone)]
enum Handle {
    Counter(Counter<i64>),
    Lock(Mutex),
    TimedLock(Mutex),
}

impl Completed {
    /// Runs a round, and returns the operations a second of all sessions. An operation that is under
    /// way at the end is completed, and its time counts.
    pub(crate) async fn measure(&mut self, round: &Round) -> Outcome<f64> {
        let clients = try_join_all((0..SESSIONS).map(|_| Client::connect(&round.address))).await?;

        let began = now();
        let mut tasks = JoinSet::<Outcome<(usize, u32)>>::new();
        let end = began + round.length;
        for (session, client) in clients.iter().enumerate() {
            for handle in vec![Handle::new(client, round)?; round.count] {
                tasks.spawn(async move {
                    let mut done = 0;
                    while now() < end {
                        done += u32::from(handle.operate().await?);
                    }
                    Ok((session, done))
                });
            }
        }

        *self = Self::default();
        while let Some(task) = tasks.join_next().await {
            let (session, done) = task??;
            self.0[session] += done;
        }
        let total = self.0.iter().sum::<u32>();
        let took = began.elapsed();

        if let Handle::Counter(counter) = Handle::new(&clients[0], round)?
            && counter.get().await? != i64::from(total)
        {
            return Err(format!("the counter differs from its {total} additions").into());
        }
        Ok(f64::from(total) / took.as_secs_f64())
    }

    pub(crate) fn of(&self, session: usize) -> Outcome<f64> {
        Ok((*self.0.get(session).ok_or("there is no such session")?).into())
    }
}

impl Handle {
    fn new(client: &Client, round: &Round) -> Outcome<Self> {
        let mutex = Mutex::new(client, &round.path);
        Ok(match round.workload.as_str() {
            "hot-counter" => Self::Counter(Counter::new(client, format!("{}/counter", round.path))),
            "hot-lock" => Self::Lock(mutex),
            "hot-timed-lock" => Self::TimedLock(mutex),
            other => return Err(format!("znode has no workload {other}").into()),
        })
    }

    /// Adds one, or takes and releases the lock. Returns `false` if the request has timed out.
    async fn operate(&self) -> Outcome<bool> {
        match self {
            Self::Counter(counter) => _ = counter.add(1).await?,
            Self::Lock(mutex) => mutex.lock().await?.release().await?,
            Self::TimedLock(mutex) => match mutex.lock_within(LIMIT).await {
                Err(error) if error.kind() == LockErrorKind::Timeout => return Ok(false),
                guard => guard?.release().await?,
            },
        }
        Ok(true)
    }
}
