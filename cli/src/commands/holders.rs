//! `holders`.

use std::time::{Duration, UNIX_EPOCH};

use serde_json::{Map, Value, json};
use znode::{Client, Stat};
use znode_recipes::Mode;

use crate::failure::Failure;
use crate::holders::{Finder, Kind, Lock, Node};
use crate::output::{Output, put_data, quoted};

/// The arguments of `znode holders`.
#[derive(Debug, clap::Args)]
#[command(after_help = "\
Lists the locks, elections and semaphores of znode, Curator and kazoo at or below a node. Each has
its holders, and then its waiters in their order. The age is that of the client's node, so it
includes the wait. The command only reads.

Below each client is its node. `znode rm` of a holder's node frees the lock at once, although the
holder may still be working, so end its process instead if you can. A queue-line is not a lock,
but the wait queue of a queue's idle workers. The calls of a mutex with a local queue share up to
four nodes, so more calls may wait than are shown. A counter's turns are not listed.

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
        let mut finder = Finder::new(client);
        let mut walk = client.walk(&self.path);
        let mut last_failure = None;
        let mut is_empty = true;
        while let Some(node) = walk.recv().await {
            match async { finder.lock_at(&node?).await }.await {
                Ok(Some(lock)) if !(lock.holders.is_empty() && lock.waiters.is_empty()) => {
                    // The workers of a queue only wait, so they do not count as a held lock.
                    is_empty &= lock.kind == Kind::QueueLine;
                    print(&lock, out);
                    out.flush_if_full().await?;
                }
                Ok(_) => {}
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
}

fn print(lock: &Lock, out: &mut Output) {
    let Lock { path, kind, holders, waiters, doubt } = lock;
    let kind_name = match kind {
        Kind::Lock => "lock",
        Kind::ReadWriteLock => "read-write-lock",
        Kind::Election => "election",
        Kind::Semaphore => "semaphore",
        Kind::QueueLine => "queue-line",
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

    /// A waiter for a semaphore gets its token only with its lease, and one for an item gets none.
    fn token(self) -> Option<String> {
        let has_token = self.is_holder || !matches!(self.kind, Kind::Semaphore | Kind::QueueLine);
        let stat = self.node.stat().filter(|_| has_token)?;
        Some(stat.czxid.to_string())
    }
}

/// Returns the age of a node by the clock of this machine, or zero if that clock is behind.
fn age(stat: &Stat) -> Duration {
    let created = Duration::from_millis(stat.ctime.try_into().unwrap_or_default());
    UNIX_EPOCH.elapsed().unwrap_or_default().saturating_sub(created)
}

/// Returns a time in its two largest units.
fn short(time: Duration) -> String {
    match time.as_secs() {
        seconds @ ..60 => format!("{seconds}s"),
        seconds @ ..3600 => format!("{}m{:02}s", seconds / 60, seconds % 60),
        seconds @ ..86_400 => format!("{}h{:02}m", seconds / 3600, seconds / 60 % 60),
        seconds => format!("{}d{:02}h", seconds / 86_400, seconds / 3600 % 24),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn age_is_shown_in_two_units() {
        let shown = [59, 61, 3660, 90_000].map(|seconds| short(Duration::from_secs(seconds)));
        assert_eq!(shown, ["59s", "1m01s", "1h01m", "1d01h"]);
    }
}
