//! Replaces all instances of a service, and counts the bytes of the providers that follow it.

use std::path::Path;
use std::sync::atomic::Ordering;
use std::time::Duration;

use futures::future::try_join_all;
use tokio::time::sleep;
use znode::{Client, Parents};
use znode_benchmarks::Error;
use znode_recipes::{Discovery, ServiceInstance};

use crate::plan::{Row, Workload};
use crate::programs::Driver;
use crate::proxy;
use crate::run::Sample;
use crate::servers::Server;

/// The time from one replacement to the next.
const PAUSE: Duration = Duration::from_millis(5);

/// Runs one deploy, which all programs follow at the same time.
pub(crate) async fn round(parent: &Path, apache: &Server) -> Result<Vec<Sample>, Error> {
    let workload = Workload::DeployReceived;
    let count = workload.request().1;
    let path = apache.new_node(&[]).await?;
    let client = Client::connect(&apache.address.to_string()).await?;
    client.ensure_path(&format!("{path}/api"), Parents::Persistent).await?;
    let services = Discovery::new(&client, &path);

    // An id is as long as a UUID, which is Curator's default.
    let register = |age: &str, nth: u32| {
        let instance = ServiceInstance::new("api", format!("{age}-{nth:032}"));
        services.register(instance.with_address("10.0.0.1").with_port(8080))
    };
    let old = try_join_all((0..count).map(|nth| register("old", nth))).await?;

    let mut providers = Vec::new();
    for program in workload.programs() {
        let (address, traffic) = proxy::start(apache.address, Duration::ZERO)?;
        let mut driver = Driver::start(program, parent)?;
        driver.run(workload, &address.to_string(), &path, 0.0).await?;
        providers.push((program, driver, traffic));
    }

    // Only the bytes of the deploy count, not those of the start.
    for (_, _, traffic) in &providers {
        traffic.received.store(0, Ordering::Relaxed);
        traffic.sent.store(0, Ordering::Relaxed);
    }

    let replacements = old.into_iter().zip(0..).map(async |(instance, nth)| {
        sleep(nth * PAUSE).await;
        instance.unregister().await?;
        register("new", nth).await
    });
    let _new_instances = try_join_all(replacements).await?;

    let mut samples = Vec::new();
    for (program, mut driver, traffic) in providers {
        // The caller limits the time.
        while driver.report(&path).await? < 100.0 {
            sleep(PAUSE).await;
        }
        for (workload, bytes) in
            [(workload, traffic.received), (Workload::DeploySent, traffic.sent)]
        {
            samples.push((Row::direct(workload), program, bytes.load(Ordering::Relaxed) as f64));
        }
    }

    client.close().await?;
    Ok(samples)
}
