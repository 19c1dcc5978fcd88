//! Replays a program's output as a terminal would show it. Knows only the sequences that `top` writes.

use std::collections::BTreeMap;

#[derive(Clone, Copy, Default, PartialEq, Eq)]
pub struct Style {
    pub is_bold: bool,
    pub is_dim: bool,
    pub is_reversed: bool,
    /// An index into the terminal's palette.
    pub colour: Option<u8>,
}

/// The characters by line and column, which start at 1. Every character takes one cell.
#[derive(Default)]
pub struct Display(pub BTreeMap<(usize, usize), (char, Style)>);

impl Display {
    pub fn replay(output: &[u8]) -> Display {
        let (mut display, mut style, mut at) = (Display::default(), Style::default(), (1, 1));
        for sequence in String::from_utf8_lossy(output).split("\x1b[").skip(1) {
            let Some(end) = sequence.find(|c: char| c.is_ascii_alphabetic()) else { break };
            let numbers: Vec<usize> =
                sequence[..end].split(';').map(|number| number.parse().unwrap_or(0)).collect();
            match (&sequence[end..=end], &numbers[..]) {
                ("H", [line, column]) => at = (*line, *column),
                ("J", _) => display.0.clear(),
                ("m", codes) => style.apply(codes),
                _ => {}
            }
            for c in sequence[end + 1..].chars() {
                display.0.insert(at, (c, style));
                at.1 += 1;
            }
        }
        display
    }

    pub fn text(&self) -> String {
        let mut lines: Vec<String> = Vec::new();
        for ((line, column), (c, _)) in &self.0 {
            lines.resize(*line, String::new());
            let text = &mut lines[line - 1];
            text.extend(std::iter::repeat_n(' ', column - 1 - text.chars().count()).chain([*c]));
        }
        lines.join("\n")
    }
}

impl Style {
    fn apply(&mut self, mut codes: &[usize]) {
        while let [code, rest @ ..] = codes {
            codes = rest;
            match (code, rest) {
                (0, _) => *self = Style::default(),
                (1, _) => self.is_bold = true,
                (2, _) => self.is_dim = true,
                (7 | 27, _) => self.is_reversed = *code == 7,
                (22, _) => (self.is_bold, self.is_dim) = (false, false),
                (38, [5, colour, rest @ ..]) => (self.colour, codes) = (u8::try_from(*colour).ok(), rest),
                (39, _) => self.colour = None,
                _ => {}
            }
        }
    }
}
