//! A start that fails on a key, or that is given a password, must not print it.
//!
//! No member comes up here, so the test runs the binary directly instead of using `support::member`.

use std::process::Command;

/// Valid base64, so that it can be the body of a PEM block.
const SECRET: &str = "c2VjcmV0c2VjcmV0";
/// Lets the start get as far as the JWT keys.
const NO_TLS: &str = "--listen-client-urls=unix://clients";

fn pem() -> String {
    format!("-----BEGIN PRIVATE KEY-----\n{SECRET}\n-----END PRIVATE KEY-----\n")
}

/// Starts a member in a directory that has `file`, and expects it to fail for `reason`.
#[track_caller]
fn assert_hidden(flags: &[&str], variables: &[(&str, &str)], file: &str, reason: &str) {
    let dir = tempfile::tempdir().expect("a directory");
    let certificate = rcgen::generate_simple_self_signed([]).expect("a certificate").cert.pem();
    for (name, content) in [("file", file), ("cert", &certificate)] {
        std::fs::write(dir.path().join(name), content).expect("written");
    }
    let mut etcd = Command::new(env!("CARGO_BIN_EXE_etcd"));
    etcd.current_dir(&dir).env_clear().envs(variables.iter().copied());
    etcd.args(["--listen-peer-urls=unix://peers", "--cert-file=cert"]);
    etcd.args(["--listen-client-urls=unixs://clients", "--advertise-client-urls=unixs://clients"]);
    let output = etcd.args(flags).output().expect("the binary starts");
    let log = String::from_utf8_lossy(&[output.stdout, output.stderr].concat()).into_owned();
    let decimal = format!("{:?}", SECRET.as_bytes());
    assert!(!log.contains(SECRET) && !log.contains(decimal.trim_matches(['[', ']'])), "{log}");
    assert!(log.contains(reason), "{log}");
}

#[test]
fn a_key_without_line_breaks() {
    for separator in [" ", "", "\\n"] {
        let flat = pem().replace('\n', separator);
        for flag in ["--key-file=file", "--cert-file=file", "--peer-trusted-ca-file=file"] {
            assert_hidden(&["--key-file=file", flag], &[], &flat, "lost its line breaks");
        }
        assert_hidden(
            &[NO_TLS, "--auth-token=jwt,sign-method=ES256,priv-key=file"],
            &[],
            &flat,
            "needs a P-256 key",
        );
    }
}

#[test]
fn a_key_in_place_of_its_path() {
    assert_hidden(&["--key-file", &pem()], &[], "", "no such file");
    assert_hidden(&[], &[("ETCD_KEY_FILE", &pem())], "", "no such file");
    let jwt = format!("--auth-token=jwt,sign-method=ES256,priv-key={}", pem());
    assert_hidden(&[NO_TLS, &jwt], &[], "", "invalid auth options");
}

#[test]
fn passwords_in_flags_and_variables() {
    let user = format!("root:{SECRET}");
    assert_hidden(
        &["--discovery-password", SECRET, "--discovery-user", &user],
        &[],
        "",
        "--discovery-password",
    );
    let variables =
        [("ETCD_DISCOVERY_PASSWORD", SECRET), ("ETCD_DISCOVERY_USER", &user), ("ETCD_ROOT_PASSWORD", SECRET)];
    assert_hidden(&[], &variables, "", "ETCD_ROOT_PASSWORD");
}

#[test]
fn secrets_of_backups() {
    let (url, identity) = (format!("http://me:{SECRET}@127.0.0.1:1"), format!("AGE-SECRET-KEY-{SECRET}"));
    assert_hidden(
        &["--s3-secret-key", SECRET, "--s3-session-token", SECRET, "--s3-proxy", &url],
        &[],
        "",
        "***@",
    );
    assert_hidden(&["--s3-endpoint", &url], &[], "", "without credentials");
    let variables = [
        ("ETCD_S3_ACCESS_KEY", SECRET),
        ("ETCD_S3_SECRET_KEY", SECRET),
        ("ETCD_S3_SESSION_TOKEN", SECRET),
        ("ETCD_S3_ENDPOINT", &url),
        ("ETCD_ARCHIVE_IDENTITY", &identity),
        ("ETCD_BACKUP_URL", &url),
    ];
    assert_hidden(&[], &variables, "", "ETCD_BACKUP_URL=http://***@127.0.0.1:1");
}
