//! Checks that each link between the project's Markdown files leads to a file, and to a heading if it names one.

use std::fs;
use std::path::Path;

use crate::Failure;
use crate::shell::{command, output, root};

pub fn faults() -> Result<Vec<String>, Failure> {
    let mut faults = Vec::new();
    for name in output(&mut command("git", &["ls-files", "*.md"]))?.lines() {
        let page = root().join(name);
        // A page may have been deleted since the last commit.
        let text = fs::read_to_string(&page).unwrap_or_default();
        let broken = targets(&text).filter(|target| !exists(&page, target));
        faults.extend(broken.map(|target| format!("{name}: the link to {target} leads nowhere")));
    }
    Ok(faults)
}

fn targets(text: &str) -> impl Iterator<Item = &str> {
    let targets = text.split("](").skip(1).filter_map(|rest| Some(rest.split_once(')')?.0));
    targets.filter(|target| !target.contains("://"))
}

fn exists(page: &Path, target: &str) -> bool {
    let (file, anchor) = target.split_once('#').unwrap_or((target, ""));
    let file = if file.is_empty() { page.to_owned() } else { page.with_file_name(file) };
    let has_anchor = |text: String| text.lines().filter_map(anchor_of).any(|found| found == anchor);
    if anchor.is_empty() { file.exists() } else { fs::read_to_string(file).is_ok_and(has_anchor) }
}

/// Returns the anchor that GitHub gives a heading, or `None` if the line is no heading.
fn anchor_of(line: &str) -> Option<String> {
    let heading = line.strip_prefix('#')?.trim_start_matches('#').trim().to_lowercase().replace(' ', "-");
    Some(heading.chars().filter(|&c| c.is_alphanumeric() || c == '-' || c == '_').collect())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_link_needs_its_file_and_its_heading() {
        let folder = tempfile::tempdir().unwrap();
        let page = folder.path().join("a.md");
        fs::write(&page, "## Other systems, and `arm64`\n").unwrap();
        let text = "[1](a.md) [2](#other-systems-and-arm64) [3](https://etcd.io) [4](b.md) [5](a.md#other)";
        assert_eq!(
            targets(text).filter(|target| !exists(&page, target)).collect::<Vec<_>>(),
            ["b.md", "a.md#other"]
        );
    }
}
