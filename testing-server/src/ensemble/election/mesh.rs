//! The connections over which servers send election messages. There is one connection between each
//! two servers. The server with the higher number opens it.
//!
//! For each server, only the newest message is kept. When a connection is opened again, this
//! message is sent again, since it may have been lost with the previous connection.

use std::collections::{BTreeMap, VecDeque};
use std::ops::Range;

use znode::__private::proto::{Decoder, JutePut};

use crate::core::input::ConnId;
use crate::ensemble::quorum::Sid;
use crate::ensemble::quorum::member::{Bracketed, MemberAddress, split_host};

/// The protocol version at the start of a connection. A greeting with version 1 contains one
/// address, and a greeting with version 2 several.
const VERSION_1: i64 = -65536;
const VERSION_2: i64 = -65535;

/// The maximum length of the list of addresses in a greeting, and the maximum length of a message,
/// in bytes. They are the same as in Apache ZooKeeper.
const ADDRESSES_MAX: usize = 2048;
const MESSAGE_MAX: usize = 512 * 1024;

/// The length of a greeting up to its addresses, in bytes: the protocol version, the number of the
/// server, and the length of the addresses.
const GREETING_HEADER_LEN: usize = 8 + 8 + PREFIX_LEN;

/// The size of a length prefix in bytes.
const PREFIX_LEN: usize = 4;

/// The maximum number of remembered servers that are in no configuration. Such a server connects
/// when it wants to join the ensemble. If there are too many, the oldest one without a connection
/// is forgotten. It can connect again.
const UNKNOWN_PEERS_MAX: usize = 32;

/// The maximum number of connections over which no greeting has arrived yet. A server sends its
/// greeting at once, so few are needed.
pub(crate) const SILENT_MAX: usize = 64;

/// An action that the caller must execute.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) enum Action {
    /// Connect to a server. The addresses are from the greeting of the server. They are used only
    /// if the server is in no configuration.
    Dial(Sid, Vec<(String, u16)>),
    /// Send bytes.
    Send(ConnId, Vec<u8>),
    /// Close a connection.
    Close(ConnId),
}

/// The result of looking for the next message in the received data.
#[derive(Debug, PartialEq, Eq)]
pub(crate) enum Next {
    /// A complete message, which is in this range of the data, and the number of bytes up to its
    /// end.
    Message(Range<usize>, usize),
    /// The next message has not arrived completely.
    Incomplete,
    /// The data is invalid, and the connection must be closed.
    Broken,
}

/// Looks for the first message in the received data. `is_greeting` must be set if the message is
/// the greeting, with which every accepted connection starts.
pub(crate) fn next(bytes: &[u8], is_greeting: bool) -> Next {
    let (header_len, body_len_max) =
        if is_greeting { (GREETING_HEADER_LEN, ADDRESSES_MAX) } else { (PREFIX_LEN, MESSAGE_MAX) };

    // Both headers end with the length of what follows them.
    let Some(prefix) = bytes.get(..header_len).and_then(<[u8]>::last_chunk::<PREFIX_LEN>) else {
        return Next::Incomplete;
    };
    let end = match usize::try_from(i32::from_be_bytes(*prefix)) {
        Ok(body_len @ 1..) if body_len <= body_len_max => header_len + body_len,
        _ => return Next::Broken,
    };
    if bytes.len() < end {
        return Next::Incomplete;
    }

    // The header of a greeting is a part of its content.
    let start = if is_greeting { 0 } else { header_len };
    Next::Message(start..end, end)
}

/// The election connections of one server.
#[derive(Debug)]
pub(crate) struct Mesh {
    me: Sid,
    /// The greeting that this server sends when it connects to another server.
    greeting: Vec<u8>,
    peers: BTreeMap<Sid, Peer>,
    /// The connections over which no greeting has arrived yet, oldest first.
    awaiting_greeting: VecDeque<ConnId>,
    by_link: BTreeMap<ConnId, Sid>,
    /// The number of greetings received so far.
    greetings: u64,
}

#[derive(Debug, Default)]
struct Peer {
    link: Option<ConnId>,
    is_dialing: bool,
    /// The newest message for this server, with its length prefix.
    message: Option<Vec<u8>>,
    /// The position of the server's last greeting among all received greetings. It shows how long
    /// ago the greeting arrived.
    last_greeting: u64,
    /// The addresses in the server's greeting, if the server is in no configuration.
    addresses: Vec<(String, u16)>,
}

impl Mesh {
    /// Creates the state of the server `me`, which has these addresses and no connections yet.
    pub(crate) fn new(me: Sid, addresses: &[MemberAddress]) -> Self {
        Self {
            me,
            greeting: greeting(me, addresses),
            peers: BTreeMap::new(),
            awaiting_greeting: VecDeque::new(),
            by_link: BTreeMap::new(),
            greetings: 0,
        }
    }

    /// Sets new addresses of this server, which later greetings contain.
    pub(crate) fn moved_to(&mut self, addresses: &[MemberAddress]) {
        self.greeting = greeting(self.me, addresses);
    }

    /// Sends a message to a server. If there is no connection yet, opens one and sends the message
    /// then.
    pub(crate) fn send(&mut self, to: Sid, message: &[u8], actions: &mut Vec<Action>) {
        let mut framed = Vec::with_capacity(PREFIX_LEN + message.len());
        framed.put_buffer(Some(message));

        let peer = self.peers.entry(to).or_default();
        match peer.link {
            Some(link) => actions.push(Action::Send(link, framed.clone())),
            None => peer.dial(to, actions),
        }
        peer.message = Some(framed);
    }

    /// Processes the result of an attempt to connect to a server.
    pub(crate) fn dialed(&mut self, to: Sid, link: Option<ConnId>, actions: &mut Vec<Action>) {
        let Some(peer) = self.peers.get_mut(&to) else {
            // The server was removed in the meantime.
            actions.extend(link.map(Action::Close));
            return;
        };
        peer.is_dialing = false;
        let Some(link) = link else { return };

        actions.push(Action::Send(link, self.greeting.clone()));
        if to > self.me {
            // The other server has a higher number. It has received the greeting and will open the
            // connection itself.
            actions.push(Action::Close(link));
            return;
        }
        self.adopt_link(to, link, actions);
    }

    /// Processes a connection that another server has opened. If too many connections have not sent
    /// a greeting, the oldest of them is closed.
    pub(crate) fn accepted(&mut self, link: ConnId, actions: &mut Vec<Action>) {
        self.awaiting_greeting.push_back(link);
        if self.awaiting_greeting.len() > SILENT_MAX {
            actions.extend(self.awaiting_greeting.pop_front().map(Action::Close));
        }
    }

    /// Returns whether the greeting of a connection has not arrived yet.
    pub(crate) fn awaits_greeting(&self, link: ConnId) -> bool {
        self.awaiting_greeting.contains(&link)
    }

    /// Processes the greeting of a connection. `is_known` returns whether a server is in the
    /// current configuration.
    pub(crate) fn greeted(
        &mut self,
        link: ConnId,
        bytes: &[u8],
        is_known: impl Fn(Sid) -> bool,
        actions: &mut Vec<Action>,
    ) {
        self.awaiting_greeting.retain(|silent| *silent != link);
        let Ok((sid, addresses)) = read_greeting(bytes) else {
            actions.push(Action::Close(link));
            return;
        };

        let is_stranger = !is_known(sid) && !self.peers.contains_key(&sid);
        if sid == self.me || (is_stranger && !self.make_room_for_stranger(&is_known)) {
            actions.push(Action::Close(link));
            return;
        }

        self.greetings += 1;
        let peer = self.peers.entry(sid).or_default();
        peer.last_greeting = self.greetings;
        peer.addresses = if is_known(sid) { Vec::new() } else { addresses };
        if sid > self.me {
            self.adopt_link(sid, link, actions);
            return;
        }

        // A server with a lower number connects only to ask for a connection. So it has lost the
        // existing one, or never had one.
        let old_link = peer.link.take();
        peer.dial(sid, actions);
        for link in old_link.into_iter().chain([link]) {
            self.by_link.remove(&link);
            actions.push(Action::Close(link));
        }
    }

    /// Returns whether one more server that is in no configuration can be remembered. If there are
    /// too many, the oldest one without a connection is forgotten first.
    fn make_room_for_stranger(&mut self, is_known: impl Fn(Sid) -> bool) -> bool {
        let strangers = self.peers.iter().filter(|(sid, _)| !is_known(**sid));
        if strangers.clone().count() < UNKNOWN_PEERS_MAX {
            return true;
        }

        let disconnected = strangers.filter(|(_, peer)| peer.link.is_none());
        let Some((&oldest, _)) = disconnected.min_by_key(|(_, peer)| peer.last_greeting) else {
            return false;
        };
        self.peers.remove(&oldest);
        true
    }

    /// Returns the server at the other end of a connection.
    pub(crate) fn peer(&self, link: ConnId) -> Option<Sid> {
        self.by_link.get(&link).copied()
    }

    /// Removes a closed connection. Returns the server at its other end, unless there is a newer
    /// connection to this server.
    pub(crate) fn closed(&mut self, link: ConnId) -> Option<Sid> {
        self.awaiting_greeting.retain(|silent| *silent != link);

        let sid = self.by_link.remove(&link)?;
        let peer = self.peers.get_mut(&sid).filter(|peer| peer.link == Some(link))?;
        peer.link = None;
        Some(sid)
    }

    /// Connects to a server again, unless an attempt is already in progress.
    pub(crate) fn redial(&mut self, sid: Sid, actions: &mut Vec<Action>) {
        if let Some(peer) = self.peers.get_mut(&sid) {
            peer.dial(sid, actions);
        }
    }

    /// Forgets all connections and all other servers, because this server restarts.
    pub(crate) fn clear(&mut self) {
        self.peers.clear();
        self.awaiting_greeting.clear();
        self.by_link.clear();
    }

    /// Makes `link` the one connection to a server, and sends the newest message over it.
    fn adopt_link(&mut self, sid: Sid, link: ConnId, actions: &mut Vec<Action>) {
        let peer = self.peers.entry(sid).or_default();
        if let Some(old_link) = peer.link.replace(link) {
            self.by_link.remove(&old_link);
            actions.push(Action::Close(old_link));
        }
        self.by_link.insert(link, sid);

        if let Some(message) = &peer.message {
            actions.push(Action::Send(link, message.clone()));
        }
    }
}

impl Peer {
    fn dial(&mut self, sid: Sid, actions: &mut Vec<Action>) {
        if !self.is_dialing {
            self.is_dialing = true;
            actions.push(Action::Dial(sid, self.addresses.clone()));
        }
    }
}

/// Returns the greeting of the server `me` with these addresses.
fn greeting(me: Sid, addresses: &[MemberAddress]) -> Vec<u8> {
    let text =
        |address: &MemberAddress| format!("{}:{}", Bracketed(&address.host), address.election_port);
    let texts: Vec<String> = addresses.iter().map(text).collect();
    let version = if texts.len() > 1 { VERSION_2 } else { VERSION_1 };

    let mut greeting = Vec::new();
    greeting.put(&version);
    greeting.put(&me.0);
    greeting.put_string(&texts.join("|"));
    greeting
}

/// Decodes a greeting. Returns the number and the addresses of the server that has sent it.
fn read_greeting(bytes: &[u8]) -> Result<(Sid, Vec<(String, u16)>), String> {
    let mut from = Decoder::new(bytes);
    let text = |error: znode::__private::proto::DecodeError| error.to_string();

    let version: i64 = from.read().map_err(text)?;
    if version != VERSION_1 && version != VERSION_2 {
        return Err(format!("unknown version {version} of the election protocol"));
    }

    let sid = Sid(from.read().map_err(text)?);
    let addresses = from.buffer().map_err(text)?.unwrap_or_default();
    let addresses = std::str::from_utf8(addresses).map_err(|error| error.to_string())?;

    let parse_address = |address: &str| {
        let (host, port) = split_host(address).map_err(|error| error.to_string())?;
        let port = port.parse().map_err(|_| format!("invalid port {port:?}"))?;
        Ok((host.to_owned(), port))
    };
    let addresses = addresses.split('|').map(parse_address).collect::<Result<_, String>>()?;
    Ok((sid, addresses))
}

#[cfg(test)]
mod tests {
    use super::*;

    fn mesh(me: i64) -> Mesh {
        let address =
            MemberAddress { host: "127.0.0.1".to_owned(), quorum_port: 1, election_port: 3888 };
        Mesh::new(Sid(me), &[address])
    }

    fn link(slot: u32) -> ConnId {
        ConnId { slot, generation: 0 }
    }

    fn does(act: impl FnOnce(&mut Vec<Action>)) -> Vec<Action> {
        let mut actions = Vec::new();
        act(&mut actions);
        actions
    }

    /// The servers keep the connection that the server with the higher number has opened.
    #[test]
    fn only_one_connection_between_two_servers_is_kept() {
        let (mut one, mut two) = (mesh(1), mesh(2));
        let sent = does(|actions| one.send(Sid(2), b"vote", actions));
        assert_eq!(sent, [Action::Dial(Sid(2), vec![])]);
        let done = does(|actions| one.dialed(Sid(2), Some(link(1)), actions));
        let greeting = one.greeting.clone();
        assert_eq!(done, [Action::Send(link(1), greeting.clone()), Action::Close(link(1))]);

        does(|actions| two.accepted(link(7), actions));
        let back = does(|actions| two.greeted(link(7), &greeting, |_| true, actions));
        assert_eq!(back, [Action::Dial(Sid(1), vec![]), Action::Close(link(7))]);
        does(|actions| two.dialed(Sid(1), Some(link(8)), actions));
        assert_eq!(two.peer(link(8)), Some(Sid(1)));

        does(|actions| one.accepted(link(2), actions));
        let greeting = two.greeting.clone();
        let flushed = does(|actions| one.greeted(link(2), &greeting, |_| true, actions));
        assert_eq!(flushed, [Action::Send(link(2), b"\0\0\0\x04vote".to_vec())]);
        assert_eq!(one.peer(link(2)), Some(Sid(2)));
    }

    #[test]
    fn newest_election_message_is_repeated_after_a_reconnect() {
        let mut three = mesh(3);
        does(|actions| three.send(Sid(1), b"old", actions));
        assert!(does(|actions| three.send(Sid(1), b"new", actions)).is_empty(), "one dial");
        let sent = does(|actions| three.dialed(Sid(1), Some(link(1)), actions));
        assert_eq!(sent[1..], [Action::Send(link(1), b"\0\0\0\x03new".to_vec())]);
        three.closed(link(1));
        let sent = does(|actions| three.dialed(Sid(1), Some(link(2)), actions));
        assert_eq!(sent[1..], [Action::Send(link(2), b"\0\0\0\x03new".to_vec())]);
    }

    /// An unknown server is in no configuration.
    #[test]
    fn unknown_server_is_contacted_at_the_address_in_its_greeting() {
        let (stranger, mut nine) = (mesh(4), mesh(9));
        does(|actions| nine.accepted(link(1), actions));
        let back = does(|actions| nine.greeted(link(1), &stranger.greeting, |_| false, actions));
        assert_eq!(back[0], Action::Dial(Sid(4), vec![("127.0.0.1".to_owned(), 3888)]));
    }

    #[test]
    fn number_of_unknown_servers_in_memory_is_limited() {
        let mut zero = mesh(0);
        for sid in 0..1000 {
            let conn = link(u32::try_from(sid).unwrap());
            does(|actions| zero.accepted(conn, actions));
            does(|actions| zero.greeted(conn, &mesh(sid + 1).greeting, |_| false, actions));
        }
        assert_eq!(zero.peers.len(), UNKNOWN_PEERS_MAX);
    }

    #[test]
    fn disconnected_unknown_servers_are_forgotten_first() {
        for me in [0, 1_000_000] {
            let mut mesh_of_us = mesh(me);
            let mut slots = 0..;
            let mut greets = |mesh_of_us: &mut Mesh, sid: i64| {
                let conn = link(slots.next().unwrap());
                does(|actions| mesh_of_us.accepted(conn, actions));
                let greeting = mesh(sid).greeting;
                let ours = |known: Sid| known.0 == 7;
                let done = does(|actions| mesh_of_us.greeted(conn, &greeting, ours, actions));
                (conn, done)
            };
            greets(&mut mesh_of_us, 7);
            for sid in 100..1000 {
                let (conn, done) = greets(&mut mesh_of_us, sid);
                // No server listens on the address in the greeting.
                if done.contains(&Action::Dial(Sid(sid), vec![("127.0.0.1".to_owned(), 3888)])) {
                    does(|actions| mesh_of_us.dialed(Sid(sid), None, actions));
                }
                mesh_of_us.closed(conn);
                assert!(mesh_of_us.peers.contains_key(&Sid(sid)), "{me} refuses {sid}");
            }
            assert_eq!(mesh_of_us.peers.len(), UNKNOWN_PEERS_MAX + 1);
            assert!(mesh_of_us.peers.contains_key(&Sid(7)), "members are never forgotten");
            // A server that was removed during the connection attempt is not added again by its
            // result.
            let answer = does(|actions| mesh_of_us.dialed(Sid(100), Some(link(5000)), actions));
            assert_eq!(answer, [Action::Close(link(5000))]);
            assert_eq!(mesh_of_us.peers.len(), UNKNOWN_PEERS_MAX + 1);
        }
    }

    #[test]
    fn number_of_connections_without_a_greeting_is_limited() {
        let mut nine = mesh(9);
        let conn = |slot: usize| link(u32::try_from(slot).unwrap());
        for slot in 0..SILENT_MAX {
            assert_eq!(does(|actions| nine.accepted(conn(slot), actions)), []);
        }
        let close = does(|actions| nine.accepted(conn(SILENT_MAX), actions));
        assert_eq!(close, [Action::Close(conn(0))]);
        assert!(nine.awaits_greeting(conn(1)) && !nine.awaits_greeting(conn(0)));
        // A connection that has sent its greeting no longer counts towards the limit.
        let greeting = mesh(10).greeting;
        does(|actions| nine.greeted(conn(1), &greeting, |_| true, actions));
        assert_eq!(does(|actions| nine.accepted(conn(SILENT_MAX + 1), actions)), []);
    }

    /// Apache's issue ZOOKEEPER-4787.
    #[test]
    fn invalid_greeting_closes_only_its_own_connection() {
        let good = mesh(4).greeting;
        let mut other_version = good.clone();
        other_version[0] = 1;
        let mut not_text = good.clone();
        *not_text.last_mut().unwrap() = 0xff;
        for bytes in [&other_version[..], &not_text, &good[..12], b""] {
            let mut nine = mesh(9);
            does(|actions| nine.accepted(link(1), actions));
            let answer = does(|actions| nine.greeted(link(1), bytes, |_| true, actions));
            assert_eq!(answer, [Action::Close(link(1))]);
        }
    }

    #[test]
    fn incomplete_and_invalid_election_messages_are_recognized() {
        let greeting = mesh(4).greeting;
        for len in 0..greeting.len() {
            assert_eq!(next(&greeting[..len], true), Next::Incomplete);
        }
        assert_eq!(next(&greeting, true), Next::Message(0..greeting.len(), greeting.len()));
        assert_eq!(next(b"\0\0\0\x02ab", false), Next::Message(4..6, 6));
        assert_eq!(next(b"\0\0\0\x02a", false), Next::Incomplete);
        for broken in [[0, 0, 0, 0], [0xff; 4], [0x7f, 0, 0, 0]] {
            assert_eq!(next(&broken, false), Next::Broken);
        }
        assert_eq!(next(&[0; 20], true), Next::Broken);
    }
}
