//! Recognizes the digest mismatches that Apache's servers cause although all data is right.

use std::fs;
use std::path::{Path, PathBuf};

use crate::processes::Ensemble;

/// What servers log when a tree does not match its digest.
pub(crate) const MISMATCH: [&str; 2] =
    ["Digests are not matching", "digest mismatch: this server's data"];

/// Returns whether all mismatches in a server's log have one of the known harmless causes.
pub(crate) fn is_harmless(ensemble: &Ensemble, log: &Path) -> bool {
    let text = fs::read_to_string(log).unwrap();
    received_live_snapshot(ensemble, &text)
        || replayed_log_while_committing(&text)
        || loaded_live_snapshot(ensemble, log, &text)
}

/// Returns whether the only mismatch is that of a snapshot which the server has loaded at its
/// start, and which one of Apache's servers had written while it was applying transactions: such a
/// snapshot may contain the nodes of a transaction without its digest.
fn loaded_live_snapshot(ensemble: &Ensemble, log: &Path, text: &str) -> bool {
    const FOUND: &str = "digest mismatch: the loaded data";
    let found = text.lines().find_map(|line| {
        let (_, fields) = line.split_once(FOUND)?.1.split_once(" zxid=")?;
        fields.strip_suffix(" mismatches=1")
    });
    let Some(zxid) = found else { return false };
    let zxid = i64::from_str_radix(zxid.trim_start_matches("0x"), 16).unwrap();
    let of_same = |other: &PathBuf| other.parent() == log.parent();
    let before = ensemble.logs().into_iter().filter(of_same);
    let texts: Vec<String> = before.map(|log| fs::read_to_string(log).unwrap()).collect();
    let lines = texts.iter().flat_map(|text| text.lines());
    let mut snapshots =
        lines.filter_map(|line| line.split_once("Snapshotting: ")?.1.split_once(" to "));
    snapshots.any(|(_, path)| fs::read(path).is_ok_and(|bytes| has_digest_of(&bytes, zxid)))
}

/// Returns whether a snapshot ends with the digest of this transaction. That is the last one that
/// the server applied while it wrote the snapshot, and may be later than the one in the file name.
fn has_digest_of(snapshot: &[u8], zxid: i64) -> bool {
    const DIGEST_VERSION: i32 = 2;
    /// The digest, and the checksums and the zxid after it, fit into this many bytes.
    const END_LEN: usize = 64;
    let start = [&zxid.to_be_bytes()[..], &DIGEST_VERSION.to_be_bytes()].concat();
    let end = &snapshot[snapshot.len().saturating_sub(END_LEN)..];
    end.windows(start.len()).any(|window| window == start)
}

/// Returns whether each mismatch was found while the server was losing its leader. Apache's server
/// then reads its log again, while it is still applying its last commits.
fn replayed_log_while_committing(text: &str) -> bool {
    // Stack traces in between are indented.
    let lines: Vec<&str> = text.lines().filter(|line| !line.starts_with('\t')).collect();
    let found = (0..lines.len()).filter(|at| lines[*at].contains(MISMATCH[0]));
    let mut found = found.peekable();
    found.peek().is_some()
        && found.all(|at| {
            let near = &lines[at..lines.len().min(at + 15)];
            // On a busy machine, the server logs many lines until it has read its log.
            let before = lines[..at].iter().rev().find_map(|line| Milestone::of(line));
            let after = lines[at..].iter().find_map(|line| Milestone::of(line));
            let is_loading =
                (before, after) == (Some(Milestone::Shutdown), Some(Milestone::Loaded));
            is_loading
                || near.iter().any(|line| Milestone::of(line) == Some(Milestone::Loaded))
                || commits_after_loading(&lines[..at])
        })
}

/// Returns whether the server has read its log again, while the thread that applies its commits has
/// not ended yet. `CommitProcessor.shutdown` does not wait for that thread.
fn commits_after_loading(lines: &[&str]) -> bool {
    let mut parts = lines.rsplit(|line| line.ends_with("CommitProcessor: Shutting down"));
    let (Some(since), Some(_)) = (parts.next(), parts.next()) else { return false };
    since.iter().any(|line| Milestone::of(line) == Some(Milestone::Loaded))
        && !since.iter().any(|line| line.ends_with("CommitProcessor exited loop!"))
}

/// A step that Apache's follower logs between the loss of its leader and its next role.
#[derive(PartialEq)]
enum Milestone {
    Shutdown,
    Loaded,
    NewState,
}

impl Milestone {
    fn of(line: &str) -> Option<Self> {
        const STATES: [&str; 4] = [" LOOKING", " FOLLOWING", " LEADING", " OBSERVING"];
        if line.ends_with("shutdown Follower") {
            Some(Self::Shutdown)
        } else if line.contains("txns loaded in") {
            Some(Self::Loaded)
        } else {
            STATES.iter().any(|state| line.ends_with(state)).then_some(Self::NewState)
        }
    }
}

/// Returns whether the server has received a snapshot from one of Apache's leaders. Such a leader
/// writes the snapshot while it applies transactions. The learner then applies some of them a
/// second time, and counts mismatches until it has caught up. Our servers write a snapshot as of
/// one transaction, and wait until a received one is complete.
fn received_live_snapshot(ensemble: &Ensemble, text: &str) -> bool {
    let got = text.lines().filter_map(|line| line.split_once("Getting a snapshot from leader "));
    let got: Vec<_> = got.map(|(_, zxid)| format!("send zxid of db as {zxid},")).collect();
    let logs = ensemble.logs();
    let mut texts = logs.iter().map(|log| fs::read_to_string(log).unwrap());
    !got.is_empty() && texts.any(|text| got.iter().any(|sent| text.contains(sent)))
}

mod tests {
    use super::*;

    const SHUTDOWN: &str = "INFO Learner: shutdown Follower";
    const WRONG: &str = "ERROR DataTree: Digests are not matching. Value is Zxid.";
    const LOADED: &str = "INFO FileTxnSnapLog: 12 txns loaded in 3 ms";
    const LOOKING: &str = "WARN QuorumPeer: PeerState set to LOOKING";
    const STOPPING: &str = "INFO CommitProcessor: Shutting down";
    const STOPPED: &str = "INFO CommitProcessor: CommitProcessor exited loop!";

    /// Returns a log in which many other lines separate these lines.
    fn log_with(lines: &[&str]) -> String {
        lines.join(&format!("\n{}", "INFO NIOServerCnxn: Closed a connection\n".repeat(20)))
    }

    #[test]
    fn mismatch_while_a_follower_reloads_its_log_is_harmless() {
        assert!(replayed_log_while_committing(&log_with(&[SHUTDOWN, WRONG, LOADED, LOOKING])));
    }

    #[test]
    fn mismatch_of_a_commit_that_the_reloaded_log_has_overtaken_is_harmless() {
        let lines = [SHUTDOWN, STOPPING, LOADED, LOOKING, WRONG, STOPPED];
        assert!(replayed_log_while_committing(&log_with(&lines)));
    }

    #[test]
    fn mismatch_at_any_other_time_is_an_error() {
        let logs: [&[&str]; 7] = [
            &[WRONG, SHUTDOWN, LOADED],
            &[SHUTDOWN, LOADED, WRONG, LOADED],
            // A follower that has not begun to serve shuts down without reading its log.
            &[SHUTDOWN, LOOKING, WRONG, LOADED],
            &[SHUTDOWN, WRONG, LOOKING, LOADED],
            &[SHUTDOWN, WRONG, LOADED, LOOKING, WRONG],
            &[SHUTDOWN, STOPPING, LOADED, STOPPED, WRONG],
            &[SHUTDOWN, STOPPING, LOOKING, WRONG, STOPPED],
        ];
        for lines in logs {
            assert!(!replayed_log_while_committing(&log_with(lines)), "{lines:?}");
        }
    }

    #[test]
    fn only_the_digest_at_the_end_of_a_snapshot_counts() {
        let digest = |zxid: i64| [&zxid.to_be_bytes()[..], &2_i32.to_be_bytes(), &[7; 8]].concat();
        // The first digest is the data of a node.
        let snapshot = [digest(0x126), vec![1; 100], digest(0x14a), vec![1; 34]].concat();
        assert!(has_digest_of(&snapshot, 0x14a));
        assert!(!has_digest_of(&snapshot, 0x126));
        assert!(!has_digest_of(&[], 0x14a));
    }
}
