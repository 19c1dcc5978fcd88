//! Chooses how a string is quoted, as go-yaml does.

use golang::number::{parse_int, parse_uint};

use crate::time::leap_days;

/// The words that YAML 1.1 reads as booleans, null, infinity and NaN.
const KEYWORDS: [&str; 39] = [
    "", "~", "null", "Null", "NULL", "y", "Y", "yes", "Yes", "YES", "n", "N", "no", "No", "NO", "true",
    "True", "TRUE", "false", "False", "FALSE", "on", "On", "ON", "off", "Off", "OFF", ".nan", ".NaN", ".NAN",
    ".inf", ".Inf", ".INF", "+.inf", "+.Inf", "+.INF", "-.inf", "-.Inf", "-.INF",
];

#[derive(Clone, Copy)]
pub enum Style {
    Plain,
    SingleQuoted,
    DoubleQuoted,
    Literal,
}

pub fn of(text: &str) -> Style {
    if !text.chars().all(|c| c == '\n' || is_printable(c)) {
        Style::DoubleQuoted
    } else if text.contains('\n') {
        let has_trailing_space = text.ends_with(' ') || text.contains(" \n");
        if has_trailing_space { Style::DoubleQuoted } else { Style::Literal }
    } else if has_other_type(text) {
        Style::DoubleQuoted
    } else if has_syntax(text) {
        Style::SingleQuoted
    } else {
        Style::Plain
    }
}

/// Returns whether a character is written as it is. go-yaml escapes control characters, and all above U+FFFD.
pub fn is_printable(c: char) -> bool {
    let is_bidi =
        matches!(c, '\u{61c}' | '\u{200e}' | '\u{200f}' | '\u{202a}'..='\u{202e}' | '\u{2066}'..='\u{2069}');
    matches!(c, ' '..='~' | '\u{a0}'..='\u{fffd}') && c != '\u{feff}' && !is_bidi && !is_line_break(c)
}

pub fn is_line_break(c: char) -> bool {
    matches!(c, '\n' | '\r' | '\u{85}' | '\u{2028}' | '\u{2029}')
}

/// Returns whether a parser would take a part of the unquoted line for YAML's syntax.
fn has_syntax(line: &str) -> bool {
    line.starts_with(|c| " #,[]{}&*!|>'\"%@`".contains(c))
        || ["---", "...", "- ", "? "].iter().any(|start| line.starts_with(start))
        || matches!(line, "-" | "?")
        || line.ends_with([' ', ':'])
        || line.contains(": ")
        || line.contains(" #")
}

/// Returns whether a parser would take the unquoted line for something other than a string.
fn has_other_type(line: &str) -> bool {
    match line.as_bytes().first() {
        _ if KEYWORDS.contains(&line) => true,
        Some(b'.') => {
            // Here Go accepts an underscore only between two digits.
            let is_digit_at = |at: usize| line.as_bytes().get(at).is_some_and(u8::is_ascii_digit);
            line.match_indices('_').all(|(at, _)| is_digit_at(at - 1) && is_digit_at(at + 1))
                && is_float(&line.replace('_', ""))
        }
        Some(b'+' | b'-' | b'0'..=b'9') => {
            let number = line.replace('_', "");
            is_integer(&number) || is_float(&number) || is_base_60(line) || parse_timestamp(line).is_some()
        }
        _ => false,
    }
}

fn is_integer(text: &str) -> bool {
    parse_int(text.as_bytes(), 0).is_ok()
        || parse_uint(text.as_bytes(), 0).is_ok()
        || text.strip_prefix("0b").is_some_and(|signed| parse_int(signed.as_bytes(), 2).is_ok())
}

fn is_float(text: &str) -> bool {
    text.parse::<f64>().is_ok_and(f64::is_finite)
}

/// Returns whether the text is a number such as `12:30:45.5`.
fn is_base_60(text: &str) -> bool {
    let is_digits = |part: &str| part.bytes().all(|byte| byte.is_ascii_digit() || byte == b'_');
    let is_sixtieths = |part: &str| matches!(part.as_bytes(), [b'0'..=b'9'] | [b'0'..=b'5', b'0'..=b'9']);
    let unsigned = text.strip_prefix(['+', '-']).unwrap_or(text);
    let (whole, fraction) = unsigned.split_once('.').unwrap_or((unsigned, ""));
    whole.split_once(':').is_some_and(|(first, rest)| {
        first.starts_with(|c: char| c.is_ascii_digit())
            && is_digits(first)
            && rest.split(':').all(is_sixtieths)
            && is_digits(fraction)
    })
}

/// Accepts a date, a date with a time after spaces, and RFC 3339. Each part but the year may have one digit.
fn parse_timestamp(mut text: &str) -> Option<()> {
    let rest = &mut text;
    let year = take_number(rest, "", 4..=4, 9999)?;
    let month = take_number(rest, "-", 1..=2, 12).filter(|month| *month > 0)?;
    let month_days = match month {
        2 => 28 + leap_days(year),
        4 | 6 | 9 | 11 => 30,
        _ => 31,
    };
    take_number(rest, "-", 1..=2, month_days).filter(|day| *day > 0)?;
    if rest.is_empty() {
        return Some(());
    }
    let has_zone = !rest.starts_with(' ');
    *rest = if has_zone { rest.strip_prefix(['T', 't'])? } else { rest.trim_start_matches(' ') };
    for (separator, max) in [("", 23), (":", 59), (":", 59)] {
        take_number(rest, separator, 1..=2, max)?;
    }
    let is_digit = |c: char| c.is_ascii_digit();
    if let Some(fraction) = rest.strip_prefix(['.', ',']).filter(|fraction| fraction.starts_with(is_digit)) {
        *rest = fraction.trim_start_matches(is_digit);
    }
    if has_zone && *rest == "Z" {
        return Some(());
    }
    if has_zone {
        *rest = rest.strip_prefix(['+', '-'])?;
        take_number(rest, "", 2..=2, 24)?;
        take_number(rest, ":", 2..=2, 60)?;
    }
    rest.is_empty().then_some(())
}

/// Takes a separator and a number of at most `max`, with this count of digits.
fn take_number(
    text: &mut &str,
    separator: &str,
    widths: std::ops::RangeInclusive<usize>,
    max: i64,
) -> Option<i64> {
    let rest = text.strip_prefix(separator)?;
    let (digits, rest) = rest.split_at(rest.bytes().take_while(u8::is_ascii_digit).count());
    *text = rest;
    digits.parse().ok().filter(|number| widths.contains(&digits.len()) && *number <= max)
}
