//! Ephemeral nodes that are created again, in each new session and after other clients have deleted
//! them.

use std::ops::ControlFlow;
use std::sync::atomic::Ordering;
use std::sync::{Arc, Weak};

use super::ancestors::Ancestors;
use super::keep::Registration;
use super::task::{Command, Spec, report};
use super::view::View;
use super::{Shared, Supervisor, SupervisorEvent};
use crate::client::Client;
use crate::client::watcher::OneshotWatcher;
use crate::error::{Error, ErrorKind, Outcome};
use crate::framework::ephemeral_budget::Reservation;
use crate::framework::late::SendMark;
use crate::framework::sweeper::{OrphanNode, Ownership};
use crate::proto::{ErrorCode, SessionId, Stat, Version};
use crate::types::create_mode::CreateMode;
use crate::types::path::Path;

/// How often other clients may delete the node, or its parent, between two requests of one attempt
/// to create it. After that, the attempt fails.
const RACES_MAX: usize = 3;

/// An ephemeral node that a supervisor creates in every session; see
/// [`Supervisor::ephemeral`](super::Supervisor::ephemeral).
///
/// Dropping this value deletes the node in the background. As long as this value exists, the
/// supervisor keeps running.
///
/// ```no_run
/// # fn example(supervisor: znode::Supervisor) -> Result<(), znode::Error> {
/// use znode::SupervisedEphemeral;
///
/// let here: SupervisedEphemeral = supervisor.ephemeral("/billing/host-1", "10.0.0.1:8080")?;
/// println!("the supervisor maintains {}", here.path());
/// drop(here); // deletes the node
/// # Ok(())
/// # }
/// ```
#[derive(Debug)]
#[must_use = "dropping it deletes the node"]
pub struct SupervisedEphemeral {
    supervisor: Supervisor,
    id: u64,
    path: Path,
}

/// The path and the data of a registered ephemeral node, and how to create it in any session.
#[derive(Debug, Clone)]
pub(super) struct EphemeralSpec {
    pub(super) path: Path,
    data: Arc<[u8]>,
    view: View,
    ancestors: Ancestors,
}

/// The task of creating a registered node, and creating it again, in one session.
pub(super) struct Keeping {
    spec: EphemeralSpec,
    shared: Weak<Shared>,
    /// The owner of another client's node at the path, if the log already names it.
    taken_by: Option<SessionId>,
    /// Whether the node was registered in an earlier session, and does not exist in this one yet.
    is_interrupted: bool,
    ownership: Option<Ownership>,
    /// The client of a create that has no reply, and the moment before the first such create.
    unanswered: Option<(Client, SendMark)>,
}

/// The task of deleting a registered node in one session, after its handle was dropped.
pub(super) struct Withdrawal(EphemeralSpec);

/// A node that exists at the path of a registered node, and the watch that reports its next change.
/// It may belong to another session.
pub(super) struct Found {
    stat: Stat,
    is_ours: bool,
    changed: OneshotWatcher,
}

impl SupervisedEphemeral {
    pub(super) fn register(supervisor: &Supervisor, path: Path, data: Vec<u8>) -> Self {
        let (shared, view) = (&supervisor.shared, supervisor.view.clone());
        let id = shared.next_id.fetch_add(1, Ordering::Relaxed);
        let (data, ancestors) = (data.into(), shared.ancestors.clone());
        let spec = EphemeralSpec { path: path.clone(), data, view, ancestors };
        // A supervisor that was closed keeps nothing.
        let _ = shared.commands.send(Command::Add(id, Spec::Ephemeral(spec)));
        Self { supervisor: supervisor.clone(), id, path }
    }

    /// Returns the path of the node.
    pub fn path(&self) -> &Path {
        &self.path
    }
}

impl Drop for SupervisedEphemeral {
    fn drop(&mut self) {
        let _ = self.supervisor.shared.commands.send(Command::Remove(self.id));
    }
}

impl EphemeralSpec {
    /// Returns the client of a session with the chroot and the other settings of the handle that
    /// has registered the node. It has no deadline, because no caller waits for its requests.
    pub(super) fn client(&self, client: &Client) -> Client {
        self.view.apply(client).without_deadline()
    }

    pub(super) fn keeping(self, shared: Weak<Shared>, is_interrupted: bool) -> Keeping {
        Keeping {
            spec: self,
            shared,
            taken_by: None,
            is_interrupted,
            ownership: None,
            unanswered: None,
        }
    }

    pub(super) fn withdrawal(self) -> Withdrawal {
        Withdrawal(self)
    }
}

impl Registration for Keeping {
    type Registered = Found;

    /// Creates the node unless one exists, and sets a watch on the existing one.
    async fn request(&mut self, client: &Client) -> Result<Found, Error> {
        let EphemeralSpec { path, data, view, ancestors } = &self.spec;
        let path = path.as_str();
        // Before the node exists: a container that has had a child can be deleted at any time, and
        // the session may end before another request is answered.
        if !ancestors.knows_parent(client, path) {
            ancestors.remember(client, path).await?;
        }
        self.ownership.get_or_insert_with(|| Ownership::new(client, path));
        for _ in 0..RACES_MAX {
            let is_first = self.unanswered.is_none();
            self.unanswered.get_or_insert_with(|| (client.weak(), SendMark::new(client)));
            let created = client.create(path, data, CreateMode::Ephemeral).await;
            if is_first && !created.as_ref().is_err_and(|it| it.outcome() == Outcome::Unknown) {
                self.unanswered = None;
            }
            match created {
                Err(error) if error.kind() == ErrorKind::NoNode => {
                    ancestors.restore(client, path, view.default_acl(), error).await?;
                    continue;
                }
                Err(error) if error.kind() != ErrorKind::NodeExists => return Err(error),
                _ => {}
            }
            // The owner decides whose node it is: one of a create whose reply was lost is ours.
            if let (Some(stat), changed) = client.exists_watched(path).await? {
                let is_ours = stat.ephemeral_owner == client.session_id();
                return Ok(Found { stat, is_ours, changed });
            }
        }
        Err(Error::rejected("create", ErrorCode::NoNode).with_path(Some(path)))
    }

    async fn hold(&mut self, client: &Client, found: Found) -> ControlFlow<()> {
        let path = self.spec.path.as_str().to_owned();
        let Found { stat, is_ours, changed } = found;
        if is_ours {
            if self.taken_by.take().is_some() || self.is_interrupted {
                let what = "this client's node exists, after an interruption";
                tracing::info!(session_id = %client.session_id(), path, "{what}");
            }
            self.is_interrupted = false;
            let czxid = stat.czxid;
            report(&self.shared, |generation| SupervisorEvent::EphemeralStands {
                path,
                czxid,
                generation,
            });
            // Their access control lists may have changed. If the session ends, the old ones count.
            let (ancestors, path) = (&self.spec.ancestors, self.spec.path.as_str());
            let _ = client.retry_idempotent(|| ancestors.remember(client, path)).await;
        } else {
            let owner = stat.ephemeral_owner;
            if self.taken_by.replace(owner) != Some(owner) {
                tracing::warn!(
                    session_id = %client.session_id(),
                    path,
                    %owner,
                    "another client has a node at the path of an ephemeral node of \
                     znode::Supervisor; waiting until that node is deleted"
                );
            }
            report(&self.shared, |_| SupervisorEvent::EphemeralTaken { path, owner });
        }
        match changed.await {
            Ok(_) => ControlFlow::Continue(()),
            Err(_) => ControlFlow::Break(()),
        }
    }

    fn path(&self) -> &str {
        self.spec.path.as_str()
    }

    fn failure(&self) -> &'static str {
        "cannot create an ephemeral node of znode::Supervisor; retrying"
    }

    fn refused(&self, error: Error) -> SupervisorEvent {
        SupervisorEvent::EphemeralRefused { path: self.spec.path.as_str().to_owned(), error }
    }
}

/// A create without a reply may be executed after the node was withdrawn.
impl Drop for Keeping {
    fn drop(&mut self) {
        let Some((client, mark)) = self.unanswered.take() else { return };
        let EphemeralSpec { path, data, .. } = self.spec.clone();
        drop(client.runtime().clone().spawn(async move {
            let has_server = client.retry_idempotent(|| client.exists("/")).await.is_ok();
            if has_server && mark.may_be_late(&client) {
                let node = OrphanNode::late(&client, path.as_str(), Reservation::default());
                node.with_data(&data).sweep();
            }
        }));
    }
}

impl Registration for Withdrawal {
    type Registered = ();

    /// Deletes the node if it belongs to this session.
    async fn request(&mut self, client: &Client) -> Result<(), Error> {
        let path = self.0.path.as_str();
        let found = client.exists(path).await?;
        if found.is_none_or(|stat| stat.ephemeral_owner != client.session_id()) {
            return Ok(());
        }
        match client.delete(path, Version::ANY).await {
            Err(error) if error.kind() == ErrorKind::NoNode => Ok(()),
            deleted => deleted,
        }
    }

    async fn hold(&mut self, _: &Client, (): ()) -> ControlFlow<()> {
        ControlFlow::Break(())
    }

    fn path(&self) -> &str {
        self.0.path.as_str()
    }

    fn failure(&self) -> &'static str {
        "cannot delete an ephemeral node of znode::Supervisor; retrying"
    }

    fn refused(&self, error: Error) -> SupervisorEvent {
        SupervisorEvent::EphemeralRefused { path: self.0.path.as_str().to_owned(), error }
    }
}
