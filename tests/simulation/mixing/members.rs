//! How processes follow the members of a group, the instances of a service and the leader of an
//! election, while they also take part.
//!
//! Promise (watches and caches): after the faults, each of these shows the nodes that exist.

use std::sync::Arc;

use futures::{Stream, StreamExt};
use tokio::time::sleep;
use znode_recipes::{Discovery, Group, ServiceInstance, Strategy};

use super::calls::{HandleScope, poll_once};
use super::ground_truth::Committed;
use super::handles::new_handle;
use super::holders::sequence_number;
use super::leaders::{LATCH, cached_latch, candidacy};
use super::process::Process;
use super::registrations::{GROUP, SERVICE, SERVICES, discovery, group};
use super::{POLL, server_path};

pub(super) async fn group_changes(process: &Process) -> Option<()> {
    let scope = HandleScope::new(process, "the changes of a group lack the newest one");
    let changes = new_handle!(process, Group(GROUP)).with_layout(process.layout()).changes();
    let ids = changes.map(|members| members.map(|members| members.into_keys().collect::<Vec<_>>()));

    let follow = follow(process, scope, ids, |ids, committed| are_children(ids, committed, GROUP));
    process.with_background_steps(follow, || group(process)).await
}

pub(super) async fn leader_changes(process: &Process) -> Option<()> {
    let scope = HandleScope::new(process, "the changes of a leader lack the newest one");
    let changes = cached_latch(process).changes();

    let follow = follow(process, scope, changes, |leader, committed| {
        // An anchor is no contender.
        let mut contenders = committed.children(&server_path(LATCH));
        contenders.retain(|(path, _)| sequence_number(path).is_some());
        let first = contenders.into_iter().min_by_key(|(path, _)| sequence_number(path));
        leader.as_ref().map(|leader| leader.epoch) == first.map(|(_, czxid)| czxid)
    });
    process.with_background_steps(follow, || candidacy(process)).await
}

pub(super) async fn provider(process: &Process) -> Option<()> {
    let mut scope = HandleScope::new(process, "a provider does not converge");
    let services = new_handle!(process, Discovery(SERVICES));
    let provider = services.provider(SERVICE, Strategy::round_robin()).unwrap();

    let has_converged = |committed: &Committed<'_>| {
        let Some(Ok(instances)) = poll_once(provider.instances()) else { return false };
        let id = |instance: &Arc<ServiceInstance>| instance.id.clone();
        let ids: Vec<_> = instances.iter().map(id).collect();
        provider.is_current() && are_children(&ids, committed, &format!("{SERVICES}/{SERVICE}"))
    };
    let follow = async {
        while !scope.has_lost_session() && scope.continues(has_converged).await {
            sleep(POLL).await; // virtual: the clock is paused
        }
        Some(())
    };
    process.with_background_steps(follow, || discovery(process)).await
}

/// Reads a stream until the process drops it. In the end, its last item must be current.
async fn follow<T, E>(
    process: &Process,
    mut scope: HandleScope<'_>,
    mut items: impl Stream<Item = Result<T, E>> + Unpin,
    is_current: impl Fn(&T, &Committed<'_>) -> bool,
) -> Option<()> {
    let mut last = None;
    loop {
        let has_converged = |committed: &Committed<'_>| {
            last.as_ref().is_some_and(|last| is_current(last, committed))
        };
        // An error does not replace the previous item.
        if let Ok(item) = scope.next(&mut items, has_converged).await? {
            process.count_use();
            last = Some(item);
        }
    }
}

/// Returns whether the children of a node have these ids. In kazoo's layout, a GUID comes first.
fn are_children(ids: &[String], committed: &Committed<'_>, subpath: &str) -> bool {
    let children = committed.children(&server_path(subpath));
    children.len() == ids.len()
        && ids.iter().all(|id| children.iter().any(|(path, _)| path.ends_with(id)))
}
