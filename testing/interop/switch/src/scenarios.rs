//! The prepared clusters. Go's etcd runs in each of them when the check begins.

use std::fs;

use support::failure::Outcome;

use crate::cluster::Cluster;
use crate::forms::Form;
use crate::preparations;
use Expected::{Ready, Refused};

pub struct Scenario {
    pub name: &'static str,
    pub release: &'static str,
    pub members: usize,
    pub form: Form,
    /// Further flags of all members.
    pub flags: &'static [&'static str],
    pub prepare: fn(&mut Cluster<'_>) -> Outcome,
    /// Further options of the check.
    pub options: &'static str,
    pub expected: Expected,
}

pub enum Expected {
    /// The report contains this text, and the switch works.
    Ready(&'static str),
    /// A failure in the report contains `finding`. The switch fails, with `symptom` in its error or log.
    Refused { finding: &'static str, symptom: &'static str },
}

impl Scenario {
    pub fn is_symptom(&self, error: &str) -> bool {
        matches!(self.expected, Refused { symptom, .. } if error.contains(symptom))
    }
}

/// The password in the scenarios' settings. No report may contain it.
pub const SECRET: &str = "hunter2";

const CLIENT_TLS: &str = "--cert-file=/cluster/pki/server.crt --key-file=/cluster/pki/server.key \
                          --trusted-ca-file=/cluster/pki/ca.crt --client-cert-auth=true";
const PEER_TLS: &str = "--peer-cert-file=/cluster/pki/peer.crt --peer-key-file=/cluster/pki/peer.key \
                        --peer-trusted-ca-file=/cluster/pki/ca.crt --peer-client-cert-auth=true";
const FIRST_SEGMENT: &str = "m0/member/wal/0000000000000000-0000000000000000.wal";

pub const PLAIN: Scenario = Scenario {
    name: "one member without TLS",
    release: "3.6",
    members: 1,
    form: Form::Kubeadm,
    flags: &[],
    prepare: |_| Ok(()),
    options: "",
    expected: Ready("then restore the old image line"),
};

pub const SCENARIOS: &[Scenario] = &[
    Scenario {
        name: "a member is down",
        members: 3,
        prepare: |cluster| cluster.stop(2),
        expected: Refused { finding: "member m2 is not healthy", symptom: "context deadline exceeded" },
        ..PLAIN
    },
    Scenario {
        name: "a short RSA key",
        flags: &["--cert-file=/cluster/pki/short.crt", "--key-file=/cluster/pki/short.key"],
        expected: Refused { finding: "short.key: RSA key of 1024", symptom: "1024 bits" },
        ..PLAIN
    },
    Scenario {
        name: "only CBC cipher suites",
        flags: &[
            PEER_TLS,
            "--tls-max-version=TLS1.2",
            "--cipher-suites=TLS_ECDHE_ECDSA_WITH_AES_128_CBC_SHA",
        ],
        expected: Refused { finding: "no usable cipher suites", symptom: "no usable cipher suites" },
        ..PLAIN
    },
    Scenario {
        name: "short RSA keys of other members",
        members: 3,
        flags: &[PEER_TLS],
        prepare: preparations::shorten_keys_of_others,
        expected: Refused { finding: "cannot connect to member m1", symptom: "1024 bits" },
        ..PLAIN
    },
    Scenario {
        name: "an authority with a short RSA key",
        members: 3,
        flags: &[
            "--peer-cert-file=/cluster/pki/of-short-ca.crt",
            "--peer-key-file=/cluster/pki/of-short-ca.key",
            "--peer-trusted-ca-file=/cluster/pki/short-ca.crt",
        ],
        expected: Refused { finding: "short-ca.crt holds an authority", symptom: "1024 bits" },
        ..PLAIN
    },
    Scenario {
        name: "a peer certificate from another authority",
        members: 3,
        flags: &[PEER_TLS],
        prepare: |cluster| {
            cluster.add_flags(
                0,
                "--peer-cert-file=/cluster/pki/of-other-ca.crt --peer-key-file=/cluster/pki/of-other-ca.key",
            )
        },
        expected: Refused {
            finding: "cannot connect to member m1",
            symptom: "unknown certificate authority",
        },
        ..PLAIN
    },
    Scenario {
        name: "a peer certificate that is only valid for clients",
        members: 3,
        flags: &[PEER_TLS],
        prepare: preparations::replace_peer_certificate,
        expected: Refused {
            finding: "cannot connect to member m0",
            symptom: "rejected connection on peer endpoint",
        },
        ..PLAIN
    },
    Scenario {
        name: "a CA file without a certificate",
        form: Form::Debian,
        flags: &[PEER_TLS, "--peer-trusted-ca-file=/cluster/pki/empty.crt"],
        expected: Refused { finding: "empty.crt: ", symptom: "empty.crt: " },
        ..PLAIN
    },
    Scenario {
        name: "a missing revocation list",
        flags: &[PEER_TLS, "--peer-crl-file=/cluster/pki/absent.crl"],
        expected: Refused { finding: "absent.crl: no such file", symptom: "absent.crl: no such file" },
        ..PLAIN
    },
    Scenario {
        name: "a deleted key",
        form: Form::Rke2,
        flags: &[PEER_TLS],
        prepare: |cluster| Ok(fs::remove_file(cluster.path("pki/peer.key"))?),
        expected: Refused { finding: "peer.key: no such file", symptom: "peer.key: no such file" },
        ..PLAIN
    },
    Scenario {
        name: "JWT with ES512",
        flags: &["--auth-token=jwt,sign-method=ES512,priv-key=/cluster/pki/p521.key"],
        expected: Refused { finding: "not one of HS256", symptom: "not one of HS256" },
        ..PLAIN
    },
    Scenario {
        name: "JWT with a short RSA key",
        flags: &["--auth-token=jwt,sign-method=RS256,priv-key=/cluster/pki/short.key"],
        expected: Refused { finding: "an RSA key of 2048", symptom: "an RSA key of 2048" },
        ..PLAIN
    },
    Scenario {
        name: "JWT with a key on another curve",
        flags: &["--auth-token=jwt,sign-method=ES384,priv-key=/cluster/pki/peer.key"],
        expected: Refused { finding: "needs a P-384 key", symptom: "needs a P-384 key" },
        ..PLAIN
    },
    Scenario {
        name: "a flag that only 3.5 has",
        release: "3.5",
        form: Form::DropIn,
        flags: &["--proxy=off"],
        expected: Refused { finding: "unknown flag --proxy", symptom: "not defined: -proxy" },
        ..PLAIN
    },
    Scenario {
        name: "the v2 API",
        release: "3.5",
        form: Form::Debian,
        flags: &["--enable-v2=true"],
        expected: Refused { finding: "serves the v2 API", symptom: "a client of the v2 API fails" },
        ..PLAIN
    },
    Scenario {
        name: "keys of the v2 API in a snapshot",
        release: "3.5",
        form: Form::Debian,
        flags: &["--enable-v2=true", "--snapshot-count=2"],
        prepare: preparations::leave_v2_keys,
        expected: Refused { finding: "keys of the v2 API (2)", symptom: "keys of the v2 API are lost" },
        ..PLAIN
    },
    Scenario {
        name: "a negative retention",
        form: Form::Windows,
        flags: &["--auto-compaction-mode=revision", "--auto-compaction-retention=-1h"],
        expected: Refused { finding: "must not be negative", symptom: "must not be negative" },
        ..PLAIN
    },
    Scenario {
        name: "YAML that only Go reads",
        form: Form::ConfigFile,
        flags: &[CLIENT_TLS, PEER_TLS, "--initial-cluster-token='a'#b"],
        expected: Refused { finding: "error converting YAML", symptom: "error converting YAML" },
        ..PLAIN
    },
    Scenario {
        name: "a forgotten --force-new-cluster",
        members: 3,
        prepare: |cluster| cluster.add_flags(0, "--force-new-cluster=true"),
        expected: Refused { finding: "removes all other members", symptom: "members were lost" },
        ..PLAIN
    },
    Scenario {
        name: "too many learners",
        prepare: preparations::exceed_learner_limit,
        expected: Refused { finding: "too many learner", symptom: "too many learner" },
        ..PLAIN
    },
    Scenario {
        name: "a full quota",
        form: Form::Talos,
        flags: &["--quota-backend-bytes=200000"],
        prepare: preparations::fill_quota,
        expected: Refused { finding: "NOSPACE", symptom: "database space exceeded" },
        ..PLAIN
    },
    Scenario {
        name: "differing data",
        members: 3,
        prepare: preparations::damage_database,
        options: "--compare-data",
        expected: Refused { finding: "data differ", symptom: "m0 has the wrong value" },
        ..PLAIN
    },
    Scenario {
        name: "a damaged log",
        prepare: |cluster| preparations::damage(cluster, FIRST_SEGMENT),
        expected: Refused { finding: "crc mismatch", symptom: "crc mismatch" },
        ..PLAIN
    },
    Scenario {
        name: "a missing log",
        prepare: |cluster| cluster.add_flags(0, "--wal-dir=/cluster/not-mounted"),
        expected: Refused { finding: "cannot restart from its write-ahead log", symptom: "bootstrap failed" },
        ..PLAIN
    },
    Scenario {
        name: "a directory of the v2 proxy",
        prepare: |cluster| Ok(fs::create_dir(cluster.path("m0/proxy"))?),
        expected: Refused { finding: "directory proxy", symptom: "both member and proxy" },
        ..PLAIN
    },
    Scenario {
        name: "a backup that is cut off",
        prepare: preparations::save_cut_backup,
        options: "--backup=before.db",
        expected: Refused { finding: "has no checksum", symptom: "snapshot missing hash" },
        ..PLAIN
    },
    Scenario {
        name: "a damaged backup",
        prepare: |cluster| {
            preparations::save_backup(cluster)?;
            preparations::damage(cluster, preparations::BACKUP)
        },
        options: "--backup=before.db",
        expected: Refused { finding: "checksum does not match", symptom: "expected sha256" },
        ..PLAIN
    },
    Scenario {
        name: "another cluster's backup",
        prepare: preparations::save_foreign_backup,
        options: "--backup=before.db",
        expected: Refused { finding: "none of this cluster's members", symptom: "m0 has the wrong value" },
        ..PLAIN
    },
    Scenario {
        name: "a pod that starts etcd through go-runner",
        form: Form::Wrapped("/go-runner etcd"),
        expected: Refused { finding: "runs /go-runner, which", symptom: "not found in the image" },
        ..PLAIN
    },
    Scenario {
        name: "a pod that names the program's path",
        release: "3.7",
        form: Form::Wrapped("/usr/local/bin/etcd"),
        expected: Ready("\"etcd runs on m0"),
        ..PLAIN
    },
    Scenario {
        name: "a hardened unit that starts etcd through bash",
        form: Form::Rpm,
        flags: &[CLIENT_TLS, PEER_TLS],
        expected: Ready("log of member m0 is intact"),
        ..PLAIN
    },
    Scenario {
        name: "kubeadm with 3.6",
        members: 3,
        flags: &[CLIENT_TLS, PEER_TLS, "--feature-gates=InitialCorruptCheck=true"],
        prepare: preparations::save_backup,
        options: "--compare-data --backup=before.db",
        expected: Ready("3 members hold the same data"),
        ..PLAIN
    },
    Scenario {
        name: "kubeadm with 3.5, compacted",
        release: "3.5",
        members: 3,
        flags: &[CLIENT_TLS, PEER_TLS, "--experimental-initial-corrupt-check=true"],
        prepare: preparations::compact_at_the_current_revision,
        options: "--compare-data",
        expected: Ready("leads over 3.6"),
        ..PLAIN
    },
    Scenario {
        name: "Talos",
        members: 3,
        form: Form::Talos,
        flags: &[CLIENT_TLS, PEER_TLS],
        options: "--cacert=pki/ca.crt --cert=pki/root.crt --key=pki/root.key",
        expected: Ready("data directory not checked"),
        ..PLAIN
    },
    Scenario {
        name: "a cluster that has begun to switch",
        members: 3,
        prepare: |cluster| {
            cluster.stop(2)?;
            cluster.run(2, &cluster.builds.ours)?;
            cluster.retry(2, &["endpoint", "health"]).map(drop)
        },
        options: "--compare-data",
        expected: Ready("Kelson already runs on m2; etcd runs on m0, m1"),
        ..PLAIN
    },
    Scenario {
        name: "auto TLS, with a certificate left to generate",
        flags: &["--auto-tls=true", "--peer-auto-tls=true"],
        prepare: |cluster| Ok(fs::remove_dir_all(cluster.path("m0/fixtures/peer"))?),
        expected: Ready("accepted (cert.pem)"),
        ..PLAIN
    },
    Scenario {
        name: "RKE2",
        form: Form::Rke2,
        flags: &[CLIENT_TLS, PEER_TLS],
        expected: Ready("every key in config is known"),
        ..PLAIN
    },
    Scenario {
        name: "a manifest saved on Windows",
        form: Form::Windows,
        flags: &[CLIENT_TLS, PEER_TLS],
        expected: Ready("accepted (ca.crt, peer.crt, server.crt)"),
        ..PLAIN
    },
    Scenario {
        name: "Debian's unit with an unknown variable",
        release: "3.5",
        form: Form::Debian,
        flags: &["--root-password=hunter2"],
        expected: Ready("ETCD_ROOT_PASSWORD"),
        ..PLAIN
    },
    Scenario {
        name: "a drop-in, a separate log and snapshots",
        form: Form::DropIn,
        flags: &["--wal-dir=/cluster/member", "--snapshot-count=1"],
        expected: Ready("log of member m0 is intact"),
        ..PLAIN
    },
    Scenario {
        name: "a config file of 3.7",
        release: "3.7",
        form: Form::ConfigFile,
        flags: &[CLIENT_TLS, PEER_TLS],
        expected: Ready("back to etcd 3.7"),
        ..PLAIN
    },
    Scenario {
        name: "auth with JWT",
        flags: &[CLIENT_TLS, "--auth-token=jwt,sign-method=RS256,priv-key=/cluster/pki/server.key"],
        prepare: preparations::enable_auth,
        options: "--cert=pki/root.crt --key=pki/root.key",
        expected: Ready("1 of 1 members healthy"),
        ..PLAIN
    },
    Scenario {
        name: "a CBC suite next to TLS 1.3",
        flags: &[PEER_TLS, "--cipher-suites=TLS_ECDHE_ECDSA_WITH_AES_128_CBC_SHA"],
        expected: Ready("Kelson lacks"),
        ..PLAIN
    },
    PLAIN,
];
