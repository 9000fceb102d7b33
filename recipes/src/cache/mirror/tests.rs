//! Tests a mirror with a simulated server. In the end, the mirror always has the same nodes as the
//! server, and so has a reader that applies all reported changes.
//!
//! The simulated connection behaves like a real one. A node is read with up to three requests,
//! whose replies arrive at different times. Replies overtake watch events, reads of nodes end in
//! any order, and connections are lost in between.

use proptest::prelude::*;
use znode::{Version, Zxid};

use super::*;

mod races;
mod sessions;

/// The length of data that is too long to be read together with its metadata.
const LONG: i32 = 8;
/// The length of data that is short enough to be read together with its metadata.
const SHORT: i32 = 7;

const PATHS: [&str; 6] = ["/r", "/r/a", "/r/a/x", "/r/a/y", "/r/b", "/r/b/z"];

/// The nodes of a simulated server, and all their earlier states.
#[derive(Debug, Default)]
struct Server {
    nodes: BTreeMap<String, Stat>,
    zxid: i64,
    /// The length of data that the metadata of all nodes contains.
    data_length: i32,
    /// The earlier states of each path: the transaction that has begun the state, and the `mzxid`
    /// of the node, or `None` if there was no node.
    history: BTreeMap<String, Vec<(Zxid, Option<Zxid>)>>,
}

/// A message of the simulated server to the session.
#[derive(Debug)]
enum Sent {
    Update(Update),
    /// The replies to the request with this number, and the newest transaction that they show.
    Replies(usize, Vec<ReadReply>, Zxid),
}

/// An update that the watch of the cache yields.
#[derive(Debug)]
enum Update {
    Event(WatchedEvent),
    Gap,
}

impl Server {
    fn touch_parent(&mut self, path: &str, by: i32) {
        let zxid = Zxid(self.zxid);
        let parent = znode::path::parent(path).unwrap_or("/");
        if let Some(parent) = self.nodes.get_mut(parent) {
            parent.pzxid = zxid;
            parent.num_children += by;
        }
    }

    /// Creates, writes or deletes the node at `path`, if that is possible. Returns the resulting
    /// event.
    fn execute(&mut self, path: &str, verb: u8) -> Option<EventType> {
        self.zxid += 1;
        let zxid = Zxid(self.zxid);
        let parent = znode::path::parent(path).unwrap_or("/");
        let has_children = self.nodes.keys().any(|other| znode::path::parent(other) == Some(path));
        let has_parent = parent == "/" || self.nodes.contains_key(parent);
        let kind = match (self.nodes.get_mut(path), verb) {
            (None, _) if has_parent => {
                let data_length = self.data_length;
                let stat = Stat { czxid: zxid, mzxid: zxid, pzxid: zxid, ..Stat::default() };
                let stat = Stat { data_length, ..stat };
                self.nodes.insert(path.to_owned(), stat);
                self.touch_parent(path, 1);
                EventType::NodeCreated
            }
            (Some(stat), 0 | 1) => {
                stat.mzxid = zxid;
                stat.version = Version(stat.version.0 + 1);
                EventType::NodeDataChanged
            }
            (Some(_), _) if !has_children => {
                self.nodes.remove(path);
                self.touch_parent(path, -1);
                EventType::NodeDeleted
            }
            _ => return None,
        };
        let mzxid = self.nodes.get(path).map(|stat| stat.mzxid);
        self.history.entry(path.to_owned()).or_default().push((zxid, mzxid));
        Some(kind)
    }

    /// Returns whether the node at `path` had this data after the transaction `from` or a later
    /// one. `None` means that there was no node.
    fn had(&self, path: &str, data: Option<Zxid>, from: Zxid) -> bool {
        let states = self.history.get(path).map_or(&[][..], Vec::as_slice);
        let before = states.iter().rev().find(|(since, _)| *since <= from);
        let later = states.iter().filter(|(since, _)| *since > from);
        let before = before.and_then(|(_, data)| *data);
        before == data || later.into_iter().any(|(_, later)| *later == data)
    }

    fn reply(&self, path: &str, kind: ReadKind) -> ReadReply {
        let Some(stat) = self.nodes.get(path) else { return ReadReply::Missing };
        match kind {
            ReadKind::Exists => ReadReply::Exists(*stat),
            ReadKind::Data => ReadReply::Data(Box::from(stat.mzxid.0.to_be_bytes()), *stat),
            ReadKind::Children => {
                let is_child = |other: &&String| znode::path::parent(other) == Some(path);
                let names = self.nodes.keys().filter(is_child);
                ReadReply::Children(
                    names.map(|child| child.rsplit('/').next().unwrap().to_owned()).collect(),
                )
            }
        }
    }
}

/// Returns the parts of a node that must be equal at the server and at a reader of all changes.
/// Changes of the list of children are not reported.
fn contents(node: &Arc<CachedNode>) -> (Arc<str>, Zxid, Zxid, Box<[u8]>) {
    (Arc::clone(&node.path), node.stat.czxid, node.stat.mzxid, node.data.clone())
}

/// A simulated server and its connection, a session with its mirror, and a reader of all changes.
struct Pair {
    server: Server,
    is_connected: bool,
    is_session_over: bool,
    /// Whether the server has lost transactions, and numbers new ones from the beginning.
    has_lost_transactions: bool,
    connection: Connection,
    with_zxid: bool,
    /// The paths at which the session also has `exists` watches.
    awaited: Vec<&'static str>,
    /// Messages that the server has sent and the session has not received.
    wire: VecDeque<Sent>,
    scheduler: ReadScheduler,
    requests: BTreeMap<usize, Request>,
    in_flight: VecDeque<usize>,
    next_request: usize,
    /// The newest transaction that replies have shown to the session.
    last_zxid: Zxid,
    /// Updates that the watch has yielded, and that the cache's task has not processed yet.
    updates: VecDeque<Update>,
    /// Requests that got a reply or were lost, and that the cache's task has not processed yet.
    done: Vec<(usize, Option<Vec<ReadReply>>)>,
    mirror: Mirror,
    shown: BTreeMap<Arc<str>, Arc<CachedNode>>,
    /// The newest data that was reported for each path.
    newest: BTreeMap<Arc<str>, Zxid>,
    stamps: BTreeMap<&'static str, Zxid>,
    marks: Vec<&'static str>,
}

/// Returns one of several selections of nodes that a user can make.
fn selection(scope: Scope, number: usize) -> Reach {
    let mut reach = Reach::new("/r", scope);
    match number {
        1 => reach.exclude_data(),
        2 => reach.limit_depth(1),
        3 => reach.accept(PathFilter::new(|path| path != "/r/a")),
        4 => reach.traverse(PathFilter::new(|path| path != "/r/b")),
        _ => {}
    }
    reach
}

impl Pair {
    fn new(scope: Scope) -> Self {
        Self::selecting(Reach::new("/r", scope))
    }

    fn selecting(reach: Reach) -> Self {
        let mut pair = Self {
            server: Server { data_length: LONG, ..Server::default() },
            is_connected: true,
            is_session_over: false,
            has_lost_transactions: false,
            connection: Connection { session: 0, state: 1 },
            with_zxid: true,
            awaited: Vec::new(),
            wire: VecDeque::new(),
            scheduler: ReadScheduler::new(),
            requests: BTreeMap::new(),
            in_flight: VecDeque::new(),
            next_request: 0,
            last_zxid: Zxid::ZERO,
            updates: VecDeque::new(),
            done: Vec::new(),
            mirror: Mirror::new(Arc::new(reach)),
            shown: BTreeMap::new(),
            newest: BTreeMap::new(),
            stamps: BTreeMap::new(),
            marks: Vec::new(),
        };
        assert!(!pair.mirror.record_watch(0, &mut Vec::new()));
        pair.mirror.reread_stale();
        pair.send_reads();
        pair
    }

    fn execute(&mut self, path: &str, verb: u8) {
        let Some(kind) = self.server.execute(path, verb) else { return };
        if self.is_connected {
            let zxid = self.with_zxid.then_some(Zxid(self.server.zxid));
            let event = WatchedEvent { kind, path: path.to_owned(), zxid };
            self.wire.push_back(Sent::Update(Update::Event(event)));
        }
    }

    /// Lets the server reply to the oldest request.
    fn reply(&mut self) {
        if !self.is_connected {
            return;
        }
        let Some(number) = self.in_flight.pop_front() else { return };
        let reads = self.requests[&number].reads.iter();
        let replies = reads.map(|read| self.server.reply(&read.job.path, read.kind)).collect();
        self.wire.push_back(Sent::Replies(number, replies, Zxid(self.server.zxid)));
    }

    /// Breaks the connection, and loses all messages that are in flight. Events are lost for good.
    /// Requests with one read are sent again, and batches are lost.
    fn cut(&mut self) {
        for sent in self.wire.drain(..) {
            if let Sent::Replies(number, ..) = sent {
                self.in_flight.push_back(number);
            }
        }
        let is_batch = |number: &usize| self.requests[number].reads.len() > 1;
        let (lost, resent): (Vec<_>, Vec<_>) = self.in_flight.drain(..).partition(is_batch);
        self.in_flight = resent.into();
        self.done.extend(lost.into_iter().map(|number| (number, None)));
        if std::mem::take(&mut self.is_connected) {
            self.connection.state += 1;
        }
    }

    /// Connects the session again. It shows its new state before the gap is reported.
    fn reconnect(&mut self) {
        if self.is_session_over {
            self.begin_session();
        } else if !self.is_connected {
            self.is_connected = true;
            self.connection.state += 1;
            self.wire.push_back(Sent::Update(Update::Gap));
            // The server reports to restored one-shot watches, and the cache gets the same events.
            for path in self.awaited.iter().filter(|path| self.server.nodes.contains_key(**path)) {
                let (kind, path) = (EventType::NodeCreated, (*path).to_owned());
                let event = WatchedEvent { kind, path, zxid: None };
                self.wire.push_back(Sent::Update(Update::Event(event)));
            }
        }
    }

    /// Delivers the oldest message in flight to the session.
    fn deliver(&mut self) {
        match self.wire.pop_front() {
            None => {}
            Some(Sent::Update(update)) => self.updates.push_back(update),
            Some(Sent::Replies(number, replies, zxid)) => {
                self.last_zxid = self.last_zxid.max(zxid);
                self.done.push((number, Some(replies)));
            }
        }
    }

    /// Lets the cache's task process the oldest update of the watch.
    fn process_update(&mut self) {
        let mut out = Vec::new();
        match self.updates.pop_front() {
            Some(Update::Event(event)) => self.mirror.handle_event(&event, &mut out),
            Some(Update::Gap) => self.mirror.invalidate(),
            None => {}
        }
        self.apply_changes(out);
    }

    /// Lets the cache's task process one of the finished requests, after all updates of the watch.
    fn take(&mut self, which: usize) {
        if self.done.is_empty() {
            return;
        }
        while !self.updates.is_empty() {
            self.process_update();
        }
        let (number, replies) = self.done.swap_remove(which % self.done.len());
        let request = self.requests.remove(&number).unwrap();
        let mut out = Vec::new();
        match replies {
            None => self.scheduler.handle_loss(request),
            Some(replies) => {
                for FinishedRead { job, sent_at, outcome } in
                    self.scheduler.handle_replies(request, replies, Timing::default())
                {
                    self.mirror.handle_read(&job, outcome, sent_at, &mut out);
                }
            }
        }
        self.apply_changes(out);
        self.send_reads();
    }

    /// Lets the cache's task send the reads that the mirror requests.
    fn send_reads(&mut self) {
        let sent_at = SessionAtRequest { zxid: self.last_zxid, connection: self.connection };
        while let Some(request) = self.scheduler.next_request(&mut self.mirror, sent_at) {
            let reach = &self.mirror.reach;
            for ScheduledRead { job, kind, .. } in &request.reads {
                assert!(reach.reads(&job.path), "{} is excluded", job.path);
                assert!(*kind != ReadKind::Data || reach.reads_data());
                assert!(*kind != ReadKind::Children || reach.reads_children(&job.path));
            }
            self.requests.insert(self.next_request, request);
            self.in_flight.push_back(self.next_request);
            self.next_request += 1;
        }
    }

    /// Applies changes to the nodes of the reader.
    fn apply_changes(&mut self, out: Vec<CacheChange>) {
        for change in out {
            if let Some(node) = change.node() {
                let newest = self.newest.entry(Arc::clone(&node.path)).or_default();
                let is_back = node.stat.mzxid < *newest && !self.has_lost_transactions;
                assert!(!is_back, "{change:?} goes back");
                *newest = node.stat.mzxid;
            }
            match change {
                CacheChange::Created(node) => {
                    assert!(self.shown.insert(Arc::clone(&node.path), node).is_none());
                }
                CacheChange::Changed { before, after } => {
                    let held = self.shown.insert(Arc::clone(&after.path), after).unwrap();
                    assert_eq!(contents(&held), contents(&before));
                }
                CacheChange::Deleted(node) => {
                    let held = self.shown.remove(&node.path).unwrap();
                    assert_eq!(contents(&held), contents(&node));
                }
                CacheChange::Filled => self.marks.push("filled"),
                CacheChange::Resynced => self.marks.push("resynced"),
                CacheChange::Interrupted { .. } => self.marks.push("interrupted"),
                CacheChange::Resumed { .. } => self.marks.push("resumed"),
                CacheChange::Lagged => unreachable!("a mirror has no readers"),
            }
        }
    }

    /// Checks the age that the mirror states for each copy: the server must have had this state
    /// after that transaction, or after a later one. If the mirror says that a copy is certainly up
    /// to date and all updates were processed, the session must not have seen a newer state.
    fn assert_ages(&mut self) {
        for path in PATHS.into_iter().filter(|path| self.mirror.reach.contains(path)) {
            let data = self.mirror.get(path).map(|node| node.stat.mzxid);
            let as_of = self.mirror.as_of(path);
            assert!(self.server.had(path, data, as_of), "{path} was not {data:?} after {as_of}");
            let Some(as_of) = self.mirror.settled_as_of(path, self.connection) else { continue };
            if self.updates.is_empty() {
                let seen = self.last_zxid;
                assert!(self.server.had(path, data, seen), "{path} was not {data:?} at {seen}");
            }
            let before = self.stamps.insert(path, as_of);
            assert!(before.is_none_or(|before| before <= as_of), "{path}: {before:?} {as_of}");
        }
    }

    fn settle(&mut self) {
        self.reconnect();
        loop {
            while !self.wire.is_empty() {
                self.deliver();
            }
            while !self.updates.is_empty() {
                self.process_update();
            }
            self.mirror.reread_stale();
            self.send_reads();
            self.take(0);
            self.reply();
            if self.wire.is_empty() && self.in_flight.is_empty() && self.done.is_empty() {
                break;
            }
        }
    }

    fn assert_converged(&mut self) {
        let there = self.server.nodes.iter();
        let there = there.filter(|(path, _)| self.mirror.reach.contains(path));
        let there: Vec<_> = there.map(|(path, stat)| (path.clone(), stat.mzxid)).collect();
        let held = self.mirror.nodes().map(|node| (node.path.to_string(), node.stat.mzxid));
        assert_eq!(held.collect::<Vec<_>>(), there);
        assert!(self.mirror.phase == Phase::Complete);
        let shown: Vec<_> = self.shown.values().map(contents).collect();
        let held: Vec<_> = self.mirror.nodes().map(|node| contents(&node)).collect();
        assert!(shown == held, "the reader has other nodes than the mirror");
        for node in self.mirror.nodes() {
            let data = node.stat.mzxid.0.to_be_bytes();
            let expected = if self.mirror.reach.reads_data() { &data[..] } else { &[] };
            assert_eq!(*node.data, *expected, "old data, new metadata");
        }
        let known: Vec<_> = self.mirror.slots.keys().cloned().collect();
        for path in known {
            let slot = &self.mirror.slots[&path];
            assert!(
                slot.entry.is_node() || slot.entry.refusal().is_some(),
                "the slot of {path} was not removed"
            );
        }
    }
}

/// The node is recreated while the client is disconnected.
#[test]
fn recreated_node_replaces_its_old_copy() {
    let mut pair = Pair::new(Scope::Tree);
    pair.execute("/r", 0);
    pair.settle();
    assert_eq!(pair.marks, ["filled"]);
    // No event reports this, and the recreated node has the same version (CURATOR-391).
    pair.cut();
    pair.execute("/r", 2);
    pair.execute("/r", 0);
    pair.settle();
    pair.assert_converged();
    assert_eq!(pair.marks, ["filled", "resynced"]);
    assert_eq!(pair.shown["/r"].stat.czxid, Zxid(3));
}

#[test]
fn unchanged_data_is_not_read_again_after_a_reconnect() {
    let mut pair = Pair::new(Scope::Tree);
    PATHS.iter().for_each(|path| pair.execute(path, 0));
    pair.settle();
    pair.cut();
    pair.reconnect();
    pair.deliver();
    pair.process_update();
    pair.mirror.reread_stale();
    pair.send_reads();
    assert_eq!(pair.in_flight.len(), PATHS.len());
    let mut reads = pair.requests.values().flat_map(|request| &request.reads);
    assert!(reads.all(|read| read.kind == ReadKind::Exists));
    let count = pair.next_request;
    pair.settle();
    assert!(pair.next_request <= count + 3, "only the three parents need another request");
    assert_eq!(pair.marks, ["filled", "resynced"]);
}

/// Tests a cache that was configured without data. It still reports every write.
#[test]
fn metadata_cache_never_reads_data() {
    let mut pair = Pair::selecting(selection(Scope::Tree, 1));
    pair.server.data_length = SHORT;
    PATHS.iter().for_each(|path| pair.execute(path, 0));
    pair.settle();
    pair.assert_converged();
    let before = pair.shown["/r/a"].stat;
    pair.execute("/r/a", 1);
    pair.settle();
    pair.assert_converged();
    assert_eq!(pair.shown["/r/a"].stat.version, Version(before.version.0 + 1));
    // `send_reads` checks that no data is requested, also after a reconnect.
    pair.cut();
    pair.execute("/r/b", 1);
    pair.settle();
    pair.assert_converged();
    assert_eq!(pair.marks, ["filled", "resynced"]);
}

/// Tests nodes with short data, which are read in one step. A request for the metadata alone would
/// be as long.
#[test]
fn short_data_is_read_together_with_its_metadata() {
    let mut pair = Pair::new(Scope::Tree);
    pair.server.data_length = SHORT;
    PATHS.iter().for_each(|path| pair.execute(path, 0));
    pair.settle();
    pair.assert_converged();
    let held: Vec<_> = pair.mirror.nodes().collect();
    pair.cut();
    let count = pair.next_request;
    pair.execute("/r/a/x", 1);
    pair.settle();
    assert!(pair.next_request < count + PATHS.len(), "reads must share requests");
    pair.assert_converged();
    let same = pair.mirror.nodes().zip(&held);
    let same = same.filter(|(now, before)| contents(now) == contents(before)).count();
    assert_eq!((pair.marks, same), (vec!["filled", "resynced"], PATHS.len() - 1));
}

/// Tests a mirror whose nodes change a thousand times a second, with a round trip of 20 ms. It must
/// still be filled, show its nodes, and report `Resynced`.
#[test]
fn constantly_changing_nodes_are_kept_up_to_date() {
    let mut pair = Pair::new(Scope::Tree);
    PATHS.iter().for_each(|path| pair.execute(path, 0));
    pair.settle();
    let mut pair = Pair { server: pair.server, ..Pair::new(Scope::Tree) };
    for round in 0..100 {
        if round == 50 {
            assert_eq!(pair.marks, ["filled"]);
            assert_eq!(pair.shown.len(), PATHS.len());
            pair.cut();
            pair.reconnect();
        }
        // Each reply is out of date when it arrives, and some node is always being read.
        for _ in 0..pair.in_flight.len() {
            pair.reply();
        }
        PATHS.iter().for_each(|path| pair.execute(path, 0));
        while !pair.wire.is_empty() {
            pair.deliver();
        }
        while !pair.done.is_empty() {
            pair.take(0);
            assert!(!pair.requests.is_empty(), "at least one node is always being read");
        }
        if round == 50 {
            pair.mirror.reread_stale();
        }
        pair.send_reads();
        pair.assert_ages();
    }
    assert_eq!(pair.marks, ["filled", "resynced"]);
    let newest = Zxid(pair.server.zxid);
    for path in PATHS {
        assert!(newest.0 - pair.shown[path].stat.mzxid.0 < 20, "{path} is out of date");
        assert!(newest.0 - pair.mirror.as_of(path).0 < 20, "{path} is not known to be up to date");
    }
}

proptest! {
    #[test]
    fn mirror_always_converges_to_the_nodes_of_the_server(
        scope in prop::sample::select(&[Scope::Node, Scope::Children, Scope::Tree]),
        number in 0..5_usize,
        with_zxid: bool,
        awaited in prop::sample::subsequence(&PATHS[..], 0..=3),
        data_length in prop::sample::select(&[SHORT, LONG]),
        steps in prop::collection::vec((0_u8..20, 0..PATHS.len(), 0_u8..4), 0..300),
    ) {
        let mut pair = Pair::selecting(selection(scope, number));
        pair.with_zxid = with_zxid;
        pair.awaited = awaited;
        pair.server.data_length = data_length;
        for (what, number, verb) in steps {
            match what {
                0..=3 => pair.execute(PATHS[number], verb),
                4..=7 => pair.reply(),
                8..=11 => pair.deliver(),
                12 if verb == 0 => pair.cut(),
                12 if verb == 1 => pair.end_session(),
                13 => pair.reconnect(),
                14..=15 => pair.process_update(),
                16 => pair.send_reads(),
                17 => pair.mirror.reread_stale(),
                _ => pair.take(number),
            }
            pair.assert_ages();
        }
        pair.settle();
        pair.assert_ages();
        let settled = |path: &&str| pair.mirror.settled_as_of(path, pair.connection).is_some();
        prop_assert!(PATHS.iter().all(settled));
        pair.assert_converged();
    }
}
