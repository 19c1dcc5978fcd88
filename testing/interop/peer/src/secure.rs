//! Clusters of etcd 3.7, etcd 3.6 and ours over TLS.

use std::path::Path;

use support::certificates::rcgen::{
    BasicConstraints, CustomExtension, ExtendedKeyUsagePurpose, IsCa, KeyUsagePurpose, date_time_ymd,
};
use support::certificates::{Authority, CertificateParams, KeyKind, authority_params, params};
use support::cluster;
use support::failure::{During, Outcome, ensure};
use support::member::READY_MESSAGE;

use crate::Builds;
use crate::mixed::Cluster;

/// The rejected member logs `REFUSED`, and the rejecting member logs `REJECTED`. Scripts search for both.
const REFUSED: &str = "remote error: tls: bad certificate";
const REJECTED: &str = "\"msg\":\"rejected connection on peer endpoint\"";
const REASON: &str = "client certificate authentication failed";

/// Modifies a certificate before it is signed.
type Change = fn(&mut CertificateParams);

/// Certificate properties that private CAs use and public CAs do not.
const STRANGE: [(&str, Change); 3] = [
    ("an authority itself", |params| params.is_ca = IsCa::Ca(BasicConstraints::Unconstrained)),
    ("for any purpose", |params| params.extended_key_usages = vec![ExtendedKeyUsagePurpose::Any]),
    ("with critical policies", |params| params.custom_extensions.push(any_policy())),
];

/// Invalid CAs, each with the error that members must log.
const UNFIT: [(&str, Change, &str); 3] = [
    ("may not sign", |params| params.key_usages = vec![KeyUsagePurpose::DigitalSignature], REFUSED),
    ("has expired", |params| params.not_after = date_time_ymd(2020, 1, 1), REFUSED),
    (
        "signs for servers only",
        |params| params.extended_key_usages = vec![ExtendedKeyUsagePurpose::ServerAuth],
        "x509: certificate specifies an incompatible key usage",
    ),
];

pub fn run(builds: &Builds) -> Outcome<String> {
    self_signed(builds).during("with self-signed certificates")?;
    with_authority(builds).during("with certificates of an authority")?;
    for turn in 0..STRANGE.len() {
        strange(builds, turn).during(format!("with strange certificates, turn {turn}"))?;
    }
    for (fault, change, reason) in UNFIT {
        unfit(builds, change, reason).during(format!("the authority {fault}"))?;
    }
    for stranger in 0..3 {
        wrong_name(builds, stranger).during(format!("member {stranger} has a wrong name"))?;
    }
    Ok("clusters formed by all kinds of certificates; a wrong name and three unfit authorities were refused by all, \
        with etcd's error messages"
        .to_owned())
}

fn self_signed(builds: &Builds) -> Outcome {
    let folder = tempfile::tempdir()?;
    // With `--peer-auto-tls`, peer certificates are not verified, regardless of the other flags.
    let flags = ["--peer-auto-tls", "--peer-client-cert-auth", "--peer-cert-allowed-cn=nobody"];
    let flags = || Ok(flags.map(str::to_owned).to_vec());
    let mut cluster = secure(builds, folder.path(), |_| flags())?;
    cluster.start_all()?;
    cluster.write_everywhere()?;
    cluster.wait_for_equal_hashes()
}

fn with_authority(builds: &Builds) -> Outcome {
    let folder = tempfile::tempdir()?;
    let authority = Authority::new(&folder.path().join("ca"))?;
    let mut cluster = secure(builds, folder.path(), |_| only_good_peers(&authority, "good"))?;
    cluster.start_all()?;
    for leader in 0..cluster.members.len() {
        cluster.move_leader(leader)?;
        cluster.write_everywhere()?;
    }
    cluster.wait_for_equal_hashes()
}

/// Forms a cluster with the [`STRANGE`] certificates. `turn` rotates them among the members.
fn strange(builds: &Builds, turn: usize) -> Outcome {
    let folder = tempfile::tempdir()?;
    let authority = Authority::new(&folder.path().join("ca"))?;
    let mut cluster = secure(builds, folder.path(), |n| {
        let (name, change) = STRANGE[(n + turn) % STRANGE.len()];
        peer_flags(&authority, name, change)
    })?;
    cluster.start_all()?;
    cluster.write_everywhere()?;
    cluster.wait_for_equal_hashes()
}

fn unfit(builds: &Builds, change: Change, reason: &str) -> Outcome {
    let folder = tempfile::tempdir()?;
    let mut params = authority_params("authority");
    change(&mut params);
    let authority = Authority::from_params(&folder.path().join("ca"), params, KeyKind::Ecdsa)?;
    let mut cluster = secure(builds, folder.path(), |_| peer_flags(&authority, "member", |_| {}))?;
    cluster::launch(&mut cluster.members)?;
    for member in &mut cluster.members {
        member.wait_for_log(REJECTED)?;
        member.wait_for_log(reason)?;
        ensure!(!member.log().contains(READY_MESSAGE), "{} has found a quorum", member.name);
    }
    Ok(())
}

fn wrong_name(builds: &Builds, stranger: usize) -> Outcome {
    let folder = tempfile::tempdir()?;
    let authority = Authority::new(&folder.path().join("ca"))?;
    let name = |n| if n == stranger { "bad" } else { "good" };
    let mut cluster = secure(builds, folder.path(), |n| only_good_peers(&authority, name(n)))?;
    cluster::launch(&mut cluster.members)?;
    for (n, member) in cluster.members.iter_mut().enumerate() {
        if n == stranger {
            member.wait_for_log(REFUSED)?;
        } else {
            member.wait_until_ready()?;
            member.wait_for_log(REJECTED)?;
            member.wait_for_log(REASON)?;
        }
    }
    // The two others are a majority.
    cluster.members[stranger].kill();
    cluster.write_everywhere()?;
    cluster.wait_for_equal_hashes()
}

fn secure(builds: &Builds, folder: &Path, flags: impl Fn(usize) -> Outcome<Vec<String>>) -> Outcome<Cluster> {
    let mut cluster = Cluster::new(builds, folder)?;
    for (n, member) in cluster.members.iter_mut().enumerate() {
        member.peer_url.scheme = "https";
        member.flags.extend(flags(n)?);
    }
    Ok(cluster)
}

/// Issues a certificate for `common_name`. Returns flags that use it and accept only peers named `good`.
fn only_good_peers(authority: &Authority, common_name: &str) -> Outcome<Vec<String>> {
    let mut flags = peer_flags(authority, common_name, |_| {})?;
    flags.push("--peer-cert-allowed-cn=good".to_owned());
    Ok(flags)
}

fn peer_flags(authority: &Authority, common_name: &str, change: Change) -> Outcome<Vec<String>> {
    let mut params = params(common_name, &["127.0.0.1"])?;
    params.key_usages.clear();
    change(&mut params);
    Ok(authority.issue(&authority.file.with_file_name(common_name), &params)?.etcd_flags("peer-"))
}

fn any_policy() -> CustomExtension {
    let policies = [0x30, 0x08, 0x30, 0x06, 0x06, 0x04, 0x55, 0x1d, 0x20, 0x00];
    let mut extension = CustomExtension::from_oid_content(&[2, 5, 29, 32], policies.to_vec());
    extension.set_criticality(true);
    extension
}
