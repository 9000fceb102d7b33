//! How programs use `transact`. Checks that each transaction is committed at most once, as a whole,
//! and on exactly the data that it has read.

use znode::{ErrorKind, Parents, TransactionContext, Zxid};

use super::calls::Effect;
use super::exemptions::Excuse;
use super::history::History;
use super::process::Program;
use super::views::text;
use super::{Run, locked, rooted};

const PARENT: &str = "/cells";
const CELLS: [&str; 3] = ["/cells/a", "/cells/b", "/cells/c"];

/// The transactions of a run. Each one writes its index.
#[derive(Debug, Default)]
pub(super) struct Notes(Vec<Call>);

#[derive(Debug, Clone)]
struct Call {
    /// The newest transaction that the client had seen before the call.
    since: Zxid,
    /// A transaction after the call.
    ended: Zxid,
    reads: Vec<&'static str>,
    writes: Vec<&'static str>,
    /// The data that the last attempt has read.
    result: Result<Vec<Option<String>>, Effect>,
}

impl Notes {
    pub(super) fn after_restore(&self) -> Self {
        let unknown =
            |call: &Call| Call { writes: Vec::new(), result: Err(Effect::Unknown), ..call.clone() };
        Self(self.0.iter().map(unknown).collect())
    }
}

impl Call {
    /// Returns the nodes that the transaction deletes: those that it has found and does not write.
    fn deletions(&self, run: &Run, found: &[Option<String>]) -> Vec<&'static str> {
        let deletes = run.swarm.has_witness && !self.writes.is_empty();
        let cells = self.reads.iter().zip(found).filter(|(_, data)| deletes && data.is_some());
        cells.map(|(cell, _)| *cell).filter(|cell| !self.writes.contains(cell)).collect()
    }
}

pub(super) async fn transact(program: &Program) -> Option<()> {
    let (client, parent) = (program.client(), program.path(PARENT));
    let before = program.seen();
    client.ensure_path(&parent, Parents::Persistent).await.ok()?;
    let some = || CELLS.into_iter().filter(|_| program.below(2) == 0).collect();
    let since = client.last_zxid();
    let begun = program.begin();
    let call = Call {
        since,
        ended: Zxid(i64::MAX),
        reads: some(),
        writes: some(),
        result: Err(Effect::Unknown),
    };
    let notes = &program.run.notes.transactions;
    let index = locked(notes).0.len();
    locked(notes).0.push(call.clone());
    let call = &call;
    let body = |tx: TransactionContext| async move {
        let mut found = Vec::new();
        if program.run.swarm.has_witness {
            tx.witness(&program.path(PARENT)).await?;
        }
        for cell in &call.reads {
            let data = tx.get(&program.path(cell)).await?;
            found.push(data.map(|data| String::from_utf8_lossy(&data).into_owned()));
        }
        if program.below(4) == 0 {
            program.work_a_step().await;
        }
        for cell in &call.writes {
            tx.set(&program.path(cell), index.to_string());
        }
        for cell in call.deletions(&program.run, &found) {
            tx.delete(&program.path(cell));
        }
        Ok(found)
    };
    let result = match program.below(2) {
        0 => program.call(client.transact(body)).await?,
        _ => program.call(client.transact_proven(&parent, body)).await?,
    };
    program.count_use();
    locked(notes).0[index].ended = Zxid(client.last_zxid().0 + 1);
    locked(notes).0[index].result = result.map_err(|error| {
        let is_raced = CELLS.iter().any(|cell| begun.is_written(&rooted(cell)));
        let is_explained = error.kind() == ErrorKind::Conflict && is_raced
            || begun.has_cause(&error)
            || program.run.excuses(Excuse::Error, &format!("{}*", rooted(PARENT)), before..);
        assert!(is_explained, "no fault explains this error: {error}");
        Effect::of_failure(error.outcome())
    });
    Some(())
}

pub(super) fn audit(run: &Run, history: &History) {
    let writes: Vec<_> = history.paths(&rooted(PARENT)).flat_map(|(_, it)| it).cloned().collect();
    let written = writes.iter().filter_map(|it| Some((it.zxid, text(it.node.as_ref()?))));
    let written: Vec<_> = written.collect();
    for (index, call) in locked(&run.notes.transactions).0.iter().enumerate() {
        let own = written.iter().filter(|(_, text)| *text == index.to_string());
        let mut commits: Vec<_> = own.map(|(zxid, _)| *zxid).collect();
        let is_whole = commits.is_empty() || commits.len() >= call.writes.len();
        assert!(is_whole, "a part of a transaction is missing");
        commits.dedup();
        // Without its witness, a commit whose reply was lost seems not to have happened.
        let witness = format!("{}/*-witness", rooted(PARENT));
        let is_unproven = commits.len() > usize::from(Effect::of(&call.result) != Effect::Refused)
            && run.excuses(Excuse::Witness, &witness, call.since..call.ended);
        if is_unproven {
            continue;
        }
        if !call.writes.is_empty() {
            Effect::of(&call.result).check(commits.len(), "a transaction");
        }
        let Ok(found) = &call.result else { continue };
        let has_read_at = |zxid| {
            let states = call.reads.iter().map(|cell| history.at(&rooted(cell), zxid).map(text));
            states.eq(found.iter().cloned())
        };
        let is_serial = match commits.first() {
            Some(commit) => {
                let is_deleted = |cell: &&str| history.at(&rooted(cell), *commit).is_none();
                assert!(call.deletions(run, found).iter().all(is_deleted), "a deletion is missing");
                has_read_at(Zxid(commit.0 - 1))
            }
            None => {
                let later = writes.iter().map(|write| write.zxid).filter(|at| *at > call.since);
                later.chain([call.since]).any(has_read_at)
            }
        };
        let span = call.since..*commits.first().unwrap_or(&call.ended);
        let is_deleted = |cell: &&str| run.excuses(Excuse::Transact, &rooted(cell), span.clone());
        assert!(
            is_serial || call.reads.iter().any(is_deleted),
            "a transaction was committed on other data than it has read"
        );
    }
}
