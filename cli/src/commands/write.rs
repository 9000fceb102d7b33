//! `set`, `create` and `rm`.

use std::io::{self, IsTerminal as _, Write as _};
use std::time::Duration;

use serde_json::{Map, json};
use znode::__private::{read_after_sync, refuse_anchor, set_existing};
use znode::{Acl, Client, CreateMode, ErrorKind, Parents, Stat, Version};

use crate::failure::{Failure, exit_code};
use crate::inheritance::{InheritanceError, acl_for_create, inheriting_acl};
use crate::output::{Output, escape, put_stat};
use crate::transfer::if_exists;
use crate::values::{check_typed_acl, duration, is_blank, typed_acl_entry};

/// The arguments of `znode set`.
#[derive(Debug, clap::Args)]
#[command(after_help = "\
Examples:
  znode set /app/rate 0.19
  znode set /app/config - < config.yaml
  znode set --create /app/rate 0.19
  znode set /app/rate 0.21 --version 3    fails with exit code 4 if others have written since
  znode set /app/rate ''                  empties the node, which empty input does not")]
pub(crate) struct Set {
    /// The node
    path: String,
    /// The new data; `-` reads all of standard input, including the newline that `echo` adds
    #[arg(allow_negative_numbers = true)]
    pub(crate) data: String,
    /// Creates the node and its parents if they do not exist, with the ACL of the node above them
    #[arg(long, conflicts_with = "version")]
    create: bool,
    /// Writes only if the data has this version, as `znode stat` prints it
    #[arg(long, value_name = "N")]
    version: Option<i32>,
}

/// The arguments of `znode create`.
#[derive(Debug, clap::Args)]
#[command(after_help = "\
Prints the new node's path. An ephemeral node exists as long as the command runs.

Examples:
  znode create /app/config - < config.yaml
  znode create --parents /app/jobs/todo
  znode create --sequential /app/jobs/job- 'to do'
  znode create --ttl 1h /app/lease
  znode create --ephemeral /app/here $HOSTNAME &
  znode create --acl auth::cdrwa /app/secret - < secret.txt")]
pub(crate) struct Create {
    /// The node, or the prefix of its name with --sequential
    path: String,
    /// Its data; `-` reads all of standard input, including the newline that `echo` adds
    #[arg(allow_negative_numbers = true)]
    pub(crate) data: Option<String>,
    /// Appends a sequence number to the name. The server increases it for each new node
    #[arg(short, long)]
    sequential: bool,
    /// Creates an ephemeral node, which is deleted when this command ends
    #[arg(short, long)]
    ephemeral: bool,
    /// Creates a container, which the server deletes some time after its last child is gone
    #[arg(short, long, conflicts_with_all = ["sequential", "ephemeral", "ttl"])]
    container: bool,
    /// Creates a TTL node, which the server deletes if it is childless and unchanged for this long
    #[arg(short, long, value_name = "TIME", value_parser = duration, conflicts_with = "ephemeral")]
    ttl: Option<Duration>,
    /// Also creates the missing parents of the node, with the same ACL
    #[arg(short, long)]
    parents: bool,
    /// An ACL entry, as scheme:id:permissions; can be repeated. Default: the parent's ACL
    #[arg(long, value_name = "ENTRY", value_parser = typed_acl_entry)]
    acl: Vec<Acl>,
}

/// The arguments of `znode rm`.
#[derive(Debug, clap::Args)]
#[command(after_help = "\
Examples:
  znode rm /app/jobs/job-0000000007
  znode rm --recursive /app/jobs          asks before it deletes anything
  znode rm --recursive --yes /app/jobs")]
pub(crate) struct Rm {
    /// The node
    path: String,
    /// Deletes everything below it, too
    #[arg(short, long)]
    recursive: bool,
    /// Does not ask before a recursive deletion
    #[arg(short, long)]
    yes: bool,
    /// Deletes the node only if its data has this version
    #[arg(long, value_name = "N", conflicts_with = "recursive")]
    version: Option<i32>,
}

impl Set {
    pub(crate) async fn run(
        &self,
        client: &Client,
        data: &[u8],
        out: &mut Output,
    ) -> Result<(), Failure> {
        self.check_input(client, data).await?;

        let stat = if self.create {
            self.create_or_set(client, data).await?
        } else {
            let version = self.version.map_or(Version::ANY, Version);
            client.set_data(&self.path, data, version).await.map_err(|error| {
                let advice = [(ErrorKind::NoNode, "add --create to create it")];
                Failure::with_advice(&error, &advice)
            })?
        };

        if out.is_json() {
            let mut object = Map::new();
            object.insert("path".to_owned(), json!(self.path));
            put_stat(&mut object, &stat);
            out.json(&object.into());
        }
        Ok(())
    }

    async fn create_or_set(&self, client: &Client, data: &[u8]) -> Result<Stat, Failure> {
        let (path, mode) = (&self.path, CreateMode::Persistent);
        let stored = match inheriting_acl(client, path).await {
            // A node that exists needs no ACL.
            Err(hidden @ InheritanceError::Hidden(_)) => {
                return if_exists(set_existing(client, path, data).await)?
                    .ok_or_else(|| hidden.into());
            }
            client => {
                client?.create_or_set_with_parents(path, data, mode, Parents::Persistent).await
            }
        };
        Ok(*stored?.stat())
    }

    /// Refuses to replace data by what a failed command leaves in a pipe: nothing, or the line end
    /// of an `echo`.
    async fn check_input(&self, client: &Client, data: &[u8]) -> Result<(), Failure> {
        if self.data != "-" || !is_blank(data) {
            return Ok(());
        }

        let path = &self.path;
        let stored = if_exists(read_after_sync(client, path, || client.get_data(path)).await)?;
        if stored.is_none_or(|(stored, _)| is_blank(&stored)) {
            return Ok(());
        }
        Err(Failure::usage(format!(
            "the input is empty, so the data of {path:?} was not replaced; to empty the node, \
             pass '' instead of -"
        )))
    }
}

impl Create {
    pub(crate) async fn run(
        &self,
        client: &Client,
        data: &[u8],
        out: &mut Output,
    ) -> Result<(), Failure> {
        let client = match &self.acl[..] {
            [] => self.inherit(client).await?,
            acl => {
                check_typed_acl(acl).map_err(Failure::usage)?;
                client.with_default_acl(acl.to_vec())
            }
        };

        let mode = self.mode();
        let created = if self.parents {
            client.create_with_parents(&self.path, data, mode, Parents::Persistent).await
        } else {
            client.create(&self.path, data, mode).await
        };
        let created = created.map_err(|error| {
            let advice = [
                (ErrorKind::NoNode, "add --parents to create the parent, too"),
                (ErrorKind::NodeExists, "use `znode set` to replace its data"),
            ];
            Failure::with_advice(&error, &advice)
        })?;

        out.line(&created.path, &json!({ "path": created.path }));
        if !mode.is_ephemeral() {
            return Ok(());
        }

        // An ephemeral node needs its session, so the command runs until that ends.
        out.flush().await?;
        let mut states = client.states();
        while states.recv().await.is_some() {}
        let what =
            format!("the session has ended, so the ephemeral node {:?} is deleted", created.path);
        Err(Failure::new(exit_code::NO_CONNECTION, what))
    }

    /// Returns a client that gives the node, and its new parents, the ACL of the node above them.
    async fn inherit(&self, client: &Client) -> Result<Client, Failure> {
        let refusal = match acl_for_create(client, &self.path).await {
            Ok(acl) => return Ok(client.with_default_acl(acl)),
            Err(InheritanceError::Client(error)) => return Err(error.into()),
            Err(refusal) => refusal,
        };

        // Scripts treat the exit code for an existing node as a success.
        let exists = match client.exists(&self.path).await {
            Ok(stat) => stat.is_some(),
            // Only the node's own ACL can deny this.
            Err(error) => error.kind() == ErrorKind::NoAuth,
        };
        if exists && !self.sequential {
            let what = format!("create {:?}: {}", self.path, ErrorKind::NodeExists);
            return Err(Failure::new(exit_code::CONFLICT, what));
        }
        Err(Failure::new(exit_code::DENIED, format!("{refusal}; or choose it with --acl")))
    }

    fn mode(&self) -> CreateMode {
        match (self.sequential, self.ephemeral, self.ttl) {
            _ if self.container => CreateMode::Container,
            (false, _, Some(ttl)) => CreateMode::PersistentTtl { ttl },
            (true, _, Some(ttl)) => CreateMode::PersistentSequentialTtl { ttl },
            (false, false, None) => CreateMode::Persistent,
            (true, false, None) => CreateMode::PersistentSequential,
            (false, true, None) => CreateMode::Ephemeral,
            (true, true, None) => CreateMode::EphemeralSequential,
        }
    }
}

impl Rm {
    /// Asks the user for confirmation before a recursive deletion.
    ///
    /// # Errors
    /// Returns an error if the answer is no, or if standard input is not a terminal.
    pub(crate) fn confirm(&self) -> Result<(), Failure> {
        if !self.recursive || self.yes {
            return Ok(());
        }
        if !io::stdin().is_terminal() {
            let what = "--recursive needs a confirmation, but standard input is not a terminal; \
                        add --yes to confirm the deletion";
            return Err(Failure::usage(what));
        }
        let mut question = io::stderr().lock();
        write!(question, "Delete {} and everything below it? [y/N] ", escape(&self.path))?;
        question.flush()?;
        let mut answer = String::new();
        io::stdin().read_line(&mut answer)?;
        match answer.trim() {
            "y" | "Y" | "yes" => Ok(()),
            _ => Err(Failure::new(exit_code::NO, "nothing was deleted")),
        }
    }

    pub(crate) async fn run(&self, client: &Client) -> Result<(), Failure> {
        if self.recursive {
            return Ok(client.delete_all(&self.path).await?);
        }
        refuse_anchor("delete", &self.path)?;
        let version = self.version.map_or(Version::ANY, Version);
        client.delete(&self.path, version).await.map_err(|error| {
            let advice = [(ErrorKind::NotEmpty, "add --recursive to delete them, too")];
            Failure::with_advice(&error, &advice)
        })
    }
}

#[cfg(test)]
mod tests {
    use clap::Parser;

    use super::*;

    #[derive(Parser)]
    struct Line {
        #[command(flatten)]
        create: Create,
    }

    #[test]
    fn command_line_options_select_the_create_mode() {
        let ttl = Duration::from_secs(60);
        for (options, mode) in [
            ("", CreateMode::Persistent),
            ("-s", CreateMode::PersistentSequential),
            ("-e", CreateMode::Ephemeral),
            ("-se", CreateMode::EphemeralSequential),
            ("-c", CreateMode::Container),
            ("--ttl=1m", CreateMode::PersistentTtl { ttl }),
            ("-st60", CreateMode::PersistentSequentialTtl { ttl }),
        ] {
            let words = ["create", "/a", options].into_iter().filter(|word| !word.is_empty());
            assert_eq!(Line::parse_from(words).create.mode(), mode, "{options}");
        }
        for options in ["-ce", "-cs", "-ct1", "-et1"] {
            assert!(Line::try_parse_from(["create", "/a", options]).is_err(), "{options}");
        }
    }
}
