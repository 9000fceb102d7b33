//! The system behind the manual's code, and the errors that this code logs.
//!
//! The snippets have no argument for it, so it belongs to the thread of the simulation.

#![allow(clippy::disallowed_methods, reason = "tokio's clock is the simulation's virtual time")]

use std::cell::RefCell;
use std::collections::BTreeMap;
use std::future::pending;
use std::panic::resume_unwind;
use std::sync::Arc;
use std::time::Duration;

use tokio::sync::Notify;
use tokio::time::{Instant, sleep};
use znode::{Error, ErrorKind, Outcome};

use super::deposits::Deposits;

// How the statements of the snippets begin.
pub(super) const LEADER_STEP: &str = "report written";
pub(super) const REPORT: &str = "reporting";
pub(super) const ROW: &str = "importing";
pub(super) const MAIL: &str = "mailing";
pub(super) const INVOICE: &str = "sending";
pub(super) const BATCH: &str = "consuming";

/// Mails that fail until [`Database::accepts_poison`] is set: by an error, and by a panic.
pub(super) const POISON: [&str; 2] = ["wrong address", "wrong encoding"];

/// How long an item takes, so that each event meets some in flight.
pub(super) const ITEM_TIME: Duration = Duration::from_secs(1);
const STATEMENT_TIME: Duration = Duration::from_millis(5);

thread_local! {
    static DATABASE: RefCell<Database> = RefCell::default();
}

#[derive(Default)]
pub(super) struct Database {
    pub(super) is_down: bool,
    pub(super) accepts_poison: bool,
    /// The next statement that begins with one of these never gets a reply.
    pub(super) hanging: Vec<&'static str>,
    /// The errors that the snippets have logged.
    pub(super) errors: Vec<String>,
    /// Is notified when the import gets a reply, so it is about to save a checkpoint.
    pub(super) row_done: Arc<Notify>,
    /// What the instances were told about their deposits, for each customer.
    pub(super) deposits: BTreeMap<&'static str, Deposits>,
    statements: Vec<Statement>,
}

#[derive(Clone)]
pub(super) struct Statement {
    pub(super) text: String,
    pub(super) arrived_at: Instant,
    reaction: Reaction,
}

#[derive(Clone, Copy, PartialEq)]
enum Reaction {
    Executed,
    Refused,
    Hangs,
    Panics,
}

impl Database {
    fn receive(&mut self, text: String) -> Reaction {
        let hanging = self.hanging.iter().position(|start| text.starts_with(start));
        let is_poison = |mail: &str| !self.accepts_poison && text.ends_with(mail);
        let reaction = if let Some(index) = hanging {
            self.hanging.remove(index);
            Reaction::Hangs
        } else if self.is_down || is_poison(POISON[0]) {
            Reaction::Refused
        } else if is_poison(POISON[1]) {
            Reaction::Panics
        } else {
            Reaction::Executed
        };

        self.statements.push(Statement { text, arrived_at: Instant::now(), reaction });
        reaction
    }
}

pub(super) fn with<T>(access: impl FnOnce(&mut Database) -> T) -> T {
    DATABASE.with_borrow_mut(access)
}

/// Executes a statement at once, and replies later. So work that is interrupted is done twice.
///
/// The error is the client's, because it converts to the error type of each snippet.
pub(super) async fn execute(text: String) -> Result<(), Error> {
    let is_row = text.starts_with(ROW);
    let is_item = text.starts_with(MAIL) || text.starts_with(INVOICE);
    match with(|database| database.receive(text)) {
        Reaction::Executed => {}
        Reaction::Refused => {
            return Err(Error::new(ErrorKind::Unreachable, "sql", Outcome::NotSent));
        }
        Reaction::Hangs => pending().await,
        // Skips the panic hook, with which the simulation fails even for a panic that is caught.
        Reaction::Panics => resume_unwind(Box::new("a bug in the work")),
    }

    sleep(if is_item { ITEM_TIME } else { STATEMENT_TIME }).await;
    if is_row {
        with(|database| database.row_done.notify_waiters());
    }
    Ok(())
}

pub(super) fn log_error(line: String) {
    with(|database| database.errors.push(line));
}

/// Returns the statements that begin with `start`, whatever has become of them.
pub(super) fn received(start: &str) -> Vec<Statement> {
    with(|database| {
        let statements = database.statements.iter();
        statements.filter(|statement| statement.text.starts_with(start)).cloned().collect()
    })
}

/// Returns the executed statements that begin with `start`.
pub(super) fn executed(start: &str) -> Vec<Statement> {
    let mut statements = received(start);
    statements.retain(|statement| statement.reaction == Reaction::Executed);
    statements
}
