//! The archive in `endpoint status`.

use golang::json::Json;
use jiff::Timestamp;
use jiff::tz::TimeZone;
use proto::etcdserverpb::ArchiveStatus;

/// Returns a line such as `reaches 2026-12-23 04:10:00 CET; verified at 03:12`, in local time.
pub fn describe(archive: &ArchiveStatus) -> String {
    describe_in(archive, &TimeZone::system())
}

fn describe_in(archive: &ArchiveStatus, zone: &TimeZone) -> String {
    let local = |seconds| time(seconds).map(|time| time.to_zoned_datetime(zone.clone()));
    let Some(end) = local(archive.end) else {
        return "this member has not found or begun its timeline yet".to_owned();
    };
    let verified = local(archive.verified).map(|time| {
        let format = if time.date() == end.date() { "%H:%M" } else { "%H:%M on %F" };
        format!("verified at {}", time.strftime(format))
    });
    let proof = match (verified, archive.not_verified.escape_debug().to_string()) {
        (None, reason) if reason.is_empty() => "not verified yet".to_owned(),
        (None, reason) => format!("not verified: {reason}"),
        (Some(verified), reason) if reason.is_empty() => verified,
        (Some(verified), reason) => format!("not verified: {reason}; last {verified}"),
    };
    format!("reaches {}; {proof}", end.strftime("%F %T %Z"))
}

pub fn json(archive: &ArchiveStatus) -> Json {
    let text = |seconds| time(seconds).map_or(Json::Null, |time| Json::Text(time.to_string()));
    let mut fields = vec![("End", text(archive.end)), ("Verified", text(archive.verified))];
    if !archive.not_verified.is_empty() {
        fields.push(("NotVerified", Json::text(&archive.not_verified)));
    }
    Json::Object(fields)
}

fn time(seconds: i64) -> Option<Timestamp> {
    Timestamp::from_second(seconds).ok().filter(|_| seconds > 0)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_line_says_when_the_archive_was_verified_or_why_not() {
        let end = "2026-12-23T04:10:00Z".parse::<Timestamp>().unwrap().as_second();
        let proof = |verified, reason: &str| {
            let line = describe_in(
                &ArchiveStatus { end, verified, not_verified: reason.to_owned() },
                &TimeZone::UTC,
            );
            line.strip_prefix("reaches 2026-12-23 04:10:00 UTC; ").unwrap().to_owned()
        };
        assert_eq!(proof(end - 3480, ""), "verified at 03:12");
        assert_eq!(proof(0, ""), "not verified yet");
        assert_eq!(proof(0, "no room\x1b"), "not verified: no room\\u{1b}");
        assert_eq!(
            proof(end - 89_880, "no room"),
            "not verified: no room; last verified at 03:12 on 2026-12-22"
        );
    }
}
