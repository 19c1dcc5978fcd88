//! Selects the cryptography for rustls from two libraries. aws-lc has every algorithm, ML-KEM and P-521
//! included. ring replaces it where ring is faster.

use std::sync::Arc;

use rustls::crypto::{CryptoProvider, KeyProvider, aws_lc_rs, ring};
use rustls::sign::SigningKey;
use rustls_pki_types::PrivateKeyDer;

/// Returns the cryptography of a listener.
pub(super) fn for_server() -> CryptoProvider {
    let mut provider = aws_lc_rs::default_provider();
    if ring_encrypts_faster() {
        replace(&mut provider.cipher_suites, ring::ALL_CIPHER_SUITES, |suite| suite.suite());
    }
    provider
}

/// Returns the cryptography of outgoing connections. It takes random numbers from the kernel, through ring.
///
/// aws-lc's first random number costs 40 ms of CPU time, ten times the rest of an `etcdctl` call.
/// `.cargo/config.toml` turns that off, but `cargo install --git` does not read that file.
pub(super) fn for_client() -> CryptoProvider {
    let mut provider = for_server();
    replace(&mut provider.kx_groups, ring::ALL_KX_GROUPS, |group| group.name());
    provider.secure_random = ring::default_provider().secure_random;
    provider.key_provider = &RingKeysFirst;
    provider
}

/// aws-lc uses the vector AES instructions only together with AVX-512. ring also uses them with AVX2.
#[cfg(target_arch = "x86_64")]
fn ring_encrypts_faster() -> bool {
    is_x86_feature_detected!("vaes") && !is_x86_feature_detected!("avx512vl")
}

#[cfg(not(target_arch = "x86_64"))]
fn ring_encrypts_faster() -> bool {
    false
}

/// Replaces each algorithm that has a counterpart in `preferred`. The list keeps its members and their order.
fn replace<T: Copy, Id: PartialEq>(algorithms: &mut [T], preferred: &[T], id: impl Fn(&T) -> Id) {
    for algorithm in algorithms {
        if let Some(counterpart) = preferred.iter().find(|other| id(other) == id(algorithm)) {
            *algorithm = *counterpart;
        }
    }
}

/// Loads a key with ring, or with aws-lc if ring lacks its kind, such as P-521 or RSA above 4,096 bits.
#[derive(Debug)]
struct RingKeysFirst;

impl KeyProvider for RingKeysFirst {
    fn load_private_key(&self, key: PrivateKeyDer<'static>) -> Result<Arc<dyn SigningKey>, rustls::Error> {
        ring::sign::any_supported_type(&key).or_else(|_| aws_lc_rs::sign::any_supported_type(&key))
    }
}

#[cfg(test)]
mod tests {
    use rustls::SignatureScheme;

    use super::*;

    #[test]
    fn every_suite_and_group_of_aws_lc_is_still_offered() {
        let offer = |provider: CryptoProvider| {
            let suites: Vec<_> = provider.cipher_suites.iter().map(|suite| suite.suite()).collect();
            let groups: Vec<_> = provider.kx_groups.iter().map(|group| group.name()).collect();
            (suites, groups)
        };
        assert_eq!(offer(for_server()), offer(aws_lc_rs::default_provider()));
        assert_eq!(offer(for_client()), offer(aws_lc_rs::default_provider()));
    }

    #[test]
    fn a_client_signs_with_every_kind_of_key() {
        for (kind, scheme) in [
            (&rcgen::PKCS_ECDSA_P256_SHA256, SignatureScheme::ECDSA_NISTP256_SHA256),
            (&rcgen::PKCS_ECDSA_P384_SHA384, SignatureScheme::ECDSA_NISTP384_SHA384),
            (&rcgen::PKCS_ECDSA_P521_SHA512, SignatureScheme::ECDSA_NISTP521_SHA512),
            (&rcgen::PKCS_ED25519, SignatureScheme::ED25519),
            (&rcgen::PKCS_RSA_SHA256, SignatureScheme::RSA_PSS_SHA256),
        ] {
            let pair = rcgen::KeyPair::generate_for(kind).unwrap();
            let key =
                RingKeysFirst.load_private_key(PrivateKeyDer::Pkcs8(pair.serialize_der().into())).unwrap();
            let signature = key.choose_scheme(&[scheme]).unwrap().sign(b"message").unwrap();
            let verifiers = for_server().signature_verification_algorithms.mapping;
            let (_, verifiers) = verifiers.iter().find(|(known, _)| *known == scheme).unwrap();
            let verdict = verifiers[0].verify_signature(pair.public_key_raw(), b"message", &signature);
            assert!(verdict.is_ok(), "{scheme:?}");
        }
    }
}
