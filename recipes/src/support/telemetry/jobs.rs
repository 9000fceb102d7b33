//! Reports when a periodic job is due, and how its attempts end.

use std::time::Duration;

use znode::__private::Metric;
use znode::Client;

use super::locks::path_label_of;

// A time, and not the delay, so that the value is right without a task that updates it.
const DUE: Metric = Metric::gauge(
    "znode_job_due_timestamp_seconds",
    "When the oldest period that is not done is or was due; 0 if that is unknown.",
);
// With this, one alert rule fits short and long jobs.
const TIMEOUT: Metric =
    Metric::gauge("znode_job_timeout_seconds", "The timeout of each attempt of the job.");
const ATTEMPTS: Metric =
    Metric::counter("znode_job_attempts_total", "Attempts of the job that this process has made.");

/// The metrics of one job.
pub(crate) struct JobReport {
    /// `None` if the job has no metrics.
    path: Option<&'static str>,
}

/// How an attempt has ended.
#[derive(Clone, Copy)]
pub(crate) enum AttemptOutcome {
    Done,
    Error,
    Panic,
    Timeout,
    Lost,
}

impl JobReport {
    /// Creates the series of the job at `path`.
    pub(crate) fn new(client: &Client, path: &str, timeout: Duration) -> Self {
        use AttemptOutcome::{Done, Error, Lost, Panic, Timeout};

        let path = path_label_of(client, path);
        if let Some(path) = path {
            DUE.declare(&[("path", path)]);
            TIMEOUT.describe();
            TIMEOUT.set(&[("path", path)], timeout.as_secs_f64());
            for outcome in [Done, Error, Panic, Timeout, Lost] {
                ATTEMPTS.declare(&[("path", path), ("outcome", outcome.label())]);
            }
        }
        Self { path }
    }

    /// Reports the end of the oldest period that is not done, in milliseconds since 1970.
    pub(crate) fn set_due(&self, due: Option<i64>) {
        if let Some(path) = self.path {
            DUE.set(&[("path", path)], due.unwrap_or(0) as f64 / 1000.0);
        }
    }

    pub(crate) fn count(&self, outcome: AttemptOutcome) {
        if let Some(path) = self.path {
            ATTEMPTS.add(&[("path", path), ("outcome", outcome.label())], 1);
        }
    }
}

impl AttemptOutcome {
    fn label(self) -> &'static str {
        match self {
            Self::Done => "done",
            Self::Error => "error",
            Self::Panic => "panic",
            Self::Timeout => "timeout",
            Self::Lost => "lost",
        }
    }
}
