//! Tests of listener TLS, with in-memory handshakes and generated certificates.

use std::path::{Path, PathBuf};
use std::sync::Arc;

use rcgen::string::Ia5String;
use rcgen::{
    BasicConstraints, CertificateParams, CertificateRevocationListParams, DistinguishedName, DnType,
    ExtendedKeyUsagePurpose, IsCa, Issuer, KeyIdMethod, KeyPair, KeyUsagePurpose, PKCS_ECDSA_P256_SHA256,
    PKCS_ECDSA_P521_SHA512, RevokedCertParams, SanType, SerialNumber, SignatureAlgorithm, date_time_ymd,
};
use rustls::client::danger::{HandshakeSignatureValid, ServerCertVerified, ServerCertVerifier};
use rustls::crypto::{verify_tls12_signature, verify_tls13_signature};
use rustls::{ClientConfig, DigitallySignedStruct, SignatureScheme};
use rustls_pki_types::{CertificateDer, PrivateKeyDer, ServerName, UnixTime};

use super::{CertificateTrouble, TlsOptions, TlsVersion, Validity, error_text};

pub(super) struct TestCertificate {
    pub(super) params: CertificateParams,
    pub(super) key: KeyPair,
    pub(super) der: CertificateDer<'static>,
    pub(super) pem: String,
}

impl TestCertificate {
    fn identity(&self) -> (CertificateDer<'static>, PrivateKeyDer<'static>) {
        (self.der.clone(), PrivateKeyDer::try_from(self.key.serialize_der()).unwrap())
    }
}

pub(super) fn params(common_name: &str, change: impl FnOnce(&mut CertificateParams)) -> CertificateParams {
    let mut params = CertificateParams::default();
    params.distinguished_name = DistinguishedName::new();
    if !common_name.is_empty() {
        params.distinguished_name.push(DnType::CommonName, common_name);
    }
    change(&mut params);
    params
}

fn self_signed(algorithm: &'static SignatureAlgorithm, params: CertificateParams) -> TestCertificate {
    let key = KeyPair::generate_for(algorithm).unwrap();
    let cert = params.self_signed(&key).unwrap();
    TestCertificate { params, key, der: cert.der().clone(), pem: cert.pem() }
}

pub(super) fn signed_by(issuer: &TestCertificate, params: CertificateParams) -> TestCertificate {
    let key = KeyPair::generate_for(&PKCS_ECDSA_P256_SHA256).unwrap();
    let cert = params.signed_by(&key, &Issuer::from_params(&issuer.params, &issuer.key)).unwrap();
    TestCertificate { params, key, der: cert.der().clone(), pem: cert.pem() }
}

pub(super) fn authority(name: &str) -> TestCertificate {
    let params = params(name, |params| {
        params.is_ca = IsCa::Ca(BasicConstraints::Unconstrained);
        params.key_usages = vec![KeyUsagePurpose::KeyCertSign, KeyUsagePurpose::CrlSign];
    });
    self_signed(&PKCS_ECDSA_P256_SHA256, params)
}

pub(super) fn for_clients(params: &mut CertificateParams) {
    params.extended_key_usages =
        vec![ExtendedKeyUsagePurpose::ServerAuth, ExtendedKeyUsagePurpose::ClientAuth];
}

pub(super) fn write(dir: &Path, name: &str, content: impl AsRef<[u8]>) -> PathBuf {
    let path = dir.join(name);
    std::fs::write(&path, content).unwrap();
    path
}

pub(super) fn serving(dir: &Path, server: &TestCertificate, trusted: &TestCertificate) -> TlsOptions {
    TlsOptions {
        cert_file: Some(write(dir, "cert.pem", &server.pem)),
        key_file: Some(write(dir, "key.pem", server.key.serialize_pem())),
        trusted_ca_file: Some(write(dir, "ca.pem", &trusted.pem)),
        ..Default::default()
    }
}

/// Runs a handshake. Returns the server's certificate, or the server's error if it rejects the client.
async fn connect(
    options: &TlsOptions,
    client: Option<&TestCertificate>,
) -> Result<CertificateDer<'static>, String> {
    let acceptor =
        tokio_rustls::TlsAcceptor::from(options.server_config(&[]).map_err(|error| error.to_string())?);
    handshake(&acceptor, client).await
}

async fn handshake(
    acceptor: &tokio_rustls::TlsAcceptor,
    client: Option<&TestCertificate>,
) -> Result<CertificateDer<'static>, String> {
    let provider = Arc::new(rustls::crypto::aws_lc_rs::default_provider());
    let builder = ClientConfig::builder_with_provider(provider)
        .with_safe_default_protocol_versions()
        .unwrap()
        .dangerous()
        .with_custom_certificate_verifier(Arc::new(Anyone));
    let config = match client.map(TestCertificate::identity) {
        None => builder.with_no_client_auth(),
        Some((cert, key)) => builder.with_client_auth_cert(vec![cert], key).unwrap(),
    };
    let connector = tokio_rustls::TlsConnector::from(Arc::new(config));
    let (near, far) = tokio::io::duplex(64 * 1024);
    let name = ServerName::try_from("localhost").unwrap();
    let (accepted, connected) = tokio::join!(acceptor.accept(far), connector.connect(name, near));
    accepted.map_err(|error| error_text(&error))?;
    let connected = connected.map_err(|error| error_text(&error))?;
    Ok(connected.get_ref().1.peer_certificates().unwrap()[0].clone())
}

#[derive(Debug)]
struct Anyone;

impl ServerCertVerifier for Anyone {
    fn verify_server_cert(
        &self,
        _: &CertificateDer<'_>,
        _: &[CertificateDer<'_>],
        _: &ServerName<'_>,
        _: &[u8],
        _: UnixTime,
    ) -> Result<ServerCertVerified, rustls::Error> {
        Ok(ServerCertVerified::assertion())
    }

    fn verify_tls12_signature(
        &self,
        message: &[u8],
        cert: &CertificateDer<'_>,
        dss: &DigitallySignedStruct,
    ) -> Result<HandshakeSignatureValid, rustls::Error> {
        let provider = rustls::crypto::aws_lc_rs::default_provider();
        verify_tls12_signature(message, cert, dss, &provider.signature_verification_algorithms)
    }

    fn verify_tls13_signature(
        &self,
        message: &[u8],
        cert: &CertificateDer<'_>,
        dss: &DigitallySignedStruct,
    ) -> Result<HandshakeSignatureValid, rustls::Error> {
        let provider = rustls::crypto::aws_lc_rs::default_provider();
        verify_tls13_signature(message, cert, dss, &provider.signature_verification_algorithms)
    }

    fn supported_verify_schemes(&self) -> Vec<SignatureScheme> {
        rustls::crypto::aws_lc_rs::default_provider().signature_verification_algorithms.supported_schemes()
    }
}

/// Returns a certificate like that of etcd's peer auto-TLS: P-521, CA flag, no keyCertSign, server and client
/// usage.
fn etcd_like() -> TestCertificate {
    let params = params("", |params| {
        params.distinguished_name.push(DnType::OrganizationName, "etcd");
        params.is_ca = IsCa::Ca(BasicConstraints::Unconstrained);
        params.key_usages = vec![KeyUsagePurpose::DigitalSignature, KeyUsagePurpose::CrlSign];
        for_clients(params);
    });
    self_signed(&PKCS_ECDSA_P521_SHA512, params)
}

#[tokio::test]
async fn a_self_signed_leaf_flagged_as_ca_is_a_chain_of_one() {
    let dir = tempfile::tempdir().unwrap();
    let (own, other) = (etcd_like(), etcd_like());
    for version in [TlsVersion::Tls12, TlsVersion::Tls13] {
        let options = TlsOptions {
            min_version: Some(version),
            max_version: Some(version),
            ..serving(dir.path(), &own, &own)
        };
        connect(&options, Some(&own)).await.unwrap();
        assert!(connect(&options, Some(&other)).await.is_err(), "the same names, another key");
        assert!(connect(&options, None).await.is_err(), "none at all");
    }
}

#[tokio::test]
async fn leaves_without_names_or_with_a_ca_flag_are_accepted_from_the_right_authority_only() {
    let dir = tempfile::tempdir().unwrap();
    let (ca, stranger) = (authority("ca"), authority("ca"));
    let options = serving(dir.path(), &ca, &ca);
    let nameless = || params("", for_clients);
    let flagged = || {
        params("flagged", |params| {
            params.is_ca = IsCa::Ca(BasicConstraints::Unconstrained);
            for_clients(params);
        })
    };
    connect(&options, Some(&signed_by(&ca, nameless()))).await.unwrap();
    connect(&options, Some(&signed_by(&ca, flagged()))).await.unwrap();
    assert!(connect(&options, Some(&signed_by(&stranger, nameless()))).await.is_err());
    assert!(connect(&options, Some(&signed_by(&stranger, flagged()))).await.is_err());

    let only_server = params("s", |params| {
        params.is_ca = IsCa::Ca(BasicConstraints::Unconstrained);
        params.extended_key_usages = vec![ExtendedKeyUsagePurpose::ServerAuth];
    });
    assert!(connect(&options, Some(&signed_by(&ca, only_server))).await.is_err(), "not for clients");
    let over = params("o", |params| {
        params.is_ca = IsCa::Ca(BasicConstraints::Unconstrained);
        params.not_after = date_time_ymd(2020, 1, 1);
    });
    assert!(connect(&options, Some(&signed_by(&ca, over))).await.is_err(), "expired");
    // A certificate without the CA flag cannot issue others.
    let leaf = signed_by(&ca, nameless());
    assert!(connect(&options, Some(&signed_by(&leaf, flagged()))).await.is_err());
}

#[tokio::test]
async fn allowed_names() {
    let dir = tempfile::tempdir().unwrap();
    let ca = authority("ca");
    let named = |name: &str| {
        signed_by(
            &ca,
            params(name, |params| {
                for_clients(params);
                params.subject_alt_names = vec![
                    SanType::DnsName(Ia5String::try_from(format!("*.{name}.example")).unwrap()),
                    SanType::IpAddress("127.0.0.1".parse().unwrap()),
                ];
            }),
        )
    };
    let options = TlsOptions { allowed_cns: vec!["good".into()], ..serving(dir.path(), &ca, &ca) };
    connect(&options, Some(&named("good"))).await.unwrap();
    let error = connect(&options, Some(&named("bad"))).await.unwrap_err();
    assert_eq!(error, "client certificate authentication failed");

    for host in ["a.good.example", "127.0.0.1"] {
        let options = TlsOptions { allowed_hostnames: vec![host.into()], ..serving(dir.path(), &ca, &ca) };
        connect(&options, Some(&named("good"))).await.unwrap();
    }
    let options =
        TlsOptions { allowed_hostnames: vec!["a.good.example".into()], ..serving(dir.path(), &ca, &ca) };
    let error = connect(&options, Some(&named("bad"))).await.unwrap_err();
    assert_eq!(error, "client certificate authentication failed");

    let both = TlsOptions { allowed_cns: vec!["x".into()], ..options };
    assert!(both.server_config(&[]).is_err());
}

#[tokio::test]
async fn an_expired_list_still_revokes() {
    let dir = tempfile::tempdir().unwrap();
    let ca = authority("ca");
    let numbered = |serial: u64| {
        signed_by(
            &ca,
            params("c", |params| {
                for_clients(params);
                params.serial_number = Some(SerialNumber::from(serial));
            }),
        )
    };
    let list = CertificateRevocationListParams {
        this_update: date_time_ymd(2020, 1, 1),
        next_update: date_time_ymd(2020, 2, 1),
        crl_number: SerialNumber::from(1),
        issuing_distribution_point: None,
        revoked_certs: vec![RevokedCertParams {
            serial_number: SerialNumber::from(300),
            revocation_time: date_time_ymd(2020, 1, 1),
            reason_code: None,
            invalidity_date: None,
        }],
        key_identifier_method: KeyIdMethod::Sha256,
    };
    let list = list.signed_by(&Issuer::from_params(&ca.params, &ca.key)).unwrap();
    let crl_file = write(dir.path(), "crl.der", list.der());
    let options = TlsOptions { crl_file: Some(crl_file.clone()), ..serving(dir.path(), &ca, &ca) };
    let acceptor = tokio_rustls::TlsAcceptor::from(options.server_config(&[]).unwrap());
    handshake(&acceptor, Some(&numbered(301))).await.unwrap();
    let error = handshake(&acceptor, Some(&numbered(300))).await.unwrap_err();
    assert!(error.contains("012c revoked"), "{error}");
    // PEM works too, as in etcd 3.5, but not if one of its lists is cut off.
    let pem = list.pem().unwrap();
    std::fs::write(&crl_file, &pem).unwrap();
    handshake(&acceptor, Some(&numbered(301))).await.unwrap();
    handshake(&acceptor, Some(&numbered(300))).await.unwrap_err();
    std::fs::write(&crl_file, format!("{pem}{}", &pem[..99])).unwrap();
    handshake(&acceptor, Some(&numbered(301))).await.unwrap_err();
    // The list is reloaded for the next connection. While it is corrupt, every client is rejected.
    std::fs::write(&crl_file, b"nonsense").unwrap();
    handshake(&acceptor, Some(&numbered(301))).await.unwrap_err();
}

#[tokio::test]
async fn a_certificate_rewritten_in_place_is_served_next() {
    let dir = tempfile::tempdir().unwrap();
    let (first, second) = (authority("one"), authority("two"));
    let options = TlsOptions { trusted_ca_file: None, ..serving(dir.path(), &first, &first) };
    let acceptor = tokio_rustls::TlsAcceptor::from(options.server_config(&[]).unwrap());
    assert_eq!(handshake(&acceptor, None).await.unwrap(), first.der);
    write(dir.path(), "cert.pem", &second.pem);
    write(dir.path(), "key.pem", second.key.serialize_pem());
    assert_eq!(handshake(&acceptor, None).await.unwrap(), second.der);
    // The previous pair stays in use while the key does not match the certificate.
    write(dir.path(), "key.pem", first.key.serialize_pem());
    assert_eq!(handshake(&acceptor, None).await.unwrap(), second.der);
    assert!(matches!(options.in_use.check()[..], [CertificateTrouble::Unreadable { .. }]));
    assert!(options.server_config(&[]).unwrap_err().to_string().contains("private key does not match"));
    write(dir.path(), "cert.pem", &first.pem);
    assert_eq!(options.in_use.check(), []);
    assert_eq!(handshake(&acceptor, None).await.unwrap(), first.der);
}

/// 2100-01-01T00:00:00Z.
const END_SECS: i64 = 4_102_444_800;

fn authority_until_2100(name: &str) -> TestCertificate {
    let mut params = authority(name).params;
    params.not_after = date_time_ymd(2100, 1, 1);
    self_signed(&PKCS_ECDSA_P256_SHA256, params)
}

/// Returns, for each trouble, whether it concerns an authority, and its state.
fn troubles(options: &TlsOptions, now_secs: i64) -> Vec<(bool, Validity)> {
    let state = |trouble| match trouble {
        CertificateTrouble::Validity { is_authority, state, .. } => (is_authority, state),
        other => panic!("{other:?}"),
    };
    options.in_use.check_at(now_secs).into_iter().map(state).collect()
}

#[test]
fn certificates_and_authorities_are_reported_from_seven_days_before_their_end() {
    let dir = tempfile::tempdir().unwrap();
    let ending = authority_until_2100("ending");
    let options = serving(dir.path(), &ending, &ending);
    options.server_config(&[]).unwrap();
    assert_eq!(troubles(&options, END_SECS - 604_800), []);
    for (now_secs, state) in [
        (0, Validity::NotYetValid),
        (END_SECS - 604_799, Validity::ExpiresSoon),
        (END_SECS, Validity::ExpiresSoon),
        (END_SECS + 1, Validity::Expired),
    ] {
        assert_eq!(troubles(&options, now_secs), [(false, state), (true, state)]);
    }
}

#[tokio::test]
async fn an_old_authority_in_a_bundle_is_reported_once_a_client_needs_it() {
    let dir = tempfile::tempdir().unwrap();
    let (old, new) = (authority_until_2100("old"), authority("new"));
    let bundle = write(dir.path(), "bundle.pem", [&*old.pem, &*new.pem].concat());
    let options = TlsOptions { trusted_ca_file: Some(bundle), ..serving(dir.path(), &new, &new) };
    let acceptor = tokio_rustls::TlsAcceptor::from(options.server_config(&[]).unwrap());
    assert_eq!(troubles(&options, END_SECS), []);
    handshake(&acceptor, Some(&signed_by(&old, params("client", for_clients)))).await.unwrap();
    assert_eq!(troubles(&options, END_SECS), [(true, Validity::ExpiresSoon)]);
}

#[test]
fn a_missing_file_has_gos_error_text() {
    let dir = tempfile::tempdir().unwrap();
    let missing = dir.path().join("missing.crt");
    let options = TlsOptions {
        cert_file: Some(missing.clone()),
        key_file: Some(missing.clone()),
        ..Default::default()
    };
    let error = options.server_config(&[]).unwrap_err().to_string();
    assert_eq!(error, format!("open {}: no such file or directory", missing.display()));
}
