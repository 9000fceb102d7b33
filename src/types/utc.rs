//! Formats times, which are milliseconds since 1970, as dates in UTC.
//!
//! The module does not appear in the documentation. The command and the server use it, and it may
//! change in any version.

const MS_PER_DAY: i64 = 24 * 60 * 60 * 1000;

/// Formats a time as ISO 8601 does: `2026-03-01T12:30:05.250Z`.
pub fn iso(ms: i64) -> String {
    let (year, month, day) = date(ms.div_euclid(MS_PER_DAY));
    format!("{year:04}-{month:02}-{day:02}T{}.{:03}Z", time_of_day(ms), ms.rem_euclid(1000))
}

/// Formats a time as `java.util.Date` does: `Sun Mar 01 12:30:05 UTC 2026`.
pub fn java(ms: i64) -> String {
    const WEEKDAYS: [&str; 7] = ["Thu", "Fri", "Sat", "Sun", "Mon", "Tue", "Wed"];
    const MONTHS: [&str; 12] =
        ["Jan", "Feb", "Mar", "Apr", "May", "Jun", "Jul", "Aug", "Sep", "Oct", "Nov", "Dec"];

    let days = ms.div_euclid(MS_PER_DAY);
    let (year, month, day) = date(days);
    let weekday = WEEKDAYS[usize::try_from(days.rem_euclid(7)).expect("a remainder of 7")];
    let month = MONTHS[usize::try_from(month - 1).expect("months begin with 1")];
    format!("{weekday} {month} {day:02} {} UTC {year}", time_of_day(ms))
}

fn time_of_day(ms: i64) -> String {
    let seconds = ms.rem_euclid(MS_PER_DAY) / 1000;
    format!("{:02}:{:02}:{:02}", seconds / 3600, seconds / 60 % 60, seconds % 60)
}

/// Converts days since 1970 to a year, a month and a day of the Gregorian calendar.
///
/// The calculation uses years that begin in March, so that a leap day is the last day of its year.
/// A cycle of 400 years always has the same number of days.
fn date(days: i64) -> (i64, i64, i64) {
    const DAYS_PER_CYCLE: i64 = 146_097;
    const DAYS_BEFORE_1970: i64 = 719_468; // since the 1st of March in the year 0

    let days = days.saturating_add(DAYS_BEFORE_1970);
    let cycle = days.div_euclid(DAYS_PER_CYCLE);
    let day_of_cycle = days.rem_euclid(DAYS_PER_CYCLE);

    // Without the leap days, every year has 365 days.
    let leap_days = day_of_cycle / 1460 - day_of_cycle / 36_524 + day_of_cycle / 146_096;
    let year_of_cycle = (day_of_cycle - leap_days) / 365;
    let day_of_year =
        day_of_cycle - (365 * year_of_cycle + year_of_cycle / 4 - year_of_cycle / 100);
    let year = 400 * cycle + year_of_cycle;

    // From March on, the lengths of the months repeat every five months, which have 153 days.
    let months_since_march = (5 * day_of_year + 2) / 153;
    let day = day_of_year - (153 * months_since_march + 2) / 5 + 1;

    if months_since_march < 10 {
        (year, months_since_march + 3, day)
    } else {
        // January and February belong to the next year of the calendar.
        (year + 1, months_since_march - 9, day)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn times_are_shown_in_utc() {
        for (ms, text) in [
            (0, "1970-01-01T00:00:00.000Z"),
            (-1, "1969-12-31T23:59:59.999Z"),
            (951_782_400_000, "2000-02-29T00:00:00.000Z"),
            (1_709_251_199_123, "2024-02-29T23:59:59.123Z"),
            (4_107_542_400_000, "2100-03-01T00:00:00.000Z"),
        ] {
            assert_eq!(iso(ms), text);
        }
    }

    #[test]
    fn dates_have_the_format_of_java() {
        for (ms, text) in [
            (0, "Thu Jan 01 00:00:00 UTC 1970"),
            (-1, "Wed Dec 31 23:59:59 UTC 1969"),
            (951_782_400_000, "Tue Feb 29 00:00:00 UTC 2000"),
            (951_868_800_000, "Wed Mar 01 00:00:00 UTC 2000"),
            (1_553_590_258_999, "Tue Mar 26 08:50:58 UTC 2019"),
            (1_735_689_599_000, "Tue Dec 31 23:59:59 UTC 2024"),
        ] {
            assert_eq!(java(ms), text);
        }
    }
}
