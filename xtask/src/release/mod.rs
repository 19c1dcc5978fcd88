//! `cargo xtask release`: builds the files of a release. `docs/install.md` lists them.
//!
//! Needs Debian's `dpkg-dev`. The same commit, compilers and optimisation profile give the same bytes.

mod completions;
mod debian;
pub mod libraries;
mod manual;
pub mod notices;
mod sbom;
mod tree;

use std::fs;
use std::path::{Path, PathBuf};

use crate::programs::{NAMES as PROGRAMS, PROFILE, Source};
use crate::shell::{self, command, output, root};
use crate::{Command, Failure, help};
use tree::Tree;

pub const COMMAND: Command = Command {
    name: "release",
    about: "build tarballs, Debian packages, an SBOM and checksums in target/dist [--profile FILE | --no-profile | --programs DIR] [--out NEW-DIR]",
    run: release,
};

const KELSON_VERSION: &str = env!("CARGO_PKG_VERSION");
const NOTICES: &str = "THIRD-PARTY-NOTICES";

struct Release {
    /// The directory with the stripped programs and their debug files.
    programs: PathBuf,
    /// The version that `etcd --version` prints.
    etcd_version: String,
    /// Go's name of the architecture, such as `amd64`.
    architecture: String,
    /// The time stamp of all archived files, since 1970.
    time_secs: String,
    /// The directory in which archives are laid out.
    staging: PathBuf,
    /// The directory for the finished files.
    dist: PathBuf,
}

fn release(arguments: &[String]) -> Result<(), Failure> {
    let (source, out) = Source::parse(arguments)?;
    // The programs come first: a profile that is given may lie in the output directory, which is replaced.
    let release = Release::new(source.programs()?, create_dist(out.as_deref())?)?;
    let libraries = libraries::linked()?;
    let notices = notices::text(&libraries)?;
    release.write_tarball(&notices)?;
    release.write_debug_tarball()?;
    debian::write_packages(&release, &notices)?;
    let sbom = format!("{:#}\n", sbom::document(&libraries));
    fs::write(release.dist.join(format!("{}.cdx.json", release.name())), sbom)?;
    if release.programs.join(PROFILE).exists() {
        fs::copy(release.programs.join(PROFILE), release.dist.join(format!("{}.profdata", release.name())))?;
    }
    fs::remove_dir_all(&release.staging)?;
    release.write_checksums()?;
    println!("the release is in {}", release.dist.display());
    Ok(())
}

/// Creates the output directory. Only the default one is replaced if it exists.
fn create_dist(out: Option<&Path>) -> Result<PathBuf, Failure> {
    let dist = std::path::absolute(out.unwrap_or(&shell::target().join("dist")))?;
    if out.is_none() && dist.exists() {
        fs::remove_dir_all(&dist)?;
    }
    fs::create_dir(&dist).map_err(|error| Failure(format!("create {}: {error}", dist.display())))?;
    Ok(dist)
}

impl Release {
    fn new(programs: PathBuf, dist: PathBuf) -> Result<Release, Failure> {
        let version = help::run(&programs, &["etcd", "--version"])?;
        let field = |prefix: &str| {
            let value = version.lines().find_map(|line| line.strip_prefix(prefix)).map(str::to_owned);
            value.ok_or_else(|| Failure(format!("`etcd --version` does not print {prefix:?}")))
        };
        let time_secs = match std::env::var("SOURCE_DATE_EPOCH") {
            Ok(time) => time,
            Err(_) => output(&mut command("git", &["log", "-1", "--format=%ct"]))
                .map_err(|Failure(text)| Failure(format!("{text}Without git, set SOURCE_DATE_EPOCH.")))?,
        };
        Ok(Release {
            programs,
            etcd_version: field("etcd Version: ")?,
            architecture: field("Go OS/Arch: linux/")?,
            time_secs: time_secs.trim().to_owned(),
            staging: dist.join("staging"),
            dist,
        })
    }

    /// Compat: installation scripts expect this name for the tarball and for its top directory.
    fn name(&self) -> String {
        format!("etcd-v{}-linux-{}", self.etcd_version, self.architecture)
    }

    /// Formats the time stamp with an option of `date`.
    fn date(&self, format: &str) -> Result<String, Failure> {
        let time = format!("--date=@{}", self.time_secs);
        Ok(output(&mut command("date", &["--utc", &time, format]))?.trim().to_owned())
    }

    /// Adds a program's man page and completion scripts under the directory `share`.
    fn add_help(&self, tree: &Tree, share: &str, zsh_folder: &str, program: &str) -> Result<(), Failure> {
        let topics = help::topics(&self.programs, program)?;
        let page = manual::page(program, &topics, &self.date("--iso-8601")?);
        tree.write_compressed(&format!("{share}/man/man1/{program}.1"), page)?;
        for (shell, path) in [
            ("bash", format!("{share}/bash-completion/completions/{program}")),
            ("zsh", format!("{share}/zsh/{zsh_folder}/_{program}")),
            ("fish", format!("{share}/fish/vendor_completions.d/{program}.fish")),
        ] {
            let script = match program {
                "etcd" => completions::script(shell, &topics),
                _ => help::run(&self.programs, &[program, "completion", shell])?,
            };
            tree.write(&path, script)?;
        }
        Ok(())
    }

    fn write_tarball(&self, notices: &str) -> Result<(), Failure> {
        let tree = Tree(self.staging.join(self.name()));
        for program in PROGRAMS {
            tree.copy(program, &self.programs.join(program))?;
            self.add_help(&tree, "share", "site-functions", program)?;
        }
        for name in ["README.md", "LICENSE", "CHANGELOG.md", "SECURITY.md", "docs", "deploy"] {
            tree.copy(name, &root().join(name))?;
        }
        fs::remove_dir_all(tree.0.join("deploy/debian"))?;
        tree.write(NOTICES, notices)?;
        self.archive(tree, "")
    }

    /// Uses the same top directory as the programs, because debuggers look for `NAME.debug` beside `NAME`.
    fn write_debug_tarball(&self) -> Result<(), Failure> {
        let tree = Tree(self.staging.join(self.name()));
        for name in PROGRAMS.map(|program| format!("{program}.debug")) {
            tree.copy(&name, &self.programs.join(&name))?;
        }
        self.archive(tree, "-debug")
    }

    /// Moves the tree into a tarball.
    fn archive(&self, tree: Tree, suffix: &str) -> Result<(), Failure> {
        tree.normalise(&self.time_secs)?;
        let file = format!("{}{suffix}.tar.gz", self.name());
        let mut tar = command("tar", &["--create", "--gzip", "--format=gnu", "--sort=name"]);
        tar.args(["--owner=0", "--group=0", "--numeric-owner", "--file"]).arg(self.dist.join(&file));
        shell::run(&file, tar.arg(self.name()).current_dir(&self.staging))?;
        Ok(fs::remove_dir_all(tree.0)?)
    }

    fn write_checksums(&self) -> Result<(), Failure> {
        let files = tree::files(&self.dist)?;
        let sums = output(command("sha256sum", &[]).args(files).current_dir(&self.dist))?;
        print!("{sums}");
        Ok(fs::write(self.dist.join("SHA256SUMS"), sums)?)
    }
}
