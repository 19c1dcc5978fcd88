//! The distributed build of the programs, which goes into the image and the packages.
//!
//! It is the release build with line tables, without the paths of this machine, and with an optimisation profile. The
//! suites run it without the profile, which takes long to record.

use std::fs;
use std::path::{Path, PathBuf};
use std::process::Command;

use crate::shell::{self, command, output, root};
use crate::{Failure, pgo};

pub const NAMES: [&str; 3] = ["etcd", "etcdctl", "etcdutl"];
/// The name of the optimisation profile in a folder of programs that were built with one.
pub const PROFILE: &str = "etcd.profdata";
pub const OPTIONS: &str = "[--profile FILE | --no-profile | --programs DIR] [--out DIR]";

/// The origin of the programs.
pub enum Source {
    /// Build them with a profile that is recorded first.
    NewProfile,
    /// Build them with this profile, which repeats an earlier build.
    Profile(PathBuf),
    NoProfile,
    /// Take them from this folder.
    Built(PathBuf),
}

impl Source {
    /// Parses [`OPTIONS`], and returns the source and the output folder.
    pub fn parse(arguments: &[String]) -> Result<(Source, Option<PathBuf>), Failure> {
        let (mut source, mut out) = (Source::NewProfile, None);
        let mut arguments = arguments.iter();
        while let Some(option) = arguments.next() {
            let mut path = || match arguments.next() {
                Some(path) => Ok(std::path::absolute(path)?),
                None => Err(Failure(format!("{option} needs a path"))),
            };
            match (option.as_str(), &source) {
                ("--out", _) => out = Some(path()?),
                ("--profile", Source::NewProfile) => source = Source::Profile(path()?),
                ("--no-profile", Source::NewProfile) => source = Source::NoProfile,
                ("--programs", Source::NewProfile) => source = Source::Built(path()?),
                _ => return Err(Failure(format!("unexpected {option}; the options are {OPTIONS}"))),
            }
        }
        Ok((source, out))
    }

    /// Returns a folder with each program, stripped, its symbols in `NAME.debug`, and [`PROFILE`] if one was used.
    pub fn programs(&self) -> Result<PathBuf, Failure> {
        match self {
            Source::NewProfile => build_with(&pgo::record()?),
            Source::Profile(profile) => build_with(profile),
            Source::NoProfile => build(&without_profile(), &[]),
            Source::Built(folder) => strip(folder),
        }
    }
}

/// Returns a cargo command that shares its libraries with the build that has no profile.
pub fn cargo(arguments: &[&str]) -> Result<Command, Failure> {
    cargo_in(&without_profile(), arguments, &[])
}

/// Each set of compiler flags has its own target directory, so that the builds do not invalidate each other.
fn without_profile() -> PathBuf {
    shell::target().join("no-profile")
}

fn build_with(profile: &Path) -> Result<PathBuf, Failure> {
    let content =
        fs::read(profile).map_err(|error| Failure(format!("read {}: {error}", profile.display())))?;
    let target = shell::target().join("distributed");
    let copy = target.join("bin").join(PROFILE);
    // Cargo rebuilds everything when the profile's path or time changes.
    if !fs::read(&copy).is_ok_and(|old| old == content) {
        fs::create_dir_all(target.join("bin"))?;
        fs::write(&copy, content)?;
    }
    let folder = build(&target, &pgo::flags(&copy))?;
    pgo::check_match(&target.join("release/etcd"), &copy)?;
    Ok(folder)
}

fn build(target: &Path, flags: &[String]) -> Result<PathBuf, Failure> {
    // Not `--workspace`: the tests enable more features of the libraries.
    shell::run("build ours", &mut cargo_in(target, &["build", "--release", "--locked"], flags)?)?;
    let folder = target.join("bin");
    fs::create_dir_all(&folder)?;
    // Concurrent suites would write the same files.
    let lock = fs::File::create(target.join("strip.lock"))?;
    lock.lock()?;
    for name in NAMES {
        let (program, stripped) = (target.join("release").join(name), folder.join(name));
        if !shell::is_newer(&stripped, &program) {
            split(&program, &stripped)?;
        }
    }
    Ok(folder)
}

/// Strips programs that are already built. A folder that has the debug files is returned as it is.
fn strip(built: &Path) -> Result<PathBuf, Failure> {
    if NAMES.iter().all(|name| built.join(name).with_extension("debug").exists()) {
        return Ok(built.to_owned());
    }
    let folder = shell::target().join("stripped");
    fs::create_dir_all(&folder)?;
    NAMES.iter().try_for_each(|name| split(&built.join(name), &folder.join(name)))?;
    Ok(folder)
}

/// Line tables are a compiler flag here: a change to Cargo's profile would rename all symbols, and the optimisation
/// profile would match none.
fn cargo_in(target: &Path, arguments: &[&str], more_flags: &[String]) -> Result<Command, Failure> {
    let home = cargo_home()?;
    let mut flags = vec!["-Cdebuginfo=line-tables-only".to_owned(), "-Cstrip=none".to_owned()];
    // The last matching prefix applies, and the checkout may contain the other folders.
    let (std_sources, std_name) = std_sources()?;
    for (path, name) in
        [(&*root(), "/kelson"), (target, "/target"), (&home, "/cargo"), (&std_sources, &std_name)]
    {
        flags.push(format!("--remap-path-prefix={}={name}", path.display()));
    }
    flags.extend_from_slice(more_flags);
    let mut cargo = shell::cargo(arguments);
    cargo.env("CARGO_TARGET_DIR", target).env("CARGO_ENCODED_RUSTFLAGS", flags.join("\x1f"));
    let (home, target) = (home.display(), target.display());
    cargo.env("CFLAGS", format!("-ffile-prefix-map={home}=/cargo -ffile-prefix-map={target}=/target"));
    Ok(cargo)
}

fn cargo_home() -> Result<PathBuf, Failure> {
    let named = std::env::var_os("CARGO_HOME").map(PathBuf::from);
    let home = named.or_else(|| Some(std::env::home_dir()?.join(".cargo")));
    home.ok_or_else(|| Failure("cannot find Cargo's home: set CARGO_HOME".to_owned()))
}

/// Returns the folder of the component `rust-src`, and the path that rustc records if that is not installed.
fn std_sources() -> Result<(PathBuf, String), Failure> {
    let sysroot = output(&mut command("rustc", &["--print", "sysroot"]))?;
    let version = output(&mut command("rustc", &["--version", "--verbose"]))?;
    let commit = version.lines().find_map(|line| line.strip_prefix("commit-hash: ")).unwrap_or("unknown");
    Ok((Path::new(sysroot.trim()).join("lib/rustlib/src/rust"), format!("/rustc/{commit}")))
}

/// Writes `program` without symbols to `stripped`, with a link to a debug file beside it.
fn split(program: &Path, stripped: &Path) -> Result<(), Failure> {
    let (debug, partial) = (stripped.with_extension("debug"), stripped.with_extension("part"));
    output(command("objcopy", &["--only-keep-debug", "--compress-debug-sections"]).args([program, &debug]))?;
    output(command("objcopy", &["--strip-all", "--add-gnu-debuglink"]).args([&debug, program, &partial]))?;
    // An interrupted run must not leave a file that looks up to date.
    Ok(fs::rename(partial, stripped)?)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_programs_have_one_source() {
        let parse =
            |line: &str| Source::parse(&line.split_whitespace().map(str::to_owned).collect::<Vec<_>>());
        assert!(matches!(parse(""), Ok((Source::NewProfile, None))));
        assert!(
            matches!(parse("--out a --profile b"), Ok((Source::Profile(path), Some(_))) if path.ends_with("b"))
        );
        assert!(parse("--profile").is_err() && parse("--no-profile --profile b").is_err());
    }

    #[test]
    fn a_backtrace_has_lines_only_with_the_debug_file() {
        let folder = tempfile::tempdir().unwrap();
        let path = |name: &str| folder.path().join(name);
        let source = "fn main() {\n print!(\"{}\", std::backtrace::Backtrace::force_capture()) }";
        fs::write(path("trace.rs"), source).unwrap();
        output(command("rustc", &["-Cdebuginfo=line-tables-only", "trace.rs"]).current_dir(&folder)).unwrap();
        split(&path("trace"), &path("stripped")).unwrap();

        let backtrace = || output(&mut Command::new(path("stripped"))).unwrap();
        assert!(backtrace().contains("trace.rs:2"), "{}", backtrace());
        fs::remove_file(path("stripped.debug")).unwrap();
        assert!(!backtrace().contains("trace"), "{}", backtrace());
    }
}
