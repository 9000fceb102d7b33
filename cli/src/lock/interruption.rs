//! What happens if a signal ends `znode lock` itself, while it waits for the lock or releases it.

use std::time::Duration;

use tokio::time::sleep;

use super::FAILED;
use crate::failure::exit_code;
use crate::signals::Signals;

/// How long the process that holds the lock may still take to end after a signal. Servers that
/// reply need only a small part of this time to release the lock.
const AFTER_SIGNAL: Duration = Duration::from_secs(1);

/// Waits for a signal, and then as [`grace_after`] does. Returns the signal.
pub(super) async fn interruption(signals: &mut Signals) -> i32 {
    grace_after(signals.recv().await).await
}

/// Waits until the process that holds the lock has had enough time to end after this signal, and
/// returns the signal.
pub(super) async fn grace_after(signal: i32) -> i32 {
    sleep(AFTER_SIGNAL).await;
    signal
}

/// Returns the exit code of a process that this signal has ended.
pub(super) fn code_of_signal(signal: i32) -> u8 {
    u8::try_from(signal).map_or(FAILED, |signal| exit_code::SIGNAL.saturating_add(signal))
}

/// Returns the message for a user whose signal has ended the release of a lock.
pub(super) fn release_interrupted(lock: &str) -> String {
    format!(
        "interrupted while releasing the lock {lock:?}; it is free at the latest when its session \
         ends"
    )
}
