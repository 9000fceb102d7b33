//! Counts the replies in a span of time, and measures how long each took and what they cost.

use std::fs;
use std::time::Duration;

use hdrhistogram::Histogram;
use tokio::task::JoinSet;
use tokio::time::Instant;
use znode::Client;
use znode_benchmarks::Error;

use crate::figures::Figures;
use crate::options::Options;

/// The significant digits of a latency.
const DIGITS: u8 = 3;

/// The span of time that is measured.
#[derive(Debug, Clone, Copy)]
pub(crate) struct Span {
    begin: Instant,
    end: Instant,
}

/// The operations of a task in a span.
pub(crate) struct Times {
    span: Span,
    counted: Counted,
}

/// The number of operations, and the time that each took, in nanoseconds.
pub(crate) struct Counted {
    pub(crate) done: u64,
    pub(crate) latencies: Histogram<u64>,
}

/// The processor time that processes have used until a certain moment.
#[derive(Debug, Clone, Copy)]
pub(crate) struct Used {
    own_cpu: f64,
    servers_cpu: f64,
}

/// The processor seconds of this process and of the servers. They are not a number if Linux does
/// not report them.
#[derive(Debug, Clone, Copy)]
pub(crate) struct Cost {
    pub(crate) own_cpu: f64,
    pub(crate) servers_cpu: f64,
}

impl Span {
    #[expect(clippy::disallowed_methods, reason = "programs may read the clock")]
    pub(crate) fn after_warmup(options: &Options) -> Self {
        let begin = Instant::now() + options.warmup();
        Self { begin, end: begin + options.measured() }
    }

    pub(crate) fn is_over(self, now: Instant) -> bool {
        now >= self.end
    }

    /// Waits until all tasks have ended, and adds up their results.
    pub(crate) async fn measure(
        self,
        options: &Options,
        mut tasks: JoinSet<Result<Times, Error>>,
    ) -> Result<Figures, Error> {
        tokio::time::sleep_until(self.begin).await;
        let before = Used::by_now(options);
        let mut all = Counted::empty()?;
        while let Some(times) = tasks.join_next().await {
            let counted = times??.counted;
            all.done += counted.done;
            all.latencies.add(counted.latencies)?;
        }
        let cost = before.until_now(options);
        Ok(Figures::new(self.end - self.begin, cost, &all))
    }
}

impl Times {
    pub(crate) fn of(span: Span) -> Result<Self, Error> {
        Ok(Self { span, counted: Counted::empty()? })
    }

    /// Records an operation that began at `sent` and has just ended. Returns whether the span
    /// continues. An operation counts if it ends in the span, and its time counts if it also began
    /// there. Otherwise, slow operations would count less often than they happen.
    #[expect(clippy::disallowed_methods, reason = "programs may read the clock")]
    pub(crate) fn record(&mut self, sent: Instant) -> Result<bool, Error> {
        let now = Instant::now();
        let Span { begin, end } = self.span;
        if begin <= now && now <= end {
            self.counted.done += 1;
            if begin <= sent {
                self.counted.latencies.record(nanos(now - sent)?)?;
            }
        }
        Ok(!self.span.is_over(now))
    }

    /// Records an operation that was due at a certain moment and has just ended. The time of each
    /// operation that was due in the span counts, even if it ends after the span. Otherwise, the
    /// slowest ones would be missed.
    #[expect(clippy::disallowed_methods, reason = "programs may read the clock")]
    pub(crate) fn record_due(&mut self, due: Instant) -> Result<(), Error> {
        let now = Instant::now();
        let Span { begin, end } = self.span;
        self.counted.done += u64::from(begin <= now && now <= end);
        if begin <= due && due < end {
            self.counted.latencies.record(nanos(now - due)?)?;
        }
        Ok(())
    }
}

impl Counted {
    /// Returns a counter without operations.
    pub(crate) fn empty() -> Result<Self, Error> {
        Ok(Self { done: 0, latencies: Histogram::new(DIGITS)? })
    }

    /// Adds an operation.
    pub(crate) fn note(&mut self, took: Duration) -> Result<(), Error> {
        self.done += 1;
        Ok(self.latencies.record(nanos(took)?)?)
    }
}

impl Used {
    pub(crate) fn by_now(options: &Options) -> Self {
        let servers = options.server_pid.iter().map(|pid| cpu_seconds(&pid.to_string()));
        let servers_cpu = servers.reduce(|sum, each| sum + each).unwrap_or(f64::NAN);
        Self { own_cpu: cpu_seconds("self"), servers_cpu }
    }

    pub(crate) fn until_now(self, options: &Options) -> Cost {
        let now = Self::by_now(options);
        Cost {
            own_cpu: now.own_cpu - self.own_cpu,
            servers_cpu: now.servers_cpu - self.servers_cpu,
        }
    }
}

/// Returns how many requests of these sessions have got a reply.
pub(crate) fn answered(sessions: &[(Client, String)]) -> u64 {
    let each = sessions.iter().map(|(client, _)| client.stats());
    each.map(|stats| stats.requests_ok + stats.requests_rejected).sum()
}

/// Converts a duration for a histogram.
fn nanos(duration: Duration) -> Result<u64, Error> {
    Ok(u64::try_from(duration.as_nanos())?)
}

/// Returns the processor time that a process has used, in user mode and in the kernel.
fn cpu_seconds(pid: &str) -> f64 {
    // Fields 14 and 15 have the unit of a hundredth of a second. The name before them may contain
    // any character, and ends at the last parenthesis.
    let stat = fs::read_to_string(format!("/proc/{pid}/stat")).unwrap_or_default();
    let after_name = stat.rsplit(')').next().unwrap_or_default();
    let ticks = |field: usize| {
        after_name.split_whitespace().nth(field).and_then(|ticks| ticks.parse::<f64>().ok())
    };
    match (ticks(11), ticks(12)) {
        (Some(user), Some(system)) => (user + system) / 100.0,
        _ => f64::NAN,
    }
}

/// Returns the resident memory of this process, in MiB.
pub(crate) fn resident_mib() -> f64 {
    status("VmRSS:") / 1024.0
}

/// Returns the peak of this process's resident memory, in MiB.
pub(crate) fn peak_mib() -> f64 {
    status("VmHWM:") / 1024.0
}

/// Returns the number of this process's threads.
pub(crate) fn threads() -> f64 {
    status("Threads:")
}

/// Returns a number from the status of this process. Memory is in KiB.
fn status(name: &str) -> f64 {
    let status = fs::read_to_string("/proc/self/status").unwrap_or_default();
    let line = status.lines().find_map(|line| line.strip_prefix(name));
    let number = line.and_then(|line| line.split_whitespace().next()?.parse().ok());
    number.unwrap_or(f64::NAN)
}
