//! Conversions between the client's types and those of the standard library and serde.

use std::error::Error as _;
use std::io;
use std::time::Duration;

use znode::{CreateMode, Error, ErrorKind, InvalidPath, Outcome, Zxid};
use znode_recipes::{LockError, LockErrorKind, Mutex, Queue, RecipeError};

use crate::fixture::{Fixture, soon};

#[test]
fn token_survives_numbers_texts_and_json() {
    for number in [0, 0x1_0000_0017, i64::MAX, -1, i64::MIN] {
        let token = Zxid::from(number);
        assert_eq!(i64::from(token), number);
        assert_eq!(serde_json::to_string(&token).unwrap(), number.to_string());
        assert_eq!(serde_json::from_str::<Zxid>(&number.to_string()).unwrap(), token);
        for text in [token.to_string(), number.to_string()] {
            assert_eq!(text.parse(), Ok(token));
            assert_eq!(serde_json::from_value::<Zxid>(text.into()).unwrap(), token);
        }
    }
}

#[test]
fn invalid_token_is_refused() {
    for text in ["", "0x", "ff", "0x+1", "0x-1", " 1", "0x10000000000000000", "9223372036854775808"]
    {
        let error = text.parse::<Zxid>().unwrap_err().to_string();
        assert!(error.starts_with(&format!("{text:?} is not a zxid; expected")), "{error}");
    }
    for json in ["9223372036854775808", "1.5", "null", "\"ff\""] {
        let error = serde_json::from_str::<Zxid>(json).unwrap_err().to_string();
        assert!(error.contains("a zxid"), "{error}");
    }
}

#[tokio::test]
async fn optional_version_is_checked_only_if_it_is_present() {
    let fixture = Fixture::start().await;
    let client = fixture.connect().await;
    soon(client.create("/a", "", CreateMode::Persistent)).await.unwrap();
    soon(client.set_data("/a", "1", Some(0))).await.unwrap();
    let error = soon(client.set_data("/a", "2", Some(0))).await.unwrap_err();
    assert_eq!(error.kind(), ErrorKind::BadVersion);
    soon(client.delete("/a", None)).await.unwrap();
}

#[tokio::test]
async fn io_error_keeps_the_message_the_source_and_the_outcome() {
    let fixture = Fixture::start().await;
    let client = fixture.connect().await;
    let read = async |path| -> io::Result<_> { Ok(soon(client.get_data(path)).await?) };
    let missing = read("/none").await.unwrap_err();
    assert_eq!(missing.kind(), io::ErrorKind::NotFound);
    assert_eq!(missing.to_string(), "get_data \"/none\": node does not exist");
    assert_eq!(missing.downcast::<Error>().unwrap().outcome(), Outcome::Rejected);
    let invalid = read("relative").await.unwrap_err();
    assert_eq!(invalid.kind(), io::ErrorKind::InvalidInput);
    assert!(invalid.source().unwrap().is::<InvalidPath>());
}

#[test]
fn io_error_has_the_closest_kind() {
    for (kind, expected) in [
        (ErrorKind::NodeExists, io::ErrorKind::AlreadyExists),
        (ErrorKind::NotEmpty, io::ErrorKind::DirectoryNotEmpty),
        (ErrorKind::NoAuth, io::ErrorKind::PermissionDenied),
        (ErrorKind::Timeout, io::ErrorKind::TimedOut),
        (ErrorKind::ConnectionLoss, io::ErrorKind::ConnectionReset),
        (ErrorKind::SessionExpired, io::ErrorKind::NotConnected),
        (ErrorKind::BadVersion, io::ErrorKind::Other),
    ] {
        let error = Error::new(kind, "set_data", Outcome::Unknown);
        assert_eq!(io::Error::from(error).kind(), expected, "{kind:?}");
    }
}

#[tokio::test]
async fn constructed_error_equals_that_of_a_server() {
    let fixture = Fixture::start().await;
    let client = fixture.connect().await;
    let real = soon(client.delete("/none", None)).await.unwrap_err();
    let made = Error::new(ErrorKind::NoNode, "delete", Outcome::Rejected).with_path(Some("/none"));
    assert_eq!(format!("{made} {made:?}"), format!("{real} {real:?}"));
    let expired = Error::new(ErrorKind::SessionExpired, "create", Outcome::NotSent);
    assert!(RecipeError::from(expired).is_session_over());
}

#[tokio::test]
async fn errors_of_recipes_convert_to_io_errors() {
    let fixture = Fixture::start().await;
    let client = fixture.connect().await;
    let invalid = io::Error::from(soon(Queue::new(&client, "relative").put("")).await.unwrap_err());
    assert_eq!(invalid.kind(), io::ErrorKind::InvalidInput);
    assert_eq!(invalid.downcast::<RecipeError>().unwrap().outcome(), Outcome::NotSent);

    let guard = soon(Mutex::new(&client, "/lock").lock()).await.unwrap();
    let rival = Mutex::new(&fixture.connect().await, "/lock").lock_within(Duration::ZERO);
    assert_eq!(io::Error::from(soon(rival).await.unwrap_err()).kind(), io::ErrorKind::TimedOut);
    let write =
        async || io::Error::from(soon(guard.client().delete("/none", None)).await.unwrap_err());
    assert_eq!(write().await.kind(), io::ErrorKind::NotFound);
    soon(client.delete(guard.path(), None)).await.unwrap();
    let lost = write().await;
    assert_eq!(lost.kind(), io::ErrorKind::Other);
    assert_eq!(lost.downcast::<LockError>().unwrap().kind(), LockErrorKind::LockLost);
}
