//! The title of each error that ends the process, and the next step for the operator. The step is logged as the
//! field `help`, so the error itself keeps etcd's text.

use server::{BootError, Config, Failure, FailureKind, Machine, MemberId, Repair};

/// Compat: etcd's title for a start that fails because of its flags, its ports or the other members. Scripts and
/// searches match it.
pub const START_FAILED: &str = "discovery failed";
const LOST_DATA: &str = "this member has lost data";

pub const CHECK_SETTINGS: &str =
    "correct the setting that the error names, and start again; etcd --help describes the flags";
pub const CHECK_LIMITS: &str = "the system refused a resource: check ulimit -a, and TasksMax, LimitNOFILE and \
                                SystemCallFilter in the systemd unit, then start again";
pub const REPORT_BUG: &str = "start the member again. If it stops here again, keep a copy of its data directory, \
                              and report this log as a bug in Kelson";
const CHECK_DISK: &str = "check the path that the error names, and its disk (findmnt, df -h, dmesg), then start \
                          again. Delete no files of the data directory";
const UPGRADE: &str = "the cluster is newer than this program: start the release that the other members run. To go \
                       back a release, first run etcdctl downgrade enable";

/// Parts of error texts, in lower case, each with its advice. The first match counts. The texts are stable: they
/// come from the system or from etcd.
const BY_TEXT: &[(&[&str], &str)] = &[
    (
        &["no space left on device", "disk quota exceeded"],
        "the disk is full: find it with df -h, free space or enlarge it, and start again. Delete no files of the \
         data directory",
    ),
    (
        &["address already in use"],
        "another process listens there, perhaps another etcd: find it with ss -ltnp, and stop it or choose another port",
    ),
    (
        &["cannot assign requested address"],
        "this machine does not have that address: compare ip address with the --listen-…-urls flags. If the peer \
         address has changed, also run etcdctl member update",
    ),
    (
        &["bind: permission denied"],
        "this user may not listen there: choose a port above 1023, or another socket path",
    ),
    (
        &["permission denied"],
        "this user may not use that path: see ls -ld, and give the files to the member's user with chown -R. A \
         restore that ran as root leaves them to root",
    ),
    (
        &["by another process"],
        "another etcd or etcdutl uses this directory. Check that --data-dir and --wal-dir are this member's own; if \
         they are, find the other process with fuser -v on that file",
    ),
    (
        &["too many open files"],
        "raise the limit of open files: ulimit -n, or LimitNOFILE in the systemd unit",
    ),
    (
        &["cannot allocate memory"],
        "the process may not use enough memory: raise ulimit -v and ulimit -l, or LimitAS and LimitMEMLOCK in the \
         systemd unit",
    ),
    (
        &["cannot fetch cluster info from peer urls"],
        "--initial-cluster-state existing joins a running cluster: start its members, and check their peer URLs in \
         --initial-cluster and the --peer-… TLS flags. Only if no member has ever run, use --initial-cluster-state new",
    ),
    (
        &["couldn't find local name", "but missing from --initial-", "to match --initial-cluster"],
        "--initial-cluster needs an entry NAME=URL, with this member's --name and its --initial-advertise-peer-urls",
    ),
    (
        &["incompatible with current running cluster"],
        "the cluster is newer than this program, or has not had a leader yet: see etcdctl endpoint status --cluster",
    ),
    (
        &["private key does not match public key"],
        "the key file belongs to another certificate: compare openssl x509 -noout -pubkey -in CERT with openssl pkey \
         -pubout -in KEY, and install the matching pair",
    ),
    (
        &["must be provided for client url", "keyfile and certfile"],
        "an https URL needs a certificate and a key: --cert-file and --key-file, or --peer-cert-file and \
         --peer-key-file. A configuration file calls them cert-file and key-file, inside client-transport-security \
         or peer-transport-security; look above for ignored keys",
    ),
    (&["invalid downgrade", "this release reads up to"], UPGRADE),
    (
        &["v2 http proxy"],
        "--data-dir belongs to a proxy of etcd 3.5 or older: choose another directory. etcd gateway and etcd \
         grpc-proxy replace that proxy",
    ),
];

/// The message and the field `help` of a fatal line.
pub struct Advice {
    pub title: &'static str,
    pub help: String,
}

impl Advice {
    pub fn new(title: &'static str, help: impl Into<String>) -> Advice {
        Advice { title, help: help.into() }
    }
}

/// Returns the advice for an error that is known only by its text. `otherwise` is the help for an unknown text.
pub fn for_text(title: &'static str, error: &str, otherwise: &str) -> Advice {
    Advice::new(title, known_help(error, Machine::unknown(), None).unwrap_or_else(|| otherwise.to_owned()))
}

/// Returns the help for a known error text of the member `id` on `machine`.
fn known_help(error: &str, machine: Machine, id: Option<MemberId>) -> Option<String> {
    let error = error.to_lowercase();
    let has_any = |parts: &[&str]| parts.iter().any(|part| error.contains(part));
    if has_any(&["member count is unequal", "no match found for existing member"]) {
        return Some(format!(
            "--initial-cluster must list exactly the members that etcdctl member list shows, this one included. If \
             this member is not listed yet: {}",
            Repair::Join(machine)
        ));
    }
    let replace = &Repair::Replace { id, machine };
    if has_any(&["input/output error", "read-only file system"]) {
        return Some(format!(
            "the disk has failed or is mounted read-only: see dmesg, repair it, and start again. If it is lost, {}",
            replace_or_restore(replace)
        ));
    }
    BY_TEXT.iter().find(|(parts, _)| has_any(parts)).map(|(_, help)| (*help).to_owned())
}

pub fn replace_or_restore(replace: &Repair) -> String {
    format!(
        "replace this member: {replace}. Without a healthy majority of other members, follow the advice in the log of one \
         that still runs. If none does: {}",
        Repair::Restore
    )
}

pub fn replacement(config: &Config, id: Option<MemberId>) -> Repair {
    Repair::Replace { id, machine: config.machine() }
}

pub fn for_boot(error: &BootError, config: &Config) -> Advice {
    let damaged = || {
        format!(
            "run {}, which shows what is lost and asks before it changes anything",
            config.recover_command()
        )
    };
    let (title, otherwise) = match error {
        BootError::AlreadyBootstrapped(id) => return Advice::new(START_FAILED, lost_data(config, Some(*id))),
        BootError::LostData { listed_as, .. } => {
            return Advice::new(LOST_DATA, lost_data(config, *listed_as));
        }
        BootError::Unrepaired { error, member_id, obstacle } => {
            return Advice::new(for_boot(error, config).title, obstacle.help(config, *member_id));
        }
        BootError::NoPeerAnswers(error) => {
            let help = format!(
                "check that --wal-dir is the same as before, and that its disk is mounted (findmnt). If the log is lost, \
                 start the other members, and then this one, which repairs itself. If no majority can run again, stop all \
                 members, and run {} --force-new-cluster on the one with the newest data",
                config.recover_command()
            );
            return Advice::new(for_boot(error, config).title, help);
        }
        BootError::ForcedWithoutData => (
            START_FAILED,
            "remove the flag to let the repair continue. If the majority is lost, rebuild the cluster from another member or \
             from a backup: etcdutl verify shows which member has the newest data"
                .to_owned(),
        ),
        BootError::UnfinishedRecovery => {
("the data directory cannot be used", format!("run {} again", config.recover_command()))
}
        BootError::Config(_) => (START_FAILED, CHECK_SETTINGS.to_owned()),
        BootError::Io { .. } => ("failed to start the member", CHECK_DISK.to_owned()),
        // Compat: these two titles are etcd's.
        BootError::Wal(
            wal::Error::Io { .. } | wal::Error::Locked { .. } | wal::Error::ForeignFile { .. },
        ) => ("failed to open WAL", CHECK_DISK.to_owned()),
        BootError::File { .. } if !error.is_damage() => ("failed to open database", CHECK_DISK.to_owned()),
        BootError::File { .. } => ("failed to open database", damaged()),
        BootError::Wal(_) => ("the write-ahead log is damaged", damaged()),
        BootError::Data(text) if text.contains("there is no write-ahead log in") => (
            "the data directory cannot be used",
            format!(
                "delete nothing yet: check that --wal-dir is the same as before, and that its disk is mounted (findmnt). \
                 If the log is lost, {}",
                damaged()
            ),
        ),
        BootError::Data(_) => ("the data directory cannot be used", damaged()),
        BootError::Corrupt(_) => (
            "the initial corruption check failed",
            format!("if the data is damaged, keep a copy of it, and {}", replace_or_restore(&replacement(config, None))),
        ),
    };
    Advice::new(title, known_help(&error.to_string(), config.machine(), None).unwrap_or(otherwise))
}

/// Returns the advice for a failure of the running member `id`.
pub fn for_failure(failure: &Failure, config: &Config, id: MemberId) -> Advice {
    let replace = replacement(config, Some(id));
    let if_it_recurs =
        |first: &str| format!("{first}. If it stops here again, {}", replace_or_restore(&replace));
    let (title, otherwise) = match failure.kind {
        FailureKind::LostData { listed_as } => {
            return Advice::new(LOST_DATA, lost_data(config, Some(listed_as)));
        }
        FailureKind::BehindAfterReset => (
            "the leader has data that this member lacks",
            format!(
                "this member was once restored or forced. If members from before that still run, stop them, restore \
                 them too or let them join as new members, and start this member again. Otherwise it has lost data, \
                 so {}",
                replace_or_restore(&replace)
            ),
        ),
        FailureKind::AheadOfCluster => (
            "this member has data that the leader lacks",
            format!(
                "the other members were probably restored from an older backup, and a repair would discard newer writes. \
                 Keep a copy of {files}; etcdutl recover can read it. To accept the others' data, move {files} away, and \
                 start again",
                files = config.machine().files
            ),
        ),
        FailureKind::Damage if config.force_new_cluster => (
            "the database file is damaged",
            "remove --force-new-cluster, which would remove all other members, and start again: the start finds the damage, \
             and repairs it or names the next step"
                .to_owned(),
        ),
        FailureKind::Damage => (
            "the database file is damaged",
            "check the disk and the memory (dmesg), and start again: the start finds the damage, and repairs it or names \
             the next step"
                .to_owned(),
        ),
        FailureKind::DirectoryGone => (
            "the data directory is gone",
            format!(
                "if the directory was moved or unmounted, put it back before you start again: a lone member would \
                 start empty. If it is lost, start again: a member with two other voters repairs itself. Otherwise {}",
                replace_or_restore(&replace)
            ),
        ),
        FailureKind::Log => ("failed to write the write-ahead log", CHECK_DISK.to_owned()),
        FailureKind::Database => {
            ("failed to use the database file", if_it_recurs("check the disk with dmesg, and start again"))
        }
        FailureKind::Apply => (
            "failed to apply a committed entry",
            if_it_recurs("check that no other member runs a newer release, and start again"),
        ),
        FailureKind::Snapshot => {
            ("failed to install a snapshot", if_it_recurs("read the leader's log, and start again"))
        }
        FailureKind::ClusterTooNew => ("the cluster is too new for this release", UPGRADE.to_owned()),
    };
    Advice::new(title, known_help(&failure.error, config.machine(), Some(id)).unwrap_or(otherwise))
}

fn lost_data(config: &Config, listed_as: Option<MemberId>) -> String {
    let off = if config.auto_repair { "" } else { " Automatic repair is off (--auto-repair)." };
    format!(
        "this member has run before, but {} lacks the data that its cluster relies on. Check that this is the right \
         directory, and that its disk is mounted.{off} If the data is lost, {}. The file {mark} prevents further starts; \
         these steps clear it. Only if the other members' data is to be given up: stop them all, and delete {mark}",
        config.data_dir.display(),
        replace_or_restore(&replacement(config, listed_as)),
        mark = config.lost_data_mark().display()
    )
}

#[cfg(test)]
mod tests {
    use std::io;

    use rustix::io::Errno;

    use super::*;

    /// `testing/outages` causes the other errors on real members.
    #[test]
    fn errors_that_depend_on_the_machine_have_advice() {
        let system = |action: &str, errno: Errno| format!("{action}: {}", io::Error::from(errno));
        for (error, expected) in [
            (system("open data", Errno::ROFS), "dmesg"),
            (system("open data", Errno::ACCESS), "chown -R"),
            (system("open data", Errno::MFILE), "ulimit -n"),
            (system("map the database file", Errno::NOMEM), "ulimit -v"),
            (system("bind", Errno::ACCESS), "a port above 1023"),
            ("bind: cannot assign requested address".to_owned(), "ip address"),
            ("incompatible with current running cluster".to_owned(), "etcdctl endpoint status"),
        ] {
            assert!(for_text("", &error, "").help.contains(expected), "{error}");
        }
        assert_eq!(for_text("", "another error", "otherwise").help, "otherwise");
    }
}
