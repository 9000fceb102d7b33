//! `NodeRead`: reads the metadata, the data and the children of one node, with up to three requests
//! one after the other.

use std::sync::Arc;

use znode::{Error, ErrorKind, Stat, Zxid};

use super::{created, written};

/// A node that has to be read, and what is needed of it.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(in crate::cache) struct Job {
    pub(in crate::cache) path: Arc<str>,
    /// The metadata of the present copy. Data that has not changed since is not read.
    pub(in crate::cache) known: Option<Stat>,
    /// Whether the data is needed. If not, it counts as empty.
    pub(in crate::cache) with_data: bool,
    /// Whether the names of the children are needed, too.
    pub(in crate::cache) with_children: bool,
    /// How often events may have been missed before this read was requested.
    pub(super) round: u64,
}

/// One of the requests with which a node is read.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(in crate::cache) enum Ask {
    Exists,
    Data,
    Children,
}

/// The answer to one of the requests with which a node is read.
#[derive(Debug, Clone)]
pub(in crate::cache) enum Answer {
    Missing,
    Refused(Error),
    Exists(Stat),
    Data(Box<[u8]>, Stat),
    Children(Vec<String>),
}

/// The result of reading a node.
#[derive(Debug, Clone)]
pub(in crate::cache) enum ReadOutcome {
    Missing,
    /// The node exists, but cannot be read. The children are `None` if they cannot be listed
    /// either, or if they were not requested.
    Refused {
        error: Error,
        children: Option<Vec<String>>,
    },
    /// The node has not changed since the present copy.
    Same,
    /// The node exists, with this metadata. The data is `None` if it has not changed. The children
    /// are `None` if there are none, or if they were not requested.
    Node {
        stat: Stat,
        data: Option<Box<[u8]>>,
        children: Option<Vec<String>>,
    },
}

/// What has to be done next to read a node.
#[derive(Debug, Clone)]
pub(super) enum ReadStep {
    Ask(Ask),
    Done(ReadOutcome),
}

/// A node that is being read.
#[derive(Debug)]
pub(super) struct NodeRead {
    known: Option<Stat>,
    with_data: bool,
    with_children: bool,
    /// The metadata in the newest answer that has contained some.
    stat: Option<Stat>,
    data: Option<Box<[u8]>>,
    /// Why the data cannot be decompressed. The nodes below may be readable all the same.
    invalid_data: Option<Error>,
}

impl NodeRead {
    /// Begins to read a node. Returns the first request.
    pub(super) fn new(job: &Job) -> (Self, Ask) {
        let Job { known, with_data, with_children, .. } = *job;
        let read =
            Self { known, with_data, with_children, stat: None, data: None, invalid_data: None };
        (read, if with_data && known.is_none() { Ask::Data } else { Ask::Exists })
    }

    /// Processes the answer to a request. Returns the next request, or the result.
    pub(super) fn answered(&mut self, answer: Answer) -> ReadStep {
        let stat = match answer {
            Answer::Missing => return ReadStep::Done(ReadOutcome::Missing),
            Answer::Refused(error) => return self.refused(error),
            Answer::Children(children) => return ReadStep::Done(self.seen(Some(children))),
            Answer::Exists(stat) => stat,
            Answer::Data(data, stat) => {
                self.data = Some(data);
                stat
            }
        };
        // The node may change between two reads. The metadata that came with the data is the one
        // that belongs to it.
        self.stat = Some(stat);
        let is_another = self.known.is_none_or(|known| created(&known) != created(&stat));
        let is_written = self.known.is_none_or(|known| written(&known) != written(&stat));
        if !is_another && !is_written {
            self.data = None;
        } else if !self.with_data {
            self.data = Some(Box::default());
        } else if self.data.is_none() {
            return ReadStep::Ask(Ask::Data);
        }
        // Equal metadata does not show that the cache has all children: a backup can bring back a
        // state from before a deletion. Known children are read separately, so an empty list is not
        // needed.
        if self.with_children && stat.num_children > 0 {
            return ReadStep::Ask(Ask::Children);
        }
        ReadStep::Done(self.seen(None))
    }

    /// Returns the newest metadata of the node, if any is known.
    pub(super) fn stat(&self) -> Option<Stat> {
        self.stat.or(self.known)
    }

    fn refused(&mut self, error: Error) -> ReadStep {
        if self.with_children
            && error.kind() == ErrorKind::InvalidData
            && self.invalid_data.is_none()
        {
            self.invalid_data = Some(error);
            return ReadStep::Ask(Ask::Children);
        }
        ReadStep::Done(ReadOutcome::Refused { error, children: None })
    }

    fn seen(&mut self, children: Option<Vec<String>>) -> ReadOutcome {
        if let Some(error) = self.invalid_data.take() {
            return ReadOutcome::Refused { error, children };
        }
        match self.stat {
            Some(stat) if self.data.is_some() || children.is_some() => {
                ReadOutcome::Node { stat, data: self.data.take(), children }
            }
            _ => ReadOutcome::Same,
        }
    }
}

impl ReadOutcome {
    /// Returns the newest transaction in the result. The server had applied all transactions up to
    /// this one.
    pub(super) fn newest(&self) -> Zxid {
        match self {
            Self::Node { stat, .. } => stat.czxid.max(stat.mzxid).max(stat.pzxid),
            Self::Missing | Self::Refused { .. } | Self::Same => Zxid::ZERO,
        }
    }
}
