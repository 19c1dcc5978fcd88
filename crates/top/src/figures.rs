//! Formats figures, and subtracts them.

use proto::kelsonpb::UsageFigures;
use serde_json::{Value, json};

/// Stands for a figure that is not known.
pub const UNKNOWN: &str = "–";

const UNITS: [&str; 5] = ["B", "KiB", "MiB", "GiB", "TiB"];

/// Formats a count with commas between thousands.
pub fn count(count: u64) -> String {
    match count {
        ..1000 => count.to_string(),
        _ => format!("{},{:03}", self::count(count / 1000), count % 1000),
    }
}

/// Formats a size with two or three digits.
pub fn size(bytes: u64) -> String {
    let (mut number, mut unit) = (bytes as f64, 0);
    while number >= 999.5 && unit + 1 < UNITS.len() {
        (number, unit) = (number / 1024.0, unit + 1);
    }
    let decimals = usize::from(unit > 0 && number < 9.95);
    if bytes == 0 { "0".to_owned() } else { format!("{number:.decimals$} {}", UNITS[unit]) }
}

pub fn growth(bytes: i64) -> String {
    let sign = match bytes {
        ..0 => "-",
        0 => "",
        1.. => "+",
    };
    format!("{sign}{}", size(bytes.unsigned_abs()))
}

pub fn rate(per_second: f64) -> String {
    match per_second {
        ..0.05 => "0".to_owned(),
        ..99.95 => format!("{per_second:.1}"),
        _ => count(per_second.round() as u64),
    }
}

/// Returns the bytes of live objects and of their history, as far as they are known.
pub fn bytes(figures: &UsageFigures) -> u64 {
    figures.live_bytes().saturating_add(figures.history_bytes())
}

/// Returns what remains of `whole` without `parts`. A figure is unknown if `whole` lacks it, or if all parts do.
pub fn remainder(whole: &UsageFigures, parts: &[UsageFigures]) -> UsageFigures {
    fn rest<T>(
        whole: &UsageFigures,
        parts: &[UsageFigures],
        figure: fn(&UsageFigures) -> Option<T>,
        subtract: fn(T, T) -> T,
    ) -> Option<T> {
        let is_known = parts.is_empty() || parts.iter().any(|part| figure(part).is_some());
        figure(whole).filter(|_| is_known).map(|whole| parts.iter().filter_map(figure).fold(whole, subtract))
    }
    UsageFigures {
        objects: rest(whole, parts, |it| it.objects, u64::saturating_sub),
        live_bytes: rest(whole, parts, |it| it.live_bytes, u64::saturating_sub),
        history_bytes: rest(whole, parts, |it| it.history_bytes, u64::saturating_sub),
        writes_per_second: rest(whole, parts, |it| it.writes_per_second, |a, b| (a - b).max(0.0)),
        growth_bytes: rest(whole, parts, |it| it.growth_bytes, i64::saturating_sub),
    }
}

/// Returns whether every figure is unknown or is shown as 0.
pub fn is_nothing(figures: &UsageFigures) -> bool {
    figures.objects() == 0
        && bytes(figures) == 0
        && figures.writes_per_second() < 0.05
        && figures.growth_bytes() == 0
}

pub fn to_json(figures: &UsageFigures) -> Value {
    json!({
        "objects": figures.objects,
        "live_bytes": figures.live_bytes,
        "history_bytes": figures.history_bytes,
        "writes_per_second": figures.writes_per_second.map(|rate| (rate * 100.0).round() / 100.0),
        "growth_bytes": figures.growth_bytes,
    })
}
