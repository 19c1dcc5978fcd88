//! `.ci/run` must not report success for a section that did not run.

#![allow(clippy::unwrap_used)]

use std::os::unix::fs::symlink;
use std::path::Path;
use std::process::Command;

/// Runs the script with stand-ins for all tools, of which one xtask fails. Returns whether it succeeded.
fn passes(sections: &[&str], failing: &str) -> bool {
    let tools = tempfile::tempdir().unwrap();
    for tool in ["cc", "make", "git", "go", "ip", "curl", "npm", "rustup", "rustc", "apt-get", "sudo"] {
        symlink("/bin/true", tools.path().join(tool)).unwrap();
    }
    let package = Path::new(env!("CARGO_MANIFEST_DIR"));
    symlink(package.join("tests/fake-cargo"), tools.path().join("cargo")).unwrap();
    let mut script = Command::new("bash");
    script.arg(package.join("../.ci/run")).args(sections);
    script.env("PATH", format!("{}:/usr/bin:/bin", tools.path().display()));
    let output = script.env("FAILING", failing).output().unwrap();
    assert_eq!(String::from_utf8_lossy(&output.stdout).contains("all done"), output.status.success());
    output.status.success()
}

#[test]
fn a_section_passes_only_if_xtask_does() {
    assert!(passes(&["interop"], "none"));
    assert!(!passes(&["interop"], "interop"));
}

#[test]
fn sections_that_run_side_by_side_must_all_pass() {
    assert_eq!(
        ["none", "interop", "deploy", "chaos", "ui"]
            .map(|failing| passes(&["interop", "deploy", "chaos", "ui"], failing)),
        [true, false, false, false, false]
    );
}

#[test]
fn a_build_that_fails_in_the_background_fails_its_section() {
    assert_eq!(
        ["none", "ci", "upstream"].map(|failing| passes(&["check", "upstream"], failing)),
        [true, false, false]
    );
}

#[test]
fn a_mistyped_section_fails() {
    assert!(!passes(&["interopp"], "none"));
    assert!(!passes(&[""], "none"));
}
