//! Certificates for the cases with TLS.

use std::error::Error;
use std::fs;
use std::path::Path;

use rcgen::{BasicConstraints, CertificateParams, CertifiedIssuer, DnType, IsCa, KeyPair};

/// Writes `ca.crt`, and three certificates for 127.0.0.1 that share the file `key`: `good.crt`, `expired.crt`
/// and the self-signed `foreign.crt`.
pub fn write(folder: &Path) -> Result<(), Box<dyn Error>> {
    let mut params = CertificateParams::default();
    params.is_ca = IsCa::Ca(BasicConstraints::Unconstrained);
    params.distinguished_name.push(DnType::CommonName, "authority");
    let authority = CertifiedIssuer::self_signed(params, KeyPair::generate()?)?;
    fs::write(folder.join("ca.crt"), authority.pem())?;

    let (key, mut params) = (KeyPair::generate()?, CertificateParams::new(["127.0.0.1".to_owned()])?);
    fs::write(folder.join("key"), key.serialize_pem())?;
    fs::write(folder.join("good.crt"), params.signed_by(&key, &authority)?.pem())?;
    fs::write(folder.join("foreign.crt"), params.self_signed(&key)?.pem())?;
    params.not_after = rcgen::date_time_ymd(2001, 1, 1);
    Ok(fs::write(folder.join("expired.crt"), params.signed_by(&key, &authority)?.pem())?)
}
