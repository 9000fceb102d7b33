//! Subtrees as values: they are read from the server, converted to text and back, and created at
//! another path.

use std::collections::{BTreeMap, BTreeSet};
use std::fmt::{self, Write};
use std::str::FromStr;

use bytes::Bytes;

use super::walk::TreeNode;
use crate::client::Client;
use crate::error::Error;
use crate::framework::sequence_counter::advance_sequence;
use crate::ops::{Op, op_len};
use crate::types::create_mode::CreateMode;
use crate::types::path;

/// The maximum number of nodes that one transaction creates, far below the limits of a server.
const BATCH_NODES_MAX: usize = 500;
/// The maximum number of bytes of one transaction, unless a single node has more.
const BATCH_BYTES_MAX: usize = 256 * 1024;

/// The highest sequence number to which an import advances a parent's counter. Each number costs
/// two writes.
const SEQUENCE_MAX: u32 = 1_000_000;

/// The first line of a tree's text.
const HEADER: &str = "znode-tree 1";

/// A subtree as a value: the paths and the data of a node and of everything below it.
///
/// The text of a tree begins with the line `znode-tree 1`. After that it has a line for each node:
/// the path relative to the first node, a tab, and the data. In the data, printable ASCII
/// characters except `%` are written unchanged. Every other byte is written as `%` and two
/// hexadecimal digits.
///
/// ```
/// let tree: znode::Tree = "znode-tree 1\n/\t\n/rate\t0.19\n/raw\t%00%ff\n".parse()?;
/// assert_eq!(tree.nodes().count(), 3);
/// assert_eq!(tree.to_string().parse(), Ok(tree));
/// # Ok::<(), znode::InvalidTree>(())
/// ```
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Tree {
    /// The relative path and the data of each node. Each node comes before the nodes below it; the
    /// path of the first one is `/`.
    nodes: Vec<(String, Bytes)>,
}

/// The error for a text that is not a valid tree.
///
/// ```
/// let refused = "znode-tree 1\nrate\t0.19\n".parse::<znode::Tree>().unwrap_err();
/// println!("{refused}");
/// assert!(refused.to_string().starts_with("line 2 "));
/// ```
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
#[error("line {line} of the exported tree {reason}")]
pub struct InvalidTree {
    line: usize,
    reason: &'static str,
}

impl Tree {
    /// Returns the path and the data of each node. The paths are relative to the first node, whose
    /// path is `/`. A node comes before the nodes below it.
    pub fn nodes(&self) -> impl Iterator<Item = (&str, &[u8])> {
        self.nodes.iter().map(|(path, data)| (&path[..], &data[..]))
    }
}

impl Client {
    /// Reads a node and everything below it into memory.
    ///
    /// Ephemeral nodes below the node are left out, and so are ZooKeeper's own nodes
    /// (`/zookeeper`). The result is not a snapshot of a single point in time. It does not show
    /// whether a node is a container or has a time to live, and it contains no ACLs.
    ///
    /// Like any read, it can miss recent writes of other clients if its server lags behind. Call
    /// [`sync`](Self::sync) first if you need them.
    ///
    /// ```no_run
    /// # async fn example(client: znode::Client) -> Result<(), znode::Error> {
    /// let tree = client.export("/app").await?;
    /// println!("{} nodes", tree.nodes().count());
    /// # Ok(())
    /// # }
    /// ```
    ///
    /// # Errors
    /// `NoNode` if the node does not exist; the first refusal of a server, such as `NoAuth`; the
    /// end of the session.
    ///
    /// # Cancel safety
    /// Cancel safe: it only reads.
    pub async fn export(&self, path: &str) -> Result<Tree, Error> {
        let mut nodes = Vec::new();
        let mut walk = self.walk_with_data(path);

        while let Some(node) = walk.next_node().await {
            let TreeNode { path: node_path, stat, data, .. } = node?;

            // The server creates ZooKeeper's own nodes itself.
            let is_reserved = path == "/"
                && self.chroot().is_root()
                && (node_path == "/zookeeper" || node_path.starts_with("/zookeeper/"));
            // A tree needs its first node, even if that is ephemeral.
            let is_ephemeral_descendant = stat.is_ephemeral() && !nodes.is_empty();
            if is_reserved || is_ephemeral_descendant {
                continue;
            }

            let suffix = if path == "/" { &node_path[..] } else { &node_path[path.len()..] };
            let relative_path = if suffix.is_empty() { "/" } else { suffix };
            nodes.push((relative_path.to_owned(), data.unwrap_or_default()));
        }
        Ok(Tree { nodes })
    }

    /// Creates the nodes of a tree at `path` and below it. No node may exist at `path`, but its
    /// parent must exist. The new nodes are persistent and have the default ACL of this client. The
    /// client creates them from top to bottom, in transactions of up to 500 nodes.
    ///
    /// New sequential nodes get higher numbers than their imported siblings, so a copy of a queue
    /// keeps its order. For this, the client creates and deletes a child for each missing number.
    /// It does so for numbers up to 1,000,000, and logs a warning about higher ones. A tree has
    /// no counters, so the numbers of deleted children can be used again; `znode export` has them.
    ///
    /// ```no_run
    /// # async fn example(old: znode::Client, new: znode::Client) -> Result<(), znode::Error> {
    /// old.sync("/app").await?; // or the export can lack the newest writes
    /// let tree = old.export("/app").await?;
    /// let private = new.with_default_acl(vec![znode::Acl::creator_all()]);
    /// private.import("/app", &tree).await?;
    /// # Ok(())
    /// # }
    /// ```
    ///
    /// # Errors
    /// As [`multi`](Self::multi): `NodeExists`, `NoNode`, `NoAuth`, `TooLarge`. After an error, the
    /// earlier transactions remain, so a part of the tree can exist. After `ConnectionLoss`, the
    /// nodes of the transaction whose reply was lost can exist, too. In both cases, the
    /// [`Outcome`](crate::Outcome) is `Unknown`.
    ///
    /// # Cancel safety
    /// If the future is dropped, the transaction that is queued is still executed; the other nodes
    /// are not created.
    pub async fn import(&self, path: &str, tree: &Tree) -> Result<(), Error> {
        path::validate(path).map_err(|invalid| Error::invalid_path("import", invalid))?;

        let bytes_max = self.batch_bytes_max(BATCH_BYTES_MAX);
        let mut batch = Vec::new();
        let mut batch_bytes = 0;
        let mut has_created = false;
        // The highest sequence number below each parent, by the parent's relative path.
        let mut highest_numbers = BTreeMap::<&str, u32>::new();
        // The last node whose number is above `SEQUENCE_MAX`.
        let mut too_high_path = None;

        for (relative_path, data) in tree.nodes() {
            let node_path = path::join(path, relative_path);

            if let Some(number) = path::sequence(relative_path).map(i32::cast_unsigned)
                && let Some(parent) = path::parent(relative_path)
            {
                if number <= SEQUENCE_MAX {
                    let highest = highest_numbers.entry(parent).or_default();
                    *highest = number.max(*highest);
                } else {
                    too_high_path = Some(node_path.clone());
                }
            }

            let create = Op::create(node_path, data, CreateMode::Persistent);
            let len = op_len(self, &create);
            let is_full = batch.len() >= BATCH_NODES_MAX || batch_bytes + len > bytes_max;
            // A node that exceeds the limit by itself gets its own transaction.
            if is_full && !batch.is_empty() {
                self.multi(batch.drain(..)).await.map_err(|error| error.unknown_if(has_created))?;
                has_created = true;
                batch_bytes = 0;
            }
            batch_bytes += len;
            batch.push(create);
        }
        self.multi(batch).await.map_err(|error| error.unknown_if(has_created))?;

        // Otherwise new sequential nodes would overtake the imported ones, or collide with them.
        for (parent, highest) in highest_numbers {
            let advanced = advance_sequence(self, &path::join(path, parent), highest).await;
            advanced.map_err(|error| error.unknown_if(true))?;
        }
        if let Some(path) = too_high_path {
            tracing::warn!(path, "new sequential nodes get lower numbers than this imported node");
        }
        Ok(())
    }

    /// Copies a node and everything below it to the path `to`. No node may exist at `to`, but its
    /// parent must exist. This calls [`sync`](Self::sync), [`export`](Self::export) and
    /// [`import`](Self::import), so the copy has the writes that were confirmed before the call.
    ///
    /// The copies get this client's default ACL, and not the ACLs of the originals. Unless you set
    /// one, everybody can read and change them.
    ///
    /// ```no_run
    /// # async fn example(client: znode::Client) -> Result<(), znode::Error> {
    /// // `creator_all` needs a client with an identity, as from `ConnectOptions::auth`.
    /// let private = client.with_default_acl(vec![znode::Acl::creator_all()]);
    /// private.copy_all("/app", "/app-before").await?;
    /// # Ok(())
    /// # }
    /// ```
    ///
    /// # Errors
    /// Those of [`export`](Self::export) and [`import`](Self::import).
    ///
    /// # Cancel safety
    /// The same as that of [`import`](Self::import).
    pub async fn copy_all(&self, from: &str, to: &str) -> Result<(), Error> {
        for path in [from, to] {
            path::validate(path).map_err(|invalid| Error::invalid_path("copy_all", invalid))?;
        }

        self.retry_idempotent(|| self.sync(from)).await?;
        let tree = self.export(from).await?;
        self.import(to, &tree).await
    }
}

impl fmt::Display for Tree {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        writeln!(f, "{HEADER}")?;
        for (path, data) in self.nodes() {
            write!(f, "{path}\t")?;
            for byte in data {
                match byte {
                    b' '..=b'~' if *byte != b'%' => f.write_char(char::from(*byte))?,
                    byte => write!(f, "%{byte:02x}")?,
                }
            }
            writeln!(f)?;
        }
        Ok(())
    }
}

impl FromStr for Tree {
    type Err = InvalidTree;

    fn from_str(text: &str) -> Result<Self, InvalidTree> {
        let mut lines = text.lines();
        if lines.next() != Some(HEADER) {
            return Err(InvalidTree { line: 1, reason: "must be \"znode-tree 1\"" });
        }

        let mut seen = BTreeSet::new();
        let mut nodes = Vec::new();
        for (content, line) in lines.zip(2..) {
            let Some((path, escaped_data)) = content.split_once('\t') else {
                return Err(InvalidTree { line, reason: "has no tab between path and data" });
            };
            if path::validate(path).is_err() {
                return Err(InvalidTree { line, reason: "has an invalid path" });
            }

            // An import creates the nodes in this order, so each parent has to come first.
            let is_in_order = match path::parent(path) {
                None => nodes.is_empty(),
                Some(parent) => seen.contains(parent),
            };
            if !is_in_order || !seen.insert(path) {
                let reason = "repeats an earlier path, or the parent of its path is not on an \
                              earlier line";
                return Err(InvalidTree { line, reason });
            }

            let Some(data) = unescape(escaped_data) else {
                let reason = "has invalid data; expected printable ASCII, and %xx for '%' and all \
                              other bytes";
                return Err(InvalidTree { line, reason });
            };
            nodes.push((path.to_owned(), data));
        }

        if nodes.is_empty() {
            return Err(InvalidTree { line: 2, reason: "is missing; expected the node \"/\"" });
        }
        Ok(Self { nodes })
    }
}

/// Decodes the data on a line of a tree's text. Returns `None` if it is malformed.
fn unescape(text: &str) -> Option<Bytes> {
    let mut data = Vec::with_capacity(text.len());
    let mut bytes = text.bytes();
    while let Some(byte) = bytes.next() {
        let byte = match byte {
            b'%' => {
                let high = hex_digit(bytes.next()?)?;
                let low = hex_digit(bytes.next()?)?;
                (high << 4) | low
            }
            b' '..=b'~' => byte,
            _ => return None,
        };
        data.push(byte);
    }
    Some(data.into())
}

fn hex_digit(digit: u8) -> Option<u8> {
    char::from(digit).to_digit(16).and_then(|digit| digit.try_into().ok())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn arbitrary_data_can_be_converted_to_text_and_back() {
        let data: Bytes = (0..=255).collect::<Vec<u8>>().into();
        let nodes = vec![("/".to_owned(), data.clone()), ("/ä b%".to_owned(), data)];
        let tree = Tree { nodes };
        assert_eq!(tree.to_string().parse(), Ok(tree));
    }

    #[test]
    fn error_contains_the_number_of_the_invalid_line_of_a_tree() {
        for (text, line) in [
            ("", 1),
            ("znode-tree 2\n/\t\n", 1),
            ("znode-tree 1\n", 2),
            ("znode-tree 1\n/a\t\n", 2),
            ("znode-tree 1\n/\n", 2),
            ("znode-tree 1\n/\t\n/\t\n", 3),
            ("znode-tree 1\n/\t\n/a/b\t\n", 3),
            ("znode-tree 1\n/\t\n/a\t\n/a\t\n", 4),
            ("znode-tree 1\n/\t%0\n", 2),
            ("znode-tree 1\n/\t%zz\n", 2),
            ("znode-tree 1\n/\tä\n", 2),
        ] {
            assert_eq!(text.parse::<Tree>().unwrap_err().line, line, "{text:?}");
        }
    }
}
