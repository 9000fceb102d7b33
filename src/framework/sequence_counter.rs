//! Advances the counter from which a server takes the numbers of sequential nodes.
//!
//! Each node counts how many children were created below it. No request sets this counter. So a
//! copy of a queue would begin with low numbers again, which overtake or collide with those of the
//! copied items. The only way to advance the counter is to create and delete children.

use crate::client::Client;
use crate::client::internals::ClientInternals;
use crate::error::Error;
use crate::ops::{Op, op_len};
use crate::proto::{Stat, Version};
use crate::types::create_mode::CreateMode;
use crate::types::path;

/// The maximum number of children that one transaction creates and deletes.
const BATCH_STEPS_MAX: usize = 500;
/// The maximum number of bytes of one such transaction, far below the limits of a server.
const BATCH_BYTES_MAX: usize = 256 * 1024;

/// Returns the number that the next sequential child of the node gets.
pub fn sequence_counter(stat: &Stat) -> u32 {
    // `cversion` counts creations and deletions.
    stat.cversion.wrapping_add(stat.num_children).cast_unsigned() / 2
}

/// Makes sure that later sequential children of a node get numbers above `highest`. Other
/// clients never see the children that this creates, but their watches fire.
///
/// # Errors
/// `NoNode`; `NoAuth` without the READ, CREATE and DELETE permissions; `ConnectionLoss`.
///
/// # Cancel safety
/// If the future is dropped, the counter may have advanced by a part of the distance.
pub async fn advance_sequence(client: &Client, parent: &str, highest: u32) -> Result<(), Error> {
    let stat = client.retry_idempotent(|| client.exists(parent)).await?;
    let counter = stat.map_or(0, |stat| sequence_counter(&stat));

    // One step uses up one number, and leaves no child behind.
    let filler = path::join(parent, &format!("znode-filler-{:x}", client.random()));
    let acl = client.default_acl.or_open();
    let create = Op::create_with_acl(&filler, "", CreateMode::Persistent, acl);
    let step = [create, Op::delete(&filler, Version::ANY)];
    let step_len: usize = step.iter().map(|op| op_len(client, op)).sum();
    let steps_per_batch =
        (client.batch_bytes_max(BATCH_BYTES_MAX) / step_len).clamp(1, BATCH_STEPS_MAX);

    let client = client.without_compression();
    let mut numbers = counter..=highest;
    while !numbers.is_empty() {
        let steps = numbers.by_ref().take(steps_per_batch).count();
        let ops = (0..steps).flat_map(|_| step.clone());
        client.multi(ops).await?;
    }
    Ok(())
}
