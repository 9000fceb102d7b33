//! Operations that few programs need: many reads at once, and the configuration of the ensemble.

use znode::{Acl, Client, CreateMode, Error, ErrorKind, Outcome, ReadOp, ReadResult, Reconfig};
use znode_testing::{Config, InstanceSpec, TestingServer};

use crate::fixture::{Fixture, settle, soon};

const PERSISTENT: CreateMode = CreateMode::Persistent;

#[tokio::test]
async fn each_read_of_a_multi_read_has_its_own_result() {
    let fixture = Fixture::start().await;
    let client = fixture.connect().await;
    soon(client.create("/a", "x", PERSISTENT)).await.unwrap();
    let create = soon(client.create("/a/b", "", PERSISTENT)).await.unwrap();
    let results = soon(client.multi_read([
        ReadOp::get_data("/a"),
        ReadOp::get_data("/none"),
        ReadOp::get_children("/a"),
        ReadOp::get_children("/none"),
        ReadOp::get_data(&create.path),
    ]))
    .await
    .unwrap();
    assert_eq!(results.len(), 5);
    assert!(matches!(&results[0], Ok(ReadResult::Data(data, stat))
        if &data[..] == b"x" && stat.num_children == 1));
    assert!(matches!(&results[2], Ok(ReadResult::Children(names)) if names == &["b"]));
    assert!(matches!(&results[4], Ok(ReadResult::Data(_, stat)) if *stat == create.stat));
    for index in [1, 3] {
        let error = results[index].as_ref().unwrap_err();
        assert_eq!(error.kind(), ErrorKind::NoNode);
        assert_eq!(error.op_index(), Some(index));
        assert_eq!(error.path(), Some("/none"));
    }
}

#[tokio::test]
async fn an_empty_multi_read_returns_nothing() {
    let fixture = Fixture::start().await;
    let client = fixture.connect().await;
    assert!(soon(client.multi_read([])).await.unwrap().is_empty());
}

#[tokio::test]
async fn an_invalid_path_in_a_multi_read_is_refused_without_a_request() {
    let fixture = Fixture::start().await;
    let (client, wire) = fixture.connect_wired().await;
    settle(&client).await;
    let sent = wire.requests();
    let error = soon(client.multi_read([ReadOp::get_data("/"), ReadOp::get_children("a")]))
        .await
        .unwrap_err();
    assert_eq!(error.kind(), ErrorKind::InvalidPath);
    assert_eq!(error.op_index(), Some(1));
    assert_eq!(error.outcome(), Outcome::NotSent);
    assert_eq!(wire.requests(), sent);
}

/// Reads the data of one node several times in one request.
async fn read_repeatedly(client: &Client, path: &str, count: usize) -> Result<(), Error> {
    let results = soon(client.multi_read(vec![ReadOp::get_data(path); count])).await?;
    assert_eq!(results.len(), count);
    Ok(())
}

#[tokio::test]
async fn error_of_a_multi_read_above_apaches_limits_names_them() {
    let directory = tempfile::tempdir().unwrap();
    let data_dir = directory.path().display().to_string().replace('\\', "/");
    let zoo_cfg =
        format!("dataDir={data_dir}\nclientPort=0\nclientPortAddress=127.0.0.1\npreAllocSize=64");
    let from_file = Config::parse("zoo.cfg", &zoo_cfg).unwrap().into_spec();

    for spec in [InstanceSpec::new().like_apache(), from_file] {
        let server = TestingServer::start_with(spec).await.unwrap();
        let client = server.connect().await.unwrap();
        soon(client.create("/large", vec![7; 1_000_000], PERSISTENT)).await.unwrap();

        for (path, count) in [("/", 1_001), ("/large", 68)] {
            let error = read_repeatedly(&client, path, count).await.unwrap_err();
            assert_eq!(error.kind(), ErrorKind::BadArguments);
            assert_eq!(error.outcome(), Outcome::Rejected);
            for key in ["multiRead.maxOps", "multiRead.maxResponseBytes"] {
                assert!(error.to_string().contains(key), "{error}");
            }
        }
        read_repeatedly(&client, "/", 1_000).await.unwrap();
        server.stop().await;
    }
}

#[tokio::test]
async fn number_of_reads_has_no_limit_by_default_or_if_the_limit_is_zero() {
    let without_limit = InstanceSpec::new().zoo_cfg("multiRead.maxOps=0").unwrap().like_apache();
    for spec in [InstanceSpec::new(), without_limit] {
        let server = TestingServer::start_with(spec).await.unwrap();
        read_repeatedly(&server.connect().await.unwrap(), "/", 1_001).await.unwrap();
    }
}

/// `get_config` reads the configuration, although it is outside of the client's chroot.
#[tokio::test]
async fn the_configuration_contains_the_servers_of_an_ensemble() {
    let fixture = Fixture::start().await;
    let client = fixture.connect().await;
    let (config, _) = soon(client.get_config()).await.unwrap();
    let config = std::str::from_utf8(&config).unwrap();
    // Only an election begins a new epoch.
    let is_ensemble = soon(client.exists("/")).await.unwrap().unwrap().czxid.epoch() > 0;
    assert_eq!(config.contains("server."), is_ensemble, "{config}");
    assert_eq!(config.is_empty(), !is_ensemble);
    drop(soon(client.get_config_watched()).await.unwrap());
    settle(&client).await;
}

/// In an ensemble, the request fails because the client has no permission.
#[tokio::test]
async fn reconfig_fails_on_a_standalone_server() {
    let fixture = Fixture::start().await;
    let client = fixture.connect().await;
    let change = Reconfig::incremental(["server.9=localhost:1:2:observer;3"], [0; 0]);
    let error = soon(client.reconfig(&change)).await.unwrap_err();
    let is_ensemble = std::env::var_os("ZNODE_TEST_CLUSTER").is_some();
    let expected = if is_ensemble { ErrorKind::NoAuth } else { ErrorKind::Unimplemented };
    assert_eq!(error.kind(), expected);
    assert_eq!(error.op(), "reconfig");
    assert_eq!(error.outcome(), Outcome::Rejected);
}

#[tokio::test]
async fn the_super_user_has_every_permission() {
    let fixture = Fixture::start().await;
    let ann = fixture.connect().await;
    soon(ann.add_auth("digest", "ann:secret")).await.unwrap();
    let create = ann.create_with_acl("/a", "x", PERSISTENT, &[Acl::creator_all()]);
    soon(create).await.unwrap();
    let root = fixture.connect().await;
    soon(root.add_auth("digest", "super:secret")).await.unwrap();
    soon(root.set_data("/a", "y", 0)).await.unwrap();
    soon(root.set_acl("/a", &[Acl::open()], 0)).await.unwrap();
    let identities = soon(root.who_am_i()).await.unwrap();
    assert!(identities.iter().any(|info| info.scheme == "super"));
}
