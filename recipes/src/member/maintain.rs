//! Maintains a node within one session: creates it, and recreates it whenever it is deleted.

use std::future::pending;
use std::sync::Arc;

use znode::__private::{
    Denials, KeptBy, LOST_REPLIES_MAX, RetryBackoff, allow_data, find_own, is_transient_for_write,
    may_have_changed,
};
use znode::{
    Client, CreateMode, Error, ErrorKind, OneshotWatcher, Op, OpResult, Outcome, Parents,
    SessionId, Stat, Version, Zxid,
};

use super::node_state::NodeState;
use super::node_status::{NodeStatus, RequestedData};
use super::path_use::{Deletion, Handle, PathUse};
use super::removal::Removal;
use super::touch::Touch;
use super::upkeep::{Lifetime, NodeSpec};
use crate::error::RecipeError;
use crate::node::overwrite::{has_data, overwritten};
use crate::node::owned_node::OwnedNode;
use crate::support::interruption::{Refusals, is_busy};

/// Maintains a node in one session: creates it, and recreates it whenever it is deleted.
#[derive(Debug)]
pub(super) struct Maintainer {
    client: Client,
    path: Arc<str>,
    kind: Kind,
    parents: Parents,
    status: Arc<NodeStatus>,
    path_use: PathUse,
    /// The `czxid` of the newest ephemeral node that this handle has created, or zero.
    own_czxid: Zxid,
    connection_losses: ConnectionLosses,
}

#[derive(Debug)]
enum Kind {
    Ephemeral(OwnedNode),
    Persistent,
    Ttl(Touch),
}

impl Maintainer {
    /// Creates a maintainer for the node at `path`. Dropping the maintainer of an ephemeral node
    /// deletes that node in the background, unless another handle maintains it, too.
    ///
    /// # Errors
    /// As [`PathUse::begin`].
    pub(super) fn new(
        client: Client,
        path: &Arc<str>,
        spec: NodeSpec,
        handle: &Handle,
    ) -> Result<Self, RecipeError> {
        let path_use = PathUse::begin(&client, path, spec.lifetime, handle)?;
        let kind = match spec.lifetime {
            Lifetime::Ephemeral => {
                Kind::Ephemeral(OwnedNode::at_shared_path(&client, path.to_string()))
            }
            Lifetime::Persistent => Kind::Persistent,
            Lifetime::Ttl(ttl) => Kind::Ttl(Touch::new(&client, path, ttl)),
        };

        Ok(Self {
            client,
            path: Arc::clone(path),
            kind,
            parents: spec.parents,
            status: Arc::clone(&handle.status),
            path_use,
            own_czxid: Zxid::ZERO,
            connection_losses: ConnectionLosses::default(),
        })
    }

    /// Maintains the node until a server refuses a request or the session ends, and returns the
    /// reason. After a refusal, this method can be called again.
    pub(super) async fn run(&mut self) -> RecipeError {
        self.path_use.until_settled().await;

        let mut refusals = Refusals::new();
        loop {
            let requested = self.status.requested();

            let established = match self.create(&requested).await {
                Ok(Some(czxid)) => Ok(Some(czxid)),
                Ok(None) => self.adopt_existing(&requested).await,
                // Too many requests are pending, or no server accepts writes. Both can pass in
                // this session, so the error is only recorded for the backoff, and not reported.
                Err(error) if is_busy(&error) => {
                    refusals.record(&self.recipe_error(error));
                    refusals.back_off(&self.client).await;
                    continue;
                }
                Err(error) => Err(self.recipe_error(error)),
            };

            let result = match established {
                Ok(Some(czxid)) => {
                    refusals = Refusals::new();
                    self.log_recovery();
                    self.status.report_existing(czxid, requested.clone());
                    self.status.report_session(&self.client);
                    self.maintain_until_deleted(czxid).await
                }
                // The node at the path has changed or is gone, so start over.
                Ok(None) => Ok(()),
                Err(error) => Err(error),
            };

            // If the node had other data before, the new data may be the cause of the error. Then
            // the next iteration tries the previous data.
            if let Err(error) = result
                && !self.status.try_fall_back(&requested, &error)
            {
                return error;
            }
        }
    }

    /// Creates the node, and returns its `czxid`. Returns `None` if a node exists at this path, or
    /// existed a moment ago.
    async fn create(&mut self, requested: &RequestedData) -> Result<Option<Zxid>, Error> {
        let result = match &mut self.kind {
            Kind::Ephemeral(owned_node) => {
                match owned_node.enter(&requested.data, self.parents).await {
                    Ok(false) => Ok(None),
                    // Another handle may have created this node, so its data must be compared.
                    Ok(true) if owned_node.was_found() => {
                        self.status.record_lost_write(requested, None);
                        Ok(None)
                    }
                    Ok(true) => {
                        self.own_czxid = owned_node.czxid();
                        Ok(Some(self.own_czxid))
                    }
                    Err(error) => Err(error),
                }
            }
            Kind::Persistent => self.create_lasting(requested, CreateMode::Persistent).await,
            Kind::Ttl(touch) => {
                touch.reset();
                let mode = touch.mode();
                self.create_lasting(requested, mode).await
            }
        };

        match result {
            Err(error) if error.kind() == ErrorKind::NodeExists => Ok(None),
            Err(error) if error.kind() == ErrorKind::ConnectionLoss => {
                // `enter` has already retried this as often as allowed.
                if matches!(self.kind, Kind::Ephemeral(_)) && self.status.is_new(requested) {
                    return Err(error);
                }
                // The next read shows whether the node was created.
                self.record_connection_loss(requested, error)?;
                Ok(None)
            }
            result => result,
        }
    }

    /// Does what [`create`](Self::create) does, for a node that is not ephemeral.
    async fn create_lasting(
        &self,
        requested: &RequestedData,
        mode: CreateMode,
    ) -> Result<Option<Zxid>, Error> {
        let client = &self.client;
        let path = &*self.path;

        // Such a node has no owner. After a lost reply, only this read tells old data, which must
        // be replaced, from data that another client has written after the creation. The
        // requests are not pipelined, so they also fit a client that allows one at a time.
        if !self.status.has_lost_creation(requested) {
            client.retry_idempotent(|| client.sync(path)).await?;
            if client.retry_idempotent(|| client.exists(path)).await?.is_some() {
                return Ok(None);
            }
        }

        let create = client.create_with_parents(path, &requested.data, mode, self.parents);
        let created = self.track_write(requested, None, create).await?;
        Ok(Some(created.stat.czxid))
    }

    /// Awaits a write of the requested data to the node `seen`, or to a new one. If that data may
    /// have been stored, the status remembers it for later attempts and errors.
    async fn track_write<T>(
        &self,
        requested: &RequestedData,
        seen: Option<&Stat>,
        write: impl Future<Output = Result<T, Error>>,
    ) -> Result<T, Error> {
        // Recorded in advance, because the task may be dropped before the reply.
        let previous = self.status.replace_possibly_stored(requested.number);
        let result = write.await;
        match &result {
            Ok(_) => {}
            Err(error) if may_have_changed(error) => self.status.record_lost_write(requested, seen),
            Err(_) => {
                self.status.replace_possibly_stored(previous);
            }
        }
        result
    }

    /// Gives the node `seen` the requested data, and returns its `czxid`. That is a new one if the
    /// node had to be recreated.
    async fn store(&mut self, requested: &RequestedData, seen: &Stat) -> Result<Zxid, Error> {
        // A `set` must respect the node's ACL, but a handle can take over a read-only node.
        let is_set = self.status.has_pending_set()
            && matches!(self.status.state(), NodeState::Standing { .. });
        let is_takeover = self.may_be_inherited(seen) && !is_set;
        match self.set_data(requested, seen).await {
            Err(error) if error.kind() == ErrorKind::NoAuth && is_takeover => {
                self.recreate(requested, seen).await
            }
            result => result.map(|()| seen.czxid),
        }
    }

    /// Returns whether the node is ephemeral, and another handle may have created it.
    fn may_be_inherited(&self, seen: &Stat) -> bool {
        matches!(self.kind, Kind::Ephemeral(_)) && seen.czxid != self.own_czxid
    }

    /// Replaces the ephemeral node `seen` by one with this handle's data and ACL, unless a newer
    /// handle has priority. This is one transaction, so the path is never free. Returns the `czxid`
    /// of the node that exists afterwards.
    async fn recreate(&mut self, requested: &RequestedData, seen: &Stat) -> Result<Zxid, Error> {
        let client = &self.client;
        let path = &*self.path;
        let ops = [
            Op::delete(path, Version::ANY),
            Op::create(path, &requested.data, CreateMode::Ephemeral),
        ];
        let queue_write = || client.multi(ops);
        let Some(write) = self.path_use.write(self.status.has_pending_set(), queue_write) else {
            return Ok(seen.czxid);
        };

        // Before the first `await`, so that the new node is deleted if this future is dropped.
        if let Kind::Ephemeral(owned_node) = &mut self.kind {
            owned_node.inherit();
        }
        let results = self.track_write(requested, Some(seen), write).await?;
        let czxid = match results.last() {
            Some(OpResult::Created(created)) => created.stat.czxid,
            // The reply does not tell the `czxid`.
            _ => find_own(client, path).await?.map_or(seen.czxid, |stat| stat.czxid),
        };

        self.own_czxid = czxid;
        if let Kind::Ephemeral(owned_node) = &mut self.kind {
            owned_node.adopt(czxid);
        }
        Ok(czxid)
    }

    /// Writes the requested data, if the node still has the version of `seen`. Succeeds without a
    /// write if an earlier attempt may have been executed, or if a newer handle has priority.
    async fn set_data(&self, requested: &RequestedData, seen: &Stat) -> Result<(), Error> {
        let client = &self.client;
        let path = &*self.path;

        let writes = self.status.writes_since_lost_write(requested, seen);
        if writes > 0 && has_data(client, path, &requested.data).await? {
            return Ok(());
        }
        // A single write with other data proves that the lost one was not executed.
        if writes > 1 {
            let error = self.recipe_error(overwritten());
            self.status.report_overwritten(requested.number, error);
            return Ok(());
        }

        // Another recipe may have created the node as a container. An anchor would keep a node that
        // should expire, and that has its own child until then.
        let kept_by =
            if matches!(self.kind, Kind::Ttl(_)) { KeptBy::Caller } else { KeptBy::Anchor };
        allow_data(client, path, seen, kept_by).await?;

        let mut denials = Denials::default();
        let mut latest = *seen;
        loop {
            let queue_write = || client.set_data(path, &requested.data, seen.version);
            let write = self.path_use.write(self.status.has_pending_set(), queue_write);
            let Some(write) = write else { return Ok(()) };
            let Err(error) = self.track_write(requested, Some(seen), write).await else {
                return Ok(());
            };

            if !denials.should_retry(client, path, &latest, kept_by, &error).await? {
                return Err(error);
            }
            (_, latest) = client.retry_idempotent(|| client.get_acl(path)).await?;
            if latest.czxid != seen.czxid {
                // The caller has checked only the node `seen`, and has to read the new one.
                return Err(Error::new(ErrorKind::NoNode, "set_data", Outcome::Rejected));
            }
        }
    }

    /// Records that the connection was lost during a write of the node. After `Ok`, the caller
    /// should read the node to find out whether the write was executed. Returns the error if the
    /// connection was lost too often while the same data was written.
    fn record_connection_loss(
        &mut self,
        requested: &RequestedData,
        error: Error,
    ) -> Result<(), Error> {
        // A server refuses a request that is too large by closing the connection. That cannot be
        // the cause if the request was not sent, or if the node has had this data before.
        let may_be_refused = error.outcome() == Outcome::Unknown && self.status.is_new(requested);
        if !may_be_refused {
            return Ok(());
        }

        let losses = self.connection_losses.increment(requested.number);
        if losses >= LOST_REPLIES_MAX { Err(error) } else { Ok(()) }
    }

    /// Uses the node that already exists at the path, if this client is allowed to use it, and
    /// returns its `czxid`. Otherwise waits until that node changes, and returns `None`.
    async fn adopt_existing(
        &mut self,
        requested: &RequestedData,
    ) -> Result<Option<Zxid>, RecipeError> {
        let (Some(stat), watcher) = self.exists_watched().await? else { return Ok(None) };

        if self.may_adopt(&stat) {
            match &mut self.kind {
                // Adopt the node before the first `await`, so that it is deleted if this future is
                // dropped.
                Kind::Ephemeral(owned_node) => owned_node.adopt(stat.czxid),
                // The node may be about to expire, so it is not reported before it has a new TTL.
                Kind::Ttl(touch) => touch.begin().await?,
                Kind::Persistent => {}
            }
            let result = self.update_existing(requested, stat).await;
            return result.map_err(|error| self.recipe_error(error));
        }

        // A node that no session owns does not go away by itself, so waiting is pointless.
        if !stat.is_ephemeral() {
            return Err(RecipeError::foreign(
                &self.path,
                "a node that is not ephemeral exists here; delete that node or use another path",
            ));
        }

        self.report_occupied(stat.ephemeral_owner);
        watcher.await.map_err(|error| self.recipe_error(error))?;
        Ok(None)
    }

    /// Logs that the node exists, if the log has said that it is missing or its session has ended.
    fn log_recovery(&self) {
        use NodeState::{Interrupted, Occupied, Resumed};

        if matches!(self.status.state(), Interrupted { .. } | Resumed { .. } | Occupied { .. }) {
            tracing::info!(
                session_id = %self.client.session_id(),
                path = &*self.path,
                "this client's node exists, after an interruption"
            );
        }
    }

    /// Reports that another session owns the node at the path, and logs it once for each owner. If
    /// two running processes have the same name by mistake, the second one waits forever.
    fn report_occupied(&self, owner: SessionId) {
        let state = self.status.state();
        let is_logged = matches!(state, NodeState::Occupied { owner: logged } if logged == owner);
        if !is_logged {
            tracing::warn!(
                session_id = %self.client.session_id(),
                path = &*self.path,
                %owner,
                "another session has a node at this path; waiting until that node is deleted"
            );
        }

        self.status.report(NodeState::Occupied { owner });
    }

    /// Returns whether this client is allowed to use a node that it has found at the path. An
    /// ephemeral node must belong to this session; such a node exists, for example, after the
    /// session was resumed.
    fn may_adopt(&self, stat: &Stat) -> bool {
        match self.kind {
            Kind::Ephemeral(_) => stat.ephemeral_owner == self.client.session_id(),
            // Servers do not report whether a node has a time to live (TTL).
            Kind::Persistent | Kind::Ttl(_) => !stat.is_ephemeral(),
        }
    }

    /// Writes the requested data to a node that exists, and returns its `czxid`. Returns `None` if
    /// the node has changed in the meantime.
    async fn update_existing(
        &mut self,
        requested: &RequestedData,
        seen: Stat,
    ) -> Result<Option<Zxid>, Error> {
        if self.status.was_written(requested, seen.czxid) {
            // This client created the node in an earlier session. Changes that other clients have
            // made since then stay.
            return Ok(Some(seen.czxid));
        }

        let client = &self.client;
        let path = &*self.path;
        let (current_data, stat) = match client.retry_idempotent(|| client.get_data(path)).await {
            Ok((data, stat)) => (Some(data), stat),
            // The data is not in this client's compression format, so it has to be replaced.
            Err(error) if error.kind() == ErrorKind::InvalidData => (None, seen),
            Err(error) if error.kind() == ErrorKind::NoNode => return Ok(None),
            Err(error) => return Err(error),
        };
        // The node was replaced, and the caller has only checked the owner of the old one.
        if stat.czxid != seen.czxid {
            return Ok(None);
        }

        // Writing the same data again would notify all clients that watch the node, for no reason.
        if current_data.is_some_and(|data| data == *requested.data) {
            return Ok(Some(stat.czxid));
        }

        match self.store(requested, &stat).await {
            Ok(czxid) => Ok(Some(czxid)),
            Err(error) if error.kind() == ErrorKind::ConnectionLoss => {
                self.record_connection_loss(requested, error)?;
                Ok(None)
            }
            Err(error) if needs_reread(&error) || is_transient_for_write(&error) => Ok(None),
            Err(error) => Err(error),
        }
    }

    /// Maintains the node with this `czxid` until it is deleted.
    async fn maintain_until_deleted(&mut self, czxid: Zxid) -> Result<(), RecipeError> {
        loop {
            let (stat, mut watcher) = self.exists_watched().await?;
            // With another `czxid`, the node was deleted and another one was created in its place.
            let Some(stat) = stat.filter(|stat| stat.czxid == czxid) else {
                self.status.report(NodeState::Absent);
                return Ok(());
            };

            tokio::select! {
                biased;
                event = &mut watcher => {
                    event.map_err(|error| self.recipe_error(error))?;
                }
                // The watch need not be removed, because the write fires it.
                requested = self.status.until_pending_request() => {
                    self.write(requested, &stat).await?;
                }
                error = self.kind.touch() => return Err(error),
            }
        }
    }

    /// Writes new data to the node. If the node has changed since it was last read, does nothing,
    /// because the caller then reads the node again.
    async fn write(&mut self, requested: RequestedData, seen: &Stat) -> Result<(), RecipeError> {
        let mut backoff = RetryBackoff::new(0);
        let result = loop {
            match self.store(&requested, seen).await {
                Err(error) if error.kind() == ErrorKind::Overloaded => {
                    backoff.wait(&self.client, &error).await;
                }
                result => break result,
            }
        };

        let refusal = match result {
            Ok(_) => {
                self.status.report_written(requested);
                return Ok(());
            }
            Err(error) if error.kind() == ErrorKind::ConnectionLoss => {
                match self.record_connection_loss(&requested, error) {
                    // The request is still pending, so the caller reads the node again.
                    Ok(()) => return Ok(()),
                    Err(error) => error,
                }
            }
            Err(error) if needs_reread(&error) => return Ok(()),
            Err(error) if error.is_session_over() => {
                return Err(self.recipe_error(error).but_unknown());
            }
            Err(error) => error,
        };

        // Only the call of `set` fails. The node is still maintained, with its previous data.
        self.status.report_refusal(requested.number, &self.recipe_error(refusal));
        Ok(())
    }

    async fn exists_watched(&self) -> Result<(Option<Stat>, OneshotWatcher), RecipeError> {
        self.client
            .retry_idempotent(|| self.client.exists_watched(&self.path))
            .await
            .map_err(|error| self.recipe_error(error))
    }

    /// Deletes the node, unless it belongs to another session, or another handle maintains it.
    pub(super) async fn remove(mut self, removal: &Removal<'_>) -> Result<(), Error> {
        self.path_use.until_settled().await;
        let Some(deletion) = self.leave_path() else { return Ok(()) };

        let client = &self.client;
        match &mut self.kind {
            Kind::Ephemeral(owned_node) => {
                return removal.remove_ephemeral(client, owned_node.take(), deletion).await;
            }
            // A node cannot be deleted while it has a child.
            Kind::Ttl(touch) => removal.touch.delete(client, touch.path()).await?,
            Kind::Persistent => {}
        }
        removal.node.delete(client, &self.path).await
    }

    /// Ends the maintenance in a session that is over, for a handle that continues in the next one.
    pub(super) fn move_on(self) {
        self.path_use.move_on();
    }

    /// Leaves the node to the other handles at its path. If there are none, returns the right to
    /// delete it.
    fn leave_path(&mut self) -> Option<Deletion> {
        let Kind::Ephemeral(owned_node) = &mut self.kind else { return self.path_use.leave(false) };

        let deletion = self.path_use.leave(!owned_node.is_absent());
        match &deletion {
            Some(deletion) if deletion.has_inherited_node => owned_node.inherit(),
            Some(_) => {}
            None => owned_node.pass_on(),
        }
        deletion
    }

    fn recipe_error(&self, error: Error) -> RecipeError {
        RecipeError::client(&self.path, error)
    }
}

impl Drop for Maintainer {
    fn drop(&mut self) {
        if let Some(deletion) = self.leave_path()
            && let Kind::Ephemeral(owned_node) = &mut self.kind
        {
            owned_node.abandon_then(None, move |_| drop(deletion));
        }
    }
}

impl Kind {
    /// Keeps a node with a time to live (TTL) from expiring. Returns the error when a server
    /// refuses a write. For nodes without a TTL, waits forever.
    async fn touch(&mut self) -> RecipeError {
        match self {
            Self::Ttl(touch) => touch.touch_periodically().await,
            Self::Ephemeral(_) | Self::Persistent => pending().await,
        }
    }
}

/// Returns whether a write has failed because the node had changed, so that it must be read again.
fn needs_reread(error: &Error) -> bool {
    matches!(error.kind(), ErrorKind::BadVersion | ErrorKind::NoNode)
}

/// Counts how often in a row the connection was lost while the same data was written.
#[derive(Debug, Default)]
struct ConnectionLosses {
    /// The [number](RequestedData::number) of the data.
    request_number: u64,
    count: usize,
}

impl ConnectionLosses {
    /// Counts another lost connection during the write of the data with this number. Returns the
    /// new count.
    fn increment(&mut self, request_number: u64) -> usize {
        if self.request_number != request_number {
            *self = Self { request_number, count: 0 };
        }
        self.count += 1;
        self.count
    }
}
