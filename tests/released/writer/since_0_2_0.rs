//! Writes what version 0.2.0 has added: containers whose ACLs have marks, archived decisions, split
//! batches, the time to live in a node's child, signatures of members, and the text of a tree with
//! ACLs.

use std::path::Path;
use std::time::Duration;

use znode::{Acl, Client, ConnectOptions, CreateMode, Parents, Perms};
use znode_recipes::{Partitioner, Queue, TtlNode, TwoPhaseCommit, Vote};

use crate::Error;
use crate::since_0d719cc9::DECADES;
use crate::since_bd513e01::SESSION_TIMEOUT;

pub async fn write_containers(client: &Client) -> Result<(), Error> {
    let crwd = Perms::CREATE | Perms::READ | Perms::WRITE | Perms::DELETE;
    let without_admin = client.with_default_acl(vec![Acl::new(crwd, "world", "anyone")?]);

    // The child keeps the server from deleting the container.
    for (client, name) in [(client, "refusing"), (client, "written"), (&without_admin, "crwd")] {
        let child = format!("/marked/{name}/child");
        client.create_with_parents(&child, "", CreateMode::Persistent, Parents::Container).await?;
    }
    client.create_or_set("/marked/written", "kept", CreateMode::Persistent).await?;
    Ok(())
}

pub async fn write_decisions(client: &Client) -> Result<(), Error> {
    let refunds = TwoPhaseCommit::new(client, "/refunds");
    for (id, vote, retention) in
        [("kept", Vote::Yes, DECADES), ("expired", Vote::No, Duration::from_secs(1))]
    {
        let proposal = refunds.clone().with_retention(retention).propose(id, ["bank"], "").await?;
        let ballot = refunds.ballots("bank").recv().await.ok_or("a ballot")??;
        ballot.vote(vote).await?.decision().await?.applied().await?;
        proposal.outcome().await?;
    }
    Ok(())
}

/// Leaves the items `b` and `c` of a batch whose first item is done.
pub async fn write_split_batch(client: &Client) -> Result<(), Error> {
    // As Curator's `putMulti` writes it.
    const BATCH: &[u8] = b"\0\x01\0\x01\x01\0\0\0\x01a\x01\0\0\0\x01b\x01\0\0\0\x01c\x02";

    let mode = CreateMode::PersistentSequential;
    client.create_with_parents("/queues/split/queue-", BATCH, mode, Parents::Persistent).await?;
    let queue = Queue::new(client, "/queues/split");
    queue.put("later").await?;
    Ok(queue.take().await?.ack().await?)
}

pub async fn write_ttl_node(client: &Client) -> Result<(), Error> {
    let (_, child_created) = client.exists_watched("/lease/touch").await?;
    // The handle creates the child after the node, and only until it is dropped.
    let lease = TtlNode::new(client, "/lease", DECADES, "held")?;
    lease.until_created().await?;
    tokio::time::timeout(Duration::from_secs(60), child_created).await??;
    Ok(())
}

/// Leaves the nodes of a member that has crashed.
pub async fn write_signature(servers: &str) -> Result<(), Error> {
    let crashing = ConnectOptions::new().session_timeout(SESSION_TIMEOUT).connect(servers).await?;
    let _share = Partitioner::new(&crashing, "/tables", ["a", "b"])?.join("crashed").await?;
    crashing.detach().await?;
    Ok(())
}

pub async fn write_tree(client: &Client, directory: &Path) -> Result<(), Error> {
    let tree = client.export("/exported").await?;
    Ok(std::fs::write(directory.join("tree.txt"), tree.to_string())?)
}
