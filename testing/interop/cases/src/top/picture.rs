//! Saves the live screen as an SVG file, for the docs.

use std::path::Path;
use std::time::Duration;

use support::failure::Outcome;
use support::member::Member;
use tempfile::TempDir;

use super::display::{Display, Style};
use super::screen::Live;
use super::store::{self, FLOODER, Flood};
use crate::Options;

const SIZE: (u16, u16) = (112, 16);
const CELL_WIDTH: f64 = 8.4;
const CELL_HEIGHT: f64 = 20.0;
const MARGIN: f64 = 16.0;
const BACKGROUND: &str = "#161b22";

/// The fill has left the rates' window after this time.
const FLOOD_TIME: Duration = Duration::from_secs(25);

pub fn take(options: &Options, file: &Path) -> Outcome {
    let folder = TempDir::new()?;
    let mut member = Member::new("a", &options.ours, folder.path())?;
    member.flag("--quota-backend-bytes=67108864").start()?;
    member.wait_until_ready()?;
    store::fill(&member, 4)?;
    let _flood = Flood::start(&member, None);
    std::thread::sleep(FLOOD_TIME);
    let mut live = Live::start(&member, SIZE, &[])?;
    let display = live.wait_until("the flooder", |text| text.contains(FLOODER) && text.contains("pause"))?;
    Ok(std::fs::write(file, svg(&display))?)
}

fn svg(display: &Display) -> String {
    let width = f64::from(SIZE.0) * CELL_WIDTH + 2.0 * MARGIN;
    let height = f64::from(SIZE.1) * CELL_HEIGHT + 2.0 * MARGIN;
    let mut svg = format!(
        "<svg xmlns=\"http://www.w3.org/2000/svg\" viewBox=\"0 0 {width:.0} {height:.0}\" width=\"{width:.0}\" \
         font-family=\"ui-monospace, Menlo, Consolas, 'DejaVu Sans Mono', monospace\" font-size=\"14\">\n\
         <title>The screen of etcdctl top</title>\n\
         <rect width=\"100%\" height=\"100%\" rx=\"8\" fill=\"{BACKGROUND}\"/>\n"
    );
    let cells: Vec<_> = display.0.iter().map(|(at, cell)| (*at, *cell)).collect();
    for run in cells.chunk_by(|(a, (_, style)), (b, (_, next))| *b == (a.0, a.1 + 1) && style == next) {
        let ((line, column), (_, style)) = run[0];
        let x = |offset: usize| MARGIN + (column + offset - 1) as f64 * CELL_WIDTH;
        let (y, mut fill) = (MARGIN + (line - 1) as f64 * CELL_HEIGHT, colour(style));
        if style.is_reversed {
            let (x, width) = (x(0), run.len() as f64 * CELL_WIDTH);
            svg += &format!(
                "<rect x=\"{x:.1}\" y=\"{y}\" width=\"{width:.1}\" height=\"{CELL_HEIGHT}\" fill=\"{fill}\"/>\n"
            );
            fill = BACKGROUND;
        }
        // Each character gets its own position, so that the columns align in any font.
        let visible = run.iter().map(|(_, (c, _))| *c).enumerate().filter(|(_, c)| *c != ' ');
        let (xs, text): (Vec<String>, String) =
            visible.map(|(offset, c)| (format!("{:.1}", x(offset)), c)).unzip();
        if !text.is_empty() {
            let (xs, y, text) = (xs.join(" "), y + 15.0, text.replace('&', "&amp;").replace('<', "&lt;"));
            let weight = if style.is_bold { " font-weight=\"bold\"" } else { "" };
            svg += &format!("<text x=\"{xs}\" y=\"{y}\" fill=\"{fill}\"{weight}>{text}</text>\n");
        }
    }
    svg + "</svg>\n"
}

fn colour(style: Style) -> &'static str {
    match style.colour {
        Some(1) => "#ff7b72",
        Some(3) => "#e3b341",
        Some(6) => "#56d4dd",
        _ if style.is_dim => "#8b949e",
        _ => "#d7dee6",
    }
}
