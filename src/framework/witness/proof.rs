//! Decides how many transactions of a chain were executed, after their replies were lost. No IO.
//!
//! A read shows that, unless the transactions may be [late](crate::framework::late). Then only a
//! write proves it: a *fence* takes the place of the first transaction that is missing, and raises
//! the version of the witness beyond those that the later ones expect. Its data is the number of
//! executed transactions, so a read also shows the result if the reply to the fence is lost.

use crate::ops::Op;
use crate::proto::Version;
use crate::types::create_mode::CreateMode;

/// The text before the number in the data of a fence.
const FENCE: &str = "fence after ";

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
        let executed =
            str::from_utf8(data).ok().and_then(|it| it.strip_prefix(FENCE)?.parse().ok());
        executed.map_or(Self::Witness(version), Self::Fence)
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
            Finding::Missing if self.known > 0 => return ProofStep::Deleted,
            Finding::Missing => 0,
            Finding::Witness(version) => version.0.saturating_add(1),
        };
        self.needs_fence |= may_be_late && self.known < self.sent;
        match self.needs_fence {
            true => ProofStep::Fence(self.known),
            false => ProofStep::Done(Proved { executed: self.known, is_fenced: false }),
        }
    }

    /// Returns the transaction of the fence that the newest step has asked for.
    pub fn fence(&self, path: &str) -> Vec<Op> {
        let data = format!("{FENCE}{}", self.known);
        let raises = (self.known + 1..self.sent).map(|_| Op::set_data(path, &data, Version::ANY));
        [write(path, self.known, &data)].into_iter().chain(raises).collect()
    }
}

/// Returns the write to a witness that succeeds only after exactly `position` earlier ones.
pub fn write(path: &str, position: i32, data: &str) -> Op {
    match position {
        0 => Op::create(path, data, CreateMode::Ephemeral),
        _ => Op::set_data(path, data, Version(position - 1)),
    }
}
