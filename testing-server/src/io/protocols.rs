//! The protocols of connections: splits received bytes into frames, and passes these to the server
//! core.

use std::net::SocketAddr;
use std::pin::Pin;
use std::task::Context;

use tokio::time::Sleep;

use super::engine::Engine;
use super::framing::{self, Next};
use crate::core::admin::Word;
use crate::core::input::{ConnId, Input};
use crate::core::refusal::Refusal;
use crate::ensemble::election::mesh;
use crate::ensemble::zab::stream;

/// The protocol of a connection, which determines how bytes are split into frames.
pub(super) enum WireProtocol {
    /// The protocol of clients. A four-letter word is allowed only as the first data.
    Client { address: SocketAddr, fresh: bool },
    /// The protocol of elections. If the other server has opened the connection, its first message
    /// is a greeting, which must arrive until this time.
    Election { greeting: Option<Pin<Box<Sleep>>> },
    /// The protocol between a leader and its learners.
    Quorum(stream::Reader),
}

impl WireProtocol {
    /// Returns whether the greeting has not arrived in time. While there is time left, the task is
    /// woken at its end.
    pub(super) fn lacks_greeting(&mut self, context: &mut Context<'_>) -> bool {
        let Self::Election { greeting: Some(deadline) } = self else { return false };
        deadline.as_mut().poll(context).is_ready()
    }
}

/// Passes complete frames to the server core, and returns the rest. A four-letter word is stored in
/// `word` instead: its reply may need information about files, which the caller has to read.
pub(super) fn frames<'a>(
    engine: &mut Engine,
    conn: ConnId,
    protocol: &mut WireProtocol,
    word: &mut Option<Word>,
    bytes: &'a [u8],
) -> &'a [u8] {
    match protocol {
        WireProtocol::Client { fresh, .. } => client_frames(engine, conn, fresh, word, bytes),
        WireProtocol::Election { greeting } => messages(engine, conn, greeting, bytes),
        WireProtocol::Quorum(reader) => packets(engine, conn, reader, bytes),
    }
}

fn messages<'a>(
    engine: &mut Engine,
    link: ConnId,
    greeting: &mut Option<Pin<Box<Sleep>>>,
    mut bytes: &'a [u8],
) -> &'a [u8] {
    loop {
        match mesh::next(bytes, greeting.is_some()) {
            mesh::Next::Message(range, used) => {
                *greeting = None;
                engine.input(Input::LinkMessage { link, bytes: &bytes[range] });
                bytes = &bytes[used..];
            }
            mesh::Next::Incomplete => return bytes,
            mesh::Next::Broken => {
                engine.log_invalid_data("invalid length of an election message");
                engine.close(link);
                return &[];
            }
        }
    }
}

fn packets<'a>(
    engine: &mut Engine,
    link: ConnId,
    reader: &mut stream::Reader,
    mut bytes: &'a [u8],
) -> &'a [u8] {
    loop {
        match reader.next(bytes) {
            stream::Next::Packet(range) => {
                let used = range.end;
                engine.input(Input::LinkPacket { link, bytes: &bytes[range] });
                bytes = &bytes[used..];
            }
            stream::Next::Snapshot(range, used) => {
                engine.input(Input::LinkSnapshot { link, bytes: &bytes[range] });
                bytes = &bytes[used..];
            }
            stream::Next::Incomplete => {
                if reader.is_in_snapshot() {
                    engine.input(Input::LinkBusy { link });
                }
                return bytes;
            }
            stream::Next::Broken(why) => {
                engine.log_invalid_data(&why);
                engine.close(link);
                return &[];
            }
        }
    }
}

fn client_frames<'a>(
    engine: &mut Engine,
    conn: ConnId,
    fresh: &mut bool,
    word: &mut Option<Word>,
    mut bytes: &'a [u8],
) -> &'a [u8] {
    let len_max = engine.core.replica.settings.rules.frame_len_max;
    loop {
        match framing::next(bytes, *fresh, len_max) {
            Next::Frame(frame, rest) => {
                *fresh = false;
                engine.input(Input::Frame { conn, bytes: frame });
                bytes = rest;
            }
            Next::Word(found) => {
                *word = Some(found);
                return &[];
            }
            Next::Incomplete => return bytes,
            Next::Broken => {
                engine.refuse(conn, Refusal::of_frame(bytes, *fresh, len_max));
                return &[];
            }
        }
    }
}
