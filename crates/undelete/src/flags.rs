//! The flags of `archive get` and `archive history`, which `etcdctl` and `etcdutl` share.

use cobra::Flag;

pub const AT: Flag =
    Flag::text("at", "", "Print the state at this time: 04:10, '2026-12-23 04:10:00', '10m ago'");
pub const BEFORE_DELETION: Flag = Flag::bool(
    "before-deletion",
    "Print the state just before the latest deletion of the key or namespace began",
);
pub const DIFF: Flag = Flag::bool("diff", "Print each change as a unified diff");
pub const ETCD_PREFIX: Flag = Flag::text("etcd-prefix", "/registry", "The --etcd-prefix of kube-apiserver");
pub const LIMIT: Flag = Flag::uint("limit", 20, "Print only this many of the newest changes; 0 prints all");
pub const NAMESPACE: Flag =
    Flag::text("namespace", "", "Print this Kubernetes namespace with its objects, instead of one key")
        .short('n');
pub const RAW: Flag = Flag::bool("raw", "Print the key's value as it is stored, even if it is encrypted");
pub const REVISION: Flag = Flag::int("revision", "Print the state at this revision");
pub const SHOW_SECRETS: Flag =
    Flag::bool("show-secrets", "With --diff, print the values of Kubernetes' Secrets instead of their sizes");
pub const SKIP_UNREADABLE: Flag = Flag::bool(
    "skip-unreadable",
    "Print a namespace without its encrypted or unreadable objects, instead of failing",
);
