//! Writes the records of a run into the page that draws them.
//!
//! The page gets its data as JSON in a script element that is not executed, and shows texts with
//! `textContent` only. So paths, data and panic messages stay text, whatever they contain.

use std::collections::{BTreeMap, BTreeSet};
use std::fmt::Write as _;
use std::time::Duration;

use super::Run;
use super::overlaps::{overlaps, seconds};
use super::records::{Kind, Lane, Mark, Message, Records};
use crate::core::admin::json::Json;

/// The page without its data, which follows.
const PAGE: &str = include_str!("page.html");

/// The maximum number of lanes for locks.
const LOCKS_MAX: usize = 10;

/// Returns the page for a run.
pub(super) fn print(records: &Records, run: &Run<'_>) -> String {
    let marks: Vec<&Mark> = records.marks.iter().collect();
    let overlaps = overlaps(&marks, run.elapsed);
    let (locks, locks_left_out) = contended_locks(&marks);

    let mut lanes = vec![Lane::System];
    lanes.extend(records.servers.iter().map(|id| Lane::Server(*id)));
    lanes.extend(locks);
    lanes.extend((0..records.client_count).map(Lane::Client));
    if marks.iter().any(|mark| mark.kind == Kind::Write) {
        lanes.push(Lane::External);
    }

    let ending = if run.failure.is_some() { "failed" } else { "passed" };
    let title = format!("Simulation with seed {}: {ending} after", run.seed);
    let is_shrunk = run.unneeded_faults.is_some();
    let marks = marks.into_iter().chain(&overlaps).map(|event| mark(event, is_shrunk));
    let data = map([
        ("title", Json::Text(format!("{title} {}", seconds(run.elapsed)))),
        ("failure", run.failure.map_or(Json::Null, Json::text)),
        ("remarks", texts(remarks(records, run, locks_left_out))),
        ("elapsed", time(run.elapsed)),
        ("lanes", texts(lanes.iter().map(Lane::to_string))),
        ("marks", Json::List(marks.collect())),
        ("messages", Json::List(records.messages.iter().map(message).collect())),
    ]);

    let data = escaped(&data.print());
    format!("{PAGE}<script type=\"application/json\" id=\"run\">{data}</script>\n")
}

/// Returns the locks that were held by more than one session, at most [`LOCKS_MAX`], and the number
/// of the others.
fn contended_locks(marks: &[&Mark]) -> (Vec<Lane>, usize) {
    let mut sessions: BTreeMap<&Lane, BTreeSet<_>> = BTreeMap::new();
    for mark in marks.iter().filter(|mark| mark.kind == Kind::Lock) {
        for lane in &mark.lanes {
            sessions.entry(lane).or_default().insert(mark.session);
        }
    }

    sessions.retain(|_, sessions| sessions.len() > 1);
    let left_out = sessions.len().saturating_sub(LOCKS_MAX);
    (sessions.into_keys().take(LOCKS_MAX).cloned().collect(), left_out)
}

/// Returns remarks for the reader of the page: which planned faults are left out of the run, and
/// which records are left out of the page.
fn remarks(records: &Records, run: &Run<'_>, locks_left_out: usize) -> Vec<String> {
    let mut remarks = Vec::new();
    if let Some(count) = run.unneeded_faults {
        remarks.push(format!(
            "This run has only the planned faults that the failure needs. {count} other entries of \
             the fault plan are left out."
        ));
    }

    let counts = [
        (records.messages.left_out, "older messages are left out to keep this page small."),
        (records.marks.left_out, "older events are left out to keep this page small."),
        (locks_left_out, "more contended locks are shown only in the table."),
        (records.ping_count, "pings between servers are not shown."),
    ];
    for (count, what) in counts {
        if count > 0 {
            remarks.push(format!("{count} {what}"));
        }
    }
    remarks
}

fn mark(mark: &Mark, is_shrunk: bool) -> Json {
    let kind = match mark.kind {
        Kind::Role => "role",
        Kind::Session => "session",
        Kind::Connection => "connection",
        Kind::Lock => "lock",
        Kind::Held => "held",
        Kind::Overlap => "overlap",
        Kind::Write => "write",
        Kind::Note => "note",
        // The search has removed the planned faults that the failure does not need.
        Kind::PlannedFault if is_shrunk => "needed",
        Kind::PlannedFault | Kind::OwnFault => "fault",
    };

    map([
        ("kind", Json::text(kind)),
        ("lanes", texts(mark.lanes.iter().map(Lane::to_string))),
        ("from", time(mark.start)),
        ("to", mark.end.map_or(Json::Null, time)),
        ("text", Json::text(&*mark.text)),
        ("paths", texts(mark.path.clone())),
    ])
}

fn message(message: &Message) -> Json {
    map([
        ("lanes", texts([message.from.to_string(), message.to.to_string()])),
        ("from", time(message.sent)),
        ("to", message.arrived.map_or(Json::Null, time)),
        ("text", Json::text(&*message.text)),
        ("paths", texts(message.paths.iter().cloned())),
    ])
}

fn map<const N: usize>(entries: [(&str, Json); N]) -> Json {
    Json::Map(entries.into_iter().map(|(name, value)| (name.to_owned(), value)).collect())
}

fn texts(texts: impl IntoIterator<Item = String>) -> Json {
    Json::List(texts.into_iter().map(Json::Text).collect())
}

/// Returns a time in microseconds.
fn time(time: Duration) -> Json {
    Json::whole(time.as_micros())
}

/// Escapes the characters of JSON that have a meaning in HTML, or end a line in a script. They only
/// occur in strings.
fn escaped(json: &str) -> String {
    let mut text = String::with_capacity(json.len());
    for c in json.chars() {
        match c {
            '<' | '>' | '&' | '\u{2028}' | '\u{2029}' => {
                _ = write!(text, "\\u{:04x}", u32::from(c));
            }
            _ => text.push(c),
        }
    }
    text
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn text_from_users_cannot_close_the_script_element_of_the_page() {
        let text = "</script><img src=x onerror=\"alert(1)\">&lt;\u{2028}\u{2029}";
        let json = escaped(&Json::text(text).print());
        let expected = concat!(
            r#""\u003c/script\u003e\u003cimg src=x onerror=\"alert(1)\"\u003e"#,
            r#"\u0026lt;\u2028\u2029""#
        );
        assert_eq!(json, expected);
    }

    fn run(unneeded_faults: Option<usize>) -> Run<'static> {
        let failure = Some("<b>two</b> hold the lock");
        Run { seed: 7, elapsed: Duration::from_secs(2), failure, unneeded_faults }
    }

    #[test]
    fn page_says_how_many_records_were_left_out() {
        let mut records = Records { ping_count: 3, client_count: 1, ..Records::default() };
        let message = Message {
            from: Lane::Client(0),
            to: Lane::Server(1),
            sent: Duration::ZERO,
            arrived: None,
            text: "Ping".to_owned(),
            paths: Vec::new(),
        };
        while records.messages.left_out < 2 {
            records.messages.push(message.clone());
        }
        let page = print(&records, &run(Some(5)));
        assert!(page.contains("Simulation with seed 7: failed after 2.000 s"));
        assert!(page.contains("\\u003cb\\u003etwo\\u003c/b\\u003e hold the lock"));
        assert!(page.contains("2 older messages are left out"));
        assert!(page.contains("3 pings between servers are not shown"));
        assert!(page.contains("5 other entries of the fault plan are left out"));
        assert_eq!(page.matches("\"text\" : \"Ping\"").count(), records.messages.iter().count());
    }

    #[test]
    fn page_has_a_lane_for_each_lock_with_several_holders() {
        let lock = |path: &str, session| {
            let lane = Lane::Lock(path.to_owned());
            let mark = Mark::new(Kind::Lock, lane, Duration::ZERO, String::new());
            mark.of(znode::SessionId(session))
        };
        let mut records = Records::default();
        for (path, session) in [("/a", 1), ("/b", 1), ("/a", 2), ("/b", 1)] {
            records.marks.push(lock(path, session));
        }
        let page = print(&records, &run(None));
        assert!(page.contains("\"lanes\" : [ \"whole system\", \"lock /a\" ]"));
    }
}
