//! Follows `docs/install.md` on a machine without etcd.

use support::failure::Outcome;

use super::debian::{Debian, INSTALL_OURS};
use support::guide::Guide;

const BUILD_NEXT_VERSION: &str = "
    dpkg-deb --raw-extract etcd-server_*.deb /tmp/next
    sed -i '/^Version:/s/$/.1/' /tmp/next/DEBIAN/control
    dpkg-deb -Znone --build /tmp/next /tmp/next.deb";

pub fn packages(debian: &Debian, guide: &Guide) -> Outcome {
    println!("-- a fresh installation");
    debian.expect("checksums", &guide.commands("Checksums")?.concat(), ".deb: OK")?;
    debian.expect("install and put", &guide.commands("Debian packages")?.concat(), "greeting\nhello")?;
    debian.expect("the unit is enabled", "systemctl is-enabled etcd", "enabled")?;
    debian.expect("the data is private", "stat -c %U:%a /var/lib/etcd{,/default}", "etcd:700\netcd:700")?;
    debian.run(
        "cd /usr/share; for name in etcd etcdctl etcdutl; do
            ls man/man1/$name.1.gz bash-completion/completions/$name
            ls zsh/vendor-completions/_$name fish/vendor_completions.d/$name.fish
        done
        test -z \"$(dpkg --verify etcd-server etcd-client)\"",
    )?;
    debian.run(&guide.commands("Configure")?.concat())?;
    upgrade(debian)?;
    remove(debian, guide)?;
    debian.reset()
}

fn upgrade(debian: &Debian) -> Outcome {
    debian.run(BUILD_NEXT_VERSION)?;
    debian.run("apt-get install -y /tmp/next.deb")?;
    debian.expect_running("/usr/bin/etcd", "rustc")?;
    debian.expect_greeting("an upgrade keeps the data", "hello")?;
    debian.expect("and the settings", "etcdctl endpoint status -w json", "8589934592")?;
    debian.run("systemctl disable --now etcd; dpkg --install /tmp/next.deb")?;
    let state = "systemctl show -P ActiveState etcd; systemctl show -P UnitFileState etcd";
    debian.expect("a disabled service stays off", state, "inactive\ndisabled")?;
    debian.run("systemctl enable --now etcd").map(drop)
}

fn remove(debian: &Debian, guide: &Guide) -> Outcome {
    let [remove, purge, purge_data] = guide.steps("Remove")?;
    debian.run(&remove)?;
    debian.expect("a removal stops the service", "systemctl show -P ActiveState etcd", "inactive")?;
    debian.expect("and keeps the settings", "cat /etc/default/etcd", "\nETCD_QUOTA_BACKEND_BYTES")?;
    debian.expect("a purge names the kept data", &purge, "Keeping the data")?;
    debian.run("! find /etc -name '*etcd*' | grep .")?;
    debian.run(INSTALL_OURS)?;
    debian.expect_greeting("the data survives both", "hello")?;
    debian.expect("a purge deletes the data on request", &purge_data, "Deleting the data")?;
    debian.run("! ls -A /var/lib/etcd | grep .").map(drop)
}

pub fn tarball(debian: &Debian, guide: &Guide) -> Outcome {
    println!("-- the tarball");
    debian.expect("install", &guide.commands("Tarball")?.concat(), "rustc")?;
    debian.run(&guide.commands("Debug files")?.concat())?;
    debian.run("ls /usr/local/bin/etcd{,ctl,utl}{,.debug} /usr/local/share/man/man1/etcd.1.gz").map(drop)
}
