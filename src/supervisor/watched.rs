//! Follows the data and the children of a node through all sessions of a supervisor.

use async_stream::stream;
use bytes::Bytes;

use super::Supervisor;
use crate::client::Client;
use crate::error::ErrorKind;
use crate::error::refusals::Refusals;
use crate::framework::Watched;
use crate::proto::{Stat, Zxid};

impl Supervisor {
    /// Returns a stream of the data of a node: the present data, and then the new data after each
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
    /// If a server refuses a read, for example with `NoAuth`, the stream yields the error and tries
    /// again after growing pauses. If further attempts fail with the same kind of error, the stream
    /// does not yield this error again until a read has succeeded. Then the stream yields the data
    /// again, even if it has not changed. The stream ends when the supervisor is closed, or after
    /// `InvalidPath`.
    pub fn watch_data(&self, path: &str) -> Watched<(Bytes, Stat)> {
        let path = path.to_owned();
        self.watched(move |client| client.watch_data(&path), |stat| stat.mzxid)
    }

    /// Returns a stream of the sorted names of a node's children: the present names, and then all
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
        self.watched(move |client| client.watch_children(&path), |stat| stat.pzxid)
    }

    /// Returns a stream that continues in all sessions. `begin` returns the stream for one session,
    /// and `changed` the transaction that has changed a value last.
    fn watched<T: Clone + PartialEq + Send + 'static>(
        &self,
        begin: impl Fn(&Client) -> Watched<(T, Stat)> + Send + 'static,
        changed: fn(&Stat) -> Zxid,
    ) -> Watched<(T, Stat)> {
        // The values are compared, too: servers that were restored or wiped use the ids of lost
        // transactions for other changes.
        let identity = move |(value, stat): &(T, Stat)| (changed(stat), value.clone());
        let supervisor = self.clone();
        Watched::new(stream! {
            let mut session = supervisor.session();
            let mut refusals = Refusals::default();
            let mut last = None;
            loop {
                let mut values = begin(&session.client);
                let mut ended = None;
                while let Some(value) = values.recv().await {
                    match value {
                        Ok(value) => {
                            refusals = Refusals::default();
                            let now = Some(value.as_ref().map(identity));
                            if last != now {
                                last = now;
                                yield Ok(value);
                            }
                        }
                        // Replaces data that this handle cannot read.
                        Err(error) if error.kind() == ErrorKind::InvalidData => {
                            last = None;
                            yield Err(error);
                        }
                        Err(error) => ended = Some(error),
                    }
                }
                let Some(error) = ended else { return };
                if error.is_session_over() {
                    let next = supervisor.next_session(session.generation).await;
                    let Some(next) = next else { return };
                    session = next;
                    continue;
                }
                let is_hopeless = error.kind() == ErrorKind::InvalidPath;
                let consequence = refusals.refused(&error, false, session.client.random());
                if consequence.is_reported {
                    // The next value shows the reader that the error is over.
                    last = None;
                    yield Err(error);
                }
                if is_hopeless {
                    return;
                }
                session.client.runtime().sleep(consequence.pause).await;
            }
        })
    }
}
