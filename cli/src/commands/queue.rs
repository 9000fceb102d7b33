//! `queue ls`, `queue put` and `queue move`.

use std::time::Duration;

use clap::builder::NonEmptyStringValueParser;
use serde_json::{Map, json};
use znode::{Client, ErrorKind};
use znode_recipes::__private::{StoredItem, StoredQueue, Transfer};
use znode_recipes::Item;

use crate::failure::Failure;
use crate::inheritance::inheriting_acl;
use crate::output::{Output, age, put_data, quoted, short};
use crate::values::{duration, is_blank};

/// The number of items that `ls` reads at the same time. Each can have a megabyte.
const READS_MAX: usize = 100;

/// The commands of `znode queue`.
#[derive(Debug, clap::Subcommand)]
#[command(after_help = "\
Examples:
  znode queue ls /queues/mail-failed --limit 10
  znode queue put /queues/mail 'to Ada' --priority -1
  znode queue move /queues/mail-failed /queues/mail    retries the dead letters")]
pub(crate) enum Queue {
    /// Lists the items in their order, with their attempts, claim, delay and data
    Ls(Ls),
    /// Puts an item into a queue, and creates the queue if it does not exist
    Put(Put),
    /// Moves the items to another queue, where their attempts start over
    Move(Move),
}

/// The arguments of `znode queue ls`.
#[derive(Debug, clap::Args)]
#[command(after_help = "\
With --json, an item has the fields node, age_ms, attempts, priority, id, claimed_by (a session),
delay_ms, warning, and data or data_base64. Times are measured by the clock of this machine.")]
pub(crate) struct Ls {
    /// The queue
    path: String,
    /// Lists only the first N items
    #[arg(long, value_name = "N")]
    limit: Option<usize>,
    /// The parent of the queue's claims, which is Curator's lock path. Default: PATH-locks
    #[arg(long, value_name = "NODE")]
    claims: Option<String>,
}

/// The arguments of `znode queue put`.
#[derive(Debug, clap::Args)]
#[command(after_help = "\
The workers of any kind of queue take an item without options, except those of a simple queue. An
option must fit the kind of queue. The command can check that only while the queue has items.")]
pub(crate) struct Put {
    /// The queue
    path: String,
    /// The item's data; `-` reads all of standard input, including the newline that `echo` adds
    #[arg(allow_negative_numbers = true)]
    pub(crate) data: String,
    /// The priority, for a queue by priority. The smallest number comes first
    #[arg(long, value_name = "N", group = "key", allow_negative_numbers = true)]
    priority: Option<i32>,
    /// The time until the item is due, for a delayed queue
    #[arg(long, value_name = "TIME", group = "key", value_parser = duration)]
    delay: Option<Duration>,
    /// The id, for a queue with ids
    #[arg(long, group = "key", value_parser = NonEmptyStringValueParser::new())]
    id: Option<String>,
}

/// The arguments of `znode queue move`.
#[derive(Debug, clap::Args)]
#[command(after_help = "\
The items keep their order, and their priorities, ids or due times. Each one moves in a transaction,
so the command can be interrupted and run again. Workers can keep running: the items that they have
stay, and so do those that arrive after the start. The capacity of TO is not checked, and its kind
only while it has items. In a delayed queue, dead letters come first.")]
pub(crate) struct Move {
    /// The queue that has the items
    from: String,
    /// The queue that gets them. It must exist
    to: String,
    /// Moves only the first N items
    #[arg(long, value_name = "N")]
    limit: Option<usize>,
    /// The parent of the claims of FROM, which is Curator's lock path. Default: FROM-locks
    #[arg(long, value_name = "NODE")]
    claims: Option<String>,
}

impl Queue {
    pub(crate) async fn run(
        &self,
        client: &Client,
        data: &[u8],
        out: &mut Output,
    ) -> Result<(), Failure> {
        match self {
            Self::Ls(ls) => ls.run(client, out).await,
            Self::Put(put) => put.run(client, data).await,
            Self::Move(transfer) => transfer.run(client, out).await,
        }
    }
}

impl Ls {
    async fn run(&self, client: &Client, out: &mut Output) -> Result<(), Failure> {
        let queue = StoredQueue::list(client, &self.path, self.claims.as_deref()).await?;
        let count = queue.item_count();
        let shown = self.limit.map_or(count, |limit| limit.min(count));

        for first in (0..shown).step_by(READS_MAX) {
            for item in queue.read(first..shown.min(first + READS_MAX)).await? {
                print(&item, out);
            }
            out.flush_if_full().await?;
        }

        if shown < count && !out.is_json() {
            out.text(&format!("and {} more", count - shown));
        }
        Ok(())
    }
}

impl Put {
    async fn run(&self, client: &Client, data: &[u8]) -> Result<(), Failure> {
        if self.data == "-" && is_blank(data) {
            let what =
                "the input is empty, so no item was put; for an empty item, pass '' instead of -";
            return Err(Failure::usage(what));
        }

        let item = Item::new(data);
        let item = match (self.priority, self.delay, &self.id) {
            (Some(priority), ..) => item.with_priority(priority),
            (_, Some(delay), _) => item.with_delay(delay),
            (.., Some(id)) => item.with_id(id),
            (None, None, None) => item,
        };

        let client = inheriting_acl(client, &self.path).await?;
        Ok(StoredQueue::put(&client, &self.path, item).await?)
    }
}

impl Move {
    async fn run(&self, client: &Client, out: &mut Output) -> Result<(), Failure> {
        let source = StoredQueue::list(client, &self.from, self.claims.as_deref()).await?;
        let writer = inheriting_acl(client, &self.to).await?;
        let target = StoredQueue::list(&writer, &self.to, None).await.map_err(|error| {
            let advice = [(ErrorKind::NoNode, "`znode create` makes an empty queue")];
            match error.client_error() {
                Some(cause) => Failure::with_advice(cause, &advice),
                None => error.into(),
            }
        })?;
        let mut transfer =
            Transfer::prepare(&source, target, self.limit.unwrap_or(usize::MAX)).await?;

        let progress = out.progress().clone();
        progress.begin("moving", u64::try_from(transfer.remaining()).ok());
        while transfer.remaining() > 0 {
            let before = transfer.moved;
            transfer.step().await?;
            (before..transfer.moved).for_each(|_| progress.count());
            progress.set_summary(format!(
                "at least {} items were moved; the same command moves the others",
                transfer.moved
            ));
        }
        progress.set_summary("");

        let Transfer { moved, claimed, .. } = transfer;
        let text = match claimed {
            0 => format!("items moved: {moved}"),
            _ => format!("items moved: {moved}; left to the workers that have them: {claimed}"),
        };
        let value = json!({ "from": self.from, "to": self.to, "moved": moved, "claimed": claimed });
        out.line(&text, &value);
        Ok(())
    }
}

/// Prints a line for each item in a node, and one for a node without any.
fn print(item: &StoredItem, out: &mut Output) {
    match &item.data {
        Ok(batch) if batch.is_empty() => print_line(item, &[], Some("an empty batch"), out),
        Ok(batch) => batch.iter().for_each(|data| print_line(item, data, None, out)),
        Err(data) => print_line(item, data, Some("compressed, or not an item"), out),
    }
}

fn print_line(item: &StoredItem, data: &[u8], warning: Option<&str>, out: &mut Output) {
    let StoredItem { path, stat, attempts, priority, id, claimed_by, delay, .. } = item;
    if out.is_json() {
        let fields = [
            ("node", json!(path)),
            ("age_ms", json!(age(stat).as_millis())),
            ("attempts", json!(attempts)),
            ("priority", json!(priority)),
            ("id", json!(id)),
            ("claimed_by", json!(claimed_by.map(|session| session.to_string()))),
            ("delay_ms", json!(delay.map(|delay| delay.as_millis()))),
            ("warning", json!(warning)),
        ];
        let mut object = Map::from_iter(fields.map(|(name, value)| (name.to_owned(), value)));
        put_data(&mut object, data);
        return out.json(&object.into());
    }

    let parts = [
        Some(format!("{path}  age {:<6}  attempts {attempts}", short(age(stat)))),
        priority.map(|priority| format!("priority {priority}")),
        id.as_ref().map(|id| format!("id {}", quoted(id))),
        claimed_by.map(|session| format!("claimed by {session}")),
        delay.map(|delay| format!("delayed for {}", short(delay))),
        warning.map(|warning| format!("({warning})")),
        Some(quoted(&String::from_utf8_lossy(data))),
    ];
    out.text(&parts.into_iter().flatten().collect::<Vec<_>>().join("  "));
}
