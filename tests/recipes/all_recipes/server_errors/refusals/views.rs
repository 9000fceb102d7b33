//! Every call of every recipe in a later session of a supervisor whose handle has a chroot and a
//! default access control list. Each node that exists then must have this list.

use std::sync::Arc;

use tokio::sync::{Semaphore, mpsc};
use tokio::time::sleep;
use znode::{Acl, Client, ConnectOptions, Parents, Supervisor};
use znode_testing::{ClusterSpec, Simulation, World};

use super::calls::{self, At};
use super::{HOME, SECOND};

/// Returns the number of nodes below `path`, and checks that none of them is public.
async fn count_private(owner: &Client, path: &str) -> usize {
    let mut count = 0;
    for child in owner.get_children(path).await.unwrap_or_default() {
        let child = format!("{path}/{child}");
        let Ok((acl, _)) = owner.get_acl(&child).await else { continue };
        assert!(acl.iter().all(|entry| entry.scheme() == "digest"), "{child} has {acl:?}");
        count += 1 + Box::pin(count_private(owner, &child)).await;
    }
    count
}

async fn call_all(world: World) {
    let options = world.linked(ConnectOptions::new().auth("digest", "billing:secret"));
    let supervisor = Supervisor::connect(options, &world.cluster().connect_string()).await.unwrap();
    let private = supervisor.with_default_acl(vec![Acl::creator_all()]);
    supervisor.client().close().await.unwrap();
    let owner = private.next_session(0).await.unwrap().client;
    let (ready, _prepared) = mpsc::unbounded_channel();
    let mut tasks = Vec::new();
    for (nth, (_, call)) in calls::all().into_iter().enumerate() {
        let chroot = format!("{HOME}/{nth}");
        owner.ensure_path(&chroot, Parents::Persistent).await.unwrap();
        let supervisor = private.with_chroot(&chroot).unwrap();
        tasks.push(world.spawn(call(At {
            client: supervisor.client(),
            supervisor,
            path: "/some/one".to_owned(),
            data: "data".to_owned(),
            ready: ready.clone(),
            refused: Arc::new(Semaphore::new(1)),
        })));
    }
    sleep(5 * SECOND).await; // virtual: the clock is paused
    assert!(count_private(&owner, HOME).await > 3 * tasks.len());
    let mut top = owner.get_children("/").await.unwrap();
    top.sort_unstable();
    assert_eq!(top, ["home", "zookeeper"]);
}

#[test]
fn nodes_of_all_recipes_have_the_chroot_and_the_default_acl_of_their_client() {
    Simulation::new(1).without_sockets().cluster(ClusterSpec::new(1)).run(call_all);
}
