//! `cargo xtask image`: builds the container image as an OCI archive; see `docs/image.md`.

mod archive;
mod debian;
mod rootfs;

use std::fs;

use crate::programs::{PROFILE, Source};
use crate::{Command, Failure, shell};

pub const COMMAND: Command = Command {
    name: "image",
    about: "build the container image as an OCI archive [--profile FILE | --no-profile | --programs DIR] [--out DIR]",
    run: image,
};

/// kubeadm appends `/etcd` to its `imageRepository`.
const REPOSITORY: &str = "localhost/kelson/etcd";
/// kubeadm reads etcd's version from the tag.
const TAG: &str = "3.7.5-0";

fn image(arguments: &[String]) -> Result<(), Failure> {
    let (source, out) = Source::parse(arguments)?;
    let (programs, out) = (source.programs()?, out.unwrap_or_else(|| shell::target().join("image")));
    // `deploy/Containerfile` copies `rootfs` from this folder.
    let parts = out.join("kelson-image.parts");
    if parts.exists() {
        fs::remove_dir_all(&parts)?;
    }
    let (rootfs, archive) = (parts.join("rootfs"), out.join("kelson-image.tar"));
    rootfs::fill(&rootfs, &programs)?;
    let digest = archive::write(&rootfs, &parts.join("layout"), &archive)?;
    let profile = archive.with_extension("profdata");
    if programs.join(PROFILE).exists() {
        fs::copy(programs.join(PROFILE), profile)?;
    } else if profile.exists() {
        fs::remove_file(profile)?;
    }
    println!("{}\n{REPOSITORY}:{TAG}@{digest}", archive.display());
    Ok(())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_tag_names_the_version_of_the_programs() {
        let (version, _) = TAG.split_once('-').unwrap();
        let source = include_str!("../../../crates/proto/src/version.rs");
        assert!(source.contains(&format!("RELEASE: &str = {version:?}")));
    }
}
