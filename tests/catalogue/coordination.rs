//! Uses of barriers, transactions, and the recipes that have members.

use std::time::Duration;

use znode::Client;
use znode_recipes::{
    Barrier, CountdownLatch, Discovery, DoubleBarrier, Group, Partitioner, PersistentNode,
    ServiceInstance, Strategy, TtlNode, TwoPhaseCommit, Vote,
};

use super::{Begun, MOMENT, TTL, finish_with, keep};
use crate::support::{GUARD, in_time};

pub(super) async fn barrier(client: Client, path: String) -> Begun {
    let barrier = Barrier::new(&client, path);
    barrier.close().await?;
    assert!(in_time(barrier.wait_within(MOMENT)).await?.is_none());
    tokio::try_join!(barrier.wait(), barrier.open())?;
    keep(barrier)
}

pub(super) async fn double_barrier(client: Client, path: String) -> Begun {
    let barrier = DoubleBarrier::new(&client, path, 1)?;
    barrier.enter_within(GUARD).await?.leave_within(GUARD).await?;
    let inside = barrier.enter().await?;
    finish_with(async { inside.leave().await })
}

pub(super) async fn countdown_latch(client: Client, path: String) -> Begun {
    let latch = CountdownLatch::new(&client, path, 1)?;
    tokio::try_join!(latch.wait_within(GUARD), latch.count_down())?;
    latch.reset().await?;
    keep(latch)
}

pub(super) async fn two_phase_commit(client: Client, path: String) -> Begun {
    // A kept decision would refuse the id when the use is repeated.
    let commit =
        TwoPhaseCommit::new(&client, path).with_patience(GUARD).with_retention(Duration::ZERO);
    let proposal = commit.propose("one", ["name"], "x").await?;
    let ballot = commit.ballots("name").recv().await.expect("there is a ballot")?;
    let (outcome, voted) = tokio::try_join!(proposal.outcome(), ballot.vote(Vote::Yes))?;
    assert!(outcome.is_committed());
    finish_with(async move {
        drop(proposal);
        voted.decision().await?.applied().await
    })
}

pub(super) async fn persistent_node(client: Client, path: String) -> Begun {
    let node = PersistentNode::ephemeral(&client, &path, "x")?;
    node.until_created().await?;
    node.set("y").await?;
    finish_with(async { node.remove().await })
}

pub(super) async fn ttl_node(client: Client, path: String) -> Begun {
    let node = TtlNode::new(&client, &path, TTL, "x")?;
    node.until_created().await?;
    finish_with(async { node.remove().await })
}

pub(super) async fn group(client: Client, path: String) -> Begun {
    let group = Group::new(&client, path);
    let member = group.join("name", "x").await?;
    assert!(group.members().await?.contains_key("name"));
    let mut changes = group.changes();
    changes.recv().await.expect("the stream ends only with an error")?;
    finish_with(async {
        drop(changes);
        member.leave().await
    })
}

pub(super) async fn discovery(client: Client, path: String) -> Begun {
    let discovery = Discovery::new(&client, path);
    let registration = discovery.register(ServiceInstance::new("name", "one")).await?;
    assert_eq!(discovery.instances("name").await?.len(), 1);
    let provider = discovery.provider("name", Strategy::round_robin())?;
    assert!(provider.instance().await?.is_some());
    finish_with(async {
        drop(provider);
        registration.unregister().await
    })
}

pub(super) async fn partitioner(client: Client, path: String) -> Begun {
    let partitioner = Partitioner::new(&client, path, ["a", "b"])?.with_settling(MOMENT);
    let mut share = partitioner.join("name").await?;
    let part = share.recv().await.expect("the stream ends only with an error")?;
    assert!(["a", "b"].contains(&part.name()));
    finish_with(async {
        drop(part);
        share.leave().await
    })
}
