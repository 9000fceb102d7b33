//! Caches, subscriptions and providers whose data is old.

use znode::CreateMode;
use znode::proto::OpCode;
use znode_recipes::{Cache, Configuration, Discovery, Strategy};
use znode_tests::support::{disconnect, expire, readmit};

use super::{Scene, pass};

#[tokio::test(start_paused = true)]
async fn copies_are_stale_during_each_outage() {
    let scene = Scene::start().await;
    let (supervisor, wire) = scene.supervise().await;
    let configuration = Configuration::supervised(&supervisor, "/settings");
    configuration.publish(None, &"on".to_owned()).await.unwrap();
    let cache = Cache::supervised_tree(&supervisor, "/settings").start().await.unwrap();
    let discovery = Discovery::supervised(&supervisor, "/services");
    let others = (configuration.subscribe("a"), discovery.provider("web", Strategy::round_robin()));
    let figures = || {
        let lines = ["no longer current", "current again"].map(|text| scene.lines(text).len());
        (scene.metrics.value("znode_caches_stale"), lines)
    };
    pass(1).await;
    assert_eq!(figures(), (0, [0, 0]));

    // The session survives the first outage, but not the second one.
    for (before, outage) in [(0, 1), (3, 60)] {
        disconnect(&supervisor.client(), &wire).await;
        pass(outage).await;
        assert_eq!(figures(), (3, [before + 3, before]));
        wire.admit();
        pass(60).await;
        assert_eq!(figures(), (0, [before + 3; 2]));
        assert!(cache.is_current());
    }

    disconnect(&supervisor.client(), &wire).await;
    drop((cache, others));
    pass(1).await;
    assert_eq!(figures(), (0, [9, 6]));
}

#[tokio::test(start_paused = true)]
async fn cache_is_stale_until_it_has_read_its_nodes_again_and_after_its_end() {
    let scene = Scene::start().await;
    let (client, wire) = scene.connect().await;
    let stale = || scene.metrics.value("znode_caches_stale");
    client.create("/node", "", CreateMode::Persistent).await.unwrap();
    drop(Cache::node(&client, "/node").start().await.unwrap());
    let cache = Cache::node(&client, "/node").start().await.unwrap();
    assert_eq!(scene.lines(""), [""; 0]);
    disconnect(&client, &wire).await;
    // The cache's jitter can be zero, so the wire holds its read back.
    let before_read = wire.before(OpCode::Exists, 1, async || (stale(), cache.is_current()));
    readmit(&client, &wire).await;
    assert_eq!(before_read.await, (1, false));
    pass(1).await;
    assert_eq!((stale(), cache.is_current()), (0, true));

    expire(&client, &wire).await;
    pass(1).await;
    assert!(stale() == 1 && cache.failure().is_some());
    drop(cache);
    assert_eq!(stale(), 0);
}

#[tokio::test(start_paused = true)]
async fn closing_a_supervisor_beside_its_cache_is_no_warning() {
    let scene = Scene::start().await;
    let (supervisor, _) = scene.supervise().await;
    let _cache = Cache::supervised_tree(&supervisor, "/settings").start().await.unwrap();
    supervisor.close().await.unwrap();
    pass(1).await;
    assert_eq!(scene.lines("cannot update"), [""; 0]);
}
