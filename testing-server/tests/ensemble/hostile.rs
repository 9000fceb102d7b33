//! Invalid messages at the ports for other servers, and damaged files.

use std::fs;
use std::path::Path;

use tokio::io::{AsyncReadExt, AsyncWriteExt};
use tokio::net::TcpStream;
use znode::CreateMode;
use znode_tests::support::allow_many_open_files;

use crate::judge::agree;
use crate::load::Load;
use crate::processes::{Ensemble, Kind, UNSYNCED, soon, turn};

const FOLLOWER_INFO: i32 = 11;
const LEADER_INFO: i32 = 17;
const ACK_EPOCH: i32 = 18;
const REQUEST: i32 = 1;
const PROPOSAL: i32 = 2;
const ACK: i32 = 3;
const PING: i32 = 5;
const REVALIDATE: i32 = 6;

/// Numbers of servers: one that is in no configuration, and one that is not valid.
const UNKNOWN: i64 = 77;
const INVALID: i64 = i64::MIN;

/// Encodes a packet between a leader and a learner.
fn packet(kind: i32, zxid: i64, data: &[u8]) -> Vec<u8> {
    let len = i32::try_from(data.len()).unwrap();
    let start = [&kind.to_be_bytes()[..], &zxid.to_be_bytes(), &len.to_be_bytes()].concat();
    [&start[..], data, &(-1_i32).to_be_bytes()].concat()
}

/// Encodes the first packet of a learner, with its number.
fn info(sid: i64, version: i32) -> Vec<u8> {
    let data = [&sid.to_be_bytes()[..], &version.to_be_bytes(), &[0; 8]].concat();
    packet(FOLLOWER_INFO, 0, &data)
}

/// Encodes the first message of a server to the election port.
fn greeting(version: i64, sid: i64, address: &[u8]) -> Vec<u8> {
    let len = i32::try_from(address.len()).unwrap();
    let start = [version.to_be_bytes(), sid.to_be_bytes()].concat();
    [&start[..], &len.to_be_bytes(), address].concat()
}

/// Encodes a vote: the voter's state, the leader that it proposes, and the leader's last zxid,
/// election round and epoch.
fn vote(state: i32, leader: i64, zxid: i64, round: i64, epoch: i64) -> Vec<u8> {
    let longs = [leader, zxid, round, epoch].map(i64::to_be_bytes).concat();
    let body = [&state.to_be_bytes()[..], &longs, &2_i32.to_be_bytes(), &[0; 4]].concat();
    [&i32::try_from(body.len()).unwrap().to_be_bytes()[..], &body].concat()
}

/// Messages to the election port.
fn election_messages(member: i64) -> Vec<Vec<u8>> {
    let valid = |sid| greeting(-65_536, sid, b"127.0.0.1:1");
    let then = |sid, more: &[u8]| [&valid(sid)[..], more].concat();
    let mut oversized = valid(UNKNOWN);
    oversized[16..20].copy_from_slice(&i32::MAX.to_be_bytes());
    vec![
        b"GET / HTTP/1.1\r\nHost: localhost\r\n\r\n".to_vec(),
        vec![0; 4096],
        vec![0xff; 4096],
        oversized,
        valid(member)[..10].to_vec(),
        greeting(-1, member, b"127.0.0.1:1"),
        greeting(-65_535, member, b"|||"),
        greeting(-65_536, member, b"\xff\xfe"),
        greeting(-65_536, member, b"127.0.0.1:99999"),
        valid(INVALID),
        valid(-1),
        then(UNKNOWN, &i32::MAX.to_be_bytes()),
        then(UNKNOWN, &(-5_i32).to_be_bytes()),
        then(UNKNOWN, &[0, 0, 0, 3, 1, 2, 3]),
        then(UNKNOWN, &vote(0, UNKNOWN, i64::MAX, i64::MAX, i64::MAX)),
        then(member, &vote(0, UNKNOWN, i64::MAX, i64::MAX, i64::MAX)),
        then(member, &vote(9, member, i64::MIN, i64::MIN, i64::MIN)),
        then(member, &vote(2, member, 0, 0, 0)),
        // The same vote 50 times.
        then(UNKNOWN, &vote(0, UNKNOWN, 0, 1, 0).repeat(50)),
    ]
}

/// First messages to the port for learners.
fn learner_messages() -> Vec<Vec<u8>> {
    let mut oversized = info(UNKNOWN, 0x1_0000);
    oversized[12..16].copy_from_slice(&i32::MAX.to_be_bytes());
    let mut identities = info(UNKNOWN, 0x1_0000);
    let end = identities.len() - 4;
    identities[end..].copy_from_slice(&i32::MAX.to_be_bytes());
    vec![
        b"GET / HTTP/1.1\r\nHost: localhost\r\n\r\n".to_vec(),
        vec![0; 4096],
        vec![0xff; 4096],
        oversized,
        identities,
        info(UNKNOWN, 0x1_0000)[..9].to_vec(),
        info(UNKNOWN, 1),
        packet(FOLLOWER_INFO, 0, b"short"),
        packet(FOLLOWER_INFO, i64::MIN, &[0xff; 20]),
        packet(ACK, 1, b""),
        packet(PROPOSAL, i64::MAX, &[7; 100]),
        info(UNKNOWN, 0x1_0000).repeat(3),
    ]
}

/// Messages of a learner that was accepted.
fn follower_messages() -> Vec<Vec<u8>> {
    let request = |op: i32, body: &[u8]| {
        let start = [&7_i64.to_be_bytes()[..], &1_i32.to_be_bytes(), &op.to_be_bytes()].concat();
        packet(REQUEST, -1, &[&start[..], body].concat())
    };
    vec![
        packet(ACK, i64::MAX, b""),
        packet(ACK, -1, b"").repeat(100),
        packet(PING, 0, b"half of a session"),
        packet(REVALIDATE, -1, b""),
        packet(REVALIDATE, -1, &[0xff; 12]),
        packet(REQUEST, -1, b"nothing"),
        request(9999, b""),
        request(1, b"no create"),
        request(14, &[0xff; 64]),
        request(-10, b""),
        request(-11, b""),
        packet(PROPOSAL, i64::MAX, &[7; 100]),
        packet(LEADER_INFO, i64::MAX, &[7; 4]),
    ]
}

/// Sends bytes, and returns the connection, which stays open until it is dropped.
async fn send(address: &str, bytes: &[u8]) -> Option<TcpStream> {
    let mut stream = TcpStream::connect(address).await.ok()?;
    stream.write_all(bytes).await.ok()?;
    Some(stream)
}

/// Connects to a leader as a follower, and takes the first steps until the leader accepts the
/// messages of a follower.
async fn follow(address: &str, bytes: &[u8]) -> Option<TcpStream> {
    let mut stream = send(address, &info(UNKNOWN, 0x1_0000)).await?;
    let mut asked = [0; 24];
    soon(stream.read_exact(&mut asked)).await.ok()?;
    assert_eq!(asked[..4], LEADER_INFO.to_be_bytes());
    let epoch = i64::from_be_bytes(asked[4..12].try_into().unwrap());
    // With the first zxid of the epoch, the leader has little to send.
    let promise = packet(ACK_EPOCH, epoch, &(-1_i32).to_be_bytes());
    let talk = [&promise[..], &packet(ACK, epoch, b""), bytes].concat();
    stream.write_all(&talk).await.ok()?;
    Some(stream)
}

#[tokio::test]
async fn invalid_messages_do_not_stop_a_server_or_an_election() {
    allow_many_open_files();
    let _turn = turn().await;
    let mut ensemble = Ensemble::start(&[Kind::Ours; 3], 0, &["syncLimit=10", UNSYNCED]).await;
    let mut load = Load::start(ensemble.connect_string(), 2).await;
    load.goes_on(20).await;
    let leader = ensemble.leader().await;
    let mut open = Vec::new();
    for number in 1..=3 {
        let (quorum, election) = ensemble.member(number).peer_ports(number);
        // The server's own number, a larger one and a smaller one are handled differently.
        for sid in 1..=3 {
            for bytes in election_messages(sid) {
                open.extend(send(&election, &bytes).await);
            }
        }
        // A server keeps fewer connections than this.
        for _ in 0..100 {
            open.extend(send(&election, b"").await);
        }
        if number == leader {
            for bytes in learner_messages() {
                open.extend(send(&quorum, &bytes).await);
            }
            for bytes in follower_messages() {
                open.extend(follow(&quorum, &bytes).await);
            }
            for _ in 0..50 {
                open.extend(send(&quorum, b"").await);
            }
        } else {
            assert!(send(&quorum, b"").await.is_none(), "{number} acts as a leader");
        }
        load.goes_on(30).await;
    }
    assert_eq!(ensemble.leader().await, leader, "the leader has lost its role");
    // While all those connections are still open, another leader is elected.
    ensemble.member(leader).kill();
    load.goes_on(30).await;
    ensemble.member(leader).start();
    ensemble.serves(leader).await;
    // A connection that claims to be from another server can replace the connection of that server,
    // until that server connects again.
    let leader = ensemble.leader().await;
    let (quorum, _) = ensemble.member(leader).peer_ports(leader);
    for sid in 1..=3 {
        open.extend(send(&quorum, &info(sid, 0x1_0000)).await);
    }
    load.goes_on(30).await;
    drop(open);
    for number in 1..=3 {
        assert!(ensemble.member(number).is_running());
    }
    agree(&mut ensemble, load).await;
}

/// Damages a file, and checks that the server names it and does not start. Then restores the file.
async fn refuses(ensemble: &mut Ensemble, file: &Path, damaged: &[u8], why: &str) {
    let whole = fs::read(file).unwrap();
    fs::write(file, damaged).unwrap();
    let member = ensemble.member(1);
    member.start();
    assert!(!member.ended().await.success());
    let log = fs::read_to_string(member.log()).unwrap();
    let name = file.file_name().unwrap().to_str().unwrap();
    assert!(log.lines().any(|line| line.contains(name) && line.contains(why)), "{log}");
    fs::write(file, whole).unwrap();
}

/// The error names the file.
#[tokio::test]
async fn a_server_with_a_damaged_file_refuses_to_start() {
    let _turn = turn().await;
    let mut ensemble = Ensemble::start(&[Kind::Ours; 3], 0, &[]).await;
    let client = ensemble.member(1).connect().await;
    for i in 0..50 {
        soon(client.create(&format!("/n{i}"), [7; 100], CreateMode::Persistent)).await.unwrap();
    }
    soon(client.close()).await.unwrap();
    ensemble.member(1).kill();
    let data = ensemble.member(1).data();
    let newest = |prefix: &str| {
        let entries = fs::read_dir(&data).unwrap().map(|entry| entry.unwrap().path());
        let named = |path: &std::path::PathBuf| {
            path.file_name().unwrap().to_str().unwrap().starts_with(prefix)
        };
        entries.filter(named).max().unwrap()
    };
    let log = newest("log.");
    let mut bytes = fs::read(&log).unwrap();
    bytes[1000] ^= 1;
    refuses(&mut ensemble, &log, &bytes, "checksum").await;
    let epoch = data.join("currentEpoch");
    refuses(&mut ensemble, &epoch, b"one", "not \"one\"").await;
    let accepted = data.join("acceptedEpoch");
    refuses(&mut ensemble, &accepted, b"0", "is older than epoch").await;
    let snapshot = newest("snapshot.");
    refuses(&mut ensemble, &snapshot, b"no snapshot", "does not start with the header").await;
    let id = data.parent().unwrap().join("myid");
    refuses(&mut ensemble, &id, b"one", "myid").await;

    ensemble.member(1).start();
    ensemble.serves(1).await;
    let mut load = Load::start(ensemble.connect_string(), 1).await;
    load.goes_on(20).await;
    agree(&mut ensemble, load).await;
}
