//! The results of one round with one server.

use std::collections::BTreeMap;
use std::time::Duration;

use znode_benchmarks::Figure;

use crate::measure::{Cost, Counted};

/// The figures of a round. A round may not have all of them.
#[derive(Debug, Clone, Default)]
pub(crate) struct Figures {
    values: BTreeMap<Figure, f64>,
}

impl Figures {
    /// Returns the figures for these operations, the time that was measured, and their cost.
    #[expect(clippy::cast_precision_loss, reason = "figures for people")]
    pub(crate) fn new(measured: Duration, cost: Cost, counted: &Counted) -> Self {
        let Counted { done, latencies } = counted;
        let operations = *done as f64;
        let us = |quantile: f64| latencies.value_at_quantile(quantile) as f64 / 1e3;
        Self::default()
            .with(Figure::PerSecond, operations / measured.as_secs_f64())
            .with(Figure::Mean, latencies.mean() / 1e3)
            .with(Figure::Median, us(0.5))
            .with(Figure::Percentile90, us(0.9))
            .with(Figure::Percentile99, us(0.99))
            .with(Figure::Percentile999, us(0.999))
            .with(Figure::Max, latencies.max() as f64 / 1e3)
            .with(Figure::Cpu, cost.own_cpu * 1e6 / operations)
            .with(Figure::ServerCpu, cost.servers_cpu * 1e6 / operations)
    }

    /// Adds a figure, unless it is not a number because Linux does not report it.
    pub(crate) fn with(mut self, figure: Figure, value: f64) -> Self {
        if value.is_finite() {
            self.values.insert(figure, value);
        }
        self
    }

    /// Returns a figure, if this round has it.
    pub(crate) fn of(&self, figure: Figure) -> Option<f64> {
        self.values.get(&figure).copied()
    }
}
