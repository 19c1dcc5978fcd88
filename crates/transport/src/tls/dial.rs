//! TLS configuration for outgoing connections of members and clients.

use std::path::PathBuf;
use std::sync::Arc;

use rustls::client::danger::{HandshakeSignatureValid, ServerCertVerified, ServerCertVerifier};
use rustls::client::{ResolvesClientCert, Resumption};
use rustls::crypto::WebPkiSupportedAlgorithms;
use rustls::sign::CertifiedKey;
use rustls::{ClientConfig, DigitallySignedStruct, Error, SignatureScheme};
use rustls_pki_types::{CertificateDer, ServerName, UnixTime};

use super::allowed::Allowed;
use super::certificate::Purpose;
use super::chain::{Presented, Roots};
use super::files::ReloadedCertificate;
use super::in_use::CertificatesInUse;
use super::verify_error::VerifyError;
use super::{TlsError, TlsOptions, TlsVersion, cipher, provider, signature};

/// TLS options for outgoing connections.
#[derive(Clone, Debug, Default)]
pub struct DialOptions {
    /// The client certificate and its key. A handshake reloads them if the files have changed.
    pub cert_file: Option<PathBuf>,
    pub key_file: Option<PathBuf>,
    /// The trusted roots. Defaults to the system's roots.
    pub trusted_ca_file: Option<PathBuf>,
    /// Skips chain and host verification, as the self-signed certificates of `--peer-auto-tls` require.
    pub skip_verify: bool,
    /// `--peer-cert-allowed-cn`: if not empty, the server's common name must be one of these.
    pub allowed_cns: Vec<String>,
    /// `--peer-cert-allowed-hostname`: if not empty, the server's certificate must be valid for one of these.
    pub allowed_hostnames: Vec<String>,
    /// The name to verify the server's certificate against, instead of the dialled host.
    pub server_name: Option<String>,
    pub cipher_suites: Vec<String>,
    pub min_version: Option<TlsVersion>,
    pub max_version: Option<TlsVersion>,
    /// Receives the certificates once they are loaded.
    pub in_use: CertificatesInUse,
}

impl DialOptions {
    /// Builds the rustls configuration. The default uses the system's roots and no client certificate.
    ///
    /// # Errors
    /// Fails if a file or an option is unusable.
    pub fn client_config(&self) -> Result<Arc<ClientConfig>, TlsError> {
        self.config_with(|| match &self.trusted_ca_file {
            Some(path) => Ok(self.in_use.add_authorities(path, Roots::read(path)?)),
            None => Ok(Arc::new(Roots::of_the_system())),
        })
    }

    /// Builds the configuration with the roots in `pem`, in place of `trusted_ca_file`. Errors name `source`.
    pub fn client_config_trusting(&self, source: &str, pem: &[u8]) -> Result<Arc<ClientConfig>, TlsError> {
        self.config_with(|| Roots::parse(source.as_ref(), pem).map(Arc::new))
    }

    fn config_with(
        &self,
        roots: impl FnOnce() -> Result<Arc<Roots>, TlsError>,
    ) -> Result<Arc<ClientConfig>, TlsError> {
        let mut provider = provider::for_client();
        provider.cipher_suites = cipher::select(&self.cipher_suites, &provider.cipher_suites)?;
        let provider = Arc::new(provider);
        let versions = TlsOptions::versions(self.min_version, self.max_version)?;
        let roots = (!self.skip_verify).then(roots).transpose()?;
        let allowed = Allowed::new(&self.allowed_cns, &self.allowed_hostnames)?;
        let verifier =
            ServerVerifier { roots, allowed, algorithms: provider.signature_verification_algorithms };
        let builder = ClientConfig::builder_with_provider(Arc::clone(&provider))
            .with_protocol_versions(&versions)
            .map_err(|error| TlsError::Setup(error.to_string()))?
            .dangerous()
            .with_custom_certificate_verifier(Arc::new(verifier));
        let mut config = match (&self.cert_file, &self.key_file) {
            (Some(cert), Some(key)) => {
                let certificate = ReloadedCertificate::open(cert.clone(), key.clone(), provider)?;
                builder.with_client_cert_resolver(self.in_use.add_certificate(certificate))
            }
            _ => builder.with_no_client_auth(),
        };
        // A resumed session exchanges no certificates, so a replaced one would stay in effect for hours.
        config.resumption = Resumption::disabled();
        Ok(Arc::new(config))
    }
}

#[derive(Debug)]
struct ServerVerifier {
    /// `None` skips chain and host verification. The handshake signature is still verified.
    roots: Option<Arc<Roots>>,
    allowed: Allowed,
    algorithms: WebPkiSupportedAlgorithms,
}

impl ServerCertVerifier for ServerVerifier {
    fn verify_server_cert(
        &self,
        leaf: &CertificateDer<'_>,
        intermediates: &[CertificateDer<'_>],
        server_name: &ServerName<'_>,
        _ocsp_response: &[u8],
        now: UnixTime,
    ) -> Result<ServerCertVerified, Error> {
        if let Some(roots) = &self.roots {
            let host = &server_name.to_str();
            let presented =
                Presented { leaf, intermediates, purpose: Purpose::Server, host: Some(host), now };
            roots.verify(&presented, &self.algorithms).map_err(VerifyError::refuse_server)?;
        }
        self.allowed.verify(leaf)?;
        Ok(ServerCertVerified::assertion())
    }

    fn verify_tls12_signature(
        &self,
        message: &[u8],
        leaf: &CertificateDer<'_>,
        signature: &DigitallySignedStruct,
    ) -> Result<HandshakeSignatureValid, Error> {
        signature::verify_tls12(message, leaf, signature, &self.algorithms)
    }

    fn verify_tls13_signature(
        &self,
        message: &[u8],
        leaf: &CertificateDer<'_>,
        signature: &DigitallySignedStruct,
    ) -> Result<HandshakeSignatureValid, Error> {
        signature::verify_tls13(message, leaf, signature, &self.algorithms)
    }

    fn supported_verify_schemes(&self) -> Vec<SignatureScheme> {
        self.algorithms.supported_schemes()
    }
}

impl ResolvesClientCert for ReloadedCertificate {
    fn resolve(&self, _: &[&[u8]], _: &[SignatureScheme]) -> Option<Arc<CertifiedKey>> {
        Some(self.current())
    }

    fn has_certs(&self) -> bool {
        true
    }
}
