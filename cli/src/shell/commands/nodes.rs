//! Commands that create, read, write and delete nodes.

use std::time::Duration;

use serde_json::json;
use znode::__private::{is_anchor, refuse_anchor};
use znode::{Client, CreateMode, ErrorKind, Op, Version};

use super::access::parse_acl;
use crate::commands::catch_up;
use crate::inheritance::acl_for_create;
use crate::shell::answer::Answer;
use crate::shell::arguments::Arguments;
use crate::shell::error::CommandError;
use crate::shell::text::{from_base64, hex_dump, one_line, to_base64};

pub(super) async fn create(client: &Client, arguments: &Arguments) -> Result<Answer, CommandError> {
    let ttl = arguments.number("t")?.map(Duration::from_millis);
    let mode = match (arguments.has("s"), arguments.has("e"), arguments.has("c"), ttl) {
        (false, false, false, None) => CreateMode::Persistent,
        (true, false, false, None) => CreateMode::PersistentSequential,
        (false, true, false, None) => CreateMode::Ephemeral,
        (true, true, false, None) => CreateMode::EphemeralSequential,
        (false, false, true, None) => CreateMode::Container,
        (false, false, false, Some(ttl)) => CreateMode::PersistentTtl { ttl },
        (true, false, false, Some(ttl)) => CreateMode::PersistentSequentialTtl { ttl },
        _ => {
            let problem =
                "-c cannot be combined with -s, -e or -t, and -e cannot be combined with -t";
            return Err(arguments.problem(problem.to_owned()));
        }
    };

    let path = arguments.path()?;
    let data = arguments.find(1).unwrap_or_default();
    let acl = match arguments.find(2) {
        Some(acl) => parse_acl(acl).map_err(|problem| arguments.problem(problem))?,
        None => acl_for_create(client, path).await?,
    };
    let created = client.create_with_acl(path, data, mode, &acl).await?;

    let text = format!("Created {}", one_line(&created.path));
    Ok(Answer::new(text, json!({ "created": created.path })))
}

/// Deletes a node. `delete path version` is the older form of `delete -v version path`.
pub(super) async fn delete(client: &Client, arguments: &Arguments) -> Result<Answer, CommandError> {
    let version = match arguments.find(1) {
        Some(_) if arguments.has("v") => {
            return Err(arguments.problem("the version is given twice".to_owned()));
        }
        Some(version) => Version(version.parse().map_err(|_| arguments.not_a_number(version))?),
        None => arguments.version()?,
    };
    let path = arguments.path()?;
    refuse_anchor("delete", path)?;
    client.delete(path, version).await?;
    Ok(Answer::done())
}

pub(super) async fn delete_all(
    client: &Client,
    arguments: &Arguments,
) -> Result<Answer, CommandError> {
    let path = arguments.path()?;
    match arguments.number::<usize>("b")? {
        Some(nodes) if path != "/" => delete_in_batches(client, path, nodes.max(1)).await?,
        // The client chooses the size of the transactions, and refuses to delete the root.
        _ => client.delete_all(path).await?,
    }
    Ok(Answer::done())
}

/// Deletes a node and everything below it, the deepest nodes first. Each transaction deletes this
/// number of nodes. If a reply is lost, or if other clients change the tree in the meantime, the
/// client chooses the transactions for the rest of the tree. So it does for a tree with an anchor,
/// which must not be separated from its parent.
async fn delete_in_batches(client: &Client, path: &str, nodes: usize) -> Result<(), znode::Error> {
    catch_up(client, path).await?;
    let mut paths = Vec::new();
    let mut walk = client.walk(path);
    while let Some(node) = walk.recv().await {
        paths.push(node?.path);
    }
    if paths.iter().any(|path| is_anchor(path)) {
        return client.delete_all(path).await;
    }

    for batch in paths.rchunks(nodes) {
        let deletions = batch.iter().rev().map(|path| Op::delete(path, Version::ANY));
        match client.multi(deletions).await {
            Ok(_) => {}
            Err(error) if is_transient(error.kind()) => {
                return match client.delete_all(path).await {
                    // The node existed before, so it is deleted now.
                    Err(error) if error.kind() == ErrorKind::NoNode => Ok(()),
                    deleted => deleted,
                };
            }
            Err(error) => return Err(error),
        }
    }
    Ok(())
}

/// Returns whether the deletion of a tree can continue after this error.
fn is_transient(error: ErrorKind) -> bool {
    matches!(error, ErrorKind::NoNode | ErrorKind::NotEmpty | ErrorKind::ConnectionLoss)
}

pub(super) async fn get(client: &Client, arguments: &Arguments) -> Result<Answer, CommandError> {
    let path = arguments.path()?;
    let (data, stat) = match arguments.sets_watch() {
        true => client.default_watch().get_data(path).await?,
        false => client.get_data(path).await?,
    };
    let text = String::from_utf8_lossy(&data);
    // Data that is not valid UTF-8 cannot be represented as text.
    let value = if arguments.has("b") || std::str::from_utf8(&data).is_err() {
        json!({ "data": text, "base64": to_base64(&data) })
    } else {
        json!({ "data": text })
    };
    let answer = if arguments.has("x") {
        Answer::new(hex_dump(&data), value)
    } else if arguments.has("b") {
        Answer::new(to_base64(&data), value)
    } else {
        Answer::data(data.to_vec(), value)
    };
    Ok(answer.with(arguments.has("s").then_some(&stat)))
}

pub(super) async fn set(client: &Client, arguments: &Arguments) -> Result<Answer, CommandError> {
    let path = arguments.path()?;
    let text = arguments.word(1)?;
    let data = if arguments.has("b") {
        let data = from_base64(text);
        data.ok_or_else(|| arguments.problem("the data is not valid base64".to_owned()))?
    } else {
        text.as_bytes().to_vec()
    };
    let stat = client.set_data(path, data, arguments.version()?).await?;
    Ok(Answer::done().with(arguments.has("s").then_some(&stat)))
}

pub(super) async fn stat(client: &Client, arguments: &Arguments) -> Result<Answer, CommandError> {
    let path = arguments.path()?;
    let stat = match arguments.sets_watch() {
        true => client.default_watch().exists(path).await?,
        false => client.exists(path).await?,
    };
    match stat {
        Some(stat) => Ok(Answer::done().with(Some(&stat))),
        None => Err(CommandError::Missing(path.to_owned())),
    }
}

/// Returns the number of nodes below a node, at any depth.
pub(super) async fn count(client: &Client, arguments: &Arguments) -> Result<Answer, CommandError> {
    let count = client.get_all_children_number(arguments.path()?).await?;
    Ok(Answer::new(count.to_string(), json!({ "count": count })))
}

pub(super) async fn ephemerals(
    client: &Client,
    arguments: &Arguments,
) -> Result<Answer, CommandError> {
    let prefix = arguments.find(0).unwrap_or("/");
    Ok(Answer::names(client.get_ephemerals(prefix).await?))
}
