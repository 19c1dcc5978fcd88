//! Follows `docs/auth.md` on the three masters.

use support::failure::Outcome;

use super::cluster::Cluster;
use support::guide::Guide;

const AS_APP: &str = "ETCDCTL_CERT=pki/app/client.crt ETCDCTL_KEY=pki/app/client.key";

pub fn run(cluster: &Cluster) -> Outcome {
    let guide = Guide::read("docs/auth.md")?;
    let [turn_on] = guide.steps("Turn it on")?;
    let [reset] = guide.steps("A forgotten root password")?;
    guide.finish()?;

    let (workstation, master) = (&cluster.workstation, &cluster.masters[0]);
    let password = || workstation.output("cat pki/root/password").map(|text| text.trim().to_owned());
    workstation.prints(&turn_on, "Authentication Enabled")?;
    workstation.prints(&format!("{AS_APP} etcdctl put /app/colour red"), "OK")?;
    workstation.fails(&format!("{AS_APP} etcdctl get greeting"), "permission denied")?;
    workstation.fails(&format!("{AS_APP} etcdctl compaction 1"), "permission denied")?;
    master.fails("echo new | etcdctl user passwd root --interactive=false", "user name not found")?;

    let forgotten = password()?;
    master.run(&format!("etcdctl --user root:{forgotten} user list"))?;
    workstation.run(&reset)?;
    master.fails(&format!("etcdctl --user root:{forgotten} user list"), "authentication failed")?;
    cluster.on_all(&format!("etcdctl --user root:{} user list", password()?))
}
