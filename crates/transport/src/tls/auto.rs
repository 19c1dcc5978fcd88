//! `--auto-tls`: generates a self-signed certificate like etcd's, and reuses it on later starts.

use std::fs;
use std::io::Write;
use std::os::unix::fs::{DirBuilderExt, OpenOptionsExt};
use std::path::{Path, PathBuf};
use std::time::{Duration, SystemTime};

use rcgen::string::Ia5String;
use rcgen::{
    BasicConstraints, CertificateParams, DistinguishedName, DnType, ExtendedKeyUsagePurpose, IsCa, KeyPair,
    KeyUsagePurpose, PKCS_ECDSA_P521_SHA512, SanType,
};

use super::{AutoTls, TlsError};

/// Returns the paths of the certificate and key in `auto.dir`. Generates both unless both exist.
///
/// `hosts` are the listen addresses, `host:port` each: the certificate is valid for these hosts.
///
/// # Errors
/// Fails if the validity is 0 or the files cannot be created.
pub(super) fn certificate(auto: &AutoTls, hosts: &[String]) -> Result<(PathBuf, PathBuf), TlsError> {
    if auto.validity_years == 0 {
        return Err(TlsError::NoValidity);
    }
    fs::DirBuilder::new()
        .recursive(true)
        .mode(0o700)
        .create(&auto.dir)
        .map_err(|error| TlsError::file(&auto.dir, error))?;
    let (cert_file, key_file) = auto.files();
    if cert_file.exists() && key_file.exists() {
        return Ok((cert_file, key_file));
    }
    let (cert, key) =
        make(auto.validity_years, hosts).map_err(|error| TlsError::content(&cert_file, error))?;
    tracing::warn!(validity_years = auto.validity_years, "automatically generate certificates");
    write(&cert_file, cert.as_bytes(), 0o644)?;
    tracing::info!(path = %cert_file.display(), "created cert file");
    write(&key_file, key.as_bytes(), 0o600)?;
    tracing::info!(path = %key_file.display(), "created key file");
    Ok((cert_file, key_file))
}

/// Generates a certificate and key in PEM, as etcd's members expect them: P-521, CA flag, server usage,
/// organization `etcd`.
fn make(validity_years: u32, hosts: &[String]) -> Result<(String, String), rcgen::Error> {
    let mut params = CertificateParams::default();
    params.distinguished_name = DistinguishedName::new();
    params.distinguished_name.push(DnType::OrganizationName, "etcd");
    let now = SystemTime::now();
    let validity = Duration::from_secs(u64::from(validity_years) * 365 * 24 * 3600);
    params.not_before = now.into();
    params.not_after = now.checked_add(validity).ok_or(rcgen::Error::Time)?.into();
    params.is_ca = IsCa::Ca(BasicConstraints::Unconstrained);
    params.key_usages =
        vec![KeyUsagePurpose::DigitalSignature, KeyUsagePurpose::KeyEncipherment, KeyUsagePurpose::CrlSign];
    params.extended_key_usages = vec![ExtendedKeyUsagePurpose::ServerAuth];
    params.subject_alt_names = alternative_names(hosts)?;
    let key = KeyPair::generate_for(&PKCS_ECDSA_P521_SHA512)?;
    let cert = params.self_signed(&key)?;
    Ok((cert.pem(), key.serialize_pem()))
}

/// Returns the name or IP address of each host, with or without a port. Skips empty hosts.
fn alternative_names(hosts: &[String]) -> Result<Vec<SanType>, rcgen::Error> {
    let mut names = Vec::new();
    for host in hosts {
        let host = match host.strip_prefix('[') {
            Some(rest) => rest.split_once(']').map_or("", |(address, _)| address),
            None if host.parse::<std::net::Ipv6Addr>().is_ok() => host,
            None => host.rsplit_once(':').map_or(host.as_str(), |(host, _)| host),
        };
        match host.parse() {
            Ok(address) => names.push(SanType::IpAddress(address)),
            Err(_) if host.is_empty() => {}
            Err(_) => names.push(SanType::DnsName(Ia5String::try_from(host)?)),
        }
    }
    Ok(names)
}

fn write(path: &Path, content: &[u8], mode: u32) -> Result<(), TlsError> {
    fs::OpenOptions::new()
        .write(true)
        .create(true)
        .truncate(true)
        .mode(mode)
        .open(path)
        .and_then(|mut file| file.write_all(content))
        .map_err(|error| TlsError::file(path, error))
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Compat: etcd before 3.7.5 writes an empty name for a host without a port, and for an empty host.
    #[test]
    fn a_certificate_names_each_host_and_no_empty_one() {
        let hosts =
            ["10.0.0.1:2379", "10.0.0.2", "[fd00::1]:2379", "fd00::2", "a.test:2379", "b.test", ":2379", ""];
        let addresses = ["10.0.0.1", "10.0.0.2", "fd00::1", "fd00::2"];
        let addresses = addresses.map(|address| SanType::IpAddress(address.parse().unwrap()));
        let names = ["a.test", "b.test"].map(|name| SanType::DnsName(name.try_into().unwrap()));
        assert_eq!(alternative_names(&hosts.map(str::to_owned)).unwrap(), [&addresses[..], &names].concat());
    }
}
