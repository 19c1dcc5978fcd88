//! Sets up a kubeadm node with containerd, an image of Go's etcd, and kube-apiserver.

use std::path::Path;
use std::process::Command;

use support::failure::Outcome;
use support::log::Capture;
use support::process::Process;

use super::{LAYOUT, WAIT, sh, write};
use crate::{kubeadm, pod};

const OLD_TAG: &str = "3.6.17-0";

/// Starts containerd. Its state and socket have their usual paths, in the node's private `/run`.
pub fn start_containerd() -> Outcome<Process> {
    // This plugin would create a folder in the host's `/opt`.
    write("containerd.toml", "version = 2\ndisabled_plugins = ['io.containerd.internal.v1.opt']\n")?;
    let root = std::path::absolute("containerd")?;
    let mut command = Command::new("containerd");
    start("containerd", command.args(["--config=containerd.toml", "--root"]).arg(root), "ctr version")
}

/// Writes the node's certificates and manifests, and imports the image of `old_etcd` that the manifest names.
pub fn prepare(old_etcd: &str) -> Outcome {
    let config = kubeadm::config(Path::new("."))?;
    // RSA keys take many seconds to generate.
    sh(&format!("echo 'encryptionAlgorithm: ECDSA-P256' >> {config}"))?;
    for name in ["certs all", "kubeconfig super-admin", "control-plane apiserver", "etcd local"] {
        sh(&format!("kubeadm init phase {name} --config {config}"))?;
    }
    let (image, manifest) = (format!("registry.k8s.io/etcd:{OLD_TAG}"), kubeadm::MANIFEST);
    sh(&format!(
        "cp /etc/kubernetes/super-admin.conf /etc/kubernetes/admin.conf
         sed -i 's| image: .*| image: {image}|' {manifest}
         umoci insert --image {LAYOUT}:ours --tag old '{old_etcd}' /usr/local/bin/etcd
         skopeo copy oci:{LAYOUT}:old oci-archive:old.tar:{image}
         ctr --namespace k8s.io images import old.tar"
    ))
    .map(drop)
}

/// Runs the command of kube-apiserver's manifest as a plain process, and uploads kubeadm's configuration.
pub fn start_apiserver() -> Outcome<Process> {
    let pod = pod::read(Path::new("/etc/kubernetes/manifests/kube-apiserver.yaml"))?;
    sh("until curl -sf http://127.0.0.1:2381/readyz; do sleep 0.2; done")?;
    let ready = "kubectl --kubeconfig /etc/kubernetes/admin.conf get --raw /readyz";
    let apiserver = start("kube-apiserver", Command::new(&pod.command[0]).args(&pod.command[1..]), ready)?;
    sh("kubeadm init phase upload-config kubeadm --config kubeadm.yaml")?;
    Ok(apiserver)
}

/// Starts a server and waits until the shell command `ready` succeeds.
fn start(name: &str, command: &mut Command, ready: &str) -> Outcome<Process> {
    let mut server =
        Process::start(name, command, &Path::new(name).with_extension("log"), Capture::AppendAll)?;
    server.wait_until("readiness", WAIT, |_| sh(ready).is_ok())?;
    Ok(server)
}
