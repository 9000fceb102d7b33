//! Creates the nodes of a subtree in batches, and then sets their sequence counters and ACLs.

use std::collections::BTreeMap;
use std::mem;

use futures::future::try_join_all;

use super::{Node, is_in_subtree};
use crate::client::Client;
use crate::error::{Error, ErrorKind, with_advice};
use crate::framework::sequence_counter::advance_sequence;
use crate::ops::identities::has_identity;
use crate::ops::{Op, op_len};
use crate::proto::Version;
use crate::types::acl::Acl;
use crate::types::acl_rules::of_copy;
use crate::types::create_mode::CreateMode;
use crate::types::path;

/// The maximum number of nodes that one transaction creates, far below the limits of a server.
const BATCH_NODES_MAX: usize = 500;
/// The maximum number of bytes of one transaction, unless a single node has more.
const BATCH_BYTES_MAX: usize = 256 * 1024;

/// The highest sequence number to which an import advances a parent's counter. Each number costs
/// two writes.
const SEQUENCE_MAX: u32 = 1_000_000;

/// The maximum number of ACLs that are written at the same time.
const ACL_REQUESTS_MAX: usize = 256;
/// The maximum number of sequence counters that are advanced at the same time.
const COUNTERS_MAX: usize = 64;

/// The number of open parents from which a depth-first copy completes them early. Until then, the
/// client keeps its permissions, so it can delete a copy that has failed.
const OPEN_PARENTS_MAX: usize = 1_000;

/// The bytes of a transaction's request that creates one node, besides its path, data and ACL.
const CREATE_REQUEST_LEN: usize = 42;
/// The bytes of an entry of an ACL in a request, besides its scheme and id.
const ACL_ENTRY_LEN: usize = 12;

/// Creates a subtree. Each node must be added before the nodes below it.
pub(super) struct Writer<'a> {
    client: &'a Client,
    root: &'a str,
    batch: Vec<Op>,
    batch_bytes: usize,
    has_created: bool,
    /// The parents that need a write when the nodes below them exist, by their relative paths.
    open_parents: BTreeMap<String, OpenParent>,
    /// The last node whose number is above `SEQUENCE_MAX`.
    too_high_path: Option<String>,
}

#[derive(Default)]
struct OpenParent {
    /// The highest sequence number of its children.
    highest_number: Option<u32>,
    last_acl: Option<Vec<Acl>>,
}

/// The ACLs of a node that an import creates.
struct NewAcls {
    /// The ACL with which the node is created.
    first: Vec<Acl>,
    /// The ACL that replaces it when the nodes below exist.
    last: Option<Vec<Acl>>,
}

impl<'a> Writer<'a> {
    pub(super) fn new(client: &'a Client, root: &'a str) -> Self {
        Self {
            client,
            root,
            batch: Vec::new(),
            batch_bytes: 0,
            has_created: false,
            open_parents: BTreeMap::new(),
            too_high_path: None,
        }
    }

    /// Makes an error describe the whole copy, of which a part may exist.
    pub(super) fn failed(&self, error: Error) -> Error {
        error.unknown_if(self.has_created)
    }

    /// Checks that the client would send a transaction that creates only this node.
    pub(super) fn check(&self, node: &Node, has_children: bool) -> Result<(), Error> {
        let client = self.client;
        let path = path::join(self.root, &node.path);
        let acl = self.acls_of_copy(&path, node, has_children)?.first;

        let entry_len = |entry: &Acl| ACL_ENTRY_LEN + entry.scheme().len() + entry.id().len();
        let acl_len: usize = acl.iter().map(entry_len).sum();
        let len_without_data = CREATE_REQUEST_LEN + client.chroot.full(&path).len() + acl_len;
        let len_max = client.shared().request_len_max;

        // Most data fits as it is, and need not be compressed twice.
        if len_without_data + node.data.len() <= len_max {
            return Ok(());
        }
        let len = len_without_data + client.compression.encode(&node.data).len();
        if len > len_max {
            return Err(Error::too_large("import", len, len_max).with_path(Some(&path)));
        }
        Ok(())
    }

    /// Adds a node to the batch. If the batch is full, it is sent first.
    pub(super) async fn add(&mut self, node: &Node, has_children: bool) -> Result<(), Error> {
        let path = path::join(self.root, &node.path);
        let acls = self.acls_of_copy(&path, node, has_children);
        let acls = acls.map_err(|error| self.failed(error))?;
        let create = Op::create_with_acl(&path, &node.data, CreateMode::Persistent, &acls.first);

        // A node that exceeds the limit by itself gets its own transaction.
        let len = op_len(self.client, &create);
        let bytes_max = self.client.batch_bytes_max(BATCH_BYTES_MAX);
        if self.batch.len() >= BATCH_NODES_MAX || self.batch_bytes + len > bytes_max {
            self.send_batch().await?;
        }
        self.batch_bytes += len;
        self.batch.push(create);

        if let Some(acl) = acls.last {
            self.open_parents.entry(node.path.clone()).or_default().last_acl = Some(acl);
        }
        if let Some(number) = path::sequence(&node.path).map(i32::cast_unsigned)
            && let Some(parent) = path::parent(&node.path)
        {
            if number <= SEQUENCE_MAX {
                let parent = self.open_parents.entry(parent.to_owned()).or_default();
                parent.highest_number = parent.highest_number.max(Some(number));
            } else {
                self.too_high_path = Some(path);
            }
        }
        Ok(())
    }

    /// If many parents are open, completes those that a depth-first copy has left when it has
    /// reached the node `last`.
    pub(super) async fn limit_open_parents(&mut self, last: &Node) -> Result<(), Error> {
        if self.open_parents.len() < OPEN_PARENTS_MAX {
            return Ok(());
        }
        let parents = mem::take(&mut self.open_parents).into_iter();
        let (ancestors, left) = parents.partition(|(parent, _)| is_in_subtree(&last.path, parent));
        self.open_parents = ancestors;
        self.complete(left).await
    }

    /// Creates the remaining nodes, and completes all parents.
    pub(super) async fn finish(mut self) -> Result<(), Error> {
        let parents = mem::take(&mut self.open_parents);
        self.complete(parents).await?;

        if let Some(path) = self.too_high_path {
            tracing::warn!(path, "new sequential nodes get lower numbers than this imported node");
        }
        Ok(())
    }

    async fn send_batch(&mut self) -> Result<(), Error> {
        if self.batch.is_empty() {
            return Ok(());
        }
        self.batch_bytes = 0;
        let created = self.client.multi(self.batch.drain(..)).await;
        created.map_err(|error| self.failed(error))?;
        self.has_created = true;
        Ok(())
    }

    async fn complete(&mut self, parents: BTreeMap<String, OpenParent>) -> Result<(), Error> {
        self.send_batch().await?;

        let client = self.client;
        let mut counters = Vec::new();
        let mut last_acls = Vec::new();
        for (parent, OpenParent { highest_number, last_acl }) in parents {
            let path = path::join(self.root, &parent);
            counters.extend(highest_number.map(|highest| (path.clone(), highest)));
            last_acls.extend(last_acl.map(|acl| (path, acl)));
        }

        // Otherwise new sequential nodes would overtake the imported ones, or collide with them.
        for nodes in counters.chunks(client.pipeline_len(COUNTERS_MAX)) {
            let advances =
                nodes.iter().map(|(path, highest)| advance_sequence(client, path, *highest));
            try_join_all(advances).await.map_err(|error| self.failed(error))?;
        }

        for nodes in last_acls.chunks(ACL_REQUESTS_MAX) {
            let write = |(path, acl): &(String, Vec<Acl>)| client.set_acl(path, acl, Version::ANY);
            for written in client.pipeline(nodes, ACL_REQUESTS_MAX, write).await {
                written.map_err(|error| self.failed(error))?;
            }
        }
        Ok(())
    }

    /// Returns the ACLs for the copy of `node` at `path`.
    fn acls_of_copy(&self, path: &str, node: &Node, has_children: bool) -> Result<NewAcls, Error> {
        let client = self.client;
        let Some(original) = &node.acl else {
            let first = client.acl_for_new_node("import", path)?.to_vec();
            return Ok(NewAcls { first, last: None });
        };

        let acl = of_copy(original, client.default_acl.or_open()).map_err(|reason| {
            let error = Error::refused("import", ErrorKind::InvalidAcl);
            with_advice(error.with_path(Some(path)), reason)
        })?;
        let own_access = Acl::creator_all();
        if has_children && !acl.contains(&own_access) && has_identity(client) {
            let first = acl.iter().chain([&own_access]).cloned().collect();
            return Ok(NewAcls { first, last: Some(acl) });
        }
        Ok(NewAcls { first: acl, last: None })
    }
}
