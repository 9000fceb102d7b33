//! Sequencers: how other clients verify that a lock is held.

use znode::{CreateMode, ErrorKind, Op};
use znode_recipes::{LockErrorKind, Mode, Mutex, Sequencer};
use znode_testing::TestingServer;

use crate::fixture::{Fixture, LOCK, delete, soon};

#[tokio::test]
async fn a_sequencer_is_valid_as_long_as_the_lock_is_held() {
    let fixture = Fixture::start().await;
    let (client, other) = (fixture.connect().await, fixture.connect().await);
    let guard = soon(Mutex::new(&client, LOCK).lock()).await.unwrap();
    let text = guard.sequencer().to_string();
    let sequencer: Sequencer = text.parse().unwrap();
    assert_eq!(sequencer, guard.sequencer());
    assert_eq!((sequencer.token(), sequencer.mode()), (guard.token(), Mode::Exclusive));
    assert_eq!(sequencer.session(), client.session_id());
    assert!(sequencer.path().ends_with(guard.path()) && sequencer.path() != guard.path());
    assert!(soon(sequencer.verify(&other)).await.unwrap());
    guard.release().await.unwrap();
    assert!(!soon(sequencer.verify(&other)).await.unwrap());
    // A new holder of the lock does not make the old sequencer valid again.
    let next = soon(Mutex::new(&client, LOCK).lock()).await.unwrap();
    assert!(!soon(sequencer.verify(&other)).await.unwrap());
    assert!(soon(next.sequencer().verify(&other)).await.unwrap());
    assert!(next.sequencer().token() > sequencer.token());
}

#[tokio::test]
async fn a_sequencer_stays_invalid_if_the_node_of_the_lock_is_recreated() {
    let fixture = Fixture::start().await;
    let (client, other) = (fixture.connect().await, fixture.connect().await);
    let guard = soon(Mutex::new(&client, LOCK).lock()).await.unwrap();
    let (sequencer, path) = (guard.sequencer(), guard.path().to_owned());
    delete(&other, &path).await.unwrap();
    soon(other.create(&path, "", CreateMode::Persistent)).await.unwrap();
    assert!(!soon(sequencer.verify(&other)).await.unwrap());
}

/// A transaction of another client that contains the check fails, too.
#[tokio::test]
async fn sequencer_check_fails_after_the_lock_was_released() {
    let fixture = Fixture::start().await;
    let (client, other) = (fixture.connect().await, fixture.connect().await);
    let guard = soon(Mutex::new(&client, LOCK).lock()).await.unwrap();
    let sequencer = guard.sequencer();
    let write = |path: &str| {
        let check = sequencer.check(&other).unwrap();
        other.multi([check, Op::create(path, "", CreateMode::Persistent)])
    };
    soon(write("/a")).await.unwrap();
    guard.release().await.unwrap();
    let error = soon(write("/b")).await.unwrap_err();
    assert_eq!((error.kind(), error.op_index()), (ErrorKind::NoNode, Some(0)));
    assert_eq!(soon(other.exists("/b")).await.unwrap(), None);
}

#[tokio::test]
async fn clients_can_verify_a_sequencer_if_its_lock_is_below_their_chroot() {
    let fixture = Fixture::start().await;
    let client = fixture.connect().await;
    let below = client.with_chroot("/locks").unwrap();
    soon(client.create("/locks", "", CreateMode::Persistent)).await.unwrap();
    let guard = soon(Mutex::new(&below, "/one").lock()).await.unwrap();
    let sequencer = guard.sequencer();
    assert!(soon(sequencer.verify(&client)).await.unwrap());
    assert!(soon(sequencer.verify(&below)).await.unwrap());
    for chroot in ["/lock", "/elsewhere"] {
        let elsewhere = client.with_chroot(chroot).unwrap();
        let error = soon(sequencer.verify(&elsewhere)).await.unwrap_err();
        assert_eq!(error.kind(), LockErrorKind::InvalidPath, "{chroot}");
        assert_eq!(sequencer.check(&elsewhere).unwrap_err().kind(), LockErrorKind::InvalidPath);
    }
}

/// A system that accepted such a fencing token would refuse the next holder.
#[tokio::test(start_paused = true)]
async fn sequencer_with_a_raised_fencing_token_is_invalid() {
    let server = TestingServer::start().await.unwrap();
    let client = server.connect().await.unwrap();
    let guard = soon(Mutex::new(&client, LOCK).lock()).await.unwrap();
    let path = guard.path();
    for raised_by in [0, 1] {
        let fields = format!("1:x:{:x}:{:x}", guard.token().0 + raised_by, client.session_id().0);
        // The checksum is FNV-1a.
        let mut checksum: u32 = 0x811c_9dc5;
        for byte in format!("{fields}:{path}").bytes() {
            checksum = (checksum ^ u32::from(byte)).wrapping_mul(0x0100_0193);
        }
        let sequencer: Sequencer = format!("{fields}:{checksum:08x}:{path}").parse().unwrap();
        assert_eq!(soon(sequencer.verify(&client)).await.unwrap(), raised_by == 0);
    }
}
