//! Runs the questions that a session sends to servers while its own server is silent.

use std::net::SocketAddr;
use std::sync::Arc;
use std::task::{Context, Poll};

use futures::future::BoxFuture;

use super::probe::question;
use super::shared::Shared;
use crate::hosts::connect_string::HostPort;

/// The questions that wait for an answer, the oldest first.
#[derive(Default)]
pub(super) struct Questions {
    running: Vec<(HostPort, BoxFuture<'static, Option<bool>>)>,
    /// The server of the session's connection, and its addresses. It is not looked up again,
    /// because a slow name server would make it seem frozen.
    own: Option<(HostPort, Vec<SocketAddr>)>,
}

impl Questions {
    /// Drops all questions, because the session begins another connection.
    pub(super) fn connecting(&mut self, host: &HostPort, addresses: &[SocketAddr]) {
        self.running.clear();
        self.own = Some((host.clone(), addresses.to_vec()));
    }

    /// Sends `srvr` to a server, on a connection of its own, unless the server has yet to answer an
    /// earlier question. More handshakes would only make an overloaded server slower.
    #[cold]
    pub(super) fn start(&mut self, shared: &Arc<Shared>, host: HostPort) {
        if self.running.iter().any(|(asked, _)| *asked == host) {
            return;
        }
        let known = self.own.clone().filter(|(own, _)| *own == host);
        let asking = question(Arc::clone(shared), host.clone(), known.map(|(_, known)| known));
        self.running.push((host, Box::pin(asking)));
    }

    pub(super) fn is_empty(&self) -> bool {
        self.running.is_empty()
    }

    /// Waits for the next answer, and returns the server and whether it leads. Waits forever if no
    /// server answers.
    ///
    /// # Cancel safety
    /// Nothing is lost if the future is dropped: the questions stay in `self`.
    pub(super) async fn next(&mut self) -> (HostPort, bool) {
        std::future::poll_fn(|cx| self.poll_next(cx)).await
    }

    fn poll_next(&mut self, cx: &mut Context<'_>) -> Poll<(HostPort, bool)> {
        let mut at = 0;
        while let Some((_, asking)) = self.running.get_mut(at) {
            match asking.as_mut().poll(cx) {
                Poll::Pending => at += 1,
                Poll::Ready(None) => drop(self.running.remove(at)),
                Poll::Ready(Some(leads)) => return Poll::Ready((self.running.remove(at).0, leads)),
            }
        }
        Poll::Pending
    }
}
