//! Log rotation. A full log file is renamed to a backup, which is later compressed or removed.
//!
//! Backups must have etcd's names, `etcd-<time>.log`, so that either program removes the other's old backups.
//! `file-rotate`, `logroller` and `rolling-file` append a suffix after `.log` when they rotate by size, and
//! `tracing-appender` rotates only by time.
//!
//! Compat: file names, options and defaults match lumberjack, the library that etcd uses.

use std::collections::BTreeMap;
use std::fs::{self, File, Metadata, OpenOptions};
use std::io::{self, Write};
use std::os::unix::fs::{MetadataExt, OpenOptionsExt, fchown};
use std::path::{Path, PathBuf};
use std::sync::Mutex;
use std::thread;

use flate2::Compression;
use flate2::write::GzEncoder;
use jiff::ZonedDateTime;
use jiff::civil::DateTime;
use jiff::tz::TimeZone;
use settings::log_options::Rotation;

/// The format of the rotation time in a backup's name.
const TIME: &str = "%Y-%m-%dT%H-%M-%S.%3f";
const SECS_PER_DAY: i64 = 24 * 60 * 60;

/// Allows only one clean-up of backups at a time.
static CLEANUP: Mutex<()> = Mutex::new(());

fn now(rotation: Rotation) -> DateTime {
    let now = ZonedDateTime::now();
    if rotation.local_time { now.datetime() } else { now.with_time_zone(TimeZone::UTC).datetime() }
}

pub struct RotatedFile {
    path: PathBuf,
    rotation: Rotation,
    file: File,
    len_bytes: u64,
}

impl RotatedFile {
    /// Opens the log file for appending, creating it if necessary.
    pub fn open(path: PathBuf, rotation: Rotation) -> io::Result<RotatedFile> {
        let file = open(&path)?;
        let len_bytes = file.metadata()?.len();
        Ok(RotatedFile { path, rotation, file, len_bytes })
    }

    /// Appends a line, rotating first if it would not fit. A line is never split between files.
    pub fn write(&mut self, line: &[u8]) -> io::Result<()> {
        let len = line.len() as u64;
        if self.len_bytes > 0 && self.len_bytes + len > self.rotation.file_bytes_max {
            // If rotation fails, exceed the size limit rather than lose the line.
            let _ = self.rotate();
        }
        self.len_bytes += len;
        self.file.write_all(line)
    }

    fn rotate(&mut self) -> io::Result<()> {
        let names = BackupNames::of(&self.path);
        let full = self.file.metadata()?;
        match fs::rename(&self.path, names.path_at(now(self.rotation))) {
            // `NotFound` is harmless: another process has already moved or removed the file.
            Err(error) if error.kind() != io::ErrorKind::NotFound => return Err(error),
            _ => {}
        }
        self.file = open(&self.path)?;
        copy_mode_and_owner(&self.file, &full);
        self.len_bytes = 0;
        let rotation = self.rotation;
        let cleanup = thread::Builder::new().name("log-rotation".to_owned());
        cleanup.spawn(move || names.clean_up(rotation)).map(drop)
    }
}

/// Copies mode and owner from `model`, so that its readers keep their access. Errors are ignored, because
/// only root may change the owner.
fn copy_mode_and_owner(file: &File, model: &Metadata) {
    let _ = file.set_permissions(model.permissions());
    // A system call filter may kill the process for `fchown`, so make the call only if it changes something.
    if file.metadata().is_ok_and(|new| (new.uid(), new.gid()) != (model.uid(), model.gid())) {
        let _ = fchown(file, Some(model.uid()), Some(model.gid()));
    }
}

fn open(path: &Path) -> io::Result<File> {
    if let Some(dir) = path.parent() {
        fs::create_dir_all(dir)?;
    }
    OpenOptions::new().create(true).append(true).mode(0o600).open(path)
}

/// Builds and parses backup names: `etcd.log` becomes `etcd-2026-01-31T23-59-59.999.log`.
struct BackupNames {
    dir: PathBuf,
    prefix: String,
    /// Includes the leading dot.
    extension: String,
}

impl BackupNames {
    fn of(path: &Path) -> BackupNames {
        let text = |part: Option<&std::ffi::OsStr>| part.unwrap_or_default().to_string_lossy().into_owned();
        let extension = path.extension().map(|extension| format!(".{}", extension.to_string_lossy()));
        BackupNames {
            dir: path.parent().unwrap_or(Path::new("")).to_owned(),
            prefix: text(path.file_stem()) + "-",
            extension: extension.unwrap_or_default(),
        }
    }

    fn path_at(&self, at: DateTime) -> PathBuf {
        self.dir.join(format!("{}{}{}", self.prefix, at.strftime(TIME), self.extension))
    }

    /// Returns the rotation time in `name`, or `None` if it is not a backup of this log.
    fn time_of(&self, name: &str) -> Option<DateTime> {
        let name = name.strip_suffix(".gz").unwrap_or(name);
        let time = name.strip_prefix(&self.prefix)?.strip_suffix(&self.extension)?;
        DateTime::strptime(TIME, time).ok()
    }

    /// Removes backups beyond the age or count limit, and compresses the rest if configured. Failed steps are
    /// retried after the next rotation.
    fn clean_up(&self, rotation: Rotation) {
        let _alone = CLEANUP.lock();
        let here = if self.dir.as_os_str().is_empty() { Path::new(".") } else { &self.dir };
        let Ok(entries) = fs::read_dir(here) else { return };
        // An interrupted compression leaves two files for one backup.
        let mut backups: BTreeMap<DateTime, Vec<PathBuf>> = BTreeMap::new();
        for entry in entries.filter_map(Result::ok) {
            if let Some(time) = self.time_of(&entry.file_name().to_string_lossy()) {
                backups.entry(time).or_default().push(entry.path());
            }
        }
        let now = now(rotation);
        for (age, (time, paths)) in backups.iter().rev().enumerate() {
            let is_too_many = rotation.backups_max > 0 && age >= rotation.backups_max;
            let seconds = now.duration_since(*time).as_secs();
            let is_too_old =
                rotation.age_max_days > 0 && seconds > rotation.age_max_days.saturating_mul(SECS_PER_DAY);
            for path in paths {
                let is_compressed = path.extension().is_some_and(|extension| extension == "gz");
                let _ = if is_too_many || is_too_old {
                    fs::remove_file(path)
                } else if rotation.compress && !is_compressed {
                    compress(path)
                } else {
                    Ok(())
                };
            }
        }
    }
}

fn compress(path: &Path) -> io::Result<()> {
    let mut name = path.as_os_str().to_owned();
    name.push(".gz");
    let packed = OpenOptions::new().create(true).write(true).truncate(true).mode(0o600).open(name)?;
    let mut plain = File::open(path)?;
    copy_mode_and_owner(&packed, &plain.metadata()?);
    let mut encoder = GzEncoder::new(packed, Compression::default());
    io::copy(&mut plain, &mut encoder)?;
    encoder.finish()?.sync_all()?;
    fs::remove_file(path)
}

#[cfg(test)]
mod tests {
    use std::io::Read;

    use super::*;

    #[test]
    fn a_full_file_is_rotated_between_lines() {
        let dir = tempfile::tempdir().expect("a temporary directory");
        let path = dir.path().join("etcd.log");
        fs::write(&path, "before\n").expect("written");
        let rotation = Rotation { file_bytes_max: 16, ..Rotation::parse("{}").expect("valid") };
        let mut log = RotatedFile::open(path.clone(), rotation).expect("opened");
        log.write(b"one\n").expect("written");
        log.write(b"longer than a file may be\n").expect("written");
        fs::remove_file(&path).expect("the path exists");
        log.write(b"two\n").expect("written");
        assert_eq!(fs::read_to_string(&path).expect("the path exists"), "two\n");
        let names = BackupNames::of(&path);
        let mut texts: Vec<String> = fs::read_dir(dir.path())
            .expect("the path exists")
            .map(|entry| entry.expect("the path exists").path())
            .filter(|path| names.time_of(&path.file_name().expect("a name").to_string_lossy()).is_some())
            .map(|path| fs::read_to_string(path).expect("the path exists"))
            .collect();
        texts.sort();
        assert_eq!(texts, ["before\none\n"], "the long line was in the removed file");
    }

    #[test]
    fn backups_are_removed_or_compressed() {
        let dir = tempfile::tempdir().expect("a temporary directory");
        let names = BackupNames::of(&dir.path().join("etcd.log"));
        let rotation = Rotation {
            age_max_days: 365 * 1000,
            file_bytes_max: 1 << 20,
            backups_max: 3,
            local_time: true,
            compress: true,
        };
        for day in 1..=5 {
            let time = DateTime::strptime(TIME, format!("2026-01-0{day}T00-00-00.000")).expect("a time");
            fs::write(names.path_at(time), format!("{day}")).expect("written");
        }
        fs::write(dir.path().join("etcd-other.log"), "kept").expect("written");
        fs::write(dir.path().join("etcd-2026-01-05T00-00-00.000.log.gz"), "interrupted").expect("written");
        names.clean_up(rotation);
        let mut left: Vec<String> = fs::read_dir(dir.path())
            .expect("the path exists")
            .map(|entry| entry.expect("the path exists").file_name().to_string_lossy().into_owned())
            .collect();
        left.sort();
        let backup = |day| format!("etcd-2026-01-0{day}T00-00-00.000.log.gz");
        assert_eq!(left, [backup(3), backup(4), backup(5), "etcd-other.log".to_owned()]);
        let mut text = String::new();
        let packed = File::open(dir.path().join(backup(5))).expect("the path exists");
        flate2::read::GzDecoder::new(packed).read_to_string(&mut text).expect("gzip");
        assert_eq!(text, "5");
        names.clean_up(Rotation { age_max_days: 1, ..rotation });
        assert_eq!(fs::read_dir(dir.path()).expect("the path exists").count(), 1);
    }
}
