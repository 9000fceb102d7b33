//! The client's identities, from its `auth` requests. The session keeps them until it ends or they
//! are replaced, and sends them again on each new connection.

use std::collections::VecDeque;

use crate::proto::Decoder;
use crate::proto::requests::AuthRequest;
use crate::types::secret::Secret;

/// The client's identities, with the callers that wait for a server to accept them.
#[derive(Debug)]
pub(super) struct Auth<R> {
    /// The identities, in the order in which they were last added.
    credentials: Vec<Credential<R>>,
    /// The records of the `auth` requests in flight on this connection. Their replies all have the
    /// same xid, but arrive in order.
    awaiting_reply: VecDeque<Secret>,
    /// The record that a server has refused.
    refused: Option<Secret>,
}

#[derive(Debug)]
struct Credential<R> {
    /// The encoded record of the request.
    body: Secret,
    /// The callers that wait for the next reply. `auth` is idempotent, so they continue to wait
    /// after a lost connection.
    waiters: Vec<R>,
    /// Whether a server has accepted this identity.
    is_accepted: bool,
}

impl<R> Auth<R> {
    pub(super) fn new() -> Self {
        Self { credentials: Vec::new(), awaiting_reply: VecDeque::new(), refused: None }
    }

    /// Adds an identity. An identity that was added before becomes the newest one, and is not
    /// stored again. So an application can add the same identity any number of times.
    pub(super) fn add(&mut self, body: &[u8], waiter: R) {
        let position = self.credentials.iter().position(|known| known.body.expose() == body);
        let mut credential = match position {
            Some(index) => self.credentials.remove(index),
            None => Credential { body: Secret::new(body), waiters: Vec::new(), is_accepted: false },
        };

        credential.waiters.push(waiter);
        self.credentials.push(credential);
    }

    /// Forgets all identities of `scheme` except the newest one. Callers that wait for the reply to
    /// a forgotten identity get the reply to the newest one.
    pub(super) fn keep_newest(&mut self, scheme: &str) {
        let mut of_scheme: Vec<_> =
            self.credentials.extract_if(.., |credential| credential.has_scheme(scheme)).collect();
        let Some(mut newest) = of_scheme.pop() else { return };

        for older in of_scheme {
            newest.waiters.extend(older.waiters);
        }
        self.credentials.push(newest);
    }

    /// Marks an identity as in flight on this connection.
    pub(super) fn mark_sent(&mut self, body: &[u8]) {
        self.awaiting_reply.push_back(Secret::new(body));
    }

    /// Returns all identities, and marks them as in flight on a new connection.
    pub(super) fn resend_all(&mut self) -> impl Iterator<Item = &[u8]> {
        self.awaiting_reply =
            self.credentials.iter().map(|credential| credential.body.clone()).collect();
        self.awaiting_reply.iter().map(Secret::expose)
    }

    /// Records that the server has accepted the oldest identity in flight, and returns the callers
    /// that wait for that. Returns `None` if no identity is in flight.
    pub(super) fn record_accepted(&mut self) -> Option<Vec<R>> {
        let body = self.awaiting_reply.pop_front()?;
        let Some(credential) = self.credentials.iter_mut().find(|known| known.body == body) else {
            // The identity was replaced in the meantime.
            return Some(Vec::new());
        };

        credential.is_accepted = true;
        Some(std::mem::take(&mut credential.waiters))
    }

    /// Records that the server has refused the oldest identity in flight.
    pub(super) fn record_refused(&mut self) {
        self.refused = self.awaiting_reply.front().cloned();
    }

    /// Returns the scheme and the payload of each identity that a server has accepted.
    pub(super) fn accepted(&self) -> Vec<(String, Secret)> {
        let accepted = self.credentials.iter().filter(|credential| credential.is_accepted);
        accepted.filter_map(|credential| decode(&credential.body)).collect()
    }

    /// Returns the scheme and the payload of the identity that a server has refused.
    pub(super) fn refused(&self) -> Option<(String, Secret)> {
        self.refused.as_ref().and_then(decode)
    }

    /// Forgets the requests of a connection that has ended. [`Self::resend_all`] sends all
    /// identities again on the next connection.
    pub(super) fn forget_in_flight(&mut self) {
        self.awaiting_reply.clear();
    }

    /// Removes and returns all callers that still wait for a reply. The `bool` says whether the
    /// identity was sent on this connection.
    pub(super) fn take_waiters(&mut self) -> Vec<(R, bool)> {
        let mut waiters = Vec::new();
        for credential in &mut self.credentials {
            let is_sent = self.awaiting_reply.contains(&credential.body);
            waiters.extend(credential.waiters.drain(..).map(|waiter| (waiter, is_sent)));
        }
        waiters
    }
}

impl<R> Credential<R> {
    fn has_scheme(&self, scheme: &str) -> bool {
        decode(&self.body).is_some_and(|(own_scheme, _)| own_scheme == scheme)
    }
}

/// Returns the scheme and the payload in the record of an `auth` request.
fn decode(body: &Secret) -> Option<(String, Secret)> {
    let request = Decoder::new(body.expose()).read::<AuthRequest<'_>>().ok()?;
    Some((request.scheme.into_owned(), Secret::new(request.auth.unwrap_or_default())))
}
