//! What the screen shows, and how keys change it.

use std::sync::Arc;

use ratatui::crossterm::event::{KeyCode, KeyEvent, KeyModifiers};
use signal_hook::consts::SIGTSTP;

use crate::reading::Reading;
use crate::table::{Sort, Table};
use crate::view::{By, Scope, View};

/// Limits the way back. Older levels are forgotten.
const DEPTH_MAX: usize = 32;
const FILTER_LEN_MAX: usize = 200;

/// A reason to give the terminal back.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Exit {
    Quit,
    /// Take the terminal over again, and draw everything anew.
    Redraw,
    /// Let this signal take its usual effect.
    Signal(i32),
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Mode {
    Browsing,
    TypingFilter,
    Help,
}

/// A view, and the user's position in it.
#[derive(Default)]
pub struct Level {
    view: View,
    pub filter: String,
    /// The name of the selected row, which stays selected when the rows move. `None` selects the first row.
    selected: Option<String>,
    /// The first visible row.
    pub offset: usize,
}

pub struct State {
    pub reading: Arc<Reading>,
    pub level: Level,
    /// The levels that Esc returns to.
    parents: Vec<Level>,
    pub sort: Sort,
    pub mode: Mode,
    pub is_paused: bool,
    /// The number of rows that fitted into the last frame.
    pub page_len: usize,
}

impl State {
    pub fn new(reading: Arc<Reading>, view: View, sort: Sort) -> State {
        let level = Level { view, ..Level::default() };
        State {
            reading,
            level,
            parents: Vec::new(),
            sort,
            mode: Mode::Browsing,
            is_paused: false,
            page_len: 1,
        }
    }

    /// Takes a reading, unless the screen is paused. Returns whether it is new.
    pub fn update(&mut self, reading: Arc<Reading>) -> bool {
        let is_new = !self.is_paused && !Arc::ptr_eq(&self.reading, &reading);
        if is_new {
            self.reading = reading;
        }
        is_new
    }

    /// Returns the rows that pass the filter, and the position of the selected one.
    pub fn table(&self) -> (Table, usize) {
        let mut table = Table::new(&self.reading, &self.level.view, self.sort);
        let filter = self.level.filter.to_lowercase();
        let matches = |text: &String| text.to_lowercase().contains(&filter);
        table.rows.retain(|row| matches(&row.name) || row.most_writes_by.as_ref().is_some_and(matches));
        let selected = table.rows.iter().position(|row| Some(&row.name) == self.level.selected.as_ref());
        (table, selected.unwrap_or(0))
    }

    pub fn press(&mut self, key: KeyEvent) -> Option<Exit> {
        if key.modifiers.contains(KeyModifiers::CONTROL) {
            return match key.code {
                KeyCode::Char('c') => Some(Exit::Quit),
                KeyCode::Char('l') => Some(Exit::Redraw),
                KeyCode::Char('z') => Some(Exit::Signal(SIGTSTP)),
                _ => None,
            };
        }
        match self.mode {
            Mode::TypingFilter => self.type_filter(key.code),
            Mode::Help => self.mode = Mode::Browsing,
            Mode::Browsing if key.code == KeyCode::Char('q') => return Some(Exit::Quit),
            Mode::Browsing => self.browse(key.code),
        }
        None
    }

    fn type_filter(&mut self, key: KeyCode) {
        let filter = &mut self.level.filter;
        match key {
            KeyCode::Char(c) if filter.len() < FILTER_LEN_MAX => filter.push(c),
            KeyCode::Backspace => drop(filter.pop()),
            KeyCode::Enter => self.mode = Mode::Browsing,
            KeyCode::Esc => {
                filter.clear();
                self.mode = Mode::Browsing;
            }
            _ => {}
        }
    }

    fn browse(&mut self, key: KeyCode) {
        let page = self.page_len as isize;
        let at = By::ALL.iter().position(|by| *by == self.level.view.by).unwrap_or(0);
        match key {
            KeyCode::Up | KeyCode::Char('k') => self.move_by(-1),
            KeyCode::Down | KeyCode::Char('j') => self.move_by(1),
            KeyCode::PageUp => self.move_by(-page),
            KeyCode::PageDown => self.move_by(page),
            KeyCode::Home | KeyCode::Char('g') => self.level.selected = None,
            KeyCode::End | KeyCode::Char('G') => self.move_by(isize::MAX),
            KeyCode::Enter | KeyCode::Right => self.descend(),
            KeyCode::Esc | KeyCode::Left | KeyCode::Backspace => self.go_back(),
            KeyCode::Char(digit @ '1'..='5') => self.switch_to(By::ALL[digit as usize - '1' as usize]),
            KeyCode::Tab => self.switch_to(By::ALL[(at + 1) % By::ALL.len()]),
            KeyCode::BackTab => self.switch_to(By::ALL[(at + By::ALL.len() - 1) % By::ALL.len()]),
            KeyCode::Char('/') => self.mode = Mode::TypingFilter,
            KeyCode::Char('?') | KeyCode::F(1) => self.mode = Mode::Help,
            KeyCode::Char(' ') => self.is_paused = !self.is_paused,
            KeyCode::Char('n') => self.sort_by(Sort::Name),
            KeyCode::Char('o') => self.sort_by(Sort::Objects),
            KeyCode::Char('l') => self.sort_by(Sort::Live),
            KeyCode::Char('h') => self.sort_by(Sort::History),
            KeyCode::Char('w') => self.sort_by(Sort::Writes),
            KeyCode::Char('+') => self.sort_by(Sort::Growth),
            _ => {}
        }
    }

    fn move_by(&mut self, rows: isize) {
        let (table, selected) = self.table();
        let next = selected.saturating_add_signed(rows).min(table.rows.len().saturating_sub(1));
        self.level.selected = table.rows.get(next).map(|row| row.name.clone());
    }

    /// Selects an order. Selecting it again returns to the default order.
    fn sort_by(&mut self, sort: Sort) {
        self.sort = if self.sort == sort { Sort::Notable } else { sort };
        self.level.selected = None;
    }

    fn descend(&mut self) {
        let (table, selected) = self.table();
        let Some(row) = table.rows.into_iter().nth(selected) else { return };
        let Some(view) = row.open else { return };
        self.level.selected = Some(row.name);
        if self.parents.len() == DEPTH_MAX {
            self.parents.remove(0);
        }
        self.parents.push(std::mem::replace(&mut self.level, Level { view, ..Level::default() }));
    }

    /// Clears the filter, or else returns to the previous level, or else widens the view to the whole store.
    fn go_back(&mut self) {
        if !self.level.filter.is_empty() {
            self.level.filter.clear();
        } else if let Some(parent) = self.parents.pop() {
            self.level = parent;
        } else {
            self.level.view.scope = Scope::default();
        }
    }

    /// Shows other rows. Within a kind, the screen stays in that kind, except to show all kinds.
    fn switch_to(&mut self, by: By) {
        let kind = self.level.view.scope.kind.take().filter(|_| by != By::Kind);
        if kind.is_none() {
            self.parents.clear();
        }
        self.level =
            Level { view: View { by, scope: Scope { kind, ..Scope::default() } }, ..Level::default() };
    }
}
