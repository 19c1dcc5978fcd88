//! Certificates, keys and kubeconfigs, laid out and named as kubeadm does under `/etc/kubernetes/pki`.
//!
//! etcd and the API server have separate CAs, so a certificate for one must not grant access to the other. As
//! with kubeadm, client certificates have no subject alternative names.

use std::fs;
use std::path::{Path, PathBuf};
use std::sync::Arc;

use support::certificates::rcgen::ExtendedKeyUsagePurpose::{self, ClientAuth, ServerAuth};
use support::certificates::rcgen::{DnType, KeyPair};
use support::certificates::{self, Authority, Credentials, KeyKind};
use support::failure::Outcome;

use crate::host::Host;

/// The CAs and the service account key, shared by all control planes as in a kubeadm cluster.
pub struct Authorities {
    kubernetes: Authority,
    etcd: Authority,
    service_account: KeyPair,
}

impl Authorities {
    /// Creates RSA keys, as kubeadm does by default, and writes the CAs to `folder`.
    pub fn create(folder: &Path) -> Outcome<Arc<Authorities>> {
        let create = |name| {
            Authority::from_params(&folder.join(name), certificates::authority_params(name), KeyKind::Rsa)
        };
        let (kubernetes, etcd) = (create("kubernetes")?, create("etcd-ca")?);
        Ok(Arc::new(Authorities { kubernetes, etcd, service_account: KeyKind::Rsa.generate()? }))
    }
}

/// The certificate folder of one control plane.
pub struct Pki {
    folder: PathBuf,
    authorities: Arc<Authorities>,
}

impl Pki {
    /// Creates all certificates and keys except those of the nodes.
    pub fn create(folder: &Path, authorities: &Arc<Authorities>, host: &Host) -> Outcome<Pki> {
        let pki = Pki { folder: folder.to_owned(), authorities: Arc::clone(authorities) };
        let (ca, etcd_ca) = (&authorities.kubernetes, &authorities.etcd);
        ca.copy_to(&pki.path("ca"))?;
        etcd_ca.copy_to(&pki.path("etcd/ca"))?;

        let (name, address) = (host.name.as_str(), host.address.to_string());
        let mut here = vec!["localhost", "127.0.0.1", "::1"];
        if !host.is_loopback() {
            here.push(&address);
        }
        // Members are also clients of their own port and of their peers.
        let member = [&[name], &here[..]].concat();
        pki.issue("etcd/server", etcd_ca, name, None, &[ServerAuth, ClientAuth], &member)?;
        pki.issue("etcd/peer", etcd_ca, name, None, &[ServerAuth, ClientAuth], &member)?;
        let probe = "kube-etcd-healthcheck-client";
        pki.issue("etcd/healthcheck-client", etcd_ca, probe, None, &[ClientAuth], &[])?;
        let apiserver = "kube-apiserver-etcd-client";
        pki.issue("apiserver-etcd-client", etcd_ca, apiserver, None, &[ClientAuth], &[])?;

        let service = ["kubernetes", "kubernetes.default", "kubernetes.default.svc", "10.0.0.1"];
        pki.issue("apiserver", ca, "kube-apiserver", None, &[ServerAuth], &[&service, &here[..]].concat())?;
        pki.client("admin", "kubernetes-admin", Some("system:masters"))?;
        pki.client("controller-manager", "system:kube-controller-manager", None)?;
        pki.client("scheduler", "system:kube-scheduler", None)?;

        fs::write(folder.join("sa.key"), authorities.service_account.serialize_pem())?;
        fs::write(folder.join("sa.pub"), authorities.service_account.public_key_pem())?;
        Ok(pki)
    }

    /// Issues a client certificate from the API server's CA.
    pub fn client(&self, file: &str, common_name: &str, organization: Option<&str>) -> Outcome {
        self.issue(file, &self.authorities.kubernetes, common_name, organization, &[ClientAuth], &[])
    }

    pub fn path(&self, file: &str) -> PathBuf {
        self.folder.join(file)
    }

    /// Returns the files of a client of the API server.
    pub fn credentials(&self, user: &str) -> Credentials {
        let [certificate, key] = ["crt", "key"].map(|extension| self.path(&format!("{user}.{extension}")));
        Credentials { authority: self.path("ca.crt"), certificate, key }
    }

    /// Writes a kubeconfig for `user` into the certificate folder and returns its path.
    pub fn kubeconfig(&self, user: &str, server: &str) -> Outcome<PathBuf> {
        let path = self.folder.join(format!("{user}.conf"));
        let Credentials { authority: ca, certificate, key } = self.credentials(user);
        let config = serde_json::json!({
            "apiVersion": "v1",
            "kind": "Config",
            "clusters": [{"name": "bench", "cluster": {"server": server, "certificate-authority": ca}}],
            "users": [{"name": user, "user": {"client-certificate": certificate, "client-key": key}}],
            "contexts": [{"name": "bench", "context": {"cluster": "bench", "user": user}}],
            "current-context": "bench",
        });
        fs::write(&path, config.to_string())?;
        Ok(path)
    }

    fn issue(
        &self,
        file: &str,
        authority: &Authority,
        common_name: &str,
        organization: Option<&str>,
        usages: &[ExtendedKeyUsagePurpose],
        names: &[&str],
    ) -> Outcome {
        let mut params = certificates::params(common_name, names)?;
        if let Some(organization) = organization {
            params.distinguished_name.push(DnType::OrganizationName, organization);
        }
        params.extended_key_usages = usages.to_vec();
        authority.issue(&self.path(file), &params).map(drop)
    }
}
