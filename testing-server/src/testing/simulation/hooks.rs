//! Ties ordinary code to the run on its thread: connects its clients, and notices its panics and
//! its busy loops.

use std::cell::{Cell, RefCell};
use std::panic::{set_hook, take_hook};
use std::sync::Once;
use std::time::Duration;

use tracing::subscriber::{NoSubscriber, with_default};
use znode::__private::task::{Hooks, VirtualClock, replace_hooks, replace_wall_clock};
use znode::{ConnectOptions, HostPort};

use super::programs::in_callers_program;
use super::{World, panic_message, unsupported};

/// The number of steps at one virtual instant after which a run fails. A step is a poll of a task.
const STEPS_MAX: u32 = 1_000_000;

/// The steps that an error of a client counts for. All requests that a client can queue by default
/// may fail at one instant, and stay below the limit.
const STEPS_PER_ERROR: u32 = 4;

const TIME_STANDS_STILL: &str = "virtual time stands still, because a task never waits; a loop \
    that retries needs a pause, and must end when the session has expired";

thread_local! {
    static RUN: RefCell<Option<Run>> = const { RefCell::new(None) };
    /// Whether the panics of this thread are expected, and so are not printed.
    static IS_QUIET: Cell<bool> = const { Cell::new(false) };
}

/// The run on this thread.
struct Run {
    world: World,
    /// Whether a panic in a task of `tokio::spawn` fails the run.
    fails_at_any_panic: bool,
    /// The virtual time of the last step, and the number of steps at that time.
    steps: Cell<(Duration, u32)>,
}

/// Keeps the hooks of a simulation on this thread, and restores the previous ones when dropped.
pub(super) struct Installed(Option<Hooks>, Option<VirtualClock>);

/// Directs the hooks to a world, until it is dropped.
pub(super) struct Observed(());

impl Installed {
    pub(super) fn new() -> Self {
        let on_error = || count_steps(STEPS_PER_ERROR);
        let hooks = Hooks { wrap: in_callers_program, link, on_error };
        Self(replace_hooks(Some(hooks)), replace_wall_clock(None))
    }
}

impl Drop for Installed {
    fn drop(&mut self) {
        replace_hooks(self.0);
        replace_wall_clock(self.1);
    }
}

impl Observed {
    pub(super) fn new(world: &World, fails_at_any_panic: bool) -> Self {
        if fails_at_any_panic {
            extend_panic_hook();
        }
        RUN.set(Some(Run { world: world.clone(), fails_at_any_panic, steps: Cell::default() }));
        Self(())
    }
}

impl Drop for Observed {
    fn drop(&mut self) {
        drop(RUN.take());
    }
}

/// Counts steps at the current virtual instant.
///
/// # Panics
/// If there are too many. Nothing else can end a loop that never yields.
pub(super) fn count_steps(count: u32) {
    RUN.with_borrow(|run| {
        let Some(Run { world, steps, .. }) = run else { return };
        let now = world.elapsed();
        let (last, before) = steps.take();
        let total = if now == last { before + count } else { count };

        // A second panic during unwinding would abort the process.
        if total > STEPS_MAX && !std::thread::panicking() {
            world.fail(TIME_STANDS_STILL.to_owned());
            panic!("{TIME_STANDS_STILL}");
        }
        steps.set((now, total));
    });
}

/// Runs a function whose panics are expected, without printing them or anything that is logged. A
/// search repeats the test many times, and the log of the first run already shows the failure.
pub(super) fn without_output<T>(run: impl FnOnce() -> T) -> T {
    struct RestoreOutput;

    impl Drop for RestoreOutput {
        fn drop(&mut self) {
            IS_QUIET.set(false);
        }
    }

    extend_panic_hook();
    IS_QUIET.set(true);
    let _loud = RestoreOutput;
    with_default(NoSubscriber::default(), run)
}

fn link(options: ConnectOptions, host: &HostPort) -> ConnectOptions {
    RUN.with_borrow(|run| match run {
        Some(run) => run.world.linked_for(options, host),
        None => options,
    })
}

/// tokio catches the panics of its tasks. Without `tokio_unstable`, only the panic hook sees them.
fn extend_panic_hook() {
    static EXTENDED: Once = Once::new();
    EXTENDED.call_once(|| {
        let before = take_hook();
        set_hook(Box::new(move |info| {
            let message = panic_message(info.payload());
            let has_failed_run = fail_run_at_panic(&message);
            if IS_QUIET.get() {
                return;
            }

            // The usual hook would print tokio's advice, which the test cannot follow.
            if has_failed_run
                && unsupported::is_explanation(&message)
                && let Some(location) = info.location()
            {
                eprintln!("panicked at {location}:\n{message}");
            } else {
                before(info);
            }
        }));
    });
}

/// Fails the run on this thread, if it is one that fails at any panic. Returns whether it is.
fn fail_run_at_panic(message: &str) -> bool {
    let has_failed = RUN.try_with(|run| match &*run.borrow() {
        Some(run) if run.fails_at_any_panic => {
            run.world.fail(message.to_owned());
            true
        }
        _ => false,
    });
    // A thread that is ending has no run.
    has_failed.unwrap_or(false)
}
