//! Numbers and dates in the format of Java.

use jiff::Timestamp;

/// Formats milliseconds since 1970 as `java.util.Date` does: `Sun Mar 01 12:30:05 UTC 2026`. A time
/// beyond the calendar stays a number.
pub(super) fn date(ms: i64) -> String {
    match Timestamp::from_millisecond(ms) {
        Ok(time) => time.strftime("%a %b %d %T UTC %Y").to_string(),
        Err(_) => ms.to_string(),
    }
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
    fn dates_have_the_format_of_java() {
        assert_eq!(date(0), "Thu Jan 01 00:00:00 UTC 1970");
        assert_eq!(date(1_553_590_258_999), "Tue Mar 26 08:50:58 UTC 2019");
        assert_eq!(date(i64::MAX), "9223372036854775807");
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
