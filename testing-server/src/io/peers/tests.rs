//! Tests of connections between servers: the other side does not read or does not answer, or this
//! server cannot listen yet. No test waits for a time limit, because the clock is paused then.

use std::time::Duration;

use tokio::io::{AsyncReadExt, AsyncWriteExt, duplex};
use tokio::net::{TcpListener, TcpStream};
use tokio::sync::mpsc::unbounded_channel;
use tokio::time::{pause, sleep, timeout};
use znode::__private::proto::Zxid;
use znode::CreateMode;

use super::switchboard::Switchboard;
use super::tcp::TcpPeers;
use super::{Command, Network, run};
use crate::core::input::LinkKind;
use crate::core::settings::Settings;
use crate::ensemble::quorum::Sid;
use crate::ensemble::zab::leader::put_promise;
use crate::ensemble::zab::packet::{Kind, LearnerInfo, PROTOCOL, put_record};
use crate::io::connection::Connection;
use crate::io::descriptors::Descriptors;
use crate::io::engine::Shared;
use crate::{ClusterSpec, TestingCluster};

/// The length of a node's data. A pipe between two servers cannot buffer that much.
const LARGE: usize = 900_000;

const MINUTE: Duration = Duration::from_secs(60);

/// The length of the packet with which a leader proposes its epoch.
const LEADER_INFO_LEN: usize = 24;

/// While the leader sends the data that a learner lacks, the learner may take long to read it, but
/// it must read. The leader also sends each new write.
#[tokio::test]
async fn leader_gives_up_a_learner_that_does_not_read() {
    let switchboard = Switchboard::default();
    let cluster = TestingCluster::start_on(ClusterSpec::new(1), switchboard.clone()).await.unwrap();
    let client = cluster.connect().await.unwrap();
    client.create("/large", vec![7; LARGE], CreateMode::Persistent).await.unwrap();

    let mut learner = switchboard.plug(Sid(2)).dial(LinkKind::Quorum, Sid(1)).unwrap();
    let mut packet = Vec::new();
    let info = LearnerInfo { sid: 2, protocol: PROTOCOL, config_version: 0 };
    put_record(Kind::FollowerInfo, Zxid::ZERO, &info, &mut packet);
    learner.write_all(&packet).await.unwrap();
    learner.read_exact(&mut [0; LEADER_INFO_LEN]).await.unwrap();
    packet.clear();
    put_promise(Zxid::ZERO, None, &mut packet);
    learner.write_all(&packet).await.unwrap();

    pause();
    for _ in 0..60 {
        client.create("/n-", "", CreateMode::PersistentSequential).await.unwrap();
        sleep(Duration::from_secs(1)).await; // This moves the paused clock.
    }
    let mut received = Vec::new();
    learner.read_to_end(&mut received).await.unwrap();
    assert!(received.len() < LARGE, "the leader has waited for the learner");
}

/// Accepts a connection for elections, over which only these bytes arrive. Returns whether the
/// server closes it.
async fn is_closed_after(bytes: &[u8]) -> bool {
    let shared = Shared::new(Settings::fixed());
    let link = shared.open_link();
    let (mut other, ours) = duplex(64);
    other.write_all(bytes).await.unwrap();
    let connection = Connection::link(shared, link, LinkKind::Election, true, ours);
    timeout(MINUTE, connection).await.is_ok()
}

#[tokio::test(start_paused = true)]
async fn election_connection_without_a_greeting_is_closed() {
    // A protocol version, the number of a server, and an address with its length.
    let greeting = [&[0; 19][..], &[1, b'h']].concat();
    assert!(is_closed_after(b"").await);
    assert!(is_closed_after(&greeting[..20]).await);
    assert!(!is_closed_after(&greeting).await);
}

#[tokio::test]
async fn server_connects_to_others_while_its_own_port_is_in_use() {
    let busy = TcpListener::bind("127.0.0.1:0").await.unwrap();
    let other = TcpListener::bind("127.0.0.1:0").await.unwrap();
    let peers = TcpPeers::with_election_ports(&[busy.local_addr().unwrap().port()]);
    let (sender, commands) = unbounded_channel();
    let addresses = vec![("127.0.0.1".to_owned(), other.local_addr().unwrap().port())];
    sender.send(Command::Dial { kind: LinkKind::Election, to: Sid(2), addresses }).unwrap();
    let shared = Shared::new(Settings::fixed());
    let server = run(shared, Descriptors::read(false), Network::Tcp(peers), commands);
    tokio::select! {
        () = server => panic!("the server has stopped"),
        accepted = timeout(MINUTE, other.accept()) => {
            accepted.expect("the server does not connect").unwrap();
        }
    }
}

#[tokio::test(start_paused = true)]
async fn server_listens_at_a_port_as_soon_as_it_is_free() {
    let busy = TcpListener::bind("127.0.0.1:0").await.unwrap();
    let address = busy.local_addr().unwrap();
    let (shared, descriptors) = (Shared::new(Settings::fixed()), Descriptors::read(false));
    let mut listeners = TcpPeers::with_election_ports(&[address.port()]).listeners();
    assert!(timeout(MINUTE, listeners.accept(&shared, descriptors)).await.is_err());
    drop(busy);
    assert!(timeout(MINUTE, listeners.accept(&shared, descriptors)).await.is_err());
    let client = TcpStream::connect(address).await.expect("the server listens");
    let accepted = timeout(MINUTE, listeners.accept(&shared, descriptors)).await;
    let (kind, _, from) = accepted.expect("the server accepts connections");
    assert_eq!((kind, from), (LinkKind::Election, client.local_addr().unwrap()));
}

/// Otherwise, the server would listen nowhere while it looks up the host of the new address.
#[tokio::test]
async fn new_address_does_not_interrupt_listening_at_the_others() {
    let free = [0; 2].map(|port| std::net::TcpListener::bind(("127.0.0.1", port)).unwrap());
    let [first, second] = free.map(|listener| listener.local_addr().unwrap().port());
    let mut listeners = TcpPeers::with_election_ports(&[first]).listeners();
    let waiting = TcpStream::connect(("127.0.0.1", first)).await.unwrap();
    listeners.move_to(&TcpPeers::with_election_ports(&[first, second]));
    let shared = Shared::new(Settings::fixed());
    let accepted = timeout(MINUTE, listeners.accept(&shared, Descriptors::read(false))).await;
    let (_, _, from) = accepted.expect("the connection is still there");
    assert_eq!(from, waiting.local_addr().unwrap());
    assert!(TcpStream::connect(("127.0.0.1", second)).await.is_ok());
}
