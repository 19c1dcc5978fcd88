//! Lays a table out in columns, for printing and for the screen.

use usage::Place;

use crate::figures::{self, UNKNOWN};
use crate::table::{Row, Sort, Table};
use crate::text::{shorten, width};
use crate::view::{By, View};

const GAP: &str = "  ";

/// Printed names are never shortened, but a longer one does not widen its column.
const PRINTED_WIDTH_MAX: usize = 72;

/// On a narrow screen, columns are dropped before the names become narrower than this.
const NAME_WIDTH_MIN: usize = 24;
const WRITER_WIDTH_MIN: usize = 18;

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Column {
    Name,
    Objects,
    Live,
    History,
    Writes,
    Growth,
    Writer,
}

use Column::{Growth, History, Live, Name, Objects, Writer, Writes};

impl Column {
    const ALL: [Column; 7] = [Name, Objects, Live, History, Writes, Growth, Writer];
    pub const FIGURES: [Column; 5] = [Objects, Live, History, Writes, Growth];
    /// The order in which a narrow screen drops columns.
    const EXPENDABLE: [Column; 6] = [Growth, Objects, History, Live, Writer, Writes];

    /// Returns the column's name in JSON.
    pub fn field(self) -> &'static str {
        match self {
            Name => "name",
            Objects => "objects",
            Live => "live_bytes",
            History => "history_bytes",
            Writes => "writes_per_second",
            Growth => "growth_bytes",
            Writer => "most_writes_by",
        }
    }

    pub fn of(sort: Sort) -> Option<Column> {
        Some(match sort {
            Sort::Notable => return None,
            Sort::Name => Name,
            Sort::Objects => Objects,
            Sort::Live => Live,
            Sort::History => History,
            Sort::Writes => Writes,
            Sort::Growth => Growth,
        })
    }

    /// Returns whether the view has this column. A view of writers or clients does not name them twice.
    pub fn is_in(self, View { by, scope }: &View) -> bool {
        self != Writer
            || !(matches!(by, By::Writer | By::Client) || scope.writer.is_some() || scope.client.is_some())
    }

    fn heading(self, table: &Table) -> String {
        let View { by, scope } = &table.view;
        match self {
            Name if *by == By::Namespace && scope.kind.as_deref().is_some_and(Place::is_prefix) => {
                "PREFIX".into()
            }
            Name => by.name().to_uppercase(),
            Objects => "OBJECTS".into(),
            Live => "LIVE".into(),
            History => "HISTORY".into(),
            Writes => "WRITES/S".into(),
            Growth => match table.growth_seconds {
                seconds @ 1..60 => format!("LAST {seconds} S"),
                seconds @ 60..3300 => format!("LAST {} MIN", seconds / 60),
                _ => "LAST HOUR".into(),
            },
            Writer => "MOST WRITES BY".into(),
        }
    }

    fn cell(self, table: &Table, row: &Row) -> String {
        let text = match self {
            Name => Some(row.name.clone()),
            Objects => row.figures.objects.map(figures::count),
            Live => row.figures.live_bytes.map(figures::size),
            History => row.figures.history_bytes.map(figures::size),
            Writes => row.figures.writes_per_second.map(figures::rate),
            Growth => row.figures.growth_bytes.map(figures::growth),
            Writer => row.most_writes_by.clone(),
        };
        match text {
            None => UNKNOWN.to_owned(),
            Some(text) if table.estimated.contains(&self) && text != "0" => format!("~{text}"),
            Some(text) => text,
        }
    }
}

/// The texts of a table, by column. Line 0 holds the headings, and the last line may hold the remainder.
pub struct Grid {
    columns: Vec<Cells>,
}

struct Cells {
    column: Column,
    texts: Vec<String>,
    width: usize,
}

impl Grid {
    pub fn new(table: &Table) -> Grid {
        let other = table.other().map(|figures| Row { name: "other".into(), figures, ..Row::default() });
        let cells = |column: Column| {
            let rows = table.rows.iter().chain(&other).map(|row| column.cell(table, row));
            let texts: Vec<String> = [column.heading(table)].into_iter().chain(rows).collect();
            Cells { column, width: texts.iter().map(|text| width(text)).max().unwrap_or(0), texts }
        };
        Grid {
            columns: Column::ALL.into_iter().filter(|column| column.is_in(&table.view)).map(cells).collect(),
        }
    }

    pub fn line_count(&self) -> usize {
        self.columns[0].texts.len()
    }

    /// Returns all lines, with whole names.
    pub fn print(mut self) -> String {
        self.columns.iter_mut().for_each(|cells| cells.width = cells.width.min(PRINTED_WIDTH_MAX));
        let line = |at| self.line(at).map(|(_, text)| text).collect::<String>().trim_end().to_owned() + "\n";
        (0..self.line_count()).map(line).collect()
    }

    /// Drops columns and shortens names until the lines take at most `room` cells. Keeps the column `sorted`.
    pub fn fit(&mut self, room: usize, sorted: Option<Column>) {
        // Reserve room for longer figures, so that the columns do not move at each refresh.
        for cells in self.columns.iter_mut().filter(|cells| matches!(cells.column, Live | History | Growth)) {
            cells.width = cells.width.max("1.0 MiB".len() + 1);
        }
        let is_unknown = |cells: &&Cells| cells.texts[1..].iter().all(|text| text == UNKNOWN);
        let unknown: Vec<Column> =
            self.columns[1..].iter().filter(is_unknown).map(|cells| cells.column).collect();
        let (useless, useful): (Vec<_>, Vec<_>) =
            Column::EXPENDABLE.into_iter().partition(|it| unknown.contains(it));
        for column in useless.into_iter().chain(useful).filter(|column| Some(*column) != sorted) {
            if self.total(Cells::least_width) > room {
                self.columns.retain(|cells| cells.column != column);
            }
        }
        for (column, least) in [(Name, 2 * NAME_WIDTH_MIN), (Writer, WRITER_WIDTH_MIN), (Name, 1)] {
            let excess = self.total(|cells| cells.width).saturating_sub(room);
            if let Some(cells) = self.columns.iter_mut().find(|cells| cells.column == column) {
                cells.width = cells.width.saturating_sub(excess).max(least.min(cells.width));
                cells.texts.iter_mut().for_each(|text| *text = shorten(text, cells.width));
            }
        }
    }

    /// Returns the padded cells of a line, each with the gap before it.
    pub fn line(&self, at: usize) -> impl Iterator<Item = (Column, String)> {
        self.columns.iter().map(move |Cells { column, texts, width: cells }| {
            let (text, padding) = (&texts[at], " ".repeat(cells.saturating_sub(width(&texts[at]))));
            let padded = match column {
                Name => format!("{text}{padding}"),
                Writer => format!("{GAP}{text}{padding}"),
                Objects | Live | History | Writes | Growth => format!("{GAP}{padding}{text}"),
            };
            (*column, padded)
        })
    }

    fn total(&self, width: impl Fn(&Cells) -> usize) -> usize {
        self.columns.iter().map(width).sum::<usize>() + GAP.len() * (self.columns.len() - 1)
    }
}

impl Cells {
    fn least_width(&self) -> usize {
        match self.column {
            Name => self.width.min(NAME_WIDTH_MIN),
            Writer => self.width.min(WRITER_WIDTH_MIN),
            Objects | Live | History | Writes | Growth => self.width,
        }
    }
}
