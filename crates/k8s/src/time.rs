//! Dates in the Gregorian calendar. A core may not depend on `jiff`, which reads the clock.

const DAY_SECS: i64 = 86_400;
/// The calendar repeats after 400 years.
const CYCLE_DAYS: i64 = 146_097;

/// Formats a Unix time in UTC as RFC 3339 does, without the fraction and the zone.
pub fn format(unix_secs: i64) -> String {
    let (days, secs) = (unix_secs.div_euclid(DAY_SECS), unix_secs.rem_euclid(DAY_SECS));
    let (mut year, mut day) = (1970 + 400 * days.div_euclid(CYCLE_DAYS), days.rem_euclid(CYCLE_DAYS));
    while day >= 365 + leap_days(year) {
        day -= 365 + leap_days(year);
        year += 1;
    }
    let mut month = 1;
    for month_days in [31, 28 + leap_days(year), 31, 30, 31, 30, 31, 31, 30, 31, 30] {
        if day < month_days {
            break;
        }
        day -= month_days;
        month += 1;
    }
    format!("{year:04}-{month:02}-{:02}T{:02}:{:02}:{:02}", day + 1, secs / 3600, secs / 60 % 60, secs % 60)
}

pub fn leap_days(year: i64) -> i64 {
    i64::from(year % 4 == 0 && (year % 100 != 0 || year % 400 == 0))
}

#[cfg(test)]
mod tests {
    use super::*;

    /// The expected texts are those of `date -u -d @SECONDS +%FT%T`.
    #[test]
    fn dates_around_leap_days_and_the_epoch() {
        for (unix_secs, text) in [
            (-1, "1969-12-31T23:59:59"),
            (951_782_400, "2000-02-29T00:00:00"),
            (4_107_542_400, "2100-03-01T00:00:00"),
            (-62_135_596_800, "0001-01-01T00:00:00"),
        ] {
            assert_eq!(format(unix_secs), text);
        }
        assert!([i64::MIN, i64::MAX].map(format).iter().all(|text| text.contains('T')));
    }
}
