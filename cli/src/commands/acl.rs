//! `acl get` and `acl set`.

use std::pin::pin;

use futures::{Stream, StreamExt as _};
use serde_json::json;
use znode::__private::{marked_acl, unmarked_acl};
use znode::{Client, Error, ErrorKind, Stat, Version};

use super::catch_up;
use crate::failure::Failure;
use crate::output::Output;
use crate::subtree::access::is_bare_container;
use crate::transfer::if_exists;
use crate::values::{check_typed_acl, typed_acl_entry};

/// The maximum number of nodes whose lists are changed at the same time.
const CHANGES_MAX: usize = 64;

/// How often a node's ACL is read and written if other clients change it in between.
const ATTEMPTS_MAX: u32 = 16;

/// The commands of `znode acl`.
#[derive(Debug, clap::Subcommand)]
#[command(after_help = "\
Entries are scheme:id:permissions; the permissions are c(reate), d(elete), r(ead), w(rite) and
a(dmin). Without the a(dmin) permission, a server shows hashes as `x`. The entry auth::… stands for
each identity with which this command has authenticated. A digest entry has the hash of a password:
  printf %s 'user:password' | openssl dgst -sha1 -binary | base64

Examples:
  znode acl get /app
  znode acl set /app world:anyone:r auth::cdrwa
  znode acl set --recursive /app world:anyone:r auth::cdrwa")]
pub(crate) enum Acl {
    /// Prints a node's ACL
    Get {
        /// The node
        path: String,
    },
    /// Replaces a node's ACL
    Set {
        /// The node
        path: String,
        /// The new ACL's entries, as scheme:id:permissions
        #[arg(required = true, value_name = "ENTRY", value_parser = typed_acl_entry)]
        entries: Vec<znode::Acl>,
        /// Writes only if the ACL has this version (aclVersion of `znode stat`)
        #[arg(long, value_name = "N")]
        version: Option<i32>,
        /// Gives the same ACL to everything below the node, too, including ephemeral nodes
        #[arg(short = 'R', long, conflicts_with = "version")]
        recursive: bool,
    },
}

impl Acl {
    pub(crate) async fn run(&self, client: &Client, out: &mut Output) -> Result<(), Failure> {
        match self {
            Self::Get { path } => {
                let (entries, stat) = client.get_acl(path).await?;
                print_json(path, &entries, &stat, out);
                if !out.is_json() {
                    for entry in &entries {
                        out.text(&entry.to_string());
                    }
                }
            }
            Self::Set { path, entries, version, recursive: false } => {
                check_typed_acl(entries).map_err(Failure::usage)?;
                let version = version.map_or(Version::ANY, Version);
                catch_up(client, path).await?;
                let (entries, stat) = set(client, path, entries, version).await?;
                print_json(path, &entries, &stat, out);
            }
            Self::Set { path, entries, recursive: true, .. } => {
                check_typed_acl(entries).map_err(Failure::usage)?;
                set_and_report(client, path, entries, out).await?;
            }
        }
        Ok(())
    }
}

/// Replaces the ACL of a node, and returns the entries that were written. A container that was
/// created as a parent keeps its marks, and still refuses the data that it would lose. Other
/// nodes get no marks, even if `entries` has them.
pub(crate) async fn set(
    client: &Client,
    path: &str,
    entries: &[znode::Acl],
    version: Version,
) -> Result<(Vec<znode::Acl>, Stat), Error> {
    let mut attempts = 0;
    loop {
        let (old, stat) = client.get_acl(path).await?;
        let new = if is_bare_container(&old, &stat) {
            marked_acl(entries)
        } else {
            unmarked_acl(entries)
        };

        // Another client may take the container over in the meantime.
        let expected = if version == Version::ANY { stat.aversion } else { version };
        attempts += 1;
        let can_retry = version == Version::ANY && attempts < ATTEMPTS_MAX;
        match client.set_acl(path, &new, expected).await {
            Err(error) if error.kind() == ErrorKind::BadVersion && can_retry => {}
            written => return Ok((new, written?)),
        }
    }
}

/// Replaces the ACLs of a node and of everything below it. Yields each node that was changed, and
/// each error. A node that another client deletes in the meantime is no error.
pub(crate) fn set_all<'a>(
    client: &'a Client,
    path: &str,
    entries: &'a [znode::Acl],
    version: Version,
) -> impl Stream<Item = Result<(String, Vec<znode::Acl>, Stat), Error>> + use<'a> {
    let changes = client.walk(path).map(move |node| async move {
        let path = node?.path;
        let written = if_exists(set(client, &path, entries, version).await)?;
        Ok::<_, Error>(written.map(|(entries, stat)| (path, entries, stat)))
    });
    changes.buffered(CHANGES_MAX).filter_map(|changed| std::future::ready(changed.transpose()))
}

/// Nodes that deny the change are reported, and the others are still changed.
async fn set_and_report(
    client: &Client,
    path: &str,
    entries: &[znode::Acl],
    out: &mut Output,
) -> Result<(), Failure> {
    catch_up(client, path).await?;
    let mut changes = pin!(set_all(client, path, entries, Version::ANY));
    let mut last_failure = None;
    while let Some(changed) = changes.next().await {
        match changed {
            Ok((path, entries, stat)) => {
                print_json(&path, &entries, &stat, out);
                out.flush_if_full().await?;
            }
            Err(error) => {
                let is_denied = error.kind() == ErrorKind::NoAuth;
                // The caller reports the last failure.
                if let Some(earlier) = last_failure.replace(Failure::from(error)) {
                    earlier.report();
                }

                // A refusal concerns only one node. Other errors would repeat for each.
                if !is_denied {
                    break;
                }
            }
        }
    }
    last_failure.map_or(Ok(()), Err)
}

/// Prints the list of a node if the user wants JSON.
fn print_json(path: &str, entries: &[znode::Acl], stat: &Stat, out: &mut Output) {
    if out.is_json() {
        let entries: Vec<String> = entries.iter().map(ToString::to_string).collect();
        out.json(&json!({ "path": path, "acl": entries, "aclVersion": stat.aversion.0 }));
    }
}
