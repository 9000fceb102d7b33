//! `reconfig show`, `reconfig add` and `reconfig remove`.

use serde_json::json;
use znode::{Client, ErrorKind};

use crate::failure::Failure;
use crate::output::Output;

/// The commands of `znode reconfig`.
#[derive(Debug, clap::Subcommand)]
#[command(after_help = "\
`add` and `remove` require `reconfigEnabled=true` in the servers' zoo.cfg, and permission to write
/zookeeper/config. Both commands print the new configuration.

Examples:
  znode reconfig show
  znode reconfig add 'server.4=zk4:2888:3888:participant;2181'
  znode reconfig remove 2")]
pub(crate) enum Reconfig {
    /// Prints the ensemble's members
    Show,
    /// Adds servers, or changes the addresses and roles of members
    Add {
        /// A server as in a dynamic configuration file
        #[arg(required = true, value_name = "SERVER")]
        servers: Vec<String>,
    },
    /// Removes servers
    Remove {
        /// A server's id
        #[arg(required = true, value_name = "ID")]
        ids: Vec<u64>,
    },
}

impl Reconfig {
    pub(crate) async fn run(&self, client: &Client, out: &mut Output) -> Result<(), Failure> {
        let no_servers: [&str; 0] = [];
        let config = match self {
            Self::Show => client.get_config().await,
            Self::Add { servers } => {
                let no_ids: [u64; 0] = [];
                client.reconfig(&znode::Reconfig::incremental(servers, no_ids)).await
            }
            Self::Remove { ids } => {
                let change = znode::Reconfig::incremental(no_servers, ids.iter().copied());
                client.reconfig(&change).await
            }
        };

        let (config, _) = config.map_err(|error| {
            let advice = "set `reconfigEnabled=true` in each server's zoo.cfg";
            Failure::with_advice(&error, &[(ErrorKind::Unimplemented, advice)])
        })?;

        let config = String::from_utf8_lossy(&config);
        if out.is_json() {
            let members: Vec<&str> =
                config.lines().filter(|line| line.starts_with("server.")).collect();
            let version = config.lines().find_map(|line| line.strip_prefix("version="));
            out.json(&json!({ "members": members, "version": version }));
        } else {
            for line in config.lines() {
                out.text(line);
            }
        }
        Ok(())
    }
}
