//! Tests of the order of a connection's requests, and of the limit on its replies.

use std::collections::VecDeque;

use proptest::prelude::*;

use super::*;
use crate::core::outbox::REPLIES_LEN_MAX;

/// The length of the data of a large node.
const LARGE: usize = 300_000;

fn auth(scheme: &str) -> AuthRequest<'_> {
    AuthRequest { kind: 0, scheme: scheme.into(), auth: Some(b"me:pw") }
}

fn xids(world: &mut World, conn: ConnId) -> Vec<Xid> {
    std::iter::from_fn(|| world.take(conn)).map(|answer| answer.header.xid).collect()
}

/// Returns a server with a slow disk, and a connection whose connect request waits for that disk.
fn connecting() -> (World, ConnId) {
    let mut world = World::new();
    world.slow_disk = true;
    let c = world.accept();
    world.handshake(c, &hello(1000, SessionId::NONE, &[]));
    (world, c)
}

#[test]
fn handshake_is_answered_before_the_credentials_behind_it() {
    let (mut world, c) = connecting();
    let sent = [
        world.send(c, OpCode::Auth.code(), &auth("digest")),
        world.send(c, OpCode::Sasl.code(), &SaslRequest { token: Some(b"") }),
        world.send(c, OpCode::Auth.code(), &auth("unknown")),
    ];
    assert_eq!((world.take_frame(c), world.is_closed(c)), (None, false));
    world.persist();
    assert_ne!(world.connect_response(c).0, SessionId::NONE);
    assert_eq!(xids(&mut world, c), sent);
    assert!(world.is_closed(c), "the last credentials were refused");
}

#[test]
fn client_that_has_stopped_sending_gets_all_its_replies() {
    let (mut world, c) = connecting();
    let sent = [
        world.send(c, OpCode::Create.code(), &create("/a", 0)),
        world.send(c, OpCode::Exists.code(), &read("/a", false)),
    ];
    world.step(Input::Ended { conn: c });
    world.persist();
    world.connect_response(c);
    assert!(!world.is_closed(c));
    world.persist();
    assert_eq!(xids(&mut world, c), sent);
    assert!(world.is_closed(c));
}

#[test]
fn writes_with_reads_between_them_share_one_write_to_the_disk() {
    let (mut world, c) = connecting();
    world.persist();
    world.connect_response(c);
    for _ in 0..200 {
        world.send(c, OpCode::SetData.code(), &set_data("/", b"x", -1));
        world.send(c, OpCode::GetData.code(), &read("/", false));
    }
    world.persist();
    assert_eq!(xids(&mut world, c).len(), 400);
}

#[test]
fn requests_that_wait_for_a_slow_client_keep_its_session_and_throttle_nobody() {
    let mut world = World::with(Settings::with_rules(|rules| rules.outstanding_max = 10));
    let (c, ..) = world.connect_for(1000);
    world.set_data(c, "/", &vec![0; LARGE]);
    world.slow_clients = true;
    for _ in 0..20 {
        world.send(c, OpCode::GetData.code(), &read("/", false));
    }
    for _ in 0..10 {
        world.pass(Duration::from_millis(500));
        assert!(!world.core.replica.is_throttled(c) && !world.core.replica.is_full());
        world.send(c, OpCode::Ping.code(), &Empty);
    }
    assert!(!world.is_closed(c));
    world.pass(Duration::from_millis(1100));
    assert!(world.is_closed(c), "a silent client still expires");
}

#[test]
fn client_with_a_full_inbox_keeps_its_session_while_it_reads() {
    let mut world = World::new();
    let (c, ..) = world.connect_for(1000);
    world.set_data(c, "/", &vec![0; 4 * LARGE]);
    world.slow_clients = true;
    world.send(c, OpCode::GetData.code(), &read("/", false));
    for _ in 0..20 {
        world.send(c, OpCode::SetData.code(), &set_data("/", &vec![0; LARGE], -1));
    }
    assert!(world.core.replica.is_throttled(c));
    for written in 0..10 {
        world.pass(Duration::from_millis(500));
        world.step(Input::Written { conn: c, unsent: 4 * LARGE - written });
    }
    assert!(!world.is_closed(c));
    world.pass(Duration::from_millis(1100));
    assert!(world.is_closed(c), "a client that stops reading expires");
}

#[test]
fn long_access_control_lists_between_writes_count_towards_the_limit() {
    let mut world = World::new();
    let c = world.connect();
    let mut list = open();
    list.push(AclRecord::new(Perms::READ, "digest", format!("{}:hash", "u".repeat(LARGE))));
    assert_eq!(world.error(c, OpCode::SetAcl, &set_acl("/", list, -1)), ErrorCode::Ok);
    world.read_replies(c);
    (world.slow_disk, world.slow_clients) = (true, true);
    for _ in 0..20 {
        world.send(c, OpCode::SetData.code(), &set_data("/", b"", -1));
        world.send(c, OpCode::GetAcl.code(), &at("/"));
    }
    world.persist_all();
    assert!((LARGE..REPLIES_LEN_MAX + LARGE).contains(&world.take_bytes(c).len()));
}

/// What a client, the network or the disk does next.
#[derive(Debug, Clone, Copy)]
enum Step {
    /// Sets the data of the root to this many bytes.
    Write(usize),
    /// Sends this many reads of the root.
    Reads(usize),
    MultiRead,
    Auth,
    Persist,
    ReadReplies,
}

fn step() -> impl Strategy<Value = Step> {
    prop_oneof![
        3 => prop_oneof![0..100_usize, Just(LARGE)].prop_map(Step::Write),
        3 => (1..12_usize).prop_map(Step::Reads),
        1 => Just(Step::MultiRead),
        1 => Just(Step::Auth),
        2 => Just(Step::Persist),
        2 => Just(Step::ReadReplies),
    ]
}

/// A client that knows what each of its replies must be.
struct Pipeline {
    world: World,
    conn: ConnId,
    /// The xid of each unanswered request. For a read, also the length of the data.
    expected: VecDeque<(Xid, Option<usize>)>,
    /// The length of the data after the last write that was sent.
    len: usize,
}

impl Pipeline {
    fn send(&mut self, op: OpCode, body: &impl Encode) {
        let xid = self.world.send(self.conn, op.code(), body);
        self.expected.push_back((xid, (op == OpCode::GetData).then_some(self.len)));
    }

    fn run(&mut self, step: Step) {
        match step {
            Step::Write(len) => {
                self.len = len;
                self.send(OpCode::SetData, &set_data("/", &vec![0; len], -1));
            }
            Step::Reads(count) => {
                (0..count).for_each(|_| self.send(OpCode::GetData, &read("/", false)));
            }
            Step::MultiRead => {
                let ops = vec![MultiOp::GetData(read("/", false))];
                self.send(OpCode::MultiRead, &MultiRequest { ops });
            }
            Step::Auth => self.send(OpCode::Auth, &auth("digest")),
            Step::Persist => self.world.persist(),
            Step::ReadReplies => {
                while let Some(answer) = self.world.take(self.conn) {
                    let (xid, len) = self.expected.pop_front().unwrap();
                    assert_eq!(answer.header.xid, xid);
                    if let Some(len) = len {
                        assert_eq!(answer.read::<DataReply<'_>>().data.unwrap().len(), len);
                    }
                }
                self.world.read_replies(self.conn);
            }
        }
        let unread = self.world.received[&self.conn].len();
        assert!(unread < REPLIES_LEN_MAX + 2 * LARGE, "{unread} bytes of replies");
    }
}

proptest! {
    #[test]
    fn pipeline_is_answered_in_order_with_bounded_replies(
        steps in proptest::collection::vec(step(), 0..20),
    ) {
        let mut world = World::new();
        let conn = world.connect();
        world.set_data(conn, "/", b"");
        (world.slow_disk, world.slow_clients) = (true, true);
        let mut pipeline = Pipeline { world, conn, expected: VecDeque::new(), len: 0 };
        steps.into_iter().for_each(|step| pipeline.run(step));
        for _ in 0..=pipeline.expected.len() {
            pipeline.run(Step::Persist);
            pipeline.run(Step::ReadReplies);
        }
        prop_assert_eq!(pipeline.expected, []);
        prop_assert_eq!(pipeline.world.core.replica.order.in_progress(), 0);
    }
}
