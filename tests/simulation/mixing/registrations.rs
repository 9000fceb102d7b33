//! How programs use the recipes that maintain a node. Each function for a recipe uses it once, and
//! returns `None` if a call has failed or was cancelled.

use tokio::time::sleep;
use znode_recipes::{
    Discovery, Group, Layout, NodeState, NodeStates, PersistentNode, RecipeError, ServiceInstance,
    ServiceType, TtlNode,
};
use znode_testing::__private::late_transactions;

use super::POLL;
use super::exemptions::Excuse;
use super::handles::make;
use super::process::Program;
use super::views::text;
use crate::SECOND;

/// The data of a node after the program has changed it.
const CHANGED: &str = "changed";

pub(super) async fn group(program: &Program) -> Option<()> {
    let group = make!(program, Group("/group"));
    let group = group.with_layout(program.layout());
    let member = program.call(group.join(&new_id(program), "")).await?.ok()?;
    let has_payload = program.layout() != Layout::Kazoo;
    let is_changed = has_payload && change(program, member.set(CHANGED)).await;
    let path = keep(program, member.path(), is_changed, || member.states()).await;
    remove(program, &path, member.leave()).await
}

pub(super) async fn persistent_node(program: &Program) -> Option<()> {
    let (supervisor, path) =
        (&program.supervisor, program.path(&format!("/nodes/{}", new_id(program))));
    let node = match (program.habits.is_supervised, program.below(2) == 0) {
        (true, true) => PersistentNode::supervised(supervisor, path, ""),
        (true, false) => PersistentNode::supervised_persistent(supervisor, path, ""),
        (false, true) => PersistentNode::ephemeral(&program.client(), path, ""),
        (false, false) => PersistentNode::persistent(&program.client(), path, ""),
    };
    let node = node.unwrap();
    program.call(node.until_created()).await;
    let is_changed = change(program, node.set(CHANGED)).await;
    let path = keep(program, node.path(), is_changed, || node.states()).await;
    remove(program, &path, node.remove()).await
}

pub(super) async fn ttl_node(program: &Program) -> Option<()> {
    let (path, ttl) = (program.path(&format!("/nodes/{}", new_id(program))), 4 * SECOND);
    let node = match program.habits.is_supervised {
        true => TtlNode::supervised(&program.supervisor, path, ttl, ""),
        false => TtlNode::new(&program.client(), path, ttl, ""),
    };
    let node = node.unwrap();
    program.call(node.until_created()).await;
    let is_changed = change(program, node.set(CHANGED)).await;
    let path = keep(program, node.path(), is_changed, || node.states()).await;
    remove(program, &path, node.remove()).await
}

pub(super) async fn discovery(program: &Program) -> Option<()> {
    let discovery = make!(program, Discovery("/services"));
    let kind = [ServiceType::Dynamic, ServiceType::Static][program.below(2)];
    let mut instance = ServiceInstance::new("billing", new_id(program)).with_service_type(kind);
    // The default is the real time, which would make runs differ.
    instance.registration_time_utc = 0;
    let mut registration = program.call(discovery.register(instance.clone())).await?.ok()?;
    let is_changed = change(program, registration.update(instance.with_address(CHANGED))).await;
    let path = keep(program, registration.path(), is_changed, || registration.states()).await;
    remove(program, &path, registration.unregister()).await
}

fn new_id(program: &Program) -> String {
    format!("{}-{}", program.number, program.below(1_000_000_000))
}

/// Returns whether the data was changed.
async fn change(program: &Program, set: impl Future<Output = Result<(), RecipeError>>) -> bool {
    program.sometimes(program.habits.writes) && matches!(program.call(set).await, Some(Ok(())))
}

/// Keeps a registration for a while, and returns its path on the servers. After the faults, the
/// node must come to exist with its newest data, unless the handle reports that it has given up.
async fn keep(
    program: &Program,
    path: &str,
    is_changed: bool,
    states: impl Fn() -> NodeStates,
) -> String {
    program.count_use();
    program.work_a_step().await;
    if program.below(4) == 0 {
        program.until_ending().await;
    }
    let path = program.absolute(path);
    while program.is_ending() {
        let node = program.committed().and_then(|committed| committed.node(&path));
        if node.is_some_and(|node| !is_changed || text(&node).contains(CHANGED)) {
            break;
        }
        if let Some(NodeState::Failed(error)) = states().recv().await {
            assert!(!program.habits.is_supervised, "a supervised node has given up: {error}");
            break;
        }
        sleep(POLL).await; // virtual: the clock is paused
    }
    path
}

/// Awaits or drops the removal of a node.
async fn remove(
    program: &Program,
    path: &str,
    remove: impl Future<Output = Result<(), RecipeError>>,
) -> Option<()> {
    if program.sometimes(program.habits.drops) {
        return None;
    }
    program.call(remove).await?.ok()?;
    let Some(node) = program.committed()?.node(path) else { return Some(()) };
    // A late request can bring the node back. The end of the run checks that it does not stay.
    let is_late = late_transactions(&program.run.world).contains(&node.stat.czxid);
    assert!(
        program.run.excuses_if(Excuse::LateWrite, is_late),
        "the removal of {path} has succeeded, but the node exists"
    );
    Some(())
}
