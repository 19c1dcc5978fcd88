//! The certificates of a run over TLS. Keys are RSA with 2,048 bits, as kubeadm generates them.

use std::fs;
use std::sync::Arc;

use rcgen::{
    BasicConstraints, CertificateParams, CertifiedIssuer, DnType, ExtendedKeyUsagePurpose, IsCa, KeyPair,
};
use rustls::client::Resumption;
use rustls::pki_types::{CertificateDer, PrivateKeyDer};
use rustls::{CipherSuite, ClientConfig, RootCertStore};
use support::failure::Failure;
use tempfile::TempDir;

/// A CA and one certificate, which members, peers and clients share.
pub struct Pki {
    folder: TempDir,
    pub client: ClientConfig,
}

impl Pki {
    pub fn create() -> Result<Pki, Failure> {
        let new_key = || KeyPair::generate_for(&rcgen::PKCS_RSA_SHA256);
        let mut params = CertificateParams::default();
        params.distinguished_name.push(DnType::CommonName, "bench-ca");
        params.is_ca = IsCa::Ca(BasicConstraints::Unconstrained);
        let authority = CertifiedIssuer::self_signed(params, new_key()?)?;

        let mut params = CertificateParams::new(["127.0.0.1".to_owned()])?;
        params.distinguished_name.push(DnType::CommonName, "bench");
        params.extended_key_usages =
            vec![ExtendedKeyUsagePurpose::ServerAuth, ExtendedKeyUsagePurpose::ClientAuth];
        let key = new_key()?;
        let certificate = params.signed_by(&key, &authority)?;

        let folder = tempfile::tempdir()?;
        fs::write(folder.path().join("ca.crt"), authority.pem())?;
        fs::write(folder.path().join("bench.crt"), certificate.pem())?;
        fs::write(folder.path().join("bench.key"), key.serialize_pem())?;
        Ok(Pki { folder, client: client_config(authority.der(), certificate.der(), &key)? })
    }

    /// Returns the flags with which a member demands certificates from clients and peers.
    pub fn member_flags(&self) -> Vec<String> {
        let mut flags = vec!["--client-cert-auth".to_owned(), "--peer-client-cert-auth".to_owned()];
        flags.extend(self.flags("trusted-ca-file", "cert-file", "key-file"));
        flags.extend(self.flags("peer-trusted-ca-file", "peer-cert-file", "peer-key-file"));
        flags
    }

    pub fn etcdctl_flags(&self) -> [String; 3] {
        self.flags("cacert", "cert", "key")
    }

    fn flags(&self, authority: &str, certificate: &str, key: &str) -> [String; 3] {
        [(authority, "ca.crt"), (certificate, "bench.crt"), (key, "bench.key")]
            .map(|(flag, file)| format!("--{flag}={}", self.folder.path().join(file).display()))
    }
}

/// Configures a client like Go's: it prefers AES-128-GCM and resumes no sessions.
fn client_config(
    authority: &CertificateDer<'static>,
    certificate: &CertificateDer<'static>,
    key: &KeyPair,
) -> Result<ClientConfig, Failure> {
    let mut provider = rustls::crypto::aws_lc_rs::default_provider();
    provider.cipher_suites.sort_by_key(|suite| suite.suite() != CipherSuite::TLS13_AES_128_GCM_SHA256);
    let mut roots = RootCertStore::empty();
    roots.add(authority.clone())?;
    let mut config = ClientConfig::builder_with_provider(Arc::new(provider))
        .with_safe_default_protocol_versions()?
        .with_root_certificates(roots)
        .with_client_auth_cert(vec![certificate.clone()], PrivateKeyDer::Pkcs8(key.serialize_der().into()))?;
    config.resumption = Resumption::disabled();
    Ok(config)
}
