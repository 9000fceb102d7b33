//! The checkpoint of a periodic job, and its stored format. Sans-IO.
//!
//! The format is a time, or an interval of two times, as ISO 8601 writes them. It is text, so that
//! an operator can read and set it with any client. Times are written in UTC, the only form that
//! version 0.1.3 reads, but are read with any offset. In the code, times are milliseconds since 1970.

use std::fmt;
use std::ops::RangeInclusive;

use znode::__private::utc;

/// The last time whose year has four digits.
const TIME_MAX: i64 = 253_402_300_799_999;

/// How far a job has got.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Checkpoint {
    /// Everything before this time is done, and the end of the next period is not decided yet.
    DoneUntil(i64),
    /// Everything before this period is done. An attempt may have had effects, so each further one
    /// gets the same range.
    Begun(Period),
}

/// The range from one due time to the next. It is never empty.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) struct Period {
    pub(super) start: i64,
    pub(super) end: i64,
}

impl Checkpoint {
    /// Parses the data of the node. Returns `None` if it is no checkpoint.
    pub(super) fn decode(data: &[u8]) -> Option<Self> {
        // A shell adds a line break to what an operator pipes into the node.
        let text = std::str::from_utf8(data).ok()?.trim_ascii_end();
        match text.split_once('/') {
            Some((start, end)) => {
                Period::new(parse_time(start)?, parse_time(end)?).map(Self::Begun)
            }
            None => parse_time(text).map(Self::DoneUntil),
        }
    }

    /// Returns the time before which no period runs, whatever the schedule is.
    pub(super) fn last_time(self) -> i64 {
        match self {
            Self::DoneUntil(time) => time,
            Self::Begun(period) => period.end,
        }
    }

    pub(super) fn encode(self) -> String {
        match self {
            Self::DoneUntil(time) => utc::iso(time),
            Self::Begun(period) => period.to_string(),
        }
    }
}

impl Period {
    /// Returns `None` if the range is empty, or cannot be stored.
    pub(super) fn new(start: i64, end: i64) -> Option<Self> {
        (start < end && end <= TIME_MAX).then_some(Self { start, end })
    }
}

impl fmt::Display for Period {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{}/{}", utc::iso(self.start), utc::iso(self.end))
    }
}

/// Parses a time of RFC 3339, such as `2026-03-01T12:30:05.250Z` or `2026-03-01 13:30:05+01:00`.
/// A time without an offset is refused, because the operator may mean any zone.
fn parse_time(text: &str) -> Option<i64> {
    let (date, time) = text.split_once(['T', 't', ' '])?;
    let (clock, offset) = time.split_at(time.find(['Z', 'z', '+', '-'])?);
    // `date -Ins` writes a comma.
    let (clock, fraction) = clock.split_once(['.', ',']).unwrap_or((clock, "0"));
    let (hours_and_minutes, seconds) = clock.rsplit_once(':')?;

    let local_minutes = parse_date(date)? * 24 * 60 + parse_minutes(hours_and_minutes)?;
    let minutes = local_minutes - parse_offset(offset)?;
    let seconds = minutes * 60 + parse_digits(seconds, 2, 0..=59)?;
    let time = seconds * 1000 + parse_millis(fraction)?;

    (0..=TIME_MAX).contains(&time).then_some(time)
}

/// Parses `2026-03-01` into days since 1970.
fn parse_date(text: &str) -> Option<i64> {
    let (year, rest) = text.split_once('-')?;
    let (month, day) = rest.split_once('-')?;
    let year = parse_digits(year, 4, 1..=9999)?;
    let month = parse_digits(month, 2, 1..=12)?;

    let first = days_since_1970(year, month, 1);
    let first_of_next = days_since_1970(year + month / 12, month % 12 + 1, 1);
    Some(first + parse_digits(day, 2, 1..=first_of_next - first)? - 1)
}

/// Parses `Z`, `+01:00` or `-03:30` into minutes ahead of UTC. Also parses `+01`, as PostgreSQL
/// prints an offset of whole hours.
fn parse_offset(text: &str) -> Option<i64> {
    let (sign, distance) = match text.split_at_checked(1)? {
        ("Z" | "z", "") => return Some(0),
        ("+", ahead) => (1, ahead),
        ("-", behind) => (-1, behind),
        _ => return None,
    };
    let whole_hours = parse_digits(distance, 2, 0..=23).map(|hours| hours * 60);
    Some(sign * whole_hours.or_else(|| parse_minutes(distance))?)
}

/// Parses `12:30` into minutes.
fn parse_minutes(text: &str) -> Option<i64> {
    let (hours, minutes) = text.split_once(':')?;
    Some(parse_digits(hours, 2, 0..=23)? * 60 + parse_digits(minutes, 2, 0..=59)?)
}

/// Parses the digits of a fraction of a second. It rounds down, so no due time is skipped.
fn parse_millis(digits: &str) -> Option<i64> {
    if digits.is_empty() || !digits.bytes().all(|byte| byte.is_ascii_digit()) {
        return None;
    }
    format!("{digits:0<3.3}").parse().ok()
}

/// Parses a number of exactly `len` digits.
fn parse_digits(text: &str, len: usize, allowed: RangeInclusive<i64>) -> Option<i64> {
    if text.len() != len || !text.bytes().all(|byte| byte.is_ascii_digit()) {
        return None;
    }
    text.parse().ok().filter(|number| allowed.contains(number))
}

/// Converts a date of the Gregorian calendar.
fn days_since_1970(year: i64, month: i64, day: i64) -> i64 {
    const DAYS_BEFORE_1970: i64 = 719_468; // since the 1st of March in the year 0

    // Years begin in March here, so that a leap day is the last day of its year.
    let year = if month < 3 { year - 1 } else { year };
    let months_since_march = (month + 9) % 12;
    let leap_days = year / 4 - year / 100 + year / 400;
    // From March on, the lengths of the months repeat every five months, which have 153 days.
    let day_of_year = (153 * months_since_march + 2) / 5 + day - 1;

    365 * year + leap_days + day_of_year - DAYS_BEFORE_1970
}

#[cfg(test)]
mod tests {
    use proptest::prelude::*;

    use super::*;

    #[test]
    fn checkpoint_is_a_time_or_an_interval_in_utc() {
        let period = Period { start: 1_709_164_800_000, end: 1_709_251_199_123 };
        for (checkpoint, text) in [
            (Checkpoint::DoneUntil(0), "1970-01-01T00:00:00.000Z"),
            (Checkpoint::DoneUntil(TIME_MAX), "9999-12-31T23:59:59.999Z"),
            (Checkpoint::Begun(period), "2024-02-29T00:00:00.000Z/2024-02-29T23:59:59.123Z"),
        ] {
            assert_eq!(checkpoint.encode(), text);
            assert_eq!(Checkpoint::decode(text.as_bytes()), Some(checkpoint));
        }
    }

    #[test]
    fn operator_may_omit_milliseconds_and_add_a_line_break() {
        let decoded = Checkpoint::decode(b"2024-02-29T00:00:00Z\n");
        assert_eq!(decoded, Some(Checkpoint::DoneUntil(1_709_164_800_000)));
    }

    #[test]
    fn times_of_common_tools_mean_the_same_as_ours() {
        for (text, millis) in [
            ("2024-02-29T00:00:00+00:00", 0),             // date -u -Iseconds
            ("2024-02-28T19:00:00-05:00", 0),             // date -Iseconds
            ("2024-02-29 05:45:00+05:45", 0),             // date --rfc-3339=seconds
            ("2024-02-28T20:30:00,250999999-03:30", 250), // date -Ins
            ("2024-02-29T01:00:00.250999+01:00", 250),    // Python's isoformat
            ("2024-02-29T00:00:00.250Z", 250),            // JavaScript's toISOString
            ("2024-02-29 00:00:00+00", 0),                // psql
            ("2024-02-28 19:00:00.25-05", 250),           // psql
            ("2024-02-29t00:00:00.5z", 500),
        ] {
            let expected = Checkpoint::DoneUntil(1_709_164_800_000 + millis);
            assert_eq!(Checkpoint::decode(text.as_bytes()), Some(expected), "{text}");
        }

        let period = Checkpoint::decode(b"1969-12-31 19:00:00-05:00/1970-01-01T01:00:01+01:00");
        assert_eq!(period, Some(Checkpoint::Begun(Period { start: 0, end: 1000 })));
    }

    #[test]
    fn other_data_is_no_checkpoint() {
        for text in [
            "",
            "1709164800000",
            "2024-02-29",
            "2023-02-29T00:00:00Z",
            "2024-13-01T00:00:00Z",
            "2024-02-29T24:00:00Z",
            "2024-02-29_00:00:00Z",
            "2024-02-29T00:00:+0Z",
            "2024-02-29T00:00:00",
            "2024-02-29T00:00:00.123456",
            "2024-02-29T00:00:00.Z",
            "2024-02-29T00:00:00+1",
            "2024-02-29T00:00:00+24",
            "2024-02-29T00:00:00+24:00",
            "2024-02-29T00:00:00+01:60",
            "2024-02-29T00:00:00+01:00Z",
            "1970-01-01T00:59:59+01:00",
            "9999-12-31T23:00:00-01:00",
            "1969-12-31T23:59:59Z",
            "202é-02-29T00:00:00Z",
            "2024-02-29T00:00:00Z/",
            "2024-02-29T00:00:00Z/2024-02-29T00:00:00Z",
            "2024-02-29T00:00:00Z/2024-02-28T00:00:00Z",
            "2024-02-27T00:00:00Z/2024-02-28T00:00:00Z/2024-02-29T00:00:00Z",
        ] {
            assert_eq!(Checkpoint::decode(text.as_bytes()), None, "{text}");
        }
    }

    proptest! {
        /// A checkpoint holds only times from 1970 to the year 9999.
        #[test]
        fn each_time_is_read_as_it_was_written(time in 0..=TIME_MAX) {
            prop_assert_eq!(parse_time(&utc::iso(time)), Some(time));
        }
    }
}
