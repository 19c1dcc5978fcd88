//! Uses the live screen on a pseudo-terminal.

use std::fs::File;
use std::io::Write;
use std::process::Child;
use std::sync::mpsc::Receiver;

use rustix::process::{Pid, Signal, kill_process};
use rustix::termios::{LocalModes, Winsize, tcgetattr, tcsetwinsize};
use support::failure::{During, Outcome, ensure};
use support::member::{Member, WAIT};

use super::display::Display;
use super::store::{FLOODED, FLOODER, HOSTILE_ESCAPED};
use crate::pty::Pty;
use crate::run::{read_in_background, wait};

/// Leaves the alternate screen, and shows the cursor.
const RESTORE: &[u8] = b"\x1b[?1049l\x1b[?25h";

/// A running `etcdctl top`. Dropping it kills the process.
pub struct Live {
    child: Child,
    keyboard: File,
    chunks: Receiver<Vec<u8>>,
    output: Vec<u8>,
}

impl Live {
    pub fn start(member: &Member, (columns, lines): (u16, u16), variables: &[(&str, &str)]) -> Outcome<Live> {
        let terminal = Pty::open()?;
        let keyboard = terminal.keyboard()?;
        resize(&keyboard, columns, lines)?;
        let mut command = terminal.command(&member.programs.etcdctl)?;
        command.arg(format!("--endpoints={}", member.client_url)).args(["top", "--command-timeout=2s"]);
        let child =
            command.env_remove("NO_COLOR").env("TERM", "xterm").envs(variables.iter().copied()).spawn()?;
        Ok(Live {
            child,
            keyboard,
            chunks: read_in_background(Some(terminal.into_screen())),
            output: Vec::new(),
        })
    }

    /// Waits until the text on the terminal satisfies `holds`.
    pub fn wait_until(&mut self, goal: &str, holds: impl Fn(&str) -> bool) -> Outcome<Display> {
        WAIT.until_ok(|| {
            self.output.extend(self.chunks.try_iter().flatten());
            let display = Display::replay(&self.output);
            ensure!(holds(&display.text()), "{goal} does not appear:\n{}", display.text());
            Ok(display)
        })
    }

    /// Types `keys`, and waits until one line has all of `words`.
    fn expect(&mut self, keys: &str, words: &[&str]) -> Outcome<Display> {
        self.keyboard.write_all(keys.as_bytes())?;
        let has_words = |line: &str| words.iter().all(|word| line.contains(word));
        self.wait_until(&format!("{words:?}"), |text| text.lines().any(has_words))
    }

    /// Checks the exit code, and that the terminal is as it was before.
    fn expect_exit(mut self, code: i32) -> Outcome {
        let actual = wait(&mut self.child)?;
        ensure!(actual == code, "exit code {actual} instead of {code}");
        self.output.extend(self.chunks.iter().flatten());
        ensure!(self.output.ends_with(RESTORE), "the screen is not restored");
        let modes = tcgetattr(&self.keyboard)?.local_modes;
        ensure!(modes.contains(LocalModes::ICANON | LocalModes::ISIG), "the terminal is still raw");
        ensure!(!self.output.contains(&0x07), "a control character of a key has reached the terminal");
        Ok(())
    }
}

impl Drop for Live {
    fn drop(&mut self) {
        self.child.kill().and_then(|()| self.child.wait()).ok();
    }
}

fn resize(terminal: &File, ws_col: u16, ws_row: u16) -> Outcome {
    Ok(tcsetwinsize(terminal, Winsize { ws_row, ws_col, ws_xpixel: 0, ws_ypixel: 0 })?)
}

pub fn check_keys_and_exits(member: &Member) -> Outcome {
    let has_colours = |display: Display| display.0.values().any(|(_, style)| style.colour.is_some());
    let mut live = Live::start(member, (120, 24), &[])?;
    live.expect("", &[HOSTILE_ESCAPED])?;
    ensure!(has_colours(live.expect("", &[FLOODED, FLOODER])?), "the screen has no colours");
    live.expect("/config\r\r", &["NAMESPACE", "HISTORY"])?;
    live.expect("\r", &["/registry/configmaps/team-", FLOODER])?;
    live.expect("\x1b", &["NAMESPACE"])?;
    resize(&live.keyboard, 50, 12)?;
    live.wait_until("a narrow table", |text| text.contains("WRITES/S") && !text.contains("OBJECTS"))?;
    live.keyboard.write_all(b"q")?;
    live.expect_exit(0).during("q")?;

    let mut live = Live::start(member, (80, 24), &[("NO_COLOR", "1")])?;
    ensure!(!has_colours(live.expect("", &[FLOODED, FLOODER])?), "NO_COLOR is ignored");
    live.keyboard.write_all(b"\x03")?;
    live.expect_exit(0).during("Ctrl-C")?;

    let mut live = Live::start(member, (80, 24), &[])?;
    live.expect("", &[FLOODED])?;
    kill_process(Pid::from_child(&live.child), Signal::TERM)?;
    live.expect_exit(128 + Signal::TERM.as_raw()).during("SIGTERM")
}

/// Checks that the screen reports a dead server, and that it sees new writes after the restart.
pub fn check_restart(member: &mut Member) -> Outcome {
    let mut live = Live::start(member, (120, 24), &[])?;
    live.expect("", &[FLOODED, FLOODER])?;
    member.kill();
    live.expect("", &["Not up to date"])?;
    member.start()?;
    member.wait_until_ready()?;
    WAIT.until_ok(|| {
        member.etcdctl(&["put", "/later/key", "1"])?;
        let text = live.wait_until("the screen", |_| true)?.text();
        ensure!(text.contains("/later/") && !text.contains("Not up to date"), "the screen is stale:\n{text}");
        Ok(())
    })
}
