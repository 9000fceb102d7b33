//! Follows the data and the children of a node through all sessions of a supervisor.

use async_stream::stream;
use bytes::Bytes;

use super::Supervisor;
use crate::client::Client;
use crate::client::internals::ClientInternals;
use crate::error::ErrorKind;
use crate::error::refusals::Refusals;
use crate::framework::Watched;
use crate::proto::{Stat, Zxid};

impl Supervisor {
    /// Returns a stream of the data of a node: the current data, and then the new data after each
    /// change. It is like [`Client::watch_data`], but continues in all later sessions. In a new
    /// session, the stream yields the data only if the data has changed. As long as the stream
    /// exists, the supervisor keeps running.
    ///
    /// ```no_run
    /// # async fn example(supervisor: znode::Supervisor) {
    /// use znode::NodeValue;
    ///
    /// let mut rate = supervisor.watch_data("/rate");
    /// loop {
    ///     match rate.next_value().await {
    ///         Ok(Some(NodeValue::Present { value, .. })) => println!("the rate is {value:?}"),
    ///         Ok(Some(NodeValue::Missing)) => println!("no rate is set"),
    ///         Ok(None) => break, // the supervisor is closed
    ///         Err(error) => println!("trying again: {error}"),
    ///     }
    /// }
    /// # }
    /// ```
    ///
    /// # Errors
    /// If a server refuses a read, for example with `NoAuth`, the stream yields the error and
    /// retries with exponential backoff. If further attempts fail with the same kind of error, the
    /// stream does not yield this error again until a read has succeeded. Then the stream yields
    /// the data again, even if it has not changed. The stream ends when the supervisor is closed,
    /// or after `InvalidPath`.
    pub fn watch_data(&self, path: &str) -> Watched<(Bytes, Stat)> {
        let path = path.to_owned();
        self.watch_across_sessions(move |client| client.watch_data(&path), |stat| stat.mzxid)
    }

    /// Returns a stream of the sorted names of a node's children: the current names, and then all
    /// names after each change. It is like [`Client::watch_children`], but continues in all later
    /// sessions; see [`watch_data`](Self::watch_data).
    ///
    /// ```no_run
    /// # async fn example(supervisor: znode::Supervisor) {
    /// let mut workers = supervisor.watch_children("/workers");
    /// loop {
    ///     match workers.next_value().await {
    ///         Ok(Some(now)) => println!("{:?}", now.into_value()),
    ///         Ok(None) => break, // the supervisor is closed
    ///         Err(error) => println!("trying again: {error}"),
    ///     }
    /// }
    /// # }
    /// ```
    ///
    /// # Errors
    /// As [`watch_data`](Self::watch_data).
    pub fn watch_children(&self, path: &str) -> Watched<(Vec<String>, Stat)> {
        let path = path.to_owned();
        self.watch_across_sessions(move |client| client.watch_children(&path), |stat| stat.pzxid)
    }

    /// Returns a stream that continues in all sessions. `watch_in` returns the stream for one
    /// session, and `change_zxid` the zxid of a value's last change.
    fn watch_across_sessions<T: Clone + PartialEq + Send + 'static>(
        &self,
        watch_in: impl Fn(&Client) -> Watched<(T, Stat)> + Send + 'static,
        change_zxid: fn(&Stat) -> Zxid,
    ) -> Watched<(T, Stat)> {
        let supervisor = self.clone();
        Watched::new(stream! {
            let mut session = supervisor.session();
            let mut refusals = Refusals::default();
            // The version of the last value that the reader has got. `None` after an error, so that
            // the next value shows the reader that the error is over.
            let mut last_yielded = None;

            loop {
                let mut values = watch_in(&session.client);
                let mut final_error = None;
                while let Some(result) = values.recv().await {
                    match result {
                        Ok(node) => {
                            refusals = Refusals::default();

                            // The values are compared, too: servers that were restored or wiped
                            // reuse the zxids of lost transactions for other changes.
                            let version = node
                                .as_ref()
                                .map(|(value, stat)| (change_zxid(stat), value.clone()));
                            if last_yielded.as_ref() != Some(&version) {
                                last_yielded = Some(version);
                                yield Ok(node);
                            }
                        }
                        // This takes the place of data that this handle cannot read. The stream
                        // continues.
                        Err(error) if error.kind() == ErrorKind::InvalidData => {
                            last_yielded = None;
                            yield Err(error);
                        }
                        Err(error) => final_error = Some(error),
                    }
                }
                let Some(error) = final_error else { return };

                if error.is_session_over() {
                    let next = supervisor.next_session(session.generation).await;
                    let Some(next) = next else { return };
                    session = next;
                    continue;
                }

                // A server has refused the read, or the path is invalid, which no retry can fix.
                let is_invalid_path = error.kind() == ErrorKind::InvalidPath;
                let consequence = refusals.refused(&error, false, session.client.random());
                if consequence.is_reported {
                    last_yielded = None;
                    yield Err(error);
                }
                if is_invalid_path {
                    return;
                }
                session.client.runtime().sleep(consequence.pause).await;
            }
        })
    }
}
