//! `holders`.

use std::collections::BTreeSet;
use std::pin::pin;

use futures::StreamExt;
use serde_json::{Map, Value, json};
use znode::{Client, Error, TreeNode};
use znode_recipes::Mode;

use crate::failure::Failure;
use crate::holders::{Finder, Kind, Lock, Node};
use crate::output::{Output, age, put_data, quoted, short};

/// The maximum number of nodes whose locks are read at the same time.
const NODES_MAX: usize = 64;

/// The arguments of `znode holders`.
#[derive(Debug, clap::Args)]
#[command(after_help = "\
Lists the locks, elections and semaphores of znode, Curator and kazoo at or below a node. Each has
its holders, and then its waiters in their order. The age is that of the client's node, so it
includes the wait. The command only reads.

Below each client is its node. `znode rm` of a holder's node frees the lock at once, although the
holder may still be working, so end its process instead if you can. A queue-line is not a lock,
but the wait queue of a queue's idle workers. A counter's turns are not listed.

The holders of queue-claims are the workers that have items. They are also shown for the queue's own
path, unless it has another path for its claims.

Examples:
  znode holders /locks
  znode holders --json /locks/backup | jq -r '.holders[].data'")]
pub(crate) struct Holders {
    /// The node
    #[arg(default_value = "/")]
    path: String,
}

impl Holders {
    /// Nodes that cannot be read are reported, and the other locks are still listed.
    pub(crate) async fn run(&self, client: &Client, out: &mut Output) -> Result<(), Failure> {
        let finder = Finder::new(client);
        let look = async |node: Result<TreeNode, Error>| self.locks_at(&finder, &node?).await;
        let mut found = pin!(client.walk(&self.path).map(look).buffered(NODES_MAX));
        // The walk meets each semaphore at several nodes.
        let mut semaphores = BTreeSet::new();
        let mut last_failure = None;
        let mut is_empty = true;
        while let Some(locks) = found.next().await {
            match locks {
                Ok(mut locks) => {
                    locks.retain(|lock| {
                        lock.kind != Kind::Semaphore || semaphores.insert(lock.path.clone())
                    });
                    for lock in locks {
                        // The workers of a queue only wait, so they do not count as a held lock.
                        is_empty &= lock.kind == Kind::QueueLine;
                        print(&lock, out);
                    }
                    out.flush_if_full().await?;
                }
                // The caller reports the last failure.
                Err(error) => {
                    if let Some(earlier) = last_failure.replace(Failure::from(error)) {
                        earlier.report();
                    }
                }
            }
        }

        if is_empty && last_failure.is_none() && !out.is_json() {
            out.text(&format!("no lock is held at or below {}", self.path));
        }
        last_failure.map_or(Ok(()), Err)
    }

    /// Returns what has holders or waiters at a node of the walk.
    async fn locks_at(&self, finder: &Finder<'_>, node: &TreeNode) -> Result<Vec<Lock>, Error> {
        let mut locks = Vec::from_iter(finder.lock_at(node).await?);
        locks.extend(finder.claims_among(&node.path, &node.children).await?);
        // The claims of a queue are beside it, where a walk that begins at the queue does not come.
        if node.path == self.path && node.path != "/" {
            locks.extend(finder.claims_of_queue(node).await?);
        }

        locks.retain(|lock| !(lock.holders.is_empty() && lock.waiters.is_empty()));
        Ok(locks)
    }
}

fn print(lock: &Lock, out: &mut Output) {
    let Lock { path, kind, holders, waiters, doubt } = lock;
    let kind_name = match kind {
        Kind::Lock => "lock",
        Kind::ReadWriteLock => "read-write-lock",
        Kind::Election => "election",
        Kind::Semaphore => "semaphore",
        Kind::QueueLine => "queue-line",
        Kind::QueueClaims => "queue-claims",
    };

    let is_persistent = |node: &&Node| node.stat().is_some_and(|stat| !stat.is_ephemeral());
    let persistent_warning = holders.iter().chain(waiters).find(is_persistent).map(|node| {
        format!("the node {:?} belongs to no session, so no server will delete it", node.path)
    });
    let warnings: Vec<&String> = doubt.iter().chain(&persistent_warning).collect();

    let holders = holders.iter().map(|node| Row { node, kind: *kind, is_holder: true });
    let waiters = waiters.iter().map(|node| Row { node, kind: *kind, is_holder: false });
    if out.is_json() {
        return out.json(&json!({
            "path": path,
            "kind": kind_name,
            "holders": holders.map(Row::json).collect::<Value>(),
            "waiters": waiters.map(Row::json).collect::<Value>(),
            "warnings": warnings,
        }));
    }

    out.text(&format!("{path} ({kind_name})"));
    for row in holders.chain(waiters) {
        out.text(&format!("  {}  {}", row.verb(), row.text()));
        out.text(&format!("         node {}", row.node.path));
    }
    for warning in warnings {
        out.text(&format!("  warning: {warning}"));
    }
}

/// What is printed about one holder or waiter.
#[derive(Clone, Copy)]
struct Row<'a> {
    node: &'a Node,
    kind: Kind,
    is_holder: bool,
}

impl Row<'_> {
    fn verb(self) -> &'static str {
        match (self.is_holder, self.kind) {
            (false, _) => "waits",
            (true, Kind::Election) => "leads",
            (true, _) => "holds",
        }
    }

    fn text(self) -> String {
        let mode = self.mode().map(|mode| format!("{mode:<7}")).unwrap_or_default();
        let Some((data, stat)) = &self.node.contents else {
            return format!("{mode}you may not read its node {}", self.node.path);
        };
        let [session, token] =
            [self.session(), self.token()].map(|id| id.unwrap_or_else(|| "none".to_owned()));
        let age = short(age(stat));
        let data = quoted(&String::from_utf8_lossy(data));
        format!("{mode}session {session}  age {age:<6}  token {token}  {data}")
    }

    fn json(self) -> Value {
        let mut object = Map::new();
        let age_ms = self.node.stat().map(|stat| age(stat).as_millis());
        object.insert("node".to_owned(), json!(self.node.path));
        object.insert("session".to_owned(), json!(self.session()));
        object.insert("age_ms".to_owned(), json!(age_ms));
        object.insert("token".to_owned(), json!(self.token()));
        object.extend(self.mode().map(|mode| ("mode".to_owned(), json!(mode))));
        if let Some((data, _)) = &self.node.contents {
            put_data(&mut object, data);
        }
        object.into()
    }

    fn mode(self) -> Option<&'static str> {
        let mode = if self.node.mode == Mode::Shared { "read" } else { "write" };
        (self.kind == Kind::ReadWriteLock).then_some(mode)
    }

    fn session(self) -> Option<String> {
        let stat = self.node.stat().filter(|stat| stat.is_ephemeral())?;
        Some(stat.ephemeral_owner.to_string())
    }

    /// A waiter for a semaphore gets its token only with its lease, and a worker gets none.
    fn token(self) -> Option<String> {
        let has_token = match self.kind {
            Kind::Lock | Kind::ReadWriteLock | Kind::Election => true,
            Kind::Semaphore => self.is_holder,
            Kind::QueueLine | Kind::QueueClaims => false,
        };
        let stat = self.node.stat().filter(|_| has_token)?;
        Some(stat.czxid.to_string())
    }
}
