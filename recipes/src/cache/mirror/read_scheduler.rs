//! `ReadScheduler`: limits how many reads of a cache are in flight, and batches them into
//! `multiRead` requests.
//!
//! The scheduler is sans-IO. A request costs a server far more work than each read in it, so many
//! reads are sent in one request. The length of the reply is estimated from earlier replies, so the
//! first batches are small. The [`ReadWindow`] limits the bytes of all replies together.

use std::collections::VecDeque;

use znode::Stat;

use super::node_read::{NodeRead, ReadJob, ReadKind, ReadOutcome, ReadReply, ReadStep};
use super::read_window::{ReadWindow, Reservation, Timing};
use super::{Connection, Mirror, SessionAtRequest};

/// The maximum number of requests in flight. Other requests of the session have to wait for them.
const REQUESTS_MAX: usize = 256;

/// The maximum number of reads in flight. A server replies to this many within a few milliseconds.
/// While little is known about the length of replies, `REQUESTS_MAX` is the limit.
const READS_MAX: usize = 1024;

/// The initial limit for the number of reads in a batch.
const BATCH_SIZE_FIRST: usize = 8;

/// The maximum number of reads in a batch. The client can read the reply even if each node has
/// 1 MiB of data, which is the most that servers accept by default.
const BATCH_SIZE_MAX: usize = 60;

/// The maximum estimated length of the reply to a batch, in bytes. Longer replies would save
/// nothing, and delay the replies after them.
const REPLY_LEN_MAX: usize = 256 * 1024;

/// The estimated length of a name in a list of children, in bytes.
const NAME_LEN: usize = 64;

/// The length of the header of each result in the reply to a batch, in bytes.
const RESULT_HEADER_LEN: usize = 16;

/// The maximum length of data that is read together with the metadata although only the metadata is
/// needed. A batch cannot read metadata alone, and the header of a separate request takes as many
/// bytes as this data.
const SMALL_LEN_MAX: i32 = 7;

/// If this many connections are lost while the first batches are in flight, the scheduler concludes
/// that the server does not support `multiRead`.
const LOSSES_MAX: u32 = 3;

/// Decides which reads of a cache are sent next, and which of them are sent in the same request.
#[derive(Debug)]
pub(in crate::cache) struct ReadScheduler {
    /// Reads that have left the mirror's queue and wait for their next request.
    pending: VecDeque<ScheduledRead>,
    /// The next new read, while it waits for the samples that tell how long its reply will be.
    unestimated: Option<ScheduledRead>,
    window: ReadWindow,
    requests_in_flight: usize,
    reads_in_flight: usize,
    /// The maximum number of reads in the next request.
    batch_size: usize,
    /// The estimated length of data that is not known: the longest in recent replies.
    data_len_estimate: usize,
    multi_read: MultiReadSupport,
}

/// Whether the server supports `multiRead`.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum MultiReadSupport {
    /// No batch has got a reply yet. So far, `losses` connections were lost with a batch in flight,
    /// and `connection` was the most recent of them.
    Unconfirmed { losses: u32, connection: Connection },
    /// The server has replied to a batch.
    Supported,
    /// The server has refused a batch, or too many connections were lost.
    Unsupported,
}

/// A node that is being read, and the operation that is sent next for it.
#[derive(Debug)]
pub(in crate::cache) struct ScheduledRead {
    pub(in crate::cache) job: ReadJob,
    pub(in crate::cache) kind: ReadKind,
    progress: NodeRead,
    /// Whether the next reply is one of the window's samples.
    is_sample: bool,
    /// The state of the session when it began to read this node.
    sent_at: SessionAtRequest,
}

/// Reads that are sent in one request: a batch as `multiRead`, a single read as its own operation.
#[derive(Debug)]
pub(in crate::cache) struct Request {
    pub(in crate::cache) reads: Vec<ScheduledRead>,
    connection: Connection,
    reservation: Reservation,
}

/// A node that was read, with the outcome.
#[derive(Debug)]
pub(in crate::cache) struct FinishedRead {
    pub(in crate::cache) job: ReadJob,
    pub(in crate::cache) sent_at: SessionAtRequest,
    pub(in crate::cache) outcome: ReadOutcome,
}

impl ReadScheduler {
    pub(in crate::cache) fn new() -> Self {
        Self {
            pending: VecDeque::new(),
            unestimated: None,
            window: ReadWindow::new(),
            requests_in_flight: 0,
            reads_in_flight: 0,
            batch_size: BATCH_SIZE_FIRST,
            data_len_estimate: 0,
            multi_read: MultiReadSupport::Unconfirmed {
                losses: 0,
                connection: Connection::default(),
            },
        }
    }

    /// Returns the next request to send, or `None` if no request can be sent now. `sent_at` is the
    /// current state of the session. Each request must end with a call of `handle_replies`,
    /// `handle_loss` or `handle_unsupported`.
    pub(in crate::cache) fn next_request(
        &mut self,
        mirror: &mut Mirror,
        sent_at: SessionAtRequest,
    ) -> Option<Request> {
        // Until the batches have their full size, little is known about the length of replies.
        let reads_max = if self.batch_size < BATCH_SIZE_MAX { REQUESTS_MAX } else { READS_MAX };
        if self.requests_in_flight == REQUESTS_MAX
            || self.reads_in_flight >= reads_max
            || self.window.is_full()
        {
            return None;
        }

        let mut reads: Vec<ScheduledRead> = Vec::new();
        let mut reply_len = 0;
        while reads.len() < self.batch_limit() {
            let Some(read) = self.next_read(mirror, sent_at) else { break };
            reply_len += read.reply_len(self.data_len_estimate);
            // The first read is always taken, so that one which fits into no batch is sent alone.
            if let Some(first) = reads.first()
                && (!first.can_batch() || !read.can_batch() || reply_len > REPLY_LEN_MAX)
            {
                self.pending.push_front(read);
                break;
            }
            reads.push(read);
        }
        if reads.is_empty() {
            return None;
        }

        if reads.len() > 1 {
            // `multiRead` has no `exists`. `can_batch` has checked that the data is short.
            for read in &mut reads {
                if read.kind == ReadKind::Exists {
                    read.kind = ReadKind::Data;
                }
            }
        }

        // A batch has to allow for the longest nodes. Over a whole window, lengths average out.
        let mean_reply_len = |read: &ScheduledRead| {
            read.reply_len(self.window.data_len(&read.job.path).unwrap_or(0))
        };
        let len = reads.iter().map(mean_reply_len).sum();
        let reservation = self.window.reserve(len);

        self.requests_in_flight += 1;
        self.reads_in_flight += reads.len();
        Some(Request { reads, connection: sent_at.connection, reservation })
    }

    /// Processes the replies to the reads of a request, in order. Returns the nodes that were read
    /// completely. The others need another request, and are queued again.
    pub(in crate::cache) fn handle_replies(
        &mut self,
        request: Request,
        replies: Vec<ReadReply>,
        timing: Timing,
    ) -> Vec<FinishedRead> {
        self.release(&request);
        let len = replies.iter().map(received_len).sum();
        self.window.record_reply(request.reservation, len, timing);

        let count = request.reads.len();
        if count > 1 {
            self.multi_read = MultiReadSupport::Supported;
        }
        // Each reply improves the estimate of lengths, so the limit doubles. Only a batch that has
        // used less than half of the limit does not raise it.
        if count * 2 >= self.batch_size || count == 1 {
            self.batch_size = (self.batch_size * 2).min(BATCH_SIZE_MAX);
        }

        if let Some(longest) = replies.iter().filter_map(data_len).max() {
            // After a single long reply, the estimate returns to normal within a few dozen
            // requests.
            let decayed = self.data_len_estimate - self.data_len_estimate / 8;
            self.data_len_estimate = longest.max(decayed);
        }

        let mut finished = Vec::with_capacity(count);
        for (mut read, reply) in request.reads.into_iter().zip(replies) {
            if read.has_unknown_len() {
                self.window.record_data_len(&read.job.path, data_len(&reply).unwrap_or(0));
            }
            if std::mem::take(&mut read.is_sample) {
                self.window.end_sample();
            }

            match read.progress.handle_reply(reply) {
                ReadStep::Send(kind) => self.pending.push_back(ScheduledRead { kind, ..read }),
                ReadStep::Done(outcome) => {
                    finished.push(FinishedRead { job: read.job, sent_at: read.sent_at, outcome });
                }
            }
        }
        finished
    }

    /// Records that a request has failed as a whole. Its reads are queued again, and sent one by
    /// one at first.
    pub(in crate::cache) fn handle_loss(&mut self, request: Request) {
        self.release(&request);
        self.batch_size = 1;

        // Several requests that are lost with one connection count as one loss.
        if let MultiReadSupport::Unconfirmed { losses, connection } = self.multi_read
            && (losses == 0 || connection != request.connection)
        {
            let losses = losses + 1;
            self.multi_read = if losses < LOSSES_MAX {
                MultiReadSupport::Unconfirmed { losses, connection: request.connection }
            } else {
                MultiReadSupport::Unsupported
            };
        }

        for read in request.reads.into_iter().rev() {
            self.pending.push_front(read);
        }
    }

    /// Records that the server does not support `multiRead`. From now on, each read is sent in its
    /// own request.
    pub(in crate::cache) fn handle_unsupported(&mut self, request: Request) {
        self.handle_loss(request);
        self.multi_read = MultiReadSupport::Unsupported;
    }

    /// Returns the next read to send. Reads that have begun come before new ones.
    fn next_read(
        &mut self,
        mirror: &mut Mirror,
        sent_at: SessionAtRequest,
    ) -> Option<ScheduledRead> {
        if let Some(read) = self.pending.pop_front() {
            return Some(read);
        }
        let mut read = match self.unestimated.take() {
            Some(read) => ScheduledRead { sent_at, ..read },
            None => ScheduledRead::new(mirror.next_job()?, sent_at),
        };

        read.is_sample = read.has_unknown_len() && self.window.data_len(&read.job.path).is_none();
        if read.is_sample && !self.window.try_begin_sample() {
            self.unestimated = Some(read);
            return None;
        }
        Some(read)
    }

    fn batch_limit(&self) -> usize {
        match self.multi_read {
            MultiReadSupport::Unsupported => 1,
            MultiReadSupport::Unconfirmed { .. } | MultiReadSupport::Supported => self.batch_size,
        }
    }

    /// Records that a request is no longer in flight.
    fn release(&mut self, request: &Request) {
        self.requests_in_flight -= 1;
        self.reads_in_flight -= request.reads.len();
        self.window.release(request.reservation);
    }
}

impl ScheduledRead {
    fn new(job: ReadJob, sent_at: SessionAtRequest) -> Self {
        let (progress, kind) = NodeRead::new(&job);
        Self { job, kind, progress, is_sample: false, sent_at }
    }

    /// Returns whether this reads the data of a node whose metadata is unknown.
    pub(in crate::cache) fn has_unknown_len(&self) -> bool {
        self.kind == ReadKind::Data && self.progress.stat().is_none()
    }

    /// Returns the estimated length of the reply, in bytes. Data of unknown length counts as
    /// `data_len_estimate`.
    fn reply_len(&self, data_len_estimate: usize) -> usize {
        let content_len = match (self.kind, self.progress.stat()) {
            (ReadKind::Data, Some(stat)) => to_len(stat.data_length),
            (ReadKind::Data, None) => data_len_estimate,
            (ReadKind::Children, Some(stat)) => to_len(stat.num_children).saturating_mul(NAME_LEN),
            (ReadKind::Children, None) | (ReadKind::Exists, _) => 0,
        };
        content_len.saturating_add(RESULT_HEADER_LEN + Stat::LEN)
    }

    /// Returns whether this read can be part of a batch at no extra cost. A batch cannot read
    /// metadata alone.
    fn can_batch(&self) -> bool {
        if self.kind != ReadKind::Exists {
            return true;
        }
        let is_small = self.job.cached_stat.is_some_and(|stat| stat.data_length <= SMALL_LEN_MAX);
        self.job.with_data && is_small
    }
}

/// Returns the length of the data in a reply as the server has sent it, which may be compressed.
fn data_len(reply: &ReadReply) -> Option<usize> {
    match reply {
        ReadReply::Data(_, stat) | ReadReply::DataAndChildren(_, stat, _) => {
            Some(to_len(stat.data_length))
        }
        _ => None,
    }
}

/// Returns about how many bytes the server has sent for a reply.
fn received_len(reply: &ReadReply) -> usize {
    let (stat_len, names) = match reply {
        ReadReply::Missing | ReadReply::Refused(_) => (0, &[][..]),
        ReadReply::Exists(_) | ReadReply::Data(..) => (Stat::LEN, &[][..]),
        ReadReply::Children(names) => (0, &names[..]),
        ReadReply::DataAndChildren(_, _, names) => (Stat::LEN, &names[..]),
    };
    let names_len: usize = names.iter().map(|name| size_of::<i32>() + name.len()).sum();
    RESULT_HEADER_LEN + stat_len + names_len + data_len(reply).unwrap_or(0)
}

/// Converts a length in a server's reply. A negative one counts as zero.
fn to_len(length: i32) -> usize {
    usize::try_from(length).unwrap_or(0)
}

#[cfg(test)]
mod tests {
    use std::time::Duration;

    use super::*;
    use crate::cache::mirror::read_window::SAMPLES_MAX;
    use crate::cache::mirror::{Reach, Scope};

    const FAST: Timing =
        Timing { latency: Duration::from_micros(100), session_timeout: Duration::from_secs(30) };

    const FIRST: SessionAtRequest = SessionAtRequest { zxid: znode::Zxid(1), connection: on(1) };

    const fn on(state: u64) -> Connection {
        Connection { session: 0, state }
    }

    /// Returns a mirror that knows the names of its root's `children` children and has read the
    /// samples among them, and its scheduler.
    fn with_children(children: usize) -> (ReadScheduler, Mirror) {
        let reach = Reach::new("/r", Scope::Tree);
        let (mut scheduler, mut mirror) = (ReadScheduler::new(), Mirror::new(reach.into()));
        mirror.reread_stale();
        let num_children = i32::try_from(children).unwrap();
        let root = scheduler.next_request(&mut mirror, FIRST).unwrap();
        let stat = Stat { num_children, ..Stat::default() };
        let data = ReadReply::Data(Box::default(), stat);
        assert!(scheduler.handle_replies(root, vec![data], FAST).is_empty());
        let list = scheduler.next_request(&mut mirror, FIRST).unwrap();
        assert_eq!((list.reads.len(), list.reads[0].kind), (1, ReadKind::Children));
        let names = (0..children).map(|child| format!("{child:05}")).collect();
        let finished = scheduler.handle_replies(list, vec![ReadReply::Children(names)], FAST);
        apply(&mut mirror, finished);

        let mut samples = all(&mut scheduler, &mut mirror, 1);
        assert_eq!(batch_sizes(&samples), [SAMPLES_MAX]);
        reply(&mut scheduler, &mut mirror, samples.pop_front().unwrap(), 100);
        // Like a server that has not replied to a batch yet.
        scheduler.multi_read = ReadScheduler::new().multi_read;
        (scheduler, mirror)
    }

    fn apply(mirror: &mut Mirror, finished: Vec<FinishedRead>) {
        for FinishedRead { job, sent_at, outcome } in finished {
            mirror.handle_read(&job, outcome, sent_at, &mut Vec::new());
        }
    }

    fn all(scheduler: &mut ReadScheduler, mirror: &mut Mirror, state: u64) -> VecDeque<Request> {
        let sent_at = SessionAtRequest { connection: on(state), ..FIRST };
        std::iter::from_fn(|| scheduler.next_request(mirror, sent_at)).collect()
    }

    fn reply(
        scheduler: &mut ReadScheduler,
        mirror: &mut Mirror,
        request: Request,
        data_length: i32,
    ) {
        let stat = Stat { data_length, ..Stat::default() };
        let replies = request.reads.iter().map(|_| ReadReply::Data(Box::default(), stat)).collect();
        let finished = scheduler.handle_replies(request, replies, FAST);
        apply(mirror, finished);
    }

    fn batch_sizes(requests: &VecDeque<Request>) -> Vec<usize> {
        requests.iter().map(|request| request.reads.len()).collect()
    }

    #[test]
    fn number_of_reads_per_request_increases() {
        let (mut scheduler, mut mirror) = with_children(10_000);
        let mut requests = all(&mut scheduler, &mut mirror, 1);
        assert_eq!(
            batch_sizes(&requests),
            [BATCH_SIZE_FIRST * 4; REQUESTS_MAX / BATCH_SIZE_FIRST / 4]
        );
        let mut count = 0;
        while let Some(request) = requests.pop_front() {
            count += 1;
            reply(&mut scheduler, &mut mirror, request, 100);
            requests.extend(all(&mut scheduler, &mut mirror, 1));
            assert!(requests.len() <= REQUESTS_MAX);
            let in_flight: usize = batch_sizes(&requests).iter().sum();
            assert!(in_flight < READS_MAX + BATCH_SIZE_MAX);
        }
        assert!(mirror.is_filled());
        assert_eq!((scheduler.requests_in_flight, scheduler.reads_in_flight), (0, 0));
        assert!(count < 10_000 / BATCH_SIZE_MAX + 10, "{count}");
    }

    #[test]
    fn estimated_length_of_replies_is_limited() {
        let (mut scheduler, mut mirror) = with_children(10_000);
        let mut requests = all(&mut scheduler, &mut mirror, 1);
        // One node has long data, and the length of the others is unknown.
        let mut length = 1_000_000;
        let mut largest = Vec::new();
        while let Some(request) = requests.pop_front() {
            largest.push(request.reads.len());
            reply(&mut scheduler, &mut mirror, request, length);
            length = 10;
            requests.extend(all(&mut scheduler, &mut mirror, 1));
        }
        let alone = largest.iter().filter(|size| **size == 1).count();
        assert!(alone > 5, "{largest:?}");
        assert_eq!(largest.iter().max(), Some(&BATCH_SIZE_MAX));
        // A node whose data is known to be long is read alone.
        let path = "/r/00001".into();
        let job =
            ReadJob { path, cached_stat: None, with_data: true, with_children: false, round: 0 };
        let mut read = ScheduledRead::new(job, FIRST);
        let long = Stat { data_length: 300_000, num_children: 10_000, ..Stat::default() };
        read.progress.handle_reply(ReadReply::Exists(long));
        for (kind, is_long) in
            [(ReadKind::Data, true), (ReadKind::Children, true), (ReadKind::Exists, false)]
        {
            read.kind = kind;
            assert_eq!(read.reply_len(0) > REPLY_LEN_MAX, is_long, "{kind:?}");
        }
    }

    #[test]
    fn reads_are_sent_separately_after_a_lost_request() {
        let (mut scheduler, mut mirror) = with_children(10_000);
        let lost = scheduler.next_request(&mut mirror, FIRST).unwrap();
        let paths = |request: &Request| request.reads[0].job.path.clone();
        let (path, count) = (paths(&lost), lost.reads.len());
        assert!(count > 1);
        scheduler.handle_loss(lost);
        let mut requests = all(&mut scheduler, &mut mirror, 2);
        assert_eq!((&paths(&requests[0]), batch_sizes(&requests)), (&path, vec![1; REQUESTS_MAX]));
        for request in requests.drain(..) {
            reply(&mut scheduler, &mut mirror, request, 100);
        }
        assert_eq!(scheduler.next_request(&mut mirror, FIRST).unwrap().reads.len(), BATCH_SIZE_MAX);
    }

    #[test]
    fn client_sends_single_reads_if_combined_reads_fail() {
        let batch = |scheduler: &mut ReadScheduler, mirror: &mut Mirror, state| {
            scheduler.batch_size = BATCH_SIZE_MAX;
            scheduler
                .next_request(mirror, SessionAtRequest { connection: on(state), ..FIRST })
                .unwrap()
        };
        let (mut scheduler, mut mirror) = with_children(10_000);
        let request = batch(&mut scheduler, &mut mirror, 1);
        scheduler.handle_unsupported(request);
        assert_eq!(batch(&mut scheduler, &mut mirror, 1).reads.len(), 1);
        // Several requests that are lost with one connection count as one loss.
        let (mut scheduler, mut mirror) = with_children(10_000);
        for state in [1, 1, 1, 2, 3] {
            let request = batch(&mut scheduler, &mut mirror, state);
            assert!(request.reads.len() > 1);
            scheduler.handle_loss(request);
        }
        assert_eq!(batch(&mut scheduler, &mut mirror, 4).reads.len(), 1);
        // After the reply to a batch, a lost connection has other reasons.
        let (mut scheduler, mut mirror) = with_children(10_000);
        let request = batch(&mut scheduler, &mut mirror, 1);
        reply(&mut scheduler, &mut mirror, request, 100);
        for state in 1..10 {
            let request = batch(&mut scheduler, &mut mirror, state);
            assert!(request.reads.len() > 1);
            scheduler.handle_loss(request);
        }
    }
}
