//! Lets locks, queues and counters join a transaction of the client's `transact`.
//!
//! In the closure, a recipe only adds its part, and sends nothing. So a slow closure blocks nobody,
//! and the order of its calls cannot cause a deadlock. All waiting belongs to the commit.
//!
//! | file | duty |
//! |---|---|
//! | `parts` | what the recipes have added to one attempt |
//! | `holds` | the room in queues and the turns at counters, for which a commit waits |
//! | `parents` | the missing parents of items and counters, which the commit creates |
//! | `commit` | sends the transaction, and passes each refusal to the part that has caused it |

mod commit;
mod holds;
mod parents;
mod parts;

use std::any::Any;
use std::future::ready;

use futures::future::{BoxFuture, FutureExt};
use znode::__private::{
    ClientInternals, CommitError, Extension, extend, transact_extended, transaction_client,
};
use znode::{Client, Op, TransactionContext};

pub(crate) use self::commit::{Failure, Sender};
use self::commit::{commit, ended};
use self::holds::{Holds, KeptHolds};
use self::parts::Parts;
use crate::error::RecipeError;
use crate::support::in_task::in_task;

/// The recipes' extension of one transaction.
struct Joint {
    /// `None` while a commit has it.
    sender: Option<Sender>,
    parts: Parts,
    /// The holds of the last commit, if that has failed.
    kept: Option<KeptHolds>,
    /// Whether this attempt has begun without a backoff, to use the holds of the previous one.
    is_immediate: bool,
}

/// Runs a transaction that `sender` commits. Returns its result, whose inner result is that of
/// `body`, and the sender.
pub(crate) async fn transact<T, E, F>(
    sender: Sender,
    validates_errors: bool,
    body: impl FnMut(TransactionContext) -> F,
) -> (Result<Result<T, E>, RecipeError>, Sender)
where
    F: Future<Output = Result<T, E>>,
{
    let client = sender.client().clone();
    let mut extension: Option<Box<dyn Extension>> = Some(Box::new(Joint::new(sender)));
    // Boxed, because this future is large, and would be a part of each caller's.
    let result = Box::pin(transact_extended(&client, &mut extension, validates_errors, body)).await;

    let joint = extension.and_then(|joint| (joint as Box<dyn Any>).downcast::<Joint>().ok());
    let sender = joint.and_then(|joint| joint.sender).expect("a transaction keeps its extension");
    (result.map_err(RecipeError::from), sender)
}

/// Lets the recipe with this `client` and `path` add its part to a transaction.
///
/// # Errors
/// `InvalidPath`; as [`check_same_chroot`].
pub(crate) fn join(
    tx: &TransactionContext,
    client: &Client,
    path: &str,
    add: impl FnOnce(&mut Parts),
) -> Result<(), RecipeError> {
    let sender = transaction_client(tx);
    znode::path::validate(path).map_err(RecipeError::invalid_path)?;
    check_same_chroot(sender, client, path)?;

    let new = || Joint::new(Sender::Client(sender.clone()));
    extend(tx, new, |joint| add(&mut joint.parts));
    Ok(())
}

/// Checks that `sender` can write the nodes of the recipe with this `client` and `path`.
///
/// # Errors
/// `InvalidArgument` if the chroots differ, so that the paths would mean other nodes.
pub(crate) fn check_same_chroot(
    sender: &Client,
    client: &Client,
    path: &str,
) -> Result<(), RecipeError> {
    if sender.chroot() == client.chroot() {
        return Ok(());
    }

    let what = format!(
        "the client of this recipe has the chroot {:?}, and the client that sends the transaction \
         has the chroot {:?}; use the same chroot for both",
        client.chroot().as_str(),
        sender.chroot().as_str(),
    );
    Err(RecipeError::invalid_argument(path, what))
}

impl Joint {
    fn new(sender: Sender) -> Self {
        Self { sender: Some(sender), parts: Parts::default(), kept: None, is_immediate: false }
    }
}

impl Extension for Joint {
    fn begin_attempt(&mut self) {
        self.parts = Parts::default();
    }

    fn writes(&self) -> bool {
        self.parts.writes() || matches!(self.sender, Some(Sender::Delivery(_)))
    }

    fn commit<'a>(
        &'a mut self,
        ops: Vec<Op>,
        is_written: &(dyn Fn(&str) -> bool + Sync),
        witnesses: Option<&'a str>,
    ) -> BoxFuture<'a, Result<(), CommitError>> {
        // The closure's write would make the addition fail for ever.
        if let Some(path) = self.parts.additions.keys().find(|path| is_written(path)) {
            let what = "a transaction that adds to a counter must leave its node to `add_in`";
            return ready(Err(ended(RecipeError::invalid_argument(path, what)))).boxed();
        }

        let mut sender = self.sender.take().expect("a dropped commit ends its transaction");
        let runtime = sender.client().runtime().clone();
        let parts = self.parts.clone();
        let kept = self.kept.take().and_then(KeptHolds::take);
        let witnesses = witnesses.map(str::to_owned);

        // Other calls wait for the holds, so a task has them until they begin to lapse.
        let committing = in_task(&runtime, async move {
            let mut holds = Holds::for_parts(&parts, sender.acknowledged_queue(), kept);
            let result = commit(&mut sender, &parts, &mut holds, &ops, witnesses.as_deref()).await;
            let may_repeat = matches!(result, Err(CommitError::OfMulti(_)));
            let kept = if may_repeat { holds.keep(sender.client().runtime()) } else { None };
            (sender, kept, result)
        });
        async move {
            let (sender, kept, result) = committing.await;
            self.sender = Some(sender);
            self.kept = kept;
            result
        }
        .boxed()
    }

    fn retries_at_once(&mut self) -> bool {
        self.is_immediate = self.kept.is_some() && !self.is_immediate;
        if !self.is_immediate {
            // The transaction backs off, and must not block others meanwhile.
            self.kept = None;
        }
        self.is_immediate
    }
}
