//! Sends the many requests of one call together, within the client's limits of requests.

use futures::future::join_all;

use crate::client::Client;
use crate::client::reply::Reply;
use crate::error::{Error, ErrorKind, Outcome};

impl Client {
    /// Returns how many requests a call may have pending at the same time: `wanted`, or fewer if
    /// the client's limits are small. Half of the room remains for the application's other calls.
    pub(crate) fn pipeline_len(&self, wanted: usize) -> usize {
        wanted.min(self.shared().requests_max / 2).max(1)
    }

    /// Sends a request for each item, in their order and at most `len_max` at a time, and returns
    /// the results. None of them is `Overloaded`.
    ///
    /// Other calls can still fill the queue, and a server can throttle a request. Starting over
    /// could meet the same refusal forever, so only the refused request is sent again. So are the
    /// failed requests behind it, which may depend on it, as a child's creation does on its
    /// parent's.
    pub(super) async fn pipeline<I: Sync, T>(
        &self,
        items: &[I],
        len_max: usize,
        send: impl Fn(&I) -> Reply<T> + Send + Sync,
    ) -> Vec<Result<T, Error>> {
        let mut results = Vec::with_capacity(items.len());

        for chunk in items.chunks(self.pipeline_len(len_max)) {
            let replies: Vec<_> = chunk.iter().map(&send).collect();
            let first_results = join_all(replies).await;
            let mut is_behind_refusal = false;

            for (item, mut result) in chunk.iter().zip(first_results) {
                if let Err(error) = &result {
                    is_behind_refusal |= is_overloaded(error);
                    if is_behind_refusal && error.outcome() != Outcome::Unknown {
                        result = self.retry_while(is_overloaded, || send(item)).await;
                    }
                }
                results.push(result);
            }
        }
        results
    }
}

fn is_overloaded(error: &Error) -> bool {
    error.kind() == ErrorKind::Overloaded
}
