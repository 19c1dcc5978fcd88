//! Checks that the packages find and refuse the data of Debian's etcd, however the service is configured.

use support::failure::Outcome;

use super::debian::{Debian, INSTALL_DEBIANS, INSTALL_OURS};

const FOUND: &str = "/var/lib/etcd/moved holds data of etcd 3.";

/// A line of `/etc/default/etcd` for a stopped service, and the expected reason.
const SETTINGS: [(&str, &str); 5] = [
    ("ETCD_DATA_DIR=\"/var/lib/etcd/moved\"", FOUND),
    ("DAEMON_ARGS=\"--data-dir /var/lib/etcd/moved\"", FOUND),
    ("ETCD_CONFIG_FILE=/tmp/etcd.yaml", FOUND),
    ("ETCD_DATA_DIR=moved", "no plain, absolute data directory"),
    ("ETCD_DATA_DIR=/var/lib/etcd/truncated", "No cluster version"),
];

pub fn check(debian: &Debian) -> Outcome {
    println!("-- refusals");
    debian.run(INSTALL_DEBIANS)?;
    debian.wait_for_cluster_version("3.")?;
    debian.run("etcdctl put greeting hello")?;
    debian.expect(
        "Debian's data is refused",
        &format!("! {INSTALL_OURS}"),
        "Upgrade all members to etcd 3.6",
    )?;
    debian.expect_running("/usr/bin/etcd", "go1")?;
    debian.expect_greeting("the key is still served", "hello")?;
    let states =
        "dpkg-query --show --showformat='${db:Status-Abbrev}${source:Package}\n' etcd-server etcd-client";
    debian.expect("both of Debian's packages stay installed", states, "ii etcd\nii etcd\n")?;

    // The unit is disabled, or Debian's script would start it after each refusal.
    debian.run(
        "etcdctl member add second --learner --peer-urls=http://127.0.0.2:2380; systemctl disable --now etcd",
    )?;
    let one_way = "! KELSON_ONE_WAY=yes dpkg --install etcd-server_*.deb";
    debian.expect("a cluster cannot switch in one step", one_way, "A mixed cluster")?;

    debian.run(
        "cd /var/lib/etcd; mv default moved; echo \"data-dir: '$PWD/moved'\" > /tmp/etcd.yaml
        mkdir -p truncated/member/snap; head -c 5000 moved/member/snap/db > truncated/member/snap/db",
    )?;
    for (line, reason) in SETTINGS {
        debian.expect(
            line,
            &format!("echo '{line}' > /etc/default/etcd; ! dpkg --install etcd-server_*.deb"),
            reason,
        )?;
    }
    debian.run(
        "dpkg --remove etcd-server; : > /etc/default/etcd; cd /etc/systemd/system; mkdir etcd.service.d
        printf '[Service]\nEnvironment=ETCD_DATA_DIR=/var/lib/etcd/moved' > etcd.service.d/moved.conf",
    )?;
    debian.expect("a drop-in of a removed package", "! dpkg --install etcd-server_*.deb", FOUND)?;
    debian.reset()
}
