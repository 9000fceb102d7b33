//! Tasks, threads, timers and clocks, on which the client and the recipes run.

pub(super) mod abort_on_drop;
pub(crate) mod budget;
pub(super) mod clock;
pub(super) mod file_reads;
pub(crate) mod own_thread;
pub(crate) mod runtime;
pub(crate) mod task;
pub(super) mod threads;
pub(crate) mod timer;
