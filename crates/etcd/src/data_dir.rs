//! Inspects the data directory before the member starts.

use std::io;
use std::os::unix::fs::PermissionsExt;
use std::path::Path;

use disk::RealDisk;
use golang::quote::quote;
use golang::system_error;
use settings::Settings;
use wal::Presence;

use crate::advice::{self, Advice};
use crate::log;
use crate::logging::{self, Level};
use crate::member_config::MemberData;

const PRIVATE_MODE: u32 = 0o700;

/// Applies the default directory name and logs whether the directory holds a member. Like etcd, exits if the
/// directory is unreadable or holds v2 proxy data.
pub fn inspect(settings: &mut Settings) {
    if settings.data_dir.is_empty() {
        settings.data_dir = settings.data_dir_or_default();
        log!(Level::Warn, "'data-dir' was empty; using default", "data-dir" => settings.data_dir);
    }
    let dir = &settings.data_dir;
    match holds_member(Path::new(dir)) {
        Ok(true) => log!(
            Level::Info,
            "server has already been initialized",
            "data-dir" => dir,
            "dir-type" => "member"
        ),
        Ok(false) => log!(
            Level::Info,
            "Initialize and start etcd server",
            "data-dir" => dir,
            "dir-type" => "empty"
        ),
        Err(error) => {
            let error = format!("open {dir}: {}", system_error::reason(&error));
            let otherwise = "set --data-dir to a directory, and check that its disk is mounted (findmnt)";
            let advice = advice::for_text("failed to list data directory", &error, otherwise);
            logging::fatal(advice, &[("dir", dir.as_str().into()), ("error", error.into())])
        }
    }
}

fn holds_member(dir: &Path) -> io::Result<bool> {
    let entries = match std::fs::read_dir(dir) {
        Err(error) if error.kind() == io::ErrorKind::NotFound => return Ok(false),
        other => other?,
    };
    let mut names = Vec::new();
    for entry in entries {
        names.push(entry?.file_name().to_string_lossy().into_owned());
    }
    names.sort();
    let has = |wanted: &str| names.iter().any(|name| name == wanted);
    for name in names
        .iter()
        .filter(|name| !matches!(name.as_str(), "member" | "proxy" | settings::DEFAULT_SNAPSHOT_DIR))
    {
        let data_dir = dir.display().to_string();
        log!(
            Level::Warn,
            "found invalid file under data directory",
            "filename" => name,
            "data-dir" => data_dir
        );
    }
    match (has("member"), has("proxy")) {
        (true, true) => {
            let help = format!(
                "move {} away: it belongs to a proxy of etcd 3.5 or older",
                dir.join("proxy").display()
            );
            logging::fatal(Advice::new("invalid datadir; both member and proxy directories exist", help), &[])
        }
        // Compat: etcd panics on a data directory of the v2 proxy.
        (false, true) => panic!("v2 http proxy has already been deprecated in 3.6"),
        (member, false) => Ok(member),
    }
}

/// Warns, as etcd does, if the data directory or its `member` directory is not mode 0700. Other users might
/// read secrets in them.
pub fn warn_of_permissions(settings: &Settings) {
    let data_dir = Path::new(&settings.data_dir);
    for dir in [data_dir.to_path_buf(), data_dir.join("member")] {
        let Ok(metadata) = std::fs::metadata(&dir) else { continue };
        let mode = metadata.permissions().mode() & 0o777;
        if mode != PRIVATE_MODE {
            let error = format!(
                "directory {} exist, but the permission is {mode:o}. The recommended permission is {PRIVATE_MODE:o} to prevent possible unprivileged access to the data",
                quote(dir.to_string_lossy().as_bytes())
            );
            log!(Level::Warn, "check file permission", "error" => error);
        }
    }
}

/// Returns whether a WAL or a repair exists to restart from; if so, the bootstrap flags are ignored. A WAL left
/// incomplete by a power cut during the first start counts as absent.
pub fn member_data(settings: &Settings) -> MemberData {
    let wal_dir = settings.wal_dir_or_default();
    if server::is_marked_for_repair(&RealDisk, &wal_dir).unwrap_or(false) {
        return MemberData::Present;
    }
    match wal::probe(&RealDisk, &wal_dir) {
        Ok(Presence::Absent | Presence::Unborn) => MemberData::Absent,
        // An unreadable WAL is reported later, when the member opens it.
        Ok(Presence::Present) | Err(_) => MemberData::Present,
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_member_is_known_by_its_directory_and_its_log() {
        let dir = tempfile::tempdir().expect("a temporary directory");
        let data_dir = dir.path().to_string_lossy().into_owned();
        let settings = Settings { data_dir, ..Settings::default() };
        assert!(!holds_member(dir.path()).expect("readable"));
        assert!(!holds_member(&dir.path().join("missing")).expect("absent is empty"));
        assert_eq!(member_data(&settings), MemberData::Absent);
        let wal = dir.path().join("member").join("wal");
        std::fs::create_dir_all(&wal).expect("created");
        assert!(holds_member(dir.path()).expect("readable"));
        assert_eq!(member_data(&settings), MemberData::Absent);
        std::fs::write(wal.join("0000000000000000-0000000000000000.wal"), b"").expect("written");
        assert_eq!(member_data(&settings), MemberData::Absent, "an empty first segment");
        std::fs::write(wal.join("0000000000000001-0000000000000007.wal"), b"").expect("written");
        assert_eq!(member_data(&settings), MemberData::Present);
    }
}
