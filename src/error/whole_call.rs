//! Makes the error of a call's last request describe the whole call, as [`Outcome`] promises.
//!
//! A call of several requests keeps one flag, which says whether a step may have taken effect, and
//! passes it to [`Error::unknown_if`] when it fails. The recipes use the public functions.

use super::message::only_reads;
use super::{Error, Outcome};

impl Error {
    /// Makes the outcome unknown if an earlier step of the call may have taken effect. The kind,
    /// the path and the index still describe the request that has failed.
    pub(crate) fn unknown_if(mut self, has_earlier_effect: bool) -> Self {
        self.has_earlier_effect |= has_earlier_effect;
        self
    }
}

/// Returns whether the call that has failed with `error` may have changed something. A read without
/// a reply has an unknown outcome, too, but changes nothing.
pub fn may_have_changed(error: &Error) -> bool {
    error.has_earlier_effect || (error.outcome == Outcome::Unknown && !only_reads(error.op))
}

/// Sets whether an earlier step of the call may have taken effect.
pub fn set_earlier_effect(error: &mut Error, has_earlier_effect: bool) {
    error.has_earlier_effect = has_earlier_effect;
}

/// Returns a copy of the error with another index, for the message of a call that sends its own
/// operations before those of its caller.
pub fn with_caller_index(error: &Error, index: usize) -> Error {
    Error { op_index: Some(index), ..error.clone() }
}
