//! Flags for scheduled snapshots and the archive. `archive::options` declares them, because the tools share them.

use archive::options;

use crate::flag::{Flag, Section, Slot};

macro_rules! rows {
    ($($option:ident),* $(,)?) => {
        &[$(Flag::new(
            options::$option.name,
            Section::Backups,
            |s| Slot::Backup(&mut s.backup_values, &options::$option),
            options::$option.usage,
        )),*]
    };
}

pub const FLAGS: &[Flag] = rows![
    SNAPSHOT_SCHEDULE_CRON,
    SNAPSHOT_RETENTION,
    SNAPSHOT_DIR,
    SNAPSHOT_NAME,
    SNAPSHOT_COMPRESS,
    ARCHIVE,
    ARCHIVE_DIR,
    ARCHIVE_RETENTION,
    ARCHIVE_BACKLOG,
    ARCHIVE_RECIPIENT,
    ARCHIVE_IDENTITY,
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
];
