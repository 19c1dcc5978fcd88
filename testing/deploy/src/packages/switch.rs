//! Follows `docs/switch/systemd.md` on a machine that runs Debian's etcd.

use support::failure::Outcome;

use super::debian::{Debian, INSTALL_DEBIANS, INSTALL_OURS};
use crate::way_back::WayBack;
use support::guide::Guide;

/// Changes Debian's settings, and adds a drop-in with a command that needs root.
const CUSTOMISE: &str = "
    echo ETCD_DATA_DIR=/var/lib/etcd/custom >> /etc/default/etcd
    echo DAEMON_ARGS=--quota-backend-bytes=123456789 >> /etc/default/etcd
    mkdir /etc/systemd/system/etcd.service.d
    printf '[Service]\nExecStartPre=touch /root/started\n' > /etc/systemd/system/etcd.service.d/hook.conf
    systemctl daemon-reload
    systemctl restart etcd";

const UNIT_SETTINGS: &str =
    "grep '^[A-Z]' /lib/systemd/system/etcd.service | grep -Ev '^(Description|Documentation)=' | sort";

/// Runs Debian's program on a copy of the stopped member's data.
const OPEN_WITH_DEBIANS: &str = "
    systemctl stop etcd
    cp -a /var/lib/etcd/default /tmp/copy
    ! timeout 60 /tmp/debian-etcd --data-dir /tmp/copy";

pub fn in_one_step(debian: &Debian, guide: &Guide) -> Outcome {
    println!("-- from Debian's etcd in one step");
    let [switch] = guide.steps("In one step")?;
    debian.run(INSTALL_DEBIANS)?;
    debian.wait_for_cluster_version("3.")?;
    debian.run("etcdctl put greeting hello; cp /usr/bin/etcd /tmp/debian-etcd")?;
    debian.run(&format!("{UNIT_SETTINGS} > /tmp/debian-unit"))?;
    debian.run(&switch)?;
    debian.run(&format!("{UNIT_SETTINGS} | diff /tmp/debian-unit -"))?;
    expect_switched(debian, "hello")?;

    debian.wait_for_cluster_version("3.7")?;
    debian.expect("Debian's etcd cannot take the data back", OPEN_WITH_DEBIANS, "downgrade")?;
    debian.run(&WayBack::read()?.to_copy)?;
    debian.expect_running("/usr/bin/etcd", "go1")?;
    debian.expect_greeting("but it opens the copy", "hello")?;
    debian.reset()
}

pub fn over_etcd_3_6(debian: &Debian, guide: &Guide) -> Outcome {
    println!("-- from Debian's etcd over 3.6");
    let [run_3_5, run_3_6, install] = guide.steps("Over etcd 3.6")?;
    debian.run(INSTALL_DEBIANS)?;
    debian.run(CUSTOMISE)?;
    debian.wait_for_cluster_version("3.")?;
    debian.run("etcdctl put greeting hello")?;
    debian.run(&run_3_5)?;
    debian.wait_for_cluster_version("3.5")?;
    debian.expect("data of 3.5 is refused", &format!("! {INSTALL_OURS}"), "custom holds data of etcd 3.5")?;
    debian.run(&run_3_6)?;
    debian.wait_for_cluster_version("3.6")?;
    switch_and_go_back(debian, guide)?;

    debian.expect("the packages report the overridden program", &install, "does not run this package's")?;
    expect_switched(debian, "again")?;
    debian.run("rm /root/started; systemctl restart etcd; test -e /root/started")?;
    debian.expect("settings and drop-ins apply", "etcdctl endpoint status -w json", "123456789")?;
    debian.run("apt-get purge -y etcd-server; test -s /var/lib/etcd/custom/member/snap/db")?;
    debian.reset()?;
    debian.run("! find /etc -name '*etcd*' | grep .").map(drop)
}

fn switch_and_go_back(debian: &Debian, guide: &Guide) -> Outcome {
    debian.expect("check switch", &guide.commands("Check")?.concat(), "Ready")?;
    debian.run(&guide.commands("Switch")?.concat())?;
    debian.expect_running("/usr/local/bin/etcd", "rustc")?;
    debian.expect_greeting("Kelson has the key of Debian's etcd", "hello")?;
    debian.run("etcdctl put greeting again")?;
    debian.wait_for_cluster_version("3.7")?;

    let way_back = WayBack::read()?;
    let with_our_etcdctl = |script: &str| debian.run(&format!("PATH=$PWD/kelson:$PATH\n{script}"));
    let storage_version = "kelson/etcdctl endpoint status -w fields | grep StorageVersion";
    debian.wait_for(storage_version, "3.7")?;
    with_our_etcdctl(&way_back.lower_version)?;
    debian.expect("the storage version is lowered", storage_version, "3.6")?;
    with_our_etcdctl(&way_back.systemd)?;
    debian.expect_running("/usr/local/bin/etcd", "Version: 3.6")?;
    debian.expect_greeting("etcd 3.6 has Kelson's write", "again")
}

/// Purges all removed packages, and checks that our package still finds the key on disk.
fn expect_switched(debian: &Debian, greeting: &str) -> Outcome {
    debian.expect_running("/usr/bin/etcd", "rustc")?;
    debian.run("apt-get purge -y '?config-files'; systemctl restart etcd")?;
    debian.expect_greeting("the key survives a purge of all removed packages", greeting)
}
