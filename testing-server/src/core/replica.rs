//! The data and the clients of one server, whatever its role is.

use std::collections::VecDeque;
use std::net::SocketAddr;

use znode::__private::proto::{OpCode, Zxid};
use znode::Moment;

use crate::core::admin::stats::{OpenFiles, Sent, ServerStats};
use crate::core::auth::Schemes;
use crate::core::connection::{Connections, Phase};
use crate::core::digests::Digests;
use crate::core::input::ConnId;
use crate::core::log_limit::{Admitted, LogLimits, LogTopic};
use crate::core::outbox::{Outbox, ReplyTo};
use crate::core::pipeline::connection_throttle::ConnectionThrottle;
use crate::core::pipeline::order::Order;
use crate::core::pipeline::outstanding::Outstanding;
use crate::core::pipeline::reaper::Reaper;
use crate::core::pipeline::throttle::Throttle;
use crate::core::pipeline::txn::Prepared;
use crate::core::refusal::Refusal;
use crate::core::session::SessionTracker;
use crate::core::session::identity::SessionIds;
use crate::core::settings::{HANDSHAKE_TIMEOUT, Settings};
use crate::core::snapshots::Snapshots;
use crate::core::tree::node::Image;
use crate::core::tree::watches::Watches;
use crate::core::tree::{CONFIG_PATH, Tree};

/// The maximum difference between the two clocks that rounding can cause, in milliseconds.
pub(crate) const CLOCK_ROUNDING_MS: u64 = 1;

/// The part of a server that is the same in every role: its tree, its sessions, and the connections
/// of its clients.
///
/// It applies transactions and answers requests. It cannot start a write, which depends on the
/// role, so none of its methods changes the role of the server.
#[derive(Debug)]
pub(crate) struct Replica {
    pub(crate) settings: Settings,
    pub(crate) connections: Connections,
    /// Connections without a session, oldest first, each with the time at which it will be closed.
    handshakes: VecDeque<(Moment, ConnId)>,
    pub(crate) sessions: SessionTracker,
    pub(crate) session_ids: SessionIds,
    pub(crate) tree: Tree,
    pub(crate) digests: Digests,
    /// The snapshots that are currently being written to the disk or sent to learners.
    pub(super) snapshots: Snapshots,
    pub(super) watches: Watches,
    pub(crate) schemes: Schemes,
    pub(super) outstanding: Outstanding,
    /// The transactions that this server has prepared and not applied yet, oldest first.
    pub(crate) prepared: VecDeque<Prepared>,
    pub(crate) order: Order,
    pub(super) connection_throttle: ConnectionThrottle,
    /// The requests that the request throttle holds back. They have not been processed at all.
    pub(crate) throttle: Throttle,
    pub(super) reaper: Reaper,
    /// The zxid of the last applied transaction.
    pub(crate) last_processed: Zxid,
    /// The number of transactions applied since the caller last read and reset this counter.
    pub(crate) applied_count: u64,
    /// The zxid of the last prepared transaction.
    pub(crate) last_prepared: Zxid,
    pub(crate) stats: ServerStats,
    pub(crate) log_limits: LogLimits,
    /// The counters of sent data when an operator last asked for metrics or statistics.
    pub(crate) sent: Sent,
    /// The open files at that time, if the reply contained them.
    pub(crate) open_files: OpenFiles,
    /// The time of the current step.
    pub(crate) now: Moment,
    /// The time at which the server was last started.
    pub(super) started: Moment,
    /// The number of nonces created so far.
    pub(super) nonces: u64,
    /// A buffer for the receivers of a watch event, which is reused.
    pub(super) receivers: Vec<u32>,
    /// A buffer for the results of a multi, which is reused.
    pub(super) results: Vec<u8>,
}

impl Replica {
    /// Creates a server with an empty tree.
    pub(crate) fn new(settings: Settings) -> Self {
        let seed = settings.hash_seed;
        let (tree, outstanding) = Self::empty_tree(&settings);
        Self {
            connections: Connections::default(),
            handshakes: VecDeque::new(),
            sessions: SessionTracker::new(settings.rules.tick),
            session_ids: SessionIds::new(settings.server_id, settings.origin_ms),
            tree,
            digests: Digests::default(),
            snapshots: Snapshots::default(),
            watches: Watches::new(seed),
            schemes: Schemes::new(&settings),
            outstanding,
            prepared: VecDeque::new(),
            order: Order::default(),
            connection_throttle: ConnectionThrottle::new(
                settings.rules.connection_throttle.clone(),
            ),
            throttle: Throttle::default(),
            reaper: Reaper::new(settings.rules.container_check_interval),
            last_processed: Zxid::ZERO,
            applied_count: 0,
            last_prepared: Zxid::ZERO,
            stats: ServerStats::NONE,
            log_limits: LogLimits::default(),
            sent: Sent::default(),
            open_files: OpenFiles::default(),
            now: Moment::START,
            started: Moment::START,
            nonces: 0,
            receivers: Vec::new(),
            results: Vec::new(),
            settings,
        }
    }

    /// Creates an empty tree, and an empty list of pending changes. Digests are predicted only if
    /// transactions are written to a log.
    fn empty_tree(settings: &Settings) -> (Tree, Outstanding) {
        let mut tree = Tree::new(settings.hash_seed);
        let mut outstanding = Outstanding::new(settings.hash_seed);
        if settings.rules.digest {
            tree.keep_digest();
            if settings.durable {
                outstanding.predict_digest(tree.digest());
            }
        }
        (tree, outstanding)
    }

    /// Returns whether the caller should stop reading from a connection for now: the client sends
    /// no more requests, its inbox is full, or the server is full and some of the requests in
    /// progress came from this connection.
    pub(crate) fn is_throttled(&self, conn: ConnId) -> bool {
        self.connections.get(conn).is_some_and(|connection| {
            let requests = &connection.requests;
            requests.is_ended
                || requests.is_inbox_full()
                || (self.is_full() && requests.started_count() + connection.held > 0)
        })
    }

    /// Returns whether the number of requests in progress has reached its limit. Requests in an
    /// inbox do not count, so that a slow client cannot throttle the others.
    pub(crate) fn is_full(&self) -> bool {
        self.order.in_progress() + self.throttle.len() >= self.settings.rules.outstanding_max
    }

    /// Returns the wall clock time in milliseconds since 1970.
    pub(crate) fn wall_ms(&self, now: Moment) -> i64 {
        let wall_ms = self.settings.origin_ms.saturating_add(now.as_millis());
        i64::try_from(wall_ms).unwrap_or(i64::MAX)
    }

    /// Corrects the wall clock. `right_ms` is the right time at `now`, in milliseconds since 1970.
    pub(crate) fn correct_clock(&mut self, now: Moment, right_ms: u64) {
        let origin_ms = right_ms.saturating_sub(now.as_millis());
        if origin_ms.abs_diff(self.settings.origin_ms) > CLOCK_ROUNDING_MS {
            let wrong_ms = self.wall_ms(now);
            self.settings.origin_ms = origin_ms;
            self.reaper.clock_corrected(wrong_ms, self.wall_ms(now));
        }
    }

    /// Records in the statistics that a request was answered. `since` is the time at which the
    /// request arrived.
    pub(crate) fn answered(&mut self, to: ReplyTo, op: OpCode, since: Moment) {
        let ms = u32::try_from(self.now.as_millis() - since.as_millis()).unwrap_or(u32::MAX);
        let kind = if op.is_write() { &mut self.stats.updates } else { &mut self.stats.reads };
        kind.note(ms);
        if let Some(connection) = self.connections.get_mut(to.conn) {
            connection.stats.answered(op, to.xid, self.last_processed, self.now);
            connection.stats.latency.note(ms);
        }
    }

    pub(super) fn accept(&mut self, conn: ConnId, peer: SocketAddr, out: &mut Outbox) {
        let from_address = self.connections.insert(conn, peer, self.now);
        let others = self.connections.len() - 1;
        out.forget_sent_to(conn);
        out.set_unsent(conn, 0);
        self.handshakes.push_back((self.now + HANDSHAKE_TIMEOUT, conn));
        let rules = &self.settings.rules;
        let per_address_max = rules.connections_per_address_max.filter(|max| *max > 0);
        let refusal = match per_address_max {
            Some(max) if from_address >= max => Refusal::address_limit(from_address, max),
            _ if others >= rules.connections_max => {
                Refusal::connection_limit(others, rules.connections_max)
            }
            _ => return,
        };
        self.stats.rejected += 1;
        self.refuse(conn, refusal, out);
    }

    /// Returns the permission to write a log line that clients or other servers can cause
    /// repeatedly, or `None` if there were too many.
    pub(crate) fn admit_log(&mut self, topic: LogTopic) -> Option<Admitted> {
        self.log_limits.admit(topic, self.now)
    }

    /// Logs that the oldest connection was closed over which no message has arrived, because there
    /// were more than `max` of them. It may have been a connection of another server.
    #[cold]
    pub(crate) fn log_silent_link_closed(&mut self, max: usize) {
        if let Some(Admitted { suppressed }) = self.admit_log(LogTopic::Servers) {
            tracing::warn!(
                connections_max = max,
                similar_lines_omitted = suppressed,
                "closing the oldest connection on the quorum or election port: too many have sent \
                 no message"
            );
        }
    }

    fn in_handshake(&self, conn: ConnId) -> bool {
        self.connections.get(conn).is_some_and(|found| found.phase == Phase::Handshake)
    }

    /// Removes connections that have opened a session from the front of the list of handshakes, so
    /// that they cause no timer.
    pub(crate) fn forget_handshakes(&mut self) {
        while let Some((_, conn)) = self.handshakes.front().copied()
            && !self.in_handshake(conn)
        {
            self.handshakes.pop_front();
        }
    }

    /// Closes a connection after the pending data has been sent. The client's session continues.
    pub(crate) fn close(&mut self, conn: ConnId, out: &mut Outbox) {
        if self.connections.get(conn).is_some() {
            out.close(conn);
            self.forget(conn);
        }
    }

    /// Removes a closed connection and its watches.
    pub(super) fn forget(&mut self, conn: ConnId) {
        let Some(connection) = self.connections.remove(conn) else {
            return;
        };
        let requests = &connection.requests;
        self.order.forget(requests);
        self.watches.remove_connection(conn.slot);
        if let Some(slot) = connection.phase.session()
            && let Some(session) = self.sessions.get_mut(slot)
        {
            session.has_stray_writes |= requests.has_writes();
            session.conn.take_if(|spoke| *spoke == conn);
        }
        self.forget_handshakes();
    }

    /// Returns the time at which the oldest connection without a session must be closed.
    pub(super) fn handshake_deadline(&self) -> Moment {
        self.handshakes.front().map_or(Moment::NEVER, |(due, _)| *due)
    }

    /// Closes the connections that have not opened a session in time.
    pub(super) fn end_late_handshakes(&mut self, out: &mut Outbox) {
        while let Some((due, conn)) = self.handshakes.front().copied()
            && due <= self.now
        {
            self.handshakes.pop_front();
            if self.in_handshake(conn) {
                self.stats.sessionless += 1;
                self.refuse(conn, Refusal::NO_SESSION, out);
            }
        }
    }

    /// Forgets all connections, and gives each session its full timeout again.
    pub(super) fn restart(&mut self) {
        self.started = self.now;
        for conn in self.connections.clear() {
            self.watches.remove_connection(conn.slot);
        }
        self.handshakes.clear();
        self.order = Order::default();
        self.throttle.clear();
        self.sessions.restart(self.now);
    }

    /// Discards the changes that were prepared for transactions and not applied yet.
    pub(crate) fn discard_prepared(&mut self) {
        for prepared in std::mem::take(&mut self.prepared) {
            prepared.txn.change.discard(&mut self.tree.acls);
        }
        self.outstanding.clear(&mut self.tree.acls, 0);
        self.last_prepared = self.last_processed;
    }

    /// Starts to process requests in a new epoch. `config` is the configuration of the ensemble.
    /// It is written to its node without a transaction, since each server does the same.
    pub(crate) fn begin_epoch(&mut self, first_zxid: Zxid, config: &str, config_version: Zxid) {
        self.last_processed = self.last_processed.max(first_zxid);
        self.last_prepared = self.last_processed;
        let image = Image::new(CONFIG_PATH, Some(config.as_bytes()));
        self.tree.set_data(image, -1, config_version, self.wall_ms(self.now));
        // Digests of the tree are predicted from now on.
        let digest = self.tree.digest();
        self.outstanding.clear(&mut self.tree.acls, digest);
    }

    /// Closes the connections of all clients and removes all local sessions.
    pub(crate) fn disconnect_clients(&mut self, out: &mut Outbox) {
        let clients: Vec<_> = self.connections.iter().map(|connection| connection.id).collect();
        if !clients.is_empty() {
            tracing::info!(
                connections = clients.len(),
                "closing the connections of all clients, because the role of this server changes"
            );
        }
        for conn in clients {
            self.close(conn, out);
        }
        self.sessions.discard_uncommitted();
    }

    /// Replaces the data of this server with the data in `other`.
    pub(crate) fn adopt(&mut self, other: Self) {
        // Snapshots of the old data are not needed any more.
        self.abandon_snapshots();
        let before = std::mem::replace(&mut self.tree, other.tree);
        self.tree.continue_freeze_ids(&before);
        // Otherwise, this server could generate the id of a session that it does not remember: its
        // clock may have been set back since it lost its data.
        self.session_ids.follow(&other.session_ids);
        self.sessions = other.sessions;
        self.last_processed = other.last_processed;
        self.last_prepared = other.last_processed;
        // This also replaces the information whether the digest of the tree can be compared.
        self.digests = other.digests;
    }
}
