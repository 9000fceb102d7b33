//! How processes use the recipes that maintain a node. Each function for a recipe uses it once, and
//! returns `None` if a call has failed or was cancelled.

use tokio::time::sleep;
use znode_recipes::{
    Discovery, Group, Layout, NodeState, NodeStates, PersistentNode, RecipeError, ServiceInstance,
    ServiceType, TtlNode,
};
use znode_testing::__private::late_transactions;

use super::POLL;
use super::exemptions::Exemption;
use super::handles::new_handle;
use super::process::Process;
use super::views::text;
use crate::SECOND;

/// The data of a node after the process has changed it.
const CHANGED: &str = "changed";

pub(super) async fn group(process: &Process) -> Option<()> {
    let group = new_handle!(process, Group("/group"));
    let group = group.with_layout(process.layout());
    let member = process.call(group.join(&new_id(process), "")).await?.ok()?;

    let has_payload = process.layout() != Layout::Kazoo;
    let is_changed = has_payload && maybe_change(process, member.set(CHANGED)).await;
    let path = keep_registered(process, member.path(), is_changed, || member.states()).await;
    remove(process, &path, member.leave()).await
}

pub(super) async fn persistent_node(process: &Process) -> Option<()> {
    let subpath = format!("/nodes/{}", new_id(process));
    let node = if process.once_in(2) {
        new_handle!(process, PersistentNode::ephemeral | supervised(&subpath, ""))
    } else {
        new_handle!(process, PersistentNode::persistent | supervised_persistent(&subpath, ""))
    };
    let node = node.unwrap();
    process.call(node.until_created()).await;

    let is_changed = maybe_change(process, node.set(CHANGED)).await;
    let path = keep_registered(process, node.path(), is_changed, || node.states()).await;
    remove(process, &path, node.remove()).await
}

pub(super) async fn ttl_node(process: &Process) -> Option<()> {
    let subpath = format!("/nodes/{}", new_id(process));
    let node = new_handle!(process, TtlNode(&subpath, 4 * SECOND, "")).unwrap();
    process.call(node.until_created()).await;

    let is_changed = maybe_change(process, node.set(CHANGED)).await;
    let path = keep_registered(process, node.path(), is_changed, || node.states()).await;
    remove(process, &path, node.remove()).await
}

pub(super) async fn discovery(process: &Process) -> Option<()> {
    let discovery = new_handle!(process, Discovery("/services"));
    let kind = process.pick(&[ServiceType::Dynamic, ServiceType::Static]);
    let mut instance = ServiceInstance::new("billing", new_id(process)).with_service_type(kind);
    // The default is the real time, which would make runs differ.
    instance.registration_time_utc = 0;
    let mut registration = process.call(discovery.register(instance.clone())).await?.ok()?;

    let is_changed =
        maybe_change(process, registration.update(instance.with_address(CHANGED))).await;
    let path =
        keep_registered(process, registration.path(), is_changed, || registration.states()).await;
    remove(process, &path, registration.unregister()).await
}

fn new_id(process: &Process) -> String {
    format!("{}-{}", process.number, process.random_below(1_000_000_000))
}

/// Sometimes awaits a call that changes the data of a node. Returns whether it has succeeded.
async fn maybe_change(
    process: &Process,
    set: impl Future<Output = Result<(), RecipeError>>,
) -> bool {
    process.sometimes(process.profile.writes) && matches!(process.call(set).await, Some(Ok(())))
}

/// Keeps a registration for a while, and returns its path on the servers.
///
/// Promise (sessions): after the faults, the node comes to exist with its newest data, unless the
/// handle reports that it has given up. A supervised handle never gives up.
async fn keep_registered(
    process: &Process,
    path: &str,
    is_changed: bool,
    states: impl Fn() -> NodeStates,
) -> String {
    process.count_use();
    process.work().await;
    if process.once_in(4) {
        process.until_ending().await;
    }

    let path = process.to_server_path(path);
    if !process.is_ending() {
        return path;
    }

    // If neither exit is ever taken, the deadline of all calls fails the run.
    loop {
        let node = process.committed().and_then(|committed| committed.node(&path));
        if node.is_some_and(|node| !is_changed || text(&node).contains(CHANGED)) {
            return path;
        }
        if let Some(NodeState::Failed(error)) = states().recv().await {
            assert!(!process.profile.is_supervised, "a supervised node has given up: {error}");
            return path;
        }
        sleep(POLL).await; // virtual: the clock is paused
    }
}

/// Awaits or drops the removal of a node.
///
/// Promise (outcome): after a successful removal, the node is gone.
async fn remove(
    process: &Process,
    path: &str,
    remove: impl Future<Output = Result<(), RecipeError>>,
) -> Option<()> {
    if process.sometimes(process.profile.drops) {
        return None;
    }
    process.call(remove).await?.ok()?;

    if let Some(node) = process.committed()?.node(path) {
        // A late request can bring the node back. The end of the run checks that it does not stay.
        let is_late = late_transactions(&process.run.world).contains(&node.stat.czxid);
        assert!(
            process.run.is_exempt_if(Exemption::LateWrite, is_late),
            "the removal of {path} has succeeded, but the node exists"
        );
    }
    Some(())
}
