//! Checks that no layer of `crates/server` imports a higher one.

const SOURCE: &str = "crates/server/src/";

/// Lowest first. A layer may import itself and the layers before it.
const LAYERS: [&str; 6] = ["background", "state", "stages", "requests", "tasks", "boot"];

/// Top-level modules, each with the layer that it counts as part of.
const LOOSE: [(&str, &str); 3] = [("error", "background"), ("config", "state"), ("network", "state")];

/// Returns the forbidden imports of one file. `path` is relative to the root of the repository.
pub fn faults(path: &str, source: &str) -> Vec<String> {
    let Some(inside) = path.strip_prefix(SOURCE).filter(|inside| *inside != "lib.rs") else {
        return Vec::new();
    };
    let Some(own) = rank(first_name(inside)) else {
        return vec![format!("{path}: belongs in one of {}", LAYERS.join(", "))];
    };
    let mut faults = Vec::new();
    for (index, line) in source.lines().enumerate() {
        let code = line.split("//").next().unwrap_or(line);
        // A path that names no layer, such as a re-export of the root, would hide where it leads.
        let absolute = code.split("crate::").skip(1).map(|rest| rank(first_name(rest)).unwrap_or(usize::MAX));
        let relative = code.split("super::").skip(1).filter_map(|rest| rank(first_name(rest)));
        if absolute.chain(relative).any(|imported| imported > own) {
            let allowed = LAYERS[..=own].join(", ");
            faults.push(format!("{path}:{}: may only import `crate::<layer>::…` from {allowed}", index + 1));
        }
    }
    faults
}

fn rank(module: &str) -> Option<usize> {
    let own = LOOSE.iter().find(|(loose, _)| *loose == module).map_or(module, |(_, layer)| *layer);
    LAYERS.iter().position(|layer| *layer == own)
}

fn first_name(path: &str) -> &str {
    path.split(|c: char| !c.is_alphanumeric() && c != '_').next().unwrap_or_default()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_imports_from_lower_layers_pass() {
        let count = |source| faults("crates/server/src/stages/log.rs", source).len();
        assert_eq!(
            count("use crate::state::Shared;\nuse crate::error::Error; // crate::boot\nuse super::raft;"),
            0
        );
        for upward in [
            "use crate::requests::Server;",
            "use crate::Server;",
            "use super::super::boot;",
            "use crate::{tasks};",
        ] {
            assert_eq!(count(upward), 1, "{upward}");
        }
        assert_eq!(faults("crates/server/src/background/job.rs", "use crate::state::clock;").len(), 1);
        assert_eq!(faults("crates/server/src/stray.rs", "").len(), 1);
    }
}
