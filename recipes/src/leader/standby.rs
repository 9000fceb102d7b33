//! Jobs with checkpoints: if the instance that runs a job crashes, another instance continues from
//! the newest checkpoint.

use std::future::Future;
use std::ops::ControlFlow;
use std::sync::Arc;

use bytes::Bytes;
use znode::__private::with_container_mode;
use znode::{Client, ErrorKind, Stat, Supervisor, Zxid};

use super::participant::{self, Participant};
use super::saves::Saves;
use super::selector::{LeaderSelector, Term, run_term};
use crate::error::LockError;
use crate::guard::lock_order;
use crate::guard::{Guard, LockOptions};
use crate::lock::wait::Wait;
use crate::node::queue_node::QueueNode;
use crate::support::debug::debug_fields;
use crate::support::interruption::Interruption;
use crate::support::retry::none_if_no_node;

/// The name of the child of a job's node below which the instances wait in a queue.
const INSTANCES: &str = "instances";
/// The name of the child of a job's node that contains the newest checkpoint.
const CHECKPOINT: &str = "checkpoint";

/// A job that one instance of an application runs, while other instances wait in a queue. When
/// the running instance stops or crashes, the next one continues from the newest checkpoint.
///
/// The instances wait in a queue at `<path>/instances`, like those of a [`LeaderSelector`]. The
/// checkpoint is the data of `<path>/checkpoint`. Late writes of an earlier instance are refused,
/// so they cannot overwrite a newer checkpoint. It stays after the job is done, so give each input
/// its own path.
///
/// Only the checkpoint is fenced. A successor repeats the work since the last checkpoint, and a
/// former instance can write late. So your database must [refuse repeated and late
/// writes](znode::manual::checkpoints#a-row-can-be-imported-twice).
///
/// ```no_run
/// # async fn insert_unless_present(key: (u64, u64)) {}
/// # async fn example(client: znode::Client) -> Result<(), znode_recipes::LockError> {
/// use std::ops::ControlFlow;
/// use znode_recipes::HotStandby;
///
/// HotStandby::new(&client, "/imports/4711")
///     .run(|shift| async move {
///         let saved = shift.checkpoint().and_then(|saved| saved.try_into().ok());
///         for row in saved.map_or(0, u64::from_be_bytes)..1000 {
///             // The table has a unique index on this key.
///             insert_unless_present((4711, row)).await;
///             if let Err(error) = shift.save((row + 1).to_be_bytes()).await {
///                 eprintln!("cannot save the checkpoint: {error}"); // rows may be repeated
///             }
///         }
///         ControlFlow::Break(())
///     })
///     .await
/// # }
/// ```
///
/// ```no_run
/// # async fn example(client: znode::Client) -> Result<(), znode_recipes::LockError> {
/// use znode_recipes::{HotStandby, LockOptions};
///
/// let strict = LockOptions::new().strict();
/// let import = HotStandby::new(&client, "/jobs/import").with_id("host-1").with_options(strict);
/// println!("{} instances", import.instances().await?.len());
/// println!("the last checkpoint is {:?}", import.checkpoint().await?);
/// # Ok(())
/// # }
/// ```
#[derive(Debug, Clone)]
#[doc(alias = "failover", alias = "active_passive")]
pub struct HotStandby {
    selector: LeaderSelector,
    path: Arc<str>,
}

/// One period in which an instance runs a job. [`HotStandby::run`] passes this value to the work.
///
/// ```
/// use znode_recipes::{LockError, Shift};
///
/// async fn count(shift: Shift) -> Result<(), LockError> {
///     let before = shift.checkpoint().and_then(|saved| saved.first()).copied().unwrap_or(0);
///     shift.save([before.wrapping_add(1)]).await?;
///     // Like the checkpoint, this is written only while this instance runs the job.
///     let result = format!("{} by {}", shift.path(), shift.epoch());
///     shift.term().client().set_data("/jobs/log", result, znode::Version::ANY).await?;
///     Ok(())
/// }
/// # let _ = count;
/// ```
#[derive(Clone)]
pub struct Shift {
    path: Arc<str>,
    term: Term,
    checkpoint: Option<Arc<[u8]>>,
    saves: Arc<Saves>,
}

debug_fields!(Shift: path);

impl Shift {
    /// Returns the path of the job.
    pub fn path(&self) -> &str {
        &self.path
    }

    /// Returns the checkpoint from which this instance should continue: the newest one that existed
    /// when this period began. Returns `None` if the job had no checkpoint.
    pub fn checkpoint(&self) -> Option<&[u8]> {
        self.checkpoint.as_deref()
    }

    /// Returns the fencing token of the instance that runs the job. It is higher than the tokens of
    /// all instances that have run this job before.
    #[doc(alias = "fencing_token")]
    pub fn epoch(&self) -> Zxid {
        self.term.epoch()
    }

    /// Returns this period as a [`Term`], the type that a [`LeaderSelector`] passes to its work.
    /// Writes through the [client](Term::client) of the term take effect only while this instance
    /// runs the job, like those of [`save`](Self::save).
    pub fn term(&self) -> &Term {
        &self.term
    }

    /// Saves a checkpoint, from which the next instance continues. The write takes effect only
    /// while this instance runs the job. Concurrent saves keep the order of their first polls.
    ///
    /// A restart of a server can make the write fail, while this instance keeps the job. Continue
    /// the work then, or save again. A failed save can take effect later, but never replaces a later
    /// save that has succeeded.
    ///
    /// # Errors
    /// - `LockLost` if this instance does not run the job any more, for example because its session
    ///   has ended. Usually the checkpoint was not saved. But if the [outcome](LockError::outcome)
    ///   is `Unknown`, it is possible that it was saved;
    /// - `Client` with the client's own error.
    ///
    /// # Cancel safety
    /// If the future is dropped, a write that was already submitted is still executed. It has no
    /// effect if the previous write was lost, or was another client's; the next save then has.
    pub async fn save(&self, data: impl AsRef<[u8]>) -> Result<(), LockError> {
        self.saves.save(data.as_ref()).await
    }
}

impl HotStandby {
    /// Returns the job at `path`. An invalid path is reported by the first request.
    pub fn new(client: &Client, path: impl Into<String>) -> Self {
        let path: Arc<str> = path.into().into();
        let selector = LeaderSelector::new(client, instances_path(&path));
        Self { selector, path }
    }

    /// Returns the job at `path`, for an instance that joins the queue again in each new session of
    /// a [`Supervisor`]. After a session has ended, [`run`](Self::run) continues in the next one.
    ///
    /// ```no_run
    /// # async fn example(supervisor: znode::Supervisor) -> Result<(), znode_recipes::LockError> {
    /// use std::ops::ControlFlow;
    /// use znode_recipes::HotStandby;
    ///
    /// let import = HotStandby::supervised(&supervisor, "/jobs/import");
    /// import.run(|shift| async move { ControlFlow::Break(println!("{}", shift.epoch())) }).await
    /// # }
    /// ```
    pub fn supervised(supervisor: &Supervisor, path: impl Into<String>) -> Self {
        let path: Arc<str> = path.into().into();
        let selector = LeaderSelector::supervised(supervisor, instances_path(&path));
        Self { selector, path }
    }

    /// Sets the id of this instance, which all instances can see in the list of
    /// [`instances`](Self::instances).
    #[must_use]
    pub fn with_id(mut self, id: impl AsRef<str>) -> Self {
        self.selector = self.selector.with_id(id);
        self
    }

    /// Sets the options of the lock that an instance holds while it runs the job. The option
    /// [data](LockOptions::data) has no effect: the data is always the id of this instance.
    #[must_use]
    pub fn with_options(mut self, options: LockOptions) -> Self {
        self.selector = self.selector.with_options(options);
        self
    }

    /// Calls `work` each time it is this instance's turn to run the job, until the work returns
    /// [`Break`](ControlFlow::Break). This is like [`LeaderSelector::run`], but the work also gets
    /// the newest checkpoint.
    ///
    /// Work that has failed must [pause](znode::manual::deploys#leaders-and-jobs) before it returns
    /// `Continue`, because there is no backoff.
    ///
    /// # Errors
    /// As [`LeaderSelector::run`].
    ///
    /// # Cancel safety
    /// As [`LeaderSelector::run`].
    ///
    /// # Panics
    /// As [`LeaderSelector::run`].
    pub fn run<T, F, W>(
        &self,
        mut work: W,
    ) -> impl Future<Output = Result<T, LockError>> + use<T, F, W>
    where
        F: Future<Output = ControlFlow<T>>,
        W: FnMut(Shift) -> F,
    {
        let job = self.clone();
        async move {
            let mut has_begun = false;
            let begin_work = |shift| {
                has_begun = true;
                work(shift)
            };
            let ended = job.run_shifts(begin_work).await;
            ended.map_err(|error| error.unknown_if(has_begun))
        }
    }

    /// Runs one shift after another, in one session after another, until the work returns `Break`.
    async fn run_shifts<T, F>(&self, mut work: impl FnMut(Shift) -> F) -> Result<T, LockError>
    where
        F: Future<Output = ControlFlow<T>>,
    {
        let election = self.selector.election();
        let mut interruption = Interruption::new(election.sessions());

        loop {
            let guard = election.lead_with_retries(&mut interruption).await?;
            let mut failed_read = None;
            let (work, failure) = (&mut work, &mut failed_read);
            let shift = move |term| async move {
                match self.run_shift(term, work).await {
                    ControlFlow::Break(Ok(value)) => ControlFlow::Break(value),
                    // Not a `Break`, after which a refused release would end the call.
                    ControlFlow::Break(Err(error)) => {
                        *failure = Some(error);
                        ControlFlow::Continue(())
                    }
                    ControlFlow::Continue(()) => ControlFlow::Continue(()),
                }
            };

            let ended = run_term(guard, None, shift).await;
            match (ended, failed_read) {
                (Ok(Some(value)), _) => return Ok(value),
                // The checkpoint cannot be read, so the work has not begun.
                (_, Some(error)) => election.wait_for_retry(&mut interruption, error).await?,
                // The work has returned `Continue`, or the leadership was lost.
                (Ok(None), None) => interruption.reset(),
                // A supervised instance continues in the next session, or after a temporary
                // error.
                (Err(error), None) => interruption.recover_if_busy(error).await?,
            }
        }
    }

    /// Returns the newest checkpoint of the job, if there is one.
    ///
    /// # Errors
    /// As [`run`](Self::run).
    ///
    /// # Cancel safety
    /// The method only reads, so its future can be dropped at any time.
    pub async fn checkpoint(&self) -> Result<Option<Vec<u8>>, LockError> {
        Ok(self.read_checkpoint().await?.map(|(data, _)| data.to_vec()))
    }

    /// Returns all instances: first the one that runs the job, then the others in the order of the
    /// queue.
    ///
    /// # Errors
    /// As [`run`](Self::run).
    ///
    /// # Cancel safety
    /// The method only reads, so its future can be dropped at any time.
    pub async fn instances(&self) -> Result<Vec<Participant>, LockError> {
        participant::all(&self.selector.election().current_queue().await).await
    }

    /// Runs the work under the leadership `term`, with the newest checkpoint. This instance has
    /// seen that the node of the previous instance was deleted. So it also sees every checkpoint
    /// that was saved before that.
    pub(super) async fn run_shift<T, F>(
        &self,
        term: Term,
        work: &mut impl FnMut(Shift) -> F,
    ) -> ControlFlow<Result<T, LockError>>
    where
        F: Future<Output = ControlFlow<T>>,
    {
        let found = match self.read_checkpoint().await {
            Ok(found) => found,
            Err(error) => return ControlFlow::Break(Err(error)),
        };

        let version = found.as_ref().map(|(_, stat)| stat.version);
        let saves = Arc::new(Saves::new(term.client().clone(), self.checkpoint_path(), version));
        let checkpoint = found.map(|(data, _)| Arc::from(&*data));
        let shift = Shift { path: Arc::clone(&self.path), term, checkpoint, saves };
        work(shift).await.map_break(Ok)
    }

    async fn read_checkpoint(&self) -> Result<Option<(Bytes, Stat)>, LockError> {
        let path = self.checkpoint_path();
        let client = self.selector.election().sessions().reader().await.without_deadline();
        let read = client.retry_idempotent(|| client.get_data(&path)).await;
        none_if_no_node(read).map_err(|error| LockError::client(&self.path, error))
    }

    fn checkpoint_path(&self) -> String {
        znode::path::join(&self.path, CHECKPOINT)
    }

    /// Acquires the job if no other instance has it. Returns `None` if another instance has it, or
    /// if it does not exist: a job that another client is deleting must not be created again.
    /// Returns an error if the checkpoint cannot be read.
    pub(super) async fn try_acquire(&self, client: &Client) -> Result<Option<Guard>, LockError> {
        let queue = self.selector.election().current_queue().await;
        // List the instances first. Creating a queue node to find out would make all other waiting
        // instances read the jobs again.
        let instances = queue.contenders(|_, _| ()).await?;
        if !instances.is_empty() {
            return Ok(None);
        }

        // Without the checkpoint, this instance cannot run the job, so it does not acquire it. The
        // checkpoint is read again later, since another instance can still write it now.
        self.checkpoint().await?;

        // Create the parent of the queue nodes, but not the job above it.
        let parent = znode::path::join(&self.path, INSTANCES);
        let created = client
            .retry_idempotent(|| {
                with_container_mode(client, |mode| client.create(&parent, "", mode))
            })
            .await;
        match created {
            Ok(_) => {}
            Err(error) if error.kind() == ErrorKind::NodeExists => {}
            Err(error) if error.kind() == ErrorKind::NoNode => return Ok(None),
            Err(error) => return Err(LockError::client(&self.path, error)),
        }

        let try_node = |node: QueueNode| queue.wait_for_turn(node.without_parents(), Wait::Never);
        match lock_order::independent(queue.acquire_by(Wait::Never, try_node)).await {
            // The parent was deleted meanwhile.
            Err(error) if is_no_node(&error) => Ok(None),
            acquired => acquired,
        }
    }
}

fn is_no_node(error: &LockError) -> bool {
    error.client_error().is_some_and(|error| error.kind() == ErrorKind::NoNode)
}

/// Returns the path of a job's election. Unlike `path::join`, it keeps an invalid path invalid.
fn instances_path(job: &str) -> String {
    let parent = if job == "/" { "" } else { job };
    format!("{parent}/{INSTANCES}")
}
