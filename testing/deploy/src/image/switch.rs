//! Follows `docs/switch/kubeadm.md` from etcd 3.6 to the image and back, under a running kube-apiserver.

use support::failure::Outcome;

use super::{NAME, control_plane, kubelet, sh};
use crate::transcript::Transcript;
use crate::way_back::WayBack;
use support::guide::Guide;

const VERSIONS: &str = r#"echo $(etcdctl endpoint status -w fields | grep -E '^"(Storage)?Version"' | cut -d'"' -f4 | cut -d. -f1,2)"#;
const OBJECTS: &str = "kubectl get configmaps --output 'jsonpath={.items[*].metadata.name}'";
/// Prints the etcd image that kubeadm derives from the cluster's configuration.
const CONFIGURED_IMAGE: &str = "
    kubectl -n kube-system get configmap kubeadm-config -o 'jsonpath={.data.ClusterConfiguration}' > cluster.yaml
    sed '/^---/q' kubeadm.yaml | cat - cluster.yaml > stored.yaml
    kubeadm config images list --config stored.yaml | grep /etcd:";

pub fn check(container: &str, old_etcd: &str) -> Outcome {
    let _containerd = control_plane::start_containerd()?;
    control_plane::prepare(old_etcd)?;
    kubelet::run_during(container, || {
        let mut apiserver = control_plane::start_apiserver()?;
        follow_guide()?;
        apiserver.ensure_running().map_err(support::failure::Failure)
    })
}

fn follow_guide() -> Outcome {
    let mut transcript = Transcript::new("kubeadm and containerd");
    let guide = Guide::read("docs/switch/kubeadm.md")?;
    let [variables] = guide.steps("Variables")?;
    let run = |script: &str| sh(&format!("{variables}{script}"));
    let follow = |heading: &str| run(&guide.commands(heading)?.concat());

    transcript.expect("server and storage version", run(VERSIONS)?, "3.6 3.6")?;
    let default_image = run(CONFIGURED_IMAGE)?;
    run("cp $MANIFEST original.yaml; kubectl create configmap 1-before")?;
    transcript.remark(&follow("Check")?);
    // containerd adds this label once it has made an image visible to kubelets.
    run(&format!("until ctr -n k8s.io images list name=={NAME} | grep image=managed; do sleep 0.2; done"))?;

    follow("Switch")?;
    // From here on, the way back needs the downgrade.
    run(&format!("until {VERSIONS} | grep '3.7 3.7'; do sleep 0.2; done"))?;
    transcript.expect("switched: kubeadm's image", run(CONFIGURED_IMAGE)?, NAME)?;
    run("kubectl create configmap 2-switched")?;
    transcript.expect("objects", run(OBJECTS)?, "1-before 2-switched")?;
    // A repeated check must not overwrite the saved image line.
    follow("Check")?;

    let way_back = WayBack::read()?;
    run(&way_back.lower_version)?;
    run(&way_back.kubeadm)?;
    transcript.expect("back: server and storage version", run(VERSIONS)?, "3.6 3.6")?;
    transcript.expect("kubeadm's image", run(CONFIGURED_IMAGE)?, &default_image)?;
    run("diff $MANIFEST original.yaml; kubectl create configmap 3-back")?;
    transcript.expect("objects", run(OBJECTS)?, "1-before 2-switched 3-back")?;
    // kube-apiserver may have answered from its cache.
    let keys = run("echo $(etcdctl get --prefix --keys-only /registry/configmaps/default/ | cut -d/ -f5)")?;
    transcript.expect("keys", keys, "1-before 2-switched 3-back")?;
    guide.finish()
}
