//! The command `ls`.

use std::io;

use serde_json::json;
use znode::{Client, ErrorKind, path};

use crate::shell::answer::Answer;
use crate::shell::arguments::Arguments;
use crate::shell::error::CommandError;
use crate::shell::output::Output;
use crate::shell::text;

/// Lists the children of a node, or everything below it.
pub(super) async fn list(
    client: &Client,
    arguments: &Arguments,
    output: &mut Output<'_>,
) -> Result<Answer, CommandError> {
    let path = arguments.path()?;
    if arguments.has("R") {
        let mut listing = Listing { output, is_begun: false };
        let listed = match arguments.sets_watch() {
            true => watch_all(client, path, &mut listing).await,
            false => list_all(client, path, &mut listing).await,
        };
        listing.end()?;
        return listed.map(|()| Answer::written());
    }
    let (names, stat) = match arguments.sets_watch() {
        true => client.default_watch().get_children(path).await?,
        false => client.get_children_with_stat(path).await?,
    };
    Ok(Answer::names(names).with(arguments.has("s").then_some(&stat)))
}

/// Writes the paths of nodes as soon as they are found, because a large tree may not fit into
/// memory.
struct Listing<'a, 'b> {
    output: &'a mut Output<'b>,
    /// Whether the beginning of the JSON object is already written.
    is_begun: bool,
}

impl Listing<'_, '_> {
    fn add(&mut self, path: &str) -> io::Result<()> {
        if !self.output.is_json() {
            return self.output.line(path);
        }
        self.output.json_part(if self.is_begun { "," } else { "{\"paths\":[" })?;
        self.is_begun = true;
        self.output.json_part(&text::json(&json!(path)))
    }

    fn end(self) -> io::Result<()> {
        if self.is_begun { self.output.json_part("]}\n") } else { Ok(()) }
    }
}

/// Lists a node and everything below it in the order of `zkCli`: first all children of a node, then
/// what is below the first of them. If some nodes cannot be read, the others are listed, and the
/// first error is returned.
async fn list_all(
    client: &Client,
    path: &str,
    listing: &mut Listing<'_, '_>,
) -> Result<(), CommandError> {
    let mut refusal = None;
    let mut is_first = true;
    let mut walk = client.walk(path);
    while let Some(node) = walk.recv().await {
        match node {
            Ok(node) => {
                if is_first {
                    listing.add(&node.path)?;
                }
                for name in &node.children {
                    listing.add(&path::join(&node.path, name))?;
                }
            }
            Err(error) => refusal = refusal.or(Some(error)),
        }
        is_first = false;
    }
    refusal.map_or(Ok(()), |error| Err(error.into()))
}

/// Lists a node and everything below it as [`list_all`] does. Also sets watches on the data of the
/// first node, and on the children of each node.
async fn watch_all(
    client: &Client,
    path: &str,
    listing: &mut Listing<'_, '_>,
) -> Result<(), CommandError> {
    let watch = client.default_watch();
    watch.get_data(path).await?;
    listing.add(path)?;

    let mut first_error = None;
    let mut stack = vec![path.to_owned()];
    while let Some(parent) = stack.pop() {
        match watch.get_children(&parent).await {
            Ok((mut names, _)) => {
                names.sort_unstable();
                for name in &names {
                    listing.add(&path::join(&parent, name))?;
                }
                // In reverse order, so that the first child is visited next.
                stack.extend(names.iter().rev().map(|name| path::join(&parent, name)));
            }
            // The node was deleted after its parent was read.
            Err(error) if error.kind() == ErrorKind::NoNode => {}
            Err(error) if error.is_session_over() => return Err(error.into()),
            Err(error) => first_error = first_error.or(Some(error)),
        }
    }

    first_error.map_or(Ok(()), |error| Err(error.into()))
}
