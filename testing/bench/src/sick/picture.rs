//! Draws the puts of the row's first run as an SVG, with one panel per fault.

use super::MARGIN;
use super::cases::{Case, FAULTS};
use super::figures::{FAILED_PUTS, FAILED_SERIES, FAULT_SECS, SLOWEST_SERIES, STEP};
use crate::results::{Figures, Record, series, value};
use crate::svg::{self, INK, SIDES, line, text};

/// The picture's name in `docs`.
pub const FILE: &str = "sick-machine.svg";

const COLUMNS: usize = 2;
/// The distances between panels.
const PITCH: (f64, f64) = (440.0, 200.0);
const WIDTH: f64 = 365.0;
const HEIGHT: f64 = 110.0;
/// The height of one server's strip of failures, above the curves.
const STRIP: f64 = 9.0;
/// The labels of the logarithmic axis, from the bottom up.
const LABELS: [&str; 5] = ["1 ms", "10 ms", "100 ms", "1 s", "10 s"];
const TICK_SECS: usize = 2;
const FAULT_SHADE: &str = "#f1f1f1";

/// One panel: the corner of its curves' area at the top left, and the seconds that it spans.
struct Panel {
    left: f64,
    top: f64,
    total_secs: f64,
}

pub fn draw(record: &Record) -> String {
    let sides = record.runs.first().map_or(&[][..], Vec::as_slice);
    let corner = |at: usize| (62.0 + PITCH.0 * (at % COLUMNS) as f64, 66.0 + PITCH.1 * (at / COLUMNS) as f64);
    let mut elements = Vec::new();
    for (at, case) in FAULTS.iter().enumerate() {
        let fault_secs = sides.last().and_then(|side| value(side, &case.figure(FAULT_SECS))).unwrap_or(0.0);
        let (left, top) = corner(at);
        let panel = Panel { left, top, total_secs: fault_secs + 2.0 * MARGIN.as_secs_f64() };
        elements.extend(panel.frame(case, fault_secs));
        for (nth, side) in sides.iter().enumerate().take(SIDES.len()) {
            elements.extend(panel.curve(case, side, nth));
            elements.extend(panel.failures(case, side, nth));
        }
    }
    elements.extend(legend(corner(FAULTS.len())));
    svg::document(890, 810, &elements)
}

fn legend((left, top): (f64, f64)) -> Vec<String> {
    let mut elements = Vec::new();
    for ((name, colour), x) in SIDES.into_iter().zip([left, left + 130.0]) {
        elements.extend([
            line(&[(x, top - 4.0), (x + 20.0, top - 4.0)], colour, 2),
            text((x + 26.0, top), "start", colour, name),
        ]);
    }
    let notes = [
        "Each of three members gets a put every 20 ms.",
        "Curves: the slowest answered put per 250 ms.",
        "Bars above them: times at which failed puts were sent.",
        "Grey: the fault, in seconds since its start.",
    ];
    let note =
        |(nth, words): (u32, &str)| text((left, top + 8.0 + 20.0 * f64::from(nth)), "start", INK, words);
    elements.extend((1..).zip(notes).map(note));
    elements
}

impl Panel {
    /// Returns the position of a time, which counts from the start of the series.
    fn x(&self, secs: f64) -> f64 {
        self.left + WIDTH * secs / self.total_secs
    }

    fn y(&self, ms: f64) -> f64 {
        self.top + HEIGHT * (1.0 - (ms.log10() / (LABELS.len() - 1) as f64).clamp(0.0, 1.0))
    }

    fn frame(&self, case: &Case, fault_secs: f64) -> Vec<String> {
        let (margin, strips_top) = (MARGIN.as_secs_f64(), self.top - 2.0 * STRIP - 4.0);
        let fault = (self.x(margin), self.x(margin + fault_secs));
        let mut elements = vec![
            format!(
                r#"<g font-weight="bold">{}</g>"#,
                text((self.left, strips_top - 24.0), "start", INK, case.title)
            ),
            text((self.left, strips_top - 7.0), "start", INK, &format!("Puts through {}", case.through())),
            rectangle(fault, (strips_top, self.top + HEIGHT), FAULT_SHADE),
        ];
        for (power, label) in (0..).zip(LABELS) {
            let y = self.y(10_f64.powi(power));
            elements.push(line(&[(self.left, y), (self.left + WIDTH, y)], "#ddd", 1));
            elements.push(text((self.left - 6.0, y + 4.0), "end", INK, label));
        }
        for secs in (0..=fault_secs as u32).step_by(TICK_SECS) {
            let at = (self.x(margin + f64::from(secs)), self.top + HEIGHT + 16.0);
            elements.push(text(at, "middle", INK, &secs.to_string()));
        }
        elements
    }

    /// Returns the curve of one server, which is interrupted where no put was answered.
    fn curve(&self, case: &Case, side: &Figures, nth: usize) -> Vec<String> {
        let steps: Vec<(usize, f64)> =
            series(side, &case.figure(SLOWEST_SERIES)).into_iter().enumerate().collect();
        let ends = |&(step, ms): &(usize, f64)| {
            [0.2, 0.8].map(|part| (self.x((step as f64 + part) * STEP.as_secs_f64()), self.y(ms)))
        };
        let pieces = steps.split(|(_, ms)| *ms == 0.0).filter(|piece| !piece.is_empty());
        pieces.map(|piece| line(&piece.iter().flat_map(ends).collect::<Vec<_>>(), SIDES[nth].1, 2)).collect()
    }

    /// Returns the strip of one server's failures, and their number.
    fn failures(&self, case: &Case, side: &Figures, nth: usize) -> Vec<String> {
        let (top, colour) = (self.top - 3.0 - STRIP * (2 - nth) as f64, SIDES[nth].1);
        let x = |step: u32| self.x((STEP * step).as_secs_f64());
        let failed = (0..).zip(series(side, &case.figure(FAILED_SERIES))).filter(|(_, count)| *count > 0.0);
        let mut elements: Vec<String> = failed
            .map(|(step, _)| rectangle((x(step), x(step + 1) - 1.0), (top, top + STRIP - 2.0), colour))
            .collect();
        let count = value(side, &case.figure(FAILED_PUTS)).unwrap_or(0.0);
        let at = (self.left + WIDTH - 78.0 * (1 - nth) as f64, self.top - 2.0 * STRIP - 11.0);
        elements.push(text(at, "end", colour, &format!("{count} failed")));
        elements
    }
}

fn rectangle((left, right): (f64, f64), (top, bottom): (f64, f64), colour: &str) -> String {
    let (width, height) = (right - left, bottom - top);
    format!(r#"<rect x="{left:.1}" y="{top:.1}" width="{width:.1}" height="{height:.1}" fill="{colour}"/>"#)
}
