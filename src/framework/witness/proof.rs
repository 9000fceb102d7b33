//! Decides how many transactions of a chain were executed, after their replies were lost. This file
//! is sans-IO.
//!
//! A read shows that, unless the transactions may be [late](crate::framework::late). Then only a
//! write proves it: a *fence* takes the place of the first transaction that is missing, and raises
//! the version of the witness beyond those that the later ones expect. Its data is the number of
//! executed transactions, so a read also shows the result if the reply to the fence is lost.

use crate::ops::Op;
use crate::proto::Version;
use crate::types::create_mode::CreateMode;

/// The text before the number in the data of a fence.
const FENCE_PREFIX: &str = "fence after ";

/// What a read of a witness has found.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Finding {
    /// The session has no node at this path.
    Missing,
    /// Only transactions of the chain have written the node.
    Witness(Version),
    /// A fence follows this number of transactions.
    Fence(i32),
}

/// How many transactions of a chain were executed. None of the others ever will be.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Proved {
    /// The number of executed transactions, from the start of the chain.
    pub executed: i32,
    /// Whether the witness has become a fence. It must then stay, and no chain may use it.
    pub is_fenced: bool,
}

/// What follows a read of a witness.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum ProofStep {
    /// The result is known.
    Done(Proved),
    /// Write a fence after this number of transactions. If that fails, read again.
    Fence(i32),
    /// Another client has deleted the witness, so nothing can be proved.
    Deleted,
}

/// The search for the number of a chain's executed transactions.
#[derive(Debug)]
pub struct Proof {
    /// The number of transactions that are known to be executed.
    known: i32,
    /// The number of transactions up to the last one whose reply was lost.
    sent: i32,
    /// Whether a fence was sent. It can be late, too, so the proof has to end with one.
    needs_fence: bool,
}

impl Finding {
    /// Interprets the data and the version of the session's own node.
    pub fn of(data: &[u8], version: Version) -> Self {
        match parse_fence(data) {
            Some(executed) => Self::Fence(executed),
            None => Self::Witness(version),
        }
    }
}

impl Proof {
    /// Begins the search for a chain of `sent` transactions, of which `known` were executed.
    pub fn new(known: i32, sent: i32) -> Self {
        Self { known, sent, needs_fence: false }
    }

    /// Returns whether the witness can be a fence, which only its data shows.
    pub fn needs_data(&self) -> bool {
        self.needs_fence
    }

    /// Takes the result of a read that has followed a `sync`.
    pub fn found(&mut self, finding: Finding, may_be_late: bool) -> ProofStep {
        self.known = match finding {
            Finding::Fence(executed) => {
                return ProofStep::Done(Proved { executed, is_fenced: true });
            }
            // An executed transaction has created the witness, so it was deleted since.
            Finding::Missing if self.known > 0 => return ProofStep::Deleted,
            Finding::Missing => 0,
            // The first transaction creates version 0, and each later one adds 1.
            Finding::Witness(version) => version.0.saturating_add(1),
        };

        // A read cannot prove that the missing transactions will never be executed.
        if may_be_late && self.known < self.sent {
            self.needs_fence = true;
        }

        if self.needs_fence {
            ProofStep::Fence(self.known)
        } else {
            ProofStep::Done(Proved { executed: self.known, is_fenced: false })
        }
    }

    /// Returns the transaction of the fence that the newest step has asked for.
    pub fn fence(&self, path: &str) -> Vec<Op> {
        let data = format!("{FENCE_PREFIX}{}", self.known);

        // Take the place of the first missing transaction.
        let mut ops = vec![write(path, self.known, &data)];
        // Use up the version that each later transaction expects.
        for _ in self.known + 1..self.sent {
            ops.push(Op::set_data(path, &data, Version::ANY));
        }
        ops
    }
}

/// Returns the write to a witness that succeeds only after exactly `position` earlier ones.
pub fn write(path: &str, position: i32, data: &str) -> Op {
    match position {
        0 => Op::create(path, data, CreateMode::Ephemeral),
        _ => Op::set_data(path, data, Version(position - 1)),
    }
}

/// Returns the number of executed transactions, if `data` is that of a fence.
fn parse_fence(data: &[u8]) -> Option<i32> {
    let text = str::from_utf8(data).ok()?;
    text.strip_prefix(FENCE_PREFIX)?.parse().ok()
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Otherwise, transactions that were executed would be sent again.
    #[test]
    fn missing_witness_proves_nothing_if_it_has_existed() {
        let step = |known| Proof::new(known, 2).found(Finding::Missing, false);
        assert!(matches!(step(0), ProofStep::Done(Proved { executed: 0, .. })));
        assert!(matches!(step(1), ProofStep::Deleted));
    }
}
