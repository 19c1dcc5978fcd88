//! `cargo xtask image`: builds the container image as an OCI archive; see `docs/image.md`.

mod archive;
mod debian;
mod rootfs;

use std::fs;

use crate::{Command, Failure, programs, shell};

pub const COMMAND: Command = Command {
    name: "image",
    about: "build the container image as an OCI archive [--programs DIR] [--out DIR]",
    run: image,
};

/// kubeadm appends `/etcd` to its `imageRepository`.
const REPOSITORY: &str = "localhost/kelson/etcd";
/// kubeadm reads etcd's version from the tag.
const TAG: &str = "3.7.5-0";

fn image(arguments: &[String]) -> Result<(), Failure> {
    let (mut ready, mut out) = (None, std::path::absolute(shell::target().join("image"))?);
    for option in arguments.chunks(2) {
        match option {
            [name, folder] if name == "--programs" => ready = Some(std::path::absolute(folder)?),
            [name, folder] if name == "--out" => out = std::path::absolute(folder)?,
            _ => return Err(Failure(format!("{}: expected --programs DIR or --out DIR", option[0]))),
        }
    }
    let programs = ready.map_or_else(programs::stripped, |folder| programs::strip(&folder))?;
    // `deploy/Containerfile` copies `rootfs` from this folder.
    let parts = out.join("kelson-image.parts");
    if parts.exists() {
        fs::remove_dir_all(&parts)?;
    }
    let (rootfs, archive) = (parts.join("rootfs"), out.join("kelson-image.tar"));
    rootfs::fill(&rootfs, &programs)?;
    let digest = archive::write(&rootfs, &parts.join("layout"), &archive)?;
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
