//! Snapshots through pipes. etcd's own etcdutl verifies the results.

use support::cluster;
use support::failure::Outcome;

use super::{Home, count};
use crate::Options;
use crate::transcript::Tally;

/// `same DIR` compares a restored directory with the snapshot that was saved to a file.
const PRELUDE: &str = r#"set -eo pipefail
same() { a=$("$THEIR_ETCDUTL" hashkv file/member/snap/db); b=$("$THEIR_ETCDUTL" hashkv $1/member/snap/db); test "$a" = "$b"; }
theirs() { "$THEIR_ETCDUTL" snapshot restore $1.db --data-dir $1; same $1; }
ours() { etcdutl snapshot restore $2 --data-dir $1; same $1; }
"#;

/// Scripts in order, each with its exit code and a text that it must print.
const SCRIPTS: &[(&str, i32, &str)] = &[
    ("seq 200000 | etcdctl put large; etcdctl snapshot save file.db; theirs file", 0, "saved at file.db"),
    ("etcdctl snapshot save - | cat > a.db; theirs a; test ! -e ./-", 0, "Snapshot written to stdout"),
    ("echo secret | etcdctl --user root snapshot save - > b.db; theirs b", 0, "Password: "),
    ("etcdctl snapshot save - | gzip | gunzip | ours c /dev/stdin", 0, "restored snapshot"),
    ("ours d /dev/stdin < file.db", 0, "restored snapshot"),
    ("ours e <(cat file.db)", 0, "restored snapshot"),
    ("etcdctl snapshot save $'\\xe9.db'; theirs $'\\xe9'", 0, "Snapshot saved at"),
    ("etcdctl snapshot save -", 128, "refusing to write a snapshot to a terminal"),
    ("etcdctl snapshot save - > /dev/full", 5, "no space left on device"),
    ("etcdctl snapshot save - | true", 5, "broken pipe"),
    ("mkfifo unread; etcdctl snapshot save - --command-timeout 1s 1<>unread", 5, "deadline exceeded"),
    ("head -c 100000 file.db | ours f /dev/stdin", 1, "snapshot missing hash"),
    ("true | ours f /dev/stdin", 1, "/dev/stdin is empty"),
    ("true | etcdutl snapshot status /dev/stdin", 1, "needs a regular file"),
];

pub fn check(options: &Options) -> Outcome<Tally> {
    let mut home = Home::new(options)?;
    let mut members = cluster::plan::<1>(&options.ours, &home.folder.path().join("members"))?;
    cluster::start(&mut members)?;
    home.variables.push(("ETCDCTL_ENDPOINTS", members[0].client_url.address.to_string()));
    home.variables.push(("THEIR_ETCDUTL", options.theirs.etcdutl.canonicalize()?.display().to_string()));
    let mut total = Tally::default();
    for (script, expected, text) in SCRIPTS {
        let (code, screen) = home.run("bash", &["-c", &format!("{PRELUDE}{script}")], "")?;
        let details = format!("{script}\nexpected code {expected} and {text:?}, got {code}:\n{screen}");
        total += count(code == *expected && screen.contains(text), details);
    }
    Ok(total)
}
