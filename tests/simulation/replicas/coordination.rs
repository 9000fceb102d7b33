//! Replicas that call each other, wait for each other, vote, and divide parts.

use futures::{FutureExt, StreamExt};
use tokio::time::sleep;
use znode::__private::ClientInternals;
use znode_recipes::RecipeErrorKind::{Conflict, Lost};
use znode_recipes::{
    Ballot, Discovery, Division, DoubleBarrier, Group, Part, Partitioner, ServiceInstance,
    Strategy, TwoPhaseCommit, Vote,
};

use super::service::{Ended, Replica, STEP, is_healthy};
use crate::SECOND;

/// Each replica calls the listed members in turn. Only healthy ones reply.
pub(super) async fn group(replica: Replica) -> Ended {
    let group = Group::supervised(&replica.supervisor, "/hosts");
    let _membership = group.join(&replica.id, "").await?;

    let mut changes = group.changes();
    let mut members = Vec::new();
    for call in 0.. {
        tokio::select! {
            biased;
            Some(list) = changes.recv() => members = list?.into_keys().collect(),
            () = sleep(STEP), if !members.is_empty() => {
                if is_healthy(&members[call % members.len()]) {
                    replica.count();
                }
            }
        }
    }
    Ok(())
}

/// Each replica calls the instance that its provider chooses. Only healthy ones reply.
pub(super) async fn discovery(replica: Replica) -> Ended {
    let services = Discovery::supervised(&replica.supervisor, "/services");
    let _registration = services.register(ServiceInstance::new("web", &replica.id)).await?;

    let provider = services.provider("web", Strategy::round_robin())?;
    loop {
        sleep(STEP).await;
        match provider.instance().await? {
            Some(instance) if is_healthy(&instance.id) => replica.count(),
            Some(instance) => provider.note_error(&instance),
            None => {}
        }
    }
}

pub(super) async fn double_barrier(replica: Replica) -> Ended {
    let barrier = DoubleBarrier::supervised(&replica.supervisor, "/steps", 4)?;
    loop {
        let inside = barrier.enter().await?;
        replica.work().await;
        sleep(2 * SECOND).await;
        inside.leave().await?;
    }
}

/// All replicas vote as one participant, and one of them also coordinates.
pub(super) async fn two_phase_commit(replica: Replica) -> Ended {
    let orders = TwoPhaseCommit::supervised(&replica.supervisor, "/orders");
    let coordinator = async {
        while replica.is_first() {
            sleep(2 * SECOND).await;
            let id = replica.supervisor.client().guid();
            if orders.propose(&id, ["stock"], "").await?.outcome().await?.is_committed() {
                replica.count();
            }
        }
        Ok(())
    };
    let participant = orders.ballots("stock").for_each_concurrent(None, |ballot| async {
        if let Err(error) = take_part(&replica, ballot.unwrap()).await {
            // Another replica was faster.
            assert!(matches!(error.kind(), Lost | Conflict), "{error}");
        }
    });
    tokio::try_join!(biased; coordinator, participant.map(Ok).boxed()).map(drop)
}

async fn take_part(replica: &Replica, ballot: Ballot) -> Ended {
    let vote = if replica.reach_downstream().await {
        sleep(STEP).await;
        Vote::Yes
    } else {
        Vote::No
    };
    ballot.vote(ballot.cast().unwrap_or(vote)).await?.decision().await?.applied().await
}

pub(super) async fn partitioner(replica: Replica) -> Ended {
    let names = (0..20).map(|number| number.to_string());
    let parts = Partitioner::supervised(&replica.supervisor, "/parts", names)?;
    let share = parts.with_division(Division::Stable).join(&replica.id).await?;
    share.for_each_concurrent(None, |part| serve(&replica, part.unwrap())).await;
    Ok(())
}

async fn serve(replica: &Replica, part: Part) {
    while part.run(replica.work_or_pause()).await.unwrap().is_some() {}
}
