//! Recovers from a failed attempt to create a queue node: finds the node after a lost reply,
//! creates missing parents, and sends the request again.
//!
//! A server checks a permission before it checks whether a node exists, and each denial counts
//! towards an alert. So a parent is created only after a reply has shown that it is missing.

use std::iter::successors;

use futures::future::{OptionFuture, join, join_all};
use znode::__private::refusals::ErrorClass;
use znode::__private::{
    ChildNames, ClientInternals, OrphanNode, Resends, create_parent, ensure_parent,
    find_own_sequential, with_container_mode,
};
use znode::{Client, CreateMode, Created, Error, ErrorKind, Parents, Reply};

use super::{Node, State, guid_tail};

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

impl Node {
    /// Continues [`enter`](super::QueueNode::enter) after its first attempt has failed with
    /// `error`. If the caller `wants_list`, returns the request for that list, if it was sent.
    ///
    /// If the parent is missing, its creation is sent together with the second attempt, and that of
    /// the next missing ancestor with each further one. Only nodes that were found missing are
    /// created: a server checks the permission first, so it may deny the creation of a node that
    /// exists.
    pub(super) async fn recover(
        &mut self,
        data: &[u8],
        mut error: Error,
        mut wants_list: bool,
    ) -> Result<Option<Reply<ChildNames>>, Error> {
        let mut resends = Resends::new();
        let mut misses = 0;
        let mut missing_levels = 1;
        // The result for the ancestors that were sent with the previous attempt, if any.
        let mut previous_ancestors = None;

        loop {
            let mut pipelined = None;
            // If the root is missing, that is the chroot, which no recipe creates.
            if error.kind() == ErrorKind::NoNode && self.parent() != "/" && misses < MISSES_MAX {
                let Some(parents) = self.parents else { return Err(error) };
                misses += 1;
                missing_levels = match previous_ancestors {
                    Some(Ancestors::Refused(refusal)) => return Err(refusal),
                    Some(Ancestors::MoreMissing) => missing_levels + 1,
                    // If the parent is missing again, the other ancestors probably still exist.
                    Some(Ancestors::Requested) | None => 1,
                };

                let client = self.client.clone();
                let parent = self.parent().to_owned();
                let is_written = self.is_parent_written;
                if misses <= PIPELINED_MAX {
                    pipelined =
                        Some(create_ancestors(client, parent, parents, missing_levels, is_written));
                } else if is_written {
                    // `ensure_path` would make the parent refuse data.
                    let grandparent = znode::path::parent(&parent).unwrap_or("/");
                    Box::pin(ensure_parent(&client, grandparent, parents)).await?;
                    pipelined = Some(create_ancestors(client, parent, parents, 1, is_written));
                } else {
                    Box::pin(ensure_parent(&client, &parent, parents)).await?;
                }
            } else {
                // The request may have been executed. A second node would block the wait queue.
                if Resends::needs_check(&error) {
                    // The request itself may break the connection, because its data is too long for
                    // the server. So the children are listed only after the node was created.
                    wants_list = false;
                    Box::pin(self.find_after_lost_reply()).await?;
                    if matches!(self.state, State::Exists { .. }) {
                        return Ok(None);
                    }
                }
                // This returns the error if it is permanent, or after too many lost replies.
                resends.pause(&self.client, error).await?;
            }

            // `join` polls in this order, so the requests for the ancestors are sent first.
            let (ancestors, created) =
                join(OptionFuture::from(pipelined), self.resend(data, wants_list)).await;
            previous_ancestors = ancestors;
            error = match created {
                Ok(list) => return Ok(list),
                Err(error) => error,
            };
        }
    }

    /// Finds out whether a create request without a reply was executed, and records the result.
    pub(super) async fn find_after_lost_reply(&mut self) -> Result<(), Error> {
        if !matches!(self.state, State::Unknown) {
            return Ok(());
        }

        let client = &self.client;
        let mut found = find_own_sequential(client, &self.prefix, 1).await?;
        if let Some(Created { path, stat }) = found.pop() {
            self.state = State::Exists { path, token: stat.czxid };
            return Ok(());
        }
        self.state = State::Absent;

        // A silent server may still execute the request. The sweeper deletes each node with the old
        // prefix, so the next request needs another one.
        if self.sent_at.may_be_late(client) {
            OrphanNode::late(client, &self.prefix).sequential().sweep();

            let guid = client.guid();
            let tail = guid_tail(&guid);
            self.prefix.replace_range(self.guid_tail_at..self.guid_tail_at + tail.len(), tail);
        }
        Ok(())
    }

    /// Sends the create request again, and waits for its reply. Returns the request for the list of
    /// the contenders, if that was sent with it.
    async fn resend(
        &mut self,
        data: &[u8],
        wants_list: bool,
    ) -> Result<Option<Reply<ChildNames>>, Error> {
        self.send_create(data);
        let list = wants_list.then(|| self.send_list());

        self.await_create().await?;
        Ok(list)
    }
}

/// Creates `path` and its nearest ancestors, at most `levels` nodes. Sends all requests at the
/// first poll. `is_written` says whether the recipe writes the node at `path`.
async fn create_ancestors(
    client: Client,
    path: String,
    parents: Parents,
    levels: usize,
    is_written: bool,
) -> Ancestors {
    let upwards = successors(Some(path.as_str()), |path| znode::path::parent(path));
    let paths: Vec<_> = upwards.filter(|path| *path != "/").take(levels).collect();

    let create = |mode| create_top_down(&client, &paths, mode, is_written);
    let created = match parents {
        Parents::Persistent => create(CreateMode::Persistent).await,
        Parents::Container => with_container_mode(&client, create).await,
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

/// Creates the nodes at `paths`, which begin with the deepest one, in one round trip. Returns the
/// decisive result: that of the deepest node whose parent exists, or else that of the topmost node.
async fn create_top_down(
    client: &Client,
    paths: &[&str],
    mode: CreateMode,
    is_written: bool,
) -> Result<Created, Error> {
    let create = |(level, path): (usize, &&str)| {
        if level == 0 && is_written {
            client.create(path, "", mode)
        } else {
            create_parent(client, path, mode)
        }
    };
    let replies: Vec<_> = paths.iter().enumerate().rev().map(create).collect();
    let mut results = join_all(replies).await;

    let deepest = results.iter().rposition(|result| !result.as_ref().is_err_and(lacks_parent));
    results.swap_remove(deepest.unwrap_or(0))
}

fn lacks_parent(error: &Error) -> bool {
    error.kind() == ErrorKind::NoNode
}
