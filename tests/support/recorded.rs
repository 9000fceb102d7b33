//! Records the metrics of a thread.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::{Arc, Mutex};

use metrics::{
    Counter, CounterFn, Gauge, GaugeFn, Histogram, HistogramFn, Key, KeyName, LocalRecorderGuard,
    Metadata, Recorder, SharedString, Unit,
};

/// The values of all series, by names such as `znode_lock_waiters{kind=mutex}`. A histogram has the
/// two series `…_count` and `…_sum`.
#[derive(Debug, Default)]
pub struct Recorded {
    values: Values,
    described: Mutex<BTreeSet<String>>,
}

type Values = Arc<Mutex<BTreeMap<String, f64>>>;

struct Series(Values, String);

impl Recorded {
    /// Records the metrics of this thread until the guard is dropped.
    pub fn start() -> (&'static Self, LocalRecorderGuard<'static>) {
        // Leaked, because the client tells recorders apart by their addresses.
        let recorded: &Self = Box::leak(Box::default());
        (recorded, metrics::set_default_local_recorder(recorded))
    }

    /// Returns the rounded value of a series, which must exist.
    #[track_caller]
    #[expect(clippy::cast_possible_truncation, reason = "the values are small")]
    pub fn value(&self, series: &str) -> i64 {
        let value = self.values.lock().unwrap().get(series).copied();
        let Some(value) = value else { panic!("no series {series} in {:#?}", self.names("")) };
        value.round() as i64
    }

    /// Returns the series whose names begin with `prefix`.
    pub fn names(&self, prefix: &str) -> Vec<String> {
        self.values.lock().unwrap().keys().filter(|it| it.starts_with(prefix)).cloned().collect()
    }

    /// Returns the sum of the series whose names begin with `prefix`.
    pub fn sum(&self, prefix: &str) -> i64 {
        self.names(prefix).iter().map(|series| self.value(series)).sum()
    }

    /// Returns the metrics that have a help text.
    pub fn described(&self) -> BTreeSet<String> {
        self.described.lock().unwrap().clone()
    }

    fn describe(&self, name: &KeyName, help: &str) {
        assert!(!help.is_empty());
        self.described.lock().unwrap().insert(name.as_str().to_owned());
    }

    fn series(&self, key: &Key, suffix: &str) -> Series {
        let labels: Vec<_> =
            key.labels().map(|it| format!("{}={}", it.key(), it.value())).collect();
        let labels =
            if labels.is_empty() { String::new() } else { format!("{{{}}}", labels.join(",")) };
        let series = Series(Arc::clone(&self.values), format!("{}{suffix}{labels}", key.name()));
        series.add(0.0);
        series
    }
}

impl Recorder for Recorded {
    fn describe_counter(&self, name: KeyName, _: Option<Unit>, help: SharedString) {
        self.describe(&name, &help);
    }

    fn describe_gauge(&self, name: KeyName, _: Option<Unit>, help: SharedString) {
        self.describe(&name, &help);
    }

    fn describe_histogram(&self, name: KeyName, _: Option<Unit>, help: SharedString) {
        self.describe(&name, &help);
    }

    fn register_counter(&self, key: &Key, _: &Metadata<'_>) -> Counter {
        Counter::from_arc(Arc::new(self.series(key, "")))
    }

    fn register_gauge(&self, key: &Key, _: &Metadata<'_>) -> Gauge {
        Gauge::from_arc(Arc::new(self.series(key, "")))
    }

    fn register_histogram(&self, key: &Key, _: &Metadata<'_>) -> Histogram {
        let (count, sum) = (self.series(key, "_count"), self.series(key, "_sum"));
        Histogram::from_arc(Arc::new(Samples { count, sum }))
    }
}

impl Series {
    fn add(&self, change: f64) {
        *self.0.lock().unwrap().entry(self.1.clone()).or_default() += change;
    }
}

impl CounterFn for Series {
    fn increment(&self, count: u64) {
        self.add(u32::try_from(count).unwrap().into());
    }

    fn absolute(&self, _: u64) {
        panic!("{} is a sum over all clients, and none may set it", self.1);
    }
}

impl GaugeFn for Series {
    fn increment(&self, change: f64) {
        self.add(change);
    }

    fn decrement(&self, change: f64) {
        self.add(-change);
    }

    fn set(&self, value: f64) {
        // All instances of a job report the same values.
        let is_sum = !self.1.starts_with("znode_job_");
        assert!(!is_sum, "{} is a sum over all clients, and none may set it", self.1);
        self.0.lock().unwrap().insert(self.1.clone(), value);
    }
}

struct Samples {
    count: Series,
    sum: Series,
}

impl HistogramFn for Samples {
    fn record(&self, value: f64) {
        self.count.add(1.0);
        self.sum.add(value);
    }
}
