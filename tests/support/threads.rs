//! Child processes that can start only a few threads, as in a container with a limit of processes.

use std::ffi::OsStr;
use std::process::Command;

/// The size of each thread's stack. It is only reserved, and much larger than the rest of a program.
const STACK_KIB: usize = 512 * 1024;

/// Returns a command whose program can have `threads` threads beside its main thread.
///
/// The limit of processes does not bind root, and counts all processes of a user. So this limits
/// the address space, which makes the start of a thread fail with the same error.
pub fn with_thread_limit(program: impl AsRef<OsStr>, threads: usize) -> Command {
    let limit_kib = (threads + 1) * STACK_KIB - 1024;
    let mut shell = Command::new("sh");
    shell.arg("-c").arg(format!("ulimit -v {limit_kib} && exec \"$0\" \"$@\"")).arg(program);
    shell.env("RUST_MIN_STACK", (STACK_KIB * 1024).to_string());
    // Otherwise glibc reserves a heap for each thread.
    shell.env("MALLOC_ARENA_MAX", "1");
    shell
}
