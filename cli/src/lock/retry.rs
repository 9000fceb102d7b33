//! Repeats the attempt to acquire the lock after an outage, for a cron job on several hosts.
//!
//! The waiting hosts of such a job are its retries. If they all failed with their sessions, an
//! outage that stops the running command would leave no host to run it.

use std::io::{self, IsTerminal as _};
use std::time::Duration;

use tokio::task::spawn_blocking;
use tokio::time::sleep;
use znode::__private::{Backoff, Random};

use super::Job;
use super::acquire::{ATTEMPT_MIN, Acquired, Attempts};
use super::clock::now;
use crate::ensembles::Settings;
use crate::failure::{Failure, exit_code, report};

/// The delay between two attempts. In the first, the client tries all servers again and again.
/// Each later one ends as soon as no server is usable.
const BACKOFF: Backoff = Backoff::new(Duration::from_millis(250), Duration::from_secs(10));

impl Job<'_> {
    /// Acquires the lock, and checks the cooldown. Returns `None` if the lock was not acquired.
    /// With both `--cooldown` and `--timeout`, an outage causes new attempts until the timeout.
    ///
    /// # Errors
    /// Returns the error of the last [attempt](Self::attempt).
    pub(super) async fn acquire(&self, settings: &Settings) -> Result<Option<Acquired>, Failure> {
        match (self.cooldown, self.run.timeout) {
            _ if self.run.no_wait => self.attempt(settings, Some(Duration::ZERO), None).await,
            (Some(_), Some(timeout)) => self.outlast_outages(settings, timeout).await,
            (_, timeout) => self.attempt(settings, timeout, None).await,
        }
    }

    async fn outlast_outages(
        &self,
        settings: &Settings,
        timeout: Duration,
    ) -> Result<Option<Acquired>, Failure> {
        let began_at = now()?;
        // This clock counts from the boot, so each host gets another seed.
        let mut random = Random::new(began_at.as_nanos());
        let mut attempt_timeout = timeout;
        let mut retries = 0;

        loop {
            let attempts = Attempts { began_at, failed: retries };
            let failure = match self.attempt(settings, Some(attempt_timeout), Some(attempts)).await
            {
                Err(failure) if failure.code == exit_code::NO_CONNECTION => failure,
                result => return result,
            };

            // The last attempt needs enough time to connect.
            let time_left = timeout.saturating_sub(now()?.since(began_at));
            let Some(delay_max) = time_left.checked_sub(ATTEMPT_MIN) else {
                return Err(self.after_retries(failure, retries, timeout));
            };
            let delay = BACKOFF.jittered(retries, random.next_u64()).min(delay_max);

            // A user at a terminal may have mistyped a server. Cron would mail the message.
            if retries == 0 && io::stderr().is_terminal() {
                spawn_blocking(move || report(&format!("retrying until the timeout: {failure}")));
            }

            sleep(delay).await;
            attempt_timeout = time_left - delay;
            retries = retries.saturating_add(1);
        }
    }

    /// Adds the earlier attempts to the failure of the last one.
    fn after_retries(&self, last: Failure, retries: u32, timeout: Duration) -> Failure {
        if retries == 0 {
            return last;
        }

        let path = self.path;
        let attempts = retries.saturating_add(1);
        let message = format!(
            "the lock {path:?} was not acquired in {attempts} attempts within {timeout:?}; the \
             last one has failed: {last}"
        );
        Failure::new(last.code, message)
    }
}
