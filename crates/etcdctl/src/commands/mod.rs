//! The command tree. Each command, or family of commands, has its own file.

use cobra::{Command, Errors, Exit, Flag, HelpText, RootFlags, Style};
use golang::number;

mod alarm;
mod archive;
mod auth;
mod check;
mod compaction;
mod completion;
mod defrag;
mod del;
mod downgrade;
mod elect;
mod endpoint;
#[cfg(feature = "fuzzing")]
pub mod fuzzing;
mod get;
mod help;
mod lease;
mod lock;
mod make_mirror;
mod member;
mod move_leader;
mod options;
mod put;
mod role;
mod snapshot;
mod top;
mod txn;
mod ui;
mod user;
mod version;
mod watch;

/// Headings of the command groups in help.
mod group {
    pub const KEY_VALUE: &str = "Key-value commands";
    pub const MAINTENANCE: &str = "Cluster maintenance commands";
    pub const CONCURRENCY: &str = "Concurrency commands";
    pub const AUTHENTICATION: &str = "Authentication commands";
    pub const UTILITY: &str = "Utility commands";

    pub const ALL: &[&str] = &[KEY_VALUE, MAINTENANCE, CONCURRENCY, AUTHENTICATION, UTILITY];
}

/// The root command, `etcdctl`.
pub static ROOT: Command = Command {
    name: "etcdctl",
    usage: "etcdctl",
    short: "A simple command line client for etcd3.",
    persistent_flags: &GLOBAL_FLAGS,
    style: Style {
        help: HelpText::Full {
            footer: "Use \"etcdctl options\" for a list of global command-line options (applies to all commands).\n",
        },
        root_flags: RootFlags::Hidden,
        errors: Errors::Once,
        groups: group::ALL,
    },
    moved: &[
        ("backup", "etcdctl snapshot save FILE"),
        ("cluster-health", "etcdctl endpoint health --cluster"),
        ("ls", "etcdctl get --prefix --keys-only PREFIX"),
        ("rm", "etcdctl del KEY"),
        ("set", "etcdctl put KEY VALUE"),
    ],
    // "Did you mean" suggestions use this order; help sorts by name.
    subcommands: &[
        &get::GET,
        &put::PUT,
        &del::DEL,
        &txn::TXN,
        &compaction::COMPACTION,
        &alarm::ALARM,
        &defrag::DEFRAG,
        &endpoint::ENDPOINT,
        &move_leader::MOVE_LEADER,
        &watch::WATCH,
        &version::VERSION_COMMAND,
        &lease::LEASE,
        &member::MEMBER,
        &snapshot::SNAPSHOT,
        &make_mirror::MAKE_MIRROR,
        &lock::LOCK,
        &elect::ELECT,
        &auth::AUTH,
        &user::USER,
        &role::ROLE,
        &check::CHECK,
        &top::TOP,
        &completion::COMPLETION,
        &downgrade::DOWNGRADE,
        &ui::UI,
        &archive::ARCHIVE,
        &options::OPTIONS,
        &help::HELP,
    ],
    ..Command::EMPTY
};

static GLOBAL_FLAGS: [Flag; 21] = [
    Flag::list("endpoints", &["127.0.0.1:2379"], "gRPC endpoints"),
    Flag::bool("debug", "enable client-side debug logging"),
    Flag::text("write-out", "simple", "set the output format (fields, json, protobuf, simple, table, yaml)")
        .short('w'),
    Flag::bool("hex", "print byte strings as hex encoded strings"),
    Flag::duration("dial-timeout", 2, "dial timeout for client connections"),
    Flag::duration("command-timeout", 5, "timeout for short running command (excluding dial timeout)"),
    Flag::duration("keepalive-time", 2, "keepalive time for client connections"),
    Flag::duration("keepalive-timeout", 6, "keepalive timeout for client connections"),
    Flag::int(
        "max-request-bytes",
        "client-side request send limit in bytes (if 0, it defaults to 2.0 MiB (2 * 1024 * 1024).)",
    ),
    Flag::int(
        "max-recv-bytes",
        "client-side response receive limit in bytes (if 0, it defaults to \"math.MaxInt32\")",
    ),
    Flag::bool("insecure-transport", "disable transport security for client connections").on(),
    Flag::bool("insecure-discovery", "accept insecure SRV records describing cluster endpoints").on(),
    Flag::bool(
        "insecure-skip-tls-verify",
        "skip server certificate verification (CAUTION: this option should be enabled only for testing purposes)",
    ),
    Flag::text("cert", "", "identify secure client using this TLS certificate file"),
    Flag::text("key", "", "identify secure client using this TLS key file"),
    Flag::text("cacert", "", "verify certificates of TLS-enabled secure servers using this CA bundle"),
    Flag::text(
        "auth-jwt-token",
        "",
        "JWT token used for authentication (if this option is used, --user and --password should not be set)",
    ),
    Flag::text("user", "", "username[:password] for authentication (prompt if password is not supplied)"),
    Flag::text(
        "password",
        "",
        "password for authentication (if this option is used, --user option shouldn't include password)",
    ),
    Flag::text("discovery-srv", "", "domain name to query for SRV records describing cluster endpoints")
        .short('d'),
    Flag::text("discovery-srv-name", "", "service name to query when using DNS discovery"),
];

/// Parses `--consistency` and returns whether it selects serializable reads.
///
/// Compat: the error quotes `shown`, because etcdctl 3.7.3 always quotes the flag of `get`, even in `member
/// list`.
fn is_serializable(consistency: &str, shown: &str) -> Result<bool, Exit> {
    match consistency {
        "s" => Ok(true),
        "l" => Ok(false),
        _ => {
            let shown = golang::quote::quote(shown.as_bytes());
            Err(Exit::new(cobra::exit::BAD_FEATURE, format!("unknown consistency flag {shown}")))
        }
    }
}

fn lease_id(text: &[u8]) -> Result<i64, Exit> {
    number::parse_int(text, 16)
        .map_err(|reason| Exit::bad_args(format!("bad lease ID arg ({reason}), expecting ID in Hex")))
}

#[cfg(test)]
mod tests;
