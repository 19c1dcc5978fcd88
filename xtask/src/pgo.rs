//! Profile-guided optimisation: records how often each part of the server runs under the loads of `testing/bench`.
//!
//! The compiler uses that profile to decide which code to inline and to keep together. It fits only the sources,
//! libraries and compiler that recorded it, so each release records its own.

use std::collections::BTreeSet;
use std::fs;
use std::path::{Path, PathBuf};
use std::process::Command;

use crate::shell::{self, cargo, command, output};
use crate::{Failure, bench};

/// Options of `bench`. Loads with more operations per second run for less time, so that no load dominates the profile.
/// `sizes`, `read-mostly` and `conns1000` must stay out: they measure loads that the profile has not seen.
const LOADS: [&str; 5] = [
    "--members 3 --rows put1-leader,put1-all,put100-leader,put100-all,get-followers --seconds 8",
    "--members 3 --rows txn-all,mixture --seconds 8",
    "--rows put1,put100,get,txn,list1,stream1,watch --seconds 2",
    "--tls --rows put100,get,list4,watch --seconds 2",
    // With `--quick` the store has 200,000 keys. A cold start needs a disk, and `/tmp` may be in memory.
    "--tls --rows start10m,defrag10m --quick --dir /var/tmp",
];

/// The compiler optimises a function for size if the profile says that it never ran. These crates and modules do heavy
/// work that the loads may miss, so their unused functions are left out of the profile.
const NEVER_COLD: [&str; 4] = [
    "apply|bolt|crc32c|lease|mvcc|storage|wal",
    "base64|json_gateway|prost_reflect(7|..)dynamic|serde_json(.|..)(ser|read)|relay",
    "bcrypt|blowfish|sha2",
    "crc32fast|flate2|miniz_oxide",
];

/// Crates on the request path. Each is checked separately, because a change to a crate's build hash renames all its symbols.
const CHECKED_CRATES: [&str; 5] = ["api", "server", "peer", "raft", "mvcc"];

/// Records a profile and returns its path. The last profile is reused unless the server or the recording has changed since.
pub fn record() -> Result<PathBuf, Failure> {
    let tool = llvm_profdata()?;
    output(&mut command("fincore", &["--version"]))
        .map_err(|_| Failure("recording a profile needs fincore: install util-linux-extra".to_owned()))?;
    let folder = shell::target().join("pgo");
    let (etcd, profile) = (build_with_counters(&folder)?, folder.join("etcd.profdata"));
    let recording = output(&mut command("git", &["ls-files", "xtask/src/pgo.rs", "testing/bench/src"]))
        .unwrap_or_default();
    let mut inputs = recording.lines().map(|file| shell::root().join(file)).chain([etcd.clone()]);
    if inputs.all(|input| shell::is_newer(&profile, &input)) {
        return Ok(profile);
    }
    let raw = folder.join("raw");
    if raw.exists() {
        fs::remove_dir_all(&raw)?;
    }
    fs::create_dir_all(&raw)?;
    for load in LOADS {
        let mut bench = bench::optimised()?;
        bench.args(["--only", "ours", "--ours"]).arg(&etcd).args(load.split(' '));
        // With `%c` the counters are mapped to the file, so they survive when the process is killed.
        bench.env("LLVM_PROFILE_FILE", raw.join("%p%c.profraw"));
        shell::run(&format!("record {load}"), &mut bench)?;
    }
    merge(&tool, &raw, &profile)?;
    Ok(profile)
}

/// Returns the compiler flags that apply a profile.
pub fn flags(profile: &Path) -> [String; 2] {
    // The profile has no value data (`vp`).
    [format!("-Cprofile-use={}", profile.display()), "-Cllvm-args=-disable-vp".to_owned()]
}

/// Fails if the profile was recorded for another build. The compiler ignores such a profile without a word.
pub fn check_match(etcd: &Path, profile: &Path) -> Result<(), Failure> {
    let read = |path: &Path| fs::read(path).map(|bytes| String::from_utf8_lossy(&bytes).into_owned());
    match unmatched_crate(&read(etcd)?, &read(profile)?) {
        None => Ok(()),
        Some(name) => Err(Failure(format!(
            "the profile matches no function of the crate `{name}`: use the commit and the compiler that recorded it, or \
             omit --profile"
        ))),
    }
}

fn build_with_counters(folder: &Path) -> Result<PathBuf, Failure> {
    // The same packages as in the release: they decide the features of the libraries, and so the names in the profile.
    let mut build = cargo(&["build", "--release", "--locked", "--bin", "etcd"]);
    build.env("CARGO_TARGET_DIR", folder);
    // Counter relocation enables LLVM's continuous mode (`%c` in `LLVM_PROFILE_FILE`), which does not support
    // value profiling (`vp`).
    let flags = ["-Cprofile-generate", "-Cllvm-args=-runtime-counter-relocation", "-Cllvm-args=-disable-vp"];
    build.env("CARGO_ENCODED_RUSTFLAGS", flags.join("\x1f"));
    // Build scripts are instrumented too. Keep their counters out of the source tree.
    build.env("LLVM_PROFILE_FILE", folder.join("build.profraw"));
    shell::run("build with counters", &mut build)?;
    Ok(folder.join("release").join("etcd"))
}

/// Merges the counters of all runs. Functions that never ran are left out if they belong to [`NEVER_COLD`].
fn merge(tool: &Path, raw: &Path, profile: &Path) -> Result<(), Failure> {
    let merge = |options: &[&str], inputs: &[&Path], merged: &Path| {
        output(Command::new(tool).arg("merge").args(options).args(inputs).arg("--output").arg(merged))
    };
    // In a mangled name, a crate or module stands between lengths, or between `$` and dots.
    let pattern = format!("(^|[0-9$.])({})[0-9.]", NEVER_COLD.join("|"));
    let [listed, others, all] = ["listed", "others", "all"].map(|name| raw.with_extension(name));
    merge(&["--sparse", "--function", &pattern], &[raw], &listed)?;
    merge(&["--no-function", &pattern], &[raw], &others)?;
    merge(&[], &[&listed, &others], &all)?;
    // An interrupted merge must not leave a profile that looks up to date.
    Ok(fs::rename(all, profile)?)
}

fn llvm_profdata() -> Result<PathBuf, Failure> {
    if let Some(tool) = std::env::var_os("LLVM_PROFDATA") {
        return Ok(tool.into());
    }
    let libraries = output(&mut command("rustc", &["--print", "target-libdir"]))?;
    let tool = Path::new(libraries.trim()).with_file_name("bin").join("llvm-profdata");
    let advice = "recording a profile needs llvm-profdata: run `rustup component add llvm-tools`, or set LLVM_PROFDATA";
    tool.exists().then_some(tool).ok_or_else(|| Failure(advice.to_owned()))
}

/// Returns a crate of which the program and the profile share no function. They never share all: a function that was
/// inlined everywhere has no symbol.
fn unmatched_crate(program: &str, profile: &str) -> Option<&'static str> {
    CHECKED_CRATES.into_iter().find(|name| functions(profile, name).is_disjoint(&functions(program, name)))
}

/// Returns the hashes of a crate's mangled function names: `_ZN`, the path, `17h`, 16 hexadecimal digits, `E`.
fn functions<'a>(text: &'a str, name: &str) -> BTreeSet<&'a str> {
    let prefix = format!("_ZN{}{name}", name.len());
    let is_hash = |hash: &&str| hash.bytes().all(|byte| byte.is_ascii_hexdigit());
    let hash = |rest: &'a str| rest.split("17h").skip(1).filter_map(|tail| tail.get(..16)).find(is_hash);
    text.split(&prefix).skip(1).filter_map(hash).collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    fn symbols(hash: &str) -> String {
        CHECKED_CRATES.map(|name| format!("_ZN{}{name}17handle_connection17h{hash}E\0", name.len())).concat()
    }

    #[test]
    fn a_profile_of_another_build_is_noticed() {
        let (profile, renamed) = (symbols("7d03b5ca54a20716"), symbols("55299ff73963a3dc"));
        assert_eq!(unmatched_crate(&profile, &profile), None);
        assert_eq!(unmatched_crate(&renamed, &profile), Some("api"));
    }
}
