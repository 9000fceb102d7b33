//! Real exporters for each supported version of the `metrics` crate, which each have their own
//! recorder.

use std::any::Any;
use std::collections::BTreeSet;
use std::ops::Range;

use znode::Client;
use znode_recipes::{LeaderLatch, Mutex};
use znode_testing::TestingServer;

use super::pass;

/// The number of paths that a recorder gets as labels.
const PATHS_MAX: usize = 100;

/// Records the metrics of this thread until it is dropped.
struct Exporter {
    render: Box<dyn Fn() -> String>,
    _recording: Box<dyn Any>,
}

// The recorders are leaked, because the client tells them apart by their addresses.
impl Exporter {
    fn for_0_24() -> Self {
        let builder = metrics_exporter_prometheus_0_18::PrometheusBuilder::new();
        let recorder = &*Box::leak(Box::new(builder.build_recorder()));
        Self {
            render: Box::new(|| recorder.handle().render()),
            _recording: Box::new(metrics_0_24::set_default_local_recorder(recorder)),
        }
    }

    fn for_0_25() -> Self {
        let builder = metrics_exporter_prometheus::PrometheusBuilder::new();
        let recorder = &*Box::leak(Box::new(builder.build_recorder()));
        Self {
            render: Box::new(|| recorder.handle().render()),
            _recording: Box::new(metrics::set_default_local_recorder(recorder)),
        }
    }

    /// Returns the lines for Prometheus. Their order is arbitrary.
    fn lines(&self) -> BTreeSet<String> {
        (self.render)().lines().map(str::to_owned).collect()
    }

    /// Returns the values of the label `path`.
    fn paths(&self) -> BTreeSet<String> {
        let path = |line: &String| {
            let (_, rest) = line.split_once("path=\"")?;
            Some(rest.split_once('"')?.0.to_owned())
        };
        self.lines().iter().filter_map(path).collect()
    }
}

/// Leads and leaves one election for each number.
async fn lead(client: &Client, parent: &str, numbers: Range<usize>) {
    for number in numbers {
        let latch = LeaderLatch::new(client, format!("{parent}/{number}"));
        drop(latch.lead().await.unwrap());
    }
}

#[tokio::test(start_paused = true)]
async fn exporters_for_both_versions_show_the_same_metrics() {
    let mut shown = Vec::new();
    for start in [Exporter::for_0_24, Exporter::for_0_25] {
        let exporter = start();
        let server = TestingServer::start().await.unwrap();
        let client = server.connect().await.unwrap();
        let _guard = Mutex::new(&client, "/lock").lock().await.unwrap();
        lead(&client, "/elections", 0..1).await;
        pass(1).await;
        assert!(exporter.lines().contains("znode_connected 1"), "{:#?}", exporter.lines());

        client.close().await.unwrap();
        pass(1).await;
        assert!(exporter.lines().contains("znode_connected 0"), "{:#?}", exporter.lines());
        shown.push(exporter.lines());
    }
    assert_eq!(shown[0], shown[1]);
}

/// Elections before the installation of an exporter use up none of its paths.
#[tokio::test(start_paused = true)]
async fn each_exporter_gets_its_own_limited_number_of_paths() {
    let server = TestingServer::start().await.unwrap();
    let client = server.connect().await.unwrap();
    lead(&client, "/before", 0..PATHS_MAX).await;

    for start in [Exporter::for_0_24, Exporter::for_0_25] {
        let exporter = start();
        lead(&client, "/elections", 0..PATHS_MAX + 5).await;
        let expected = (0..PATHS_MAX).map(|number| format!("/elections/{number}"));
        assert_eq!(exporter.paths(), expected.collect());
    }
}

#[tokio::test(start_paused = true)]
async fn second_exporter_does_not_lift_the_limit_of_the_first() {
    let server = TestingServer::start().await.unwrap();
    let client = server.connect().await.unwrap();

    let starts = [Exporter::for_0_24, Exporter::for_0_25];
    for (start_first, start_second) in [(starts[0], starts[1]), (starts[1], starts[0])] {
        let first = start_first();
        lead(&client, "/elections", 0..PATHS_MAX - 1).await;
        let second = start_second();
        lead(&client, "/later", 0..5).await;

        assert_eq!(first.paths().len(), PATHS_MAX);
        assert!(second.paths().contains("/later/0"));
    }
}
