//! The figures of a benchmark. `bench` prints them, and `compare` reads them.

/// A kind of figure. It determines the name in JSON and the heading.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub enum Figure {
    /// Operations in a second.
    PerSecond,
    /// The mean time of an operation.
    Mean,
    /// The median time of an operation.
    Median,
    /// The time that 90 % of the operations do not exceed.
    Percentile90,
    /// The time that 99 % of the operations do not exceed.
    Percentile99,
    /// The time that 99.9 % of the operations do not exceed.
    Percentile999,
    /// The time of the slowest operation.
    Max,
    /// The processor time of the load generator for each operation. This includes an embedded
    /// server.
    Cpu,
    /// The processor time of the servers for each operation, if their processes were named.
    ServerCpu,
    /// By how much the resident memory of the load generator has grown.
    Memory,
    /// The peak memory of the program.
    PeakMemory,
    /// The number of the program's threads.
    Threads,
    /// The number of allocations for each operation.
    Allocations,
}

impl Figure {
    /// All figures, in the order in which they are printed.
    pub const ALL: [Self; 13] = [
        Self::PerSecond,
        Self::Mean,
        Self::Median,
        Self::Percentile90,
        Self::Percentile99,
        Self::Percentile999,
        Self::Max,
        Self::Cpu,
        Self::ServerCpu,
        Self::Memory,
        Self::PeakMemory,
        Self::Threads,
        Self::Allocations,
    ];

    /// Returns the name in JSON.
    pub fn key(self) -> &'static str {
        self.about().0
    }

    /// Returns the heading with the unit.
    pub fn unit(self) -> &'static str {
        self.about().1
    }

    /// Returns the number of significant digits after the decimal point.
    pub fn digits(self) -> usize {
        self.about().2
    }

    fn about(self) -> (&'static str, &'static str, usize) {
        match self {
            Self::PerSecond => ("operations_per_second", "/s", 0),
            Self::Mean => ("mean_us", "mean µs", 1),
            Self::Median => ("p50_us", "p50 µs", 1),
            Self::Percentile90 => ("p90_us", "p90 µs", 1),
            Self::Percentile99 => ("p99_us", "p99 µs", 1),
            Self::Percentile999 => ("p999_us", "p99.9 µs", 1),
            Self::Max => ("max_us", "max µs", 1),
            Self::Cpu => ("cpu_us_per_operation", "CPU µs each", 2),
            Self::ServerCpu => ("server_cpu_us_per_operation", "server's CPU µs each", 2),
            Self::Memory => ("resident_mib", "MiB growth", 1),
            Self::PeakMemory => ("peak_mib", "peak MiB", 1),
            Self::Threads => ("threads", "threads", 0),
            Self::Allocations => ("allocations_per_operation", "allocations each", 2),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn measured_values_have_different_json_keys() {
        for (at, figure) in Figure::ALL.iter().enumerate() {
            assert_eq!(Figure::ALL.iter().position(|other| other.key() == figure.key()), Some(at));
        }
    }
}
