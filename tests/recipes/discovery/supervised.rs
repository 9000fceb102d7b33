//! Services that register again in the next session of their supervisor, and providers that return
//! the known instances without a session. These tests need the feature `discovery`.

use std::sync::Arc;
use std::time::Duration;

use futures::StreamExt;
use tokio::time::sleep;
use znode::{Acl, ConnectOptions, CreateMode, ErrorKind, Perms, Supervisor, Version};
use znode_recipes::{
    Discovery, InstanceChanges, NodeState, NodeStates, Provider, ServiceInstance, ServiceType,
    Strategy,
};
use znode_testing::TestingServer;

use crate::fixture::{Fixture, Wire, disconnect, expire, is_pending, short, soon, supervise};

const BASE: &str = "/services";

fn instance(id: &str) -> ServiceInstance {
    ServiceInstance::new("billing", id).with_address("10.0.0.7").with_port(8080)
}

fn ports(instances: &[Arc<ServiceInstance>]) -> Vec<(&str, Option<u16>)> {
    instances.iter().map(|it| (it.id.as_str(), it.port)).collect()
}

/// Waits until exactly these instances offer the service.
async fn instances_are(changes: &mut InstanceChanges, wanted: &[(&str, Option<u16>)]) {
    while ports(&soon(changes.next()).await.expect("the stream has not ended").unwrap()) != wanted {
    }
}

/// Waits until the provider follows these instances.
async fn follows(provider: &Provider, wanted: &[(&str, Option<u16>)]) {
    soon(async {
        while !provider.is_current() || ports(&provider.instances().await.unwrap()) != wanted {
            tokio::task::yield_now().await;
        }
    })
    .await;
}

async fn is_interrupted(states: &mut NodeStates) {
    while !matches!(soon(states.next()).await.unwrap(), NodeState::Interrupted { .. }) {}
}

#[tokio::test]
async fn instance_registers_again_when_its_session_has_expired() {
    let fixture = Fixture::ignoring_stalls().await;
    let (supervisor, wire) = supervise(&fixture, short()).await;
    let other = fixture.connect().await;
    let mut seen = Discovery::new(&other, BASE).changes("billing").unwrap();
    let discovery = Discovery::supervised(&supervisor, BASE);
    for service_type in [ServiceType::Dynamic, ServiceType::Static] {
        let here = instance("a").with_service_type(service_type);
        let mut registration = soon(discovery.register(here.clone())).await.unwrap();
        instances_are(&mut seen, &[("a", Some(8080))]).await;
        let mut states = registration.states();
        expire(&supervisor.client(), &wire).await;
        is_interrupted(&mut states).await;
        // If an instance is updated without a session, the next registration contains the update.
        let mut updating = Box::pin(registration.update(here.with_port(8081)));
        assert!(is_pending(&mut updating));
        if service_type == ServiceType::Dynamic {
            instances_are(&mut seen, &[]).await;
        }
        wire.admit();
        soon(updating).await.unwrap();
        instances_are(&mut seen, &[("a", Some(8081))]).await;
        soon(registration.unregister()).await.unwrap();
        instances_are(&mut seen, &[]).await;
    }
}

#[tokio::test]
async fn provider_returns_the_known_instances_while_it_has_no_session() {
    let fixture = Fixture::ignoring_stalls().await;
    let (supervisor, wire) = supervise(&fixture, short()).await;
    let other = fixture.connect().await;
    let theirs = Discovery::new(&other, BASE);
    let _first = soon(theirs.register(instance("a"))).await.unwrap();
    let discovery = Discovery::supervised(&supervisor, BASE);
    let provider = discovery.provider("billing", Strategy::round_robin()).unwrap();
    let mut changes = discovery.changes("billing").unwrap();
    assert!(!provider.is_current(), "nothing was read yet");
    follows(&provider, &[("a", Some(8080))]).await;
    instances_are(&mut changes, &[("a", Some(8080))]).await;
    expire(&supervisor.client(), &wire).await;
    let _second = soon(theirs.register(instance("b"))).await.unwrap();
    for _ in 0..3 {
        assert!(!provider.is_current());
        assert_eq!(soon(provider.instance()).await.unwrap().unwrap().id, "a");
        assert_eq!(soon(provider.instances()).await.unwrap().len(), 1);
        tokio::task::yield_now().await;
    }
    wire.admit();
    follows(&provider, &[("a", Some(8080)), ("b", Some(8080))]).await;
    instances_are(&mut changes, &[("a", Some(8080)), ("b", Some(8080))]).await;
    soon(supervisor.close()).await.unwrap();
    assert_eq!(soon(provider.instances()).await.unwrap().len(), 2);
    assert!(!provider.is_current());
    let late = discovery.provider("billing", Strategy::round_robin()).unwrap();
    assert!(soon(late.instances()).await.is_err());
}

/// The provider has its next session before the instances have registered again. This test needs a
/// paused clock, so it runs on our server only.
#[tokio::test(start_paused = true)]
async fn provider_gives_instances_time_to_register_again_after_an_outage() {
    const SECOND: Duration = Duration::from_secs(1);

    let server = TestingServer::start().await.unwrap();
    let theirs = Discovery::new(&server.connect().await.unwrap(), BASE);
    let wire = Wire::over(server.connector());
    let options = short().connector(wire.clone());
    let supervisor = Supervisor::connect(options, &server.connect_string()).await.unwrap();
    let discovery = Discovery::supervised(&supervisor, BASE);
    let provider = discovery.provider("billing", Strategy::round_robin()).unwrap();
    for id in ["a", "b"] {
        let registration = theirs.register(instance(id)).await.unwrap();
        sleep(6 * SECOND).await; // virtual: the clock is paused
        assert!(provider.is_current());
        assert_eq!(ports(&provider.instances().await.unwrap()), [(id, Some(8080))]);
        let generation = supervisor.generation();
        expire(&supervisor.client(), &wire).await;
        registration.unregister().await.unwrap();
        wire.admit();
        supervisor.next_session(generation).await.unwrap();
        sleep(5 * SECOND).await; // virtual: the clock is paused
        assert!(!provider.is_current());
        assert_eq!(provider.instance().await.unwrap().unwrap().id, id);
    }
    // The outage continues: the new session ends, too, before the instances have registered again.
    let generation = supervisor.generation();
    expire(&supervisor.client(), &wire).await;
    sleep(20 * SECOND).await; // virtual: the clock is paused
    assert_eq!(provider.instance().await.unwrap().unwrap().id, "b");
    wire.admit();
    supervisor.next_session(generation).await.unwrap();
    sleep(11 * SECOND).await; // virtual: the clock is paused
    assert!(provider.is_current());
    assert!(provider.instance().await.unwrap().is_none());
}

/// Instance `a` is missing when the new session begins, and the old node of `b` is deleted after
/// that. `c` stays, and `d` never returns.
#[tokio::test(start_paused = true)]
async fn lists_keep_the_instances_that_register_again_after_an_outage() {
    const SECOND: Duration = Duration::from_secs(1);

    let server = TestingServer::start().await.unwrap();
    let theirs = Discovery::new(&server.connect().await.unwrap(), BASE);
    let register = async |id| theirs.register(instance(id)).await.unwrap();
    let (a, b, _c, d) = tokio::join!(register("a"), register("b"), register("c"), register("d"));
    let wire = Wire::over(server.connector());
    let options = short().connector(wire.clone());
    let supervisor = Supervisor::connect(options, &server.connect_string()).await.unwrap();
    let discovery = Discovery::supervised(&supervisor, BASE);
    let provider = discovery.provider("billing", Strategy::round_robin()).unwrap();
    let mut changes = discovery.changes("billing").unwrap();
    let mut all_have = async |count: usize| {
        while let Ok(list) = tokio::time::timeout(SECOND, changes.next()).await {
            assert_eq!(list.unwrap().unwrap().len(), count);
        }
        assert_eq!(provider.instances().await.unwrap().len(), count);
    };
    all_have(4).await;
    expire(&supervisor.client(), &wire).await;
    tokio::try_join!(a.unregister(), d.unregister()).unwrap();
    wire.admit();
    supervisor.next_session(0).await.unwrap();
    all_have(4).await;
    b.unregister().await.unwrap();
    all_have(4).await;
    let _again = tokio::join!(register("a"), register("b"));
    all_have(4).await;
    assert!(!provider.is_current());
    sleep(10 * SECOND).await; // virtual: the clock is paused
    all_have(3).await;
    assert!(provider.is_current());
}

#[tokio::test]
async fn provider_returns_instances_when_the_service_becomes_readable() {
    let fixture = Fixture::start().await;
    let (supervisor, _wire) = supervise(&fixture, ConnectOptions::new()).await;
    let other = fixture.connect().await;
    let sealed = [Acl::new(Perms::ADMIN, "world", "anyone").unwrap()];
    soon(other.create(BASE, "", CreateMode::Persistent)).await.unwrap();
    let service = "/services/billing";
    soon(other.create_with_acl(service, "", CreateMode::Persistent, &sealed)).await.unwrap();
    let discovery = Discovery::supervised(&supervisor, BASE);
    let provider = discovery.provider("billing", Strategy::round_robin()).unwrap();
    let errors = [
        soon(provider.instance()).await.unwrap_err(),
        soon(discovery.register(instance("a"))).await.unwrap_err(),
    ];
    for error in errors {
        assert_eq!(error.client_error().map(znode::Error::kind), Some(ErrorKind::NoAuth));
    }
    soon(other.set_acl(service, &[Acl::open()], Version::ANY)).await.unwrap();
    let _registration = soon(discovery.register(instance("a"))).await.unwrap();
    soon(async {
        while provider.instances().await.is_err() {
            tokio::task::yield_now().await;
        }
    })
    .await;
    follows(&provider, &[("a", Some(8080))]).await;
}

/// The session of the provider survives an outage that ends the session of the instance.
#[tokio::test(start_paused = true)]
async fn provider_keeps_missing_instances_only_after_a_long_disconnection() {
    let server = TestingServer::start().await.unwrap();
    let theirs = Discovery::new(&server.connect().await.unwrap(), BASE);
    let wire = Wire::over(server.connector());
    let options = ConnectOptions::new().connector(wire.clone());
    let client = options.connect(&server.connect_string()).await.unwrap();
    let provider = Discovery::new(&client, BASE).provider("billing", Strategy::random()).unwrap();
    let pause = |seconds| sleep(Duration::from_secs(seconds)); // virtual: the clock is paused
    for (down, kept) in [(0, 0), (3, 1)] {
        let registration = theirs.register(instance("a")).await.unwrap();
        pause(1).await;
        disconnect(&client, &wire).await;
        registration.unregister().await.unwrap();
        pause(down).await;
        wire.admit();
        pause(5).await;
        assert_eq!(provider.instances().await.unwrap().len(), kept);
        pause(10).await;
        assert!(provider.is_current() && provider.instances().await.unwrap().is_empty());
    }
}
