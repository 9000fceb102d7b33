//! The log and the metrics of a replica.

use std::time::Duration;

use metrics_exporter_prometheus::{PrometheusBuilder, PrometheusHandle};
use tower::BoxError;

/// The upper limits of the histograms' buckets, in seconds.
const BUCKETS: [f64; 9] = [0.001, 0.005, 0.025, 0.1, 0.5, 2.5, 10.0, 60.0, 300.0];

/// How often the recorder sorts new values into its buckets. Until then, they take up memory.
const UPKEEP_PERIOD: Duration = Duration::from_secs(5);

/// Prints the log at `INFO` and above, and records the metrics. Call this before the first client
/// starts, so that its series begin at 0.
pub(crate) fn install() -> Result<PrometheusHandle, BoxError> {
    tracing_subscriber::fmt().with_writer(std::io::stderr).init();
    let metrics = PrometheusBuilder::new().set_buckets(&BUCKETS)?.install_recorder()?;
    let recorder = metrics.clone();
    tokio::spawn(async move {
        loop {
            tokio::time::sleep(UPKEEP_PERIOD).await;
            recorder.run_upkeep();
        }
    });
    Ok(metrics)
}
