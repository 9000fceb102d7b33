//! [`LogOutput`]: writes the log on a thread of its own, so that the server continues if nobody
//! reads its log.
//!
//! A container runtime or a pager can stop reading the pipe behind standard error. The server logs
//! while its core is locked, so a write that blocks would stop all clients.

use std::io::{self, Write};
use std::mem;
use std::sync::{Arc, Condvar, Mutex, MutexGuard, PoisonError};
use std::time::Duration;

/// The maximum number of bytes that wait until they can be written. Further lines are lost.
const WAITING_MAX: usize = 1024 * 1024;

/// Writes lines in their order.
pub(super) struct LogOutput {
    queue: Arc<Queue>,
    line_wait: Duration,
}

#[derive(Default)]
struct Queue {
    lines: Mutex<Lines>,
    changed: Condvar,
}

#[derive(Default)]
struct Lines {
    /// The lines that the thread has not taken yet.
    waiting: String,
    /// The number of lines that were lost after these.
    lost: u64,
    /// Whether the thread is writing lines.
    is_writing: bool,
    /// Whether a line has waited for too long. Until the thread continues, no caller waits.
    is_stuck: bool,
}

impl Lines {
    fn is_empty(&self) -> bool {
        self.waiting.is_empty() && self.lost == 0
    }
}

impl LogOutput {
    /// Starts the thread. [`write`](Self::write) waits for at most `line_wait`. `lost` returns the
    /// line that replaces lines that were lost; its argument is their number.
    ///
    /// # Errors
    /// The operating system refuses a thread.
    pub(super) fn start(
        output: impl Write + Send + 'static,
        line_wait: Duration,
        lost: fn(u64) -> String,
    ) -> io::Result<Self> {
        let queue = Arc::new(Queue::default());
        let lines = Arc::clone(&queue);
        std::thread::Builder::new()
            .name("znode-log".to_owned())
            .spawn(move || lines.write_to(output, lost))
            .map_err(|error| {
                io::Error::new(error.kind(), format!("cannot start a thread for the log: {error}"))
            })?;
        Ok(Self { queue, line_wait })
    }

    /// Writes a line. This usually waits until the line is written, so that the log is complete if
    /// the process is killed.
    pub(super) fn write(&self, line: &str) {
        let mut lines = self.queue.lock();
        if lines.waiting.len() + line.len() > WAITING_MAX {
            lines.lost += 1;
        } else {
            lines.waiting.push_str(line);
        }
        let is_stuck = lines.is_stuck;
        drop(lines);
        self.queue.changed.notify_all();
        if !is_stuck {
            self.flush(self.line_wait);
        }
    }

    /// Waits until all lines are written, or until the time is up.
    pub(super) fn flush(&self, limit: Duration) {
        let is_busy = |lines: &mut Lines| lines.is_writing || !lines.is_empty();
        let waited = self.queue.changed.wait_timeout_while(self.queue.lock(), limit, is_busy);
        let (mut lines, result) = waited.unwrap_or_else(PoisonError::into_inner);
        lines.is_stuck |= result.timed_out();
    }
}

impl Queue {
    fn lock(&self) -> MutexGuard<'_, Lines> {
        self.lines.lock().unwrap_or_else(PoisonError::into_inner)
    }

    /// Writes all lines until the process ends.
    fn write_to(&self, mut output: impl Write, lost: fn(u64) -> String) {
        loop {
            let woken = self.changed.wait_while(self.lock(), |lines| lines.is_empty());
            let mut lines = woken.unwrap_or_else(PoisonError::into_inner);
            let mut text = mem::take(&mut lines.waiting);
            if lines.lost > 0 {
                text.push_str(&lost(mem::take(&mut lines.lost)));
            }
            lines.is_writing = true;
            drop(lines);
            // If the output is closed, the lines are lost and the server keeps running.
            let _ = output.write_all(text.as_bytes());
            let mut lines = self.lock();
            lines.is_writing = false;
            lines.is_stuck = false;
            drop(lines);
            self.changed.notify_all();
        }
    }
}

#[cfg(test)]
mod tests {
    use std::sync::mpsc::{Receiver, Sender, channel};

    use super::*;

    const MINUTE: Duration = Duration::from_secs(60);

    /// An output that sends everything to the test. If there is a gate, the first write sends an
    /// empty text, and then blocks until the test opens the gate.
    struct Output {
        gate: Option<Receiver<()>>,
        written: Sender<String>,
    }

    impl Output {
        fn send(&self, text: &str) -> io::Result<()> {
            self.written.send(text.to_owned()).map_err(io::Error::other)
        }
    }

    impl Write for Output {
        fn write(&mut self, bytes: &[u8]) -> io::Result<usize> {
            if let Some(gate) = self.gate.take() {
                self.send("")?;
                gate.recv().map_err(io::Error::other)?;
            }
            self.send(&String::from_utf8_lossy(bytes))?;
            Ok(bytes.len())
        }

        fn flush(&mut self) -> io::Result<()> {
            Ok(())
        }
    }

    fn lost(count: u64) -> String {
        format!("lost: {count}\n")
    }

    #[test]
    fn blocked_log_does_not_block_the_server_and_continues_later() {
        let (open, gate) = channel();
        let (written, log) = channel();
        let output = Output { gate: Some(gate), written };
        let output = LogOutput::start(output, Duration::from_millis(1), lost).unwrap();
        let next = || log.recv_timeout(MINUTE).expect("the thread continues");
        output.write("a\n");
        assert_eq!(next(), "");
        output.write("b\n");
        for _ in 0..3 {
            output.write(&"x".repeat(WAITING_MAX));
        }
        open.send(()).unwrap();
        assert_eq!(next(), "a\n");
        assert_eq!(next(), "b\nlost: 3\n");
    }

    /// Otherwise, the last lines would be missing after the process was killed.
    #[test]
    fn line_is_written_before_the_server_continues() {
        let (written, log) = channel();
        let output = LogOutput::start(Output { gate: None, written }, MINUTE, lost).unwrap();
        for line in ["a\n", "b\n"] {
            output.write(line);
            assert_eq!(log.try_recv().unwrap(), line);
        }
    }
}
