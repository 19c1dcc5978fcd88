//! `cargo xtask upstream`: builds the Go programs that the tests compare with, from the versions pinned in
//! `testing/upstream/<name>`, into `.upstream/<name>`. Programs that are up to date are not built again.

use std::fs;
use std::path::{Path, PathBuf};

use crate::shell::{self, root};
use crate::{Command, Failure};

pub const COMMAND: Command = Command {
    name: "upstream",
    about: "build the Go programs that the interop tests run against [names…]",
    run: upstream,
};

struct Project {
    /// Folder under `testing/upstream` with the `go.mod`, and under `.upstream` with the programs.
    name: &'static str,
    /// Program and Go package.
    programs: &'static [(&'static str, &'static str)],
    /// The version that the linker embeds in the programs; empty for none.
    linked_version: &'static str,
    /// The value of `GOTOOLCHAIN`: `local`, or a release that the `go` command downloads.
    toolchain: &'static str,
    /// Whether it is built when no project is named, as in CI.
    is_default: bool,
}

impl Project {
    const fn new(name: &'static str, programs: &'static [(&'static str, &'static str)]) -> Project {
        Project { name, programs, linked_version: "", toolchain: "local", is_default: true }
    }

    fn is_chosen(&self, names: &[String]) -> bool {
        if names.is_empty() { self.is_default } else { names.iter().any(|name| name == self.name) }
    }
}

const ETCD_PROGRAMS: &[(&str, &str)] = &[
    ("etcd", "go.etcd.io/etcd/server/v3"),
    ("etcdctl", "go.etcd.io/etcd/etcdctl/v3"),
    ("etcdutl", "go.etcd.io/etcd/etcdutl/v3"),
];

const KUBERNETES_PROGRAMS: &[(&str, &str)] = &[
    ("kube-apiserver", "k8s.io/kubernetes/cmd/kube-apiserver"),
    ("kube-controller-manager", "k8s.io/kubernetes/cmd/kube-controller-manager"),
    ("kube-scheduler", "k8s.io/kubernetes/cmd/kube-scheduler"),
    ("kubeadm", "k8s.io/kubernetes/cmd/kubeadm"),
    ("kubectl", "k8s.io/kubernetes/cmd/kubectl"),
];

const PROJECTS: &[Project] = &[
    Project::new("etcd-3.7", ETCD_PROGRAMS),
    Project::new("etcd-3.6", ETCD_PROGRAMS),
    Project::new("etcd-3.5", ETCD_PROGRAMS),
    Project::new("bbolt", &[("bbolt", "go.etcd.io/bbolt/cmd/bbolt")]),
    Project { linked_version: "1.37.3", ..Project::new("kubernetes", KUBERNETES_PROGRAMS) },
    Project {
        linked_version: "1.38.0-rc.0",
        toolchain: "go1.27.3",
        is_default: false,
        ..Project::new("kubernetes-next", KUBERNETES_PROGRAMS)
    },
];

fn upstream(names: &[String]) -> Result<(), Failure> {
    if let Some(unknown) = names.iter().find(|name| !PROJECTS.iter().any(|project| project.name == **name)) {
        let known: Vec<&str> = PROJECTS.iter().map(|project| project.name).collect();
        return Err(Failure(format!("no project {unknown:?}; there are {}", known.join(", "))));
    }
    for project in PROJECTS.iter().filter(|project| project.is_chosen(names)) {
        build(project)?;
    }
    Ok(())
}

/// Returns the folder with a project's programs.
pub fn folder(name: &str) -> PathBuf {
    root().join(".upstream").join(name)
}

/// Returns the value of `GOTOOLCHAIN` that a project needs.
pub fn toolchain(name: &str) -> &'static str {
    PROJECTS.iter().find(|project| project.name == name).map_or("local", |project| project.toolchain)
}

/// Builds a project's programs unless they are up to date, and returns their folder.
pub fn built(name: &str) -> Result<PathBuf, Failure> {
    upstream(&[name.to_owned()])?;
    Ok(folder(name))
}

fn build(project: &Project) -> Result<(), Failure> {
    let source = root().join("testing").join("upstream").join(project.name);
    let target = folder(project.name);
    let pins = pins(project, &source)?;
    let stamp = target.join("pins");
    let all_there = project.programs.iter().all(|(program, _)| target.join(program).is_file());
    if all_there && fs::read_to_string(&stamp).is_ok_and(|built| built == pins) {
        println!("== {}: built already", project.name);
        return Ok(());
    }
    fs::create_dir_all(&target)?;
    let _ = fs::remove_file(&stamp);
    // One `go build` for all programs, so that linking overlaps with compiling.
    let made = target.join("made");
    fs::create_dir_all(&made)?;
    let flags = linker_flags(project.linked_version);
    let mut go = shell::command("go", &["build", "-p", "2", "-trimpath", "-ldflags", &flags, "-o"]);
    // The linker drops the debug information anyway. Other packages keep it, because other builds share them.
    go.arg(&made).arg("-gcflags=k8s.io/...=-dwarf=false");
    go.args(project.programs.iter().map(|(_, package)| package)).current_dir(&source);
    // `go.sum` is complete, so Go must not resolve versions again. The user's other flags are kept.
    let user_flags = std::env::var("GOFLAGS").unwrap_or_default();
    go.env("GOFLAGS", format!("{user_flags} -mod=readonly -buildvcs=false").trim());
    go.env("GOTOOLCHAIN", project.toolchain).env("CGO_ENABLED", "0");
    // The compiler then spends less time on collecting garbage.
    go.env("GOGC", "800").env("GOMEMLIMIT", "3GiB");
    shell::run(project.name, &mut go)?;
    for (program, package) in project.programs {
        fs::rename(made.join(name_of(package)), target.join(program))?;
    }
    fs::remove_dir(made)?;
    fs::write(&stamp, pins)?;
    Ok(())
}

/// Returns the name that Go gives a package's program: the last path element without the major version.
fn name_of(package: &str) -> &str {
    let package = package.strip_suffix("/v3").unwrap_or(package);
    package.rsplit('/').next().unwrap_or(package)
}

/// Returns all inputs of a build. The programs are rebuilt when this text changes.
fn pins(project: &Project, source: &Path) -> Result<String, Failure> {
    let read = |file: &str| {
        let path = source.join(file);
        fs::read_to_string(&path).map_err(|error| Failure(format!("read {}: {error}", path.display())))
    };
    let go = shell::output(shell::command("go", &["version"]).env("GOTOOLCHAIN", project.toolchain))?;
    Ok(format!("{go}{}\n{}{}", linker_flags(project.linked_version), read("go.mod")?, read("go.sum")?))
}

/// Returns the linker flags that embed the version. Kubernetes programs need it for their compatibility
/// checks.
fn linker_flags(version: &str) -> String {
    let mut flags = vec!["-s".to_owned(), "-w".to_owned()];
    if version.is_empty() {
        return flags.join(" ");
    }
    let mut parts = version.split('.');
    let (major, minor) = (parts.next().unwrap_or_default(), parts.next().unwrap_or_default());
    for package in ["k8s.io/component-base/version", "k8s.io/client-go/pkg/version"] {
        for (variable, value) in [
            ("gitVersion", format!("v{version}").as_str()),
            ("gitMajor", major),
            ("gitMinor", minor),
            ("gitTreeState", "clean"),
            ("gitCommit", &"0".repeat(40)),
            ("buildDate", "2026-01-01T00:00:00Z"),
        ] {
            flags.push(format!("-X {package}.{variable}={value}"));
        }
    }
    flags.join(" ")
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_kubernetes_version_is_linked_into_both_packages() {
        let flags = linker_flags("1.37.3");
        assert!(flags.contains("-X k8s.io/component-base/version.gitVersion=v1.37.3"));
        assert!(flags.contains("-X k8s.io/client-go/pkg/version.gitMinor=37"));
        assert_eq!(linker_flags(""), "-s -w");
    }

    #[test]
    fn every_project_has_its_pins() {
        for project in PROJECTS {
            let source = root().join("testing").join("upstream").join(project.name);
            assert!(source.join("go.mod").is_file() && source.join("go.sum").is_file(), "{}", project.name);
        }
    }
}
