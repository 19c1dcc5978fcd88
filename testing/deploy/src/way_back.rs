//! The commands of `docs/switch/back.md`, which three suites share.

use support::failure::Outcome;

use support::guide::Guide;

pub struct WayBack {
    /// Lowers the cluster to version 3.6, and waits for the storage version.
    pub lower_version: String,
    pub kubeadm: String,
    pub systemd: String,
    /// Returns to Debian's packages and the copy of their data.
    pub to_copy: String,
}

impl WayBack {
    /// Reads the guide. Fails if it has a block that no field holds.
    pub fn read() -> Outcome<WayBack> {
        let guide = Guide::read("docs/switch/back.md")?;
        let script = |heading| guide.commands(heading).map(|blocks| blocks.concat());
        let way_back = WayBack {
            lower_version: script("2. Lower the version")?,
            kubeadm: script("kubeadm")?,
            systemd: script("systemd")?,
            to_copy: script("After a switch in one step")?,
        };
        guide.finish()?;
        Ok(way_back)
    }
}
