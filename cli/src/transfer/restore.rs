//! Writes the nodes of an import, in an order that can be interrupted after any request.
//!
//! 1. If the old ACL of a node would expose its new data, the node gets an ACL that allows only
//!    what the old and the new ACL both allow.
//! 2. The node is created, or gets its data.
//! 3. The nodes below it are written. If its ACL may forbid that, the node is
//!    [marked](access::Marks) meanwhile.
//! 4. Its sequence counter is advanced, and it gets its own ACL.
//!
//! A second run may not be allowed to read a finished private node. So no such node is finished
//! unless an earlier node is marked, and the first marked node, the anchor, is finished last.

use std::mem;

use futures::future::try_join_all;
use znode::__private::acl::is_open;
use znode::__private::{advance_sequence, op_len, sequence_counter, with_null_data};
use znode::{Acl, ErrorKind, Op, Outcome, Version};

use super::preflight::conflict;
use super::survey::{Entry, Existing, State, Survey};
use super::{Job, WRITE_BYTES_MAX, if_exists};
use crate::failure::{Failure, Shortlist};
use crate::subtree::counter::{Counter, CounterPolicy, Shortfall};
use crate::subtree::order::is_within;
use crate::subtree::{Data, NodeRecord, access};

/// What the user is told if an import ends before its first write.
pub(crate) const NOTHING_WRITTEN: &str = "nothing was written";

/// The maximum number of counters that are advanced at the same time. Each can have a transaction of
/// some tens of kilobytes in flight.
const COUNTERS_MAX: usize = 64;

/// What an import has done.
#[derive(Debug, Default)]
pub(crate) struct Tally {
    pub(crate) created: u64,
    pub(crate) overwritten: u64,
    pub(crate) unchanged: u64,
    /// How many of the unchanged nodes could not be compared with the input.
    pub(crate) not_compared: u64,
    /// The nodes with each kind of [`Shortfall`], and the reasons.
    pub(crate) behind_children: Shortlist,
    pub(crate) behind_original: Shortlist,
}

/// The pass that writes.
pub(crate) struct Restore<'a> {
    job: &'a Job<'a>,
    /// The result of [`Job::check`].
    request_len_max: usize,
    /// `None` leaves all counters.
    counters: Option<CounterPolicy>,
    /// The path of the first marked node, and its own ACL.
    anchor: Option<(String, Vec<Acl>)>,
    /// The current node and its ancestors.
    open: Vec<UnfinishedNode>,
    /// The nodes that can be finished when the next transaction is done.
    complete: Vec<UnfinishedNode>,
    /// The next transaction, and about its number of bytes.
    creates: Vec<Op>,
    creates_len: usize,
    tally: Tally,
}

/// A node that is not finished yet.
struct UnfinishedNode {
    path: String,
    /// The ACL that the node gets at the end, if it does not have it yet.
    acl: Option<Vec<Acl>>,
    counter: Option<Counter>,
    /// Whether an earlier run has finished the node, including its counter.
    is_unreadable: bool,
}

impl<'a> Restore<'a> {
    pub(crate) fn new(
        job: &'a Job<'a>,
        request_len_max: usize,
        counters: Option<CounterPolicy>,
    ) -> Self {
        Self {
            job,
            request_len_max,
            counters,
            anchor: None,
            open: Vec::new(),
            complete: Vec::new(),
            creates: Vec::new(),
            creates_len: 0,
            tally: Tally::default(),
        }
    }

    /// Writes all nodes.
    ///
    /// # Errors
    /// Returns the first request that fails. The progress then says what was written.
    pub(crate) async fn run(mut self) -> Result<Tally, Failure> {
        self.job.progress.begin("writing", Some(self.job.spool.contents.nodes));
        self.job.keep_input(true);
        self.summarize();

        let mut survey = Survey::new(self.job)?;
        loop {
            let batch = survey.next_batch().await?;
            if batch.is_empty() {
                break;
            }
            for entry in &batch {
                self.write(entry).await?;
                self.job.progress.count();
            }
            self.commit().await?;
            self.finish_complete().await?;
        }

        self.complete = mem::take(&mut self.open);
        self.finish_complete().await?;
        if let Some((path, acl)) = &self.anchor {
            self.finish(path, acl).await?;
        }

        self.job.keep_input(false);
        Ok(self.tally)
    }

    async fn write(&mut self, entry: &Entry) -> Result<(), Failure> {
        let path = self.job.path_of(&entry.record);
        // The input is in depth-first order, so a node that is no ancestor gets no more children.
        while let Some(node) = self.open.pop_if(|above| !is_within(&path, &above.path)) {
            self.complete.push(node);
        }

        if let Some(parent) = self.open.last_mut()
            && let Some(counter) = &mut parent.counter
        {
            counter.add_child(&path, parent.is_unreadable || matches!(entry.state, State::Missing));
        }

        let (acl, current_counter) = match &entry.state {
            State::Missing => (self.create(&path, entry).await?, 0),
            State::Exists(found) => {
                (self.update(&path, entry, found).await?, sequence_counter(&found.stat))
            }
            State::Unreadable => {
                self.tally.unchanged += 1;
                self.tally.not_compared += 1;
                (None, 0)
            }
        };

        let original = entry.record.sequence_counter;
        let counter = self.counters.map(|policy| Counter::new(policy, original, current_counter));
        let is_unreadable = matches!(entry.state, State::Unreadable);
        self.open.push(UnfinishedNode { path, acl, counter, is_unreadable });
        Ok(())
    }

    /// Creates a node. Returns the ACL that it has to get after the nodes below it.
    async fn create(&mut self, path: &str, entry: &Entry) -> Result<Option<Vec<Acl>>, Failure> {
        let record = &entry.record;
        // If the request would be too long, the node is created empty, and gets its data later.
        let is_too_long = self.job.request_len(record) > self.request_len_max;
        let acl = record.entries();
        let marked = (is_too_long || self.needs_mark(entry)).then(|| self.job.marks.add_to(acl));
        let data = if is_too_long { &[] } else { record.bytes() };
        let create = Op::create_with_acl(path, data, record.mode, marked.as_deref().unwrap_or(acl));

        let len = op_len(self.job.client, &create);
        if is_too_long || self.creates_len + len > WRITE_BYTES_MAX {
            self.commit().await?;
        }
        self.creates.push(if record.data == Data::Null { with_null_data(create) } else { create });
        self.creates_len += len;

        if is_too_long {
            self.commit().await?;
            self.set_data(path, record, Version(0)).await?;
        }
        Ok(marked.and_then(|_| self.unless_anchor(path, acl)))
    }

    /// Changes an existing node. Returns the ACL that it has to get after the nodes below it.
    async fn update(
        &mut self,
        path: &str,
        entry: &Entry,
        found: &Existing,
    ) -> Result<Option<Vec<Acl>>, Failure> {
        if found.changes.is_empty() {
            self.tally.unchanged += 1;
            return Ok(None);
        }
        // Another client has written since the check.
        if !found.is_unfinished && !self.job.overwrites {
            return Err(conflict(&Shortlist::of(path.to_owned())));
        }

        let Job { client, marks, .. } = self.job;
        let acl = entry.record.entries();
        if found.would_expose(&entry.record) {
            let common = marks.add_to(&access::common(&found.acl, acl));
            client.set_acl(path, &common, found.stat.aversion).await?;
        }
        if found.changes.data {
            self.set_data(path, &entry.record, found.stat.version).await?;
        }

        if found.is_unfinished {
            self.tally.created += 1;
        } else {
            self.tally.overwritten += 1;
        }
        self.summarize();

        if found.is_marked() || (found.changes.acl && self.needs_mark(entry)) {
            client.set_acl(path, &marks.add_to(acl), Version::ANY).await?;
            return Ok(self.unless_anchor(path, acl));
        }
        Ok(found.changes.acl.then(|| acl.to_vec()))
    }

    fn needs_mark(&self, Entry { record, has_children, .. }: &Entry) -> bool {
        let acl = record.entries();
        let gets_children = *has_children || record.sequence_counter.is_some();
        let is_first_private = self.anchor.is_none() && access::is_private(acl);
        self.job.marks.has_identity && !is_open(acl) && (gets_children || is_first_private)
    }

    /// Returns the ACL of a marked node, unless the node becomes the anchor.
    fn unless_anchor(&mut self, path: &str, acl: &[Acl]) -> Option<Vec<Acl>> {
        if self.anchor.is_some() {
            return Some(acl.to_vec());
        }
        self.anchor = Some((path.to_owned(), acl.to_vec()));
        None
    }

    /// Sends the transaction that creates the collected nodes.
    async fn commit(&mut self) -> Result<(), Failure> {
        if self.creates.is_empty() {
            return Ok(());
        }

        self.creates_len = 0;
        let created = self.job.client.multi(mem::take(&mut self.creates)).await;
        let created = created.map_err(|error| {
            let Tally { created, overwritten, unchanged, .. } = self.tally;
            if error.outcome() == Outcome::Rejected && created + overwritten + unchanged == 0 {
                self.job.keep_input(false);
                self.job.progress.set_summary(NOTHING_WRITTEN);
            }
            let advice = "create the parent first, with `znode create --parents`";
            Failure::with_advice(&error, &[(ErrorKind::NoNode, advice)])
        })?;

        self.tally.created += created.len() as u64;
        self.summarize();
        Ok(())
    }

    /// Fails if another client has written the data since it was compared.
    async fn set_data(
        &self,
        path: &str,
        record: &NodeRecord,
        version: Version,
    ) -> Result<(), Failure> {
        let client = self.job.client;
        if record.data == Data::Null {
            client.multi([with_null_data(Op::set_data(path, "", version))]).await?;
        } else {
            client.set_data(path, record.bytes(), version).await?;
        }
        Ok(())
    }

    async fn finish_complete(&mut self) -> Result<(), Failure> {
        let complete = mem::take(&mut self.complete);
        for nodes in complete.chunks(COUNTERS_MAX) {
            let refusals =
                try_join_all(nodes.iter().map(|node| self.advance_counter(node))).await?;
            for (node, refusal) in nodes.iter().zip(refusals) {
                self.record_shortfall(node, refusal);
            }
        }
        let acls = complete.iter().filter_map(|node| Some((&node.path, node.acl.as_ref()?)));
        try_join_all(acls.map(|(path, acl)| self.finish(path, acl))).await?;
        Ok(())
    }

    /// Gives a node its own ACL. An application may already have used and deleted the node.
    async fn finish(&self, path: &str, acl: &[Acl]) -> Result<(), Failure> {
        if_exists(self.job.client.set_acl(path, acl, Version::ANY).await)?;
        Ok(())
    }

    /// Returns the reason if a server has refused to advance the node's counter.
    async fn advance_counter(&self, node: &UnfinishedNode) -> Result<Option<String>, Failure> {
        let target = node.counter.as_ref().and_then(Counter::target);
        let Some(target) = target.filter(|_| !node.is_unreadable) else { return Ok(None) };
        match advance_sequence(self.job.client, &node.path, target).await {
            Ok(()) => Ok(None),
            Err(error) if error.outcome() == Outcome::Rejected => {
                Ok(Some(error.kind().to_string()))
            }
            Err(error) => Err(error.into()),
        }
    }

    fn record_shortfall(&mut self, node: &UnfinishedNode, refusal: Option<String>) {
        let (list, why) = match node.counter.as_ref().and_then(|counter| counter.shortfall(refusal))
        {
            Some(Shortfall::BehindChildren(why)) => (&mut self.tally.behind_children, why),
            Some(Shortfall::BehindOriginal(why)) => (&mut self.tally.behind_original, why),
            None => return,
        };
        list.push(format!("{}: {why}", node.path));
    }

    fn summarize(&self) {
        let Tally { created, overwritten, .. } = self.tally;
        self.job.progress.set_summary(format!(
            "of {} nodes, at least {created} were created and {overwritten} overwritten; {}",
            self.job.spool.contents.nodes, self.job.advice
        ));
    }
}
