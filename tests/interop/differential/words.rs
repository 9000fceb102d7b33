//! Compares the format and the keys of replies to four-letter words.

use std::collections::BTreeSet;

use super::drive::Driver;
use super::link::Link;

/// Four-letter words whose complete replies are compared, in this order. The two words that reset
/// statistics come last.
const WORDS: [&str; 15] = [
    "ruok", "ruok\n", "isro", "srvr", "stat", "cons", "conf", "dirs", "dump", "wchs", "wchc",
    "wchp", "gtmk", "crst", "srst",
];

/// Returns the replies while a session has a few nodes and watches.
pub(crate) fn replies(address: &str, root: &str) -> Vec<String> {
    let session = Driver::with_watches(address, root);
    let mut replies: Vec<String> = WORDS
        .iter()
        .map(|word| format!("{word:?}\n{}", shape(&ask(address, word.as_bytes()))))
        .collect();
    let after = ["srvr", "cons"].map(|word| shape(&ask(address, word.as_bytes())));
    replies.extend(after);
    replies.push(ask(address, b"stmk\0\0\0\0\0\0\x01\x32"));
    replies.push(keys(&ask(address, b"envi"), '='));
    replies.push(keys(&ask(address, b"mntr"), '\t'));
    session.end();
    replies
}

pub(crate) fn ask(address: &str, word: &[u8]) -> String {
    let mut link = Link::open(address);
    link.send(word);
    String::from_utf8(link.receive_all()).unwrap()
}

/// Returns the keys without the values, except those that contain names of nodes.
fn keys(reply: &str, separator: char) -> String {
    let keys = reply.lines().map(|line| line.split(separator).next().unwrap_or_default());
    let keys: BTreeSet<&str> = keys.filter(|key| !key.ends_with("_per_namespace")).collect();
    keys.into_iter().collect::<Vec<_>>().join("\n")
}

/// Returns the reply with all numbers, times and directories masked. The order of connections is
/// ignored.
fn shape(reply: &str) -> String {
    let lines = reply.split('\n').filter(|line| !line.starts_with("0 expire at"));
    let mut lines: Vec<String> = lines.map(line_shape).collect();
    lines.sort();
    lines.join("\n")
}

fn line_shape(line: &str) -> String {
    for prefix in ["Zookeeper version: ", "dataDir=", "dataLogDir=", "dirSize: "] {
        if line.starts_with(prefix) {
            return prefix.to_owned();
        }
    }
    if let Some((_, "")) = line.split_once(':')
        && line.contains(" expire at ")
    {
        return "# expire at".to_owned();
    }
    let line = line.split(" expire at ").next().unwrap_or_default();
    let mut shape = String::new();
    let mut rest = line.chars().peekable();
    while let Some(c) = rest.next() {
        let hex = shape.ends_with("0x");
        if c == '0' && rest.peek() == Some(&'x') {
            shape.push('0');
        } else if c.is_ascii_digit() || hex && c.is_ascii_hexdigit() {
            shape.push('#');
            while rest
                .next_if(|c| c.is_ascii_digit() || *c == '.' || hex && c.is_ascii_hexdigit())
                .is_some()
            {}
        } else {
            shape.push(c);
        }
    }
    shape
}
