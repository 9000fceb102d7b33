//! `ls`, `get` and `stat`.

use serde_json::{Map, json};
use znode::{Client, ErrorKind, TreeNode};

use crate::failure::{Failure, exit_code};
use crate::output::{Output, put_data, put_stat, stat_fields};

/// The arguments of `znode ls`.
#[derive(Debug, clap::Args)]
#[command(after_help = "\
Examples:
  znode ls /app
  znode ls -R /app                        /app and every path below it
  znode ls -R --json / | jq -r 'select(.dataLength > 100000).path'")]
pub(crate) struct Ls {
    /// The node
    #[arg(default_value = "/")]
    path: String,
    /// Prints the path of the node and of everything below it
    #[arg(short = 'R', long)]
    recursive: bool,
}

/// The arguments of `znode get`.
#[derive(Debug, clap::Args)]
#[command(after_help = "\
Into a file or a pipe, prints exactly the node's bytes, without a trailing newline. On a terminal,
control characters are escaped. With --json, data that is not text is in `data_base64` instead of
`data`.

Examples:
  znode get /app/config > config.yaml
  znode get --json /app/config | jq .dataVersion")]
pub(crate) struct Get {
    /// The node
    path: String,
}

/// The arguments of `znode stat`.
#[derive(Debug, clap::Args)]
#[command(after_help = "\
Examples:
  znode stat /app/config
  znode stat /app/ready > /dev/null 2>&1; [ $? = 3 ] && echo 'the node does not exist'")]
pub(crate) struct Stat {
    /// The node
    path: String,
}

impl Ls {
    pub(crate) async fn run(&self, client: &Client, out: &mut Output) -> Result<(), Failure> {
        if self.recursive {
            return self.walk(client, out).await;
        }
        let mut names = client.get_children(&self.path).await?;
        names.sort_unstable();
        if out.is_json() {
            out.json(&json!({ "path": self.path, "children": names }));
        } else {
            for name in &names {
                out.text(name);
            }
        }
        Ok(())
    }

    /// Lists a node and everything below it. Nodes that cannot be read are reported, and the others
    /// are still listed.
    async fn walk(&self, client: &Client, out: &mut Output) -> Result<(), Failure> {
        let mut last_failure = None;
        let mut walk = client.walk(&self.path);
        while let Some(node) = walk.recv().await {
            match node {
                Ok(TreeNode { path, stat, .. }) if out.is_json() => {
                    let mut object = Map::new();
                    object.insert("path".to_owned(), json!(path));
                    put_stat(&mut object, &stat);
                    out.json(&object.into());
                }
                Ok(node) => out.text(&node.path),
                Err(error) => {
                    // The caller reports the last failure.
                    if let Some(failure) = last_failure.replace(Failure::from(error)) {
                        failure.report();
                    }
                }
            }
            out.flush_if_full().await?;
        }
        last_failure.map_or(Ok(()), Err)
    }
}

impl Get {
    pub(crate) async fn run(&self, client: &Client, out: &mut Output) -> Result<(), Failure> {
        let (data, stat) = client.get_data(&self.path).await?;
        if !out.is_json() {
            out.data(&data);
            return Ok(());
        }
        let mut object = Map::new();
        object.insert("path".to_owned(), json!(self.path));
        put_data(&mut object, &data);
        put_stat(&mut object, &stat);
        out.json(&object.into());
        Ok(())
    }
}

impl Stat {
    pub(crate) async fn run(&self, client: &Client, out: &mut Output) -> Result<(), Failure> {
        let Some(stat) = client.exists(&self.path).await? else {
            let what = format!("{:?}: {}", self.path, ErrorKind::NoNode);
            return Err(Failure::new(exit_code::NO_NODE, what));
        };
        if out.is_json() {
            let mut object = Map::new();
            object.insert("path".to_owned(), json!(self.path));
            put_stat(&mut object, &stat);
            out.json(&object.into());
        } else {
            for (name, text, _) in stat_fields(&stat) {
                out.text(&format!("{name} = {text}"));
            }
        }
        Ok(())
    }
}
