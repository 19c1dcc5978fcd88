//! Outages of TLS: certificates and authorities that end, and renewals that go wrong.

use std::fs;
use std::time::{Duration, UNIX_EPOCH};

use support::certificates::{Authority, CertificateParams, KeyKind, authority_params, params};
use support::failure::Outcome;
use support::member::Url;

use crate::evidence::{Condition, expect_parts};
use crate::member::{Member, initial_cluster, plan, start_all};
use crate::peers::UNREACHABLE;
use crate::{Scenario, Site};

pub const SCENARIOS: &[Scenario] = &[
    ("certificate-soon", |site| ending(site, 3, SOON)),
    ("certificate-expired", |site| ending(site, -1, EXPIRED)),
    ("authority-soon", authority_soon),
    ("half-renewed", half_renewed),
    ("wrong-key", wrong_key),
    ("peer-certificate", peer_certificate),
    ("misspelt-key", misspelt_key),
];

const SOON: Condition = Condition("Certificate", "certificate expires soon");
const EXPIRED: Condition = Condition("Certificate", "certificate has expired");
const YEAR_DAYS: i64 = 365;

fn ending_in(days: i64, mut params: CertificateParams) -> Outcome<CertificateParams> {
    let end_secs = UNIX_EPOCH.elapsed()?.as_secs().saturating_add_signed(days * 86_400);
    params.not_after = (UNIX_EPOCH + Duration::from_secs(end_secs)).into();
    Ok(params)
}

fn authority(site: &Site, days_left: i64) -> Outcome<Authority> {
    let params = ending_in(days_left, authority_params("authority"))?;
    Authority::from_params(&site.dir.join(format!("ca-{days_left}")), params, KeyKind::Ecdsa)
}

/// Writes `cert.crt`, `cert.key` and the authority's `ca.crt` into the member's directory.
fn issue(authority: &Authority, member: &Member, days_left: i64) -> Outcome {
    authority
        .issue(&member.dir.join("cert"), &ending_in(days_left, params(&member.name, &["127.0.0.1"])?)?)?;
    authority.copy_to(&member.dir.join("ca"))
}

/// Starts a member with a TLS port beside its plain one. Also returns a command that writes through TLS.
fn serve_tls(site: &Site, authority: &Authority) -> Outcome<(Member, String)> {
    let [mut a] = plan(site)?;
    issue(authority, &a, YEAR_DAYS)?;
    let url = Url { scheme: "https", ..Url::free()? };
    a.flag(format!("--listen-client-urls={},{url}", a.client_url));
    a.flag("--cert-file=cert.crt").flag("--key-file=cert.key").flag("--trusted-ca-file=ca.crt").serve()?;
    let client = fs::read_to_string(a.dir.join("cert.crt"))? + &fs::read_to_string(a.dir.join("cert.key"))?;
    fs::write(a.dir.join("client.pem"), client)?;
    Ok((a, format!("etcdctl put k v --endpoints={url} --cacert=ca.crt --cert=client.pem --key=client.pem")))
}

fn ending(site: &Site, days_left: i64, condition: Condition) -> Outcome {
    let authority = authority(site, YEAR_DAYS)?;
    let (mut a, put) = serve_tls(site, &authority)?;
    issue(&authority, &a, days_left)?;
    a.suffers(condition, &["cert.crt", "not-after", "replace the file", "needs no restart"])?;
    issue(&authority, &a, YEAR_DAYS)?;
    a.recovers(condition)?;
    a.run(&put).map(drop)
}

fn authority_soon(site: &Site) -> Outcome {
    let (old, new) = (authority(site, 3)?, authority(site, YEAR_DAYS)?);
    let (mut a, put) = serve_tls(site, &old)?;
    a.suffers(SOON, &["ca.crt", "add a new authority"])?;
    let both = fs::read_to_string(&new.file)? + &fs::read_to_string(&old.file)?;
    fs::write(a.dir.join("ca.crt"), both)?;
    a.serve()?;
    new.issue(&a.dir.join("cert"), &params(&a.name, &["127.0.0.1"])?)?;
    a.run(&put)?;
    a.wait_for_metric("Certificate", 0)
}

fn half_renewed(site: &Site) -> Outcome {
    let unreadable = Condition("Certificate", "certificate cannot be reloaded");
    let authority = authority(site, YEAR_DAYS)?;
    let (mut a, put) = serve_tls(site, &authority)?;
    fs::write(a.dir.join("cert.crt"), "")?;
    a.suffers(unreadable, &["cert.crt", "the old certificate stays in use"])?;
    a.run(&put)?;
    issue(&authority, &a, YEAR_DAYS)?;
    a.recovers(unreadable)
}

fn wrong_key(site: &Site) -> Outcome {
    let authority = authority(site, YEAR_DAYS)?;
    let (mut a, _) = serve_tls(site, &authority)?;
    fs::write(a.dir.join("cert.key"), KeyKind::Ecdsa.generate()?.serialize_pem())?;
    a.start()?;
    a.exits(&["private key does not match", "install the matching pair"])?;
    issue(&authority, &a, YEAR_DAYS)?;
    a.serve()
}

/// Open connections outlive a certificate, so the outage begins with a restart.
fn peer_certificate(site: &Site) -> Outcome {
    let authority = authority(site, YEAR_DAYS)?;
    let mut members = plan::<3>(site)?;
    members.iter_mut().for_each(|member| member.peer_url.scheme = "https");
    let all = initial_cluster(&members);
    for member in &mut members {
        member.flag(&all);
        issue(&authority, member, YEAR_DAYS)?;
        member.flag("--peer-cert-file=cert.crt").flag("--peer-key-file=cert.key");
        member.flag("--peer-trusted-ca-file=ca.crt").flag("--peer-client-cert-auth");
    }
    start_all(&mut members)?;
    let [a, _, c] = &mut members;
    issue(&authority, c, -1)?;
    c.start()?;
    a.suffers(UNREACHABLE, &["expired", "rejects c: renew --peer-cert-file there"])?;
    c.repeats(EXPIRED, &["cert.crt", "needs no restart"])?;
    issue(&authority, c, YEAR_DAYS)?;
    c.recovers(EXPIRED)?;
    a.recovers(UNREACHABLE)
}

fn misspelt_key(site: &Site) -> Outcome {
    let [mut a] = plan(site)?;
    issue(&authority(site, YEAR_DAYS)?, &a, YEAR_DAYS)?;
    let (clients, peer) = (format!("{},https://{}", a.client_url, Url::free()?.address), a.peer_url);
    let config = format!(
        "name: a\ndata-dir: data\nlisten-client-urls: {clients}\nadvertise-client-urls: {clients}\n\
         listen-peer-urls: {peer}\ninitial-advertise-peer-urls: {peer}\ninitial-cluster: a={peer}\n\
         client-transport-security:\n  cert-file: cert.crt\n  keyfile: cert.key\n"
    );
    fs::write(a.dir.join("etcd.yaml"), &config)?;
    a.flag("--config-file=etcd.yaml").start()?;
    a.exits(&["client-transport-security.keyfile"])?;
    expect_parts(&a.exits(&["fatal"])?, &["calls them cert-file and key-file"])?;
    fs::write(a.dir.join("etcd.yaml"), config.replace("keyfile", "key-file"))?;
    a.serve()
}
