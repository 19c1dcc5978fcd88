//! An operator's mistakes with our tools, against both servers. The last line must name the cause and the remedy.

use std::io;

use support::certificates::{Authority, KeyKind, params, rcgen};
use support::failure::Outcome;
use support::member::{Member, Programs, Url};

use super::{Home, count};
use crate::Options;
use crate::transcript::Tally;

/// `at` and `secure` are for calls that time out. `first_line` ends a command that would wait for ever.
const PRELUDE: &str = r#"set -e
ctl() { etcdctl --endpoints $PLAIN --command-timeout 12s "$@"; }
at() { etcdctl --command-timeout $TIMEOUT --dial-timeout $TIMEOUT --endpoints "$@"; }
secure() { at https://$1 --cacert ca.crt --cert $2.crt --key $2.key get a; }
restore() { etcdutl snapshot restore "$@" --data-dir $(mktemp -d -p .); }
first_line() { exec 3< <(exec "$@" 2>&1); grep -m1 -v '^{' <&3; kill $!; }
"#;

/// A script, its exit code, and texts of its last line, separated by ` … `.
type Script = (&'static str, i32, &'static str);

/// These change nothing, so they can be repeated.
#[rustfmt::skip]
const CONNECTIONS: &[Script] = &[
    ("at $DEAD get a", 1, "Error: context deadline exceeded; hint: $DEAD: connection refused … start etcd"),
    ("at $DEAD --user a:b get a", 2, "$DEAD: connection refused"),
    ("at http://$TLS get a", 1, "$TLS … expects TLS … https://"),
    ("at https://$PLAIN --cacert ca.crt get a", 1, "$PLAIN … no TLS … use http://"),
    ("at $PEER get a", 1, "$PEER … peer port"),
    ("secure $SECURE_PEER good", 1, "$SECURE_PEER … peer port"),
    ("at https://$TLS --cacert ca.crt get a", 1, "$TLS … certificate required … --cert and --key"),
    ("secure $TLS expired", 1, "$TLS … expired certificate … renew"),
    ("secure $TLS foreign", 1, "$TLS … signed by the member's --trusted-ca-file"),
    ("secure localhost:${TLS#*:} good", 1, "localhost … a name in the member's certificate"),
    ("at https://$TLS --cacert foreign.crt get a", 1, "unknown authority … set --cacert"),
    ("at $DEAD,$TLS put a 1", 1, "$DEAD: connection refused … $TLS … expects TLS"),
    ("at $DEAD,$TLS endpoint health", 1, "Error: unhealthy cluster … $DEAD: connection refused … expects TLS"),
    ("at $DEAD,$TLS endpoint status", 1, "(context deadline exceeded); hint: $TLS … expects TLS"),
    ("at $DEAD endpoint hashkv", 1, "$DEAD: connection refused"),
    ("at $DEAD defrag", 1, "Failed to defragment … $DEAD: connection refused"),
    ("at $DEAD snapshot save x.db", 5, "$DEAD: connection refused"),
];

#[rustfmt::skip]
const COMMANDS: &[Script] = &[
    ("first_line etcdctl --endpoints $DEAD watch a", 0, "still waiting for $DEAD: connection refused"),
    ("first_line etcdctl --endpoints $DEAD snapshot save x.db", 0, "still waiting for $DEAD"),
    ("echo [$(ETCDCTL_API=3 ctl put a 1 2>&1)]", 0, "[OK]"),
    ("ETCDCTL_API=2 ctl get none", 0, "unrecognized environment variable … only the v3 API"),
    ("ctl snapshot status s.db", 1, "etcdutl snapshot status"),
    ("ctl snapshot restore s.db", 1, "etcdutl snapshot restore"),
    ("ctl snapshot restore s.db --data-dir d", 1, "etcdutl snapshot restore"),
    ("etcdutl snapshot save s.db", 1, "etcdctl snapshot save"),
    ("ctl defrag --data-dir=d", 1, "etcdutl defrag --data-dir"),
    ("ctl cluster-health", 1, "etcdctl endpoint health"),
    ("ctl downgrade enable 3.4", 1, "invalid downgrade target version … /version"),
    ("ctl user get absent", 1, "user name not found … etcdctl user list … --cert"),
    ("ctl member remove plain", 128, "expecting ID in Hex … etcdctl member list"),
    ("ctl member remove a", 1, "member not found … etcdctl member list"),
    ("ctl member add b --learner --peer-urls http://$PEER", 1, "already exists … etcdctl member remove"),
];

#[rustfmt::skip]
const SNAPSHOTS: &[Script] = &[
    ("ctl snapshot save s.db; restore s.db", 0, "restored snapshot"),
    ("restore s.db --mark-compacted", 128, "--bump-revision 1000000000 --mark-compacted"),
    ("etcdutl snapshot restore s.db --data-dir plain.etcd", 1, "not empty or could not be read … a member's data"),
    ("mkdir -p m/lost+found; etcdutl snapshot restore s.db --data-dir m", 1, "contains \"lost+found\""),
    ("etcdutl snapshot restore s.db --data-dir s.db", 1, "cannot be read (not a directory)"),
    ("head -c 12320 s.db > x; restore x", 1, "expected sha256 … cut off after 12320 bytes"),
    ("head -c 12000 s.db > x; restore x", 1, "missing hash … cut off after 12000 bytes"),
    ("restore x --skip-hash-check", 1, "cut off after 12000 bytes"),
    ("etcdutl snapshot status x", 1, "cut off after 12000 bytes … etcdctl snapshot save"),
    ("head -c -5 s.db > x; etcdutl snapshot status x", 0, "27 bytes in place of a checksum"),
    ("head -c -32 s.db > x; restore x", 1, "needs --skip-hash-check"),
    ("printf %32s >> x; restore x", 1, "expected sha256 … was changed"),
    ("gzip < s.db > x; restore x", 1, "gzip -dc x"),
    ("true > x; restore x", 1, "x is empty"),
    ("seq 9999 > x; etcdutl snapshot status x", 1, "does not begin like an etcd snapshot"),
    ("ctl put /registry/pods/a/b c; ctl snapshot save s.db; restore s.db", 0, "--bump-revision … apiservers … controllers"),
    ("restore s.db --bump-revision 9 --mark-compacted", 0, "restored snapshot"),
    ("restore s.db -w json", 0, "restored snapshot"),
];

/// These exhaust the quota, and then take the quorum away.
#[rustfmt::skip]
const OUTAGES: &[Script] = &[
    ("seq 200000 | ctl put large; ctl put large again", 1, "database space exceeded … etcdctl defrag … etcdctl alarm disarm"),
    ("ctl endpoint health", 1, "unhealthy cluster … etcdctl endpoint status"),
    ("ctl snapshot save s.db; restore s.db --bump-revision 9 --mark-compacted", 0, "carries an alarm … alarm disarm"),
    ("ctl compaction --physical $(ctl del large -w fields | sed -n 's/.Revision. : //p')", 0, "compacted revision"),
    ("ctl alarm disarm; ctl member add b --peer-urls http://$DEAD", 0, "2 of 2 … $DEAD … --force-new-cluster"),
    ("ctl snapshot save s.db; restore s.db --bump-revision 9 --mark-compacted", 0, "from 2 members … --initial-cluster"),
];

const WITHOUT_QUORUM: &[Script] = &[
    ("at $PLAIN put a 1", 1, "$PLAIN: connected, but … etcdctl endpoint status"),
    ("at $PLAIN member add c --peer-urls http://$TLS", 1, "not enough started members … etcdctl member list"),
];

pub fn check(options: &Options) -> Outcome<Tally> {
    let mut total = Tally::default();
    for programs in [&options.theirs, &options.ours] {
        let mut home = Home::new(options)?;
        let _members = start_members(programs, &mut home)?;
        for script in [CONNECTIONS, COMMANDS, SNAPSHOTS, OUTAGES, WITHOUT_QUORUM].concat() {
            let mut failure = run(&home, script, "200ms")?;
            // On a busy machine, the short timeout can pass before the first connection attempt ends.
            if failure.is_some() && (CONNECTIONS.contains(&script) || WITHOUT_QUORUM.contains(&script)) {
                failure = run(&home, script, "5s")?;
            }
            total += count(
                failure.is_none(),
                format!("{}: {}", programs.etcd.display(), failure.unwrap_or_default()),
            );
        }
    }
    Ok(total)
}

/// Returns a report if the script does not end as expected.
fn run(home: &Home, (script, expected, texts): Script, timeout: &str) -> io::Result<Option<String>> {
    let (code, screen) = home.run("bash", &["-c", &format!("TIMEOUT={timeout}\n{PRELUDE}{script}")], "")?;
    let texts = home
        .variables
        .iter()
        .fold(texts.to_owned(), |texts, (name, value)| texts.replace(&format!("${name}"), value));
    let last = screen.lines().last().unwrap_or_default();
    let has_passed = code == expected && texts.split(" … ").all(|text| last.contains(text));
    Ok((!has_passed)
        .then(|| format!("{script}\nexpected code {expected} and {texts:?}, got {code}:\n{screen}")))
}

/// Starts two clusters of one member: one with a small quota, and one that requires client certificates.
fn start_members(programs: &Programs, home: &mut Home) -> Outcome<[Member; 2]> {
    let folder = home.folder.path();
    let (authority, mut params) = (Authority::new(&folder.join("ca"))?, params("member", &["127.0.0.1"])?);
    let good = authority.issue(&folder.join("good"), &params)?;
    // A self-signed certificate.
    Authority::from_params(&folder.join("foreign"), params.clone(), KeyKind::Ecdsa)?;
    params.not_after = rcgen::date_time_ymd(2001, 1, 1);
    authority.issue(&folder.join("expired"), &params)?;

    let mut plain = Member::new("plain", programs, folder)?;
    plain.data_dir = folder.join("plain.etcd");
    plain.flag("--quota-backend-bytes=1000000").start()?;
    let mut secure = Member::new("secure", programs, folder)?;
    (secure.client_url.scheme, secure.peer_url.scheme) = ("https", "https");
    secure.flags = [good.etcd_flags(""), good.etcd_flags("peer-")].concat();
    // `--trusted-ca-file` alone demands certificates.
    secure.flags.retain(|flag| !flag.ends_with("cert-auth"));
    secure.start()?;
    plain.wait_until_ready()?;
    secure.wait_until_ready()?;
    let named = [
        ("PLAIN", plain.client_url),
        ("PEER", plain.peer_url),
        ("TLS", secure.client_url),
        ("SECURE_PEER", secure.peer_url),
        ("DEAD", Url::free()?),
    ];
    home.variables.extend(named.map(|(name, url)| (name, url.address.to_string())));
    Ok([plain, secure])
}
