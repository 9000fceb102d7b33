//! A metric of the client or the recipes. With the `metrics` feature, its values go to the recorder
//! of the `metrics` crate. Without it, all methods do nothing, so their callers need no feature.
//!
//! Each incompatible version of that crate has its own recorder, and an exporter installs only one
//! of them. So each value goes to all supported versions.
#![cfg_attr(not(feature = "metrics"), allow(unused, reason = "only a recorder reads the values"))]

use std::collections::{BTreeMap, BTreeSet};
use std::panic::AssertUnwindSafe;
use std::time::Duration;

use crate::types::mutex::Mutex;

/// Evaluates an expression for each supported version of the `metrics` crate, which it knows by the
/// given name. Returns a tuple of the results.
#[cfg(feature = "metrics")]
macro_rules! each_version {
    ($facade:ident => $expression:expr) => {
        (
            {
                use metrics_0_24 as $facade;
                $expression
            },
            {
                use metrics as $facade;
                $expression
            },
        )
    };
}

/// Converts [`Labels`] to the labels of one version of the `metrics` crate.
#[cfg(feature = "metrics")]
macro_rules! convert {
    ($facade:ident, $labels:expr) => {
        $labels
            .iter()
            .map(|(name, value)| $facade::Label::from_static_parts(name, value))
            .collect::<Vec<_>>()
    };
}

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
    gauges: AssertUnwindSafe<(metrics_0_24::Gauge, metrics::Gauge)>,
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
        each_version!(facade => match self.kind {
            Kind::Counter => facade::describe_counter!(self.name, self.help),
            Kind::Gauge => facade::describe_gauge!(self.name, self.help),
            Kind::Histogram => facade::describe_histogram!(self.name, self.help),
        });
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
                let _ = each_version!(facade => {
                    facade::histogram!(self.name, convert!(facade, labels))
                });
            }
        }
    }

    /// Adds to a counter.
    #[inline]
    pub fn add(&self, labels: Labels<'_>, count: u64) {
        #[cfg(feature = "metrics")]
        each_version!(facade => {
            facade::counter!(self.name, convert!(facade, labels)).increment(count);
        });
    }

    /// Raises a gauge, or lowers it if `change` is negative.
    #[inline]
    pub fn shift(&self, labels: Labels<'_>, change: f64) {
        #[cfg(feature = "metrics")]
        each_version!(facade => {
            let gauge = facade::gauge!(self.name, convert!(facade, labels));
            if change < 0.0 {
                gauge.decrement(-change);
            } else {
                gauge.increment(change);
            }
        });
    }

    /// Sets a gauge.
    #[inline]
    pub fn set(&self, labels: Labels<'_>, value: f64) {
        #[cfg(feature = "metrics")]
        each_version!(facade => {
            facade::gauge!(self.name, convert!(facade, labels)).set(value);
        });
    }

    /// Adds 1 to a gauge, until the result is dropped.
    #[inline]
    pub fn count_one(&self, labels: Labels<'_>) -> Counted {
        Counted {
            #[cfg(feature = "metrics")]
            gauges: AssertUnwindSafe(each_version!(facade => {
                let gauge = facade::gauge!(self.name, convert!(facade, labels));
                gauge.increment(1.0);
                gauge
            })),
        }
    }

    /// Adds a duration to a histogram.
    #[inline]
    pub fn record(&self, labels: Labels<'_>, duration: Duration) {
        #[cfg(feature = "metrics")]
        each_version!(facade => {
            facade::histogram!(self.name, convert!(facade, labels)).record(duration);
        });
    }
}

impl Drop for Counted {
    #[inline]
    fn drop(&mut self) {
        #[cfg(feature = "metrics")]
        {
            let (older, newer) = &*self.gauges;
            older.decrement(1.0);
            newer.decrement(1.0);
        }
    }
}

/// Returns a path as the value of a label. Returns `None` if a current recorder has got
/// [`PATHS_MAX`] other paths.
pub fn path_label(path: &str) -> Option<&'static str> {
    // By the address of the recorder, so that elections before its installation use up nothing.
    static PATHS: Mutex<BTreeMap<usize, BTreeSet<&'static str>>> = Mutex::new(BTreeMap::new());

    let recorders = current_recorders();
    let mut by_recorder = PATHS.lock();

    let mut known = None;
    for recorder in &recorders {
        let paths = by_recorder.entry(*recorder).or_default();
        match paths.get(path) {
            Some(label) => known = Some(*label),
            None if paths.len() >= PATHS_MAX => return None,
            None => {}
        }
    }

    // Labels are static. `PATHS_MAX` limits the leak.
    let label = known.unwrap_or_else(|| Box::leak(path.into()));
    for recorder in recorders {
        by_recorder.entry(recorder).or_default().insert(label);
    }
    Some(label)
}

/// Returns the addresses of the recorders whose paths are limited on this thread.
#[cfg(feature = "metrics")]
fn current_recorders() -> Vec<usize> {
    let (older, newer) = each_version!(facade => facade::with_recorder(|recorder| {
        (std::ptr::from_ref(recorder).addr(), size_of_val(recorder))
    }));

    // A version without an exporter has a recorder of size 0, which discards all values. The paths
    // that it has got must not count against the exporter of the other version.
    match (older, newer) {
        ((_, 0), (installed, 1..)) | ((installed, 1..), (_, 0)) => vec![installed],
        ((older, _), (newer, _)) => vec![older, newer],
    }
}

/// Without the feature, all paths share one limit.
#[cfg(not(feature = "metrics"))]
fn current_recorders() -> Vec<usize> {
    vec![0]
}
