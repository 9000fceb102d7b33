//! `watch`.

use std::future::ready;
use std::io;
use std::pin::pin;

use serde_json::{Value, json};
use znode::{AddWatchMode, Client, ErrorKind, EventType, Stat, WatchUpdate, WatchedEvent, Zxid};

use crate::failure::{Failure, exit_code, report};
use crate::output::{Output, reader_ended};

/// What the user is told if the server does not know persistent watches.
const NEEDS_VERSION: &str = "`znode watch` needs ZooKeeper 3.6 or later";

/// The arguments of `znode watch`.
#[derive(Debug, clap::Args)]
#[command(after_help = "\
The node need not exist. When the watch is set, the command prints `watching` on standard error. It
prints every change after that. If the connection is lost, the command prints a line about it, and
one change if the node has changed in the meantime. Changes further below can be missed.

Examples:
  znode watch /app/config
  znode watch --recursive --json /app | jq -r .path
  znode watch --count 1 /app/ready        waits for one change")]
pub(crate) struct Watch {
    /// The node
    path: String,
    /// Watches everything below it, too
    #[arg(short = 'R', long)]
    recursive: bool,
    /// Ends after this many changes; by default the command runs until it is interrupted
    #[arg(short = 'n', long, value_name = "N")]
    count: Option<u64>,
}

/// What is known about the watched node: its state at the start, changed by the events since then.
#[derive(Debug, Clone, Copy)]
enum NodeState {
    Missing,
    /// `czxid` is `None` if only an event has reported the node.
    Exists {
        czxid: Option<Zxid>,
        version: i32,
        cversion: i32,
    },
}

impl Watch {
    pub(crate) async fn run(&self, client: &Client, out: &mut Output) -> Result<(), Failure> {
        let mode = match self.recursive {
            true => AddWatchMode::PersistentRecursive,
            false => AddWatchMode::Persistent,
        };

        // This read comes before the watch, so each event is newer.
        let before = client.exists(&self.path);
        let mut watcher = client.add_watch(&self.path, mode).await.map_err(|error| {
            Failure::with_advice(&error, &[(ErrorKind::Unimplemented, NEEDS_VERSION)])
        })?;
        let mut known = before.await.ok().map(NodeState::new);
        report(&format!("watching {}", self.path));

        let mut reader_ended = pin!(reader_ended());
        // The state of the node after a gap. It is compared once the events before it are handled.
        let mut after_gap = None;
        let mut changes = 0;
        while self.count.is_none_or(|count| changes < count) {
            let update = tokio::select! {
                biased;
                update = watcher.recv() => update,
                Some(now) = ready(after_gap) => {
                    after_gap = None;
                    let old = known.replace(now);
                    if let Some(kind) = old.and_then(|old| old.change(now, self.recursive)) {
                        let event = WatchedEvent { kind, path: self.path.clone(), zxid: None };
                        print(&WatchUpdate::Event(event), out).await?;
                        changes += 1;
                    }
                    continue;
                }
                error = &mut reader_ended => return Err(error.into()),
            };
            let Some(update) = update else {
                let what = format!("the session has ended: {}", client.state());
                return Err(Failure::new(exit_code::NO_CONNECTION, what));
            };

            print(&update, out).await?;
            match &update {
                WatchUpdate::Event(event) => {
                    changes += 1;
                    if event.path == self.path {
                        known = known.map(|known| known.after(event.kind));
                        // The event may be newer than the state that was read after the gap.
                        if after_gap.is_some() {
                            after_gap = self.read(client).await;
                        }
                    }
                }
                WatchUpdate::Lagged(dropped) => {
                    changes += dropped;
                    known = None;
                    after_gap = self.read(client).await;
                }
                WatchUpdate::Gap => after_gap = self.read(client).await,
                WatchUpdate::Unsupported => {
                    return Err(Failure::new(
                        exit_code::OTHER,
                        format!("{update}; {NEEDS_VERSION}"),
                    ));
                }
                _ => return Err(Failure::new(exit_code::OTHER, update.to_string())),
            }
        }
        Ok(())
    }

    /// Reads the state of the node. Returns `None` if this client may not read it, or if the
    /// session has ended, which the watcher reports.
    async fn read(&self, client: &Client) -> Option<NodeState> {
        client.retry_idempotent(|| client.exists(&self.path)).await.ok().map(NodeState::new)
    }
}

impl NodeState {
    fn new(stat: Option<Stat>) -> Self {
        stat.map_or(Self::Missing, |stat| Self::Exists {
            czxid: Some(stat.czxid),
            version: stat.version.0,
            cversion: stat.cversion,
        })
    }

    fn after(mut self, event: EventType) -> Self {
        match (event, &mut self) {
            (EventType::NodeCreated, _) => {
                self = Self::Exists { czxid: None, version: 0, cversion: 0 }
            }
            (EventType::NodeDeleted, _) => self = Self::Missing,
            (EventType::NodeDataChanged, Self::Exists { version: count, .. })
            | (EventType::NodeChildrenChanged, Self::Exists { cversion: count, .. }) => {
                *count = count.wrapping_add(1);
            }
            _ => {}
        }
        self
    }

    /// Returns the event that leads from this state to another one, if they differ. A recursive
    /// watch has no events about lists of children.
    fn change(self, now: Self, is_recursive: bool) -> Option<EventType> {
        match (self, now) {
            (Self::Missing, Self::Missing) => None,
            (Self::Missing, _) => Some(EventType::NodeCreated),
            (_, Self::Missing) => Some(EventType::NodeDeleted),
            (Self::Exists { czxid: Some(old), .. }, Self::Exists { czxid: Some(new), .. })
                if old != new =>
            {
                Some(EventType::NodeCreated)
            }
            (Self::Exists { version: old, .. }, Self::Exists { version: new, .. })
                if old != new =>
            {
                Some(EventType::NodeDataChanged)
            }
            (Self::Exists { cversion: old, .. }, Self::Exists { cversion: new, .. }) => {
                (old != new && !is_recursive).then_some(EventType::NodeChildrenChanged)
            }
        }
    }
}

async fn print(update: &WatchUpdate, out: &mut Output) -> io::Result<()> {
    out.line(&update.to_string(), &to_json(update));
    out.flush().await
}

fn to_json(update: &WatchUpdate) -> Value {
    match update {
        WatchUpdate::Event(event) => json!({
            "event": format!("{:?}", event.kind),
            "path": event.path,
            "zxid": event.zxid.map(|zxid| zxid.to_string()),
        }),
        WatchUpdate::Lagged(count) => json!({ "event": "Lagged", "count": count }),
        other => json!({ "event": format!("{other:?}") }),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn json_output_uses_the_event_names_of_zookeeper() {
        let path = "/a".to_owned();
        let event = WatchedEvent { kind: EventType::NodeCreated, path, zxid: Some(Zxid(31)) };
        let expected = json!({ "event": "NodeCreated", "path": "/a", "zxid": "0x1f" });
        assert_eq!(to_json(&WatchUpdate::Event(event)), expected);
        assert_eq!(to_json(&WatchUpdate::Gap), json!({ "event": "Gap" }));
    }
}
