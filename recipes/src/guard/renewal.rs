//! Extends the deadline of strict guards. All guards of a session have the same deadline, so one of
//! them renews it for all, and the next one takes over when that guard ends.

use std::time::Duration;

use tokio::sync::{Mutex, MutexGuard};
use tokio::time::Instant;
use znode::__private::{ClientInternals, with_advice};
use znode::{Client, Error, ErrorKind, Op, Outcome, Version};

use super::validity::Validity;

/// The minimum number of renewals per session timeout.
const RENEWALS_MIN: u32 = 6;
/// The maximum number of renewals per session timeout, however short the tick is.
const RENEWALS_MAX: u32 = 64;

/// When the next renewal of a session is due, if it is planned. The guard that renews holds the
/// mutex. The time outlasts that guard, so that guards which end in a row cannot postpone it.
#[derive(Default)]
struct Schedule(Mutex<Option<Instant>>);

/// The turn of one guard to renew. Meanwhile the session leaves a silent server early.
struct Turn<'a> {
    validity: &'a Validity,
    due: MutexGuard<'a, Option<Instant>>,
}

/// Takes part in the renewals of the session. Returns if one finds the guard's node deleted.
pub(super) async fn renew_until_deleted(validity: &Validity) {
    let client = validity.client();
    let schedule = client.session_local::<Schedule>();

    loop {
        let error = Turn::wait(&schedule, validity).await.renew_until_refused().await;
        if error.kind() == ErrorKind::NoNode {
            return;
        }

        // The turn has ended, so another guard can renew during the delay.
        tracing::warn!(
            session_id = %client.session_id(),
            path = %validity.node(),
            %error,
            "cannot confirm that this client still holds the lock; retrying; without a \
             confirmation, the lock is lost at its deadline"
        );
        client.runtime().sleep(client.session_timeout() / RENEWALS_MIN).await;
    }
}

/// Proves that `node` and the session exist, which extends the deadline of a lock. Sends two
/// transactions that check the node. The second is sent after the reply to the first, since only
/// both together extend the deadline as far as possible; see [`Client::session_valid_until`].
pub(crate) async fn renew(client: &Client, node: &str) -> Result<(), Error> {
    for _ in 0..2 {
        client.retry_idempotent(|| client.multi([Op::check(node, Version::ANY)])).await?;
    }

    // A renewal proves only replies that are older than the report delay. If that is a whole
    // session timeout, the deadline is in the past even now, and the cause is the setting.
    let timeout = client.session_timeout();
    if client.report_delay() >= timeout && client.session_valid_until() <= client.runtime().now() {
        let error = Error::new(ErrorKind::InvalidConfig, "renew a lock", Outcome::Rejected);
        return Err(with_advice(
            error,
            format!(
                "the setting tick_time is too long for the session timeout of {timeout:?}; set it to \
             the servers' tickTime, and the session timeout to at least twice that"
            ),
        ));
    }
    Ok(())
}

impl<'a> Turn<'a> {
    /// Waits until no other guard of the session renews.
    async fn wait(schedule: &'a Schedule, validity: &'a Validity) -> Self {
        let due = schedule.0.lock().await;
        validity.client().set_urgent(true);
        Self { validity, due }
    }

    /// Renews the deadline whenever that is due, and returns the error that ends this.
    async fn renew_until_refused(mut self) -> Error {
        let client = self.validity.client();
        let node = self.validity.node();

        loop {
            // The guard that had the turn before may have planned this renewal already.
            let due = match *self.due {
                Some(due) => due,
                None => self.plan().await,
            };
            *self.due = Some(due);

            client.runtime().sleep_until(due).await;
            if let Err(error) = client.retry_idempotent_write(|| renew(client, node)).await {
                return error;
            }
            *self.due = None;
        }
    }

    /// Waits until the deadline needs a renewal, and returns when to send it.
    ///
    /// The report delay is how long a server may wait before it reports to the leader that a client
    /// is alive: about half a tick. A renewal proves only replies that are older than this delay.
    /// So after a wait, a read comes first, and the new deadline is one session timeout after it.
    /// Without a wait, the grant or the previous renewals have provided such replies.
    async fn plan(&self) -> Instant {
        let client = self.validity.client();
        let delay = client.report_delay();
        if self.spare_time().is_zero() {
            let interval = (delay / 2).max(client.session_timeout() / RENEWALS_MAX);
            return client.runtime().now() + interval;
        }

        client.runtime().sleep(self.spare_time()).await;
        // Any reply will do. After a lost connection, the next handshake takes its place.
        let _ = client.exists(self.validity.node()).await;
        client.runtime().now() + delay
    }

    /// Returns how long it takes until the time to the deadline is one renewal interval less than a
    /// session timeout.
    fn spare_time(&self) -> Duration {
        let client = self.validity.client();
        let timeout = client.session_timeout();
        let left = self.validity.deadline().saturating_duration_since(client.runtime().now());
        (left + timeout / RENEWALS_MIN).saturating_sub(timeout)
    }
}

impl Drop for Turn<'_> {
    fn drop(&mut self) {
        self.validity.client().set_urgent(false);
    }
}
