//! What the check has found out about one server.

use std::time::Duration;

use znode::Zxid;

use super::Figures;

/// The findings about one server.
#[derive(Debug)]
pub(crate) struct Report {
    pub(crate) server: String,
    /// `None` if the server has not answered `srvr`.
    pub(crate) status: Option<Status>,
    /// How long the server took to catch up with its leader, and to answer a read.
    pub(crate) answered: Option<Duration>,
    pub(crate) verdict: Verdict,
}

/// What a server says about itself. A server without a quorum says nothing.
#[derive(Debug)]
pub(crate) struct Status {
    pub(crate) role: Option<String>,
    pub(crate) zxid: Option<Zxid>,
}

#[derive(Debug)]
pub(crate) enum Verdict {
    Works(Figures),
    /// The server answers, and refuses the node of the check for this reason.
    Answers(String),
    /// The server has failed while its leader was silent.
    WaitsForLeader(String),
    Fault(String),
}

impl Report {
    pub(crate) fn role(&self) -> Option<&str> {
        self.status.as_ref()?.role.as_deref()
    }

    pub(crate) fn zxid(&self) -> Option<Zxid> {
        self.status.as_ref()?.zxid
    }

    pub(crate) fn is_ok(&self) -> bool {
        matches!(self.verdict, Verdict::Works(_) | Verdict::Answers(_))
    }
}

impl Status {
    /// Parses the answer to `srvr`. Returns `None` if it is empty.
    pub(super) fn parse(answer: &str) -> Option<Self> {
        let field = |name| answer.lines().find_map(|line| line.strip_prefix(name));
        let role = field("Mode: ").map(str::to_owned);
        let zxid = field("Zxid: ").and_then(|zxid| zxid.parse().ok());
        (!answer.is_empty()).then_some(Self { role, zxid })
    }
}

/// Takes the blame from followers and observers if no server works, and their leader is among those
/// that are silent. They cannot open a session without it.
pub(super) fn exempt_learners(all: &mut [Report]) {
    let has_leader = all.iter().any(|report| report.is_ok() || report.role() == Some("leader"));
    if has_leader || all.iter().all(|report| report.status.is_some()) {
        return;
    }
    for report in all {
        let is_learner = matches!(report.role(), Some("follower" | "observer"));
        if is_learner && matches!(report.verdict, Verdict::Fault(_)) {
            report.verdict = Verdict::WaitsForLeader(
                "no leader answers, so the server cannot serve clients".to_owned(),
            );
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn followers_are_excused_only_while_their_leader_is_silent() {
        for (answers, expected) in [
            (["Mode: follower", "", "Mode: observer"], [false, true, false]),
            (["Mode: follower", "", "Mode: leader"], [true; 3]),
            (["Mode: follower"; 3], [true; 3]),
        ] {
            let mut all = answers.map(|answer| Report {
                server: String::new(),
                status: Status::parse(answer),
                answered: None,
                verdict: Verdict::Fault("no answer".to_owned()),
            });
            exempt_learners(&mut all);
            assert_eq!(all.map(|report| matches!(report.verdict, Verdict::Fault(_))), expected);
        }
    }
}
