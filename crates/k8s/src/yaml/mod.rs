//! Writes YAML as kubectl does, which uses `sigs.k8s.io/yaml` and go-yaml 2.
//!
//! Unlike kubectl, the writer escapes the characters that reorder or break a line in a terminal.

mod key_order;
mod scalar;
mod style;

use base64::prelude::{BASE64_STANDARD, Engine};
use serde_json::{Map, Number, Value};

use scalar::Folding;

const INDENT: usize = 2;

/// A longer key is written after `?`, on a line of its own.
const SIMPLE_KEY_LEN_MAX: usize = 128;

/// The bytes in one line of base64, which has 76 characters.
const BINARY_LINE_LEN: usize = 57;

/// Returns a comment line. Control characters, and bytes that are not UTF-8, are escaped.
pub fn comment(text: &[u8]) -> String {
    let mut out = "# ".to_owned();
    for chunk in text.utf8_chunks() {
        out += &scalar::escape_unprintable(chunk.valid());
        out.extend(chunk.invalid().iter().map(|byte| format!("\\x{byte:02X}")));
    }
    out + "\n"
}

/// Returns one item of a top-level list: text as text, and other bytes in base64.
pub fn item(bytes: &[u8]) -> String {
    match str::from_utf8(bytes) {
        Ok(text) => format!("- {}", self::text(text)),
        Err(_) => format!("- !!binary {}\n", BASE64_STANDARD.encode(bytes)),
    }
}

/// Returns a document that is one string. Long lines are not folded.
pub(crate) fn text(text: &str) -> String {
    let mut writer = Writer::new(usize::MAX);
    writer.string(text, INDENT, Folding::Never);
    writer.finish()
}

pub(crate) fn binary(bytes: &[u8]) -> String {
    let lines = bytes.chunks(BINARY_LINE_LEN).map(|line| format!("  {}\n", BASE64_STANDARD.encode(line)));
    format!("!!binary |\n{}", lines.collect::<String>())
}

/// Returns a tree in block style. If that would exceed `size_max`, returns it on one line, in flow style.
pub(crate) fn tree(tree: &Value, size_max: usize) -> String {
    let mut writer = Writer::new(size_max);
    writer.value(tree, 0);
    if writer.out.len() > size_max {
        return scalar::escape_unprintable(&tree.to_string()) + "\n";
    }
    writer.finish()
}

struct Writer {
    out: String,
    /// The number of characters in the last line.
    column: usize,
    /// Above this size lines are no longer indented, and the output is useless.
    size_max: usize,
}

impl Writer {
    fn new(size_max: usize) -> Writer {
        Writer { out: String::new(), column: 0, size_max }
    }

    fn finish(mut self) -> String {
        self.start_line(0);
        self.out
    }

    /// Writes a value from the current column on. Its further lines begin at `indent`.
    fn value(&mut self, value: &Value, indent: usize) {
        match value {
            Value::Null => self.push_str("null"),
            Value::Bool(is_true) => self.push_str(&is_true.to_string()),
            Value::Number(number) => self.push_str(&number_text(number)),
            Value::String(text) => self.string(text, indent.max(INDENT), Folding::AtSpaces),
            Value::Array(items) if items.is_empty() => self.push_str("[]"),
            Value::Array(items) => {
                for (index, item) in items.iter().enumerate() {
                    if index > 0 {
                        self.start_line(indent);
                    }
                    self.push_str("- ");
                    self.value(item, indent + INDENT);
                }
            }
            Value::Object(fields) if fields.is_empty() => self.push_str("{}"),
            Value::Object(fields) => self.mapping(fields, indent),
        }
    }

    fn mapping(&mut self, fields: &Map<String, Value>, indent: usize) {
        for (index, (key, value)) in key_order::sorted(fields.iter().collect()).into_iter().enumerate() {
            if index > 0 {
                self.start_line(indent);
            }
            if key.len() > SIMPLE_KEY_LEN_MAX || key.contains(style::is_line_break) {
                self.push_str("? ");
                self.string(key, indent + INDENT, Folding::AtSpaces);
                self.start_line(indent);
                self.push_str(": ");
                self.value(value, indent + INDENT);
                continue;
            }
            self.string(key, indent + INDENT, Folding::Never);
            self.push(':');
            let (is_block, inner_indent) = match value {
                // A list is not indented below its key.
                Value::Array(items) if !items.is_empty() => (true, indent),
                Value::Object(fields) if !fields.is_empty() => (true, indent + INDENT),
                _ => (false, indent + INDENT),
            };
            if is_block {
                self.start_line(inner_indent);
            } else {
                self.push(' ');
            }
            self.value(value, inner_indent);
        }
    }

    /// Ends the current line unless it is empty, and indents the next one.
    fn start_line(&mut self, indent: usize) {
        if self.column > 0 {
            self.push('\n');
        }
        if self.out.len() <= self.size_max {
            self.out.extend(std::iter::repeat_n(' ', indent));
            self.column = indent;
        }
    }

    fn push(&mut self, c: char) {
        self.out.push(c);
        self.column = if c == '\n' { 0 } else { self.column + 1 };
    }

    fn push_str(&mut self, text: &str) {
        text.chars().for_each(|c| self.push(c));
    }
}

/// Formats a number. A whole float that fits 64 bits becomes an integer on its way through JSON. Other floats get Go's
/// `%g`.
fn number_text(number: &Number) -> String {
    let Some(float) = number.as_f64().filter(|_| number.is_f64()) else { return number.to_string() };
    let decimal = float.to_string();
    if let Ok(integer) = decimal.parse::<i128>()
        && (i128::from(i64::MIN)..=i128::from(u64::MAX)).contains(&integer)
    {
        return integer.to_string();
    }
    let scientific = format!("{float:e}");
    match scientific.split_once('e').map(|(digits, exponent)| (digits, exponent.parse::<i32>())) {
        Some((digits, Ok(exponent))) if !(-4..6).contains(&exponent) => format!("{digits}e{exponent:+03}"),
        _ => decimal,
    }
}
