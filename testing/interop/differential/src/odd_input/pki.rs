//! Well-formed keys, certificates and a revocation list, made by `openssl`.
//!
//! `support` does not make them, because the cases convert them with `openssl` into formats that its library lacks.

use std::ffi::OsStr;
use std::path::Path;
use std::process::Command;
use std::{fs, io};

use support::failure::ensure;
use tempfile::TempDir;

use super::{Outcome, text};

/// File name, key and alternative names of each certificate that `ca.crt` issues.
const CERTIFICATES: [(&str, &str, &str); 7] = [
    ("ec", "ec", "IP:127.0.0.1"),
    ("rsa", "rsa", "IP:127.0.0.1"),
    ("ed", "ed", "IP:127.0.0.1"),
    ("elsewhere", "ec", "IP:127.0.0.9"),
    ("localhost", "ec", "DNS:localhost"),
    ("dot", "ec", "DNS:a.test."),
    ("names", "ec", "DNS:A.test,DNS:*.b_c.test,IP:::1"),
];

const CONFIG: &str = "[req]\ndistinguished_name=dn\n[dn]\n\
    [ca]\ndefault_ca=own\n[own]\ndatabase=index\ncrlnumber=number\ndefault_md=sha256\n\
    certificate=ca.crt\nprivate_key=ca.key\n";

pub struct Pki(TempDir);

impl Pki {
    pub fn generate() -> Result<Pki, String> {
        let pki = Pki(TempDir::new().map_err(text)?);
        for (name, content) in [("openssl.cnf", CONFIG), ("index", ""), ("number", "01\n")] {
            fs::write(pki.0.path().join(name), content).map_err(text)?;
        }
        let curve = "EC -pkeyopt ec_paramgen_curve:P-256";
        for (name, algorithm) in [("ca", curve), ("ec", curve), ("rsa", "RSA"), ("ed", "ED25519")] {
            pki.openssl(&format!("genpkey -algorithm {algorithm} -out {name}.key"))?;
        }
        let issue = "req -config openssl.cnf -x509 -new -days 2";
        pki.openssl(&format!(
            "{issue} -key ca.key -subj /CN=ca -addext basicConstraints=CA:TRUE -out ca.crt"
        ))?;
        for (name, key, names) in CERTIFICATES {
            pki.openssl(&format!(
                "{issue} -CA ca.crt -CAkey ca.key -key {key}.key -subj /O={name} \
                 -addext subjectAltName={names} -out {name}.crt"
            ))?;
        }
        pki.openssl("ca -config openssl.cnf -revoke elsewhere.crt")?;
        pki.openssl("ca -config openssl.cnf -gencrl -crldays 2 -out crl.pem")?;
        pki.openssl("crl -in crl.pem -outform DER -out crl.der")?;
        Ok(pki)
    }

    pub fn openssl(&self, arguments: &str) -> Outcome {
        self.run("openssl", arguments.split(' '))
    }

    /// Runs a program in the directory of the files and returns its output.
    pub fn run(&self, program: &str, arguments: impl Iterator<Item = impl AsRef<OsStr>>) -> Outcome {
        let output = Command::new(program).args(arguments).current_dir(&self.0).output();
        let output = output.map_err(|error| format!("this suite needs {program}: {error}"))?;
        ensure!(output.status.success(), "{program}: {}", String::from_utf8_lossy(&output.stderr).trim());
        Ok(String::from_utf8_lossy(&output.stdout).into_owned())
    }

    pub fn read(&self, name: &str) -> Result<Vec<u8>, String> {
        fs::read(self.0.path().join(name)).map_err(text)
    }

    pub fn copy_to(&self, dir: &Path) -> io::Result<()> {
        for entry in fs::read_dir(&self.0)? {
            let entry = entry?;
            fs::copy(entry.path(), dir.join(entry.file_name()))?;
        }
        Ok(())
    }
}
