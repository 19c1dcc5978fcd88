//! Writes a string in each of YAML's styles.

use super::style::{self, Style, is_printable};
use super::{INDENT, Writer};

/// A line is folded at the first space after this column.
const WIDTH: usize = 80;

#[derive(Clone, Copy, PartialEq, Eq)]
pub enum Folding {
    Never,
    AtSpaces,
}

impl Writer {
    /// Writes a string from the current column on. Its further lines begin at `indent`.
    pub(super) fn string(&mut self, text: &str, indent: usize, folding: Folding) {
        match style::of(text) {
            Style::Plain => self.folded(text, Style::Plain, indent, folding),
            Style::SingleQuoted => self.quoted('\'', text, Style::SingleQuoted, indent, folding),
            Style::DoubleQuoted => self.quoted('"', text, Style::DoubleQuoted, indent, folding),
            Style::Literal => self.literal(text, indent),
        }
    }

    fn quoted(&mut self, quote: char, text: &str, style: Style, indent: usize, folding: Folding) {
        self.push(quote);
        self.folded(text, style, indent, folding);
        self.push(quote);
    }

    /// Writes the characters of a string. A parser reads a line break between them as one space.
    fn folded(&mut self, text: &str, style: Style, indent: usize, folding: Folding) {
        let is_double_quoted = matches!(style, Style::DoubleQuoted);
        for (at, c) in text.char_indices() {
            match (c, style) {
                (' ', _) if folding == Folding::AtSpaces && self.column > WIDTH => {
                    let (before, after) = (&text[..at], &text[at + 1..]);
                    let is_first_inner_space =
                        !(before.is_empty() || before.ends_with(' ') || after.is_empty());
                    // A parser drops the spaces at the start of a line, unless the first one is escaped.
                    let needs_escape = after.starts_with(' ');
                    if is_first_inner_space && (is_double_quoted || !needs_escape) {
                        self.start_line(indent);
                        self.push_str(if needs_escape { "\\" } else { "" });
                    } else {
                        self.push(' ');
                    }
                }
                ('\'', Style::SingleQuoted) => self.push_str("''"),
                ('"' | '\\', Style::DoubleQuoted) => self.push_str(&format!("\\{c}")),
                _ if is_printable(c) => self.push(c),
                _ => self.push_str(&escape(c)),
            }
        }
    }

    fn literal(&mut self, text: &str, indent: usize) {
        self.push('|');
        if text.starts_with([' ', '\n']) {
            self.push_str(&INDENT.to_string());
        }
        match text.strip_suffix('\n') {
            None => self.push('-'),
            Some(rest) if rest.is_empty() || rest.ends_with('\n') => self.push('+'),
            Some(_) => {}
        }
        self.push('\n');
        for line in text.split_inclusive('\n') {
            if line != "\n" {
                self.start_line(indent);
            }
            self.push_str(line);
        }
    }
}

pub fn escape_unprintable(text: &str) -> String {
    let mut out = String::with_capacity(text.len());
    for c in text.chars() {
        if is_printable(c) { out.push(c) } else { out.push_str(&escape(c)) }
    }
    out
}

fn escape(c: char) -> String {
    let letter = match u32::from(c) {
        0 => '0',
        0x07 => 'a',
        0x08 => 'b',
        0x09 => 't',
        0x0a => 'n',
        0x0b => 'v',
        0x0c => 'f',
        0x0d => 'r',
        0x1b => 'e',
        0x85 => 'N',
        0x2028 => 'L',
        0x2029 => 'P',
        code @ ..=0xff => return format!("\\x{code:02X}"),
        code @ ..=0xffff => return format!("\\u{code:04X}"),
        code => return format!("\\U{code:08X}"),
    };
    format!("\\{letter}")
}
