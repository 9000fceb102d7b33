//! Warnings about the servers, which all sessions with the same options log only once.

use std::sync::atomic::{AtomicBool, Ordering};

use crate::hosts::connect_string::HostPort;
use crate::io::shared::Shared;
use crate::session::{Established, GUARD_TIMEOUT_MIN};

/// Which warnings were logged.
#[derive(Debug, Default)]
pub(crate) struct Warnings {
    of_keeper: AtomicBool,
    of_short_timeout: AtomicBool,
}

/// Warns if the session's server looks like ClickHouse Keeper.
pub(in crate::io) fn warn_of_keeper(shared: &Shared, server: &HostPort) {
    let established = shared.established();
    if established.ends_with_connection()
        && !shared.warnings.of_keeper.swap(true, Ordering::Relaxed)
    {
        tracing::warn!(
            session_id = %established.session_id,
            %server,
            "this server looks like ClickHouse Keeper, which is not supported; caches may stay \
             old, and each lost connection ends the session"
        );
    }
}

/// Warns if the servers have made the timeout of a session with a default guard too short for it.
/// An application that asks for a short timeout has chosen that itself.
#[cold]
pub(in crate::io) fn warn_of_short_timeout(shared: &Shared) {
    let Established { session_id, timeout: granted, .. } = shared.established();
    let requested = shared.requested_timeout;
    // A handshake carries whole milliseconds.
    if granted.as_millis() < requested.min(GUARD_TIMEOUT_MIN).as_millis()
        && !shared.warnings.of_short_timeout.swap(true, Ordering::Relaxed)
    {
        tracing::warn!(
            %session_id,
            ?requested,
            ?granted,
            "the servers have shortened the session timeout, so a holder may learn of its loss \
             only after the next one has begun, and short outages cost it its lock; set the \
             servers' maxSessionTimeout to at least 30000"
        );
    }
}
