//! Writes the nodes of an import.
//!
//! A node is created before its children, and finished after them: then its sequence counter is
//! advanced, and it gets its own [access control list](access). The import can be interrupted after
//! any request, because a second run reads from the nodes what is left to do.

use std::mem;

use futures::future::try_join_all;
use znode::{Acl, Error, ErrorKind, Op, Outcome, Version};

use super::preflight::conflict;
use super::survey::{Entry, State, Survey};
use super::{Job, WRITE_BYTES_MAX};
use crate::failure::Failure;
use crate::subtree::order::is_within;
use crate::subtree::{NodeRecord, access, sequence_number};

/// The number of nodes with a wrong sequence counter that are named.
const BEHIND_SHOWN: usize = 10;

/// What the user is told if an import ends before its first write.
pub(crate) const NOTHING_WRITTEN: &str = "nothing was written";

/// What an import has done.
#[derive(Debug, Default)]
pub(crate) struct Tally {
    pub(crate) created: u64,
    pub(crate) overwritten: u64,
    pub(crate) unchanged: u64,
    /// The first nodes whose new sequential children would get too low numbers, with the reasons.
    pub(crate) behind: Vec<String>,
    /// The number of further such nodes.
    pub(crate) more_behind: u64,
}

/// The pass that writes.
pub(crate) struct Restore<'a> {
    job: &'a Job<'a>,
    /// The result of [`Job::check`].
    request_len_max: usize,
    /// The highest sequence number behind which a counter is advanced. `None` leaves all counters.
    sequence_max: Option<u32>,
    /// The present node and its ancestors.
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
    /// The list that the node gets at the end, if it does not have it yet.
    acl: Option<Vec<Acl>>,
    /// Whether this node or one above it is marked as unfinished.
    is_marked: bool,
    is_sealed: bool,
    /// The sequence counter of the exported node, if the input has it.
    counter: Option<u32>,
    /// The highest sequence numbers of its children: up to the limit, and beyond it.
    highest: Option<u32>,
    too_high: Option<u32>,
}

impl<'a> Restore<'a> {
    pub(crate) fn new(job: &'a Job<'a>, request_len_max: usize, sequence_max: Option<u32>) -> Self {
        Self {
            job,
            request_len_max,
            sequence_max,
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
        self.summarize();
        let mut survey = Survey::new(self.job)?;
        loop {
            let batch = survey.next_batch().await?;
            let is_last = batch.is_empty();
            for entry in batch {
                self.write(entry).await?;
                self.job.progress.count();
            }
            if is_last {
                self.complete.extend(self.open.drain(..).rev());
            }
            self.commit().await?;
            self.finish_complete().await?;
            if is_last {
                return Ok(self.tally);
            }
        }
    }

    async fn write(&mut self, entry: Entry) -> Result<(), Failure> {
        let Entry { record, has_children, state } = entry;
        let path = self.job.path_of(&record);
        while let Some(left) = self.open.pop_if(|above| !is_within(&path, &above.path)) {
            self.complete.push(left);
        }
        if let (Some(parent), Some(max)) = (self.open.last_mut(), self.sequence_max) {
            parent.add_child(&path, max);
        }
        let mut node = UnfinishedNode {
            path,
            acl: None,
            is_marked: self.open.last().is_some_and(|parent| parent.is_marked),
            is_sealed: matches!(state, State::Sealed),
            counter: record.sequence_counter,
            highest: None,
            too_high: None,
        };
        let acl = record.acl.clone().unwrap_or_else(|| vec![Acl::open()]);
        match state {
            State::Missing => self.create(&mut node, &record, acl, has_children).await?,
            State::Unfinished { lacks_data, version } => {
                if lacks_data {
                    self.set_data(&node.path, &record, version).await?;
                }
                (node.acl, node.is_marked) = (Some(acl), true);
                self.tally.created += 1;
            }
            State::Exists { changes, version } if !changes.is_empty() => {
                // Another client has written since the check.
                if !self.job.overwrites {
                    return Err(conflict(&[node.path]));
                }
                if changes.data {
                    self.set_data(&node.path, &record, version).await?;
                }
                node.acl = changes.acl.then_some(acl);
                self.tally.overwritten += 1;
                self.summarize();
            }
            State::Exists { .. } | State::Sealed => self.tally.unchanged += 1,
        }
        self.open.push(node);
        Ok(())
    }

    async fn create(
        &mut self,
        node: &mut UnfinishedNode,
        record: &NodeRecord,
        mut acl: Vec<Acl>,
        has_children: bool,
    ) -> Result<(), Failure> {
        let len = self.job.request_len(record);
        let is_too_long = len > self.request_len_max;
        // The mark also tells a second run who has written the nodes that it may not read.
        let needs_mark = !access::is_open(&acl) || (self.job.spool.has_private && !node.is_marked);
        if is_too_long || (has_children && needs_mark) {
            let unfinished = access::unfinished(&acl);
            (node.acl, node.is_marked) = (Some(mem::replace(&mut acl, unfinished)), true);
        }
        if self.creates_len + len > WRITE_BYTES_MAX {
            self.commit().await?;
        }
        let data = if is_too_long { &[] } else { record.bytes() };
        let create = Op::create_with_acl(&node.path, data, record.mode, &acl);
        self.creates.push(if record.data.is_some() { create } else { create.with_null_data() });
        self.creates_len += len;
        if is_too_long {
            self.commit().await?;
            self.set_data(&node.path, record, Version(0)).await?;
        }
        Ok(())
    }

    /// Sends the transaction that creates the collected nodes.
    async fn commit(&mut self) -> Result<(), Failure> {
        if self.creates.is_empty() {
            return Ok(());
        }
        self.creates_len = 0;
        let created = self.job.client.multi(mem::take(&mut self.creates)).await;
        self.tally.created += created.map_err(|error| self.failed(&error))?.len() as u64;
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
        let written = match &record.data {
            Some(data) => client.set_data(path, data, version).await.map(drop),
            None => {
                client.multi([Op::set_data(path, "", version).with_null_data()]).await.map(drop)
            }
        };
        written.map_err(|error| self.failed(&error))
    }

    async fn finish_complete(&mut self) -> Result<(), Failure> {
        let client = self.job.client;
        let complete = mem::take(&mut self.complete);
        for node in &complete {
            if let Some(why) = self.advance_counter(node).await? {
                match self.tally.behind.len() {
                    BEHIND_SHOWN => self.tally.more_behind += 1,
                    _ => self.tally.behind.push(format!("{}: {why}", node.path)),
                }
            }
        }
        // A node gets its list only after those below it, so its mark stays until they are done.
        let mut lists = Vec::new();
        for (at, node) in complete.iter().enumerate() {
            let Some(acl) = &node.acl else { continue };
            if at > 0 && is_within(&complete[at - 1].path, &node.path) {
                try_join_all(mem::take(&mut lists)).await?;
            }
            lists.push(client.set_acl(&node.path, acl, Version::ANY));
        }
        try_join_all(lists).await?;
        Ok(())
    }

    /// Returns why the counter of a node stays behind the numbers of its children, if it does.
    async fn advance_counter(&self, node: &UnfinishedNode) -> Result<Option<String>, Failure> {
        let client = self.job.client;
        let advanced = match (node.too_high, node.highest) {
            (Some(number), _) if node.is_sealed => return Ok(Some(above_limit(number))),
            (Some(number), _) => {
                let stat = client.retry_idempotent(|| client.exists(&node.path)).await?;
                let is_ahead = stat.is_some_and(|stat| stat.sequence_counter() > number);
                return Ok((!is_ahead).then(|| above_limit(number)));
            }
            (None, Some(highest)) if !node.is_sealed => {
                client.advance_sequence(&node.path, highest).await
            }
            (None, _) => Ok(()),
        };
        match advanced {
            Ok(()) => Ok(None),
            Err(error) if error.outcome() == Outcome::Rejected => {
                Ok(Some(error.kind().to_string()))
            }
            Err(error) => Err(error.into()),
        }
    }

    fn summarize(&self) {
        let Tally { created, overwritten, .. } = self.tally;
        self.job.progress.set_summary(format!(
            "of {} nodes, at least {created} were created and {overwritten} overwritten; run the \
             same command again to complete the import",
            self.job.spool.contents.nodes
        ));
    }

    fn failed(&self, error: &Error) -> Failure {
        let Tally { created, overwritten, unchanged, .. } = self.tally;
        if error.outcome() == Outcome::Rejected && created + overwritten + unchanged == 0 {
            self.job.progress.set_summary(NOTHING_WRITTEN);
        }
        let advice =
            [(ErrorKind::NoNode, "create the parent first, with `znode create --parents`")];
        Failure::with_advice(error, &advice)
    }
}

impl UnfinishedNode {
    fn add_child(&mut self, path: &str, sequence_max: u32) {
        match sequence_number(path) {
            // The counter of the original does not matter here: it may have been lost in a copy.
            Some(number) if number <= sequence_max => self.highest = self.highest.max(Some(number)),
            // If the counter of the original is lower, no server has made the number. It may be a
            // time, for example.
            Some(number) if self.counter.is_none_or(|counter| number < counter) => {
                self.too_high = self.too_high.max(Some(number));
            }
            _ => {}
        }
    }
}

fn above_limit(number: u32) -> String {
    format!("the number {number} is above --sequence-max")
}
