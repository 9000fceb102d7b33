//! Recognises reads whose answers are too large to arrive.
//!
//! If an answer is too large for its connection, the connection breaks before its end every time. A
//! caller that repeats such a read after each lost connection would do so without end. So the
//! session reports the read as [`Cause::AnswerTooLarge`] after a few times.
//!
//! [`Cause::AnswerTooLarge`]: super::Cause::AnswerTooLarge

use super::pending::Sent;
use crate::proto::OpCode;

/// The number of connections that must be lost while the answer to the same read arrives, until the
/// answer counts as too large. Fewer may be chance on a link that often breaks.
const CUTS_MAX: u32 = 5;

/// The maximum number of reads that are remembered. If there are more, the oldest is removed.
const READS_MAX: usize = 16;

/// The reads whose connection was lost while the answer arrived. A read is removed when it is
/// answered. Nearly all sessions have none, so other requests cost no more than a look at the
/// length of this list.
#[derive(Debug, Default)]
pub(super) struct CutAnswers {
    reads: Vec<Read>,
}

#[derive(Debug)]
struct Read {
    op: OpCode,
    len: usize,
    /// The encoded record of the read. `None` after the first lost connection, because records are
    /// kept only for requests that may be one of these reads.
    body: Option<Box<[u8]>>,
    /// How many connections were lost during the answer since the record is known.
    cuts: u32,
}

impl CutAnswers {
    /// Returns whether the session must keep the record of a request, in order to recognise the
    /// request if a connection is lost during its answer.
    #[inline]
    pub(super) fn may_include(&self, op: OpCode, len: usize) -> bool {
        !self.reads.is_empty() && self.includes(op, len)
    }

    #[cold]
    fn includes(&self, op: OpCode, len: usize) -> bool {
        self.reads.iter().any(|read| (read.op, read.len) == (op, len))
    }

    /// Removes a read that was answered.
    #[inline]
    pub(super) fn answered<R>(&mut self, sent: &Sent<R>) {
        if !self.reads.is_empty() {
            self.forget(sent);
        }
    }

    #[cold]
    fn forget<R>(&mut self, sent: &Sent<R>) {
        self.reads.retain(|read| !read.is_same(sent));
    }

    /// Records that a connection was lost while the answer to this request arrived. Returns whether
    /// this has happened so often that the answer counts as too large.
    pub(super) fn cut<R>(&mut self, sent: &Sent<R>) -> bool {
        if !has_long_answers(sent.op) {
            return false;
        }
        let Some(read) = self.reads.iter_mut().find(|read| read.is_same(sent)) else {
            if self.reads.len() == READS_MAX {
                self.reads.remove(0);
            }
            let (op, len, body) = (sent.op, sent.len, sent.body.clone());
            let cuts = u32::from(body.is_some());
            self.reads.push(Read { op, len, body, cuts });
            return false;
        };
        if read.body.is_none() {
            read.body.clone_from(&sent.body);
        }
        if read.body.is_some() {
            read.cuts += 1;
        }
        read.cuts >= CUTS_MAX
    }
}

/// Returns whether the length of the answer to this operation depends on what the nodes contain.
fn has_long_answers(op: OpCode) -> bool {
    matches!(
        op,
        OpCode::GetData
            | OpCode::GetChildren
            | OpCode::GetChildren2
            | OpCode::GetAcl
            | OpCode::GetEphemerals
            | OpCode::MultiRead
    )
}

impl Read {
    /// Returns whether this may be the same request as `sent`: everything that is known about both
    /// is equal.
    fn is_same<R>(&self, sent: &Sent<R>) -> bool {
        let is_other = |body: &[u8]| sent.body.as_deref().is_some_and(|sent| sent != body);
        (self.op, self.len) == (sent.op, sent.len) && !self.body.as_deref().is_some_and(is_other)
    }
}
