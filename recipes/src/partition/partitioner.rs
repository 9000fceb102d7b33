//! `Partitioner`: a set of parts that are divided among members, and the settings for that.

use std::collections::BTreeSet;
use std::pin::pin;
use std::sync::Arc;
use std::time::Duration;

use tokio::sync::oneshot;
use znode::__private::ClientInternals;
use znode::{Client, Supervisor};

use super::agreement::Agreement;
use super::allocator::{DivisionSettings, MemberConfig};
use super::assignment::Division;
use super::participation::Participation;
use super::share::Share;
use super::state::SharedState;
use crate::error::RecipeError;
use crate::guard::LockOptions;
use crate::lock::acquire::LockQueue;
use crate::member::child;
use crate::node::sequence::Naming;
use crate::node::{Layout, Mode};
use crate::support::debug::debug_fields;
use crate::support::recipe_span::RecipeSpan;
use crate::support::sessions::Sessions;
use crate::support::telemetry::LockKind;

/// The default of [`Partitioner::with_settling`]. If many members start together, this is usually
/// long enough that the parts are divided only once.
const DEFAULT_SETTLING: Duration = Duration::from_secs(1);

/// A set of named parts that are divided among several members. The parts can be queues for
/// workers, or tables for servers. Each part belongs to at most one session at a time, even while
/// some members do not know yet that another member has joined or left.
///
/// ```
/// use std::{panic::AssertUnwindSafe, time::Duration};
///
/// use futures::{FutureExt, TryStreamExt};
/// use tokio::time::sleep;
/// use znode::{Client, Zxid};
/// use znode_recipes::{Part, Partitioner, RecipeError};
///
/// async fn read_queues<F: Future<Output = std::io::Result<()>>>(
///     client: &Client,
///     read_batch: &impl Fn(String, Zxid) -> F,
/// ) -> Result<(), RecipeError> {
///     let work = |part: Part| async move {
///         let batches = async {
///             loop {
///                 let batch = async { read_batch(part.name().to_owned(), part.token()).await };
///                 match AssertUnwindSafe(batch).catch_unwind().await {
///                     Ok(Ok(())) => {}
///                     Ok(Err(error)) => eprintln!("cannot read {}: {error}", part.name()),
///                     Err(_) => eprintln!("{} has caused a panic", part.name()),
///                 }
///                 sleep(Duration::from_secs(1)).await;
///             }
///         };
///         // The work is dropped if the part is recalled, or lost with the session.
///         if let Err(error) = part.run(batches).await {
///             eprintln!("{error}");
///         }
///         Ok(())
///     };
///
///     let queues = Partitioner::new(client, "/work-queues", ["orders", "mails", "bills"])?;
///     let share = queues.join("host-1").await?;
///     share.try_for_each_concurrent(None, work).await
/// }
/// ```
///
/// The example treats a panic like an error. Otherwise one bad record would end this member, and then
/// each member that gets its part. A member keeps a part whose work fails, so monitor each part's
/// progress. With `panic = "abort"`, a panic still ends the member.
///
/// To use several cores, move the `Part` into a spawned task, and run the work there. If that task
/// panics, the member takes the part again, with backoff. Do not spawn inside `run`: such a task
/// would continue after a recall, beside the part's next holder.
///
/// A service that runs longer than its session should use [`supervised`](Self::supervised).
///
/// When the session of a member expires, other members can get its parts before this member knows
/// that its session has expired. So write data that belongs to a part through
/// [its guard's client](crate::Guard::client), and send its [fencing token](crate::Part::token)
/// with requests to other systems.
///
/// When members join or leave, each member computes the new division by itself. It keeps the parts
/// that are still assigned to it. A part that is now assigned to another member is
/// [recalled](crate::Part::recalled) when that member requests it. That member gets the part as
/// soon as it is released, or when the session of its holder ends. (kazoo's members release all
/// their parts after each change, and then acquire parts again.)
///
/// So a member that dies within the [settling time](Self::with_settling) takes no part from the
/// others. But it counts in the division until its session expires. A part that is assigned to it
/// and has no holder, for example because its holder has left, gets none until then. The
/// [manual](znode::manual::deploys) has more on bad replicas, and a program for
/// [shards](znode::manual::shards).
///
/// All members must have the same parts and the same [`Division`], or [`join`](Self::join) fails.
/// So hash your keys onto a fixed number of parts. The manual shows how to [change
/// them](znode::manual::shards#shards-and-deploys). Members that use kazoo are not checked: if they
/// differ, some parts silently get no holder.
///
/// With settings:
///
/// ```no_run
/// # async fn example(client: znode::Client) -> Result<(), znode_recipes::RecipeError> {
/// use znode_recipes::{Division, LockOptions, Partitioner};
///
/// let tables = Partitioner::new(&client, "/tables", (0..100).map(|i| format!("table-{i}")))?
///     .with_division(Division::Stable) // fewer parts move
///     .with_options(LockOptions::new().strict());
/// println!("{} parts at {}", tables.parts().count(), tables.path());
/// let share = tables.join("host-1").await?;
/// # share.leave().await
/// # }
/// ```
///
/// The data is compatible with kazoo's `SetPartitioner`: each member has a node
/// `<path>/party/<hex>-<id>`, and each part has a lock at `<path>/locks/<part>`. The list of
/// members only determines which parts each member requests. A member has a part once it holds the
/// lock of that part. Our members also have a node below `<path>/signatures`, by which they compare
/// their parts.
///
/// Sharing this recipe with other libraries has
/// [conditions](znode::manual::recipes#together-with-other-libraries).
///
/// # What it costs
/// A member has one watch on the list of members, and each part costs what a
/// [`Mutex`](crate::Mutex) does. While a member keeps a part that is assigned to another one, it
/// also watches that part's lock, which adds up to two requests to a move. A member that waits for
/// a part lists its lock every 30 seconds.
#[derive(Clone)]
#[doc(alias = "SetPartitioner", alias = "sharding", alias = "rebalance")]
pub struct Partitioner {
    sessions: Sessions,
    path: Arc<str>,
    parts: BTreeSet<Arc<str>>,
    options: LockOptions,
    settings: DivisionSettings,
}

debug_fields!(Partitioner: path, sessions);

impl Partitioner {
    /// Creates a partitioner for these parts, with its nodes below `path`. Sends no request.
    ///
    /// # Errors
    /// `InvalidPath`; `InvalidArgument` if there are no parts, if a part is named twice, or if the
    /// name of a part is not a valid node name.
    pub fn new(
        client: &Client,
        path: impl Into<String>,
        parts: impl IntoIterator<Item = impl Into<String>>,
    ) -> Result<Self, RecipeError> {
        Self::with_sessions(Sessions::of_client(client), path.into(), parts)
    }

    /// Creates a partitioner for these parts, with its nodes below `path`. Its members join again
    /// in each new session of the supervisor.
    ///
    /// When the session of a member ends, the member loses all its parts, because the locks of the
    /// parts end with the session. The [`Share`] continues: the member joins again in the next
    /// session, with the same id, and the stream yields the parts that are then assigned to it.
    /// [`Share::events`] reports that the member was interrupted, and later that it has joined
    /// again. It also reports if a server refuses a request, for example with `NoAuth`. The member
    /// then retries the request with backoff. It does the same if members with other parts have
    /// joined between two of its sessions. The share ends when the supervisor is closed.
    ///
    /// The manual has [a whole program](znode::manual::shards).
    ///
    /// # Errors
    /// As [`new`](Self::new).
    pub fn supervised(
        supervisor: &Supervisor,
        path: impl Into<String>,
        parts: impl IntoIterator<Item = impl Into<String>>,
    ) -> Result<Self, RecipeError> {
        Self::with_sessions(Sessions::of_supervisor(supervisor), path.into(), parts)
    }

    fn with_sessions(
        sessions: Sessions,
        path: String,
        parts: impl IntoIterator<Item = impl Into<String>>,
    ) -> Result<Self, RecipeError> {
        let path: Arc<str> = path.into();
        znode::path::validate(&path).map_err(RecipeError::invalid_path)?;

        let mut names = BTreeSet::new();
        for part in parts {
            let part = part.into();
            // The name of a part becomes the name of its lock's node.
            child(&path, &part)?;
            if !names.insert(Arc::from(&*part)) {
                let message = format!("the list of parts contains {part:?} twice");
                return Err(RecipeError::invalid_argument(&path, message));
            }
        }
        if names.is_empty() {
            return Err(RecipeError::invalid_argument(&path, "the list of parts is empty"));
        }

        Ok(Self {
            sessions,
            path,
            parts: names,
            options: LockOptions::new(),
            settings: DivisionSettings {
                division: Division::default(),
                settling: DEFAULT_SETTLING,
            },
        })
    }

    /// Sets the rule by which the parts are divided among the members.
    #[must_use]
    pub fn with_division(mut self, division: Division) -> Self {
        self.settings.division = division;
        self
    }

    /// Sets how long the list of members must stay the same before the parts are divided again. The
    /// default is 1 second. (In kazoo, this setting is called `time_boundary`, and its default is
    /// 30 seconds.) After a member has left, no other member gets its parts before this time has
    /// passed. If the member joins again before that, with the same id, no part moves to another
    /// member. If the list never stays the same for so long, the parts are divided after ten times
    /// this time.
    ///
    /// A long time stops the work during a rolling deploy: each restart begins it again, and a new
    /// process has no part until it has passed. With 10 seconds, all parts can be without a holder
    /// for up to 100 seconds.
    #[must_use]
    #[doc(alias = "time_boundary", alias = "debounce")]
    pub fn with_settling(mut self, settling: Duration) -> Self {
        self.settings.settling = settling;
        self
    }

    /// Sets the options of the locks that protect the parts. The options
    /// [layout](LockOptions::layout) and [data](LockOptions::data) have no effect: the nodes of
    /// these locks are always compatible with kazoo.
    #[must_use]
    pub fn with_options(mut self, options: LockOptions) -> Self {
        self.options = options;
        self
    }

    /// Returns the path below which the members and locks are stored.
    pub fn path(&self) -> &str {
        &self.path
    }

    /// Returns the names of the parts, in alphabetical order.
    pub fn parts(&self) -> impl Iterator<Item = &str> {
        self.parts.iter().map(|part| &**part)
    }

    /// Joins the partitioner as a member, and waits until the member's node exists. The returned
    /// [`Share`] yields the parts that this member acquires.
    ///
    /// Each member should have its own id. If several kazoo clients join with the same id, they all
    /// request the same parts, and some other parts are requested by no member.
    ///
    /// # Errors
    /// - `InvalidArgument` if the id contains a character that is not allowed in the name of a
    ///   node, such as `/`;
    /// - `Conflict` if another member has other parts or another [`Division`]; the message names
    ///   the difference. A member counts until it has left and given up its last
    ///   [`Part`](crate::Part), or until its session ends. Of members that join at the same time,
    ///   the first one decides;
    /// - `Client` with the client's own error, such as `NoAuth` or the end of the session.
    ///
    /// [`Share::recv`] lists the errors that can end the membership later.
    ///
    /// # Cancel safety
    /// Cancel safe: if the future is dropped, the member leaves in the background.
    pub async fn join(&self, id: &str) -> Result<Share, RecipeError> {
        RecipeSpan::begin("join", &self.path).run(pin!(self.start_member(id))).await
    }

    /// Creates the member's node, and spawns the task that acquires its parts.
    async fn start_member(&self, id: &str) -> Result<Share, RecipeError> {
        let sessions = self.sessions.at_current_session();
        let client = sessions.client();

        // These names are those of kazoo's `SetPartitioner`.
        let party = znode::path::join(&self.path, "party");
        let name = format!("{}-{id}", client.guid().replace('-', ""));
        let node = child(&party, &name)?;

        let mut options = self.options.clone().layout(Layout::Kazoo).data(id);
        // An overdue part is recalled, and like any recalled part it stays until it is dropped.
        options.keeps_overdue_node = !options.strict;
        let locks = LockQueue::new(
            client,
            znode::path::join(&self.path, "locks"),
            LockKind::Partition,
            Naming::LOCK,
            Mode::Exclusive,
        );
        let member = MemberConfig {
            id: id.to_owned(),
            party: party.into(),
            node,
            locks: LockQueue { options, ..locks },
            agreement: Agreement::new(&self.path, &self.parts, self.settings.division),
            settings: self.settings,
            is_supervised: sessions.is_supervised(),
        };

        let shared = Arc::new(SharedState::new(self.parts.clone()));
        let runtime = client.runtime().clone();
        let participation = Participation::join(member, sessions, &shared).await?;

        let (leave_tx, leave_rx) = oneshot::channel();
        let task = runtime.spawn_owned(participation.run(leave_rx));
        Ok(Share::new(id, &self.path, &shared, leave_tx, task))
    }
}
