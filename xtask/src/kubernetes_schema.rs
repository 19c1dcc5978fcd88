//! `cargo xtask kubernetes-schema`: writes the table by which `crates/k8s` decodes Kubernetes' protobuf.
//!
//! A Go program reads the types of the release that `testing/upstream/kubernetes-next` pins. Then the decoder must
//! reproduce that release's sample of each kind, in which every field is set.

use std::fs;

use crate::shell::{self, root};
use crate::{Command, Failure, upstream};

pub const COMMAND: Command = Command {
    name: "kubernetes-schema",
    about: "write the table of Kubernetes' types in crates/k8s, from the pinned kubernetes-next",
    run: |_| write_and_check(),
};

const PROJECT: &str = "kubernetes-next";

fn write_and_check() -> Result<(), Failure> {
    // The program gets a copy of the pins, because Go adds its imports to them.
    let module = shell::target().join("kubernetes-schema");
    fs::create_dir_all(&module)?;
    for file in ["go.mod", "go.sum"] {
        fs::copy(root().join("testing/upstream").join(PROJECT).join(file), module.join(file))?;
    }
    fs::copy(root().join("xtask/kubernetes-schema/main.go"), module.join("main.go"))?;
    let go = |arguments: &[&str]| {
        let mut go = shell::command("go", arguments);
        go.env("GOTOOLCHAIN", upstream::toolchain(PROJECT)).env("CGO_ENABLED", "0");
        shell::output(go.current_dir(&module))
    };
    let lines = go(&["run", "-mod=mod", "-trimpath", "-buildvcs=false", "."])?;
    let version = go(&["list", "-mod=mod", "-m", "-f={{.Version}}", "k8s.io/kubernetes"])?;
    let header = format!(
        "# The stored types of Kubernetes {}. Written by `cargo xtask kubernetes-schema`; schema.rs describes the format.\n\
         # Derived from k8s.io/api, apimachinery, apiextensions-api and kube-aggregator.\n\
         # Copyright The Kubernetes Authors. Licensed under the Apache License, Version 2.0.\n",
        version.trim()
    );
    fs::write(root().join("crates/k8s/src/schema.txt"), header + &lines)?;
    let api = go(&["list", "-mod=mod", "-m", "-f={{.Dir}}", "k8s.io/api"])?;
    let samples = format!("--samples={}/testdata/HEAD", api.trim());
    shell::run("samples", shell::harness("kubernetes")?.arg(samples))
}
