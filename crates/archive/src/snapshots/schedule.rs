//! The times at which snapshots are due, called *slots*.

use std::fmt;
use std::str::FromStr;

use croner::Cron;
use croner::parser::{CronParser, Year};
use golang::duration;
use golang::quote::quote;
use jiff::Timestamp;
use jiff::tz::TimeZone;

const EXAMPLES: &str = "expected five fields like \"0 */12 * * *\", or @daily, or \"@every 30m\"";

/// A schedule in the forms that k3s takes: five cron fields, a word like `@daily`, or `@every 90m`. A sixth field in
/// front gives the seconds. Times are local, unless `CRON_TZ=zone` or `TZ=zone` comes first.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Schedule {
    text: String,
    rule: Rule,
}

#[derive(Clone, Debug, PartialEq, Eq)]
enum Rule {
    Cron(Box<Cron>, TimeZone),
    /// Counted from 1970, not from the start of the process. So all members have the same slots, and restarts
    /// postpone none.
    Every {
        secs: i64,
    },
}

impl Schedule {
    /// Returns the first slot after `time`, or `None` at the end of the calendar.
    pub fn after(&self, time: Timestamp) -> Option<Timestamp> {
        match &self.rule {
            Rule::Cron(cron, zone) => {
                let time = Timestamp::from_second(time.as_second()).ok()?.to_zoned_datetime(zone.clone());
                Some(cron.find_next_occurrence(&time, false).ok()?.timestamp())
            }
            Rule::Every { secs } => Timestamp::from_second((time.as_second() / secs + 1) * secs).ok(),
        }
    }

    /// Returns the last slot at or before `time`.
    pub fn latest(&self, time: Timestamp) -> Option<Timestamp> {
        match &self.rule {
            Rule::Cron(cron, zone) => {
                let time = Timestamp::from_second(time.as_second()).ok()?.to_zoned_datetime(zone.clone());
                Some(cron.find_previous_occurrence(&time, true).ok()?.timestamp())
            }
            Rule::Every { secs } => Timestamp::from_second(time.as_second() / secs * secs).ok(),
        }
    }
}

impl FromStr for Schedule {
    type Err = String;

    fn from_str(text: &str) -> Result<Schedule, String> {
        let text = text.trim();
        let (zone, rest) = split_zone(text)?;
        let rule = match rest.strip_prefix("@every") {
            Some(interval) => every(interval.trim())?,
            None => cron(rest, zone)?,
        };
        let schedule = Schedule { text: text.to_owned(), rule };
        match schedule.after(Timestamp::UNIX_EPOCH) {
            Some(_) => Ok(schedule),
            None => Err("no day of the calendar matches it".to_owned()),
        }
    }
}

impl fmt::Display for Schedule {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(&self.text)
    }
}

fn split_zone(text: &str) -> Result<(TimeZone, &str), String> {
    let Some(text) = text.strip_prefix("CRON_TZ=").or(text.strip_prefix("TZ=")) else {
        return Ok((TimeZone::system(), text));
    };
    let (name, rest) = text.split_once(char::is_whitespace).ok_or(EXAMPLES)?;
    let zone = match name {
        "" | "UTC" => TimeZone::UTC,
        "Local" => TimeZone::system(),
        _ => TimeZone::get(name)
            .map_err(|_| format!("the time zone {} is not in /usr/share/zoneinfo", quote(name)))?,
    };
    Ok((zone, rest.trim()))
}

fn every(interval: &str) -> Result<Rule, String> {
    match duration::parse(interval)?.as_secs() {
        0 => Err("the interval must be at least 1s".to_owned()),
        secs => Ok(Rule::Every { secs: secs as i64 }),
    }
}

fn cron(fields: &str, zone: TimeZone) -> Result<Rule, String> {
    let is_word = |word| fields.eq_ignore_ascii_case(word);
    let words = ["@yearly", "@annually", "@monthly", "@weekly", "@daily", "@midnight", "@hourly"];
    if !words.into_iter().any(is_word) && !(5..=6).contains(&fields.split_whitespace().count()) {
        return Err(EXAMPLES.to_owned());
    }
    // Compat: k3s takes `?` for `*` in any field, and `5/15` for `5-59/15`.
    let parser = CronParser::builder().year(Year::Disallowed).sloppy_ranges(true).build();
    let cron = parser.parse(&fields.replace('?', "*"));
    let cron = cron.map_err(|error| error.to_string().replace(char::is_control, " "))?;
    Ok(Rule::Cron(Box::new(cron), zone))
}
