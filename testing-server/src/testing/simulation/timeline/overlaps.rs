//! Finds locks and other things that two clients held at the same time, and explains how the first
//! client lost its session.

use std::time::Duration;

use super::records::{Kind, Lane, Mark};

/// The maximum number of overlaps in a timeline. The first ones explain the others.
const OVERLAPS_MAX: usize = 20;

/// Returns a mark for each time during which two clients hold something with the same name,
/// according to the test. `marks` must be sorted by their starts.
pub(super) fn overlaps(marks: &[&Mark], end_of_run: Duration) -> Vec<Mark> {
    let held: Vec<&Mark> = marks.iter().copied().filter(|mark| mark.kind == Kind::Held).collect();
    let mut overlaps = Vec::new();
    for (at, second) in held.iter().enumerate() {
        // Holders on the same lanes are the same client.
        let is_still_held = |first: &&&Mark| {
            first.text == second.text
                && first.lanes != second.lanes
                && first.end.is_none_or(|end| end > second.start)
        };
        for first in held[..at].iter().filter(is_still_held) {
            if overlaps.len() == OVERLAPS_MAX {
                return overlaps;
            }

            let ends = [first.end, second.end].into_iter().flatten();
            let end = ends.fold(end_of_run, Duration::min);
            let mark = Mark {
                lanes: [&first.lanes[..], &second.lanes[..]].concat(),
                end: Some(end),
                text: explain(marks, first, second, end),
                ..Mark::new(Kind::Overlap, Lane::System, second.start, String::new())
            };
            overlaps.push(mark);
        }
    }
    overlaps
}

/// Describes an overlap, the end of the first client's session, and the faults before that.
fn explain(marks: &[&Mark], first: &Mark, second: &Mark, end: Duration) -> String {
    let one = names(first);
    let other = names(second);
    let mut text = format!(
        "{one} and {other} both hold \"{}\" from {} to {}.",
        first.text,
        seconds(second.start),
        seconds(end)
    );

    let is_its_session =
        |mark: &&&Mark| mark.kind == Kind::Session && mark.session == first.session;
    let session = marks.iter().find(is_its_session);
    let Some((session, ended)) = session.and_then(|session| Some((session, session.end?))) else {
        text.push_str(&format!(" The session of {one} has not ended."));
        return text;
    };
    text.push_str(&format!(" On the servers, the session of {one} ended at {}", seconds(ended)));
    text.push_str(&format!(" ({}).", session.text));

    // A fault may be the cause if it has affected the first client between the start of its
    // holding and the end of its session.
    let is_cause = |mark: &&&Mark| {
        matches!(mark.kind, Kind::PlannedFault | Kind::OwnFault)
            && mark.lanes.iter().any(|lane| first.lanes.contains(lane))
            && mark.start <= ended
            && mark.end.is_none_or(|end| end >= first.start)
    };
    for fault in marks.iter().filter(is_cause) {
        text.push_str(&format!(" Before that, at {}: {}.", seconds(fault.start), fault.text));
    }
    text
}

fn names(mark: &Mark) -> String {
    mark.lanes.iter().map(Lane::to_string).collect::<Vec<_>>().join(", ")
}

/// Returns a time as the page shows it.
pub(super) fn seconds(time: Duration) -> String {
    format!("{:.3} s", time.as_secs_f64())
}

#[cfg(test)]
mod tests {
    use znode::SessionId;

    use super::*;

    fn mark(kind: Kind, client: usize, span: (u64, Option<u64>), text: &str) -> Mark {
        let session = SessionId(i64::try_from(client).unwrap() + 1);
        let start = Duration::from_secs(span.0);
        let mark = Mark::new(kind, Lane::Client(client), start, text.to_owned()).of(session);
        Mark { end: span.1.map(Duration::from_secs), ..mark }
    }

    #[test]
    fn overlap_of_two_holders_is_explained_by_sessions_and_faults() {
        let marks = [
            mark(Kind::Session, 0, (0, Some(5)), "session 0x1, expired"),
            mark(Kind::Session, 1, (0, None), "session 0x2"),
            mark(Kind::Held, 0, (1, Some(7)), "the lock"),
            mark(Kind::PlannedFault, 1, (2, None), "another client's fault"),
            mark(Kind::PlannedFault, 0, (3, None), "the link stalls"),
            mark(Kind::Held, 1, (6, None), "the lock"),
        ];
        let found = overlaps(&marks.iter().collect::<Vec<_>>(), Duration::from_secs(9));
        let [overlap] = &found[..] else { panic!("{found:?}") };
        assert_eq!(
            overlap.text,
            "client 0 and client 1 both hold \"the lock\" from 6.000 s to 7.000 s. On the \
             servers, the session of client 0 ended at 5.000 s (session 0x1, expired). Before \
             that, at 3.000 s: the link stalls."
        );
        assert_eq!(overlap.lanes, [Lane::Client(0), Lane::Client(1)]);
        let span = (overlap.start, overlap.end);
        assert_eq!(span, (Duration::from_secs(6), Some(Duration::from_secs(7))));
    }

    /// Holders of different locks do not overlap either.
    #[test]
    fn successive_holders_of_a_lock_do_not_overlap() {
        let marks = [
            mark(Kind::Held, 0, (1, Some(3)), "a"),
            mark(Kind::Held, 1, (2, Some(4)), "b"),
            mark(Kind::Held, 1, (3, Some(5)), "a"),
            mark(Kind::Held, 1, (4, Some(6)), "a"),
        ];
        let found = overlaps(&marks.iter().collect::<Vec<_>>(), Duration::from_secs(9));
        assert_eq!(found, []);
    }
}
