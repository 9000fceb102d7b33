//! The checkpoint of a periodic job, and its stored format. Sans-IO.
//!
//! The format is a time, or an interval of two times, as ISO 8601 writes them. It is text, so that
//! an operator can read and set it with any client. In the code, times are milliseconds since 1970.

use std::fmt;

use znode::utc;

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

/// Parses a time since 1970 such as `2026-03-01T12:30:05.250Z`, with or without the milliseconds.
fn parse_time(text: &str) -> Option<i64> {
    let text = text.strip_suffix('Z')?;
    let text = if text.contains('.') { format!("{text}Z") } else { format!("{text}.000Z") };
    let field = |at: usize, len: usize| text.get(at..at + len)?.parse::<u16>().ok().map(i64::from);

    let days = days_since_1970(field(0, 4)?, field(5, 2)?, field(8, 2)?);
    let seconds = ((days * 24 + field(11, 2)?) * 60 + field(14, 2)?) * 60 + field(17, 2)?;
    let time = seconds * 1000 + field(20, 3)?;

    // Formatting it again checks the separators, and finds dates such as the 30th of February.
    ((0..=TIME_MAX).contains(&time) && utc::iso(time) == text).then_some(time)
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
    fn other_data_is_no_checkpoint() {
        for text in [
            "",
            "1709164800000",
            "2024-02-29",
            "2023-02-29T00:00:00Z",
            "2024-13-01T00:00:00Z",
            "2024-02-29T24:00:00Z",
            "2024-02-29 00:00:00Z",
            "2024-02-29T00:00:00",
            "2024-02-29T00:00:00+01:00",
            "2024-02-29T00:00:00.1234Z",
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
        #[test]
        fn each_time_is_read_as_it_was_written(time in 0..=TIME_MAX) {
            prop_assert_eq!(parse_time(&utc::iso(time)), Some(time));
        }
    }
}
