//! How processes use the recipes that maintain a node. Each function for a recipe uses it once, and
//! returns `None` if a call has failed or was cancelled.

use tokio::time::sleep;
use znode::{Parents, SessionId};
use znode_recipes::{
    Discovery, Group, Layout, NodeState, NodeStates, PersistentNode, RecipeError, ServiceInstance,
    ServiceType, TtlNode,
};
use znode_testing::__private::late_transactions;

use super::exemptions::Exemption;
use super::handles::new_handle;
use super::process::Process;
use super::views::text;
use super::{CALLS_END, POLL};
use crate::SECOND;

pub(super) const GROUP: &str = "/group";
pub(super) const SERVICES: &str = "/services";
pub(super) const SERVICE: &str = "billing";

/// The data of a node after the process has changed it.
const CHANGED: &str = "changed";

pub(super) async fn group(process: &Process) -> Option<()> {
    let group = new_handle!(process, Group(GROUP));
    let group = group.with_layout(process.layout());
    let member = process.call(group.join(&new_id(process), "")).await?.ok()?;

    let has_payload = process.layout() != Layout::Kazoo;
    let is_changed = has_payload && maybe_change(process, member.set(CHANGED)).await;
    let path = keep_registered(process, member.path(), is_changed, Some(&|| member.states())).await;
    remove(process, &path, member.leave()).await
}

pub(super) async fn supervised_ephemeral(process: &Process) -> Option<()> {
    let parent = process.path("/nodes");
    let client = process.client();
    process.call(client.ensure_path(&parent, Parents::Container)).await?.ok()?;

    let path = format!("{parent}/{}", new_id(process));
    let _node = process.supervisor.ephemeral(&path, "").unwrap();

    // "The parent must exist when the node is registered", and it may have been deleted before.
    process.idle().await;
    process.committed()?.node(&process.to_server_path(&path))?;

    keep_registered(process, &path, false, None).await;
    Some(())
}

pub(super) async fn persistent_node(process: &Process) -> Option<()> {
    if let Some(bug) = process.run.swarm.bug
        && process.number == 0
    {
        return bug.use_node(process).await;
    }

    let subpath = format!("/nodes/{}", new_id(process));
    let node = if process.once_in(2) {
        new_handle!(process, PersistentNode::ephemeral | supervised(&subpath, ""))
    } else {
        new_handle!(process, PersistentNode::persistent | supervised_persistent(&subpath, ""))
    };
    let node = node.unwrap();
    process.call(node.until_created()).await;

    let is_changed = maybe_change(process, node.set(CHANGED)).await;
    let path = keep_registered(process, node.path(), is_changed, Some(&|| node.states())).await;
    remove(process, &path, node.remove()).await
}

pub(super) async fn ttl_node(process: &Process) -> Option<()> {
    let subpath = format!("/nodes/{}", new_id(process));
    let node = new_handle!(process, TtlNode(&subpath, 4 * SECOND, "")).unwrap();
    process.call(node.until_created()).await;

    let is_changed = maybe_change(process, node.set(CHANGED)).await;
    let path = keep_registered(process, node.path(), is_changed, Some(&|| node.states())).await;
    remove(process, &path, node.remove()).await
}

pub(super) async fn discovery(process: &Process) -> Option<()> {
    let discovery = new_handle!(process, Discovery(SERVICES));
    let kind = process.pick(&[ServiceType::Dynamic, ServiceType::Static]);
    let mut instance = ServiceInstance::new(SERVICE, new_id(process)).with_service_type(kind);
    // The default is the real time, which would make runs differ.
    instance.registration_time_utc = 0;
    let mut registration = process.call(discovery.register(instance.clone())).await?.ok()?;

    let is_changed =
        maybe_change(process, registration.update(instance.with_address(CHANGED))).await;
    let path =
        keep_registered(process, registration.path(), is_changed, Some(&|| registration.states()))
            .await;
    remove(process, &path, registration.unregister()).await
}

pub(super) fn new_id(process: &Process) -> String {
    format!("{}-{}", process.number, process.random_below(1_000_000_000))
}

/// Sometimes awaits a call that changes the data of a node. Returns whether it has succeeded.
async fn maybe_change(
    process: &Process,
    set: impl Future<Output = Result<(), RecipeError>>,
) -> bool {
    process.sometimes(process.profile.writes) && matches!(process.call(set).await, Some(Ok(())))
}

/// Keeps a registration for a while, and returns its path on the servers. A handle without `states`
/// is supervised.
///
/// Promise (sessions): after the faults, the node comes to exist in the current session, with its
/// newest data, unless the handle reports that it has given up. A supervised handle never gives up.
pub(super) async fn keep_registered(
    process: &Process,
    path: &str,
    is_changed: bool,
    states: Option<&(dyn Fn() -> NodeStates + Sync)>,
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

    while !is_registered(process, &path, is_changed) {
        if let Some(states) = states
            && let Some(NodeState::Failed(error)) = states().recv().await
        {
            assert!(!process.profile.is_supervised, "a supervised node has given up: {error}");
            return path;
        }
        // This fails shortly before the deadline of all calls, whose message says less.
        assert!(process.now() < CALLS_END - 2 * SECOND, "{path} is not registered again");
        sleep(POLL).await; // virtual: the clock is paused
    }

    check_quiet(process).await;
    path
}

fn is_registered(process: &Process, path: &str, is_changed: bool) -> bool {
    let node = process.committed().and_then(|committed| committed.node(path));
    let Some(node) = node else { return false };

    // The node of an earlier session is about to be deleted.
    let owners = [SessionId::NONE, process.client().session_id()];
    owners.contains(&node.stat.ephemeral_owner) && (!is_changed || text(&node).contains(CHANGED))
}

/// Promise (progress): a process that only keeps a node sends little more than its pings.
async fn check_quiet(process: &Process) {
    if process.run.swarm.recipes.len() > 1 {
        return;
    }

    let world = &process.run.world;
    let before = world.requests(process.number);
    sleep(10 * SECOND).await; // virtual: the clock is paused
    let requests = world.requests(process.number) - before;
    assert!(requests < 50, "a registered process has sent {requests} requests in ten seconds");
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
