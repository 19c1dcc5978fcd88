//! Outages of TLS: certificates and authorities that end, and renewals that go wrong.

use std::fs;
use std::time::{Duration, UNIX_EPOCH};

use rcgen::{BasicConstraints, CertificateParams, DnType, IsCa, Issuer, KeyPair};
use support::failure::Outcome;
use support::ports;

use crate::evidence::{Condition, expect_parts};
use crate::member::{Member, plan, start_all};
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

struct Authority {
    issuer: Issuer<'static, KeyPair>,
    pem: String,
}

fn params(name: &str, days_left: i64) -> Outcome<CertificateParams> {
    let mut params = CertificateParams::new(["127.0.0.1".to_owned()])?;
    params.distinguished_name.push(DnType::CommonName, name);
    let end_secs = UNIX_EPOCH.elapsed()?.as_secs().saturating_add_signed(days_left * 86_400);
    params.not_after = (UNIX_EPOCH + Duration::from_secs(end_secs)).into();
    Ok(params)
}

impl Authority {
    fn new(days_left: i64) -> Outcome<Authority> {
        let (mut params, key) = (params("authority", days_left)?, KeyPair::generate()?);
        params.is_ca = IsCa::Ca(BasicConstraints::Unconstrained);
        Ok(Authority { pem: params.self_signed(&key)?.pem(), issuer: Issuer::new(params, key) })
    }

    /// Writes a certificate, its key and the authority into the member's directory.
    fn issue(&self, member: &Member, days_left: i64) -> Outcome {
        let key = KeyPair::generate()?;
        let certificate = params(member.name, days_left)?.signed_by(&key, &self.issuer)?;
        fs::write(member.dir.join("cert.pem"), certificate.pem())?;
        fs::write(member.dir.join("key.pem"), key.serialize_pem())?;
        Ok(fs::write(member.dir.join("ca.pem"), &self.pem)?)
    }
}

/// Starts a member with a TLS port beside its plain one. Also returns a command that writes through TLS.
fn serve_tls(site: &Site, authority: &Authority) -> Outcome<(Member, String)> {
    let [mut a] = plan(site, "http")?;
    authority.issue(&a, YEAR_DAYS)?;
    let url = format!("https://127.0.0.1:{}", ports::free(1)?[0]);
    a.flag(format!("--listen-client-urls={},{url}", a.client_url()));
    a.flag("--cert-file=cert.pem").flag("--key-file=key.pem").flag("--trusted-ca-file=ca.pem").serve()?;
    let client = fs::read_to_string(a.dir.join("cert.pem"))? + &fs::read_to_string(a.dir.join("key.pem"))?;
    fs::write(a.dir.join("client.pem"), client)?;
    Ok((a, format!("etcdctl put k v --endpoints={url} --cacert=ca.pem --cert=client.pem --key=client.pem")))
}

fn ending(site: &Site, days_left: i64, condition: Condition) -> Outcome {
    let authority = Authority::new(YEAR_DAYS)?;
    let (mut a, put) = serve_tls(site, &authority)?;
    authority.issue(&a, days_left)?;
    a.suffers(condition, &["cert.pem", "not-after", "replace the file", "needs no restart"])?;
    authority.issue(&a, YEAR_DAYS)?;
    a.recovers(condition)?;
    a.run(&put).map(drop)
}

fn authority_soon(site: &Site) -> Outcome {
    let (old, mut new) = (Authority::new(3)?, Authority::new(YEAR_DAYS)?);
    let (mut a, put) = serve_tls(site, &old)?;
    a.suffers(SOON, &["ca.pem", "add a new authority"])?;
    new.pem += &old.pem;
    fs::write(a.dir.join("ca.pem"), &new.pem)?;
    a.serve()?;
    new.issue(&a, YEAR_DAYS)?;
    a.run(&put)?;
    a.wait_for_metric("Certificate", 0)
}

fn half_renewed(site: &Site) -> Outcome {
    let unreadable = Condition("Certificate", "certificate cannot be reloaded");
    let authority = Authority::new(YEAR_DAYS)?;
    let (mut a, put) = serve_tls(site, &authority)?;
    fs::write(a.dir.join("cert.pem"), "")?;
    a.suffers(unreadable, &["cert.pem", "the old certificate stays in use"])?;
    a.run(&put)?;
    authority.issue(&a, YEAR_DAYS)?;
    a.recovers(unreadable)
}

fn wrong_key(site: &Site) -> Outcome {
    let authority = Authority::new(YEAR_DAYS)?;
    let (mut a, _) = serve_tls(site, &authority)?;
    fs::write(a.dir.join("key.pem"), KeyPair::generate()?.serialize_pem())?;
    a.start()?;
    a.exits(&["private key does not match", "install the matching pair"])?;
    authority.issue(&a, YEAR_DAYS)?;
    a.serve()
}

/// Open connections outlive a certificate, so the outage begins with a restart.
fn peer_certificate(site: &Site) -> Outcome {
    let authority = Authority::new(YEAR_DAYS)?;
    let mut members = plan::<3>(site, "https")?;
    for member in &mut members {
        authority.issue(member, YEAR_DAYS)?;
        member.flag("--peer-cert-file=cert.pem").flag("--peer-key-file=key.pem");
        member.flag("--peer-trusted-ca-file=ca.pem").flag("--peer-client-cert-auth");
    }
    start_all(&mut members)?;
    let [a, _, c] = &mut members;
    authority.issue(c, -1)?;
    c.start()?;
    a.suffers(UNREACHABLE, &["expired", "rejects c: renew --peer-cert-file there"])?;
    c.repeats(EXPIRED, &["cert.pem", "needs no restart"])?;
    authority.issue(c, YEAR_DAYS)?;
    c.recovers(EXPIRED)?;
    a.recovers(UNREACHABLE)
}

fn misspelt_key(site: &Site) -> Outcome {
    let [mut a] = plan(site, "http")?;
    Authority::new(YEAR_DAYS)?.issue(&a, YEAR_DAYS)?;
    let (clients, peer) =
        (format!("{},https://127.0.0.1:{}", a.client_url(), ports::free(1)?[0]), &a.peer_url);
    let config = format!(
        "name: a\ndata-dir: data\nlisten-client-urls: {clients}\nadvertise-client-urls: {clients}\n\
         listen-peer-urls: {peer}\ninitial-advertise-peer-urls: {peer}\ninitial-cluster: a={peer}\n\
         client-transport-security:\n  cert-file: cert.pem\n  keyfile: key.pem\n"
    );
    fs::write(a.dir.join("etcd.yaml"), &config)?;
    a.flag("--config-file=etcd.yaml").start()?;
    a.exits(&["client-transport-security.keyfile"])?;
    expect_parts(&a.exits(&["fatal"])?, &["calls them cert-file and key-file"])?;
    fs::write(a.dir.join("etcd.yaml"), config.replace("keyfile", "key-file"))?;
    a.serve()
}
