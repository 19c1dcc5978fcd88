//! Turns the namespaces of this program into a control-plane node with a private `/etc` and `/var/lib`.

use std::path::Path;

use support::failure::{Outcome, ensure};
use support::namespaces::{self, ip};

use crate::static_pod::ADDRESS;

/// Adds the node's address, and mounts overlays from `scratch` so that the host's files stay unchanged.
pub fn set_up(scratch: &Path) -> Outcome {
    ensure!(std::process::id() == 1, "this option is for internal use only");
    ip("link set lo up")?;
    ip(&format!("address add {ADDRESS}/32 dev lo"))?;
    namespaces::overlay_system_folders(scratch)
}
