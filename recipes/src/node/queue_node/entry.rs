//! Creates a queue node, finds it again after a lost reply, and lists the other contenders.

use znode::{ChildNames, CreateMode, Created, Error, ErrorKind, Outcome};

use super::{Node, QueueNode, State, name};
use crate::node::exhaustion;
use crate::node::read_after_sync::{find_own, read_after_sync};
use crate::support::retry::{ATTEMPTS_MAX, none_without_node};

impl QueueNode {
    /// Creates the node, and its parents if they are missing. Returns the names of all children of
    /// the parent, as they were directly after the creation or later.
    ///
    /// The create request and the list request are sent together. The server executes them in this
    /// order, so the list contains the new node, and both take one round trip.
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
        let (mut attempt, mut is_lost) = (1, false);
        loop {
            node.create(data);
            // If a reply was lost, the request itself may break the connection, because its data is
            // too long for the server. So later attempts list the children only after the node was
            // created.
            let children = (!is_lost).then(|| node.client.child_names(node.parent()));
            match node.created().await {
                Ok(()) => {
                    let Some(children) = children else { return self.siblings().await };
                    return match children.await {
                        Err(error) if error.kind() == ErrorKind::ConnectionLoss => {
                            self.siblings().await
                        }
                        listed => none_without_node(listed),
                    };
                }
                Err(error) if attempt == ATTEMPTS_MAX => return Err(error),
                // The futures of rare cases are boxed, so that the future of `enter` stays small.
                Err(error) if error.kind() == ErrorKind::NoNode && node.parent() != "/" => {
                    let Some(parents) = node.parents else { return Err(error) };
                    Box::pin(node.client.ensure_path(node.parent(), parents)).await?;
                }
                Err(error) if error.kind() == ErrorKind::ConnectionLoss => {
                    is_lost = true;
                    Box::pin(node.find()).await?;
                    if matches!(node.state, State::Standing { .. }) {
                        return self.siblings().await;
                    }
                }
                Err(error) => return Err(error),
            }
            attempt += 1;
        }
    }

    /// Returns the names of all children of the parent, which include the other contenders. The
    /// list is empty if the parent does not exist any more.
    ///
    /// # Errors
    /// Returns the client's error if a server refuses the request or the session ends.
    pub(crate) async fn siblings(&self) -> Result<ChildNames, Error> {
        let (client, parent) = (&self.node.client, self.parent());
        none_without_node(client.retry_idempotent(|| client.child_names(parent)).await)
    }
}

impl Node {
    fn create(&mut self, data: &[u8]) {
        let mode = CreateMode::EphemeralSequential;
        self.state = State::Creating(self.client.create(&self.prefix, data, mode));
    }

    /// Waits for the reply to the create request, if there is a pending one.
    pub(super) async fn created(&mut self) -> Result<(), Error> {
        let State::Creating(reply) = &mut self.state else {
            return Ok(());
        };
        match reply.await {
            Ok(Created { path, stat }) => {
                exhaustion::check(&self.client, &path);
                self.state = State::Standing { path, token: stat.czxid };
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
                self.state = State::Standing { path, token: stat.czxid };
                return Ok(());
            }
        }
        self.state = State::Absent;
        Ok(())
    }
}
