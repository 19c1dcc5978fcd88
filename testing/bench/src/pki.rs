//! The certificates of a run over TLS. Keys are RSA with 2,048 bits, as kubeadm generates them.

use std::sync::Arc;

use rustls::client::Resumption;
use rustls::pki_types::pem::PemObject;
use rustls::pki_types::{CertificateDer, PrivateKeyDer};
use rustls::{CipherSuite, ClientConfig, RootCertStore};
use support::certificates::{self, Authority, Credentials, KeyKind};
use support::failure::Outcome;
use tempfile::TempDir;

/// A CA and one certificate, which members, peers and clients share.
pub struct Pki {
    _folder: TempDir,
    pub credentials: Credentials,
    pub client: ClientConfig,
}

impl Pki {
    pub fn create() -> Outcome<Pki> {
        let folder = tempfile::tempdir()?;
        let params = certificates::authority_params("bench-ca");
        let authority = Authority::from_params(&folder.path().join("ca"), params, KeyKind::Rsa)?;
        let machines = crate::sick::ADDRESSES.map(|address| address.to_string());
        let hosts: Vec<&str> = ["127.0.0.1"].into_iter().chain(machines.iter().map(String::as_str)).collect();
        let credentials =
            authority.issue(&folder.path().join("bench"), &certificates::params("bench", &hosts)?)?;
        Ok(Pki { _folder: folder, client: client_config(&credentials)?, credentials })
    }
}

/// Configures a client like Go's: it prefers AES-128-GCM and resumes no sessions.
fn client_config(Credentials { authority, certificate, key }: &Credentials) -> Outcome<ClientConfig> {
    let mut provider = rustls::crypto::aws_lc_rs::default_provider();
    provider.cipher_suites.sort_by_key(|suite| suite.suite() != CipherSuite::TLS13_AES_128_GCM_SHA256);
    let mut roots = RootCertStore::empty();
    roots.add(CertificateDer::from_pem_file(authority)?)?;
    let mut config = ClientConfig::builder_with_provider(Arc::new(provider))
        .with_safe_default_protocol_versions()?
        .with_root_certificates(roots)
        .with_client_auth_cert(
            vec![CertificateDer::from_pem_file(certificate)?],
            PrivateKeyDer::from_pem_file(key)?,
        )?;
    config.resumption = Resumption::disabled();
    Ok(config)
}
