//! The live screen. [`state`] reacts to keys, [`draw`] renders, and this module owns the terminal.

pub mod draw;
pub mod state;

use std::io::{self, stdout};
use std::mem::ManuallyDrop;
use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering};
use std::sync::mpsc::{Receiver, sync_channel};
use std::time::Duration;

use ratatui::Terminal;
use ratatui::backend::CrosstermBackend;
use ratatui::crossterm::event::{self, Event, KeyEventKind};
use ratatui::crossterm::terminal::{self, Clear, ClearType, EnterAlternateScreen, LeaveAlternateScreen};
use ratatui::crossterm::{cursor, execute};
use signal_hook::consts::{SIGINT, SIGQUIT, SIGTERM, SIGTSTP};
use signal_hook::low_level::emulate_default_handler;

use self::draw::Palette;
use self::state::{Exit, State};
use crate::options::Options;
use crate::reading::Reading;

/// The longest time until a new reading or a signal is noticed.
const TICK: Duration = Duration::from_millis(100);

/// Shows the readings that `latest` returns until the user quits. Blocks the thread.
///
/// The terminal is restored before this returns, before a panic is reported, and before SIGINT, SIGQUIT, SIGTERM or
/// SIGTSTP take their usual effect. The process must exit after the call, because these handlers stay installed.
pub fn show(options: &Options, mut latest: impl FnMut() -> Arc<Reading>) -> io::Result<()> {
    let signal = Arc::new(AtomicUsize::new(0));
    for number in [SIGINT, SIGQUIT, SIGTERM, SIGTSTP] {
        signal_hook::flag::register_usize(number, signal.clone(), number as usize)?;
    }
    // Release builds abort on a panic, so no destructor could restore the terminal.
    let report_panic = std::panic::take_hook();
    std::panic::set_hook(Box::new(move |panic| {
        restore();
        report_panic(panic);
    }));
    let events = read_events()?;
    let mut state = State::new(latest(), options.view.clone(), options.sort);
    loop {
        let exit = run(&mut state, &events, &signal, &mut latest);
        restore();
        match exit? {
            Exit::Quit => return Ok(()),
            Exit::Redraw => {}
            Exit::Signal(number) => emulate_default_handler(number)?,
        }
    }
}

/// Takes the terminal over, and draws after each key, resize and new reading.
fn run(
    state: &mut State,
    events: &Receiver<io::Result<Event>>,
    signal: &AtomicUsize,
    latest: &mut impl FnMut() -> Arc<Reading>,
) -> io::Result<Exit> {
    terminal::enable_raw_mode()?;
    execute!(stdout(), EnterAlternateScreen, Clear(ClearType::All))?;
    // The destructor would only show the cursor, and it panics if the terminal is gone.
    let mut terminal = ManuallyDrop::new(Terminal::new(CrosstermBackend::new(stdout()))?);
    let has_colours = std::env::var_os("NO_COLOR").is_none_or(|value| value.is_empty());
    let palette = if has_colours { Palette::COLOURED } else { Palette::PLAIN };
    let mut is_stale = true;
    loop {
        if state.update(latest()) || is_stale {
            terminal.draw(|frame| draw::draw(frame, state, &palette))?;
        }
        let event = events.recv_timeout(TICK).ok().transpose()?;
        is_stale = event.is_some();
        if let number @ 1.. = signal.swap(0, Ordering::Relaxed) {
            return Ok(Exit::Signal(number as i32));
        }
        if let Some(Event::Key(key)) = event
            && key.kind != KeyEventKind::Release
            && let Some(exit) = state.press(key)
        {
            return Ok(exit);
        }
    }
}

/// Reads keys on a thread, because crossterm's read never returns from a terminal that was closed.
fn read_events() -> io::Result<Receiver<io::Result<Event>>> {
    let (sender, events) = sync_channel(64);
    std::thread::Builder::new()
        .name("keys".into())
        .spawn(move || while sender.send(event::read()).is_ok() {})?;
    Ok(events)
}

/// Ignores errors: they mean that the terminal is gone.
fn restore() {
    let _gone = execute!(stdout(), LeaveAlternateScreen, cursor::Show);
    let _gone = terminal::disable_raw_mode();
}
