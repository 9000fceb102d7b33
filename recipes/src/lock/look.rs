//! Reads the queue of a lock for a waiter, by a list or by a probe; see [`View`].

use std::collections::VecDeque;
use std::sync::atomic::{AtomicBool, Ordering};

use futures::future::join_all;
use znode::__private::{ChildNames, ClientInternals, sequence_counter};
use znode::{Error, ErrorKind, ReadOp, Reply};

use super::acquire::LockQueue;
use super::view::{Probe, View};
use crate::error::LockError;
use crate::node::queue_node::QueueNode;
use crate::node::sequence::{ContenderNode, Refusal, Sequence, UNKNOWN_PREFIXES_MAX, UnknownChild};
use crate::support::retry::is_unreadable;

/// What a call has read of the queue, and what it is reading. The next call continues with both.
#[derive(Default)]
pub(super) struct Reading {
    /// It comes from a list with the node of this call or of an older one. So it never shows a later
    /// parent, in which the numbers have started over.
    pub(super) view: View,
    /// A list in flight. If calls are cancelled faster than it arrives, each would send another one,
    /// and none would get the lock.
    list: Option<Reply<ChildNames>>,
    /// The prefixes of unknown sequential children that have turned out to be data, the newest last.
    data_prefixes: VecDeque<String>,
}

/// Looks at the queue for one node.
pub(super) struct Looker<'a> {
    pub(super) queue: &'a LockQueue,
    pub(super) node: &'a QueueNode,
    pub(super) own: ContenderNode<'a>,
}

/// Whether a look has shown the own node.
pub(super) enum OwnNode {
    Exists,
    /// Another client has deleted it, as this list shows. The view is then empty.
    Missing(ChildNames),
}

/// Whether a server of this session has refused a `multi_read`. Servers before 3.6 lack it, and
/// newer ones can have a low limit for it.
#[derive(Default)]
struct IsMultiReadRefused(AtomicBool);

impl Reading {
    pub(super) fn new(view: View) -> Self {
        Self { view, ..Self::default() }
    }

    /// Returns whether a list in flight is about to replace the view.
    pub(super) fn is_listing(&self) -> bool {
        self.list.is_some()
    }

    /// Waits for the list in flight. Returns `None` if there is none, or if it has failed.
    async fn await_list(&mut self) -> Option<ChildNames> {
        let listed = self.list.as_mut()?.await;
        self.list = None;
        listed.ok()
    }
}

impl Looker<'_> {
    /// Brings the view up to date, as far as the own node needs it.
    pub(super) async fn look(&self, reading: &mut Reading) -> Result<OwnNode, LockError> {
        // The list of an earlier call may be older than the own node.
        if let Some(children) = reading.await_list().await
            && children.iter().any(|name| name == self.own.name)
        {
            return self.read_list(children, reading).await;
        }

        // A probe only saves bytes. If it fails, the list has the retries and reports the error.
        if let Some(probe) = reading.view.probe(self.own)
            && let Ok(exists) = self.send_probe(&probe).await
        {
            reading.view.apply_probe(&probe, &exists);
            if reading.view.contains(self.own) {
                return Ok(OwnNode::Exists);
            }
        }

        reading.list = Some(self.node.send_list());
        let children = match reading.await_list().await {
            Some(children) => children,
            None => self.list().await?,
        };
        self.read_list(children, reading).await
    }

    /// Replaces the view by that of a list that was read after the own node was created.
    ///
    /// # Errors
    /// `OtherRecipe` or `SequenceExhausted` if the list does not show who has the lock.
    pub(super) async fn read_list(
        &self,
        mut children: ChildNames,
        reading: &mut Reading,
    ) -> Result<OwnNode, LockError> {
        // If the list shows another recipe, the next call must not get the lock by the old view.
        reading.view = View::default();

        let LockQueue { naming, options, .. } = self.queue;
        let mut vanished = None;
        loop {
            let contenders = naming.contenders(children.iter(), &options.names);
            let contenders = contenders.map_err(|refusal| self.refused(refusal))?;
            if !contenders.contains(&self.own) {
                return Ok(OwnNode::Missing(children));
            }

            let mut unknown = Vec::new();
            if contenders.len() < children.iter().len() {
                unknown = naming.unknown_children(children.iter(), &options.names, vanished);
            }
            vanished = self.check_unknown(&unknown, &mut reading.data_prefixes).await?;
            if vanished.is_none() {
                reading.view = View::of_list(contenders);
                return Ok(OwnNode::Exists);
            }

            // A child has vanished, and an older one with its prefix may have the lock. Newer ones
            // could as well come after the grant. Without them, each round has fewer children left.
            children = self.list().await?;
        }
    }

    /// Asks whether these children are data, unless their prefixes are among the `data_prefixes`.
    /// Returns the number of the newest one that has vanished since the list, and so has given no
    /// answer.
    ///
    /// # Errors
    /// `OtherRecipe` if one may hold the lock of another library.
    async fn check_unknown(
        &self,
        unknown: &[UnknownChild<'_>],
        data_prefixes: &mut VecDeque<String>,
    ) -> Result<Option<Sequence>, LockError> {
        let mut new = unknown.to_vec();
        new.retain(|child| !data_prefixes.iter().any(|prefix| prefix == child.prefix));
        let answers = join_all(new.iter().map(|child| self.is_data(child))).await;

        let mut vanished = None;
        for (child, is_data) in new.iter().zip(answers).rev() {
            match is_data.map_err(|error| self.queue.client_error(error))? {
                Some(true) => data_prefixes.push_back(child.prefix.to_owned()),
                Some(false) => {
                    return Err(self.refused(Refusal::UnknownLock(child.name.to_owned())));
                }
                None => vanished = vanished.max(Some(child.sequence)),
            }
            if data_prefixes.len() > UNKNOWN_PREFIXES_MAX {
                data_prefixes.pop_front();
            }
        }
        Ok(vanished)
    }

    /// Returns whether a child certainly is no ephemeral sequential node, or `None` if it is gone.
    async fn is_data(&self, child: &UnknownChild<'_>) -> Result<Option<bool>, Error> {
        let client = &self.queue.client;
        let path = self.node.sibling(child.name);
        match client.retry_idempotent(|| client.exists(&path)).await {
            Ok(None) => return Ok(None),
            Ok(Some(stat)) if !stat.is_ephemeral() => return Ok(Some(true)),
            Err(error) if !is_unreadable(&error) => return Err(error),
            Ok(Some(_)) | Err(_) => {}
        }

        // A name can also end with ten digits because it contains a timestamp.
        let parent = client.retry_idempotent(|| client.exists(self.node.parent())).await?;
        Ok(parent.map(|parent| !child.sequence.is_below(sequence_counter(&parent))))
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
