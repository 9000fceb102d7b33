//! The state of each client connection.

use std::collections::BTreeMap;
use std::collections::btree_map::Entry;
use std::net::{IpAddr, SocketAddr};
use std::sync::Arc;

use znode::Moment;

use super::input::ConnId;
use crate::core::admin::stats::ConnectionStats;
use crate::core::auth::sasl::SaslState;
use crate::core::auth::{Identity, ip};
use crate::core::pipeline::queue::RequestQueue;
use crate::core::session::SessionSlot;

/// The phase of a connection.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Phase {
    /// No request has arrived yet. The client may open a session or send a four-letter word.
    Handshake,
    /// The client has opened or resumed a session. The transaction that creates a new session may
    /// still wait for the disk. Requests that arrive in the meantime wait in the inbox.
    Open(SessionSlot),
    /// The client resumes a session, and the server waits for the leader to confirm that the
    /// session exists. Requests that arrive in the meantime wait in the inbox.
    Revalidating,
    /// The connection will be closed after the pending replies have been sent. Further frames are
    /// ignored.
    Closing(SessionSlot),
}

impl Phase {
    /// Returns the session of the connection, also while the connection is closing.
    pub(crate) fn session(self) -> Option<SessionSlot> {
        match self {
            Self::Handshake | Self::Revalidating => None,
            Self::Open(slot) | Self::Closing(slot) => Some(slot),
        }
    }
}

/// Whether a connection is encrypted.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum TlsState {
    /// The connection is not encrypted.
    Plain,
    /// The TLS handshake is in progress.
    Handshaking,
    /// The connection uses TLS.
    Secure,
}

/// A client connection.
#[derive(Debug)]
pub(crate) struct Connection {
    /// The connection's id.
    pub(crate) id: ConnId,
    /// The address of the client.
    pub(crate) peer: SocketAddr,
    /// The time at which the connection was accepted.
    pub(crate) established: Moment,
    /// The phase in which the connection currently is.
    pub(crate) phase: Phase,
    /// The identities of the client.
    pub(crate) identities: Arc<[Identity]>,
    /// Whether the connection is encrypted.
    pub(crate) tls: TlsState,
    /// The state of the client's SASL authentication.
    pub(crate) sasl: SaslState,
    /// The requests that are not answered yet, except for those that the request throttle holds.
    pub(crate) requests: RequestQueue,
    /// The number of requests that the request throttle holds.
    pub(crate) held: usize,
    /// The field `readOnly` of the connect response. It is omitted if the request did not have it,
    /// since such a client does not expect it.
    pub(crate) read_only: Option<bool>,
    pub(crate) stats: ConnectionStats,
}

impl Connection {
    /// Returns the number of requests that are not answered yet.
    pub(crate) fn outstanding(&self) -> usize {
        self.requests.started_count() + self.requests.inbox_count() + self.held
    }
}

/// All connections, indexed by slot.
#[derive(Debug, Default)]
pub(crate) struct Connections {
    slots: Vec<Option<Box<Connection>>>,
    len: usize,
    /// The number of connections from each IP address. Addresses without connections are removed.
    by_address: BTreeMap<IpAddr, usize>,
}

impl Connections {
    /// Adds a connection. Returns the number of other connections from the same IP address.
    pub(crate) fn insert(&mut self, id: ConnId, peer: SocketAddr, now: Moment) -> usize {
        let slot = id.slot as usize;
        if self.slots.len() <= slot {
            self.slots.resize_with(slot + 1, || None);
        }

        let connection = Box::new(Connection {
            id,
            peer,
            established: now,
            phase: Phase::Handshake,
            identities: [ip::identity(peer.ip())].into(),
            tls: TlsState::Plain,
            sasl: SaslState::default(),
            requests: RequestQueue::default(),
            held: 0,
            read_only: None,
            stats: ConnectionStats::NONE,
        });

        self.len += 1;
        let from_address = self.by_address.entry(peer.ip()).or_default();
        let others = *from_address;
        *from_address += 1;
        if let Some(replaced) = self.slots[slot].replace(connection) {
            self.uncount(replaced.peer);
        }
        others
    }

    fn uncount(&mut self, peer: SocketAddr) {
        self.len -= 1;
        if let Entry::Occupied(mut count) = self.by_address.entry(peer.ip()) {
            *count.get_mut() -= 1;
            if *count.get() == 0 {
                count.remove();
            }
        }
    }

    /// Removes a connection. Does nothing if another connection now uses the slot of this id.
    pub(crate) fn remove(&mut self, id: ConnId) -> Option<Box<Connection>> {
        let slot = self.slots.get_mut(id.slot as usize)?;
        let found = slot.take_if(|connection| connection.id == id)?;
        self.uncount(found.peer);
        Some(found)
    }

    /// Returns the connection with this id, if it is open.
    pub(crate) fn get(&self, id: ConnId) -> Option<&Connection> {
        self.at(id.slot).filter(|connection| connection.id == id)
    }

    /// Returns a mutable reference to the connection with this id, if it is open.
    pub(crate) fn get_mut(&mut self, id: ConnId) -> Option<&mut Connection> {
        let connection = self.slots.get_mut(id.slot as usize)?.as_deref_mut()?;
        (connection.id == id).then_some(connection)
    }

    /// Returns the connection that currently uses a slot.
    pub(crate) fn at(&self, slot: u32) -> Option<&Connection> {
        self.slots.get(slot as usize)?.as_deref()
    }

    /// Returns all connections, in the order of their slots.
    pub(crate) fn iter(&self) -> impl Iterator<Item = &Connection> {
        self.slots.iter().flatten().map(|connection| &**connection)
    }

    /// Returns mutable references to all connections.
    pub(crate) fn iter_mut(&mut self) -> impl Iterator<Item = &mut Connection> {
        self.slots.iter_mut().flatten().map(|connection| &mut **connection)
    }

    /// Returns the number of connections.
    pub(crate) fn len(&self) -> usize {
        self.len
    }

    /// Removes all connections and returns their ids.
    pub(crate) fn clear(&mut self) -> Vec<ConnId> {
        self.len = 0;
        self.by_address.clear();
        self.slots.drain(..).flatten().map(|connection| connection.id).collect()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// A new connection can use the same slot, but has another id.
    #[test]
    fn id_of_a_closed_connection_stays_invalid() {
        let peer = SocketAddr::from(([127, 0, 0, 1], 7));
        let old = ConnId { slot: 3, generation: 0 };
        let new = ConnId { slot: 3, generation: 1 };
        let mut connections = Connections::default();
        connections.insert(old, peer, Moment::START);
        connections.remove(old);
        connections.insert(new, peer, Moment::START);
        assert!(connections.get(old).is_none());
        assert!(connections.remove(old).is_none());
        assert_eq!(connections.get(new).unwrap().id, new);
        assert_eq!(connections.len(), 1);
    }

    #[test]
    fn connections_are_counted_for_each_ip_address() {
        let address = |host, port| SocketAddr::from(([127, 0, 0, host], port));
        let id = |slot| ConnId { slot, generation: 0 };
        let mut connections = Connections::default();
        for (slot, peer, others) in
            [(0, address(1, 7), 0), (1, address(1, 8), 1), (2, address(2, 7), 0)]
        {
            assert_eq!(connections.insert(id(slot), peer, Moment::START), others);
        }
        // The same slot again, for a client at another address.
        connections.insert(ConnId { slot: 1, generation: 1 }, address(2, 8), Moment::START);
        connections.remove(id(2));
        connections.remove(id(2));
        let from = |connections: &Connections, host| {
            connections.by_address.get(&address(host, 0).ip()).copied()
        };
        assert_eq!([1, 2, 3].map(|host| from(&connections, host)), [Some(1), Some(1), None]);
        assert_eq!(connections.len(), 2);
        connections.clear();
        assert_eq!((from(&connections, 1), connections.len()), (None, 0));
    }
}
