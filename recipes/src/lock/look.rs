//! Reads the queue of a lock for a waiter, by a list or by a probe; see [`View`].

use std::sync::atomic::{AtomicBool, Ordering};

use futures::future::join_all;
use znode::__private::{ChildNames, ClientInternals};
use znode::{Error, ErrorKind, ReadOp, Reply};

use super::acquire::LockQueue;
use super::view::{Probe, View};
use crate::error::LockError;
use crate::node::queue_node::QueueNode;
use crate::node::sequence::{ContenderNode, Refusal, UnknownChild};
use crate::support::retry::{is_unreadable, races};

/// What a call has read of the queue, and what it is reading. The next call continues with both.
#[derive(Default)]
pub(super) struct Reading {
    /// It comes from a list with the node of this call or of an older one. So it never shows a later
    /// parent, in which the numbers have started over.
    pub(super) view: View,
    /// A list in flight. If calls are cancelled faster than it arrives, each would send another one,
    /// and none would get the lock.
    pub(super) list: Option<Reply<ChildNames>>,
}

/// Looks at the queue for one node. If a list lacks this node, the view becomes empty.
pub(super) struct Looker<'a> {
    queue: &'a LockQueue,
    node: &'a QueueNode,
    own: ContenderNode<'a>,
    /// The prefixes of the unknown sequential children in the newest list. All are persistent.
    data_prefixes: Vec<String>,
}

/// Whether a server of this session has refused a `multi_read`. Servers before 3.6 lack it, and
/// newer ones can have a low limit for it.
#[derive(Default)]
struct IsMultiReadRefused(AtomicBool);

impl Reading {
    /// Waits for the list in flight. Returns `None` if there is none, or if it has failed.
    async fn await_list(&mut self) -> Option<ChildNames> {
        let listed = self.list.as_mut()?.await;
        self.list = None;
        listed.ok()
    }
}

impl<'a> Looker<'a> {
    pub(super) fn new(queue: &'a LockQueue, node: &'a QueueNode, own: ContenderNode<'a>) -> Self {
        Self { queue, node, own, data_prefixes: Vec::new() }
    }

    /// Brings the view up to date, as far as the own node needs it.
    pub(super) async fn look(&mut self, reading: &mut Reading) -> Result<(), LockError> {
        // The list of an earlier call may be older than the own node.
        if let Some(children) = reading.await_list().await
            && children.iter().any(|name| name == self.own.name)
        {
            return self.read_list(children, &mut reading.view).await;
        }

        // A probe only saves bytes. If it fails, the list has the retries and reports the error.
        if let Some(probe) = reading.view.probe(self.own)
            && let Ok(exists) = self.send_probe(&probe).await
        {
            reading.view.apply_probe(&probe, &exists);
            if reading.view.contains(self.own) {
                return Ok(());
            }
        }

        reading.list = Some(self.node.send_list());
        let children = match reading.await_list().await {
            Some(children) => children,
            None => self.list().await?,
        };
        self.read_list(children, &mut reading.view).await
    }

    /// Replaces `view` by that of a list that was read after the own node was created.
    ///
    /// # Errors
    /// `OtherRecipe` or `SequenceExhausted` if the list does not show who has the lock.
    pub(super) async fn read_list(
        &mut self,
        mut children: ChildNames,
        view: &mut View,
    ) -> Result<(), LockError> {
        // If the list shows another recipe, the next call must not get the lock by the old view.
        *view = View::default();

        let LockQueue { client, naming, options, .. } = self.queue;
        let mut retries = None;
        loop {
            let contenders = naming.contenders(children.iter(), &options.names);
            let contenders = contenders.map_err(|refusal| self.refused(refusal))?;
            let unknown = if contenders.len() < children.iter().len() {
                naming.unknown_children(children.iter(), &options.names)
            } else {
                Vec::new()
            };

            let Some(vanished) = self.check_unknown(&unknown).await? else {
                if contenders.contains(&self.own) {
                    *view = View::of_list(contenders);
                }
                return Ok(());
            };

            // Another child with that prefix may have the lock now.
            let refusal = self.refused(Refusal::UnknownLock(vanished));
            retries.get_or_insert_with(races).pause(client, refusal).await?;
            children = self.list().await?;
        }
    }

    /// Checks that these children are data, and not the nodes of another library's lock. Returns the
    /// name of one that has vanished since the list, and so has given no answer.
    async fn check_unknown(
        &mut self,
        unknown: &[UnknownChild<'_>],
    ) -> Result<Option<String>, LockError> {
        let client = &self.queue.client;
        let is_new =
            |child: &&UnknownChild<'_>| !self.data_prefixes.iter().any(|p| p == child.prefix);
        let node = self.node;
        let reads = unknown.iter().filter(is_new).map(async |child| {
            let path = node.sibling(child.name);
            (child.name, client.retry_idempotent(|| client.exists(&path)).await)
        });
        let reads: Vec<_> = reads.collect();

        let mut vanished = None;
        for (name, stat) in join_all(reads).await {
            let may_be_holder = match stat {
                Ok(Some(stat)) => stat.is_ephemeral(),
                Ok(None) => {
                    vanished = Some(name.to_owned());
                    false
                }
                Err(error) if is_unreadable(&error) => true,
                Err(error) => return Err(self.queue.client_error(error)),
            };
            if may_be_holder {
                return Err(self.refused(Refusal::UnknownLock(name.to_owned())));
            }
        }

        if vanished.is_none() {
            self.data_prefixes = unknown.iter().map(|child| child.prefix.to_owned()).collect();
        }
        Ok(vanished)
    }

    async fn list(&self) -> Result<ChildNames, LockError> {
        self.node.siblings().await.map_err(|error| self.queue.client_error(error))
    }

    /// Returns whether each name of the probe exists, after one round trip.
    async fn send_probe(&self, probe: &Probe) -> Result<Vec<bool>, Error> {
        let client = &self.queue.client;
        let paths = probe.names.iter().map(|name| self.node.sibling(name));
        let is_refused = client.session_local::<IsMultiReadRefused>();

        if is_refused.0.load(Ordering::Relaxed) || client.ends_with_connection() {
            let replies: Vec<_> = paths.map(|path| client.exists(&path)).collect();
            self.node.send_second_list();
            let stats = join_all(replies).await;
            return stats.into_iter().map(|stat| Ok(stat?.is_some())).collect();
        }

        // The children of a node are the shortest answer to the question whether it exists.
        let reply = client.multi_read(paths.map(ReadOp::get_children));
        self.node.send_second_list();
        let results = reply.await.inspect_err(|error| {
            if matches!(error.kind(), ErrorKind::Unimplemented | ErrorKind::BadArguments) {
                is_refused.0.store(true, Ordering::Relaxed);
            }
        })?;

        let exists = |result| match result {
            Ok(_) => Ok(true),
            Err::<_, Error>(error) if error.kind() == ErrorKind::NoNode => Ok(false),
            Err(error) => Err(error),
        };
        results.into_iter().map(exists).collect()
    }

    fn refused(&self, refusal: Refusal) -> LockError {
        LockError::refused(&self.queue.path, refusal)
    }
}
