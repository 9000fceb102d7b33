//! One connection through the relay: it passes data until its server freezes.

use std::io;
use std::pin::Pin;
use std::task::{Context, Poll, ready};

use tokio::io::{AsyncRead, AsyncWrite, ReadBuf};
use znode::proto::Xid;
use znode::{HostPort, SessionId, Transport};

use super::{Held, LateRelay, State, request_header, split_frame};

/// The positions of the session id in a connect request and in its response.
const ID_IN_REQUEST: usize = 20;
const ID_IN_RESPONSE: usize = 12;

pub(super) struct Connection {
    relay: LateRelay,
    host: HostPort,
    server: Box<dyn Transport>,
    phase: Phase,
    /// The first bytes from the server, up to the end of the session id.
    response: Vec<u8>,
    /// The `auth` frames that the client has sent.
    auth_frames: Vec<u8>,
}

#[derive(Clone, Copy)]
enum Phase {
    /// The client has sent nothing yet.
    New,
    /// The relay has looked at all frames that begin in the next `checked` bytes.
    Passing { checked: usize },
    /// The connection belongs to the freeze that follows this number of thaws.
    Frozen { thaws: u64, has_requests: bool },
}

impl Connection {
    pub(super) fn new(relay: LateRelay, host: HostPort, server: Box<dyn Transport>) -> Self {
        Self { relay, host, server, phase: Phase::New, response: vec![], auth_frames: vec![] }
    }

    /// Returns the phase after the client's first bytes, which are a handshake or a four-letter
    /// word.
    fn begin(&self, state: &mut State, bytes: &[u8]) -> Phase {
        let passing = Phase::Passing { checked: frame_len(bytes) };
        let Some(held) = state.held.as_mut().filter(|held| held.handshake.is_none()) else {
            return passing;
        };

        // Only a handshake for the same session can give it back to the frozen server.
        if session_at(bytes, ID_IN_REQUEST) == Some(held.session) {
            held.handshake = split_frame(bytes).map(|(frame, _)| frame.to_vec());
        }

        // Only that server is frozen. Another one gets the handshake as usual.
        if held.host == self.host {
            Phase::Frozen { thaws: state.thaws, has_requests: false }
        } else {
            passing
        }
    }

    /// Looks at the frames that begin in `bytes` after the first `checked` ones. Stops at the write
    /// that freezes the server, and freezes it if all bytes before that write have passed.
    fn check(&mut self, state: &mut State, bytes: &[u8], mut checked: usize) -> Phase {
        while let Some(rest) = bytes.get(checked..).filter(|rest| !rest.is_empty()) {
            match request_header(rest) {
                // The late requests need the identities of this connection.
                Some((Xid::AUTH, _)) => {
                    let (frame, _) = split_frame(rest).unwrap_or_default();
                    self.auth_frames.extend(frame);
                }
                Some((_, is_write)) if is_write && state.held.is_none() => match state.countdown {
                    // The bytes before this write must pass first.
                    Some(0) if checked > 0 => break,
                    Some(0) => return self.freeze(state),
                    Some(writes) => state.countdown = Some(writes - 1),
                    None => {}
                },
                _ => {}
            }
            checked = checked.saturating_add(frame_len(rest));
        }
        Phase::Passing { checked }
    }

    fn freeze(&self, state: &mut State) -> Phase {
        state.countdown = None;
        state.held = Some(Held {
            host: self.host.clone(),
            session: session_at(&self.response, ID_IN_RESPONSE).unwrap_or(SessionId::NONE),
            frames: self.auth_frames.clone(),
            is_abandoned: false,
            handshake: None,
        });
        Phase::Frozen { thaws: state.thaws, has_requests: true }
    }
}

impl AsyncRead for Connection {
    fn poll_read(
        mut self: Pin<&mut Self>,
        cx: &mut Context<'_>,
        buffer: &mut ReadBuf<'_>,
    ) -> Poll<io::Result<()>> {
        if let Phase::Frozen { thaws, .. } = self.phase {
            let mut state = self.relay.state();
            // The freeze has ended, and this connection with it.
            if state.thaws != thaws {
                return Poll::Ready(Err(io::ErrorKind::ConnectionReset.into()));
            }
            if !state.readers.iter().any(|reader| reader.will_wake(cx.waker())) {
                state.readers.push(cx.waker().clone());
            }
            return Poll::Pending;
        }

        let before = buffer.filled().len();
        ready!(Pin::new(&mut self.server).poll_read(cx, buffer))?;

        // A freeze needs the session id, so keep the start of the connect response.
        let missing = ID_IN_RESPONSE + size_of::<SessionId>() - self.response.len();
        self.response.extend(buffer.filled()[before..].iter().take(missing));
        Poll::Ready(Ok(()))
    }
}

impl AsyncWrite for Connection {
    /// The client passes whole frames, and passes again what was not accepted.
    fn poll_write(
        mut self: Pin<&mut Self>,
        cx: &mut Context<'_>,
        bytes: &[u8],
    ) -> Poll<io::Result<usize>> {
        let relay = self.relay.clone();
        let mut state = relay.state();

        if let Phase::New = self.phase {
            self.phase = self.begin(&mut state, bytes);
        }
        if let Phase::Passing { checked } = self.phase {
            self.phase = self.check(&mut state, bytes, checked);
        }

        match self.phase {
            Phase::Passing { checked } => {
                // The bytes behind these may begin with the write that freezes the server.
                let passing = &bytes[..checked.min(bytes.len())];
                let len = ready!(Pin::new(&mut self.server).poll_write(cx, passing))?;
                self.phase = Phase::Passing { checked: checked - len };
                return Poll::Ready(Ok(len));
            }
            Phase::Frozen { thaws, has_requests: true } if thaws == state.thaws => {
                if let Some(held) = &mut state.held {
                    held.frames.extend(bytes);
                }
            }
            // The frozen server seems to accept the bytes, and never reads them.
            Phase::New | Phase::Frozen { .. } => {}
        }
        Poll::Ready(Ok(bytes.len()))
    }

    fn poll_flush(mut self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<io::Result<()>> {
        Pin::new(&mut self.server).poll_flush(cx)
    }

    fn poll_shutdown(mut self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<io::Result<()>> {
        Pin::new(&mut self.server).poll_shutdown(cx)
    }
}

impl Drop for Connection {
    fn drop(&mut self) {
        let mut state = self.relay.state();
        if matches!(self.phase, Phase::Frozen { thaws, has_requests: true } if thaws == state.thaws)
            && let Some(held) = &mut state.held
        {
            held.is_abandoned = true;
        }
    }
}

/// Returns the number of bytes of the frame at the start of `bytes`, including its length.
fn frame_len(bytes: &[u8]) -> usize {
    let len = bytes.first_chunk().map(|len| u32::from_be_bytes(*len) as usize);
    len.map_or(usize::MAX, |len| len.saturating_add(4))
}

fn session_at(bytes: &[u8], at: usize) -> Option<SessionId> {
    Some(SessionId(i64::from_be_bytes(*bytes.get(at..)?.first_chunk()?)))
}
