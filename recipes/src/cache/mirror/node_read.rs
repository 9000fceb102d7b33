//! `NodeRead`: reads the metadata, the data and the children of one node, with up to three requests
//! one after the other. Only the data and the children of the root can be requested together.

use std::sync::Arc;

use znode::{Error, ErrorKind, Stat, Zxid};

use super::{creation_id, write_id};

/// A node that has to be read, and what is needed of it.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(in crate::cache) struct ReadJob {
    pub(in crate::cache) path: Arc<str>,
    /// The metadata of the cached copy. Data that has not changed since is not read.
    pub(in crate::cache) cached_stat: Option<Stat>,
    /// Whether the data is needed. If not, it counts as empty.
    pub(in crate::cache) with_data: bool,
    /// Whether the names of the children are needed, too.
    pub(in crate::cache) with_children: bool,
    /// The number of times that the mirror was invalidated before this read began.
    pub(super) round: u64,
}

/// One of the requests with which a node is read.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(in crate::cache) enum ReadKind {
    Exists,
    Data,
    Children,
}

/// The reply to one of the requests with which a node is read.
#[derive(Debug, Clone)]
pub(in crate::cache) enum ReadReply {
    Missing,
    Refused(Error),
    Exists(Stat),
    Data(Box<[u8]>, Stat),
    Children(Vec<String>),
    /// The reply to a read of the data, and to a list that was sent right behind that read.
    DataAndChildren(Box<[u8]>, Stat, Vec<String>),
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
    /// The node has not changed since the cached copy.
    Unchanged,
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
    Send(ReadKind),
    Done(ReadOutcome),
}

/// A node that is being read.
#[derive(Debug)]
pub(super) struct NodeRead {
    cached_stat: Option<Stat>,
    with_data: bool,
    with_children: bool,
    /// The metadata in the newest reply that contained any.
    stat: Option<Stat>,
    data: Option<Box<[u8]>>,
    /// Why the data cannot be decompressed. The nodes below may still be readable.
    invalid_data: Option<Error>,
}

impl NodeRead {
    /// Begins to read a node. Returns the first request.
    pub(super) fn new(job: &ReadJob) -> (Self, ReadKind) {
        let ReadJob { cached_stat, with_data, with_children, .. } = *job;
        let read = Self {
            cached_stat,
            with_data,
            with_children,
            stat: None,
            data: None,
            invalid_data: None,
        };

        // If there is a copy, the metadata shows whether the data has to be transferred at all.
        let first_request =
            if with_data && cached_stat.is_none() { ReadKind::Data } else { ReadKind::Exists };
        (read, first_request)
    }

    /// Processes the reply to a request. Returns the next request, or the outcome.
    pub(super) fn handle_reply(&mut self, reply: ReadReply) -> ReadStep {
        let stat = match reply {
            ReadReply::Missing => return ReadStep::Done(ReadOutcome::Missing),
            ReadReply::Refused(error) => return self.handle_refusal(error),
            ReadReply::Children(children) => return ReadStep::Done(self.finish(Some(children))),
            ReadReply::DataAndChildren(data, stat, children) => {
                return match self.handle_reply(ReadReply::Data(data, stat)) {
                    ReadStep::Send(ReadKind::Children) => {
                        ReadStep::Done(self.finish(Some(children)))
                    }
                    step => step,
                };
            }
            ReadReply::Exists(stat) => stat,
            ReadReply::Data(data, stat) => {
                self.data = Some(data);
                stat
            }
        };
        // The node may change between two requests, so the metadata that came with the data
        // replaces that of an earlier reply.
        self.stat = Some(stat);

        let is_unchanged = self.cached_stat.is_some_and(|cached| {
            creation_id(&cached) == creation_id(&stat) && write_id(&cached) == write_id(&stat)
        });
        if is_unchanged {
            self.data = None;
        } else if !self.with_data {
            // `None` would mean unchanged, but a cache without data also reports each write.
            self.data = Some(Box::default());
        } else if self.data.is_none() {
            return ReadStep::Send(ReadKind::Data);
        }

        // Equal metadata does not show that the cache has all children: a backup can bring back a
        // state from before a deletion. Known children are read separately, so an empty list is not
        // needed.
        if self.with_children && stat.num_children > 0 {
            return ReadStep::Send(ReadKind::Children);
        }
        ReadStep::Done(self.finish(None))
    }

    /// Returns the newest metadata of the node, if any is known.
    pub(super) fn stat(&self) -> Option<Stat> {
        self.stat.or(self.cached_stat)
    }

    fn handle_refusal(&mut self, error: Error) -> ReadStep {
        // Data that cannot be decompressed hides only its own node, so the children are listed.
        if self.with_children
            && error.kind() == ErrorKind::InvalidData
            && self.invalid_data.is_none()
        {
            self.invalid_data = Some(error);
            return ReadStep::Send(ReadKind::Children);
        }
        ReadStep::Done(ReadOutcome::Refused { error, children: None })
    }

    /// Combines the replies to the outcome of the read.
    fn finish(&mut self, children: Option<Vec<String>>) -> ReadOutcome {
        if let Some(error) = self.invalid_data.take() {
            return ReadOutcome::Refused { error, children };
        }
        match self.stat {
            Some(stat) if self.data.is_some() || children.is_some() => {
                ReadOutcome::Node { stat, data: self.data.take(), children }
            }
            _ => ReadOutcome::Unchanged,
        }
    }
}

impl ReadOutcome {
    /// Returns whether the session lacks the permission to read the node.
    pub(in crate::cache) fn is_denied(&self) -> bool {
        matches!(self, Self::Refused { error, .. } if error.kind() == ErrorKind::NoAuth)
    }

    /// Returns the newest zxid in the outcome. The server had applied all transactions up to this
    /// one.
    pub(super) fn newest_zxid(&self) -> Zxid {
        match self {
            Self::Node { stat, .. } => stat.czxid.max(stat.mzxid).max(stat.pzxid),
            Self::Missing | Self::Refused { .. } | Self::Unchanged => Zxid::ZERO,
        }
    }
}
