//! Reads and prints the times of moments. Without a zone, a time is local.

use std::time::Duration;

use jiff::civil::{Date, DateTime, Time};
use jiff::tz::{AmbiguousOffset, Offset, TimeZone};
use jiff::{SignedDuration, Timestamp, ZonedDateTime};

const FORMS: &str = "expected 04:10, '2026-12-23 04:10:00', 2026-12-23T04:10:00Z, \
                     '2026-12-23 04:10 Europe/Berlin' or '10m ago'";

/// Parses a time. A time of day alone means its last occurrence before `now`, whose zone is the default.
pub fn parse(text: &str, now: &ZonedDateTime) -> Result<Timestamp, String> {
    let text = text.trim();
    let invalid = |reason: &str| format!("invalid time {text:?}: {reason}");
    if let Some(age) = text.strip_suffix(" ago") {
        let time = parse_age(age).and_then(|age| now.timestamp().checked_sub(age).ok());
        // The archive's times have milliseconds, and messages repeat this one.
        let time = time.and_then(|time| Timestamp::from_millisecond(time.as_millisecond()).ok());
        return time.ok_or_else(|| invalid(FORMS));
    }
    let (civil, zone) =
        split_zone(text).ok_or_else(|| invalid(&format!("the zone is not known; {FORMS}")))?;
    let zone = zone.unwrap_or_else(|| now.time_zone().clone());
    let civil = parse_civil(civil, now.timestamp().to_zoned_datetime(zone.clone()).datetime());
    let time = zone.to_ambiguous_timestamp(civil.ok_or_else(|| invalid(FORMS))?);
    match time.offset() {
        AmbiguousOffset::Unambiguous { .. } => time.unambiguous().map_err(|_| invalid(FORMS)),
        AmbiguousOffset::Gap { .. } => Err(invalid("the clocks skipped it for daylight saving time")),
        AmbiguousOffset::Fold { before, after } => {
            Err(invalid(&format!("the clocks showed it twice; add the offset, {before} or {after}")))
        }
    }
}

/// Prints the local time, to the second.
pub fn show(time: Timestamp) -> String {
    local(time).strftime("%Y-%m-%d %H:%M:%S").to_string()
}

/// Prints the local time in a form that [`parse`] reads without loss.
pub fn exact(time: Timestamp) -> String {
    local(time).strftime("%Y-%m-%d %H:%M:%S%.f%:z").to_string()
}

/// Prints the local time of day in `format`, after its date unless that is the date of `context`.
pub fn brief(time: Timestamp, format: &str, context: Timestamp) -> String {
    let time = local(time);
    match time.date() == local(context).date() {
        true => time.strftime(format).to_string(),
        false => format!("{} {}", time.date(), time.strftime(format)),
    }
}

fn local(time: Timestamp) -> ZonedDateTime {
    time.to_zoned_datetime(TimeZone::system())
}

/// Parses `90s`, `1h30m`, `2 hours` or `3d`. A day has 24 hours.
fn parse_age(text: &str) -> Option<Duration> {
    let span: jiff::Span = text.trim().parse().ok()?;
    let age: SignedDuration = span.to_duration(jiff::SpanRelativeTo::days_are_24_hours()).ok()?;
    age.try_into().ok()
}

/// Splits a zone off the end: `Z`, an offset or a name. Returns `None` if it is unknown or malformed.
fn split_zone(text: &str) -> Option<(&str, Option<TimeZone>)> {
    let Some(colon) = text.find(':') else { return Some((text, None)) };
    let is_of_time = |c: char| c.is_ascii_digit() || c == ':' || c == '.';
    let end = text[colon..].find(|c| !is_of_time(c)).map_or(text.len(), |at| colon + at);
    let zone = match text[end..].trim() {
        "" => None,
        "Z" | "z" | "UTC" => Some(TimeZone::UTC),
        offset if offset.starts_with(['+', '-']) => Some(TimeZone::fixed(parse_offset(offset)?)),
        name => Some(TimeZone::get(name).ok()?),
    };
    Some((&text[..end], zone))
}

fn parse_offset(text: &str) -> Option<Offset> {
    let midnight: Timestamp = format!("1970-01-01T00:00:00{text}").parse().ok()?;
    Offset::from_seconds(-i32::try_from(midnight.as_second()).ok()?).ok()
}

/// Requires a time of day, because a date alone could mean its beginning or its end.
fn parse_civil(text: &str, now: DateTime) -> Option<DateTime> {
    let (date, time) = match text.split_once([' ', 'T']) {
        Some((date, time)) => (Some(date.parse::<Date>().ok()?), time.trim()),
        None => (None, text),
    };
    let hour_digits = time.find(':')?;
    let time: Time = format!("{}{time}", if hour_digits == 1 { "0" } else { "" }).parse().ok()?;
    let date = match date {
        Some(date) => date,
        None if time <= now.time() => now.date(),
        None => now.date().yesterday().ok()?,
    };
    Some(date.to_datetime(time))
}

#[cfg(test)]
mod tests {
    use super::*;

    fn read(text: &str) -> Result<String, String> {
        let berlin = TimeZone::posix("CET-1CEST,M3.5.0,M10.5.0/3").unwrap();
        let now = "2026-12-23T08:00:00Z".parse::<Timestamp>().unwrap().to_zoned_datetime(berlin);
        parse(text, &now).map(|time| time.to_string())
    }

    #[test]
    fn times_are_local_unless_they_name_a_zone() {
        for (text, expected) in [
            ("04:10", "2026-12-23T03:10:00Z"),
            ("4:10:05.25", "2026-12-23T03:10:05.25Z"),
            ("23:50", "2026-12-22T22:50:00Z"),
            ("08:30 UTC", "2026-12-22T08:30:00Z"),
            ("2026-07-01 04:10", "2026-07-01T02:10:00Z"),
            ("2026-12-23T04:10:00Z", "2026-12-23T04:10:00Z"),
            ("2026-12-23 04:10:00.250-05:30", "2026-12-23T09:40:00.25Z"),
            ("2026-10-25 02:30 +02", "2026-10-25T00:30:00Z"),
            ("10m ago", "2026-12-23T07:50:00Z"),
            ("1d2h ago", "2026-12-22T06:00:00Z"),
            ("2 hours ago", "2026-12-23T06:00:00Z"),
        ] {
            assert_eq!(read(text).as_deref(), Ok(expected), "{text}");
        }
        let time: Timestamp = "2026-12-23T04:10:00.125Z".parse().unwrap();
        assert_eq!(read(&exact(time)), Ok(time.to_string()));
    }

    #[test]
    fn an_unclear_time_is_refused() {
        for text in ["", "0410", "2026-12-23", "25:00", "-10m ago", "9999y ago", "04:10 Mars/Olympus", "é:é"]
        {
            assert!(read(text).is_err(), "{text}");
        }
        assert!(read("2026-10-25 02:30").unwrap_err().ends_with("add the offset, +02 or +01"));
        assert!(read("2026-03-29 02:30").unwrap_err().contains("skipped"));
    }
}
