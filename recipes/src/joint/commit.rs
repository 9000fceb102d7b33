//! Sends a transaction that recipes have joined, and passes each refusal to the part that has
//! caused it.
//!
//! The checks of the locks come first, so that a lost lock is reported before any of its effects.
//! The closure's own writes follow, which may create the parents of the counters and items.

use std::collections::BTreeMap;
use std::collections::btree_map::Entry;
use std::future::pending;
use std::ops::Range;
use std::slice;

use futures::StreamExt;
use futures::stream::FuturesUnordered;
use znode::__private::{ClientInternals, CommitError, is_parent_missing, with_caller_index};
use znode::{Client, Error, ErrorKind, Op, OpResult};

use super::holds::Holds;
use super::parents::Parents;
use super::parts::Parts;
use crate::counter::{Addition, Offering};
use crate::error::{LockError, RecipeError};
use crate::guard::GuardedClient;
use crate::queue::{Delivery, Put};

/// The value that has begun a transaction, and whose session executes it.
pub(crate) enum Sender {
    Client(Client),
    Guard(GuardedClient),
    Delivery(Box<Delivery>),
}

/// Why a sender has not executed some operations.
pub(crate) enum Failure {
    /// A server has refused the operation with this index.
    Refused(usize, Error),
    /// The request has failed as a whole, and may be worth repeating.
    Request(Error),
    /// The transaction ends with this error.
    Final(RecipeError),
}

/// The operations of a transaction, and the part that each of them belongs to.
#[derive(Default)]
struct Assembly<'a> {
    ops: Vec<Op>,
    owners: Vec<(Range<usize>, Owner<'a>)>,
}

enum Owner<'a> {
    Guard(&'a GuardedClient),
    Closure,
    Parent(Client),
    Counter(&'a Addition),
    Put(&'a Put),
}

/// Waits for the `holds`, and executes the closure's `ops` in one transaction with the `parts`.
/// Repeats that while a part can recover from its refusal, as a counter does from a conflict.
pub(super) async fn commit(
    sender: &mut Sender,
    parts: &Parts,
    holds: &mut Holds,
    ops: &[Op],
    witnesses: Option<&str>,
) -> Result<(), CommitError> {
    tokio::select! {
        biased;
        entered = holds.enter_rooms(sender.client().runtime()) => entered.map_err(ended)?,
        lost = until_lost(sender, parts) => return Err(ended(lost)),
    }

    let mut parents = Parents::default();
    loop {
        let assembly = Assembly::new(parts, holds, &parents, ops).await.map_err(ended)?;
        for guard in &parts.guards {
            guard.check_held().map_err(ended)?;
        }

        let (index, error) = match sender.send(&assembly.ops, witnesses).await {
            Ok(results) => {
                assembly.report(&results, holds);
                return Ok(());
            }
            Err(Failure::Refused(index, error)) => (index, error),
            Err(Failure::Request(error)) => return Err(CommitError::OfMulti(error)),
            Err(Failure::Final(error)) => return Err(ended(error)),
        };

        // The witness of `transact_proven` follows all other operations, and has no owner.
        let owner = assembly.owners.into_iter().find(|(range, _)| range.contains(&index));
        let Some((range, owner)) = owner else { return Err(ended(error)) };
        let error = with_caller_index(&error, index - range.start);
        if matches!(owner, Owner::Closure) {
            return Err(CommitError::OfMulti(error));
        }
        recover(owner, error, holds, &mut parents).await.map_err(ended)?;
    }
}

/// Prepares the next commit, after a server has refused an operation of `owner`.
///
/// # Errors
/// The error of the part, if that cannot recover.
async fn recover(
    owner: Owner<'_>,
    refusal: Error,
    holds: &mut Holds,
    parents: &mut Parents,
) -> Result<(), RecipeError> {
    let path = refusal.path().unwrap_or_default();
    let missing = znode::path::parent(path).filter(|_| is_parent_missing(&refusal));
    match (owner, missing) {
        (Owner::Put(put), Some(_)) => {
            for path in put.prepare_queue().await? {
                parents.add(put.client(), path, &refusal).await?;
            }
        }
        (Owner::Counter(addition), Some(path)) => {
            parents.add(addition.client(), path, &refusal).await?;
        }
        (Owner::Parent(client), Some(path)) => parents.add(&client, path, &refusal).await?,
        (Owner::Parent(_), None) if refusal.kind() == ErrorKind::NodeExists => parents.remove(path),
        (Owner::Counter(addition), None) => {
            // The counter may wait for a new turn, and turns are taken in the order of paths.
            holds.offerings.retain(|other, _| other.as_str() <= addition.path());
            if let Some(offering) = holds.offerings.get_mut(addition.path()) {
                offering.refused(refusal);
            }
        }
        (Owner::Put(put), None) => return Err(put.refused(refusal)),
        (Owner::Guard(guard), _) => return Err(guard.refused(refusal).into()),
        (Owner::Parent(_) | Owner::Closure, _) => return Err(refusal.into()),
    }
    Ok(())
}

/// Waits until one of the transaction's locks is lost.
async fn until_lost(sender: &Sender, parts: &Parts) -> LockError {
    let own = if let Sender::Guard(guard) = sender { Some(guard) } else { None };
    let mut losses: FuturesUnordered<_> =
        parts.guards.iter().chain(own).map(GuardedClient::until_lost).collect();
    match losses.next().await {
        Some(error) => error,
        None => pending().await,
    }
}

pub(super) fn ended(error: impl Into<RecipeError>) -> CommitError {
    CommitError::Final(error.into().into_carrier())
}

impl Sender {
    pub(super) fn client(&self) -> &Client {
        match self {
            Self::Client(client) => client,
            Self::Guard(guard) => guard.unguarded(),
            Self::Delivery(delivery) => delivery.client(),
        }
    }

    /// Returns the path of the queue from which the transaction removes an item.
    pub(super) fn acknowledged_queue(&self) -> Option<&str> {
        match self {
            Self::Delivery(delivery) => Some(delivery.queue_path()),
            Self::Client(_) | Self::Guard(_) => None,
        }
    }

    /// Executes `ops` in one transaction. Returns their results, or none if they are not known.
    async fn send(
        &mut self,
        ops: &[Op],
        witnesses: Option<&str>,
    ) -> Result<Vec<OpResult>, Failure> {
        let client = match self {
            Self::Client(client) => client,
            Self::Guard(guard) => return guard.commit(ops.to_vec()).await,
            Self::Delivery(delivery) => return delivery.commit(ops).await,
        };

        let sent = match witnesses {
            // An attempt can add nothing, although an earlier one has added a part.
            _ if ops.is_empty() => Ok(Vec::new()),
            Some(parent) => client.multi_proven(ops.to_vec(), parent).await.map(|_| Vec::new()),
            None => client.multi(ops.to_vec()).await,
        };
        sent.map_err(|error| match error.op_index() {
            Some(index) => Failure::Refused(index, error),
            None => Failure::Request(error),
        })
    }
}

impl<'a> Assembly<'a> {
    /// Waits for the offers of the counters, and puts all operations in their order.
    async fn new(
        parts: &'a Parts,
        holds: &mut Holds,
        parents: &Parents,
        ops: &[Op],
    ) -> Result<Self, RecipeError> {
        let mut assembly = Self::default();
        for guard in &parts.guards {
            assembly.push(Owner::Guard(guard), guard.checks());
        }
        assembly.push(Owner::Closure, ops);

        // In the order of their paths, nodes follow their parents. A counter can be the parent of
        // another part, and then creates that node itself.
        let mut nodes = BTreeMap::new();
        for (path, client, creation) in parents.creations() {
            nodes.insert(path, (Owner::Parent(client.clone()), vec![creation.clone()]));
        }
        for (path, addition) in &parts.additions {
            let offering = match holds.offerings.entry(path.clone()) {
                Entry::Occupied(entry) => entry.into_mut(),
                Entry::Vacant(entry) => entry.insert(Offering::begin(addition)?),
            };
            nodes.insert(path, (Owner::Counter(addition), offering.ops().await?.to_vec()));
        }
        for (owner, ops) in nodes.into_values() {
            assembly.push(owner, &ops);
        }

        for put in &parts.puts {
            assembly.push(Owner::Put(put), slice::from_ref(&put.op));
        }
        Ok(assembly)
    }

    fn push(&mut self, owner: Owner<'a>, ops: &[Op]) {
        let start = self.ops.len();
        self.ops.extend_from_slice(ops);
        self.owners.push((start..self.ops.len(), owner));
    }

    /// Passes the results of the executed transaction to its parts.
    fn report(&self, results: &[OpResult], holds: &mut Holds) {
        for (range, owner) in &self.owners {
            let own = results.get(range.clone());
            match owner {
                Owner::Counter(added)
                    if let Some(offering) = holds.offerings.get_mut(added.path()) =>
                {
                    offering.written(own);
                }
                Owner::Put(put) => put.created(own.unwrap_or_default()),
                _ => {}
            }
        }
    }
}
