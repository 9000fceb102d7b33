//! The command line, and the commands that work on nodes within one short session.

pub(crate) mod acl;
mod check;
mod diff;
mod holders;
mod quota;
mod read;
mod reconfig;
mod transfer;
mod watch;
mod write;

use znode::Client;

use crate::ensembles::{EnsembleArgs, SETTINGS_HELP, Settings};
use crate::failure::{EXIT_CODES, Failure};
#[cfg(unix)]
use crate::lock::{Elect, Lock};
use crate::output::Output;
use crate::transfer::spool::Spool;
use crate::values::data;

/// Inspects and changes an Apache ZooKeeper ensemble, and runs programs under a lock
#[derive(Debug, clap::Parser)]
#[command(name = "znode", version, after_help = format!("{SETTINGS_HELP}\n\n{EXIT_CODES}"))]
pub(crate) struct CommandLine {
    #[command(flatten)]
    pub(crate) ensemble: EnsembleArgs,
    /// Prints JSON, one value per line
    #[arg(long, global = true)]
    pub(crate) json: bool,
    #[command(subcommand)]
    pub(crate) command: Command,
}

#[derive(Debug, clap::Subcommand)]
pub(crate) enum Command {
    /// Lists the children of a node, or everything below it
    Ls(read::Ls),
    /// Prints a node's data, byte for byte
    Get(read::Get),
    /// Writes a node's data
    Set(write::Set),
    /// Creates a node
    Create(write::Create),
    /// Deletes a node
    Rm(write::Rm),
    /// Prints a node's metadata (its stat)
    Stat(read::Stat),
    /// Watches a node, and prints its changes as they happen
    Watch(watch::Watch),
    /// Prints or replaces a node's ACL (access control list)
    #[command(subcommand)]
    Acl(acl::Acl),
    /// Prints, sets or removes a quota
    #[command(subcommand)]
    Quota(quota::Quota),
    /// Prints a subtree as JSON Lines
    Export(transfer::Export),
    /// Creates the nodes that `export` has printed
    Import(transfer::Import),
    /// Compares two subtrees
    Diff(diff::Diff),
    /// Prints or changes the ensemble's members
    #[command(subcommand)]
    Reconfig(reconfig::Reconfig),
    /// Checks that every server works, with test writes through each of them
    Check(check::Check),
    /// Lists the holders and waiters of locks
    Holders(holders::Holders),
    /// Runs a program while a lock is held
    #[cfg(unix)]
    Lock(Lock),
    /// Runs a program while this process is the leader
    #[cfg(unix)]
    Elect(Elect),
    /// Runs zkCli commands from a terminal or a script
    #[command(after_help = "\
Examples:
  znode shell
  znode shell < commands.txt
  echo whoami | znode shell               a single command")]
    Shell,
    /// Prints a shell completion script
    #[command(after_help = "\
Examples:
  znode completions bash > ~/.local/share/bash-completion/completions/znode
  znode completions zsh > ~/.zfunc/_znode
  znode completions fish > ~/.config/fish/completions/znode.fish")]
    Completions {
        /// The shell
        shell: clap_complete::Shell,
    },
}

impl Command {
    /// Reads the data or the confirmation of the command from standard input. Call this before a
    /// session is opened, because the client does not answer its server while this process waits
    /// for input.
    ///
    /// # Errors
    /// Returns an error if the input cannot be read, or if the user does not confirm the command.
    pub(crate) fn read_input(&self) -> Result<Vec<u8>, Failure> {
        match self {
            Self::Set(set) => Ok(data(&set.data)?),
            Self::Create(create) => Ok(data(create.data.as_deref().unwrap_or_default())?),
            Self::Rm(rm) => rm.confirm().map(|()| Vec::new()),
            _ => Ok(Vec::new()),
        }
    }

    /// Opens a session, executes the command, and closes the session.
    ///
    /// # Errors
    /// Returns why the command has failed. `out` contains what the command has found before that.
    pub(crate) async fn run(
        &self,
        settings: &Settings,
        input: &[u8],
        out: &mut Output,
    ) -> Result<(), Failure> {
        let file = match self {
            Self::Check(check) => {
                settings.wait_for_server().await?;
                return check.run(settings, out).await;
            }
            Self::Import(import) => return import.run(settings, out).await,
            Self::Diff(diff) => diff.file.as_ref(),
            _ => None,
        };
        let spool = match file {
            Some(file) => Some(Spool::read(file, None, out.progress()).await?),
            None => None,
        };
        let client = settings.connect(settings.options()).await?;
        let result = match self {
            Self::Diff(diff) => diff.run(&client, spool.as_ref(), out).await,
            _ => self.run_with(&client, input, out).await,
        };
        // If no server confirms this, the session ends at its timeout, and nothing depends on it.
        let _ = client.close().await;
        result
    }

    async fn run_with(
        &self,
        client: &Client,
        input: &[u8],
        out: &mut Output,
    ) -> Result<(), Failure> {
        match self {
            Self::Ls(ls) => ls.run(client, out).await,
            Self::Get(get) => get.run(client, out).await,
            Self::Set(set) => set.run(client, input, out).await,
            Self::Create(create) => create.run(client, input, out).await,
            Self::Rm(rm) => rm.run(client).await,
            Self::Stat(stat) => stat.run(client, out).await,
            Self::Watch(watch) => watch.run(client, out).await,
            Self::Acl(acl) => acl.run(client, out).await,
            Self::Quota(quota) => quota.run(client, out).await,
            Self::Export(export) => export.run(client, out).await,
            Self::Reconfig(reconfig) => reconfig.run(client, out).await,
            Self::Holders(holders) => holders.run(client, out).await,
            // These commands read a file, connect in another way, or need no ensemble. They are
            // executed elsewhere.
            Self::Import(_) | Self::Diff(_) => Ok(()),
            Self::Check(_) | Self::Shell | Self::Completions { .. } => Ok(()),
            #[cfg(unix)]
            Self::Lock(_) | Self::Elect(_) => Ok(()),
        }
    }
}

#[cfg(test)]
mod tests {
    use clap::CommandFactory as _;

    use super::*;

    /// Also lets `clap` check the definitions of all commands.
    #[test]
    fn help_of_each_command_contains_examples() {
        CommandLine::command().debug_assert();
        for command in CommandLine::command().get_subcommands() {
            let help = command.clone().render_help().to_string();
            assert!(help.contains("Examples:\n  znode "), "{}: {help}", command.get_name());
        }
    }
}
