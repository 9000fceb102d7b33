//! How processes use `transact`. Checks that each transaction is committed at most once,
//! atomically, and on exactly the data that it has read.

use znode::{Error, ErrorKind, Parents, TransactionContext, Zxid};
use znode_testing::__private::Write;

use super::calls::Effect;
use super::exemptions::Exemption;
use super::history::{END_OF_TIME, History};
use super::process::Process;
use super::views::text;
use super::{Run, locked, server_path};

const PARENT: &str = "/cells";
const CELLS: [&str; 3] = ["/cells/a", "/cells/b", "/cells/c"];

#[derive(Debug, Default)]
pub(super) struct Observations {
    /// The transactions of a run. Each one writes its index, so its commits can be found.
    transactions: Vec<Transaction>,
}

/// A call of `transact` or `transact_proven`.
#[derive(Debug, Clone)]
struct Transaction {
    /// The newest zxid that the client had seen before the call.
    since: Zxid,
    /// A zxid after the call.
    until: Zxid,
    reads: Vec<&'static str>,
    writes: Vec<&'static str>,
    /// The data that the last attempt has read, for each cell in `reads`.
    result: Result<Vec<Option<String>>, Effect>,
}

impl Observations {
    pub(super) fn after_restore(&self) -> Self {
        let transactions = self.transactions.iter().map(|transaction| Transaction {
            writes: Vec::new(),
            result: Err(Effect::Unknown),
            ..transaction.clone()
        });
        Self { transactions: transactions.collect() }
    }
}

impl Transaction {
    /// Returns the cells that the transaction deletes: those that it has found and does not write.
    fn deletions(&self, run: &Run, found: &[Option<String>]) -> Vec<&'static str> {
        if !run.swarm.has_witness || self.writes.is_empty() {
            return Vec::new();
        }
        let mut deletions = Vec::new();
        for (cell, data) in self.reads.iter().zip(found) {
            if data.is_some() && !self.writes.contains(cell) {
                deletions.push(*cell);
            }
        }
        deletions
    }

    /// Returns whether the cells that the transaction reads had the data `found` after `zxid`.
    fn has_read_state_at(&self, history: &History, found: &[Option<String>], zxid: Zxid) -> bool {
        let states = self.reads.iter().map(|cell| history.at(&server_path(cell), zxid).map(text));
        states.eq(found.iter().cloned())
    }
}

/// Runs a transaction that reads and writes random cells.
///
/// Promise (outcome): each error has a cause, and a conflict needs a concurrent write.
pub(super) async fn transact(process: &Process) -> Option<()> {
    let client = process.client();
    let parent = process.path(PARENT);
    let seen_at_start = process.last_seen_zxid();
    client.ensure_path(&parent, Parents::Persistent).await.ok()?;

    let since = client.last_zxid();
    let context = process.begin_call();
    let transaction = Transaction {
        since,
        until: END_OF_TIME,
        reads: draw_cells(process),
        writes: draw_cells(process),
        result: Err(Effect::Unknown),
    };
    let observed = &process.run.observed.transactions;
    let index = locked(observed).transactions.len();
    locked(observed).transactions.push(transaction.clone());

    let body = |tx: TransactionContext| attempt(process, &transaction, index, tx);
    let result = if process.once_in(2) {
        process.call(client.transact(body)).await?
    } else {
        process.call(client.transact_proven(&parent, body)).await?
    };
    process.count_use();
    let until = Zxid(client.last_zxid().0 + 1);

    if let Err(error) = &result {
        let was_raced = CELLS.iter().any(|cell| context.was_written(&server_path(cell)));
        let all_nodes = format!("{}*", server_path(PARENT));
        let is_explained = (error.kind() == ErrorKind::Conflict && was_raced)
            || context.explains(error)
            || process.run.is_exempt(Exemption::Error, &all_nodes, seen_at_start..);
        assert!(is_explained, "no fault explains this error: {error}");
    }

    let record = &mut locked(observed).transactions[index];
    record.until = until;
    record.result = result.map_err(|error| Effect::of_failure(error.outcome()));
    Some(())
}

fn draw_cells(process: &Process) -> Vec<&'static str> {
    CELLS.into_iter().filter(|_| process.once_in(2)).collect()
}

/// Runs the body of a transaction once, and returns the data that it has read.
async fn attempt(
    process: &Process,
    transaction: &Transaction,
    index: usize,
    tx: TransactionContext,
) -> Result<Vec<Option<String>>, Error> {
    if process.run.swarm.has_witness {
        tx.witness(&process.path(PARENT)).await?;
    }

    let mut found = Vec::new();
    for cell in &transaction.reads {
        let data = tx.get(&process.path(cell)).await?;
        found.push(data.map(|data| String::from_utf8_lossy(&data).into_owned()));
    }
    if process.once_in(4) {
        process.work().await;
    }

    for cell in &transaction.writes {
        tx.set(&process.path(cell), index.to_string());
    }
    for cell in transaction.deletions(&process.run, &found) {
        tx.delete(&process.path(cell));
    }
    Ok(found)
}

/// Promise (outcome): a transaction is committed as a whole, at most once, and as its result says.
pub(super) fn audit(run: &Run, history: &History) {
    let all_writes: Vec<Write> =
        history.paths(&server_path(PARENT)).flat_map(|(_, writes)| writes).cloned().collect();
    let written: Vec<(Zxid, String)> = all_writes
        .iter()
        .filter_map(|write| Some((write.zxid, text(write.node.as_ref()?))))
        .collect();
    let witnesses = format!("{}/*-witness", server_path(PARENT));

    for (index, transaction) in locked(&run.observed.transactions).transactions.iter().enumerate() {
        let own_writes = written.iter().filter(|(_, data)| *data == index.to_string());
        let mut commits: Vec<_> = own_writes.map(|(zxid, _)| *zxid).collect();
        let is_atomic = commits.is_empty() || commits.len() >= transaction.writes.len();
        assert!(is_atomic, "a part of a transaction is missing");
        commits.dedup();

        // Without its witness, a commit whose reply was lost seems not to have happened.
        let effect = Effect::of(&transaction.result);
        let commits_max = usize::from(effect != Effect::NotApplied);
        if commits.len() > commits_max
            && run.is_exempt(Exemption::Witness, &witnesses, transaction.since..transaction.until)
        {
            continue;
        }

        if !transaction.writes.is_empty() {
            effect.check(commits.len(), "a transaction");
        }
        check_serializable(run, history, &all_writes, transaction, commits.first().copied());
    }
}

/// Promise (recipe): a successful transaction has read the state right before its commit. One that
/// writes nothing has read a state that existed at some time since it began.
fn check_serializable(
    run: &Run,
    history: &History,
    all_writes: &[Write],
    transaction: &Transaction,
    commit: Option<Zxid>,
) {
    let Ok(found) = &transaction.result else { return };

    let is_serializable = if let Some(commit) = commit {
        for cell in transaction.deletions(run, found) {
            assert!(history.at(&server_path(cell), commit).is_none(), "a deletion is missing");
        }
        transaction.has_read_state_at(history, found, Zxid(commit.0 - 1))
    } else {
        let later =
            all_writes.iter().map(|write| write.zxid).filter(|zxid| *zxid > transaction.since);
        let mut moments = later.chain([transaction.since]);
        moments.any(|zxid| transaction.has_read_state_at(history, found, zxid))
    };
    if is_serializable {
        return;
    }

    let span = transaction.since..commit.unwrap_or(transaction.until);
    let is_exempt = transaction
        .reads
        .iter()
        .any(|cell| run.is_exempt(Exemption::Transact, &server_path(cell), span.clone()));
    assert!(is_exempt, "a transaction was committed on other data than it has read");
}
