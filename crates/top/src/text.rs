//! Makes untrusted text safe for a terminal, and fits it into columns.

use ratatui::text::Span;

/// Returns a name as printable text. Control characters, invisible characters and invalid bytes become escapes such
/// as `\x1b` and `\u{202e}`. A backslash is doubled, so different names give different texts.
pub fn escape(bytes: &[u8]) -> String {
    let mut text = String::new();
    for chunk in bytes.utf8_chunks() {
        text += &escape_message(&chunk.valid().replace('\\', "\\\\"));
        text.extend(chunk.invalid().iter().map(|byte| format!("\\x{byte:02x}")));
    }
    text
}

/// Works like [`escape`], but keeps backslashes, because a message can quote a name that is already escaped.
pub fn escape_message(message: &str) -> String {
    replace_unprintable(message, |c| match c.is_ascii() {
        true => format!("\\x{:02x}", u32::from(c)),
        false => c.escape_unicode().to_string(),
    })
}

/// Returns equivalent JSON without unprintable characters. `json` must have no line breaks between its values.
pub fn escape_json(json: &str) -> String {
    replace_unprintable(json, |c| {
        c.encode_utf16(&mut [0; 2]).iter().map(|unit| format!("\\u{unit:04x}")).collect()
    })
}

fn replace_unprintable(text: &str, replacement: impl Fn(char) -> String) -> String {
    let mut replaced = String::with_capacity(text.len());
    for c in text.chars() {
        if is_unprintable(c) { replaced += &replacement(c) } else { replaced.push(c) }
    }
    replaced
}

/// Returns whether a character controls the terminal, reorders or breaks a line, or is invisible.
fn is_unprintable(c: char) -> bool {
    c.is_control()
        || matches!(c, '\u{ad}' | '\u{61c}' | '\u{200b}'..='\u{200f}' | '\u{2028}'..='\u{202e}' | '\u{2060}'..='\u{206f}')
        || matches!(c, '\u{fe00}'..='\u{fe0f}' | '\u{feff}' | '\u{fff9}'..='\u{fffb}' | '\u{e0000}'..='\u{e01ef}')
}

/// Returns the number of terminal cells that the text takes.
pub fn width(text: &str) -> usize {
    Span::raw(text).width()
}

/// Shortens text to at most `cells` by replacing its middle, because keys often differ only at their ends.
pub fn shorten(text: &str, cells: usize) -> String {
    if width(text) <= cells {
        return text.to_owned();
    }
    let Some(room) = cells.checked_sub(1) else { return String::new() };
    let start: String = take_cells(text.chars(), room.div_ceil(2)).collect();
    let end: Vec<char> = take_cells(text.chars().rev(), room / 2).collect();
    start.chars().chain(['…']).chain(end.into_iter().rev()).collect()
}

fn take_cells(chars: impl Iterator<Item = char>, cells: usize) -> impl Iterator<Item = char> {
    let mut used = 0;
    chars.take_while(move |c| {
        used += width(c.encode_utf8(&mut [0; 4]));
        used <= cells
    })
}

/// Breaks text at blanks into lines of at most `cells`. Longer words are shortened.
pub fn wrap(text: &str, cells: usize) -> Vec<String> {
    let mut lines: Vec<String> = Vec::new();
    for word in text.split(' ') {
        match lines.last_mut() {
            Some(line) if width(line) + 1 + width(word) <= cells => *line += &format!(" {word}"),
            _ => lines.push(shorten(word, cells)),
        }
    }
    lines
}
