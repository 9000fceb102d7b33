//! `ReadScheduler`: limits how many reads of a cache are under way, and decides how many of them
//! are sent in one request.
//!
//! This file does no I/O. A request costs a server far more work than each read in it, so many
//! reads are sent in one request. The length of the reply is estimated from earlier replies, so the
//! first requests are small.

use std::collections::VecDeque;

use znode::Stat;

use super::node_read::{Answer, Ask, Job, NodeRead, ReadOutcome, ReadStep};
use super::{Connection, Mirror, SessionAtRequest};

/// The maximum number of requests under way. Other requests of the session have to wait for them.
const REQUESTS_MAX: usize = 256;

/// The maximum number of nodes that are being read at the same time. A server answers this many
/// within a few milliseconds. While the length of replies is unknown, `REQUESTS_MAX` is the limit.
const LOOKS_MAX: usize = 1024;

/// The number of nodes that the first shared request reads. A shared request reads several nodes.
const SHARE_FIRST: usize = 8;

/// The maximum number of nodes that one request reads. The client can read the reply even if each
/// node has 1 MiB of data, which is the most that servers accept by default.
const SHARE_MAX: usize = 60;

/// The maximum estimated length of the reply to a request that reads several nodes, in bytes.
/// Longer replies would save nothing, and delay the replies after them.
const REPLY_LEN_MAX: usize = 256 * 1024;

/// The estimated length of a name in a list of children, in bytes.
const NAME_LEN: usize = 64;

/// The length of the header of each result in the reply to a request that reads several nodes, in
/// bytes.
const RESULT_LEN: usize = 16;

/// The maximum length of data that is read together with the metadata although only the metadata is
/// needed. A request that reads several nodes cannot read metadata alone, and the header of a
/// separate request takes as many bytes as this data.
const SMALL_LEN_MAX: i32 = 7;

/// If this many connections are lost while the first requests that read several nodes are under
/// way, the server counts as one that does not support such requests.
const LOSSES_MAX: u32 = 3;

/// Decides which reads of a cache are sent next, and which of them are sent in the same request.
#[derive(Debug)]
pub(in crate::cache) struct ReadScheduler {
    /// Reads of nodes that have begun and need another request.
    begun: VecDeque<ScheduledRead>,
    requests: usize,
    reads: usize,
    /// The maximum number of nodes in the next request.
    share: usize,
    /// The estimated length of data that is not known: the longest in recent replies.
    data_len: usize,
    sharing: Sharing,
}

/// Whether the server supports requests with several reads.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum Sharing {
    /// No request with several reads was answered yet. So far, `losses` connections were lost
    /// during such requests, and `connection` was the most recent of these connections.
    Untried { losses: u32, connection: Connection },
    /// The server has answered a request with several reads.
    Known,
    /// The server does not support requests with several reads.
    Unknown,
}

/// A node that is being read, and the read that is sent next for it.
#[derive(Debug)]
pub(in crate::cache) struct ScheduledRead {
    pub(in crate::cache) job: Job,
    pub(in crate::cache) ask: Ask,
    look: NodeRead,
    /// The state of the session when it began to read this node.
    asked: SessionAtRequest,
}

/// Reads that are sent together in one request. A single read is sent as a separate operation.
#[derive(Debug)]
pub(in crate::cache) struct Request {
    pub(in crate::cache) reads: Vec<ScheduledRead>,
    connection: Connection,
}

/// A node that was read, with the result.
#[derive(Debug)]
pub(in crate::cache) struct FinishedRead {
    pub(in crate::cache) job: Job,
    pub(in crate::cache) asked: SessionAtRequest,
    pub(in crate::cache) seen: ReadOutcome,
}

impl ReadScheduler {
    pub(in crate::cache) fn new() -> Self {
        Self {
            begun: VecDeque::new(),
            requests: 0,
            reads: 0,
            share: SHARE_FIRST,
            data_len: 0,
            sharing: Sharing::Untried { losses: 0, connection: Connection::default() },
        }
    }

    /// Returns the next request to send, or `None` if no request can be sent now. `asked` is the
    /// present state of the session. Each request must end with a call of `answered`, `lost` or
    /// `refused`.
    pub(in crate::cache) fn next(
        &mut self,
        mirror: &mut Mirror,
        asked: SessionAtRequest,
    ) -> Option<Request> {
        let looks_max = if self.share < SHARE_MAX { REQUESTS_MAX } else { LOOKS_MAX };
        if self.requests == REQUESTS_MAX || self.reads >= looks_max {
            return None;
        }
        let mut reads: Vec<ScheduledRead> = Vec::new();
        let mut expected = 0;
        while reads.len() < self.share_max() {
            let begin = |job| ScheduledRead::new(job, asked);
            let next = self.begun.pop_front().or_else(|| mirror.next_job().map(begin));
            let Some(read) = next else { break };
            expected += self.reply_len(&read);
            let fits = read.can_share() && expected <= REPLY_LEN_MAX;
            let shares = reads.first().is_none_or(|first| fits && first.can_share());
            if !shares {
                self.begun.push_front(read);
                break;
            }
            reads.push(read);
        }
        if reads.len() > 1 {
            reads.iter_mut().for_each(ScheduledRead::share);
        }
        self.requests += usize::from(!reads.is_empty());
        self.reads += reads.len();
        (!reads.is_empty()).then_some(Request { reads, connection: asked.connection })
    }

    /// Processes the answers to the reads of a request, in order. Returns the nodes that were read
    /// completely. The others need another request, and are queued again.
    pub(in crate::cache) fn answered(
        &mut self,
        request: Request,
        answers: Vec<Answer>,
    ) -> Vec<FinishedRead> {
        let count = self.complete(&request);
        if count > 1 {
            self.sharing = Sharing::Known;
        }
        if count * 2 >= self.share || count == 1 {
            self.share = (self.share * 2).min(SHARE_MAX);
        }
        let longest = answers.iter().filter_map(|answer| match answer {
            Answer::Data(_, stat) => Some(len(stat.data_length)),
            _ => None,
        });
        if let Some(longest) = longest.max() {
            // After a single long reply, the estimate returns to normal within a few dozen
            // requests.
            self.data_len = longest.max(self.data_len - self.data_len / 8);
        }
        let mut over = Vec::with_capacity(count);
        for (mut read, answer) in request.reads.into_iter().zip(answers) {
            match read.look.answered(answer) {
                ReadStep::Ask(ask) => self.begun.push_back(ScheduledRead { ask, ..read }),
                ReadStep::Done(seen) => {
                    over.push(FinishedRead { job: read.job, asked: read.asked, seen });
                }
            }
        }
        over
    }

    /// Records that a request was not answered. Its reads are queued again, and sent one by one at
    /// first.
    pub(in crate::cache) fn lost(&mut self, request: Request) {
        self.complete(&request);
        self.share = 1;
        if let Sharing::Untried { losses, connection } = self.sharing
            && (losses == 0 || connection != request.connection)
        {
            let losses = losses + 1;
            self.sharing = match losses < LOSSES_MAX {
                true => Sharing::Untried { losses, connection: request.connection },
                false => Sharing::Unknown,
            };
        }
        request.reads.into_iter().rev().for_each(|read| self.begun.push_front(read));
    }

    /// Records that the server does not support requests with several reads. From now on, each read
    /// is sent in a request of its own.
    pub(in crate::cache) fn refused(&mut self, request: Request) {
        self.lost(request);
        self.sharing = Sharing::Unknown;
    }

    fn share_max(&self) -> usize {
        match self.sharing {
            Sharing::Unknown => 1,
            Sharing::Untried { .. } | Sharing::Known => self.share,
        }
    }

    /// Records that a request is not under way any more. Returns the number of nodes that it has
    /// read.
    fn complete(&mut self, request: &Request) -> usize {
        self.requests -= 1;
        self.reads -= request.reads.len();
        request.reads.len()
    }

    /// Returns the estimated length of the answer to a read, in bytes.
    fn reply_len(&self, read: &ScheduledRead) -> usize {
        let stat = read.look.stat();
        let content = match read.ask {
            Ask::Exists => 0,
            Ask::Data => stat.map_or(self.data_len, |stat| len(stat.data_length)),
            Ask::Children => stat.map_or(0, |stat| len(stat.num_children).saturating_mul(NAME_LEN)),
        };
        content.saturating_add(RESULT_LEN + Stat::LEN)
    }
}

impl ScheduledRead {
    fn new(job: Job, asked: SessionAtRequest) -> Self {
        let (look, ask) = NodeRead::new(&job);
        Self { job, ask, look, asked }
    }

    /// Returns whether this read can be sent in one request with others at no extra cost. A request
    /// with several reads cannot read metadata alone.
    fn can_share(&self) -> bool {
        let is_small = |known: Stat| known.data_length <= SMALL_LEN_MAX;
        self.ask != Ask::Exists || self.job.with_data && self.job.known.is_some_and(is_small)
    }

    fn share(&mut self) {
        if self.ask == Ask::Exists {
            self.ask = Ask::Data;
        }
    }
}

/// Converts a length in a server's answer. A negative one counts as zero.
fn len(length: i32) -> usize {
    usize::try_from(length).unwrap_or(0)
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::cache::mirror::{Reach, Scope};

    const FIRST: SessionAtRequest = SessionAtRequest { zxid: znode::Zxid(1), connection: on(1) };

    const fn on(state: u64) -> Connection {
        Connection { session: 0, state }
    }

    /// Returns a mirror that has read its root and knows the names of `children` children, and its
    /// scheduler.
    fn of(children: usize) -> (ReadScheduler, Mirror) {
        let reach = Reach::new("/r", Scope::Tree);
        let (mut scheduler, mut mirror) = (ReadScheduler::new(), Mirror::new(reach.into()));
        mirror.reread_stale();
        let num_children = i32::try_from(children).unwrap();
        let root = scheduler.next(&mut mirror, FIRST).unwrap();
        let stat = Stat { num_children, ..Stat::default() };
        assert!(scheduler.answered(root, vec![Answer::Data(Box::default(), stat)]).is_empty());
        let list = scheduler.next(&mut mirror, FIRST).unwrap();
        assert_eq!((list.reads.len(), list.reads[0].ask), (1, Ask::Children));
        let names = (0..children).map(|child| format!("{child:05}")).collect();
        let looked = scheduler.answered(list, vec![Answer::Children(names)]);
        take(&mut mirror, looked);
        (scheduler, mirror)
    }

    fn take(mirror: &mut Mirror, looked: Vec<FinishedRead>) {
        for FinishedRead { job, asked, seen } in looked {
            mirror.answered(&job, seen, asked, &mut Vec::new());
        }
    }

    fn all(scheduler: &mut ReadScheduler, mirror: &mut Mirror, state: u64) -> VecDeque<Request> {
        let asked = SessionAtRequest { connection: on(state), ..FIRST };
        std::iter::from_fn(|| scheduler.next(mirror, asked)).collect()
    }

    fn answer(
        scheduler: &mut ReadScheduler,
        mirror: &mut Mirror,
        request: Request,
        data_length: i32,
    ) {
        let stat = Stat { data_length, ..Stat::default() };
        let answers = request.reads.iter().map(|_| Answer::Data(Box::default(), stat)).collect();
        let looked = scheduler.answered(request, answers);
        take(mirror, looked);
    }

    fn shares(requests: &VecDeque<Request>) -> Vec<usize> {
        requests.iter().map(|request| request.reads.len()).collect()
    }

    #[test]
    fn number_of_reads_per_request_increases() {
        let (mut scheduler, mut mirror) = of(10_000);
        let mut requests = all(&mut scheduler, &mut mirror, 1);
        assert_eq!(shares(&requests), [SHARE_FIRST * 4; REQUESTS_MAX / SHARE_FIRST / 4]);
        let mut count = 0;
        while let Some(request) = requests.pop_front() {
            count += 1;
            answer(&mut scheduler, &mut mirror, request, 100);
            requests.extend(all(&mut scheduler, &mut mirror, 1));
            assert!(requests.len() <= REQUESTS_MAX);
            let under_way: usize = shares(&requests).iter().sum();
            assert!(under_way < LOOKS_MAX + SHARE_MAX);
        }
        assert!(mirror.is_filled());
        assert_eq!((scheduler.requests, scheduler.reads), (0, 0));
        assert!(count < 10_000 / SHARE_MAX + 10, "{count}");
    }

    #[test]
    fn estimated_length_of_replies_is_limited() {
        let (mut scheduler, mut mirror) = of(10_000);
        let mut requests = all(&mut scheduler, &mut mirror, 1);
        // One node has long data, and the length of the others is unknown.
        let mut length = 1_000_000;
        let mut largest = Vec::new();
        while let Some(request) = requests.pop_front() {
            largest.push(request.reads.len());
            answer(&mut scheduler, &mut mirror, request, length);
            length = 10;
            requests.extend(all(&mut scheduler, &mut mirror, 1));
        }
        let alone = largest.iter().filter(|share| **share == 1).count();
        assert!(alone > 5, "{largest:?}");
        assert_eq!(largest.iter().max(), Some(&SHARE_MAX));
        // A node whose data is known to be long is read alone.
        let path = "/r/00001".into();
        let job = Job { path, known: None, with_data: true, with_children: false, round: 0 };
        let mut read = ScheduledRead::new(job, FIRST);
        let long = Stat { data_length: 300_000, num_children: 10_000, ..Stat::default() };
        read.look.answered(Answer::Exists(long));
        for (ask, is_long) in [(Ask::Data, true), (Ask::Children, true), (Ask::Exists, false)] {
            read.ask = ask;
            assert_eq!(scheduler.reply_len(&read) > REPLY_LEN_MAX, is_long, "{ask:?}");
        }
    }

    #[test]
    fn reads_are_sent_separately_after_a_lost_request() {
        let (mut scheduler, mut mirror) = of(10_000);
        let lost = scheduler.next(&mut mirror, FIRST).unwrap();
        let paths = |request: &Request| request.reads[0].job.path.clone();
        let (path, count) = (paths(&lost), lost.reads.len());
        assert!(count > 1);
        scheduler.lost(lost);
        let mut requests = all(&mut scheduler, &mut mirror, 2);
        assert_eq!((&paths(&requests[0]), shares(&requests)), (&path, vec![1; REQUESTS_MAX]));
        for request in requests.drain(..) {
            answer(&mut scheduler, &mut mirror, request, 100);
        }
        assert_eq!(scheduler.next(&mut mirror, FIRST).unwrap().reads.len(), SHARE_MAX);
    }

    #[test]
    fn client_sends_single_reads_if_combined_reads_fail() {
        let shared = |scheduler: &mut ReadScheduler, mirror: &mut Mirror, state| {
            scheduler.share = SHARE_MAX;
            scheduler.next(mirror, SessionAtRequest { connection: on(state), ..FIRST }).unwrap()
        };
        let (mut scheduler, mut mirror) = of(10_000);
        let request = shared(&mut scheduler, &mut mirror, 1);
        scheduler.refused(request);
        assert_eq!(shared(&mut scheduler, &mut mirror, 1).reads.len(), 1);
        // Several requests that are lost with one connection count as one loss.
        let (mut scheduler, mut mirror) = of(10_000);
        for state in [1, 1, 1, 2, 3] {
            let request = shared(&mut scheduler, &mut mirror, state);
            assert!(request.reads.len() > 1);
            scheduler.lost(request);
        }
        assert_eq!(shared(&mut scheduler, &mut mirror, 4).reads.len(), 1);
        // After a shared request was answered, a lost connection has other reasons.
        let (mut scheduler, mut mirror) = of(10_000);
        let request = shared(&mut scheduler, &mut mirror, 1);
        answer(&mut scheduler, &mut mirror, request, 100);
        for state in 1..10 {
            let request = shared(&mut scheduler, &mut mirror, state);
            assert!(request.reads.len() > 1);
            scheduler.lost(request);
        }
    }
}
