//! Names in certificates, the listeners that match them against the caller, and TLS 1.2 clients.

use support::log::Capture;
use support::ports;
use support::process::Process;

use super::case::{Case, Member, RETRY, TLS_FLAGS};
use super::{Outcome, config_files, text};

/// A value of `--client-cert-allowed-hostname` and a certificate that matches it.
const ALLOWED: [(&str, &str); 5] = [
    ("a.test.", "dot.crt"),
    ("a.TEST.", "names.crt"),
    ("x.b_c.test.", "names.crt"),
    ("[::1]", "names.crt"),
    ("::ffff:127.0.0.1", "ec.crt"),
];

const SKIP_NAME_CHECK: &str = "listen-metrics-urls: https://127.0.0.1:$EXTRA\nclient-transport-security: \
    {cert-file: ec.crt, key-file: ec.key, trusted-ca-file: ca.crt, skip-client-san-verification: true}\n";

pub fn cases() -> Vec<Case> {
    let mut cases = vec![
        Case::tls("a client listener accepts a certificate for another address")
            .probe(|member| member.https("elsewhere.crt", &[])),
        Case::new("a metrics listener matches the certificate against the caller")
            .flags(&TLS_FLAGS)
            .flags(&["--listen-metrics-urls=https://127.0.0.1:$EXTRA"])
            .probe(|member| member.rejects_elsewhere().and_then(|_| member.https("localhost.crt", &[]))),
        config_files::with(SKIP_NAME_CHECK).probe(|member| member.https("elsewhere.crt", &RETRY)),
        Case::new("the proxy's metrics listener matches the certificate against the caller")
            .probe(|member| proxy_metrics(member, "https://127.0.0.1:$EXTRA")),
        Case::new("a path in the proxy's metrics URL")
            .probe(|member| proxy_metrics(member, "HTTPS://127.0.0.1:$EXTRA/metrics")),
        Case::tls("an address as server name").probe(|member| server_name(member, "127.0.0.1")),
    ];
    for (allowed, certificate) in ALLOWED {
        let flag = format!("--client-cert-allowed-hostname={allowed}");
        cases.push(Case::tls(&flag).flags(&[&flag]).probe(|member| member.https(certificate, &[])));
    }
    for (key, kind) in [("ec", "ECDSA"), ("rsa", "RSA")] {
        let case = Case::tls(format!("TLS 1.2 without ALPN, {kind}"))
            .flags(&[&format!("--cert-file={key}.crt"), &format!("--key-file={key}.key")]);
        cases.push(case.probe(move |member| {
            let connect = |cipher| {
                let suite = format!("ECDHE-{kind}-{cipher}");
                member.https("ec.crt", &["--no-alpn", "--tls-max", "1.2", "--ciphers", &suite])
            };
            ["AES128-GCM-SHA256", "AES256-GCM-SHA384", "CHACHA20-POLY1305"].into_iter().map(connect).collect()
        }));
    }
    cases
}

fn server_name(member: &Member<'_>, name: &str) -> Outcome {
    let client = format!("s_client -connect 127.0.0.1:$EXTRA -cert ec.crt -key ec.key -servername {name}");
    member.pki.openssl(&member.expand(&client)).map(|_| "connected".to_owned())
}

fn proxy_metrics(member: &Member<'_>, url: &str) -> Outcome {
    let [port] = ports::free_array().map_err(text)?;
    let mut command =
        member.command(&["grpc-proxy", "start", "--endpoints=127.0.0.1:$CLIENT", "--metrics-addr", url]);
    command.args(TLS_FLAGS);
    command.args(["listen-addr", "advertise-client-url"].map(|flag| format!("--{flag}=127.0.0.1:{port}")));
    let proxy = Process::start("proxy", &mut command, &member.dir.join("proxy-log"), Capture::Stderr)?;
    member.rejects_elsewhere().map_err(|error| proxy.failure(error).into())
}
