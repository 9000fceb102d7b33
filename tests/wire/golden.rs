//! Compares our codec with frames between Apache ZooKeeper and a client.
//!
//! `capture.py` has written `golden.txt`. It connects to a real server, and has no code in common
//! with our codec. Each frame is checked twice: after decoding, it must match the comment above it,
//! and after encoding it again, its bytes must be the same.

use znode::__private::proto::{ErrorCode, Xid};

use crate::frames::{Conversation, Reading};

const GOLDEN: &str = include_str!("golden.txt");

/// Cases that are not only requests and their replies.
const SPECIAL: [&str; 1] = [
    // The reply is a second handshake, which a server only sends to this request.
    "create_session_from_a_client",
];

/// Cases in which decoding loses something, as intended.
const LOSSY: [&str; 2] = [
    // Bytes that are not valid UTF-8 are replaced.
    "create_invalid_utf8",
    // A length below -1 is read as null.
    "unreasonable_lengths",
];

#[derive(Debug)]
struct Case {
    name: &'static str,
    lines: Vec<Line>,
}

/// A frame with its comment, or the end of a connection.
#[derive(Debug)]
enum Line {
    Client(&'static str, Vec<u8>),
    Server(&'static str, Vec<u8>),
    /// The server has closed the connection.
    Closed,
    /// The client has closed the connection.
    Hangup,
}

fn cases() -> Vec<Case> {
    let mut cases: Vec<Case> = Vec::new();
    let mut comment = "";
    for line in GOLDEN.lines() {
        if let Some(text) = line.strip_prefix('#') {
            comment = text.trim();
            continue;
        }
        if let Some(name) = line.strip_prefix('[') {
            let name = name.strip_suffix(']').expect("the name ends with a bracket");
            let lines = Vec::new();
            cases.push(Case { name, lines });
            continue;
        }
        if line.is_empty() {
            continue;
        }
        let case = cases.last_mut().expect("a name precedes the frames");
        case.lines.push(match line.split_at(2) {
            ("> ", hex) => Line::Client(comment, bytes(hex)),
            ("< ", hex) => Line::Server(comment, bytes(hex)),
            ("= ", "closed") => Line::Closed,
            ("= ", "hangup") => Line::Hangup,
            _ => panic!("invalid line in golden.txt: {line:?}"),
        });
    }
    cases.retain(|case| !SPECIAL.contains(&case.name));
    cases
}

fn bytes(hex: &str) -> Vec<u8> {
    let pairs = hex.as_bytes().chunks(2);
    pairs.map(|pair| u8::from_str_radix(std::str::from_utf8(pair).unwrap(), 16).unwrap()).collect()
}

impl Case {
    fn conversation(&self) -> Conversation {
        if self.name.starts_with("handshake_") {
            Conversation::default()
        } else {
            Conversation::after_handshake()
        }
    }

    /// Decodes all frames, and passes each with its comment to `judge`, which returns a description
    /// of a mistake. Another test covers frames of the client that cannot be decoded. All frames of
    /// the server must be decodable.
    fn judge(&self, mut judge: impl FnMut(&str, &[u8], Reading) -> Option<String>) -> Vec<String> {
        let mut conversation = self.conversation();
        let mut mistakes = Vec::new();
        for line in &self.lines {
            let mistake = match line {
                Line::Client(comment, frame) => match conversation.client(frame) {
                    Ok(reading) => judge(comment, frame, reading),
                    Err(_) => None,
                },
                Line::Server(comment, frame) => match conversation.server(frame) {
                    Ok(reading) => judge(comment, frame, reading),
                    Err(error) => Some(format!("cannot read {comment:?}: {error}")),
                },
                Line::Closed | Line::Hangup => {
                    conversation = self.conversation();
                    None
                }
            };
            mistakes.extend(mistake.map(|mistake| format!("{}: {mistake}", self.name)));
        }
        mistakes
    }
}

#[track_caller]
fn assert_none(mistakes: &[String]) {
    assert!(mistakes.is_empty(), "\n{}\n", mistakes.join("\n"));
}

/// Returns the comment of a frame without the xid, and the xid.
fn without_xid(comment: &str) -> (String, Option<i32>) {
    let is_xid = |word: &&str| word.starts_with("xid=");
    let xid = comment.split(' ').find(is_xid);
    let rest: Vec<&str> = comment.split(' ').filter(|word| !is_xid(word)).collect();
    let xid = xid.map(|word| word["xid=".len()..].parse().unwrap());
    (rest.join(" "), xid)
}

#[test]
fn recorded_frames_are_decoded_to_the_recorded_values() {
    let mut mistakes = Vec::new();
    for case in cases() {
        mistakes.extend(case.judge(|comment, _, reading| {
            let mut notation = reading.notation;
            if reading.remaining > 0 {
                notation = format!("{notation} and {} more bytes", reading.remaining);
            }
            let (comment, xid) = without_xid(comment);
            if notation != comment {
                return Some(format!(
                    "decoded as {notation:?}, and by the recorder as {comment:?}"
                ));
            }
            let differs = xid.is_some_and(|xid| reading.xid != Some(Xid(xid)));
            differs.then(|| format!("{comment:?} was decoded with {:?}", reading.xid))
        }));
    }
    assert_none(&mistakes);
}

#[test]
fn recorded_frames_have_the_same_bytes_after_decoding_and_encoding() {
    let mut mistakes = Vec::new();
    for case in cases() {
        if LOSSY.contains(&case.name) {
            continue;
        }
        mistakes.extend(case.judge(|comment, frame, reading| {
            let (frame, _) = frame.split_at(frame.len() - reading.remaining);
            (reading.bytes != frame)
                .then(|| format!("{comment:?} is encoded as {:?}", reading.bytes))
        }));
    }
    assert_none(&mistakes);
}

#[test]
fn undecodable_requests_were_also_refused_by_apaches_server() {
    for case in cases() {
        let mut conversation = case.conversation();
        // The xids of requests that could not be decoded, until their replies arrive.
        let mut undecoded: Vec<Option<Xid>> = Vec::new();
        for line in &case.lines {
            match line {
                Line::Client(_, frame) => {
                    if conversation.client(frame).is_err() {
                        let xid = frame.first_chunk().map(|xid| Xid(i32::from_be_bytes(*xid)));
                        undecoded.push(xid);
                    }
                }
                Line::Server(comment, frame) => {
                    let Ok(reading) = conversation.server(frame) else {
                        continue;
                    };
                    let Some(at) = undecoded.iter().position(|xid| *xid == reading.xid) else {
                        continue;
                    };
                    undecoded.remove(at);
                    let code = reading.error;
                    assert_eq!(code, ErrorCode::MarshallingError, "{}: {comment}", case.name);
                }
                Line::Closed | Line::Hangup => {
                    conversation = case.conversation();
                    undecoded.clear();
                }
            }
        }
        assert!(undecoded.is_empty(), "{}: {undecoded:?}", case.name);
    }
}

#[test]
fn the_recording_contains_all_important_cases() {
    let cases = cases();
    assert!(cases.len() >= 100, "{} cases", cases.len());
    let frames: usize = cases.iter().map(|case| case.lines.len()).sum();
    assert!(frames >= 500, "{frames} frames");
    for name in [
        "handshake_resume",
        "multi_failed",
        "events_of_one_multi",
        "set_watches_all_missed",
        "who_am_i",
        "check_outside_multi",
    ] {
        assert!(cases.iter().any(|case| case.name == name), "{name}");
    }
}
