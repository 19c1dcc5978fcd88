//! Checks the decoder against the samples in the module `k8s.io/api`: each kind with every field set, in protobuf and
//! in YAML.

use std::fs;
use std::path::Path;

use k8s::{Document, Secrets};
use support::failure::{During, Outcome, ensure};

use super::first_difference;

/// Kinds with metadata that are only sent, to webhooks and in discovery.
const NEVER_STORED: [&str; 2] = ["ImageReview", "APIGroupDiscovery"];

pub fn check(folder: &Path) -> Outcome {
    let (mut count, mut faults) = (0, Vec::new());
    for entry in fs::read_dir(folder).during(folder.display())? {
        let path = entry?.path();
        if path.extension().is_none_or(|extension| extension != "pb") {
            continue;
        }
        let expected = fs::read_to_string(path.with_extension("yaml")).during(path.display())?;
        // Options and other types without ObjectMeta are never stored.
        let is_object = expected.contains("\n  managedFields:\n");
        if !is_object || NEVER_STORED.iter().any(|kind| expected.contains(&format!("\nkind: {kind}\n"))) {
            continue;
        }
        let document = Document::decode(b"", &fs::read(&path).during(path.display())?, Secrets::Shown);
        let difference = first_difference(&document.to_yaml(), &expected);
        faults.extend(difference.map(|lines| format!("{}: {lines}", path.display())));
        count += 1;
    }
    ensure!(count > 0, "{} has no samples", folder.display());
    ensure!(faults.is_empty(), "{} of {count} samples differ\n{}", faults.len(), faults.join("\n"));
    println!("{count} samples are decoded exactly");
    Ok(())
}
