//! The grammar of unit files and environment files. Source: systemd.syntax(7), systemd.exec(5) and
//! systemd.service(5).

use std::collections::BTreeMap;
use std::iter::Peekable;
use std::str::Chars;

const BLANKS: [char; 2] = [' ', '\t'];

/// Returns the assignments of the section with the line `heading`, in order.
pub fn section(text: &str, heading: &str) -> Vec<(String, String)> {
    let text = text.trim_start_matches('\u{feff}').replace("\r\n", "\n");
    let (mut assignments, mut pending, mut is_inside) = (Vec::new(), String::new(), false);
    for line in text.split(['\n', '\r']).filter(|line| !line.trim_start().starts_with(['#', ';'])).chain([""])
    {
        pending += line;
        if line.chars().rev().take_while(|c| *c == '\\').count() % 2 == 1 {
            pending.pop();
            pending.push(' ');
            continue;
        }
        let line = std::mem::take(&mut pending);
        if line.trim().starts_with('[') {
            is_inside = line.trim() == heading;
        } else if let Some((key, value)) = line.split_once('=').filter(|_| is_inside) {
            assignments.push((key.trim().to_owned(), value.trim().to_owned()));
        }
    }
    assignments
}

/// Splits a value at blanks, and resolves its quotes and escapes.
pub fn words(text: &str) -> Result<Vec<String>, String> {
    let (mut words, mut word, mut quote) = (Vec::new(), None::<String>, None);
    let mut chars = text.chars();
    while let Some(c) = chars.next() {
        match c {
            '\\' => word.get_or_insert_default().push(unescape(&mut chars).unwrap_or('\\')),
            _ if quote == Some(c) => quote = None,
            '"' | '\'' if quote.is_none() => {
                quote = Some(c);
                word.get_or_insert_default();
            }
            _ if quote.is_none() && c.is_ascii_whitespace() => words.extend(word.take()),
            _ => word.get_or_insert_default().push(c),
        }
    }
    words.extend(word);
    if quote.is_some() { Err("a quote is not closed".to_owned()) } else { Ok(words) }
}

/// Consumes the escape after a backslash. Returns `None`, and consumes nothing, if it is unknown.
fn unescape(chars: &mut Chars<'_>) -> Option<char> {
    let text = chars.as_str();
    let code = |start, end, radix| {
        Some((char::from_u32(u32::from_str_radix(text.get(start..end)?, radix).ok()?)?, end))
    };
    let (value, len) = match text.chars().next()? {
        c @ ('\\' | '"' | '\'') => (c, 1),
        'n' => ('\n', 1),
        'r' => ('\r', 1),
        's' => (' ', 1),
        't' => ('\t', 1),
        'x' => code(1, 3, 16)?,
        'u' => code(1, 5, 16)?,
        _ => code(0, 3, 8)?,
    };
    *chars = text[len..].chars();
    Some(value)
}

/// Substitutes the variables in one word of a command. `$NAME` must be the whole word, and gives any number of
/// words. `${NAME}` never splits the word.
pub fn substitute(mut word: &str, variables: &BTreeMap<String, String>) -> Result<Vec<String>, String> {
    let value = |name: &str| variables.get(name).map_or("", String::as_str);
    if let Some(name) = word.strip_prefix('$').filter(|name| !name.starts_with(['{', '$'])) {
        return words(value(name));
    }
    let mut expanded = String::new();
    while let Some((before, after)) = word.split_once('$') {
        let (value, rest) = match after.strip_prefix('{').and_then(|rest| rest.split_once('}')) {
            // `${NAME:-default}` stays as it is.
            Some((name, rest)) if !name.contains(':') => (value(name), rest),
            _ => ("$", after.strip_prefix('$').unwrap_or(after)),
        };
        expanded.extend([before, value]);
        word = rest;
    }
    Ok(vec![expanded + word])
}

/// Returns the assignments of an environment file, including those with invalid names.
pub fn environment_file(text: &str) -> Vec<(String, String)> {
    let mut assignments = Vec::new();
    let mut chars = text.chars().peekable();
    while let Some(first) = chars.find(|c| !c.is_ascii_whitespace()) {
        let is_comment = matches!(first, '#' | ';');
        let mut name = String::from(first);
        while let Some(c) = chars.next_if(|c| !is_line_end(*c) && (is_comment || *c != '=')) {
            name.push(c);
        }
        if chars.next() == Some('=') {
            assignments.push((name.trim_end_matches(BLANKS).to_owned(), variable_value(&mut chars)));
        }
    }
    assignments
}

/// Consumes a value: any number of quoted parts, which may span lines, and then the rest of the line.
fn variable_value(chars: &mut Peekable<Chars<'_>>) -> String {
    let mut value = String::new();
    while let Some(opening) = chars.next_if(|c| matches!(c, '"' | '\'' | ' ' | '\t')) {
        if BLANKS.contains(&opening) {
            continue;
        }
        while let Some(c) = chars.next().filter(|c| *c != opening) {
            match chars.next_if(|next| opening == '"' && c == '\\' && "\"\\`$\n".contains(*next)) {
                Some('\n') => {}
                escaped => value.push(escaped.unwrap_or(c)),
            }
        }
    }
    let mut kept_len = value.len();
    while let Some(c) = chars.next().filter(|c| !is_line_end(*c)) {
        value.extend(if c == '\\' { chars.next().filter(|c| !is_line_end(*c)) } else { Some(c) });
        if !BLANKS.contains(&c) {
            kept_len = value.len();
        }
    }
    value.truncate(kept_len);
    value
}

fn is_line_end(c: char) -> bool {
    matches!(c, '\n' | '\r')
}

/// Parses the soft value of a limit in bytes, such as `8M` or `1G:infinity`.
pub fn limit_bytes(text: &str) -> Option<u64> {
    let soft = text.split(':').next()?;
    if soft == "infinity" {
        return Some(u64::MAX);
    }
    let number = soft.trim_end_matches(char::is_alphabetic);
    let exponent =
        ["", "K", "M", "G", "T", "P", "E"].iter().position(|unit| *unit == &soft[number.len()..])?;
    Some((number.parse::<f64>().ok()? * (1_u64 << (10 * exponent)) as f64) as u64)
}

#[cfg(test)]
mod tests {
    use super::*;

    fn joined(assignments: Vec<(String, String)>) -> Vec<String> {
        assignments.into_iter().map(|(name, value)| format!("{name}={value}")).collect()
    }

    #[test]
    fn continued_lines_skip_comments() {
        let text = "\u{feff}[Service]\r\n\tA = 1\\\r\n# 2\\\r\n3\r\n[Install]\r\nB=4";
        assert_eq!(joined(section(text, "[Service]")), ["A=1 3"]);
    }

    #[test]
    fn commands_split_as_in_the_manual() {
        let variables = [("TWO".to_owned(), "'two two' too".to_owned())].into();
        let split = words(r#"$TWO ${TWO} $NONE ${NONE} a="b c"\x41 x$TWO $$ ${NONE:-a}"#).unwrap();
        let all: Vec<String> = split.iter().flat_map(|word| substitute(word, &variables).unwrap()).collect();
        assert_eq!(all, ["two two", "too", "'two two' too", "", "a=b cA", "x$TWO", "$", "${NONE:-a}"]);
        assert!(words("'a").is_err());
    }

    #[test]
    fn environment_files_have_quotes_but_no_trailing_comments() {
        let text =
            "# A=0\r\n\tA = \"1\" \r\nB=x \"y\" # z \nnothing\nC='a\\\nb'\nD=a\\\nb\nE=\"\\\"\\n\"\nF=";
        let expected = ["A=1", "B=x \"y\" # z", "C=a\\\nb", "D=ab", "E=\"\\n", "F="];
        assert_eq!(joined(environment_file(text)), expected);
    }

    #[test]
    fn limits_have_binary_units() {
        assert_eq!(
            ["8M:infinity", "7", "infinity", ""].map(limit_bytes),
            [Some(8 << 20), Some(7), Some(u64::MAX), None]
        );
    }
}
