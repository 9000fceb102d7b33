//! Creates a queue node, finds it again after a lost reply, and lists the other contenders.

use std::iter::successors;
use std::mem;
use std::sync::{Mutex, MutexGuard, PoisonError};

use futures::future::{FutureExt, OptionFuture, join, join_all};
use znode::__private::{OrphanNode, SendMark};
use znode::refusals::ErrorClass;
use znode::{
    ChildNames, Client, CreateMode, Created, Error, ErrorKind, Outcome, Parents, Path, Reply,
    Resends, Reservation,
};

use super::{Node, QueueNode, State, last_group, name};
use crate::node::exhaustion;
use crate::node::read_after_sync::{find_own, read_after_sync};
use crate::support::retry::none_without_node;

/// How often a request can find the parent missing before it fails. After the first four times,
/// another client has deleted the parent again.
const MISSES_MAX: usize = 10;

/// How many attempts are sent together with the creation of ancestors. Each finds only one more
/// missing level, whereas `ensure_path` takes two more round trips for any depth.
const PIPELINED_MAX: usize = 3;

/// What the creation of the nearest ancestors has shown.
enum Ancestors {
    /// The parent of the topmost one is missing, too.
    MoreMissing,
    /// Another attempt cannot help.
    Refused(Error),
    /// They exist, or another attempt can create them.
    Requested,
}

/// The children of another node, which are listed directly after each list of the contenders.
#[derive(Debug)]
pub(super) struct SecondList {
    path: Path,
    /// The reply to the newest request, until it is taken.
    reply: Mutex<Option<Reply<ChildNames>>>,
}

impl SecondList {
    fn reply(&self) -> MutexGuard<'_, Option<Reply<ChildNames>>> {
        self.reply.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

impl QueueNode {
    /// Sends a request for the children of `path` directly after each request for the contenders.
    /// The server executes them in this order. So if the first list grants a lock, the second one
    /// was read after the grant, and needs no round trip of its own.
    pub(crate) fn with_second_list(mut self, path: Path) -> Self {
        self.node.second_list = Some(Box::new(SecondList { path, reply: Mutex::default() }));
        self
    }

    /// Takes the reply to the [second list](Self::with_second_list) that has followed the newest
    /// list of the contenders.
    pub(crate) fn take_second_list(&self) -> Option<Reply<ChildNames>> {
        self.node.second_list.as_ref()?.reply().take()
    }

    /// Creates the node, and its parents if they are missing. Returns the names of all children of
    /// the parent, as they were directly after the creation or later.
    ///
    /// The create request and the list request are sent together. The server executes them in this
    /// order, so the list contains the new node, and both take one round trip. If the parent is
    /// missing, its creation is sent together with the second attempt, and that of the next missing
    /// ancestor with each further one. Only nodes that were found missing are created: a server
    /// checks the permission first, so it may deny the creation of a node that exists.
    ///
    /// # Errors
    /// Returns the client's error if a server refuses a request or the session ends, and
    /// `ConnectionLoss` after several attempts.
    ///
    /// # Cancel safety
    /// If the future is dropped, the server may still create the node. Dropping `self` deletes the
    /// node.
    pub(crate) async fn enter(&mut self, data: &[u8]) -> Result<ChildNames, Error> {
        let node = &mut *self.node;
        node.reservation = Reservation::sequential(&node.client, &node.prefix, 1)?;
        let mut resends = Resends::new();
        let mut is_lost = false;
        let mut misses = 0;
        let mut missing_levels = 1;
        // The futures of rare cases are boxed, so that the future of `enter` stays small.
        let mut ancestors = None;
        loop {
            let attempt = async {
                node.create(data);
                // If a reply was lost, the request itself may break the connection, because its
                // data is too long for the server. So later attempts list the children only after
                // the node was created.
                let children = (!is_lost).then(|| node.list());
                node.created().await.map(|()| children)
            };
            // The requests for the ancestors are sent first.
            let (made, created) = join(OptionFuture::from(ancestors.take()), attempt).await;
            let error = match created {
                Ok(mut sent) => {
                    let list = || sent.take().unwrap_or_else(|| node.list());
                    return none_without_node(node.client.retry_idempotent(list).await);
                }
                Err(error) => error,
            };
            if error.kind() == ErrorKind::NoNode && node.parent() != "/" && misses < MISSES_MAX {
                let Some(parents) = node.parents else { return Err(error) };
                match made {
                    Some(Ancestors::Refused(refusal)) => return Err(refusal),
                    Some(Ancestors::MoreMissing) => missing_levels += 1,
                    // If the parent is missing again, the other ancestors probably still exist.
                    Some(Ancestors::Requested) | None => missing_levels = 1,
                }
                let client = node.client.clone();
                let parent = node.parent().to_owned();
                misses += 1;
                if misses <= PIPELINED_MAX {
                    ancestors = Some(try_create(client, parent, parents, missing_levels).boxed());
                } else {
                    Box::pin(client.ensure_path(&parent, parents)).await?;
                }
                continue;
            }
            if Resends::needs_check(&error) {
                is_lost = true;
                Box::pin(node.find()).await?;
                if matches!(node.state, State::QueuePosition { .. }) {
                    return self.siblings().await;
                }
                // The sweeper may have taken the reservation.
                drop(mem::take(&mut node.reservation));
                node.reservation = Reservation::sequential(&node.client, &node.prefix, 1)?;
            }
            resends.pause(&node.client, error).await?;
        }
    }

    /// Returns the names of all children of the parent, which include the other contenders. The
    /// list is empty if the parent does not exist any more.
    ///
    /// # Errors
    /// Returns the client's error if a server refuses the request or the session ends.
    pub(crate) async fn siblings(&self) -> Result<ChildNames, Error> {
        none_without_node(self.node.client.retry_idempotent(|| self.node.list()).await)
    }
}

impl Node {
    fn create(&mut self, data: &[u8]) {
        let mode = CreateMode::EphemeralSequential;
        self.mark = SendMark::new(&self.client);
        self.state = State::Creating(self.client.create(&self.prefix, data, mode));
    }

    /// Sends the request for the contenders, and then that for the second list.
    fn list(&self) -> Reply<ChildNames> {
        let contenders = self.client.child_names(self.parent());
        if let Some(second) = &self.second_list {
            *second.reply() = Some(self.client.child_names(second.path.as_str()));
        }
        contenders
    }

    /// Waits for the reply to the create request, if there is a pending one.
    pub(super) async fn created(&mut self) -> Result<(), Error> {
        let State::Creating(reply) = &mut self.state else {
            return Ok(());
        };
        match reply.await {
            Ok(Created { path, stat }) => {
                exhaustion::check(&self.client, &path);
                self.state = State::QueuePosition { path, token: stat.czxid };
                Ok(())
            }
            Err(error) => {
                let is_unknown = error.outcome() == Outcome::Unknown;
                self.state = if is_unknown { State::Unknown } else { State::Absent };
                Err(error)
            }
        }
    }

    /// Finds out whether a create request without a reply was executed, and records the result.
    /// If it may still be executed, the sweeper gets its name, and the next request gets another one.
    pub(super) async fn find(&mut self) -> Result<(), Error> {
        if !matches!(self.state, State::Unknown) {
            return Ok(());
        }
        let (client, parent) = (&self.client, self.parent());
        let listed = read_after_sync(client, parent, || client.child_names(parent)).await;
        let children = none_without_node(listed)?;
        let ours = name(&self.prefix);
        for child in children.iter().filter(|child| child.starts_with(ours)) {
            let path = self.child(child);
            if let Some(stat) = find_own(client, &path).await? {
                self.state = State::QueuePosition { path, token: stat.czxid };
                return Ok(());
            }
        }
        self.state = State::Absent;
        if self.mark.may_be_late(client) {
            OrphanNode::late(client, &self.prefix, mem::take(&mut self.reservation))
                .sequential()
                .sweep();
            let guid = client.guid();
            let digits = last_group(&guid);
            self.prefix.replace_range(self.variable_at..self.variable_at + digits.len(), digits);
        }
        Ok(())
    }
}

/// Requests the creation of `path` and its nearest ancestors, at most `levels` nodes, all at the
/// first poll.
async fn try_create(client: Client, path: String, parents: Parents, levels: usize) -> Ancestors {
    let upwards = successors(Some(path.as_str()), |path| znode::path::parent(path));
    let paths: Vec<_> = upwards.filter(|path| *path != "/").take(levels).collect();
    let lacks_parent = |error: &Error| error.kind() == ErrorKind::NoNode;
    let create = |mode| {
        let replies = join_all(paths.iter().rev().map(|path| client.create(path, "", mode)));
        // The deepest node whose parent exists has the decisive result.
        replies.map(move |mut results| {
            let at = results.iter().rposition(|it| !it.as_ref().is_err_and(lacks_parent));
            results.swap_remove(at.unwrap_or(0))
        })
    };
    let created = match parents {
        Parents::Persistent => create(CreateMode::Persistent).await,
        Parents::Container => client.with_container_mode(create).await,
    };
    let Err(error) = created else { return Ancestors::Requested };
    if lacks_parent(&error) {
        // Above the first level, only the chroot can be missing, which no recipe creates.
        let lacks_chroot = paths.last().and_then(|top| znode::path::parent(top)) == Some("/");
        return if lacks_chroot { Ancestors::Refused(error) } else { Ancestors::MoreMissing };
    }
    match ErrorClass::of(&error) {
        ErrorClass::Permanent => Ancestors::Refused(error),
        _ => Ancestors::Requested,
    }
}
