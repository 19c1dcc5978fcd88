//! The options of backups. The server and the tools share their names, defaults, help and parsers.
//!
//! Values stay text until a feature needs them. A member's environment may hold variables of the same names for
//! somebody's own backup script, and those must not keep it from starting.

mod units;

use std::collections::BTreeMap;
use std::fmt;
use std::path::PathBuf;
use std::str::FromStr;
use std::sync::Arc;
use std::time::Duration;

use blobs::{Blobs, Directory, S3Options};
use cobra::flags::Default as FlagDefault;
use cobra::{Flag, Flags};
use golang::number::parse_bool;

use crate::snapshots::{Schedule, Series};
use crate::{Archive, Keys};

pub use units::{parse_duration, parse_size};

pub const S3: Flag = Flag::bool("s3", "Use the bucket that --s3-bucket names; false ignores it").on();
pub const S3_BUCKET: Flag = Flag::text("s3-bucket", "", "S3 bucket for snapshots and the archive");
pub const S3_FOLDER: Flag = Flag::text("s3-folder", "", "Folder within the bucket");
pub const S3_ENDPOINT: Flag = Flag::text(
    "s3-endpoint",
    "",
    "S3 server, as host[:port] or URL (default: AWS_ENDPOINT_URL, or Amazon S3)",
);
pub const S3_ENDPOINT_CA: Flag = Flag::text(
    "s3-endpoint-ca",
    "",
    "CA certificates of the S3 server: a PEM file, or its content in base64",
);
pub const S3_REGION: Flag =
    Flag::text("s3-region", "", "Region of the bucket (default: AWS_REGION, or us-east-1)");
pub const S3_ACCESS_KEY: Flag = Flag::text("s3-access-key", "", "S3 access key; prefer AWS_ACCESS_KEY_ID");
pub const S3_SECRET_KEY: Flag =
    Flag::text("s3-secret-key", "", "S3 secret key; prefer AWS_SECRET_ACCESS_KEY");
pub const S3_SESSION_TOKEN: Flag =
    Flag::text("s3-session-token", "", "S3 session token; prefer AWS_SESSION_TOKEN");
pub const S3_SKIP_SSL_VERIFY: Flag =
    Flag::bool("s3-skip-ssl-verify", "Accept any certificate of the S3 server (insecure)");
pub const S3_INSECURE: Flag = Flag::bool("s3-insecure", "Use plain HTTP if the S3 endpoint names no scheme");
pub const S3_TIMEOUT: Flag =
    Flag::text("s3-timeout", "5m", "Time limit for one S3 request; a large file takes many requests");
pub const S3_PROXY: Flag =
    Flag::text("s3-proxy", "", "URL of an HTTP proxy for S3, or none (default: HTTPS_PROXY or HTTP_PROXY)");
pub const S3_BUCKET_LOOKUP_TYPE: Flag = Flag::text(
    "s3-bucket-lookup-type",
    "auto",
    "Where requests name the bucket: dns (in the host name), path, or auto",
);

pub const SNAPSHOT_SCHEDULE_CRON: Flag = Flag::text(
    "snapshot-schedule-cron",
    "0 */12 * * *",
    "When to save snapshots, in cron notation, or off. Snapshots are saved only if this option, --snapshot-dir, \
     --s3-bucket or --archive-dir is set",
);
pub const SNAPSHOT_RETENTION: Flag =
    Flag::text("snapshot-retention", "5", "Number of snapshots to keep; 0 keeps all");
pub const SNAPSHOT_DIR: Flag = Flag::text("snapshot-dir", "", "Directory for local snapshots");
pub const SNAPSHOT_NAME: Flag =
    Flag::text("snapshot-name", "etcd-snapshot", "First part of the snapshots' file names");
pub const SNAPSHOT_COMPRESS: Flag = Flag::bool("snapshot-compress", "Compress snapshots");

pub const ARCHIVE: Flag =
    Flag::text("archive", "10s", "How often new writes are copied to --s3-bucket or --archive-dir, or off");
pub const ARCHIVE_DIR: Flag =
    Flag::text("archive-dir", "", "Directory for snapshots and the archive, in place of a bucket");
pub const ARCHIVE_RETENTION: Flag = Flag::text("archive-retention", "7d", "How far back the archive reaches");
pub const ARCHIVE_BACKLOG: Flag =
    Flag::text("archive-backlog", "2GiB", "Most log that a member keeps for an archive that it cannot reach");
pub const ARCHIVE_RECIPIENT: Flag = Flag::text(
    "archive-recipient",
    "",
    "Encrypt snapshots and the archive for these age public keys (age1...), separated by commas",
);
pub const ARCHIVE_IDENTITY: Flag =
    Flag::text("archive-identity", "", "File with the age identity that decrypts snapshots and the archive");

/// The flags with which a tool finds an archive.
pub const FLAGS: &[Flag] = &[
    S3,
    S3_BUCKET,
    S3_FOLDER,
    S3_ENDPOINT,
    S3_ENDPOINT_CA,
    S3_REGION,
    S3_ACCESS_KEY,
    S3_SECRET_KEY,
    S3_SESSION_TOKEN,
    S3_SKIP_SSL_VERIFY,
    S3_INSECURE,
    S3_TIMEOUT,
    S3_PROXY,
    S3_BUCKET_LOOKUP_TYPE,
    ARCHIVE_DIR,
    ARCHIVE_RECIPIENT,
    ARCHIVE_IDENTITY,
];

/// The other options. A tool declares those that it reads.
const OTHERS: &[Flag] = &[
    SNAPSHOT_SCHEDULE_CRON,
    SNAPSHOT_RETENTION,
    SNAPSHOT_DIR,
    SNAPSHOT_NAME,
    SNAPSHOT_COMPRESS,
    ARCHIVE,
    ARCHIVE_RETENTION,
    ARCHIVE_BACKLOG,
];

/// Opens the archive that a tool's [`FLAGS`] or their variables name. Touches neither the network nor the archive.
pub fn open(flags: &Flags) -> Result<Archive, String> {
    let values = Values::of_tool(flags);
    let place = values.place()?.ok_or(
        "no bucket or directory is named: set --s3-bucket or --archive-dir, or ETCD_S3_BUCKET or ETCD_ARCHIVE_DIR",
    )?;
    Ok(Archive { keys: values.keys()?, blobs: place.open().map_err(|error| error.text)? })
}

/// Returns whether the command line itself asks for a bucket or a directory, whatever the variables say.
pub fn names_place(flags: &Flags) -> bool {
    let is_named = |option: &Flag| flags.changed(option.name) && !flags.bytes(option.name).is_empty();
    is_named(&ARCHIVE_DIR) || (flags.bool(S3.name) && (flags.changed(S3.name) || is_named(&S3_BUCKET)))
}

/// Returns the variable of a server's option: `ETCD_DATA_DIR` for `data-dir`.
pub fn variable(option: &str) -> String {
    format!("ETCD_{}", option.to_ascii_uppercase().replace('-', "_"))
}

/// Where snapshots and the archive are stored.
#[derive(Clone, Debug)]
pub enum Place {
    Bucket(Box<S3Options>),
    Directory(PathBuf),
}

impl Place {
    /// Touches neither the network nor the directory. Fails if an `AWS_*` variable is malformed.
    pub fn open(&self) -> Result<Arc<dyn Blobs>, blobs::Error> {
        Ok(match self {
            Place::Bucket(options) => Arc::new(blobs::S3::open(options)?),
            Place::Directory(path) => Arc::new(Directory::new(path)),
        })
    }
}

impl fmt::Display for Place {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Place::Bucket(options) => options.fmt(f),
            Place::Directory(path) => path.display().fmt(f),
        }
    }
}

#[derive(Clone, Debug)]
pub struct SnapshotOptions {
    pub schedule: Schedule,
    /// Zero keeps all snapshots.
    pub retention: usize,
    pub dir: PathBuf,
    pub name: Series,
    pub compress: bool,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct ArchiveOptions {
    pub interval: Duration,
    pub retention: Duration,
    pub backlog_bytes: u64,
}

/// An option with an unusable value. It never repeats a value that may be secret.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct BadOption {
    pub name: &'static str,
    pub reason: String,
}

impl BadOption {
    pub fn new(option: &Flag, reason: impl ToString) -> BadOption {
        BadOption { name: option.name, reason: reason.to_string() }
    }
}

impl fmt::Display for BadOption {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "invalid --{} ({}): {}", self.name, variable(self.name), self.reason)
    }
}

impl From<BadOption> for String {
    fn from(bad: BadOption) -> String {
        bad.to_string()
    }
}

/// The text of each option that was given. `Debug` shows only the names.
#[derive(Clone, Default)]
pub struct Values(BTreeMap<&'static str, String>);

impl Values {
    /// Takes each option that the command declares from its flag, or else from its variable.
    pub fn of_tool(flags: &Flags) -> Values {
        Values::of_flags_and(flags, |name| std::env::var(name).ok())
    }

    fn of_flags_and(flags: &Flags, variables: impl Fn(&str) -> Option<String>) -> Values {
        let is_given = |option: &Flag| flags.long(option.name).is_some() && flags.changed(option.name);
        // A place on the command line replaces the place that the variables name.
        let is_replaced = |name: &str| {
            (name == ARCHIVE_DIR.name && (is_given(&S3_BUCKET) || (is_given(&S3) && flags.bool(S3.name))))
                || (name == S3_BUCKET.name && is_given(&ARCHIVE_DIR))
                || (name == S3.name && (is_given(&S3_BUCKET) || is_given(&ARCHIVE_DIR)))
        };
        let mut values = Values::default();
        for option in FLAGS.iter().chain(OTHERS) {
            let Some(declared) = flags.long(option.name) else { continue };
            let text = match is_given(option) {
                true if declared.is_bool() => flags.bool(option.name).to_string(),
                true => flags.text(option.name),
                false if is_replaced(option.name) => continue,
                false => variables(&variable(option.name)).unwrap_or_default(),
            };
            values.set(option, &text);
        }
        values
    }

    /// Sets an option. An empty text selects the default.
    pub fn set(&mut self, option: &Flag, text: &str) {
        match text.trim() {
            "" => self.0.remove(option.name),
            text => self.0.insert(option.name, text.to_owned()),
        };
    }

    pub fn is_given(&self, option: &Flag) -> bool {
        self.0.contains_key(option.name)
    }

    /// Returns the names of the options that were given.
    pub fn names(&self) -> impl Iterator<Item = &'static str> {
        self.0.keys().copied()
    }

    /// Returns the option's text, or its default.
    pub fn text(&self, option: &Flag) -> &str {
        let default = match option.default {
            FlagDefault::Text(text) => text,
            FlagDefault::Bool(true) => "true",
            _ => "false",
        };
        self.0.get(option.name).map_or(default, String::as_str)
    }

    pub fn switch(&self, option: &Flag) -> Result<bool, BadOption> {
        parse_bool(self.text(option)).map_err(|_| BadOption::new(option, "expected true or false"))
    }

    pub fn count(&self, option: &Flag) -> Result<usize, BadOption> {
        self.text(option).parse().map_err(|_| BadOption::new(option, "expected a number of files, such as 5"))
    }

    pub fn duration(&self, option: &Flag, min: Duration) -> Result<Duration, BadOption> {
        let duration = parse_duration(self.text(option)).map_err(|why| BadOption::new(option, why))?;
        if duration < min {
            let why = format!("expected at least {min:?}; a number without a unit counts nanoseconds");
            return Err(BadOption::new(option, why));
        }
        Ok(duration)
    }

    /// Returns whether the option says `off`, which YAML reads as `false`.
    fn is_off(&self, option: &Flag) -> bool {
        ["off", "false"].iter().any(|word| self.text(option).eq_ignore_ascii_case(word))
    }

    pub fn parsed<T: FromStr<Err: ToString>>(&self, option: &Flag) -> Result<T, BadOption> {
        self.text(option).parse().map_err(|why| BadOption::new(option, why))
    }

    fn optional<T: FromStr<Err: ToString>>(&self, option: &Flag) -> Result<Option<T>, BadOption> {
        self.is_given(option).then(|| self.parsed(option)).transpose()
    }

    /// Returns the bucket or the directory, or `None` if neither is named.
    pub fn place(&self) -> Result<Option<Place>, BadOption> {
        let has_bucket = self.is_given(&S3_BUCKET) && self.switch(&S3)?;
        match (has_bucket, self.is_given(&ARCHIVE_DIR)) {
            (true, false) => Ok(Some(Place::Bucket(Box::new(self.s3()?)))),
            (false, true) if self.text(&ARCHIVE_DIR).contains("://") => {
                Err(BadOption::new(&ARCHIVE_DIR, "expected a directory; a bucket goes into --s3-bucket"))
            }
            (false, true) => Ok(Some(Place::Directory(self.text(&ARCHIVE_DIR).into()))),
            (false, false) => Ok(None),
            (true, true) => {
                Err(BadOption::new(&ARCHIVE_DIR, "a bucket is named too; remove one, or set --s3=false"))
            }
        }
    }

    fn s3(&self) -> Result<S3Options, BadOption> {
        let defaults = S3Options::new(self.parsed(&S3_BUCKET)?);
        Ok(S3Options {
            bucket: defaults.bucket,
            folder: self.parsed(&S3_FOLDER)?,
            endpoint: self.optional(&S3_ENDPOINT)?,
            endpoint_ca: self.text(&S3_ENDPOINT_CA).to_owned(),
            region: self.optional(&S3_REGION)?,
            access_key: self.optional(&S3_ACCESS_KEY)?,
            secret_key: self.optional(&S3_SECRET_KEY)?,
            session_token: self.optional(&S3_SESSION_TOKEN)?,
            skip_ssl_verify: self.switch(&S3_SKIP_SSL_VERIFY)?,
            insecure: self.switch(&S3_INSECURE)?,
            timeout: self.duration(&S3_TIMEOUT, Duration::from_secs(1))?,
            proxy: self.optional(&S3_PROXY)?.unwrap_or(defaults.proxy),
            bucket_lookup: self.parsed(&S3_BUCKET_LOOKUP_TYPE)?,
        })
    }

    pub fn keys(&self) -> Result<Keys, BadOption> {
        let identity = self.text(&ARCHIVE_IDENTITY);
        if identity.contains("AGE-SECRET-KEY-") {
            return Err(BadOption::new(&ARCHIVE_IDENTITY, "expected the path of a file, not the key itself"));
        }
        let keys = Keys::new(self.text(&ARCHIVE_RECIPIENT), (!identity.is_empty()).then(|| identity.into()));
        keys.map_err(|why| BadOption::new(&ARCHIVE_RECIPIENT, why))
    }

    pub fn snapshot_dir(&self) -> Result<Option<PathBuf>, BadOption> {
        if self.text(&SNAPSHOT_DIR).contains("://") {
            return Err(BadOption::new(
                &SNAPSHOT_DIR,
                "expected a directory; a bucket goes into --s3-bucket",
            ));
        }
        self.optional(&SNAPSHOT_DIR)
    }

    /// Returns the options of scheduled snapshots, or `None` if the schedule is `off`.
    pub fn snapshots(&self, default_dir: PathBuf) -> Result<Option<SnapshotOptions>, BadOption> {
        if self.is_off(&SNAPSHOT_SCHEDULE_CRON) {
            return Ok(None);
        }
        Ok(Some(SnapshotOptions {
            schedule: self.parsed(&SNAPSHOT_SCHEDULE_CRON)?,
            retention: self.count(&SNAPSHOT_RETENTION)?,
            dir: self.snapshot_dir()?.unwrap_or(default_dir),
            name: self.parsed(&SNAPSHOT_NAME)?,
            compress: self.switch(&SNAPSHOT_COMPRESS)?,
        }))
    }

    /// Returns the options of the archive, or `None` if it is `off`.
    pub fn archive(&self) -> Result<Option<ArchiveOptions>, BadOption> {
        if self.is_off(&ARCHIVE) {
            return Ok(None);
        }
        let interval = self.duration(&ARCHIVE, Duration::from_millis(10));
        Ok(Some(ArchiveOptions {
            interval: interval
                .map_err(|bad| BadOption::new(&ARCHIVE, bad.reason + "; off turns the archive off"))?,
            retention: self.duration(&ARCHIVE_RETENTION, Duration::from_secs(1))?,
            backlog_bytes: parse_size(self.text(&ARCHIVE_BACKLOG))
                .map_err(|why| BadOption::new(&ARCHIVE_BACKLOG, why))?,
        }))
    }

    /// Checks the form of every value, whether or not its feature is on.
    pub fn check(&self) -> Result<(), BadOption> {
        let mut with_bucket = self.clone();
        with_bucket.0.entry(S3_BUCKET.name).or_insert_with(|| "any".to_owned());
        with_bucket.s3()?;
        self.switch(&S3)?;
        self.keys()?;
        self.snapshots(PathBuf::new())?;
        self.archive().map(drop)
    }
}

impl fmt::Debug for Values {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_set().entries(self.names()).finish()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn flags(given: &[(&str, &str)]) -> Flags {
        let mut flags = Flags::of(FLAGS.iter(), [].iter());
        given.iter().for_each(|(name, text)| flags.set(name, text.as_bytes()).unwrap());
        flags
    }

    fn place(given: &[(&str, &str)], variables: &[(&str, &str)]) -> String {
        let lookup = |name: &str| variables.iter().find(|it| it.0 == name).map(|it| it.1.to_owned());
        match Values::of_flags_and(&flags(given), lookup).place() {
            Ok(place) => place.map(|place| place.to_string()).unwrap_or_default(),
            Err(bad) => bad.to_string(),
        }
    }

    #[test]
    fn a_flag_wins_over_the_variables() {
        let bucket = [("ETCD_S3_BUCKET", "prod"), ("ETCD_S3_FOLDER", "/eu//1/")];
        assert_eq!(place(&[], &bucket), "s3://prod/eu/1");
        assert_eq!(place(&[("s3-bucket", "other")], &bucket), "s3://other/eu/1");
        assert_eq!(place(&[("s3-folder", "")], &bucket), "s3://prod");
        assert_eq!(place(&[("archive-dir", "/mnt")], &bucket), "/mnt");
        assert_eq!(place(&[("s3", "false")], &bucket), "");
        assert_eq!(
            place(&[("s3-bucket", "b")], &[("ETCD_ARCHIVE_DIR", "/mnt"), ("ETCD_S3", "false")]),
            "s3://b"
        );
        assert!(place(&[("s3-bucket", "b"), ("archive-dir", "/mnt")], &[]).contains("remove one"));
    }

    #[test]
    fn only_the_command_line_names_a_place() {
        assert!(!names_place(&flags(&[("s3-folder", "f")])));
        assert!(!names_place(&flags(&[("s3", "false"), ("s3-bucket", "b")])));
        for given in [("s3", "true"), ("s3-bucket", "b"), ("archive-dir", "d")] {
            assert!(names_place(&flags(&[given])));
        }
    }

    #[test]
    fn bad_values_are_named_but_not_repeated() {
        for (option, text) in [
            (S3_BUCKET, "s3://hunter2/eu"),
            (S3_BUCKET, "hunter2 x"),
            (S3_FOLDER, "hunter2/../a"),
            (S3_ENDPOINT, "https://me:hunter2@s3.example.com"),
            (S3_ENDPOINT, "ftp://hunter2"),
            (S3_ENDPOINT, "hunter2:99999"),
            (S3_ENDPOINT, "hunter2?a"),
            (S3_REGION, "hunter2/a"),
            (S3_SECRET_KEY, "hunter2\nb"),
            (S3_PROXY, "socks5://me:hunter2@proxy"),
            (S3_TIMEOUT, "300"),
            (S3_INSECURE, "hunter2"),
            (ARCHIVE_RECIPIENT, "AGE-SECRET-KEY-hunter2"),
            (ARCHIVE_IDENTITY, "AGE-SECRET-KEY-hunter2"),
            (SNAPSHOT_NAME, "../hunter2"),
        ] {
            let mut values = Values::default();
            values.set(&option, text);
            let bad = values.check().expect_err(text);
            assert!(bad.name == option.name && !format!("{bad} {values:?}").contains("hunter2"), "{bad}");
        }
    }

    #[test]
    fn debug_output_hides_secrets() {
        let mut values = Values::default();
        values.set(&S3_BUCKET, "b");
        for option in [S3_ACCESS_KEY, S3_SECRET_KEY, S3_SESSION_TOKEN, S3_PROXY] {
            values.set(&option, "http://me:hunter2@proxy");
        }
        let shown = format!("{:?}", values.place().unwrap());
        // The second text is the proxy's credentials in base64.
        assert!(
            shown.contains("***") && !shown.contains("hunter2") && !shown.contains("bWU6aHVudGVyMg"),
            "{shown}"
        );
    }
}
