//! Decides which backups a member makes.
//!
//! Go's etcd ignores these variables and keys, so a bad one never stops a start. It turns off the backups that
//! depend on it, and becomes a *problem* that the member reports.

use std::path::Path;

use archive::Keys;
use archive::options::{self, ArchiveOptions, BadOption, Place, SnapshotOptions, Values};

use crate::settings::Settings;

/// The default of `--snapshot-dir`, within the data directory. Go's etcd only warns of it.
pub const DEFAULT_SNAPSHOT_DIR: &str = "snapshots";

#[derive(Clone, Debug, Default)]
pub struct Backups {
    /// Where snapshots and the archive go. Without a place, snapshots stay on the member.
    pub place: Option<Place>,
    pub keys: Keys,
    pub snapshots: Option<SnapshotOptions>,
    /// Set only together with `place`.
    pub archive: Option<ArchiveOptions>,
    /// Each names a backup that was asked for but is off, and the option at fault. They hold no secrets.
    pub problems: Vec<String>,
}

impl Settings {
    pub fn backups(&self) -> Backups {
        let values = &self.backup_values;
        let mut backups = Backups::default();
        if let Some((place, keys)) =
            backups.unless_bad("nothing is uploaded or archived", destination(values))
        {
            (backups.place, backups.keys) = (Some(place), keys);
            backups.archive = backups.unless_bad("the archive is off", values.archive());
        }
        let is_asked_for =
            [options::SNAPSHOT_SCHEDULE_CRON, options::SNAPSHOT_DIR].iter().any(|it| values.is_given(it));
        if backups.place.is_some() || is_asked_for {
            let dir = Path::new(&self.data_dir_or_default()).join(DEFAULT_SNAPSHOT_DIR);
            backups.snapshots = backups.unless_bad("scheduled snapshots are off", values.snapshots(dir));
        }
        backups
    }
}

impl Backups {
    fn unless_bad<T>(&mut self, effect: &str, result: Result<Option<T>, BadOption>) -> Option<T> {
        result.map_err(|bad| self.problems.push(format!("{effect}: {bad}"))).ok().flatten()
    }
}

/// Returns the place with its keys. A bad recipient is an error, because nothing may then leave unencrypted.
fn destination(values: &Values) -> Result<Option<(Place, Keys)>, BadOption> {
    if let Some(place) = values.place()? {
        return Ok(Some((place, values.keys()?)));
    }
    // A value that we cannot parse is not meant for us as long as no place is named.
    let s3 = values.switch(&options::S3).ok().filter(|_| values.is_given(&options::S3));
    let wants_archive = values.is_given(&options::ARCHIVE) && matches!(values.archive(), Ok(Some(_)));
    match s3 {
        Some(true) => Err(BadOption::new(&options::S3, "no bucket is named; set --s3-bucket")),
        None if wants_archive => {
            Err(BadOption::new(&options::ARCHIVE, "no place is named; set --s3-bucket or --archive-dir"))
        }
        _ => Ok(None),
    }
}

#[cfg(test)]
mod tests {
    use std::time::Duration;

    use super::*;
    use crate::command_line::Stop;
    use crate::{Host, LoadError, config_file};

    fn load(arguments: &[&str], variables: &str) -> Result<Backups, LoadError> {
        let arguments: Vec<String> = arguments.iter().map(|&word| word.to_owned()).collect();
        let pairs = variables.split(' ').filter_map(|pair| pair.split_once('='));
        let variables = pairs.map(|(name, value)| (format!("ETCD_{name}"), value.to_owned())).collect();
        let host = Host { log: drop, locate: &|path| Ok(path.to_owned()), start_logging: &|_| Ok(()) };
        crate::load(&arguments, &variables, &host).map(|settings| settings.backups())
    }

    fn summary(backups: &Backups) -> String {
        let parts = [
            backups.place.as_ref().map(ToString::to_string),
            backups.snapshots.as_ref().map(|_| "snapshots".to_owned()),
            backups.archive.map(|_| "archive".to_owned()),
            (!backups.problems.is_empty()).then(|| "problem".to_owned()),
        ];
        parts.into_iter().flatten().collect::<Vec<_>>().join(" ")
    }

    #[test]
    fn variables_turn_backups_on_and_never_stop_a_start() {
        for (variables, expected) in [
            ("", ""),
            ("S3_BUCKET=b S3_FOLDER=eu-1", "s3://b/eu-1 snapshots archive"),
            ("ARCHIVE_DIR=/mnt", "/mnt snapshots archive"),
            ("SNAPSHOT_DIR=/backup", "snapshots"),
            ("SNAPSHOT_SCHEDULE_CRON=@daily", "snapshots"),
            ("S3_BUCKET=b S3=false ARCHIVE=5s", ""),
            ("S3_BUCKET=b S3=false SNAPSHOT_DIR=/backup", "snapshots"),
            ("S3_BUCKET=b S3=false ARCHIVE_DIR=/mnt", "/mnt snapshots archive"),
            ("S3_BUCKET=b ARCHIVE=off", "s3://b snapshots"),
            ("S3_BUCKET=b SNAPSHOT_SCHEDULE_CRON=off", "s3://b archive"),
            // Variables of somebody's own script.
            ("S3=s3://b ARCHIVE=/backup/a.tar SNAPSHOT_RETENTION=7d S3_TIMEOUT=x SNAPSHOT_COMPRESS=gzip", ""),
            ("S3_BUCKET=s3://b/etcd", "problem"),
            ("S3_BUCKET=b S3_INSECURE=maybe SNAPSHOT_DIR=/backup", "snapshots problem"),
            ("S3_BUCKET=b SNAPSHOT_RETENTION=7d", "s3://b archive problem"),
            ("S3_BUCKET=b ARCHIVE=10", "s3://b snapshots problem"),
            ("S3_BUCKET=b ARCHIVE_RECIPIENT=age1typo", "problem"),
            ("S3_BUCKET=b ARCHIVE_DIR=/mnt", "problem"),
            ("S3=true", "problem"),
            ("ARCHIVE=10s", "problem"),
        ] {
            assert_eq!(summary(&load(&[], variables).expect(variables)), expected, "{variables}");
        }
    }

    /// Source: k3s's `--etcd-snapshot-*` options.
    #[test]
    fn a_bucket_selects_the_defaults() {
        let backups = load(&["--data-dir=/var/lib/etcd", "--s3", "--s3-bucket", "b"], "").expect("valid");
        let snapshots = backups.snapshots.expect("on");
        assert_eq!(
            (snapshots.retention, &*snapshots.name.to_string(), snapshots.compress),
            (5, "etcd-snapshot", false)
        );
        assert_eq!(snapshots.dir, Path::new("/var/lib/etcd/snapshots"));
        let (interval, retention) = (Duration::from_secs(10), Duration::from_secs(7 * 24 * 3600));
        assert_eq!(backups.archive, Some(ArchiveOptions { interval, retention, backlog_bytes: 2 << 30 }));
    }

    #[test]
    fn a_bad_flag_is_refused_without_its_value() {
        for flag in ["--snapshot-retention=hunter2", "--s3-proxy=ftp://me:hunter2@proxy", "--s3=hunter2"] {
            let Err(LoadError::CommandLine(Stop::BadFlag(text))) = load(&[flag], "") else {
                panic!("{flag}")
            };
            assert!(
                text.contains(flag.split('=').next().expect("a name")) && !text.contains("hunter2"),
                "{text}"
            );
        }
    }

    #[test]
    fn keys_of_the_file_may_have_any_type() {
        let read = |text: &str| config_file::parse(text).expect(text).backups();
        let backups =
            read("s3-bucket: 2026\ns3-timeout: 3e11\ns3-insecure: true\narchive: off\nsnapshot-retention: 9");
        assert_eq!(summary(&backups), "s3://2026 snapshots");
        let Some(Place::Bucket(s3)) = backups.place else { panic!("no bucket") };
        assert_eq!((s3.timeout, s3.insecure), (Duration::from_secs(300), true));
        assert_eq!(backups.snapshots.expect("on").retention, 9);
        assert_eq!(summary(&read("s3: {bucket: b}\nsnapshot-dir: {a: b}\narchive: [1, {}]")), "");
    }
}
