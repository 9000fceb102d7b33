//! Names of services whose instances change:
//! `cargo run --example ddns`.
//!
//! Instances register their address, and report their health. A dispatcher looks up an instance for
//! each request, and skips an instance for a while after an error. A monitor prints all changes,
//! and a controller disables an instance. Runs on an embedded server, or on the ensemble at
//! `ZNODE_CONNECT=host:port[,…][/chroot]`.

use std::collections::BTreeMap;
use std::time::Duration;

use serde_json::json;
use tokio::io::{AsyncReadExt, AsyncWriteExt};
use tokio::net::{TcpListener, TcpStream};
use tokio::task::JoinHandle;
use znode::{Client, Version};
use znode_examples::{Cable, Ensemble, Error, Timeline};
use znode_recipes::{Discovery, Provider, Registration, ServiceInstance, Strategy};

const SERVICE: &str = "greeter";
const REQUESTS: usize = 12;

#[tokio::main]
async fn main() -> Result<(), Error> {
    let ensemble = Ensemble::from_env().await?;
    let timeline = Timeline::start();
    timeline.say("main", ensemble.describe());
    let home = ensemble.home("ddns").await?;
    let client = ensemble.connect_at(&home, &Cable::default()).await?;
    let discovery = Discovery::new(&client, "/services");
    let monitor = tokio::spawn(watch(discovery.clone(), timeline));

    let mut instances = Vec::new();
    for id in ["a", "b", "c"] {
        let client = ensemble.connect_at(&home, &Cable::default()).await?;
        instances.push(Instance::start(&client, id).await?);
    }
    // After one error, an instance is skipped for half a minute.
    let provider = discovery.provider(SERVICE, Strategy::round_robin())?;
    let provider = provider.with_down_instance_policy(1, Duration::from_secs(30))?;
    while provider.instances().await?.len() < instances.len() {
        tokio::task::yield_now().await;
    }
    let first = dispatch(&provider, timeline).await?;
    // The instance stops listening, but is still registered, so the dispatcher gets an error.
    instances[1].listening.abort();
    timeline.say("b", "stops listening, but stays registered");
    let second = dispatch(&provider, timeline).await?;
    // An instance is not used while its node says that it is disabled.
    let mut disabled = lookup(&discovery, "c").await?;
    disabled.enabled = false;
    client.set_data("/services/greeter/c", serde_json::to_vec(&disabled)?, Version::ANY).await?;
    timeline.say("controller", "disables c");
    for instance in &mut instances {
        instance.report(&discovery, "healthy").await?;
    }
    while provider.instances().await?.iter().all(|it| it.enabled) {
        tokio::task::yield_now().await;
    }
    let third = dispatch(&provider, timeline).await?;
    for instance in instances {
        instance.registration.unregister().await?;
    }
    let seen = monitor.await??;
    if [&first, &second, &third].map(BTreeMap::len) != [3, 2, 1] || !third.contains_key("a") {
        return Err("an instance was used that had failed or was disabled".into());
    }
    timeline.say("main", format!("{} requests answered; {seen} changes seen", 3 * REQUESTS));
    Ok(())
}

/// An instance of the service.
struct Instance {
    registration: Registration,
    listening: JoinHandle<std::io::Result<()>>,
}

impl Instance {
    async fn start(client: &Client, id: &'static str) -> Result<Self, Error> {
        let listener = TcpListener::bind("127.0.0.1:0").await?;
        let port = listener.local_addr()?.port();
        let instance = ServiceInstance::new(SERVICE, id).with_port(port);
        let instance = instance.with_payload(&json!({ "health": "starting" }))?;
        let listening = tokio::spawn(async move {
            loop {
                listener.accept().await?.0.write_all(id.as_bytes()).await?;
            }
        });
        let registration = Discovery::new(client, "/services").register(instance).await?;
        Ok(Self { registration, listening })
    }

    /// Reports the health, and keeps the other fields, which the controller possibly has changed.
    async fn report(&mut self, discovery: &Discovery, health: &str) -> Result<(), Error> {
        let now = lookup(discovery, &self.registration.instance().id).await?;
        Ok(self.registration.update(now.with_payload(&json!({ "health": health }))?).await?)
    }
}

async fn lookup(discovery: &Discovery, id: &str) -> Result<ServiceInstance, Error> {
    Ok(discovery.instance(SERVICE, id).await?.ok_or("the instance is not registered")?)
}

/// Sends each request to the next instance. After an error, that instance is skipped for a while.
/// Returns how many requests each instance has answered.
async fn dispatch(provider: &Provider, timeline: Timeline) -> Result<BTreeMap<String, u32>, Error> {
    let mut answered = BTreeMap::new();
    for _ in 0..REQUESTS {
        loop {
            let instance = provider.instance().await?.ok_or("the service has no instance")?;
            match ask(instance.port.ok_or("the instance has no port")?).await {
                Ok(by) => break *answered.entry(by).or_default() += 1,
                Err(error) => {
                    timeline.say("dispatcher", format!("skips {}: {error}", instance.id));
                    provider.note_error(&instance);
                }
            }
        }
    }
    timeline.say("dispatcher", format!("answers by instance: {answered:?}"));
    Ok(answered)
}

async fn ask(port: u16) -> std::io::Result<String> {
    let mut answer = String::new();
    TcpStream::connect(("127.0.0.1", port)).await?.read_to_string(&mut answer).await?;
    Ok(answer)
}

/// Prints all changes until no instance is left. Returns the number of changes.
async fn watch(discovery: Discovery, timeline: Timeline) -> Result<usize, Error> {
    let mut changes = discovery.changes(SERVICE)?;
    let mut had_instances = false;
    let mut count = 0;

    while let Some(instances) = changes.recv().await.transpose()? {
        let reports = instances.iter().map(|it| {
            let health = it.payload["health"].as_str().unwrap_or("without a report");
            format!("{} {health}{}", it.id, if it.enabled { "" } else { ", disabled" })
        });
        timeline.say("monitor", format!("[{}]", reports.collect::<Vec<_>>().join("; ")));

        count += 1;
        // The service is also empty before its first instance has registered.
        had_instances |= !instances.is_empty();
        if had_instances && instances.is_empty() {
            break;
        }
    }
    Ok(count)
}
