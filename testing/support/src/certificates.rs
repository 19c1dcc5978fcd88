//! Certificate authorities, and the certificates that they issue.
//!
//! Files are named by a stem: `pki/etcd/peer` stands for `pki/etcd/peer.crt` and `pki/etcd/peer.key`.

use std::fs;
use std::path::{Path, PathBuf};

pub use rcgen::{self, CertificateParams};
use rcgen::{
    BasicConstraints, CertifiedIssuer, DnType, ExtendedKeyUsagePurpose, IsCa, KeyPair, KeyUsagePurpose,
};

use crate::failure::{During, Outcome};

#[derive(Clone, Copy, Debug)]
pub enum KeyKind {
    /// P-256, which is fast to generate.
    Ecdsa,
    /// 2,048 bits, as kubeadm generates them.
    Rsa,
}

impl KeyKind {
    pub fn generate(self) -> Outcome<KeyPair> {
        Ok(KeyPair::generate_for(match self {
            KeyKind::Ecdsa => &rcgen::PKCS_ECDSA_P256_SHA256,
            KeyKind::Rsa => &rcgen::PKCS_RSA_SHA256,
        })?)
    }
}

/// Describes an authority. A test may change the result before it calls [`Authority::from_params`].
pub fn authority_params(common_name: &str) -> CertificateParams {
    let mut params = CertificateParams::default();
    params.distinguished_name.push(DnType::CommonName, common_name);
    params.is_ca = IsCa::Ca(BasicConstraints::Unconstrained);
    params.key_usages =
        vec![KeyUsagePurpose::DigitalSignature, KeyUsagePurpose::KeyCertSign, KeyUsagePurpose::CrlSign];
    params
}

/// Describes a certificate for both ends of a connection. `hosts` are DNS names or IP addresses. A test may change
/// the result before it calls [`Authority::issue`].
pub fn params(common_name: &str, hosts: &[&str]) -> Outcome<CertificateParams> {
    let mut params = CertificateParams::new(hosts.iter().map(ToString::to_string).collect::<Vec<_>>())?;
    params.distinguished_name.push(DnType::CommonName, common_name);
    params.key_usages = vec![KeyUsagePurpose::DigitalSignature, KeyUsagePurpose::KeyEncipherment];
    params.extended_key_usages =
        vec![ExtendedKeyUsagePurpose::ServerAuth, ExtendedKeyUsagePurpose::ClientAuth];
    Ok(params)
}

pub struct Authority {
    /// The file of the authority's own certificate.
    pub file: PathBuf,
    issuer: CertifiedIssuer<'static, KeyPair>,
    /// The kind of the authority's key, and of the keys that it issues.
    key_kind: KeyKind,
}

impl Authority {
    /// Creates an ordinary authority with ECDSA keys, and writes its files.
    pub fn new(stem: &Path) -> Outcome<Authority> {
        Authority::from_params(stem, authority_params("authority"), KeyKind::Ecdsa)
    }

    pub fn from_params(stem: &Path, params: CertificateParams, key_kind: KeyKind) -> Outcome<Authority> {
        let issuer = CertifiedIssuer::self_signed(params, key_kind.generate()?)?;
        let (file, _) = write(stem, &issuer.pem(), issuer.key())?;
        Ok(Authority { file, issuer, key_kind })
    }

    /// Writes a further copy of the authority's files.
    pub fn copy_to(&self, stem: &Path) -> Outcome {
        write(stem, &self.issuer.pem(), self.issuer.key()).map(drop)
    }

    /// Writes a new key and its certificate.
    pub fn issue(&self, stem: &Path, params: &CertificateParams) -> Outcome<Credentials> {
        let key = self.key_kind.generate()?;
        let (certificate, key) = write(stem, &params.signed_by(&key, &self.issuer)?.pem(), &key)?;
        Ok(Credentials { authority: self.file.clone(), certificate, key })
    }
}

/// The files with which one end of a connection identifies itself and verifies the other end.
#[derive(Clone, Debug)]
pub struct Credentials {
    pub authority: PathBuf,
    pub certificate: PathBuf,
    pub key: PathBuf,
}

impl Credentials {
    /// Returns the flags with which `etcd` serves TLS and demands certificates. `prefix` is empty or `peer-`.
    pub fn etcd_flags(&self, prefix: &str) -> Vec<String> {
        let mut flags = self.flags(prefix, ["trusted-ca-file", "cert-file", "key-file"]);
        flags.push(format!("--{prefix}client-cert-auth"));
        flags
    }

    pub fn etcdctl_flags(&self) -> Vec<String> {
        self.flags("", ["cacert", "cert", "key"])
    }

    fn flags(&self, prefix: &str, names: [&str; 3]) -> Vec<String> {
        let files = names.into_iter().zip([&self.authority, &self.certificate, &self.key]);
        files.map(|(name, file)| format!("--{prefix}{name}={}", file.display())).collect()
    }
}

/// Returns the paths of the certificate and of the key.
fn write(stem: &Path, certificate: &str, key: &KeyPair) -> Outcome<(PathBuf, PathBuf)> {
    let files = (stem.with_added_extension("crt"), stem.with_added_extension("key"));
    stem.parent().map_or(Ok(()), fs::create_dir_all).during(stem.display())?;
    fs::write(&files.0, certificate).during(files.0.display())?;
    fs::write(&files.1, key.serialize_pem()).during(files.1.display())?;
    Ok(files)
}
