//! The licence texts and copyright notices that must accompany the programs.

use std::collections::BTreeMap;
use std::fs;

use super::libraries::Library;
use super::tree;
use crate::Failure;

const INTRODUCTION: &str = "\
Kelson's programs contain Rust's standard library (MIT OR Apache-2.0, by The Rust Project Developers) and the
crates below. The crates' licence files follow the list.

etcdctl also contains a table of Kubernetes' API types, derived from k8s.io/api, apimachinery, apiextensions-api and
kube-aggregator (Apache-2.0, Copyright The Kubernetes Authors).

";

/// Lists the third-party crates, and then each distinct licence file once. Subdirectories are searched too,
/// because bundled C libraries have their own licences.
pub fn text(libraries: &[Library]) -> Result<String, Failure> {
    let mut out = INTRODUCTION.to_owned();
    let mut paths_by_text = BTreeMap::<String, Vec<String>>::new();
    for library in libraries.iter().filter(|library| library.checksum.is_some()) {
        out += &format!("{}: {}\n", library.id(), library.licence);
        let mut files = tree::files(&library.sources)?;
        files.retain(|path| is_notice(path));
        if files.is_empty() {
            out += "    The crate has no licence file; the standard text applies.\n";
            out.extend(library.authors.iter().map(|author| format!("    Author: {author}\n")));
        }
        for path in files {
            let text = String::from_utf8_lossy(&fs::read(library.sources.join(&path))?).trim_end().to_owned();
            paths_by_text.entry(text).or_default().push(format!("{}/{path}", library.id()));
        }
    }
    let rule = "=".repeat(80);
    out.extend(
        paths_by_text.iter().map(|(text, paths)| format!("\n{rule}\n{}\n{rule}\n{text}\n", paths.join("\n"))),
    );
    Ok(out)
}

fn is_notice(path: &str) -> bool {
    let prefixes = ["LICENSE", "LICENCE", "UNLICENSE", "COPYING", "COPYRIGHT", "NOTICE"];
    let has_prefix = |name: &str| prefixes.iter().any(|prefix| name.to_uppercase().starts_with(prefix));
    path.split('/').any(has_prefix) && !path.ends_with(".rs")
}
