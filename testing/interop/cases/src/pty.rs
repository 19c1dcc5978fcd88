//! Pseudo-terminals for the programs under test.

use std::collections::VecDeque;
use std::fs::File;
use std::io::{self, Read, Write};
use std::os::fd::OwnedFd;
use std::path::Path;
use std::process::Command;

use rustix::fs::{Mode, OFlags};
use rustix::pty::{OpenptFlags, openpt, ptsname, unlockpt};
use rustix::termios::{
    LocalModes, OptionalActions, OutputModes, Termios, Winsize, tcgetattr, tcsetattr, tcsetwinsize,
};

/// Ctrl-D twice: the first one only ends an unfinished line.
pub const END_OF_INPUT: &[u8] = b"\x04\x04";

pub struct Pty {
    /// The program's side of the terminal.
    device: OwnedFd,
    screen: Screen,
}

/// The user's side of the terminal. Reads the program's output and answers its prompts.
pub struct Screen {
    master: File,
    answers: VecDeque<Vec<u8>>,
}

impl Pty {
    /// Opens a terminal of 80 columns that shows exactly the program's output: no echo, no added carriage returns.
    pub fn open() -> io::Result<Pty> {
        let master = openpt(OpenptFlags::RDWR | OpenptFlags::NOCTTY | OpenptFlags::CLOEXEC)?;
        unlockpt(&master)?;
        let flags = OFlags::RDWR | OFlags::NOCTTY | OFlags::CLOEXEC;
        let device = rustix::fs::open(ptsname(&master, Vec::new())?, flags, Mode::empty())?;
        tcsetwinsize(&device, Winsize { ws_row: 24, ws_col: 80, ws_xpixel: 0, ws_ypixel: 0 })?;
        let pty = Pty { device, screen: Screen { master: master.into(), answers: VecDeque::new() } };
        pty.change_modes(|modes| {
            modes.local_modes.remove(LocalModes::ECHO);
            modes.output_modes.remove(OutputModes::OPOST);
        })?;
        Ok(pty)
    }

    /// Queues input. A terminal holds up to 4 KiB.
    pub fn type_ahead(&mut self, input: &[u8]) -> io::Result<()> {
        self.screen.master.write_all(input)
    }

    /// Returns the user's side of the terminal, to type and to resize while the program runs.
    pub fn keyboard(&self) -> io::Result<File> {
        self.screen.master.try_clone()
    }

    /// Turns echo on, and types one of the lines whenever the output ends with a colon and a blank.
    pub fn answer_prompts(&mut self, lines: &[u8]) -> io::Result<()> {
        self.screen.answers = lines.split_inclusive(|&byte| byte == b'\n').map(Vec::from).collect();
        self.change_modes(|modes| modes.local_modes.insert(LocalModes::ECHO))
    }

    /// Returns a command that has this as its controlling terminal and its standard streams.
    pub fn command(&self, program: &Path) -> io::Result<Command> {
        // A new child leads no process group, so `setsid` does not fork and the program keeps the child's id.
        let mut command = Command::new("setsid");
        command
            .arg("--ctty")
            .arg(program)
            .stdin(self.stream()?)
            .stdout(self.stream()?)
            .stderr(self.stream()?);
        Ok(command)
    }

    pub fn stream(&self) -> io::Result<OwnedFd> {
        self.device.try_clone()
    }

    /// Closes our copy of the program's side, so that reads end when the program exits.
    pub fn into_screen(self) -> Screen {
        self.screen
    }

    fn change_modes(&self, change: impl FnOnce(&mut Termios)) -> io::Result<()> {
        let mut modes = tcgetattr(&self.device)?;
        change(&mut modes);
        Ok(tcsetattr(&self.device, OptionalActions::Now, &modes)?)
    }
}

impl Read for Screen {
    fn read(&mut self, buffer: &mut [u8]) -> io::Result<usize> {
        let count = self.master.read(buffer)?;
        if buffer[..count].ends_with(b": ")
            && let Some(answer) = self.answers.pop_front()
        {
            self.master.write_all(&answer)?;
        }
        Ok(count)
    }
}
