//! The faults of a simulation, and the times at which they are injected.

use std::fmt;
use std::time::Duration;

use znode::__private::Random;

use super::optional_faults::OptionalFault;
use crate::LostReply;

/// A fault to inject, or the repair of an earlier fault.
///
/// Servers are numbered from 1, as in a [`TestingCluster`](crate::TestingCluster). Clients are
/// numbered from 0, in the order in which they [connected](super::World::connect). A fault for a
/// server or client that does not exist has no effect.
#[derive(Debug, Clone, PartialEq, Eq)]
#[non_exhaustive]
pub enum Fault {
    /// Kills a server.
    Kill(u64),
    /// Restarts a killed server.
    Restart(u64),
    /// Pauses a server, as `SIGSTOP` pauses a process.
    Pause(u64),
    /// Resumes a paused server.
    Resume(u64),
    /// Holds back all messages from servers of the first group to servers of the second group,
    /// until [`Release`](Self::Release) or [`HealServers`](Self::HealServers).
    Cut(Vec<u64>, Vec<u64>),
    /// Ends a [`Cut`](Self::Cut) between these groups: the held messages arrive, and new messages
    /// flow again in this direction.
    Release(Vec<u64>, Vec<u64>),
    /// Delays all messages between two servers by this duration, until
    /// [`HealServers`](Self::HealServers).
    SlowServers(u64, u64, Duration),
    /// Ends all partitions and delays between servers.
    HealServers,
    /// Moves the wall clock of a server forward by this number of milliseconds, or back if the
    /// number is negative.
    SetClock(u64, i64),
    /// Lets the leader expire the session of a client, as if the client had stopped sending. If
    /// there is no leader, the next leader does it, unless [`MendAll`](Self::MendAll) comes first.
    Expire(usize),
    /// Breaks the connection of a client. Some of the data in transit can still arrive.
    CutLink(usize),
    /// Breaks the connection of a client instead of delivering the frame with this number from the
    /// client. Frames are counted from 1, over all connections of the client. The first is the
    /// connect request.
    CutAtRequest(usize, u64),
    /// Breaks the connection of a client instead of delivering the frame with this number to the
    /// client. Frames are counted from 1, over all connections of the client. The first is the
    /// connect response.
    CutAtReply(usize, u64),
    /// Breaks the connection of a client, and refuses new connections until the link is
    /// [repaired](Self::MendLink).
    RefuseLink(usize),
    /// Stalls the connections of a client in both directions until the link is
    /// [repaired](Self::MendLink). The connections stay open.
    StallLink(usize),
    /// Stalls the data to a client until the link is [repaired](Self::MendLink). Data from the
    /// client still arrives.
    DeafenLink(usize),
    /// Stalls the data from a client until the link is [repaired](Self::MendLink). Data to the
    /// client still arrives.
    MuteLink(usize),
    /// Delays all data between a client and its server by this duration in each direction.
    SlowLink(usize, Duration),
    /// Ends all faults on the link of a client.
    MendLink(usize),
    /// Ends all faults of links and of the network between servers, resumes paused servers and
    /// clients, restarts stopped servers, cancels the loss of replies, and lets the servers that
    /// have left join again. Wall clocks are not reset, since servers must tolerate such
    /// differences.
    MendAll,
    /// Pauses the program of a client, as `SIGSTOP` or blocking work does. Its tasks do not run,
    /// but its clock advances, and data still arrives in the buffers of its connections.
    ///
    /// The program is the task of [`World::spawn`](super::World::spawn) that has connected the
    /// client, with all tasks that it starts from then on: by `World::spawn`, or through clients
    /// and recipes. The test function and tasks of `tokio::spawn` are never paused. If one of them
    /// has connected the client, only the task of the client's connection is paused.
    PauseClient(usize),
    /// Resumes the program of a client. Its tasks run in a random order, so the user's code may run
    /// before the client has noticed anything.
    ResumeClient(usize),
    /// Lets a server execute a future request, and close the connection instead of replying.
    LoseReply(u64, LostReply),
    /// Deletes a node and its descendants, as an operator with all permissions does. Has no effect
    /// while there is no leader, or on the nodes of ZooKeeper itself.
    Delete(String),
    /// Does the same as [`Delete`](Self::Delete) to one of the descendants of this path. The number
    /// selects the descendant, and can be higher than their count.
    DeleteBelow(String, usize),
    /// Restarts a server without its data. As with `db.autocreate=false`, the server does not vote
    /// until it has the data of a leader. Has no effect while the members change, or if the other
    /// voters that have data are no majority.
    Wipe(u64),
    /// Restarts all servers without their data. Zxids, and so the tokens of locks, begin again. The
    /// ensemble has its first members again. Stopped servers stay stopped.
    WipeAll,
    /// Copies the newest committed data of the ensemble, with its sessions, for
    /// [`Restore`](Self::Restore).
    Backup,
    /// Does the same as [`WipeAll`](Self::WipeAll), but the servers start with the data of the last
    /// [`Backup`](Self::Backup). Has no effect without a backup.
    Restore,
    /// Removes a server from the configuration as soon as there is a leader and most other voters
    /// have their data, and then stops it. Has no effect on the only voter.
    Leave(u64),
    /// Starts a server that has [left](Self::Leave) without its data, and adds it to the
    /// configuration in its former role. Members change one after the other.
    Join(u64),
    /// Lets the server of a client seem frozen from the client's next write on, until
    /// [`ThawServerOf`](Self::ThawServerOf): neither the requests of that connection nor the
    /// client's next handshake with this server get a reply.
    FreezeServerOf(usize),
    /// Ends a [`FreezeServerOf`](Self::FreezeServerOf). If the client has left the server, the
    /// server now resumes the session and executes the old requests, as a follower of Apache
    /// ZooKeeper can. Otherwise the connection breaks.
    ThawServerOf(usize),
}

impl Fault {
    /// Returns whether this entry repairs the given fault. [`MendAll`](Self::MendAll), which
    /// repairs everything, is not considered here.
    pub(super) fn repairs(&self, broken: &Self) -> bool {
        match (self, broken) {
            (Self::Restart(id), Self::Kill(other))
            | (Self::Resume(id), Self::Pause(other))
            | (Self::Join(id), Self::Leave(other)) => id == other,
            (Self::ResumeClient(client), Self::PauseClient(other))
            | (Self::ThawServerOf(client), Self::FreezeServerOf(other)) => client == other,
            (Self::HealServers, Self::Cut(..) | Self::SlowServers(..)) => true,
            (Self::Release(from, to), Self::Cut(cut_from, cut_to)) => {
                (from, to) == (cut_from, cut_to)
            }
            (
                Self::MendLink(client),
                Self::RefuseLink(other)
                | Self::StallLink(other)
                | Self::DeafenLink(other)
                | Self::MuteLink(other)
                | Self::SlowLink(other, _)
                | Self::CutAtRequest(other, _)
                | Self::CutAtReply(other, _),
            ) => client == other,
            _ => false,
        }
    }

    /// Returns whether this entry is a repair.
    pub(super) fn is_repair(&self) -> bool {
        matches!(
            self,
            Self::Restart(_)
                | Self::Resume(_)
                | Self::HealServers
                | Self::Release(..)
                | Self::MendLink(_)
                | Self::MendAll
                | Self::ResumeClient(_)
                | Self::Join(_)
                | Self::ThawServerOf(_)
        )
    }
}

impl fmt::Display for Fault {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        fmt::Debug::fmt(self, f)
    }
}

/// The faults of a simulation: none, a fixed plan, or random faults.
#[derive(Debug, Clone)]
#[must_use = "faults do nothing until they are passed to a simulation"]
pub struct Faults(Source);

#[derive(Debug, Clone)]
enum Source {
    Plan(Plan),
    Random {
        until: Duration,
        interval: Duration,
        clients: usize,
        expires: bool,
        /// Further kinds, each with the average time between its faults.
        optional: Vec<(OptionalFault, Duration)>,
    },
}

/// The planned faults of one run.
#[derive(Debug, Clone)]
pub(super) struct Plan {
    /// The faults in order of time. Each time is counted from the start.
    pub(super) faults: Vec<(Duration, Fault)>,
    /// The time after which no more faults are injected. It stays the same when faults are removed
    /// from the plan.
    pub(super) until: Duration,
}

impl Plan {
    fn new(mut faults: Vec<(Duration, Fault)>) -> Self {
        faults.sort_by_key(|(at, _)| *at);
        let until = faults.last().map_or(Duration::ZERO, |(at, _)| *at);
        Self { faults, until }
    }

    /// Returns a plan with only the faults at these indexes.
    pub(super) fn only(&self, chosen: &[usize]) -> Self {
        let faults = chosen.iter().map(|at| self.faults[*at].clone());
        Self { faults: faults.collect(), until: self.until }
    }
}

impl Faults {
    /// Injects no faults. The test itself can still inject faults.
    pub fn none() -> Self {
        Self::plan([])
    }

    /// Injects these faults, each at the given time after the start.
    pub fn plan(plan: impl IntoIterator<Item = (Duration, Fault)>) -> Self {
        Self::exactly(Plan::new(plan.into_iter().collect()))
    }

    pub(super) fn exactly(plan: Plan) -> Self {
        Self(Source::Plan(plan))
    }

    /// Injects random faults of servers, links and sessions, determined by the seed. By default,
    /// about one fault is injected each second, for 30 seconds, and the faults affect all servers
    /// and the first four clients. Each fault is repaired after a random time, at the latest when
    /// the 30 seconds are over. Methods such as [`with_paused_clients`](Self::with_paused_clients)
    /// add further kinds.
    pub fn random() -> Self {
        Self(Source::Random {
            until: Duration::from_secs(30),
            interval: Duration::from_secs(1),
            clients: 4,
            expires: true,
            optional: Vec::new(),
        })
    }

    /// Sets for how long random faults are injected. A fixed plan is not affected.
    pub fn until(mut self, time: Duration) -> Self {
        if let Source::Random { until, .. } = &mut self.0 {
            *until = time;
        }
        self
    }

    /// Sets the average time between random faults. A fixed plan is not affected.
    pub fn every(mut self, time: Duration) -> Self {
        if let Source::Random { interval, .. } = &mut self.0 {
            *interval = time.max(Duration::from_millis(1));
        }
        self
    }

    /// Sets the number of clients that random faults can affect. A fixed plan is not affected.
    pub fn clients(mut self, count: usize) -> Self {
        if let Source::Random { clients, .. } = &mut self.0 {
            *clients = count;
        }
        self
    }

    /// Excludes [`Fault::Expire`] from random faults. That fault ends a session before the session
    /// timeout has passed. Clients do not expect this, because real servers wait for the timeout. A
    /// fixed plan is not affected.
    pub fn without_expiry(mut self) -> Self {
        if let Source::Random { expires, .. } = &mut self.0 {
            *expires = false;
        }
        self
    }

    pub(super) fn with(mut self, kind: OptionalFault, every: Duration) -> Self {
        if let Source::Random { optional, .. } = &mut self.0 {
            optional.push((kind, every.max(Duration::from_millis(1))));
        }
        self
    }

    /// Returns the faults for this seed, in order of time.
    pub(super) fn draw(&self, seed: u64, servers: u64) -> Plan {
        match self.0 {
            Source::Plan(ref plan) => plan.clone(),
            Source::Random { until, interval, clients, expires, ref optional } => {
                let random = Random::stream(seed, 0);
                let mut draw = Draw { random, servers, clients, plan: Vec::new() };
                let mut now = draw.gap(interval);
                while now < until {
                    draw.fault(now);
                    now += draw.gap(interval);
                }

                // Each optional kind has its own stream, so the other faults stay the same.
                for (kind, every) in optional {
                    draw.random = Random::stream(seed, kind.stream());
                    let mut now = draw.gap(*every);
                    while now < until {
                        kind.draw(&mut draw, now);
                        now += draw.gap(*every);
                    }
                }

                // `MendAll` replaces the repairs that would come after the end.
                let mut plan = draw.plan;
                plan.retain(|(at, _)| *at < until);
                if !expires {
                    plan.retain(|(_, fault)| !matches!(fault, Fault::Expire(_)));
                }
                plan.push((until, Fault::MendAll));
                Plan::new(plan)
            }
        }
    }
}

/// The random faults of one run, while they are drawn.
pub(super) struct Draw {
    pub(super) random: Random,
    servers: u64,
    pub(super) clients: usize,
    pub(super) plan: Vec<(Duration, Fault)>,
}

impl Draw {
    /// Draws the time until the next fault, which is `interval` on average.
    fn gap(&mut self, interval: Duration) -> Duration {
        let interval_ms = u64::try_from(interval.as_millis()).unwrap_or(u64::MAX).min(u64::MAX / 4);
        Duration::from_millis(self.random.between(1, interval_ms * 2))
    }

    /// Draws the duration of a fault: often a moment, sometimes longer than a session timeout.
    pub(super) fn fault_duration(&mut self) -> Duration {
        let most = *self.random.pick(&[50, 500, 5_000, 20_000]);
        Duration::from_millis(self.random.between(1, most))
    }

    pub(super) fn server(&mut self) -> u64 {
        self.random.between(1, self.servers)
    }

    /// Draws a fault and its repair.
    fn fault(&mut self, now: Duration) {
        let repair_at = now + self.fault_duration();
        // The first five kinds are faults of servers, and the others need a client.
        let kinds = if self.clients > 0 { 12 } else { 5 };
        let client = self.random.below(self.clients);

        let (fault, repair) = match self.random.below(kinds) {
            0 => {
                let server = self.server();
                (Fault::Kill(server), Some(Fault::Restart(server)))
            }
            1 => {
                let server = self.server();
                (Fault::Pause(server), Some(Fault::Resume(server)))
            }
            2 => {
                let one = self.server();
                let others: Vec<u64> = (1..=self.servers).filter(|other| *other != one).collect();
                // Half of the partitions are in both directions.
                if self.random.once_in(2) {
                    self.plan.push((now, Fault::Cut(others.clone(), vec![one])));
                }
                (Fault::Cut(vec![one], others), Some(Fault::HealServers))
            }
            3 => {
                let one = self.server();
                let other = self.server();
                let by = Duration::from_millis(self.random.between(1, 300));
                (Fault::SlowServers(one, other, by), Some(Fault::HealServers))
            }
            4 => {
                // Up to ten seconds, forward or back.
                let by = i64::try_from(self.random.between(0, 20_000)).unwrap_or(0) - 10_000;
                (Fault::SetClock(self.server(), by), None)
            }
            5 => (Fault::Expire(client), None),
            6 | 7 => (Fault::CutLink(client), None),
            8 => (Fault::RefuseLink(client), Some(Fault::MendLink(client))),
            9 => (Fault::StallLink(client), Some(Fault::MendLink(client))),
            10 if self.random.once_in(2) => {
                (Fault::MuteLink(client), Some(Fault::MendLink(client)))
            }
            10 => (Fault::DeafenLink(client), Some(Fault::MendLink(client))),
            _ => {
                let by = Duration::from_millis(self.random.between(1, 2_000));
                (Fault::SlowLink(client, by), Some(Fault::MendLink(client)))
            }
        };

        self.plan.push((now, fault));
        if let Some(repair) = repair {
            self.plan.push((repair_at, repair));
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// All faults are repaired at the end.
    #[test]
    fn random_faults_depend_only_on_the_seed() {
        let faults = Faults::random();
        let plan = faults.draw(7, 3).faults;
        assert_eq!(plan, faults.draw(7, 3).faults);
        assert_ne!(plan, faults.draw(8, 3).faults);
        assert!(plan.len() > 20, "{plan:?}");
        assert!(plan.is_sorted_by_key(|(at, _)| *at));
        assert_eq!(plan.last(), Some(&(Duration::from_secs(30), Fault::MendAll)));
    }

    #[test]
    fn random_faults_include_every_kind_of_fault() {
        let kinds = |faults: &Faults| {
            let plans = (0..50).flat_map(|seed| faults.draw(seed, 3).faults);
            let kinds = plans.map(|(_, fault)| std::mem::discriminant(&fault));
            let mut seen = Vec::new();
            kinds.for_each(|kind| {
                if !seen.contains(&kind) {
                    seen.push(kind);
                }
            });
            seen.len()
        };
        // All kinds except the two that count frames, and `Release`, since random partitions end
        // with `HealServers`.
        assert_eq!(kinds(&Faults::random()), 17);
        assert_eq!(kinds(&Faults::random().clients(0)), 9);
        assert_eq!(kinds(&Faults::random().without_expiry()), 16);
    }

    #[test]
    fn planned_faults_are_sorted_by_time() {
        let late = (Duration::from_secs(2), Fault::Restart(1));
        let early = (Duration::from_secs(1), Fault::Kill(1));
        let plan = Faults::plan([late.clone(), early.clone()]).until(Duration::ZERO);
        assert_eq!(plan.draw(1, 3).faults, [early, late]);
        assert_eq!(Faults::none().draw(1, 3).faults, []);
    }
}
