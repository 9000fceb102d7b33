//! Names what cannot run in virtual time, and says what to do instead.

/// The warning for an exploration whose programs have not begun their work.
pub(super) const ONLY_CONNECTS: &str = "the programs only opened and closed sessions, so this \
    pass says nothing about their work. The test may have ended too early, or a program gave up \
    waiting for another thread, for which virtual time does not wait. Call such a thread with a \
    blocking call, inside World::external_write or spawn_blocking";

/// The warning for an exploration in which another thread has woken a program.
pub(super) const WOKEN_BY_THREAD: &str = "a program has awaited another thread. Virtual time does \
    not wait for it, so timeouts fire at random, and runs cannot be repeated. Call the thread with \
    a blocking call, inside World::external_write or spawn_blocking";

/// The likely reasons why a test has timed out.
pub(super) const TIMEOUT_CAUSES: &str = "it waits for something that never happens, or it awaits \
    another thread, which needs a blocking call instead. If it only needs more time, raise \
    Simulation::time_limit";

const NEEDS_IO: &str = "the test uses a socket, a signal or a child process of tokio, but IO is \
    disabled, because virtual time does not wait for it. Replace the other system by a fake, or \
    call it through a helper thread inside World::external_write. Let the test pass a future in \
    place of a signal";

/// Parts of the messages with which tokio panics in a runtime without IO.
const TOKIO_PANICS: [&str; 2] = ["but IO is disabled", "there is no signal driver running"];

/// Returns a message to replace that of a panic, if tokio has panicked because it has no IO. tokio
/// advises to change the runtime, which a test cannot do.
pub(super) fn explain(panic: &str) -> Option<&'static str> {
    TOKIO_PANICS.iter().any(|part| panic.contains(part)).then_some(NEEDS_IO)
}

/// Returns whether a message comes from [`explain`].
pub(super) fn is_explanation(message: &str) -> bool {
    message == NEEDS_IO
}
