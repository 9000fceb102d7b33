//! The client's public names.

use std::time::Duration;

use znode::path::validate_sequential;
use znode::{
    Client, Connector, CreateMode, DigestMd5, Error, ErrorCode, HostPort, InvalidAcl,
    InvalidConnectString, Moment, Path, Perms, RetryPolicy, Scheme, Secret, Stat, SupervisorEvent,
    TappedKind, TcpConnector, TlsFault, TlsOptions, Version, Zxid,
};

use crate::{expect_type, types_exist};

#[test]
fn client_types_and_variants_of_the_released_version_still_exist() {
    types_exist!(
        znode::ClientInfo,
        znode::ClientStats,
        znode::DefaultWatch,
        znode::EventStream,
        znode::Follower,
        znode::InvalidTree,
        znode::NearestFirst,
        znode::PersistentWatcher,
        znode::StateStream,
        znode::SupervisedEphemeral,
        znode::SupervisedWatcher,
        znode::SupervisorEvents,
        znode::Typed<u8>,
        znode::TypedWatched<u8>,
        znode::Walk,
    );
    let codes = [
        ErrorCode::ApiError,
        ErrorCode::DataInconsistency,
        ErrorCode::InvalidCallback,
        ErrorCode::OperationTimeout,
        ErrorCode::ReconfigDisabled,
        ErrorCode::ReconfigInProgress,
        ErrorCode::RequestTimeout,
        ErrorCode::RuntimeInconsistency,
        ErrorCode::SessionMoved,
        ErrorCode::SystemError,
        ErrorCode::ThrottledOp,
        ErrorCode::UnknownSession,
    ];
    assert_eq!(codes.len(), 12);
    let faults = [TlsFault::BadCertificate, TlsFault::InvalidName, TlsFault::Revoked];
    assert_eq!(faults.len(), 3);
}

#[test]
fn programs_can_still_match_the_errors_of_the_released_version() {
    let invalid = "host:99999".parse::<znode::ConnectString>().unwrap_err();
    assert!(matches!(invalid, InvalidConnectString::Port { .. }));
    let invalid = "".parse::<znode::ConnectString>().unwrap_err();
    assert!(matches!(invalid, InvalidConnectString::NoHost(_)));
    let invalid = "host/a//b".parse::<znode::ConnectString>().unwrap_err();
    assert!(matches!(invalid, InvalidConnectString::Chroot(_)));

    let is_of_acl = |error| {
        matches!(error, InvalidAcl::Digest | InvalidAcl::EmptyList | InvalidAcl::EmptyScheme)
    };
    assert!(is_of_acl(InvalidAcl::EmptyList));
    let is_notification = |kind| matches!(kind, TappedKind::Notification { .. });
    assert!(!is_notification(TappedKind::Garbled));
    let _ = |event| {
        matches!(event, SupervisorEvent::Unreachable { .. } | SupervisorEvent::WatchRefused { .. })
    };
}

/// The small types are, for example, `Path`, `Perms` and `Version`.
#[test]
fn methods_of_small_client_types_still_exist() {
    assert!(validate_sequential("/a/b-").is_ok());
    let path = Path::parse("/a/b").unwrap();
    assert_eq!(path.components().collect::<Vec<_>>(), ["a", "b"]);
    assert!(Perms::ALL.intersects(Perms::READ));
    assert!(Version::ANY.admits(Version(3)));
    assert!(Moment::from_nanos(1) < Moment::NEVER);
    assert_eq!(Secret::new("word").expose(), b"word");
    assert_eq!(Stat::LEN, 68);
    assert!(TcpConnector.supports(Scheme::Tcp));
    let _ = DigestMd5::new("user", "word").digest_uri("zookeeper/zk-sasl-md5");
    let _ = TlsOptions::new().system_roots();
    let _: fn(&HostPort) -> &str = HostPort::configured_name;
}

/// Calls that need a server are compiled, but not run.
#[expect(dead_code, reason = "compiled, and not run")]
async fn calls(client: Client) -> Result<(), Error> {
    let created = client.find_protected("/a-", CreateMode::EphemeralSequential, Zxid(1)).await?;
    expect_type::<Option<znode::Created>>(created);
    expect_type::<Stat>(client.until_written(|| client.set_data("/a", "", Version::ANY)).await?);
    let policy = RetryPolicy::exponential(Duration::from_millis(10), Duration::from_secs(1));
    let policy = policy.attempts_max(3).elapsed_max(Duration::from_secs(5));
    let read = policy.run_if(&client, |_| false, || client.get_data("/a")).await?;
    expect_type::<(bytes::Bytes, Stat)>(read);
    Ok(())
}

/// This compiles only as long as no other type converts into `Error`.
#[tokio::test]
async fn error_type_of_an_async_block_is_still_inferred() -> Result<(), Error> {
    let number = async { Ok(7) }.await?;
    assert_eq!(number, 7);
    Ok(())
}
