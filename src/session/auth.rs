//! The identities of the client: the session keeps them until it ends or they are replaced, and
//! sends them again on each new connection.

use std::collections::VecDeque;

use crate::proto::Decoder;
use crate::proto::requests::AuthRequest;
use crate::types::secret::Secret;

/// The identities of the client, with the callers that wait for a server's answer to them.
#[derive(Debug)]
pub(super) struct Auth<R> {
    /// The identities, in the order in which they were last added.
    credentials: Vec<Credential<R>>,
    /// The records that were sent on this connection and have no answer yet. Answers have no number
    /// of their own, but arrive in order.
    unanswered: VecDeque<Secret>,
    /// The record that a server has refused.
    refused: Option<Secret>,
}

#[derive(Debug)]
struct Credential<R> {
    /// The encoded record of the request.
    body: Secret,
    /// The callers that wait for the next answer. An identity may be sent twice, so they continue
    /// to wait after a lost connection.
    waiters: Vec<R>,
    /// Whether a server has accepted this identity.
    is_accepted: bool,
}

impl<R> Auth<R> {
    pub(super) fn new() -> Self {
        Self { credentials: Vec::new(), unanswered: VecDeque::new(), refused: None }
    }

    /// Adds an identity. An identity that was added before becomes the newest one, and is not
    /// stored again. So a program can add the same identity any number of times.
    pub(super) fn add(&mut self, body: &[u8], waiter: R) {
        let mut credential = match self.credentials.iter().position(|it| it.body.expose() == body) {
            Some(at) => self.credentials.remove(at),
            None => Credential { body: Secret::new(body), waiters: Vec::new(), is_accepted: false },
        };
        credential.waiters.push(waiter);
        self.credentials.push(credential);
    }

    /// Forgets all identities of `scheme` except the newest one. Callers that wait for the answer
    /// to a forgotten identity get the answer to the newest one.
    pub(super) fn keep_newest(&mut self, scheme: &str) {
        let is_of_scheme =
            |it: &mut Credential<R>| decode(&it.body).is_some_and(|(its, _)| its == scheme);
        let mut all: Vec<_> = self.credentials.extract_if(.., is_of_scheme).collect();
        let Some(mut newest) = all.pop() else { return };
        newest.waiters.extend(all.into_iter().flat_map(|older| older.waiters));
        self.credentials.push(newest);
    }

    /// Marks an identity as sent on this connection.
    pub(super) fn sent(&mut self, body: &[u8]) {
        self.unanswered.push_back(Secret::new(body));
    }

    /// Returns all identities, and marks them as sent on a new connection.
    pub(super) fn send_all(&mut self) -> impl Iterator<Item = &[u8]> {
        self.unanswered = self.credentials.iter().map(|it| it.body.clone()).collect();
        self.unanswered.iter().map(Secret::expose)
    }

    /// Handles the acceptance of the oldest unanswered identity. Returns `None` if no answer was
    /// expected, and otherwise the callers that wait for it.
    pub(super) fn accept(&mut self) -> Option<Vec<R>> {
        let body = self.unanswered.pop_front()?;
        let Some(credential) = self.credentials.iter_mut().find(|it| it.body == body) else {
            return Some(Vec::new()); // it was replaced in the meantime
        };
        credential.is_accepted = true;
        Some(std::mem::take(&mut credential.waiters))
    }

    /// Handles the refusal of the oldest unanswered identity.
    pub(super) fn refuse(&mut self) {
        self.refused = self.unanswered.front().cloned();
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

    /// Handles a lost connection. [`Self::send_all`] sends all identities again on the next
    /// connection.
    pub(super) fn connection_lost(&mut self) {
        self.unanswered.clear();
    }

    /// Removes and returns all callers that still wait for an answer. The `bool` says whether the
    /// identity was sent on this connection.
    pub(super) fn waiters(&mut self) -> Vec<(R, bool)> {
        let mut all = Vec::new();
        for credential in &mut self.credentials {
            let is_sent = self.unanswered.contains(&credential.body);
            all.extend(credential.waiters.drain(..).map(|waiter| (waiter, is_sent)));
        }
        all
    }
}

fn decode(body: &Secret) -> Option<(String, Secret)> {
    let request = Decoder::new(body.expose()).read::<AuthRequest<'_>>().ok()?;
    Some((request.scheme.into_owned(), Secret::new(request.auth.unwrap_or_default())))
}
