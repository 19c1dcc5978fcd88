//! Renders the screen: the summary, the tabs, the table, the messages and the keys.

use ratatui::Frame;
use ratatui::style::{Color, Modifier, Style};
use ratatui::text::{Line, Span};
use ratatui::widgets::Paragraph;

use super::state::{Mode, State};
use crate::columns::{Column, Grid};
use crate::reading::Reading;
use crate::table::Table;
use crate::text::{escape_message, shorten, width, wrap};
use crate::view::By;

const GAUGE_WIDTH: usize = 20;
/// The gauge is highlighted from this share of the quota on.
const NEARLY_FULL: f64 = 0.8;

const HELP: [(&str, &str); 12] = [
    ("1-5, Tab", "rows by kind, namespace, key, writer or client"),
    ("↑ ↓ j k", "select a row; also PgUp, PgDn, Home, End"),
    ("Enter", "open the selected row"),
    ("Esc", "clear the filter, or go back"),
    ("/", "filter by name or writer"),
    ("n o l h w +", "sort by name, objects, live, history, writes or growth"),
    ("", "(again: the busiest rows, then the largest)"),
    ("Space", "pause or resume"),
    ("q, Ctrl-C", "quit"),
    ("HISTORY", "old versions, which a compaction frees"),
    ("other", "all that is in no listed row"),
    ("~  –", "an estimate; not known"),
];

/// In the order of their importance, because a narrow screen omits the last ones.
const KEYS: [(&str, &str); 7] = [
    ("q", "quit"),
    ("?", "help"),
    ("Enter", "open"),
    ("Esc", "back"),
    ("/", "filter"),
    ("n o l h w +", "sort"),
    ("Space", "pause"),
];

const BOLD: Style = Style::new().add_modifier(Modifier::BOLD);
const DIM: Style = Style::new().add_modifier(Modifier::DIM);
const REVERSED: Style = Style::new().add_modifier(Modifier::REVERSED);

/// Uses only the terminal's named colours, which suit both light and dark backgrounds.
pub struct Palette {
    accent: Style,
    busy: Style,
    error: Style,
}

impl Palette {
    pub const COLOURED: Palette =
        Palette { accent: BOLD.fg(Color::Cyan), busy: BOLD.fg(Color::Yellow), error: BOLD.fg(Color::Red) };
    pub const PLAIN: Palette = Palette { accent: BOLD, busy: BOLD, error: BOLD };
}

pub fn draw(frame: &mut Frame<'_>, state: &mut State, palette: &Palette) {
    let area = frame.area();
    let (room, height) = (usize::from(area.width), usize::from(area.height));
    let (table, selected) = state.table();
    let mut lines = vec![summary(&state.reading, room, palette), tabs(&table, room, palette)];
    let scope = table.view.scope.describe();
    lines.push(Line::styled(shorten(&scope, room), palette.accent));
    let mut bottom = messages(&state.reading, room, palette);
    bottom.truncate(height / 4);
    bottom.push(footer(state, room, palette));
    let body_len = height.saturating_sub(lines.len() + bottom.len());
    let mut body = match state.mode {
        Mode::Help => help(palette),
        Mode::Browsing | Mode::TypingFilter => rows(state, &table, selected, (room, body_len), palette),
    };
    body.resize(body_len, Line::default());
    lines.extend(body.into_iter().chain(bottom));
    frame.render_widget(Paragraph::new(lines), area);
}

/// Returns the summary, followed by a gauge of the quota if there is room.
fn summary(reading: &Reading, room: usize, palette: &Palette) -> Line<'static> {
    let mut items = reading.summary();
    // The first and the last item matter most: the space in use, and the writes.
    while items.len() > 2 && width(&items.join("   ")) > room {
        items.remove(items.len() - 2);
    }
    let mut line = Line::from(Span::styled(items.join("   "), BOLD));
    if let Some(report) =
        reading.report.as_ref().filter(|it| it.quota_bytes > 0 && it.db_size_in_use_bytes > 0)
    {
        let share = report.db_size_in_use_bytes as f64 / report.quota_bytes as f64;
        let filled = ((share * GAUGE_WIDTH as f64).ceil() as usize).min(GAUGE_WIDTH);
        let percent = format!(" {:.0} %", share * 100.0);
        if line.width() + 3 + GAUGE_WIDTH + percent.len() <= room {
            let style = if share < NEARLY_FULL { palette.accent } else { palette.error };
            line.push_span(Span::styled(format!("   {}", "━".repeat(filled)), style));
            line.push_span(Span::styled("─".repeat(GAUGE_WIDTH - filled), DIM));
            line.push_span(percent);
        }
    }
    line
}

/// Returns the views with their keys. A narrow screen names only the current view.
fn tabs(table: &Table, room: usize, palette: &Palette) -> Line<'static> {
    let line = |has_all_names: bool| {
        let tab = |(at, by): (usize, By)| match by == table.view.by {
            true => Span::styled(format!(" {} {} ", at + 1, by.name()), palette.accent.patch(REVERSED)),
            false if has_all_names => Span::raw(format!(" {} {} ", at + 1, by.name())),
            false => Span::raw(format!(" {} ", at + 1)),
        };
        By::ALL.into_iter().enumerate().map(tab).collect::<Line>()
    };
    line(line(true).width() <= room)
}

/// Returns the headings and the visible rows. Scrolls so that the selected row is among them.
fn rows(
    state: &mut State,
    table: &Table,
    selected: usize,
    (room, height): (usize, usize),
    palette: &Palette,
) -> Vec<Line<'static>> {
    let (mut grid, sorted) = (Grid::new(table), Column::of(state.sort));
    grid.fit(room, sorted);
    let has_other = grid.line_count() > 1 + table.rows.len();
    state.page_len = height.saturating_sub(1 + usize::from(has_other)).max(1);
    let last_offset = table.rows.len().saturating_sub(state.page_len);
    let offset =
        state.level.offset.min(last_offset).clamp((selected + 1).saturating_sub(state.page_len), selected);
    state.level.offset = offset;

    let heading = |(column, text)| {
        Span::styled(text, if Some(column) == sorted { palette.busy.patch(REVERSED) } else { BOLD })
    };
    let mut lines = vec![grid.line(0).map(heading).collect::<Line>()];
    for (at, row) in table.rows.iter().enumerate().skip(offset).take(state.page_len) {
        let cell = |(column, text)| match column {
            _ if at == selected => Span::styled(text, REVERSED),
            Column::Writes | Column::Writer if row.is_busy => Span::styled(text, palette.busy),
            _ => Span::raw(text),
        };
        lines.push(grid.line(1 + at).map(cell).collect());
    }
    if has_other {
        lines.push(grid.line(grid.line_count() - 1).map(|(_, text)| Span::styled(text, DIM)).collect());
    }
    lines.extend(table.remark.into_iter().flat_map(|remark| wrap(remark, room)).map(Line::from));
    lines
}

fn help(palette: &Palette) -> Vec<Line<'static>> {
    let line = |(keys, effect)| {
        Line::from(vec![Span::styled(format!("{keys:<13}"), palette.accent), Span::raw(effect)])
    };
    HELP.into_iter().map(line).collect()
}

/// Returns the error, the warning, the progress and the notes, in that order.
fn messages(reading: &Reading, room: usize, palette: &Palette) -> Vec<Line<'static>> {
    let retrying = if reading.report.is_some() { "Not up to date, retrying" } else { "Retrying" };
    let error = reading.error.iter().map(|error| (format!("{retrying}: {error}"), palette.error));
    let progress = reading.progress.iter().map(|progress| (progress.clone(), palette.accent));
    let warning = reading.quota_warning().map(|warning| (warning, palette.busy));
    let notes = reading.notes.iter().map(|note| (note.clone(), DIM));
    let lines = |(text, style): (String, Style)| {
        wrap(&escape_message(&text), room).into_iter().map(move |line| Line::styled(line, style))
    };
    error.chain(warning).chain(progress).chain(notes).flat_map(lines).collect()
}

fn footer(state: &State, room: usize, palette: &Palette) -> Line<'static> {
    let filter = escape_message(&state.level.filter);
    let mut line = Line::default();
    match state.mode {
        Mode::Help => return Line::raw("Press any key to return."),
        Mode::TypingFilter => {
            return Line::from(vec![format!("/{filter}").into(), Span::styled(" ", REVERSED)]);
        }
        Mode::Browsing => {}
    }
    if state.is_paused {
        line.push_span(Span::styled("paused  ", palette.busy));
    }
    if !filter.is_empty() {
        line.push_span(Span::styled(format!("/{filter}  "), palette.busy));
    }
    for (keys, effect) in KEYS {
        if line.width() + keys.len() + 1 + effect.len() > room {
            break;
        }
        line.push_span(Span::styled(keys, palette.accent));
        line.push_span(format!(" {effect}  "));
    }
    line
}
