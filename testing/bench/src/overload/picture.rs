//! Draws the memory and the latency of the row's first run as an SVG.

use super::timeline::STEP;
use super::{KILLED, LIMIT_MIB, LISTS, MARGIN, MEMORY_SERIES, P99_SERIES};
use crate::results::{Figures, Record, series};
use crate::svg::{self, INK, SIDES, line, text};

/// The picture's name in `docs`.
pub const FILE: &str = "overload.svg";

const LEFT: f64 = 70.0;
const WIDTH: f64 = 660.0;
const PANEL_HEIGHT: f64 = 180.0;
const TICK_SECS: usize = 5;

struct Panel {
    title: &'static str,
    series: &'static str,
    top: f64,
    /// The labels of evenly spaced grid lines, from the bottom up.
    labels: &'static [&'static str],
    /// Maps a value to a fraction of the panel's height.
    scale: fn(f64) -> f64,
}

const PANELS: [Panel; 2] = [
    Panel {
        title: "Anonymous memory",
        series: MEMORY_SERIES,
        top: 40.0,
        labels: &["0", "1 GiB", "2 GiB", "3 GiB", "4 GiB"],
        scale: |mib| mib / LIMIT_MIB as f64,
    },
    Panel {
        title: "p99 of lease keep-alives and puts",
        series: P99_SERIES,
        top: 285.0,
        labels: &["0.1 ms", "1 ms", "10 ms", "100 ms", "1 s", "10 s", "100 s"],
        scale: |ms| (ms.log10() + 1.0) / 6.0,
    },
];

pub fn draw(record: &Record) -> String {
    let sides = record.runs.first().map_or(&[][..], Vec::as_slice);
    let steps = sides.iter().map(|side| series(side, MEMORY_SERIES).len()).max().unwrap_or(0);
    let total_secs = (STEP * steps as u32).max(MARGIN).as_secs_f64();
    let mut elements = vec![text(
        (LEFT + WIDTH / 2.0, 505.0),
        "middle",
        INK,
        &format!("Seconds since the start of {LISTS} lists"),
    )];
    for ((name, colour), x) in SIDES.into_iter().zip([550.0, 660.0]) {
        elements.extend([
            line(&[(x, 22.0), (x + 20.0, 22.0)], colour, 2),
            text((x + 25.0, 26.0), "start", colour, name),
        ]);
    }
    for panel in &PANELS {
        elements.extend(panel.grid(total_secs));
        for (side, (_, colour)) in sides.iter().zip(SIDES) {
            elements.extend(panel.curve(side, colour, total_secs));
        }
    }
    svg::document(760, 515, &elements)
}

impl Panel {
    fn y(&self, fraction: f64) -> f64 {
        self.top + PANEL_HEIGHT * (1.0 - fraction.clamp(0.0, 1.0))
    }

    fn grid(&self, total_secs: f64) -> Vec<String> {
        let mut elements = vec![text((LEFT, self.top - 14.0), "start", INK, self.title)];
        for (at, label) in self.labels.iter().enumerate() {
            let y = self.y(at as f64 / (self.labels.len() - 1) as f64);
            elements.push(line(&[(LEFT, y), (LEFT + WIDTH, y)], "#ddd", 1));
            elements.push(text((LEFT - 8.0, y + 4.0), "end", INK, label));
        }
        for secs in (0..=(total_secs - MARGIN.as_secs_f64()) as u32).step_by(TICK_SECS) {
            let x = LEFT + WIDTH * (MARGIN.as_secs_f64() + f64::from(secs)) / total_secs;
            elements.push(line(
                &[(x, self.top), (x, self.y(0.0))],
                if secs == 0 { "#888" } else { "#ddd" },
                1,
            ));
            elements.push(text((x, self.y(0.0) + 17.0), "middle", INK, &secs.to_string()));
        }
        elements
    }

    fn curve(&self, side: &Figures, colour: &str, total_secs: f64) -> Vec<String> {
        let point = |(step, value): (usize, f64)| {
            (
                LEFT + WIDTH * (step as f64 + 0.5) * STEP.as_secs_f64() / total_secs,
                self.y((self.scale)(value)),
            )
        };
        let points: Vec<_> = series(side, self.series).into_iter().enumerate().map(point).collect();
        let mut elements = vec![line(&points, colour, 2)];
        let is_killed = side.iter().any(|(name, value)| name == KILLED && *value > 0.0);
        if let Some(&(x, y)) = points.last().filter(|_| is_killed) {
            elements.push(format!(r#"<circle cx="{x:.1}" cy="{y:.1}" r="4" fill="{colour}"/>"#));
            let anchor = if x < LEFT + WIDTH * 0.85 { "start" } else { "end" };
            elements.push(text((x + 6.0, y + 17.0), anchor, colour, "out of memory"));
        }
        elements
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::results::{figures, series_figures};

    #[test]
    fn the_curve_of_a_killed_server_ends_in_a_mark() {
        let side =
            |killed, mib: &[f64]| [figures([(KILLED, killed)]), series_figures(MEMORY_SERIES, mib)].concat();
        let record = Record {
            runs: vec![vec![side(1.0, &[0.0, 4096.0]), side(0.0, &[9.0; 10])]],
            ..Record::default()
        };
        let svg = draw(&record);
        // Ten steps are 66 wide each, and the limit is at the top of the panel.
        assert!(svg.contains(r#"points="103.0,220.0 169.0,40.0""#), "{svg}");
        assert_eq!(svg.matches("<circle").count(), 1);
        assert_eq!(record.figure_names().collect::<Vec<_>>(), [KILLED]);
    }
}
