//! The kinds of random faults that a test has to ask for.

use std::time::Duration;

use znode::proto::OpCode;

use super::faults::{Draw, Fault, Faults};
use crate::LostReply;

/// A kind of fault that [`Faults::random`] does not inject by itself.
#[derive(Debug, Clone)]
pub(super) enum OptionalFault {
    PausedClients,
    LostReplies,
    Deletions { below: String },
    WipedServers,
    Restores,
    MemberChanges,
    LateRequests,
}

/// Further kinds of random faults. Each method adds one kind, and `every` is the average time
/// between two faults of that kind. The other faults of a seed stay the same. A fixed plan is not
/// affected.
///
/// ```
/// use std::time::Duration;
/// use znode_testing::Faults;
///
/// let often = Duration::from_secs(3);
/// let faults = Faults::random().with_paused_clients(often).with_deletions("/locks", often);
/// ```
impl Faults {
    /// Adds [`Fault::PauseClient`], often for a moment, sometimes for up to 20 seconds.
    pub fn with_paused_clients(self, every: Duration) -> Self {
        self.with(OptionalFault::PausedClients, every)
    }

    /// Adds [`Fault::LoseReply`], for requests that create, delete, write or read nodes, and for
    /// transactions.
    pub fn with_lost_replies(self, every: Duration) -> Self {
        self.with(OptionalFault::LostReplies, every)
    }

    /// Adds [`Fault::DeleteBelow`]: an operator deletes any node below this path.
    pub fn with_deletions(self, below: impl Into<String>, every: Duration) -> Self {
        self.with(OptionalFault::Deletions { below: below.into() }, every)
    }

    /// Adds [`Fault::Wipe`]: single servers lose their data, but the ensemble does not.
    pub fn with_wiped_servers(self, every: Duration) -> Self {
        self.with(OptionalFault::WipedServers, every)
    }

    /// Adds [`Fault::Backup`] with a later [`Fault::Restore`], and [`Fault::WipeAll`]. The ensemble
    /// then loses acknowledged writes.
    pub fn with_restores(self, every: Duration) -> Self {
        self.with(OptionalFault::Restores, every)
    }

    /// Adds [`Fault::Leave`] with a later [`Fault::Join`].
    pub fn with_member_changes(self, every: Duration) -> Self {
        self.with(OptionalFault::MemberChanges, every)
    }

    /// Adds [`Fault::FreezeServerOf`] with a [`Fault::ThawServerOf`] up to eight seconds later. A
    /// write can then be executed after its client has looked for it in vain. Requests are late only
    /// for clients that give up a silent server in that time.
    pub fn with_late_requests(self, every: Duration) -> Self {
        self.with(OptionalFault::LateRequests, every)
    }
}

impl OptionalFault {
    /// Returns the number of the stream of random numbers for this kind. Clients use low numbers.
    pub(super) fn stream(&self) -> u64 {
        let kind = match self {
            Self::PausedClients => 1,
            Self::LostReplies => 2,
            Self::WipedServers => 3,
            Self::Restores => 4,
            Self::MemberChanges => 5,
            Self::LateRequests => 0,
            // Deletions below different paths happen at different times.
            Self::Deletions { below } => {
                below.bytes().fold(6, |sum: u32, byte| sum.rotate_left(5) ^ u32::from(byte))
            }
        };
        u64::MAX - 1 - u64::from(kind)
    }

    /// Draws a fault of this kind, and what follows it.
    pub(super) fn draw(&self, draw: &mut Draw, now: Duration) {
        let mut later_at = now + draw.fault_duration();
        let server = draw.server();

        let (fault, later) = match self {
            Self::PausedClients | Self::LateRequests if draw.clients == 0 => return,
            Self::PausedClients => {
                let client = draw.random.below(draw.clients);
                (Fault::PauseClient(client), Some(Fault::ResumeClient(client)))
            }
            Self::LostReplies => {
                use OpCode::{Create, Delete, GetChildren, GetData, Multi, SetData};
                let op = *draw.random.pick(&[Create, Delete, Multi, SetData, GetChildren, GetData]);
                (Fault::LoseReply(server, LostReply::of(op)), None)
            }
            Self::Deletions { below } => {
                (Fault::DeleteBelow(below.clone(), draw.random.below(10_000)), None)
            }
            Self::WipedServers => (Fault::Wipe(server), None),
            Self::Restores if draw.random.once_in(3) => (Fault::WipeAll, None),
            Self::Restores => (Fault::Backup, Some(Fault::Restore)),
            Self::MemberChanges => (Fault::Leave(server), Some(Fault::Join(server))),
            Self::LateRequests => {
                let client = draw.random.below(draw.clients);
                // The client needs time to give up the silent server.
                later_at = now + Duration::from_millis(draw.random.between(1_500, 8_000));
                (Fault::FreezeServerOf(client), Some(Fault::ThawServerOf(client)))
            }
        };

        // The repair of an earlier fault would cut this one short, and long faults would be rare.
        if draw.plan.iter().any(|(at, planned)| *at >= now && planned.repairs(&fault)) {
            return;
        }

        draw.plan.push((now, fault));
        if let Some(later) = later {
            draw.plan.push((later_at, later));
        }
    }
}
