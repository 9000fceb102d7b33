//! Draws a stream of actions from a seed. They are valid, invalid and malformed. They use only few
//! paths, so that many of them concern the same node.

use znode::__private::Random;
use znode::__private::proto::requests::*;
use znode::__private::proto::{AclRecord, Encode, OpCode, Perms};

use super::plan::{Action, Damage, Handshake, Kind, Password, ROOT, Request, Resume, SLOTS};
use super::weighted::Weighted;

/// Draws `len` actions. With `quotas`, the stream sets quotas, and sends each request only after
/// the last reply, because Apache updates the usage later than it replies.
pub(crate) fn stream(seed: u64, len: usize, quotas: bool) -> Vec<Action> {
    let mut generator = Generator { quotas, ..Generator::new(seed) };
    (0..len).map(|_| generator.action()).collect()
}

/// Returns the request that creates the root of a stream.
pub(crate) fn create_root() -> Request {
    let body = CreateRequest { path: ROOT.into(), data: None, acl: Some(open()), flags: 0 };
    request(OpCode::Create.code(), 1, &body)
}

/// Returns requests that create an ephemeral node, and a watch of each kind.
pub(crate) fn some_watches() -> Vec<Request> {
    let node = format!("{ROOT}/ephemeral");
    let acl = Some(open());
    let create = CreateRequest { path: node.as_str().into(), data: None, acl, flags: 1 };
    let read = |path: &str| ReadRequest { path: path.to_owned().into(), watch: true };
    let add = |path: &str, mode| AddWatchRequest { path: path.to_owned().into(), mode };
    vec![
        request(OpCode::Create.code(), 2, &create),
        request(OpCode::GetData.code(), 3, &read(&node)),
        request(OpCode::GetChildren.code(), 4, &read(ROOT)),
        request(OpCode::AddWatch.code(), 5, &add(ROOT, 0)),
        request(OpCode::AddWatch.code(), 6, &add("/no-such-node", 1)),
    ]
}

/// The state of the generator.
pub(crate) struct Generator {
    pub(crate) random: Random,
    xid: i32,
    quotas: bool,
    /// Whether writes may be damaged, or have null as their access control list, which Apache's
    /// server cannot decode in a multi.
    pub(crate) undecodable_writes: bool,
}

impl Generator {
    pub(crate) fn new(seed: u64) -> Self {
        Self { random: Random::new(seed), xid: 0, quotas: false, undecodable_writes: true }
    }

    fn action(&mut self) -> Action {
        let slot = self.random.below(SLOTS);
        let kind = match self.random.weighted(&[880, 30, 12, 6, 12, 30, 8, 10]) {
            0 => Kind::Batch(self.batch()),
            1 => Kind::Batch(vec![self.auth()]),
            2 => Kind::Fatal(vec![self.fatal()]),
            3 => Kind::Bytes(self.bytes()),
            4 => Kind::Cut,
            5 => Kind::Handshake(self.handshake()),
            6 => Kind::OtherProtocol(self.other_protocol()),
            _ => {
                let mut requests = self.batch();
                requests.push(self.request(OpCode::CloseSession, &Nothing));
                Kind::Fatal(requests)
            }
        };
        Action { slot, kind }
    }

    /// Returns one request in most cases, and sometimes several.
    fn batch(&mut self) -> Vec<Request> {
        let len = if self.quotas || self.random.chance(70) { 1 } else { 2 + self.random.below(7) };
        let mut requests = Vec::with_capacity(len);
        for _ in 0..len {
            requests.push(self.operation());
            // Apache still checks the next requests with the old access control list.
            if requests.last().is_some_and(|last| last.op == OpCode::SetAcl.code()) {
                break;
            }
        }
        requests
    }

    pub(crate) fn request(&mut self, op: OpCode, body: &impl Encode) -> Request {
        self.xid += 1;
        let odd = [0, -4, -8, -2, i32::MAX, i32::MIN, -100];
        let xid = if self.random.chance(2) { *self.random.pick(&odd) } else { self.xid };
        request(op.code(), xid, body)
    }

    pub(crate) fn operation(&mut self) -> Request {
        if self.quotas && self.random.chance(15) {
            return self.quota();
        }
        let mut request = match self.random.weighted(&[5, 3, 2]) {
            0 => self.write(),
            1 => self.read(),
            _ => self.watching(),
        };
        if self.random.chance(4) && (self.undecodable_writes || !request.is_write()) {
            request.damage = match self.random.below(5) {
                0 | 1 => Damage::Truncate(self.random.below(request.body.len().max(1))),
                2 => Damage::Append(0),
                _ => {
                    // The bytes that contain the path of the root stay the same.
                    let after = 4 + ROOT.len() + 1;
                    Damage::Flip(
                        after + self.random.below(200),
                        u8::try_from(self.random.below(8)).unwrap(),
                    )
                }
            };
            if request.op == OpCode::CreateTtl.code() {
                request.damage = Damage::Truncate(self.random.below(request.body.len()));
            }
        }
        request
    }

    pub(crate) fn auth(&mut self) -> Request {
        let digests: [&[u8]; 6] = [b"u1:p1", b"u1:p1", b"u2:p2", b"u2", b"", b":p"];
        let (scheme, auth) = match self.random.weighted(&[20, 2, 1]) {
            0 => ("digest", *self.random.pick(&digests)),
            1 => ("ip", &b"ignored"[..]),
            _ => ("digest", &b"super:secret"[..]),
        };
        let body = AuthRequest { kind: 0, scheme: scheme.into(), auth: Some(auth) };
        request(OpCode::Auth.code(), -4, &body)
    }

    /// Returns a request that ends the connection. Apache replies to it before it has finished
    /// earlier requests.
    pub(crate) fn fatal(&mut self) -> Request {
        let unknown = [0, -1, 10, 13, 20, 23, 99, 108, 1000, -12, i32::MIN];
        self.xid += 1;
        match self.random.below(3) {
            0 | 1 => request(*self.random.pick(&unknown), self.xid, &Nothing),
            _ => {
                let scheme = *self.random.pick(&["world", "super", "auth", "nobody", ""]);
                let auth = Some(&b"x"[..]);
                let body = AuthRequest { kind: 0, scheme: scheme.into(), auth };
                let mut last = request(OpCode::Auth.code(), -4, &body);
                if self.random.chance(30) {
                    last.damage = Damage::Truncate(self.random.below(last.body.len()));
                }
                last
            }
        }
    }

    /// Returns bytes that are not a request.
    fn bytes(&mut self) -> Vec<u8> {
        match self.random.below(4) {
            0 => vec![0xff, 0xff, 0xff, 0xff],
            1 => vec![0x00, 0x10, 0x00, 0x00],
            2 => vec![0, 0, 0, 4, 0, 0, 0, 1],
            _ => vec![0, 0, 0, 0],
        }
    }

    fn handshake(&mut self) -> Handshake {
        let mut handshake = Handshake::new();
        match self.random.weighted(&[20, 4, 2, 6]) {
            0 => handshake.session = Resume::Known(self.random.below(100)),
            1 => {
                handshake.session =
                    Resume::Unknown(*self.random.pick(&[1, -1, i64::MIN, 0x0200_0000]));
            }
            2 => handshake.password = Password::Null,
            _ => {}
        }
        if self.random.chance(15) {
            handshake.password =
                *self.random.pick(&[Password::Wrong, Password::Short, Password::Null]);
        }
        if self.random.chance(10) {
            handshake.zxid_ahead = *self.random.pick(&[1, 1000, -1, -1000, i64::MAX]);
        }
        // No session may expire during the stream.
        handshake.timeout_ms = *self.random.pick(&[60_000, 60_000, 59_999, 61_000, i32::MAX]);
        if self.random.chance(10) {
            handshake.timeout_ms = *self.random.pick(&[0, -1, 1, 199, i32::MIN]);
            handshake.session = Resume::New;
            handshake.short = true;
        }
        handshake.read_only = *self.random.pick(&[Some(false), Some(true), None]);
        handshake.protocol_version = if self.random.chance(10) { 7 } else { 0 };
        handshake
    }

    /// Returns bytes that are not a handshake.
    fn other_protocol(&mut self) -> Vec<u8> {
        let mut short = vec![0, 0, 0, 28];
        short.extend([0; 28]);
        // This asks for a session that does not exist. A new session would expire during a later
        // stream.
        short[27] = 5;
        let mut cut = vec![0, 0, 0, 12];
        cut.extend([0; 12]);
        let choices = [
            short,
            cut,
            vec![0; 4],
            vec![0xff; 8],
            vec![0x7f, 0xff, 0xff, 0xff],
            b"GET / HTTP/1.1\r\n\r\n".to_vec(),
            vec![0, 0],
            Vec::new(),
            b"ruok".to_vec(),
            b"ruok\n".to_vec(),
            b"isro".to_vec(),
        ];
        self.random.pick(&choices).clone()
    }
}

/// A request without a body.
pub(crate) struct Nothing;

impl Encode for Nothing {
    fn encode(&self, _out: &mut Vec<u8>) {}
}

pub(crate) fn open() -> Vec<AclRecord<'static>> {
    vec![AclRecord::new(Perms::ALL, "world", "anyone")]
}

fn request(op: i32, xid: i32, body: &impl Encode) -> Request {
    let mut bytes = Vec::new();
    body.encode(&mut bytes);
    Request { xid, op, body: bytes, zxid_back: None, damage: Damage::None }
}
