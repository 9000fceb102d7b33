//! The statistics of a session. The task of the session always counts, and every handle can read
//! them.

use std::sync::atomic::{AtomicU64, Ordering};

macro_rules! stats {
    ($($(#[$meta:meta])* $name:ident,)*) => {
        /// Statistics of a client; see [`Client::stats`](crate::Client::stats).
        ///
        /// The values may be read at slightly different moments.
        ///
        /// ```no_run
        /// # async fn example(client: znode::Client) -> Result<(), znode::Error> {
        /// use znode::ClientStats;
        ///
        /// let before: ClientStats = client.stats();
        /// client.sync("/").await?;
        /// let now = client.stats();
        /// println!("{} bytes were sent", now.bytes_sent - before.bytes_sent);
        /// println!("answered within {} us", now.last_latency_us);
        /// # Ok(())
        /// # }
        /// ```
        #[derive(Debug, Clone, Copy, PartialEq, Eq, Default)]
        #[doc(alias = "metrics")]
        #[non_exhaustive]
        pub struct ClientStats {
            $($(#[$meta])* pub $name: u64,)*
        }

        /// The statistics of a client, for one writer and many readers.
        #[derive(Debug, Default)]
        #[repr(align(128))]
        pub(crate) struct SharedStats {
            $(pub(in crate::io) $name: StatCell,)*
        }

        impl SharedStats {
            pub(crate) fn read(&self) -> ClientStats {
                ClientStats { $($name: self.$name.get(),)* }
            }
        }
    };
}

/// A statistic that all handles can read. Only the task of the session changes it.
#[derive(Debug, Default)]
pub(in crate::io) struct StatCell(AtomicU64);

impl StatCell {
    pub(in crate::io) fn get(&self) -> u64 {
        self.0.load(Ordering::Relaxed)
    }

    pub(in crate::io) fn set(&self, number: u64) {
        self.0.store(number, Ordering::Relaxed);
    }

    /// Adds to the number. This costs less than an atomic addition, which is only necessary if
    /// several threads change a number at the same time.
    pub(in crate::io) fn add(&self, number: u64) {
        self.set(self.get() + number);
    }
}

stats! {
    /// Requests that a server has executed.
    requests_ok,
    /// Requests that a server has refused.
    requests_rejected,
    /// Requests that failed and were never sent.
    requests_not_sent,
    /// Requests that failed after they were sent: they may have taken effect.
    requests_unknown,
    /// Requests that were sent and have no reply yet.
    in_flight,
    /// Requests that are queued and were not sent yet.
    waiting,
    /// The number of active watchers.
    watches,
    /// The number of events that watchers and the default watcher have received.
    events,
    /// Bytes of frames that were sent, their lengths included.
    bytes_sent,
    /// Bytes of frames that were received, their lengths included.
    bytes_received,
    /// Attempts to connect to a server.
    attempts,
    /// Connections on which a server has confirmed the session.
    connections,
    /// Connections on which a server has confirmed the session, without the first one.
    reconnects,
    /// Whether the session has expired: 0 or 1.
    expiries,
    /// Pings that were sent.
    pings,
    /// The time from a ping to its reply, for the newest ping that has a reply, in microseconds.
    last_ping_us,
    /// The time from sending a request to its reply, for the newest reply, in microseconds.
    last_latency_us,
    /// The longest time from sending a request to its reply so far, in microseconds.
    max_latency_us,
}
