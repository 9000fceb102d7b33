//! Replies of a faulty server to transactions that it has executed.

use znode::__private::proto::multi::{MultiResponse, MultiResult};
use znode::__private::proto::replies::Create2Reply;
use znode::__private::proto::{Decoder, JutePut, ReplyHeader, Stat};

/// What is wrong with the results of a successful transaction.
#[derive(Debug, Clone)]
pub enum WrongResults {
    /// Each result is that of a check. `Client::multi` passes these on to its caller.
    AllChecks,
    /// The last result is missing, so `Client::multi` itself returns an error.
    LastMissing,
    /// The first result says that the node at this path was created.
    FirstCreated(String),
}

impl WrongResults {
    /// Returns the altered frame of a reply. The reply to a failed transaction stays as it is.
    pub(super) fn alter(&self, frame: &[u8]) -> Vec<u8> {
        let mut decoder = Decoder::new(frame);
        let header: ReplyHeader = decoder.read().expect("the header of a reply");
        let MultiResponse { mut results } = decoder.read().expect("the reply to a transaction");
        if matches!(results.first(), None | Some(MultiResult::Error(_))) {
            return frame.to_vec();
        }

        match self {
            Self::AllChecks => results.fill(MultiResult::Check),
            Self::LastMissing => results.truncate(results.len() - 1),
            Self::FirstCreated(path) => {
                let created = Create2Reply { path: path.into(), stat: Stat::default() };
                results[0] = MultiResult::Create2(created);
            }
        }

        let mut altered = Vec::new();
        altered.put(&header);
        altered.put(&MultiResponse { results });
        altered
    }
}
