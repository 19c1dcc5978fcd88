//! Builds and verifies certificate chains by the rules of Go's `crypto/x509`, in order to accept the same
//! certificates as etcd.

use std::path::Path;
use std::sync::atomic::{AtomicBool, Ordering};

use rustls::DistinguishedName;
use rustls::crypto::WebPkiSupportedAlgorithms;
use rustls_pki_types::{CertificateDer, UnixTime};

use super::certificate::{Certificate, Purpose};
use super::files::read_authorities;
use super::names::Names;
use super::verify_error::{Hint, VerifyError};
use super::{TlsError, constraints, policies, signature};

/// Maximum number of signature checks per verification. Without it, an unauthenticated client could send many
/// certificates that all issue each other, and every ordering would be tried. Source: Go `crypto/x509`
/// maxChainSignatureChecks.
const SIGNATURES_MAX: u32 = 100;

/// The trusted root certificates.
#[derive(Debug)]
pub(super) struct Roots(Vec<Root>);

#[derive(Debug)]
struct Root {
    /// The subject in DER, so that a root can be found without parsing the hundreds that a system has.
    subject: Vec<u8>,
    der: CertificateDer<'static>,
    /// Whether a certificate in a handshake has named this root as its issuer.
    is_needed: AtomicBool,
}

/// The certificates from a handshake, and the requirements to verify them against.
pub(super) struct Presented<'a> {
    pub leaf: &'a CertificateDer<'a>,
    pub intermediates: &'a [CertificateDer<'a>],
    pub purpose: Purpose,
    /// The host that the leaf must be valid for. `None` for client certificates.
    pub host: Option<&'a str>,
    pub now: UnixTime,
}

impl Roots {
    /// # Errors
    /// Fails if the file or any certificate in it is unreadable. Compat: etcd also refuses to start then.
    pub(super) fn read(path: &Path) -> Result<Roots, TlsError> {
        let root = |der: CertificateDer<'static>| Root::new(der).map_err(|why| TlsError::content(path, why));
        read_authorities(path)?.into_iter().map(root).collect::<Result<_, _>>().map(Roots)
    }

    pub(super) fn parse(source: &Path, pem: &[u8]) -> Result<Roots, TlsError> {
        let ders = super::pem::authorities(pem).map_err(|why| TlsError::content(source, why))?;
        let roots = ders.into_iter().map(Root::new).collect::<Result<_, _>>();
        roots.map(Roots).map_err(|why| TlsError::content(source, why))
    }

    /// Loads the system's roots, skipping those that cannot be parsed.
    pub(super) fn of_the_system() -> Roots {
        let found = rustls_native_certs::load_native_certs().certs;
        Roots(found.into_iter().filter_map(|der| Root::new(der).ok()).collect())
    }

    #[cfg(any(test, feature = "fuzzing"))]
    pub(super) fn of(ders: impl IntoIterator<Item = CertificateDer<'static>>) -> Roots {
        Roots(ders.into_iter().filter_map(|der| Root::new(der).ok()).collect())
    }

    pub(super) fn all(&self) -> impl Iterator<Item = &CertificateDer<'static>> {
        self.0.iter().map(|root| &root.der)
    }

    /// Returns the roots that a handshake has needed so far.
    pub(super) fn needed(&self) -> impl Iterator<Item = &CertificateDer<'static>> {
        self.0.iter().filter(|root| root.is_needed.load(Ordering::Relaxed)).map(|root| &root.der)
    }

    pub(super) fn subjects(&self) -> Vec<DistinguishedName> {
        self.0.iter().map(|root| DistinguishedName::from(root.subject.clone())).collect()
    }

    /// Verifies the leaf and searches for a valid chain from it to a root.
    pub(super) fn verify(
        &self,
        presented: &Presented<'_>,
        algorithms: &WebPkiSupportedAlgorithms,
    ) -> Result<(), VerifyError> {
        let leaf = Certificate::parse(presented.leaf)?;
        leaf.check(presented.now)?;
        if let Some(bits) = signature::short_rsa_bits(&leaf) {
            return Err(VerifyError::ShortKey { bits });
        }
        if let Some(host) = presented.host {
            let names = Names::in_certificate(&leaf);
            if !names.cover(host) {
                return Err(VerifyError::Name(names.mismatch(host)));
            }
        }
        // Compat: Go accepts a trusted leaf as a chain of length one. etcd's self-signed certificates rely on
        // that.
        if self.0.iter().any(|root| root.der == *presented.leaf) {
            return check_chain(&[&leaf], presented.purpose);
        }
        let intermediates: Vec<Certificate<'_>> =
            presented.intermediates.iter().map(|der| Certificate::parse(der)).collect::<Result<_, _>>()?;
        let has_issued = |root: &&Root| {
            let mut all = std::iter::once(&leaf).chain(&intermediates);
            all.any(|certificate| certificate.x509.issuer().as_raw() == root.subject)
        };
        let issuers =
            self.0.iter().filter(has_issued).inspect(|root| root.is_needed.store(true, Ordering::Relaxed));
        let roots: Vec<Certificate<'_>> =
            issuers.filter_map(|root| Certificate::parse(&root.der).ok()).collect();
        let mut search = ChainSearch {
            roots: &roots,
            intermediates: &intermediates,
            presented,
            algorithms,
            signatures_left: SIGNATURES_MAX,
            hint: None,
            flaw: None,
        };
        match search.reaches_root(&mut vec![&leaf]) {
            true => Ok(()),
            false => Err(search.flaw.unwrap_or(VerifyError::UnknownAuthority { hint: search.hint })),
        }
    }
}

impl Root {
    fn new(der: CertificateDer<'static>) -> Result<Root, VerifyError> {
        let subject = Certificate::parse(&der)?.x509.subject().as_raw().to_vec();
        Ok(Root { subject, der, is_needed: AtomicBool::new(false) })
    }
}

/// A depth-first search for a chain from the leaf to a root.
struct ChainSearch<'a> {
    roots: &'a [Certificate<'a>],
    intermediates: &'a [Certificate<'a>],
    presented: &'a Presented<'a>,
    algorithms: &'a WebPkiSupportedAlgorithms,
    signatures_left: u32,
    /// The first candidate issuer that had the right name, but failed the signature check.
    hint: Option<Hint>,
    /// The first error found in an actual issuer or in a complete chain.
    flaw: Option<VerifyError>,
}

#[derive(Clone, Copy, PartialEq, Eq)]
enum IssuerKind {
    Root,
    Intermediate,
}

impl<'a> ChainSearch<'a> {
    /// Returns true if `chain`, which starts with the leaf, can be extended to a valid chain that ends at a
    /// root.
    fn reaches_root(&mut self, chain: &mut Vec<&'a Certificate<'a>>) -> bool {
        let (roots, intermediates) = (self.roots, self.intermediates);
        for root in roots {
            if !self.has_issued(root, chain, IssuerKind::Root) {
                continue;
            }
            chain.push(root);
            let whole = check_chain(chain, self.presented.purpose);
            chain.pop();
            match whole {
                Ok(()) => return true,
                Err(flaw) => {
                    self.flaw.get_or_insert(flaw);
                }
            }
        }
        for candidate in intermediates {
            if !self.has_issued(candidate, chain, IssuerKind::Intermediate) {
                continue;
            }
            chain.push(candidate);
            let reaches = self.reaches_root(chain);
            chain.pop();
            if reaches {
                return true;
            }
        }
        false
    }

    fn has_issued(
        &mut self,
        candidate: &Certificate<'_>,
        chain: &[&Certificate<'_>],
        kind: IssuerKind,
    ) -> bool {
        let Some(child) = chain.last() else { return false };
        if self.signatures_left == 0
            || child.x509.issuer().as_raw() != candidate.x509.subject().as_raw()
            || chain.iter().any(|certificate| certificate.is_same_holder(candidate))
        {
            return false;
        }
        self.signatures_left -= 1;
        if let Err(why) = signature::check_issued(child, candidate, self.algorithms) {
            self.hint.get_or_insert_with(|| Hint { authority: candidate.display_name(), why });
            return false;
        }
        match self.check_issuer(candidate, chain.len() - 1, kind) {
            Ok(()) => true,
            Err(flaw) => {
                self.flaw.get_or_insert(flaw);
                false
            }
        }
    }

    /// Checks an issuer's validity and basic constraints. `below` is the number of intermediates between it
    /// and the leaf.
    fn check_issuer(
        &self,
        candidate: &Certificate<'_>,
        below: usize,
        kind: IssuerKind,
    ) -> Result<(), VerifyError> {
        candidate.check(self.presented.now)?;
        let constraints = candidate.basic_constraints();
        if kind == IssuerKind::Intermediate && constraints.is_none() {
            return Err(VerifyError::NoAuthority);
        }
        let limit = constraints.and_then(|constraints| constraints.path_len_constraint);
        match limit.is_some_and(|limit| u32::try_from(below).is_ok_and(|below| below > limit)) {
            true => Err(VerifyError::TooManyIntermediates),
            false => Ok(()),
        }
    }
}

/// Checks the rules that span a chain from leaf to root: policies, key usage and name constraints.
fn check_chain(chain: &[&Certificate<'_>], purpose: Purpose) -> Result<(), VerifyError> {
    if !policies::are_satisfied(chain) {
        return Err(VerifyError::Policies);
    }
    if !chain.iter().all(|certificate| certificate.allows(purpose)) {
        return Err(VerifyError::IncompatibleUsage);
    }
    for (depth, authority) in chain.iter().enumerate() {
        chain[..depth].iter().try_for_each(|below| constraints::check(authority, below))?;
    }
    Ok(())
}
