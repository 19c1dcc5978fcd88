//! Checks the release's files on the host, with its `man`, shells and binutils.

use std::collections::BTreeSet;
use std::path::Path;
use std::process::Command;

use serde_json::Value;
use support::failure::{During, Outcome, fail};
use tempfile::TempDir;

use crate::shell::succeed;

/// Command lines, each with its only completion.
const COMPLETIONS: [(&str, &str); 6] = [
    ("etcd --name a --quota", "--quota-backend-bytes"),
    ("etcd gate", "gateway"),
    ("etcd gateway sta", "start"),
    ("etcd gateway start --listen", "--listen-addr"),
    ("etcdctl lease gra", "grant"),
    ("etcdutl snapshot restore --bump", "--bump-revision"),
];

/// Each script prints a shell's completions of the words in `"$@"`. zsh completes only on a terminal, so its
/// `compadd` is replaced.
const SHELLS: [&str; 3] = [
    r#". share/bash-completion/completions/$1
       COMP_WORDS=("$@") COMP_CWORD=$(($# - 1)) COMP_LINE="$*"; COMP_POINT=${#COMP_LINE}
       _$1 || true; echo "${COMPREPLY[@]}""#,
    r#"zsh -fc 'fpath=(share/zsh/site-functions); autoload _$1; words=($@) CURRENT=$# PREFIX=$@[-1]
       compadd() { print -r -- ${(M)@:#$PREFIX*} }; _$1' zsh "$@""#,
    r#"fish --no-config -c "source share/fish/vendor_completions.d/$1.fish; complete -C '$*'" | cut -f 1"#,
];

/// A directory with the contents of both tarballs.
struct Unpacked<'a> {
    folder: TempDir,
    release: &'a Path,
}

pub fn check(release: &Path) -> Outcome {
    println!("-- checksums, debug files, man pages, completions, SBOM and notices");
    let files = Unpacked { folder: TempDir::new()?, release };
    files.run(
        r#"for file in "$RELEASE"/*.tar.gz; do tar -xf "$file" --strip-components=1; done
        ls README.md LICENSE docs/switch/systemd.md deploy/etcd.service
        cd "$RELEASE"; sha256sum etcd* | diff - SHA256SUMS"#,
    )?;
    for program in ["etcd", "etcdctl", "etcdutl"] {
        files.run(&format!(
            "readelf -S {program} > sections; grep debuglink sections; readelf -S {program}.debug | grep symtab
            ! grep symtab sections"
        ))?;
    }
    files.check_manual("etcd", &["--help", "grpc-proxy start --help"])?;
    files.check_manual("etcdctl", &["options", "get --help", "endpoint hashkv --help"])?;
    files.check_manual("etcdutl", &["--help", "snapshot restore --help", "recover --help"])?;
    files.check_completions()?;
    files.check_libraries()
}

impl Unpacked<'_> {
    fn run(&self, script: &str) -> Outcome<String> {
        let mut bash = Command::new("bash");
        bash.args(["-ec", &format!("PATH=$PWD:$PATH HOME=$PWD\n{script}")]).current_dir(&self.folder);
        succeed(bash.env("RELEASE", self.release).env("LC_ALL", "C.UTF-8"))
    }

    /// Checks that the page renders without a warning, and has an entry for each flag in the given help texts.
    fn check_manual(&self, program: &str, help_arguments: &[&str]) -> Outcome {
        let page = self.run(&format!(
            "MANWIDTH=120 man --warnings -M share/man {program} 2> warnings; ! grep . warnings"
        ))?;
        for arguments in help_arguments {
            let flags =
                self.run(&format!("{program} {arguments} 2>/dev/null | grep -Eo '^ +--[a-z0-9-]+'"))?;
            let has_entry = |flag| page.lines().any(|line| line.split_whitespace().next() == Some(flag));
            if let Some(flag) = flags.split_whitespace().find(|flag| !has_entry(*flag)) {
                return fail(format!("the man page of {program} lacks {flag}"));
            }
        }
        Ok(())
    }

    fn check_completions(&self) -> Outcome {
        for (line, wanted) in COMPLETIONS {
            for script in SHELLS {
                let found = self.run(&format!("set -- {line}\n{script}"))?;
                if found.trim() != wanted {
                    return fail(format!(
                        "{line:?} completes to {found:?} instead of {wanted:?} with {script}"
                    ));
                }
            }
        }
        Ok(())
    }

    /// Compares the SBOM and the notices with the source paths that panic messages leave in the programs.
    fn check_libraries(&self) -> Outcome {
        let sbom = self.run(r#"cat "$RELEASE"/*.cdx.json"#)?;
        let sbom: Value = serde_json::from_str(&sbom).during("the SBOM")?;
        let components = sbom["components"].as_array().into_iter().flatten();
        let ids: BTreeSet<&str> = components.filter_map(|component| component["bom-ref"].as_str()).collect();
        let notices = self.run("cat THIRD-PARTY-NOTICES")?;
        let paths = self.run(
            "LC_ALL=C grep -aohE 'registry/src/[[:alnum:].-]+/[[:alnum:]_.+-]+/' etcd etcdctl etcdutl",
        )?;
        for folder in paths.lines().filter_map(|path| path.split('/').nth(3)).collect::<BTreeSet<_>>() {
            if !ids.iter().any(|id| id.replace('@', "-") == folder && notices.contains(id)) {
                return fail(format!("{folder} is linked, but missing from the SBOM or the notices"));
            }
        }
        if ids.iter().any(|id| id.starts_with("proptest@")) {
            return fail("the SBOM lists a dependency of the tests");
        }
        self.run("grep /jemalloc/COPYING THIRD-PARTY-NOTICES").map(drop)
    }
}
