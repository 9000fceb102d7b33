//! Parked calls of barriers, transactions, and the recipes that have members.

use futures::{FutureExt, TryStreamExt};
use tokio::try_join;
use znode::__private::ClientInternals;
use znode::Client;
use znode_recipes::{
    Barrier, CountdownLatch, Discovery, DoubleBarrier, Group, Partitioner, PersistentNode,
    ServiceInstance, Strategy, TtlNode, TwoPhaseCommit, Vote,
};

use super::{Calls, Ended, HOUR, PATIENCE, Scene};

fn barrier_of_three(client: &Client, path: &str) -> DoubleBarrier {
    DoubleBarrier::new(client, path, 3).unwrap()
}

fn commit(client: &Client, path: &str) -> TwoPhaseCommit {
    TwoPhaseCommit::new(client, path).with_patience(HOUR)
}

/// Commits a transaction whose only participant has the name of the transaction.
async fn transact(commit: &TwoPhaseCommit, id: &str) -> Calls {
    let proposal = commit.propose(id, [id], "x").await?;
    let (outcome, ()) = try_join!(async { Ok(proposal.outcome().await?) }, take_part(commit, id))?;
    assert!(outcome.is_committed());
    Ok(())
}

async fn take_part(commit: &TwoPhaseCommit, name: &str) -> Calls {
    let ballot = commit.ballots(name).try_next().await?.unwrap();
    Ok(ballot.vote(Vote::Yes).await?.decision().await?.applied().await?)
}

pub(super) async fn barrier(scene: &Scene) -> Ended {
    let parked = async |it: &Barrier| {
        it.close().await?;
        it.is_closed().await?;
        it.open().await?;
        it.wait().await?;
        Ok(it.wait_within(HOUR).await?)
    };
    let others = async |it: &Barrier| {
        it.close().await?;
        Ok(try_join!(it.wait(), it.open()).map(drop)?)
    };
    scene.check(|client, path| Barrier::new(client, path), parked, others).await
}

pub(super) async fn enter(scene: &Scene) -> Ended {
    enter_last(scene, async |it| Ok(it.enter().await.map(drop)?)).await
}

pub(super) async fn enter_within(scene: &Scene) -> Ended {
    enter_last(scene, async |it| Ok(it.enter_within(HOUR).await.map(drop)?)).await
}

/// Two members wait in tasks for the third one, whose call is parked.
async fn enter_last(scene: &Scene, parked: impl AsyncFn(&DoubleBarrier) -> Calls) -> Ended {
    let [ours, clone, theirs] = scene.handles(barrier_of_three);
    let waiting = [clone, theirs].map(|it| tokio::spawn(async move { it.enter().await }));
    tokio::time::sleep(PATIENCE / 100).await; // virtual: the clock is paused
    let others = async {
        for member in waiting {
            drop(member.await.unwrap()?);
        }
        Ok(())
    };
    scene.beside(parked(&ours).boxed_local(), others.boxed_local()).await
}

pub(super) async fn leave(scene: &Scene) -> Ended {
    let [ours, clone, theirs] = scene.handles(barrier_of_three);
    let (ours, clone, theirs) = try_join!(ours.enter(), clone.enter(), theirs.enter())?;
    let others = async { Ok(try_join!(clone.leave(), theirs.leave_within(HOUR)).map(drop)?) };
    scene.beside(async { Ok(ours.leave().await?) }.boxed_local(), others.boxed_local()).await
}

pub(super) async fn countdown_latch(scene: &Scene) -> Ended {
    let parked = async |it: &CountdownLatch| {
        it.count_down().await?;
        it.count().await?;
        Ok(it.wait().await?)
    };
    let others = async |it: &CountdownLatch| {
        it.reset().await?;
        while it.count_down().await? > 0 {}
        Ok(it.wait().await?)
    };
    scene.check(|client, path| CountdownLatch::new(client, path, 2).unwrap(), parked, others).await
}

/// The participant of the parked transaction needs no coordinator.
pub(super) async fn coordinator(scene: &Scene) -> Ended {
    let [ours, clone, theirs] = scene.handles(commit);
    let proposal = ours.propose("first", ["theirs"], "x").await?;
    let parked = async {
        ours.transactions().await?;
        assert!(proposal.outcome().await?.is_committed());
        Ok(())
    };
    let others = async {
        take_part(&theirs, "theirs").await?;
        transact(&clone, "second").await
    };
    scene.beside(parked.boxed_local(), others.boxed_local()).await
}

pub(super) async fn participant(scene: &Scene) -> Ended {
    let own = async |it: &_| transact(it, &scene.ours.guid()).await;
    scene.check(commit, own, own).await
}

pub(super) async fn abort(scene: &Scene) -> Ended {
    let calls = async |it: &TwoPhaseCommit| {
        let id = scene.ours.guid();
        drop(it.propose(&id, [&id], "x").await?);
        assert!(!it.recover(&id).await?.unwrap().abort().await?.is_committed());
        take_part(it, &id).await
    };
    scene.check(commit, calls, calls).await
}

pub(super) async fn persistent_node(scene: &Scene) -> Ended {
    let node = PersistentNode::ephemeral(&scene.ours, &scene.path, "a")?;
    let calls = async || {
        node.until_created().await?;
        Ok(node.set(scene.ours.guid()).await?)
    };
    scene.beside(calls().boxed_local(), calls().boxed_local()).await
}

pub(super) async fn ttl_node(scene: &Scene) -> Ended {
    let node = TtlNode::new(&scene.ours, &scene.path, HOUR, "a")?;
    let calls = async || {
        node.until_created().await?;
        Ok(node.set(scene.ours.guid()).await?)
    };
    scene.beside(calls().boxed_local(), calls().boxed_local()).await
}

pub(super) async fn group(scene: &Scene) -> Ended {
    let calls = async |it: &Group| {
        let member = it.join(&scene.ours.guid(), "a").await?;
        member.states().recv().await;
        member.set("b").await?;
        it.members().await?;
        it.changes().try_next().await?;
        Ok(member.leave().await?)
    };
    scene.check(|client, path| Group::new(client, path), calls, calls).await
}

pub(super) async fn discovery(scene: &Scene) -> Ended {
    let calls = async |it: &Discovery| {
        let instance = ServiceInstance::new("name", scene.ours.guid());
        let mut registration = it.register(instance.clone()).await?;
        registration.update(instance).await?;
        it.instances("name").await?;
        it.changes("name")?.try_next().await?;
        assert!(it.provider("name", Strategy::round_robin())?.instance().await?.is_some());
        Ok(registration.unregister().await?)
    };
    scene.check(|client, path| Discovery::new(client, path), calls, calls).await
}

pub(super) async fn partitioner(scene: &Scene) -> Ended {
    let make = |client: &Client, path: &str| {
        Partitioner::new(client, path, ["a", "b", "c", "d"]).unwrap().with_settling(PATIENCE / 100)
    };
    let calls = async |it: &Partitioner| {
        let mut share = it.join(&scene.ours.guid()).await?;
        drop(share.recv().await.unwrap()?);
        Ok(share.leave().await?)
    };
    scene.check(make, calls, calls).await
}
