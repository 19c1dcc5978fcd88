//! Runs the real kubeadm to generate etcd's certificates and static pod manifest.

use std::fs;
use std::path::Path;
use std::process::Command;

use support::failure::{During, Outcome};

use crate::shell::succeed;
use crate::static_pod::{ADDRESS, NODE};

/// The path at which kubeadm writes the manifest and a kubelet reads it.
pub const MANIFEST: &str = "/etc/kubernetes/manifests/etcd.yaml";
pub const PKI: &str = "/etc/kubernetes/pki/etcd";

const CERTIFICATES: [&str; 5] =
    ["etcd-ca", "etcd-server", "etcd-peer", "etcd-healthcheck-client", "apiserver-etcd-client"];

/// Writes the certificates below `/etc/kubernetes/pki`.
pub fn certificates(kubeadm: &Path, folder: &Path) -> Outcome {
    let config = config(folder)?;
    for name in CERTIFICATES {
        succeed(Command::new(kubeadm).args(["init", "phase", "certs", name, "--config", &config]))?;
    }
    Ok(())
}

/// Writes [`MANIFEST`].
pub fn manifest(kubeadm: &Path, folder: &Path) -> Outcome {
    let config = config(folder)?;
    succeed(Command::new(kubeadm).args(["init", "phase", "etcd", "local", "--config", &config])).map(drop)
}

/// Replaces the server certificate, as an operator does before it expires.
pub fn renew(kubeadm: &Path, folder: &Path) -> Outcome {
    let config = config(folder)?;
    succeed(Command::new(kubeadm).args(["certs", "renew", "etcd-server", "--config", &config])).map(drop)
}

/// Writes `kubeadm.yaml` into `folder` and returns its path. The file ends with the `ClusterConfiguration`.
pub fn config(folder: &Path) -> Outcome<String> {
    let path = folder.join("kubeadm.yaml");
    let text = format!(
        "apiVersion: kubeadm.k8s.io/v1beta4\nkind: InitConfiguration\n\
         localAPIEndpoint:\n  advertiseAddress: {ADDRESS}\nnodeRegistration:\n  name: {NODE}\n---\n\
         apiVersion: kubeadm.k8s.io/v1beta4\nkind: ClusterConfiguration\nkubernetesVersion: v1.37.3\n"
    );
    fs::write(&path, text).during(path.display())?;
    Ok(path.display().to_string())
}
