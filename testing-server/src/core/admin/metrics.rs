//! Metrics, and their three output formats: four-letter words, JSON, and Prometheus text.

use std::fmt::{Display, Write as _};

use super::distribution::Distribution;
use super::json::{Json, Map};
use super::text::mean;

/// All metrics, in output order.
#[derive(Debug, Default)]
pub(crate) struct Metrics(Vec<Metric>);

#[derive(Debug)]
struct Metric {
    name: String,
    value: Value,
}

#[derive(Debug)]
enum Value {
    /// A text.
    Text(String),
    /// A number that can increase and decrease.
    Gauge(String),
    /// A number that can only increase.
    Counter(String),
    /// A summary of durations.
    Summary(Summary, Distribution),
}

/// The values that the summary of a metric contains.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Summary {
    /// Mean, minimum, maximum, count and sum; for Prometheus, also the median.
    Plain,
    /// The same values as in `Plain`, and more quantiles.
    Distribution,
}

impl Metrics {
    pub(crate) fn text(&mut self, name: &str, value: &str) {
        self.put(name, Value::Text(value.to_owned()));
    }

    pub(crate) fn gauge(&mut self, name: &str, value: impl Display) {
        self.put(name, Value::Gauge(value.to_string()));
    }

    pub(super) fn counter(&mut self, name: &str, value: impl Display) {
        self.put(name, Value::Counter(value.to_string()));
    }

    pub(super) fn summary(&mut self, name: &str, summary: Summary, durations: &Distribution) {
        self.put(name, Value::Summary(summary, durations.clone()));
    }

    fn put(&mut self, name: &str, value: Value) {
        self.0.push(Metric { name: name.to_owned(), value });
    }

    /// Returns the metrics in the format of `mntr`, one number per line.
    pub(super) fn words(&self) -> String {
        let mut text = String::new();
        for (name, value) in self.entries() {
            let value = match value {
                Json::Number(value) | Json::Text(value) => value,
                other => other.print(),
            };
            _ = writeln!(text, "zk_{name}\t{value}");
        }
        text
    }

    /// Returns the metrics as entries of the reply to the admin server's command `monitor`.
    pub(super) fn entries(&self) -> Map {
        let mut entries = Map::new();
        for Metric { name, value } in &self.0 {
            match value {
                Value::Text(text) => entries.push((name.clone(), Json::text(text))),
                Value::Gauge(number) | Value::Counter(number) => {
                    entries.push((name.clone(), Json::Number(number.clone())));
                }
                Value::Summary(summary, durations) => {
                    put_parts(name, *summary, durations, &mut entries);
                }
            }
        }
        entries
    }

    /// Returns the metrics in the format of Prometheus. The quantiles of a summary without
    /// recent measurements are NaN.
    pub(crate) fn prometheus(&self) -> String {
        let mut text = String::new();
        for Metric { name, value } in &self.0 {
            let kind = match value {
                Value::Text(_) => continue,
                Value::Gauge(_) => "gauge",
                Value::Counter(_) => "counter",
                Value::Summary(..) => "summary",
            };
            _ = writeln!(text, "# HELP {name} {name}\n# TYPE {name} {kind}");
            match value {
                Value::Summary(summary, durations) => {
                    put_samples(name, *summary, durations, &mut text);
                }
                Value::Text(number) | Value::Gauge(number) | Value::Counter(number) => {
                    _ = writeln!(text, "{name} {}", double(number));
                }
            }
        }
        text
    }
}

fn put_parts(name: &str, summary: Summary, durations: &Distribution, entries: &mut Map) {
    let latency = &durations.all;
    let mut put = |part: &str, value: String| {
        entries.push((format!("{part}_{name}"), Json::Number(value)));
    };
    put("avg", mean(latency.mean_ms()));
    put("min", latency.min_ms().to_string());
    put("max", latency.max_ms.to_string());
    put("cnt", latency.count().to_string());
    put("sum", latency.total_ms().to_string());
    if summary == Summary::Distribution {
        let whole = durations.whole();
        for (part, thousandths) in [("p50", 500), ("p95", 950), ("p99", 990), ("p999", 999)] {
            put(part, whole.interpolated(thousandths).to_string());
        }
    }
}

fn put_samples(name: &str, summary: Summary, durations: &Distribution, text: &mut String) {
    let quantiles: &[(&str, u64)] = match summary {
        Summary::Plain => &[("0.5", 500)],
        Summary::Distribution => &[("0.5", 500), ("0.9", 900), ("0.99", 990)],
    };
    let recent = durations.recent();
    for (quantile, thousandths) in quantiles {
        let value = recent.nearest(*thousandths);
        let value = value.map_or_else(|| "NaN".to_owned(), |ms| double(&ms.to_string()));
        _ = writeln!(text, "{name}{{quantile=\"{quantile}\",}} {value}");
    }
    let latency = &durations.all;
    _ = writeln!(text, "{name}_count {}", double(&latency.count().to_string()));
    _ = writeln!(text, "{name}_sum {}", double(&latency.total_ms().to_string()));
}

/// Formats a number as a Java `double`.
fn double(number: &str) -> String {
    if number.contains('.') { number.to_owned() } else { format!("{number}.0") }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn metrics_are_printed_in_three_formats() {
        let mut latency = Distribution::NONE;
        latency.note(1);
        latency.note(4);
        let mut metrics = Metrics::default();
        metrics.text("version", "3.9");
        metrics.gauge("avg", "0.5");
        metrics.counter("seen", 7);
        metrics.summary("fast", Summary::Plain, &Distribution::NONE);
        metrics.summary("slow", Summary::Distribution, &latency);
        let words = metrics.words();
        for line in ["zk_version\t3.9", "zk_avg\t0.5", "zk_seen\t7", "zk_avg_slow\t2.5"] {
            assert!(words.lines().any(|text| text == line), "{line}: {words}");
        }
        assert_eq!(words.lines().count(), 3 + 5 + 9);
        assert_eq!(metrics.entries().len(), 3 + 5 + 9);
        let text = metrics.prometheus();
        let samples: Vec<_> = text.lines().filter(|line| !line.starts_with('#')).collect();
        let expected = [
            "avg 0.5",
            "seen 7.0",
            "fast{quantile=\"0.5\",} NaN",
            "fast_count 0.0",
            "fast_sum 0.0",
            "slow{quantile=\"0.5\",} 1.0",
            "slow{quantile=\"0.9\",} 4.0",
            "slow{quantile=\"0.99\",} 4.0",
            "slow_count 2.0",
            "slow_sum 5.0",
        ];
        assert_eq!(samples, expected);
    }
}
