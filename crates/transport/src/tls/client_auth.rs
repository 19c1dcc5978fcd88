//! Verifies client certificates: chain, allowed names and revocation.

use std::path::{Path, PathBuf};
use std::sync::Arc;

use golang::pem::Pem;
use parking_lot::Mutex;
use rustls::client::danger::HandshakeSignatureValid;
use rustls::crypto::WebPkiSupportedAlgorithms;
use rustls::server::danger::{ClientCertVerified, ClientCertVerifier};
use rustls::{CertificateError, DigitallySignedStruct, DistinguishedName, OtherError, SignatureScheme};
use rustls_pki_types::{CertificateDer, UnixTime};
use x509_parser::prelude::FromDer;
use x509_parser::revocation_list::CertificateRevocationList;

use super::allowed::Allowed;
use super::certificate::{Certificate, Purpose};
use super::chain::{Presented, Roots};
use super::files::Stamp;
use super::verify_error::VerifyError;
use super::{TlsError, TlsOptions, pem, signature};

#[derive(Debug)]
pub(super) struct ClientVerifier {
    roots: Arc<Roots>,
    /// CA names that are sent to the client, so that it can choose among its certificates.
    authorities: Vec<DistinguishedName>,
    algorithms: WebPkiSupportedAlgorithms,
    allowed: Allowed,
    revoked: Option<RevocationList>,
}

impl ClientVerifier {
    /// Returns `None` if the options do not require client certificates.
    ///
    /// # Errors
    /// Fails if a file is unreadable or the options conflict.
    pub(super) fn new(
        options: &TlsOptions,
        algorithms: WebPkiSupportedAlgorithms,
    ) -> Result<Option<ClientVerifier>, TlsError> {
        let allowed = Allowed::new(&options.allowed_cns, &options.allowed_hostnames)?;
        let (roots, authorities) = match &options.trusted_ca_file {
            Some(path) => {
                let roots = options.in_use.add_authorities(path, Roots::read(path)?);
                let authorities = roots.subjects();
                (roots, authorities)
            }
            None if options.client_cert_auth => (Arc::new(Roots::of_the_system()), Vec::new()),
            None => return Ok(None),
        };
        let revoked = options.crl_file.clone().map(RevocationList::open).transpose()?;
        Ok(Some(ClientVerifier { roots, authorities, algorithms, allowed, revoked }))
    }
}

impl ClientCertVerifier for ClientVerifier {
    fn root_hint_subjects(&self) -> &[DistinguishedName] {
        &self.authorities
    }

    fn verify_client_cert(
        &self,
        leaf: &CertificateDer<'_>,
        intermediates: &[CertificateDer<'_>],
        now: UnixTime,
    ) -> Result<ClientCertVerified, rustls::Error> {
        let presented = Presented { leaf, intermediates, purpose: Purpose::Client, host: None, now };
        self.roots.verify(&presented, &self.algorithms).map_err(VerifyError::refuse_client)?;
        self.allowed.verify(leaf)?;
        if let Some(revoked) = &self.revoked {
            for certificate in std::iter::once(leaf).chain(intermediates) {
                revoked.check(certificate)?;
            }
        }
        Ok(ClientCertVerified::assertion())
    }

    fn verify_tls12_signature(
        &self,
        message: &[u8],
        leaf: &CertificateDer<'_>,
        signature: &DigitallySignedStruct,
    ) -> Result<HandshakeSignatureValid, rustls::Error> {
        signature::verify_tls12(message, leaf, signature, &self.algorithms)
    }

    fn verify_tls13_signature(
        &self,
        message: &[u8],
        leaf: &CertificateDer<'_>,
        signature: &DigitallySignedStruct,
    ) -> Result<HandshakeSignatureValid, rustls::Error> {
        signature::verify_tls13(message, leaf, signature, &self.algorithms)
    }

    fn supported_verify_schemes(&self) -> Vec<SignatureScheme> {
        self.algorithms.supported_schemes()
    }
}

/// A rejection with etcd's text for the log. The client sees only an alert.
#[derive(Debug)]
struct Refused(String);

impl std::fmt::Display for Refused {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.write_str(&self.0)
    }
}

impl std::error::Error for Refused {}

fn refused(text: impl Into<String>) -> rustls::Error {
    rustls::Error::InvalidCertificate(CertificateError::Other(OtherError(Arc::new(Refused(text.into())))))
}

/// `--client-crl-file`. Only serial numbers are compared, so an expired list still applies.
#[derive(Debug)]
struct RevocationList {
    path: PathBuf,
    loaded: Mutex<(Stamp, Vec<Vec<u8>>)>,
}

impl RevocationList {
    fn open(path: PathBuf) -> Result<RevocationList, TlsError> {
        let loaded = load_serials(&path)?;
        Ok(RevocationList { path, loaded: Mutex::new(loaded) })
    }

    /// Fails if `certificate` is revoked. Reloads the list if the file has changed. Compat: etcd parses the
    /// list for each connection, and rejects every client while it is unreadable.
    fn check(&self, certificate: &CertificateDer<'_>) -> Result<(), rustls::Error> {
        let certificate = Certificate::parse(certificate).map_err(VerifyError::refuse_client)?;
        let mut loaded = self.loaded.lock();
        let stamp =
            Stamp::of(&self.path).map_err(|error| refused(TlsError::file(&self.path, error).to_string()))?;
        if loaded.0 != stamp {
            *loaded = load_serials(&self.path).map_err(|error| refused(error.to_string()))?;
        }
        let serial = certificate.x509.raw_serial();
        if loaded.1.iter().any(|revoked| revoked == serial) {
            let hex: String = serial.iter().map(|byte| format!("{byte:02x}")).collect();
            return Err(refused(format!("transport: certificate serial {hex} revoked")));
        }
        Ok(())
    }
}

fn load_serials(path: &Path) -> Result<(Stamp, Vec<Vec<u8>>), TlsError> {
    let stamp = Stamp::of(path).map_err(|error| TlsError::file(path, error))?;
    let der = std::fs::read(path).map_err(|error| TlsError::file(path, error))?;
    let serials = serials(&der).map_err(|what| TlsError::content(path, what))?;
    Ok((stamp, serials))
}

/// Returns the revoked serials of a file in DER, or in PEM as etcd 3.5 accepts it.
///
/// A damaged PEM block is an error, because skipping it would admit the certificates that it revokes.
pub(super) fn serials(file: &[u8]) -> Result<Vec<Vec<u8>>, String> {
    if let Some(serials) = serials_in_der(file) {
        return Ok(serials);
    }
    let Pem { blocks, skipped } = golang::pem::decode(file);
    let lists = blocks.iter().filter(|block| block.label.ends_with("CRL"));
    match lists.map(|block| serials_in_der(&block.der)).collect::<Option<Vec<_>>>() {
        Some(lists) if !lists.is_empty() && skipped == 0 => Ok(lists.concat()),
        _ => Err(format!("x509: malformed crl{}", pem::hint(file, skipped))),
    }
}

fn serials_in_der(der: &[u8]) -> Option<Vec<Vec<u8>>> {
    let (_, list) = CertificateRevocationList::from_der(der).ok()?;
    Some(list.iter_revoked_certificates().map(|revoked| revoked.raw_serial().to_vec()).collect())
}
