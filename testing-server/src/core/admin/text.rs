//! Numbers in the format of Java, and timestamps for log lines.

use std::time::Duration;

/// Formats a time for log lines, as in `2026-11-20T09:21:53.999Z`. `since_1970` is the time since
/// the start of the year 1970 in UTC.
pub fn timestamp(since_1970: Duration) -> String {
    znode::__private::utc::iso(i64::try_from(since_1970.as_millis()).unwrap_or(i64::MAX))
}

/// Rounds a mean to four decimal places and formats it as Java formats a `double`.
pub(super) fn mean(value: f64) -> String {
    let rounded = (value * 10_000.0).round() / 10_000.0;
    if rounded > 0.0 && rounded < 0.001 {
        return format!("{:?}E-4", (rounded * 10_000.0).round());
    }
    format!("{rounded:?}")
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn timestamps_have_milliseconds_and_are_in_utc() {
        let at = Duration::from_millis(1_795_166_513_007);
        assert_eq!(timestamp(at), "2026-11-20T09:21:53.007Z");
        assert_eq!(timestamp(Duration::ZERO), "1970-01-01T00:00:00.000Z");
    }

    #[test]
    fn averages_have_the_format_of_java() {
        assert_eq!(mean(0.0), "0.0");
        assert_eq!(mean(0.073_49), "0.0735");
        assert_eq!(mean(0.000_52), "5.0E-4");
        assert_eq!(mean(12.5), "12.5");
        assert_eq!(mean(f64::from(28)), "28.0");
    }
}
