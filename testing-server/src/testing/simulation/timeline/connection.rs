//! Finds the messages in the data of a recorded connection, and when each of them has arrived.

use std::collections::VecDeque;

use super::client_messages::ClientMessages;
use super::records::{Description, Lane};
use super::server_messages;
use crate::core::input::LinkKind;
use crate::ensemble::election::mesh;
use crate::ensemble::zab::stream::{self, PacketLimits};
use crate::io::recorder::RecordedEnd;

/// A recorded connection.
#[derive(Debug)]
pub(super) struct Connection {
    /// The client or server that has opened the connection, and the server that has accepted it.
    lanes: [Lane; 2],
    protocol: Protocol,
    /// The data from each side.
    flows: [Flow; 2],
}

#[derive(Debug)]
enum Protocol {
    Client(ClientMessages),
    Election { is_greeted: bool },
    Quorum([stream::Reader; 2]),
}

/// The data in one direction.
#[derive(Debug, Default)]
struct Flow {
    /// The data after the last complete message.
    partial: Vec<u8>,
    /// The length of all complete messages.
    sent: usize,
    /// The length of all data that has arrived.
    arrived: usize,
    /// The messages that have not arrived: the position of the end of each, and its number.
    in_transit: VecDeque<(usize, usize)>,
}

/// A complete message: the position of its end in all data from its sender, and its content, which
/// is `None` for a ping between servers.
pub(super) type Sent = (usize, Option<Description>);

impl Connection {
    /// Creates a connection from a client to a server.
    pub(super) fn of_client(client: Lane, server: Lane) -> Self {
        Self::new([client, server], Protocol::Client(ClientMessages::default()))
    }

    /// Creates a connection between two servers.
    pub(super) fn of_servers(kind: LinkKind, caller: Lane, other: Lane) -> Self {
        let protocol = match kind {
            LinkKind::Election => Protocol::Election { is_greeted: false },
            LinkKind::Quorum => {
                // The servers have checked the lengths.
                let reader = || stream::Reader::new(PacketLimits::new(usize::MAX));
                Protocol::Quorum([reader(), reader()])
            }
        };
        Self::new([caller, other], protocol)
    }

    fn new(lanes: [Lane; 2], protocol: Protocol) -> Self {
        Self { lanes, protocol, flows: Default::default() }
    }

    /// Returns the lanes of the sender and the receiver of the messages that this end sends.
    pub(super) fn lanes(&self, from: RecordedEnd) -> (Lane, Lane) {
        let [caller, other] = self.lanes.clone();
        if from.is_caller { (caller, other) } else { (other, caller) }
    }

    /// Adds data from one end, and returns the messages that this data completes.
    pub(super) fn sent(&mut self, from: RecordedEnd, bytes: &[u8]) -> Vec<Sent> {
        let Self { protocol, flows: [caller, other], .. } = self;
        let flow = if from.is_caller { caller } else { other };
        flow.partial.extend_from_slice(bytes);

        let mut messages = Vec::new();
        while let Some((len, description)) = protocol.next(from.is_caller, &flow.partial) {
            flow.partial.drain(..len);
            flow.sent += len;
            messages.push((flow.sent, description));
        }
        messages
    }

    /// Remembers the number of a message until it arrives.
    pub(super) fn in_transit(&mut self, from: RecordedEnd, end: usize, number: usize) {
        let [caller, other] = &mut self.flows;
        let flow = if from.is_caller { caller } else { other };
        flow.in_transit.push_back((end, number));
    }

    /// Adds the length of data that has arrived at one end, and returns the numbers of the messages
    /// that have arrived completely with it.
    pub(super) fn arrived(&mut self, at: RecordedEnd, len: usize) -> Vec<usize> {
        let [caller, other] = &mut self.flows;
        let flow = if at.is_caller { other } else { caller };
        flow.arrived += len;

        let arrived = flow.arrived;
        let count = flow.in_transit.iter().take_while(|(end, _)| *end <= arrived).count();
        flow.in_transit.drain(..count).map(|(_, number)| number).collect()
    }
}

impl Protocol {
    /// Returns the length and the content of the first message in the data from one side, if it is
    /// complete.
    fn next(&mut self, is_caller: bool, bytes: &[u8]) -> Option<(usize, Option<Description>)> {
        match self {
            Self::Client(messages) => {
                let (head, rest) = bytes.split_first_chunk::<4>()?;
                let len = usize::try_from(u32::from_be_bytes(*head)).ok()?;
                let frame = rest.get(..len)?;

                let described =
                    if is_caller { messages.request(frame) } else { messages.reply(frame) };
                Some((head.len() + len, Some(described)))
            }
            Self::Election { is_greeted } => {
                // Only the caller sends a greeting, as its first message.
                let is_greeting = is_caller && !*is_greeted;
                let mesh::Next::Message(range, len) = mesh::next(bytes, is_greeting) else {
                    return None;
                };

                *is_greeted |= is_greeting;
                let described = if is_greeting {
                    Description::new("greeting before an election")
                } else {
                    server_messages::notification(bytes.get(range)?)
                };
                Some((len, Some(described)))
            }
            Self::Quorum([caller, other]) => {
                let reader = if is_caller { caller } else { other };
                match reader.next(bytes) {
                    stream::Next::Packet(range) => {
                        let len = range.end;
                        let described = server_messages::packet(bytes.get(range)?);
                        Some((len, described))
                    }
                    stream::Next::Snapshot(_, len) => {
                        Some((len, Some(Description::new("snapshot of the tree"))))
                    }
                    stream::Next::Incomplete | stream::Next::Broken(_) => None,
                }
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use znode::__private::proto::{ConnectRequest, JutePut, RequestHeader, SessionId, Xid, Zxid};

    use super::*;

    fn connection() -> Connection {
        Connection::of_client(Lane::Client(0), Lane::Server(1))
    }

    fn frames() -> Vec<u8> {
        let mut request = Vec::new();
        request.put(&ConnectRequest {
            protocol_version: 0,
            last_zxid_seen: Zxid::ZERO,
            timeout_ms: 2000,
            session_id: SessionId::NONE,
            password: None,
            read_only: None,
        });
        let mut ping = Vec::new();
        ping.put(&RequestHeader { xid: Xid::PING, op: 11 });
        let mut frames = Vec::new();
        frames.put_buffer(Some(&request));
        frames.put_buffer(Some(&ping));
        frames
    }

    #[test]
    fn messages_are_found_even_if_they_arrive_in_two_pieces() {
        let frames = frames();
        let from = RecordedEnd { connection: 0, is_caller: true };
        for cut in 0..=frames.len() {
            let mut connection = connection();
            let mut found = connection.sent(from, &frames[..cut]);
            found.extend(connection.sent(from, &frames[cut..]));
            let text = |(_, description): &Sent| description.as_ref().unwrap().text.clone();
            let texts: Vec<String> = found.iter().map(text).collect();
            assert_eq!(texts, ["asks for a session, timeout 2000 ms", "Ping"], "cut at {cut}");
            assert_eq!(found.last().map(|(end, _)| *end), Some(frames.len()));
        }
    }

    #[test]
    fn message_counts_as_arrived_when_its_last_byte_has_arrived() {
        let frames = frames();
        let from = RecordedEnd { connection: 0, is_caller: true };
        let at = RecordedEnd { connection: 0, is_caller: false };
        let mut connection = connection();
        for (number, (end, _)) in connection.sent(from, &frames).into_iter().enumerate() {
            connection.in_transit(from, end, number);
        }
        assert_eq!(connection.arrived(at, frames.len() - 1), [0]);
        assert_eq!(connection.arrived(at, 1), [1]);
        assert!(connection.arrived(from, 1000).is_empty(), "nothing was sent in that direction");
    }
}
