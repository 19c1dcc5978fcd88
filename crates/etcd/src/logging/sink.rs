//! Log outputs: stderr, stdout, files and the systemd journal.

use std::fs::{File, OpenOptions};
use std::io;
use std::os::fd::AsFd;
use std::os::unix::net::UnixDatagram;
use std::sync::{Arc, LazyLock};
use std::time::{Duration, Instant};

use golang::quote::quote;
use golang::system_error;
use parking_lot::Mutex;
use rustix::io::Errno;
use settings::log_options::{Output, Rotation};

use super::Level;
use super::line::{self, Caller, Record};
use super::queue::{IfFull, Item, Queue};
use super::rotation::RotatedFile;

const JOURNAL_SOCKET: &str = "/run/systemd/journal/socket";
/// Precedes the line in an entry of the journal.
const JOURNAL_MESSAGE: &str = "\nMESSAGE=";
/// The pause before another write to a full pipe that does not block.
const FULL_PIPE_PAUSE: Duration = Duration::from_millis(5);

/// The loggers before and after the configuration share this writer, which keeps their lines in order.
static STDERR: LazyLock<Writer> = LazyLock::new(|| Writer::start(Target::Stderr));

enum Target {
    Stderr,
    Stdout,
    Journal(UnixDatagram),
    File(File),
    Rotated(Mutex<RotatedFile>),
}

/// One output with its queue. A blocked output delays no other.
#[derive(Clone)]
struct Writer {
    target: Arc<Target>,
    /// `None` if the system refused a thread. Callers then write themselves, so that the fatal line about that appears.
    queue: Option<Arc<Queue>>,
}

/// The open outputs.
pub struct Sink {
    writers: Vec<Writer>,
}

impl Sink {
    pub fn stderr() -> Sink {
        Sink { writers: vec![STDERR.clone()] }
    }

    /// Returns a sink that discards all records, for unit tests.
    pub fn nowhere() -> Sink {
        Sink { writers: Vec::new() }
    }

    /// Opens the outputs. `rotation` applies only to files.
    pub fn open(outputs: &[Output], rotation: Option<Rotation>) -> Result<Sink, String> {
        let writers = outputs.iter().map(|output| open(output, rotation));
        Ok(Sink { writers: writers.collect::<Result<_, _>>()? })
    }

    /// Writes to every output, or queues the line for those that are blocked.
    pub fn write(&self, record: &Record<'_>, line: &str) {
        let if_full = if record.level >= Level::Panic { IfFull::Keep } else { IfFull::Drop };
        for Writer { target, queue } in &self.writers {
            let entry = target.entry(record, line);
            match queue {
                Some(queue) => queue.push(entry, if_full),
                None => target.write(&entry),
            }
        }
    }

    /// Waits until the queued lines are written, or until `deadline`.
    pub fn flush(&self, deadline: Instant) {
        self.writers.iter().flat_map(|writer| &writer.queue).for_each(|queue| queue.flush(deadline));
    }
}

impl Writer {
    fn start(target: Target) -> Writer {
        let target = Arc::new(target);
        let written = Arc::clone(&target);
        let queue = Queue::start(move |item| match item {
            Item::Line(entry) => written.write(&entry),
            Item::Gap(count) => written.report_gap(count),
        });
        Writer { target, queue: queue.ok() }
    }
}

impl Target {
    /// Returns the text that this output needs for a line.
    fn entry(&self, record: &Record<'_>, line: &str) -> String {
        if matches!(self, Target::Journal(_)) { journal_entry(record, line) } else { line.to_owned() }
    }

    /// Writes an entry, and blocks as long as the output does. Errors are ignored, because there is nowhere to report them.
    fn write(&self, entry: &str) {
        let _ = match self {
            Target::Stderr => write_all(rustix::stdio::stderr(), entry),
            Target::Stdout => write_all(rustix::stdio::stdout(), entry),
            Target::File(file) => write_all(file, entry),
            Target::Rotated(file) => file.lock().write(entry.as_bytes()),
            Target::Journal(socket) => socket.send(entry.as_bytes()).map(drop).or_else(|_| {
                let line = entry.split_once(JOURNAL_MESSAGE).map_or(entry, |(_, line)| line);
                write_all(rustix::stdio::stderr(), line)
            }),
        };
    }

    /// Writes the line that stands for `count` dropped lines, whatever the log level is.
    fn report_gap(&self, count: u64) {
        let help = "check the reader of this output, such as journald or the container runtime, and its disk";
        let record = Record {
            level: Level::Warn,
            logger: None,
            caller: Caller { file: file!(), line: line!() },
            message: "dropped log lines, because this log output was blocked",
            fields: &[("dropped-lines".to_owned(), count.into()), ("help".to_owned(), help.into())],
        };
        self.write(&self.entry(&record, &line::encode(&record, super::current().format)));
    }
}

/// Writes all of `text`. It also waits for a pipe that the parent process has made non-blocking.
fn write_all(output: impl AsFd, text: &str) -> io::Result<()> {
    let mut rest = text.as_bytes();
    while !rest.is_empty() {
        match rustix::io::write(&output, rest) {
            Ok(0) => return Err(io::ErrorKind::WriteZero.into()),
            Ok(count) => rest = &rest[count..],
            Err(Errno::INTR) => {}
            Err(Errno::AGAIN) => std::thread::sleep(FULL_PIPE_PAUSE),
            Err(error) => return Err(error.into()),
        }
    }
    Ok(())
}

fn open(output: &Output, rotation: Option<Rotation>) -> Result<Writer, String> {
    let target = match output {
        Output::Stderr => return Ok(STDERR.clone()),
        Output::Stdout => Target::Stdout,
        Output::Journal => {
            let socket = UnixDatagram::unbound().and_then(|socket| {
                socket.connect(JOURNAL_SOCKET)?;
                Ok(socket)
            });
            socket.map(Target::Journal).map_err(|error| {
                format!(
                    "can't find journal (dial unixgram {JOURNAL_SOCKET}: connect: {})",
                    system_error::reason(&error)
                )
            })?
        }
        Output::File(path) => {
            let target = match rotation {
                None => OpenOptions::new().create(true).append(true).open(path).map(Target::File),
                Some(rotation) => {
                    let file = RotatedFile::open(path.into(), rotation);
                    file.map(|file| Target::Rotated(Mutex::new(file)))
                }
            };
            target.map_err(|error| {
                format!("open sink {}: open {path}: {}", quote(path), system_error::reason(&error))
            })?
        }
    };
    Ok(Writer::start(target))
}

/// Encodes a record in the journal's native format of `KEY=value` lines. `line` supplies the final newline.
fn journal_entry(record: &Record<'_>, line: &str) -> String {
    let priority = match record.level {
        Level::Debug => 7,
        Level::Info => 6,
        Level::Warn => 4,
        Level::Error => 3,
        Level::Dpanic | Level::Panic | Level::Fatal => 2,
    };
    let package = record.caller.package();
    format!("PRIORITY={priority}\nSYSLOG_IDENTIFIER=etcd\nPACKAGE={package}{JOURNAL_MESSAGE}{line}")
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn lines_reach_a_file_whole() {
        let directory = tempfile::tempdir().expect("a temporary directory");
        let path = directory.path().join("log").to_string_lossy().into_owned();
        let sink = Sink::open(&[Output::File(path.clone())], None).expect("the directory is there");
        let caller = Caller { file: "a/src/b.rs", line: 1 };
        let record = Record { level: Level::Info, logger: None, caller, message: "m", fields: &[] };
        sink.write(&record, "one\n");
        sink.write(&record, "two\n");
        sink.flush(Instant::now() + Duration::from_secs(60));
        assert_eq!(std::fs::read_to_string(path).expect("written"), "one\ntwo\n");
        assert!(Sink::open(&[Output::File("/nonexistent/x".to_owned())], None).is_err());
    }
}
