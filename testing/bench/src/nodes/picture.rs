//! Draws the most nodes that each server carries, on one member and on three, as an SVG.

use super::{MOST_NODES, MOST_ROWS};
use crate::results::{Results, Sample, median};
use crate::svg::{self, INK, SIDES, line, text};

/// The picture's name in `docs`.
pub const FILE: &str = "nodes.svg";

const LEFT: f64 = 110.0;
const WIDTH: f64 = 540.0;
const BAR_HEIGHT: u8 = 24;

/// Returns `None` unless both rows are measured.
pub fn draw(results: &Results) -> Option<String> {
    let mut groups = Vec::new();
    for (row, title) in MOST_ROWS.into_iter().zip(["One member", "Three members, sharing one machine"]) {
        let samples = results.row(&format!("{row}/tls"))?.samples(MOST_NODES);
        let of = |side: fn(&Sample) -> Option<f64>| median(samples.iter().filter_map(side));
        groups.push((title, [of(|it| it.baseline)?, of(|it| Some(it.ours))?]));
    }
    let most = groups.iter().flat_map(|(_, nodes)| *nodes).fold(1.0, f64::max);
    let mut elements = vec![text(
        (20.0, 26.0),
        "start",
        INK,
        "The store traffic of N nodes: the largest N within the limits",
    )];
    for ((title, nodes), top) in groups.into_iter().zip([62.0, 167.0]) {
        elements.push(text((LEFT, top), "start", INK, title));
        for (((name, colour), nodes), y) in SIDES.into_iter().zip(nodes).zip([top + 24.0, top + 56.0]) {
            let end = LEFT + WIDTH * nodes / most;
            elements.extend([
                text((LEFT - 10.0, y + 4.0), "end", colour, name),
                line(&[(LEFT, y), (end, y)], colour, BAR_HEIGHT),
                text((end + 8.0, y + 4.0), "start", INK, &format!("{nodes:.0}")),
            ]);
        }
    }
    Some(svg::document(760, 255, &elements))
}
