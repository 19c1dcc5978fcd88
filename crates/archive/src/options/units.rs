//! Durations and sizes in the options of backups.

use std::time::Duration;

use golang::duration::GoDuration;

/// Parses Go's notation with optional leading days (`5m`, `7d`, `1d12h`), or whole nanoseconds, which RKE2 writes
/// into the configuration file.
pub fn parse_duration(text: &str) -> Result<Duration, &'static str> {
    let with_units = || {
        let (days, rest) = text.split_once('d').unwrap_or(("0", text));
        let days = Duration::from_secs(u64::from(days.parse::<u16>().ok()?) * 24 * 3600);
        let rest = if rest.is_empty() && !text.is_empty() {
            GoDuration::ZERO
        } else {
            GoDuration::parse(rest).ok()?
        };
        (rest.0 >= 0).then(|| days + rest.to_std())
    };
    let nanos = text.parse().ok().map(Duration::from_nanos);
    nanos.or_else(with_units).ok_or("expected a duration such as 10s, 5m or 7d")
}

/// Parses bytes, with an optional binary (`2GiB`, `2Gi`) or decimal (`2GB`, `2G`) unit.
pub fn parse_size(text: &str) -> Result<u64, &'static str> {
    let parse = || {
        let (number, unit) = text.split_at(text.find(char::is_alphabetic).unwrap_or(text.len()));
        let unit = unit.to_ascii_lowercase();
        let unit = unit.strip_suffix('b').unwrap_or(&unit);
        let (prefix, base) = unit.strip_suffix('i').map_or((unit, 1000f64), |prefix| (prefix, 1024.0));
        let exponent = ["", "k", "m", "g", "t"].iter().position(|known| *known == prefix)?;
        let bytes = number.trim_end().parse::<f64>().ok()? * base.powi(exponent as i32);
        (0.0..1e18).contains(&bytes).then_some(bytes as u64)
    };
    parse().ok_or("expected a size such as 500MiB or 2GiB")
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn durations() {
        for (text, secs) in
            [("5m", 300), ("300000000000", 300), ("7d", 604_800), ("1d12h", 129_600), ("1h0m1s", 3601)]
        {
            assert_eq!(parse_duration(text), Ok(Duration::from_secs(secs)));
        }
        for text in ["", "d", "-5m", "1d-1h", "7 days", "1w", "99999999999d"] {
            assert!(parse_duration(text).is_err(), "{text}");
        }
    }

    #[test]
    fn sizes() {
        for (text, bytes) in [("2GiB", 2 << 30), ("1.5 Mi", 3 << 19), ("2GB", 2_000_000_000), ("4096", 4096)]
        {
            assert_eq!(parse_size(text), Ok(bytes));
        }
        for text in ["", "GiB", "-1", "2 gigs", "inf", "1e9", "9999999999TiB"] {
            assert!(parse_size(text).is_err(), "{text}");
        }
    }
}
