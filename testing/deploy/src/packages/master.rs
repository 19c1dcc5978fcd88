//! Sets up a master of `docs/cluster.md` from the packages. The suite `guides` runs three, from the tarball's layout.

use support::failure::Outcome;

use super::debian::Debian;
use support::guide::Guide;

/// The machine has only a loopback interface, so this address replaces the guide's.
const ADDRESS: &str = "127.0.0.11";

/// The arguments of `deploy/certificates.sh` for this master. The machine itself has no OpenSSL.
pub const CERTIFICATES: [&str; 2] = ["pki", "master-1=127.0.0.11"];

pub fn check(debian: &Debian) -> Outcome {
    println!("-- a master of the cluster guide");
    let guide = Guide::read("docs/cluster.md")?;
    let script = |heading| guide.commands(heading).map(|blocks| blocks.concat());
    debian.run("tar -xzf etcd-v3.7.5-linux-amd64.tar.gz --strip-components=1 --wildcards '*/deploy/*'")?;
    debian.run(&script("From the Debian packages")?)?;
    debian
        .run(&script("Configure the cluster")?.replace("ADDRESS=10.0.0.11", &format!("ADDRESS={ADDRESS}")))?;
    debian
        .run(&format!("echo ETCD_INITIAL_CLUSTER=master-1=https://{ADDRESS}:2380 >> /etc/etcd/etcd.env"))?;
    debian.run(&script("Start")?)?;
    debian.expect("it serves over TLS", &script("Connect")?, &format!("https://{ADDRESS}:2379"))?;

    let pid = "systemctl show -P MainPID etcd";
    debian.run(&format!("old=$({pid}); dpkg --install etcd-server_*.deb; test $old != $({pid})"))?;
    debian.expect_running("/usr/bin/etcd", "rustc")?;
    debian.run(
        "systemctl disable --now etcd; rm -r /etc/systemd/system/etcd.service /etc/etcd /var/lib/etcd.single",
    )?;
    debian.reset()
}
