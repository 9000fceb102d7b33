//! The last step of a session whose task stops: it writes all queued requests at once.

use super::input::WatchEffect;
use super::machine::{Leaving, Session};
use super::outgoing::Waiting as Queued;
use super::output::{Ending, Outbox, Output};
use super::phase::Phase;
use crate::proto::OpCode;
use crate::types::moment::Moment;

impl<R> Session<R> {
    /// Writes all queued requests and closes the session, unless the client was detached.
    ///
    /// The limits for requests in flight do not apply, because no answer will be read. Without a
    /// connection, the session is left to expire.
    pub(super) fn shut_down(&mut self, now: Moment, out: &mut Outbox<R>) {
        let is_detached = self.leaving == Some(Leaving::Detach);
        match &self.phase {
            Phase::Over(_) => return,
            Phase::Waiting(_) | Phase::Resolving(_) | Phase::Preparing | Phase::Connecting(_) => {}
            // A server reads no request before it has confirmed the session, but it keeps what
            // comes behind the handshake. Closing needs no more than that.
            Phase::Handshaking(_) | Phase::Authenticating(_) if is_detached => {}
            Phase::Handshaking(_) | Phase::Authenticating(_) => {
                out.push(Output::Leave { close: self.close_frame(now), awaits_replies: true });
            }
            Phase::Connected(connected) => {
                let awaits_ping = !connected.pings.is_empty();
                while !self.pending.ends_with_close()
                    && let Some(Queued { op, body, watch, reply }) = self.outgoing.pop()
                {
                    self.send(now, op, &body, watch, reply, out);
                }
                let awaits_replies = !is_detached && (awaits_ping || !self.pending.is_empty());
                // If a caller has requested the close, it is among the requests.
                let close =
                    if self.leaving.is_none() { self.close_frame(now) } else { Box::default() };
                out.push(Output::Leave { close, awaits_replies });
            }
        }
        let ending = match self.leaving {
            None => Ending::RuntimeEnded,
            Some(Leaving::Detach) => Ending::Detached,
            Some(_) => Ending::LeftToExpire,
        };
        self.end(ending, out);
    }

    fn close_frame(&mut self, now: Moment) -> Box<[u8]> {
        let mut frame = Outbox::default();
        self.send(now, OpCode::CloseSession, &[], WatchEffect::None, None, &mut frame);
        frame.drain().1.into()
    }
}
