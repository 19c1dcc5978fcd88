//! Certificates for members and clients, with the file names that `deploy/` uses.

use std::path::Path;

use support::certificates::{self, Authority, KeyKind};
use support::failure::Outcome;

/// Writes `ca.crt`, and a `.crt` and `.key` for `server`, `peer`, `client` and `stranger`. The last is signed
/// by another CA.
pub fn write(folder: &Path, hosts: &[&str]) -> Outcome {
    let ours = Authority::new(&folder.join("ca"))?;
    let params = certificates::authority_params("another-ca");
    let foreign = Authority::from_params(&folder.join("another-ca"), params, KeyKind::Ecdsa)?;
    for (name, authority, hosts) in [
        ("server", &ours, hosts),
        ("peer", &ours, hosts),
        ("client", &ours, &[]),
        ("stranger", &foreign, &[]),
    ] {
        authority.issue(&folder.join(name), &certificates::params(name, hosts)?)?;
    }
    Ok(())
}
