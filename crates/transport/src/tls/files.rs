//! Loads certificates and keys, and reloads them when their files change.
//!
//! Each handshake checks the files' metadata on its own thread, because two cached `stat` calls cost less
//! than a switch to another thread. The contents (a few KiB) are read only after a change.

use std::fs;
use std::io;
use std::os::unix::fs::MetadataExt;
use std::path::{Path, PathBuf};
use std::sync::Arc;

use parking_lot::Mutex;
use rustls::crypto::CryptoProvider;
use rustls::server::{ClientHello, ResolvesServerCert};
use rustls::sign::CertifiedKey;
use rustls_pki_types::CertificateDer;

use super::certificate::Certificate;
use super::signature::short_rsa_bits;
use super::verify_error::VerifyError;
use super::{TlsError, pem};

/// File metadata that changes when a file is replaced or overwritten.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) struct Stamp {
    inode: u64,
    len: u64,
    modified: (i64, i64),
    changed: (i64, i64),
}

impl Stamp {
    pub(super) fn of(path: &Path) -> io::Result<Stamp> {
        let meta = fs::metadata(path)?;
        Ok(Stamp {
            inode: meta.ino(),
            len: meta.len(),
            modified: (meta.mtime(), meta.mtime_nsec()),
            changed: (meta.ctime(), meta.ctime_nsec()),
        })
    }
}

pub(super) fn read_certificates(path: &Path) -> Result<Vec<CertificateDer<'static>>, TlsError> {
    pem::certificates(&read_pem(path)?).map_err(|why| TlsError::content(path, why))
}

pub(super) fn read_authorities(path: &Path) -> Result<Vec<CertificateDer<'static>>, TlsError> {
    pem::authorities(&read_pem(path)?).map_err(|why| TlsError::content(path, why))
}

/// Reads a file and warns if only some of its blocks are usable.
fn read_pem(path: &Path) -> Result<Vec<u8>, TlsError> {
    let file = fs::read(path).map_err(|error| TlsError::file(path, error))?;
    let found = golang::pem::decode(&file);
    if found.skipped > 0 && !found.blocks.is_empty() {
        tracing::warn!(path = %path.display(), count = found.skipped, "skipped malformed PEM blocks");
    }
    Ok(file)
}

/// A certificate and key that are reloaded when their files change.
#[derive(Debug)]
pub(super) struct ReloadedCertificate {
    cert_file: PathBuf,
    key_file: PathBuf,
    provider: Arc<CryptoProvider>,
    loaded: Mutex<Loaded>,
}

#[derive(Debug)]
struct Loaded {
    stamps: (Stamp, Stamp),
    key: Arc<CertifiedKey>,
    /// Why the files could not be loaded at the last attempt.
    error: Option<String>,
}

impl ReloadedCertificate {
    /// # Errors
    /// Fails if the files cannot be loaded. The member must not start then.
    pub(super) fn open(
        cert_file: PathBuf,
        key_file: PathBuf,
        provider: Arc<CryptoProvider>,
    ) -> Result<ReloadedCertificate, TlsError> {
        let stamps = stamps(&cert_file, &key_file)?;
        let key = Arc::new(load(&cert_file, &key_file, &provider)?);
        Ok(ReloadedCertificate {
            cert_file,
            key_file,
            provider,
            loaded: Mutex::new(Loaded { stamps, key, error: None }),
        })
    }

    /// Returns the newest certificate that could be loaded. A renewal that is half done, or that has failed,
    /// therefore locks no client out.
    pub(super) fn current(&self) -> Arc<CertifiedKey> {
        let mut loaded = self.loaded.lock();
        let error = self.reload(&mut loaded).err().map(|error| error.to_string());
        if error.is_some() && error != loaded.error {
            tracing::warn!(error, "failed to load TLS key/cert");
        }
        loaded.error = error;
        Arc::clone(&loaded.key)
    }

    pub(super) fn file(&self) -> &Path {
        &self.cert_file
    }

    pub(super) fn reload_error(&self) -> Option<String> {
        self.loaded.lock().error.clone()
    }

    fn reload(&self, loaded: &mut Loaded) -> Result<(), TlsError> {
        let now = stamps(&self.cert_file, &self.key_file)?;
        if loaded.stamps != now {
            // The stamps were taken before loading, so a concurrent write triggers another reload.
            loaded.key = Arc::new(load(&self.cert_file, &self.key_file, &self.provider)?);
            loaded.stamps = now;
        }
        Ok(())
    }
}

fn stamps(cert_file: &Path, key_file: &Path) -> Result<(Stamp, Stamp), TlsError> {
    let of = |path: &Path| Stamp::of(path).map_err(|error| TlsError::file(path, error));
    Ok((of(cert_file)?, of(key_file)?))
}

fn load(cert_file: &Path, key_file: &Path, provider: &CryptoProvider) -> Result<CertifiedKey, TlsError> {
    let chain = read_certificates(cert_file)?;
    let pem = read_pem(key_file)?;
    certified(chain, &pem, provider).map_err(|what| TlsError::content(key_file, what))
}

/// Pairs `chain` with the first private key in `pem`, and checks that they match.
pub(super) fn certified(
    chain: Vec<CertificateDer<'static>>,
    pem: &[u8],
    provider: &CryptoProvider,
) -> Result<CertifiedKey, String> {
    let leaf = chain.first().ok_or(VerifyError::Malformed).and_then(|leaf| Certificate::parse(leaf));
    let leaf = leaf.map_err(|error| error.to_string())?;
    if let Some(bits) = short_rsa_bits(&leaf) {
        return Err(VerifyError::ShortKey { bits }.to_string());
    }
    let key = pem::private_key(pem, provider)?;
    // rustls also checks this, but only for certificates that webpki can parse.
    if key.public_key().is_some_and(|public| public.as_ref() != leaf.x509.public_key().raw) {
        return Err("tls: private key does not match public key".to_owned());
    }
    Ok(CertifiedKey::new(chain, key))
}

impl ResolvesServerCert for ReloadedCertificate {
    fn resolve(&self, _: ClientHello<'_>) -> Option<Arc<CertifiedKey>> {
        Some(self.current())
    }
}
