//! Creating nodes: the result in every mode, and the errors.

use std::time::Duration;

use znode::__private::proto::{AclRecord, FRAME_LEN_MAX, Perms};
use znode::__private::proto::{OpCode, requests::CreateRequest};
use znode::{ConnectOptions, CreateMode, ErrorKind, Outcome, SessionId};
use znode_testing::{InstanceSpec, TestingServer};

use crate::fixture::{Fixture, settle, soon};
use znode_tests::support::Raw;

const HOUR: Duration = Duration::from_secs(3600);

#[tokio::test]
async fn create_returns_the_path_and_the_stat_of_the_new_node() {
    let fixture = Fixture::start().await;
    let client = fixture.connect().await;
    let created = soon(client.create("/a", b"data", CreateMode::Persistent)).await.unwrap();
    assert_eq!(created.path, "/a");
    let (data, stat) = soon(client.get_data("/a")).await.unwrap();
    assert_eq!(&data[..], b"data");
    assert_eq!(created.stat, stat);
    assert_eq!((stat.czxid, stat.czxid), (stat.mzxid, stat.pzxid));
    assert_eq!(stat.ctime, stat.mtime);
    assert_eq!((stat.version.0, stat.cversion, stat.aversion.0), (0, 0, 0));
    assert_eq!((stat.data_length, stat.num_children), (4, 0));
    assert_eq!(stat.ephemeral_owner, SessionId::NONE);
}

#[tokio::test]
async fn nodes_can_be_created_in_every_mode() {
    let fixture = Fixture::start().await;
    let client = fixture.connect().await;
    for (i, mode) in [
        CreateMode::Persistent,
        CreateMode::PersistentSequential,
        CreateMode::Ephemeral,
        CreateMode::EphemeralSequential,
        CreateMode::Container,
        CreateMode::PersistentTtl { ttl: HOUR },
        CreateMode::PersistentSequentialTtl { ttl: HOUR },
    ]
    .into_iter()
    .enumerate()
    {
        let asked = format!("/node-{i}-");
        let created = soon(client.create(&asked, "x", mode)).await.unwrap();
        assert!(created.path.starts_with(&asked), "{mode:?}");
        let stat = soon(client.exists(&created.path)).await.unwrap();
        assert_eq!(stat, Some(created.stat), "{mode:?}");
    }
}

#[tokio::test]
async fn sequence_numbers_have_ten_digits_and_increase() {
    let fixture = Fixture::start().await;
    let client = fixture.connect().await;
    for expected in ["/job-0000000000", "/job-0000000001", "/job-0000000002"] {
        let created =
            soon(client.create("/job-", "", CreateMode::PersistentSequential)).await.unwrap();
        assert_eq!(created.path, expected);
    }
}

#[tokio::test]
async fn sequence_numbers_count_every_child_that_was_ever_created() {
    let fixture = Fixture::start().await;
    let client = fixture.connect().await;
    for path in ["/a", "/b"] {
        soon(client.create(path, "", CreateMode::Persistent)).await.unwrap();
        soon(client.delete(path, -1)).await.unwrap();
    }
    let ttl = CreateMode::PersistentSequentialTtl { ttl: HOUR };
    for (mode, expected) in [
        (CreateMode::EphemeralSequential, "/n0000000002"),
        (CreateMode::PersistentSequential, "/n0000000003"),
        (ttl, "/n0000000004"),
    ] {
        let created = soon(client.create("/n", "", mode)).await.unwrap();
        assert_eq!(created.path, expected);
    }
}

/// The requested path ends with a slash.
#[tokio::test]
async fn a_sequential_node_can_have_a_name_of_digits_only() {
    let fixture = Fixture::start().await;
    let client = fixture.connect().await;
    soon(client.create("/queue", "", CreateMode::Persistent)).await.unwrap();
    let created =
        soon(client.create("/queue/", "", CreateMode::PersistentSequential)).await.unwrap();
    assert_eq!(created.path, "/queue/0000000000");
}

#[tokio::test]
async fn an_ephemeral_node_is_owned_by_its_session() {
    let fixture = Fixture::start().await;
    let client = fixture.connect().await;
    for mode in [CreateMode::Ephemeral, CreateMode::EphemeralSequential] {
        let created = soon(client.create("/e", "", mode)).await.unwrap();
        assert_eq!(created.stat.ephemeral_owner, client.session_id());
        assert!(created.stat.is_ephemeral());
    }
}

#[tokio::test]
async fn an_ephemeral_node_cannot_have_children() {
    let fixture = Fixture::start().await;
    let client = fixture.connect().await;
    soon(client.create("/e", "", CreateMode::Ephemeral)).await.unwrap();
    let error = soon(client.create("/e/child", "", CreateMode::Persistent)).await.unwrap_err();
    assert_eq!(error.kind(), ErrorKind::NoChildrenForEphemerals);
    assert_eq!(error.path(), Some("/e/child"));
}

/// No session owns these nodes.
#[tokio::test]
async fn container_and_ttl_nodes_can_have_children() {
    let fixture = Fixture::start().await;
    let client = fixture.connect().await;
    let ttl = CreateMode::PersistentTtl { ttl: HOUR };
    for (path, mode) in [("/container", CreateMode::Container), ("/ttl", ttl)] {
        let created = soon(client.create(path, "", mode)).await.unwrap();
        assert_eq!(created.stat.ephemeral_owner, SessionId::NONE);
        let child = format!("{path}/child");
        soon(client.create(&child, "", CreateMode::Persistent)).await.unwrap();
    }
}

#[tokio::test]
async fn an_invalid_ttl_is_refused() {
    let fixture = Fixture::start().await;
    let client = fixture.connect().await;
    for ttl in [Duration::ZERO, Duration::from_millis(1 << 40)] {
        let mode = CreateMode::PersistentTtl { ttl };
        let error = soon(client.create("/ttl", "", mode)).await.unwrap_err();
        assert_eq!(error.kind(), ErrorKind::InvalidTtl, "{ttl:?}");
        assert_eq!(error.outcome(), Outcome::NotSent, "{ttl:?}");
    }
    assert_eq!(soon(client.exists("/ttl")).await.unwrap(), None);
}

#[tokio::test]
async fn creating_a_node_fails_if_its_parent_does_not_exist() {
    let fixture = Fixture::start().await;
    let client = fixture.connect().await;
    let error = soon(client.create("/no/child", "", CreateMode::Persistent)).await.unwrap_err();
    assert_eq!(error.kind(), ErrorKind::NoNode);
    assert_eq!(error.path(), Some("/no/child"));
}

#[tokio::test]
async fn creating_an_existing_node_fails() {
    let fixture = Fixture::start().await;
    let client = fixture.connect().await;
    for path in ["/a", "/"] {
        let _first = soon(client.create(path, "", CreateMode::Persistent)).await;
        let error = soon(client.create(path, "", CreateMode::Persistent)).await.unwrap_err();
        assert_eq!(error.kind(), ErrorKind::NodeExists, "{path}");
    }
}

/// Spaces and dots are allowed, too.
#[tokio::test]
async fn node_names_can_contain_non_ascii_letters() {
    let fixture = Fixture::start().await;
    let client = fixture.connect().await;
    for path in ["/größe", "/漢字", "/with space", "/a.b..c", "/..."] {
        let created = soon(client.create(path, path, CreateMode::Persistent)).await.unwrap();
        assert_eq!(created.path, path);
        let (data, _) = soon(client.get_data(path)).await.unwrap();
        assert_eq!(&data[..], path.as_bytes());
    }
    assert_eq!(soon(client.get_children("/")).await.unwrap().len(), 5);
}

#[tokio::test]
async fn a_million_bytes_of_data_can_be_written_and_read_back() {
    let fixture = Fixture::start().await;
    let client = fixture.connect().await;
    let data: Vec<u8> = (0..1_000_000u32).map(|i| i.to_le_bytes()[0]).collect();
    soon(client.create("/big", &data, CreateMode::Persistent)).await.unwrap();
    let (read, stat) = soon(client.get_data("/big")).await.unwrap();
    assert!(read == data);
    assert_eq!(stat.data_length, 1_000_000);
}

#[tokio::test]
async fn a_frame_that_is_too_long_for_the_server_is_not_sent() {
    let fixture = Fixture::start().await;
    let (client, wire) = fixture.connect_wired().await;
    settle(&client).await;
    let sent = wire.requests();
    let data = vec![7; FRAME_LEN_MAX];
    let error = soon(client.create("/big", &data, CreateMode::Persistent)).await.unwrap_err();
    assert_eq!(error.kind(), ErrorKind::TooLarge);
    assert_eq!(error.outcome(), Outcome::NotSent);
    assert_eq!(error.path(), Some("/big"));
    assert_eq!(wire.requests(), sent);
    // The session is not affected.
    assert_eq!(soon(client.exists("/big")).await.unwrap(), None);
    assert_eq!(wire.attempts(), 1);
}

#[tokio::test]
async fn a_frame_of_the_maximum_length_is_sent() {
    let fixture = Fixture::start().await;
    let (client, wire) = fixture.connect_wired().await;
    soon(client.create("/big", "", CreateMode::Persistent)).await.unwrap();
    // The frame also contains the header, the path, the length of the data, and the version.
    let around = 8 + (4 + fixture.root().len() + "/big".len()) + 4 + 4;
    let mut data = vec![7; FRAME_LEN_MAX - around];
    let stat = soon(client.set_data("/big", &data, -1)).await.unwrap();
    assert_eq!(wire.request_len_max(), FRAME_LEN_MAX);
    assert_eq!(usize::try_from(stat.data_length).unwrap(), data.len());
    data.push(7);
    let error = soon(client.set_data("/big", &data, -1)).await.unwrap_err();
    assert_eq!(error.kind(), ErrorKind::TooLarge);
}

/// Servers with a larger `jute.maxbuffer` accept longer requests.
#[tokio::test]
async fn the_maximum_request_length_can_be_raised() {
    let spec = InstanceSpec::new().frame_len_max(4_000_000);
    let server = TestingServer::start_with(spec).await.unwrap();
    let options = ConnectOptions::new().request_len_max(4_000_000);
    let client = soon(options.connect(&server.connect_string())).await.unwrap();
    let data = vec![7; 3_000_000];
    soon(client.create("/big", &data, CreateMode::Persistent)).await.unwrap();
    assert!(soon(client.get_data("/big")).await.unwrap().0 == data);
    let error = soon(client.set_data("/big", vec![7; 4_000_000], -1)).await.unwrap_err();
    assert_eq!(error.kind(), ErrorKind::TooLarge);
}

#[tokio::test]
async fn null_data_and_empty_data_are_both_returned_as_empty_data() {
    let fixture = Fixture::start().await;
    let client = fixture.connect().await;
    let mut raw = Raw::open(fixture.address()).await;
    for (name, data) in [("null", None), ("empty", Some(&b""[..]))] {
        let create = CreateRequest {
            path: format!("{}/{name}", fixture.root()).into(),
            data,
            acl: Some(vec![AclRecord::new(Perms::ALL, "world", "anyone")]),
            flags: 0,
        };
        raw.request(OpCode::Create, &create).await;
        let (read, stat) = soon(client.get_data(&format!("/{name}"))).await.unwrap();
        assert!(read.is_empty(), "{name}");
        assert_eq!(stat.data_length, 0, "{name}");
    }
    raw.close_session().await;
}
