//! A witness: an ephemeral node that each transaction of a chain writes. After lost replies, it
//! shows which of them were executed.

use futures::future::BoxFuture;

use super::proof::{Finding, Proof, ProofStep, Proved, write};
use crate::client::Client;
use crate::client::internals::ClientInternals;
use crate::error::is_parent_missing;
use crate::error::{Error, ErrorKind, ignore};
use crate::framework::after_sync::find_own;
use crate::framework::failed_deletions::log_failed_deletion;
use crate::framework::guid::protected_name;
use crate::framework::late::SendMark;
use crate::framework::resends::Resends;
use crate::framework::sweeper::OrphanNode;
use crate::ops::Op;
use crate::proto::Zxid;
use crate::types::path;

/// Creates the missing parent of a witness, and returns whether it exists now.
pub type MakeParent<'a> = &'a (dyn Fn() -> BoxFuture<'static, bool> + Sync);

/// A witness that exists, or that the first transaction of its chain creates.
#[derive(Debug)]
pub struct Witness {
    path: String,
    /// The moment before the oldest transaction without a result was sent.
    mark: SendMark,
    /// The transaction that has created the node, if a proof has read it.
    czxid: Zxid,
}

impl Witness {
    /// Chooses the name of a witness below `parent`.
    pub fn new(client: &Client, parent: &str) -> Self {
        let path = path::join(parent, &protected_name(client, "witness"));
        Self { path, mark: SendMark::new(client), czxid: Zxid::ZERO }
    }

    /// Records that all earlier transactions have a result. Call this before the next one is sent.
    pub fn begin(&mut self, client: &Client) {
        self.mark = SendMark::new(client);
    }

    /// Returns the last operation of the transaction that has `position` predecessors.
    pub fn write(&self, position: i32) -> Op {
        write(&self.path, position, "")
    }

    /// Returns the path of the witness.
    pub fn path(&self) -> &str {
        &self.path
    }

    pub(super) fn czxid(&self) -> Zxid {
        self.czxid
    }

    /// Finds out how many of `sent` transactions were executed, of which `known` certainly were.
    /// Returns `None` if that cannot be proved: another client has deleted the witness, or the
    /// fence cannot be written.
    ///
    /// # Errors
    /// The end of the session, or a server's refusal of the read.
    ///
    /// # Cancel safety
    /// If the future is dropped, the outcome is unknown, and the witness has to be deleted.
    pub async fn prove(
        &mut self,
        client: &Client,
        known: i32,
        sent: i32,
        mut make_parent: Option<MakeParent<'_>>,
    ) -> Result<Option<Proved>, Error> {
        let client = &client.without_compression();
        let mut proof = Proof::new(known, sent);
        let mut resends = Resends::new();
        // The number of executed transactions after which a fence has failed permanently.
        let mut refused_at = None;

        loop {
            let finding = self.read(client, proof.needs_data()).await?;
            let executed = match proof.found(finding, self.mark.may_be_late(client)) {
                ProofStep::Done(proved) => return Ok(Some(proved)),
                // The same fence would fail again.
                ProofStep::Fence(executed) if refused_at == Some(executed) => return Ok(None),
                ProofStep::Fence(executed) => executed,
                ProofStep::Deleted => return Ok(None),
            };

            let Err(error) = client.multi(proof.fence(&self.path)).await else {
                return Ok(Some(Proved { executed, is_fenced: true }));
            };
            if error.is_session_over() {
                return Err(error);
            }

            // `take`, so that the parent is created once at most.
            if is_parent_missing(&error)
                && let Some(make_parent) = make_parent.take()
            {
                let has_parent = make_parent().await;
                if has_parent {
                    continue;
                }
            }

            // After a refusal, only a late transaction or fence changes what the next read finds.
            if resends.pause(client, error).await.is_err() {
                refused_at = Some(executed);
            }
        }
    }

    /// Reads the witness after a `sync`. A node of another session counts as missing.
    async fn read(&mut self, client: &Client, needs_data: bool) -> Result<Finding, Error> {
        let Some(stat) = find_own(client, &self.path).await? else {
            return Ok(Finding::Missing);
        };
        self.czxid = stat.czxid;
        if !needs_data {
            return Ok(Finding::Witness(stat.version));
        }

        match client.retry_idempotent(|| client.get_data(&self.path)).await {
            Ok((data, stat)) => Ok(Finding::of(&data, stat.version)),
            Err(error) if error.kind() == ErrorKind::NoNode => Ok(Finding::Missing),
            Err(error) => Err(error),
        }
    }

    /// Leaves a fence in place while late transactions are possible.
    pub fn keep_as_fence(self, client: &Client) {
        OrphanNode::fence(client, &self.path).sweep();
    }

    /// Queues the deletion of the witness. The future waits for it. If the creation of the witness
    /// `is_unknown`, and may be late, the sweeper then looks for the node. It also retries a
    /// refused deletion.
    ///
    /// # Cancel safety
    /// If the future is dropped, the deletion continues, but nothing looks for a late witness.
    pub fn delete(
        self,
        client: &Client,
        is_unknown: bool,
    ) -> impl Future<Output = ()> + Send + use<> {
        let background_client = client.for_background();
        let deletion = client.delete_guaranteed(&self.path);

        async move {
            let deleted = deletion.await;
            if let Err(error) = &deleted {
                // Each witness has a new name, so the refusal is logged once for their parent.
                let parent = path::parent(&self.path).unwrap_or("/");
                let message = "cannot delete a witness node; retrying";
                log_failed_deletion(&background_client, parent, error, message);
            }

            // The deletion is the search for the witness.
            let deleted = ignore(ErrorKind::NoNode, deleted);
            let client = &background_client;
            let orphan = if is_unknown {
                OrphanNode::after_search(client, &self.path, self.mark, &deleted)
            } else {
                deleted.is_err().then(|| OrphanNode::refused(client, &self.path))
            };
            match orphan {
                Some(orphan) if deleted.is_err() => orphan.witness().logged().sweep(),
                Some(orphan) => orphan.witness().sweep(),
                None => {}
            }
        }
    }
}
