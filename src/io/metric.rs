//! A metric of the client or the recipes. With the `metrics` feature, its values go to the recorder
//! of the `metrics` crate. Without it, all methods do nothing, so their callers need no feature.
#![cfg_attr(not(feature = "metrics"), allow(unused, reason = "only a recorder reads the values"))]

use std::collections::{BTreeMap, BTreeSet};
use std::panic::AssertUnwindSafe;
use std::sync::{Mutex, PoisonError};
use std::time::Duration;

/// The most paths that a recorder gets as labels. A recorder keeps each series for ever.
pub const PATHS_MAX: usize = 100;

/// The names and values of labels. They are static, so that the number of series is limited.
pub type Labels<'a> = &'a [(&'static str, &'static str)];

/// A counter, a gauge or a histogram.
#[derive(Debug, Clone, Copy)]
pub struct Metric {
    kind: Kind,
    name: &'static str,
    help: &'static str,
}

/// Adds 1 to a gauge until it is dropped.
#[derive(Debug)]
#[must_use = "the gauge falls when this is dropped"]
pub struct Counted {
    // Wrapped, so that the feature changes no auto trait.
    #[cfg(feature = "metrics")]
    gauge: AssertUnwindSafe<metrics::Gauge>,
}

#[derive(Debug, Clone, Copy)]
enum Kind {
    Counter,
    Gauge,
    Histogram,
}

impl Metric {
    /// Whether the feature is on. Without it, callers need not compute values.
    pub const IS_ENABLED: bool = cfg!(feature = "metrics");

    /// Defines a counter.
    pub const fn counter(name: &'static str, help: &'static str) -> Self {
        Self { kind: Kind::Counter, name, help }
    }

    /// Defines a gauge.
    pub const fn gauge(name: &'static str, help: &'static str) -> Self {
        Self { kind: Kind::Gauge, name, help }
    }

    /// Defines a histogram of durations, in seconds.
    pub const fn histogram(name: &'static str, help: &'static str) -> Self {
        Self { kind: Kind::Histogram, name, help }
    }

    /// Gives the help text to the recorder.
    pub fn describe(&self) {
        #[cfg(feature = "metrics")]
        match self.kind {
            Kind::Counter => metrics::describe_counter!(self.name, self.help),
            Kind::Gauge => metrics::describe_gauge!(self.name, self.help),
            Kind::Histogram => metrics::describe_histogram!(self.name, self.help),
        }
    }

    /// Describes the metric, and creates a series at 0 unless it exists. Prometheus does not count
    /// the first value of a series as an increase.
    pub fn declare(&self, labels: Labels<'_>) {
        self.describe();
        #[cfg(feature = "metrics")]
        match self.kind {
            Kind::Counter => self.add(labels, 0),
            Kind::Gauge => self.shift(labels, 0.0),
            Kind::Histogram => {
                // Registering the histogram creates its series. A value would distort it.
                let _ = metrics::histogram!(self.name, convert(labels));
            }
        }
    }

    /// Adds to a counter.
    #[inline]
    pub fn add(&self, labels: Labels<'_>, count: u64) {
        #[cfg(feature = "metrics")]
        metrics::counter!(self.name, convert(labels)).increment(count);
    }

    /// Raises a gauge, or lowers it if `change` is negative.
    #[inline]
    pub fn shift(&self, labels: Labels<'_>, change: f64) {
        #[cfg(feature = "metrics")]
        {
            let gauge = metrics::gauge!(self.name, convert(labels));
            if change < 0.0 {
                gauge.decrement(-change);
            } else {
                gauge.increment(change);
            }
        }
    }

    /// Sets a gauge.
    #[inline]
    pub fn set(&self, labels: Labels<'_>, value: f64) {
        #[cfg(feature = "metrics")]
        metrics::gauge!(self.name, convert(labels)).set(value);
    }

    /// Adds 1 to a gauge, until the result is dropped.
    #[inline]
    pub fn count_one(&self, labels: Labels<'_>) -> Counted {
        Counted {
            #[cfg(feature = "metrics")]
            gauge: {
                let gauge = metrics::gauge!(self.name, convert(labels));
                gauge.increment(1.0);
                AssertUnwindSafe(gauge)
            },
        }
    }

    /// Adds a duration to a histogram.
    #[inline]
    pub fn record(&self, labels: Labels<'_>, duration: Duration) {
        #[cfg(feature = "metrics")]
        metrics::histogram!(self.name, convert(labels)).record(duration);
    }
}

impl Drop for Counted {
    #[inline]
    fn drop(&mut self) {
        #[cfg(feature = "metrics")]
        self.gauge.decrement(1.0);
    }
}

/// Returns a path as the value of a label. Returns `None` if the current recorder has got
/// [`PATHS_MAX`] other paths.
pub fn path_label(path: &str) -> Option<&'static str> {
    // By the address of the recorder, so that elections before its installation use up nothing.
    static PATHS: Mutex<BTreeMap<usize, BTreeSet<&'static str>>> = Mutex::new(BTreeMap::new());

    #[cfg(feature = "metrics")]
    let recorder = metrics::with_recorder(|recorder| std::ptr::from_ref(recorder).addr());
    #[cfg(not(feature = "metrics"))]
    let recorder = 0;

    let mut by_recorder = PATHS.lock().unwrap_or_else(PoisonError::into_inner);
    let paths = by_recorder.entry(recorder).or_default();
    if paths.len() < PATHS_MAX && !paths.contains(path) {
        // Labels are static. `PATHS_MAX` limits the leak.
        paths.insert(Box::leak(path.into()));
    }
    paths.get(path).copied()
}

#[cfg(feature = "metrics")]
fn convert(labels: Labels<'_>) -> Vec<metrics::Label> {
    labels.iter().map(|(name, value)| metrics::Label::from_static_parts(name, value)).collect()
}
