//! Command line options.

use std::ffi::OsStr;
use std::os::unix::ffi::OsStrExt;
use std::path::{Path, PathBuf};
use std::process::Command;
use std::time::Duration;

use clap::{Args, Parser, ValueEnum};
use support::failure::{During, Outcome, ensure, fail};

use crate::cluster::Program;
use crate::lease_bound::Promise;
use crate::liar::Lie;
use crate::schedule::Selection;

/// The kinds of member. The flag `--KIND PATH` names the binary of each.
pub const KINDS: [&str; 4] = ["go", Program::GO_3_6, "ours", "released"];

/// Approximate duration of one episode.
const EPISODE: Duration = Duration::from_secs(100);
/// Limit on the damages in one episode.
const EPISODE_DAMAGES: usize = 17;

#[derive(Clone, Copy, Debug, PartialEq, Eq, ValueEnum)]
pub enum Links {
    Direct,
    Proxied,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, ValueEnum)]
pub enum Quota {
    Default,
    Small,
}

#[derive(Parser)]
#[command(args_override_self = true)]
pub struct Options {
    /// Total duration of all clusters
    #[arg(long = "minutes", value_name = "MINUTES", default_value = "3", value_parser = minutes)]
    pub time: Duration,
    /// Seed of faults and requests, incremented for each cluster; the default is random
    #[arg(long, default_value_t = seed_from_clock())]
    pub seed: u64,
    /// Cluster size (3) or member kinds (go,ours,go); repeatable (default: 3 and 5)
    #[arg(long)]
    members: Vec<String>,
    #[command(flatten)]
    pub kinds: Kinds,
    /// Instead of faults, switch the members one by one through these kinds (go-3.6,ours,go-3.6), keeping their
    /// data; --members must be sizes
    #[arg(long = "roll")]
    roll_kinds: Option<String>,
    /// Instead of faults, damage the files of Kelson's members this many times; needs etcdutl beside etcd
    #[arg(long, value_name = "COUNT", conflicts_with_all = ["roll_kinds", "quota"], value_parser = clap::value_parser!(u16).range(1..))]
    damage: Option<u16>,
    /// The faults to inject
    #[arg(long, default_value = "all", conflicts_with_all = ["roll_kinds", "damage"])]
    pub faults: Selection,
    /// Clients per member
    #[arg(long, default_value_t = Options::CLIENTS)]
    pub clients: usize,
    /// Proxied links can be slowed, and direct ones can lose packets (default: alternating)
    #[arg(long)]
    pub links: Option<Links>,
    /// A small quota fills the store repeatedly, and needs Kelson on all members (default: small in one of three
    /// clusters of the kind `ours`)
    #[arg(long)]
    pub quota: Option<Quota>,
    /// TLS and client certificates on every port
    #[arg(long = "tls")]
    pub with_tls: bool,
    /// Keep data on disk instead of tmpfs; slower, so fewer requests
    #[arg(long)]
    pub on_disk: bool,
    /// Report early lease expiry even after a leader change, where etcd allows it
    #[arg(long)]
    pub strict_leases: bool,
    /// One more flag for every member, such as --pre-vote=false; repeatable
    #[arg(long = "flag", allow_hyphen_values = true)]
    pub flags: Vec<String>,
    /// Folder for histories, logs and data
    #[arg(long, default_value = "target/chaos")]
    pub out: PathBuf,
    /// Falsify responses to test the checkers
    #[arg(long)]
    pub lie: Option<Lie>,
    /// Only check this saved history
    #[arg(long)]
    pub check: Option<PathBuf>,
    /// For each cluster configuration, the program of each slot.
    #[arg(skip)]
    pub clusters: Vec<Vec<Program>>,
    /// The sequence of programs for `--roll`. If empty, the run injects faults instead.
    #[arg(skip)]
    pub roll: Vec<Program>,
}

/// The parameters of one cluster's run.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Episode {
    pub seed: u64,
    /// Index into [`Options::clusters`].
    pub cluster: usize,
    pub links: Links,
    pub quota: Quota,
    pub time: Duration,
    /// If not 0, the episode has this many damages instead of faults.
    pub damages: usize,
}

impl Options {
    pub const CLIENTS: usize = 4;

    /// Fills in `clusters` and `roll` from the parsed flags.
    pub fn resolve(mut self) -> Outcome<Options> {
        if self.members.is_empty() {
            self.members = match self.kinds.etcds.len() {
                0 | 1 => vec!["3".to_owned(), "5".to_owned()],
                count => vec![count.to_string()],
            };
        }
        if let Some(roll) = &self.roll_kinds {
            self.roll = roll.split(',').map(|kind| self.kinds.kind(kind)).collect::<Outcome<_>>()?;
            ensure!(self.roll.len() >= 2, "--roll {roll}: at least two kinds are required");
        }
        let cluster = |spec: &String| match self.roll.first() {
            Some(first) => size(spec).map(|size| vec![first.clone(); size + 1]),
            None => self.kinds.cluster(spec),
        };
        self.clusters = self.members.iter().map(cluster).collect::<Outcome<_>>()?;
        let has_go = self.clusters.iter().flatten().any(Program::is_go);
        if self.quota == Some(Quota::Small) && (has_go || !self.roll.is_empty()) {
            return fail("--quota small excludes --roll and Go members, which never disarm their alarms");
        }
        let has_kelson = |programs: &Vec<Program>| !programs.iter().all(Program::is_go);
        ensure!(
            self.damage.is_none() || self.clusters.iter().all(has_kelson),
            "--damage needs a Kelson member"
        );
        Ok(self)
    }

    pub fn promise(&self) -> Promise {
        if self.strict_leases { Promise::Always } else { Promise::WithinOneTerm }
    }

    /// Divides the time or the damages into episodes, at least one per cluster configuration.
    pub fn episodes(&self) -> Vec<Episode> {
        let kinds = self.clusters.len();
        if !self.roll.is_empty() {
            return self.rolls();
        }
        let fitting = (self.time.as_secs_f64() / EPISODE.as_secs_f64()).round() as usize;
        let damages = self.damage.map_or(0, usize::from);
        let count = match damages {
            0 => fitting.max(kinds),
            _ => damages.div_ceil(EPISODE_DAMAGES).max(kinds).min(damages),
        };
        let is_ours =
            |index: usize| self.clusters[index % kinds].iter().all(|program| program.name == "ours");
        let episode = |index: usize| Episode {
            seed: self.seed.wrapping_add(index as u64),
            cluster: index % kinds,
            // Alternate the links so that they are not tied to one cluster size.
            links: self.links.unwrap_or(match (index + index / kinds) % 2 {
                0 => Links::Direct,
                _ => Links::Proxied,
            }),
            quota: self.quota.unwrap_or(if index % 3 == 1 && is_ours(index) && damages == 0 {
                Quota::Small
            } else {
                Quota::Default
            }),
            time: self.time / u32::try_from(count).unwrap_or(u32::MAX),
            damages: (damages + index) / count,
        };
        (0..count).map(episode).collect()
    }

    /// Returns one rolling episode per cluster size. These ignore `--minutes`.
    fn rolls(&self) -> Vec<Episode> {
        let episode = |index: usize| Episode {
            seed: self.seed.wrapping_add(index as u64),
            cluster: index,
            links: self.links.unwrap_or(Links::Direct),
            quota: Quota::Default,
            time: self.time,
            damages: 0,
        };
        (0..self.clusters.len()).map(episode).collect()
    }
}

// The binaries that the command line names. A doc comment would become the program's help text.
#[derive(Args)]
pub struct Kinds {
    /// Binary for all members; if repeated, assigned to the members in turn
    #[arg(long = "etcd")]
    etcds: Vec<PathBuf>,
    /// Binary for the kind `go`
    #[arg(long)]
    go: Option<PathBuf>,
    /// Binary for the kind `go-3.6`, the previous release
    #[arg(long = "go-3.6")]
    go_3_6: Option<PathBuf>,
    /// Binary for the kind `ours`
    #[arg(long)]
    ours: Option<PathBuf>,
    /// Binary for the kind `released`, an older Kelson
    #[arg(long)]
    released: Option<PathBuf>,
}

impl Kinds {
    /// Returns one program per member, plus one for the spare slot.
    fn cluster(&self, spec: &str) -> Outcome<Vec<Program>> {
        let mut programs = match spec.parse::<usize>() {
            Ok(_) => (0..size(spec)?).map(|index| self.any(index)).collect::<Outcome<Vec<_>>>()?,
            Err(_) => spec.split(',').map(|kind| self.kind(kind)).collect::<Outcome<Vec<_>>>()?,
        };
        ensure!(programs.len() >= 3, "{spec}: a cluster needs at least 3 members");
        programs.push(programs[0].clone());
        Ok(programs)
    }

    fn any(&self, index: usize) -> Outcome<Program> {
        match (&self.etcds[..], &self.ours, &self.go) {
            ([], Some(ours), _) => program("ours", ours),
            ([], None, Some(go)) => program("go", go),
            ([], None, None) => fail("no etcd to try: --etcd, --go or --ours"),
            (etcds, _, _) => {
                let path = &etcds[index % etcds.len()];
                program(&path.display().to_string(), path)
            }
        }
    }

    fn kind(&self, kind: &str) -> Outcome<Program> {
        ensure!(KINDS.contains(&kind), "{kind:?}: the kinds of member are {}", KINDS.join(", "));
        match self.paths().find(|(name, _)| *name == kind) {
            Some((_, path)) => program(kind, path),
            None => fail(format!("{kind}: --{kind} PATH is required")),
        }
    }

    /// Returns each kind that has a binary, with its path.
    fn paths(&self) -> impl Iterator<Item = (&'static str, &PathBuf)> {
        let paths = [&self.go, &self.go_3_6, &self.ours, &self.released];
        KINDS.into_iter().zip(paths).filter_map(|(kind, path)| Some((kind, path.as_ref()?)))
    }

    /// Returns the flags that locate the programs, for the command that reproduces a run.
    pub fn words(&self) -> String {
        let flags = self.etcds.iter().map(|path| ("etcd", path)).chain(self.paths());
        flags.map(|(flag, path)| format!("--{flag} {}", path.display())).collect::<Vec<_>>().join(" ")
    }
}

fn size(spec: &str) -> Outcome<usize> {
    match spec.parse() {
        Ok(size @ 3..=9) => Ok(size),
        Ok(size) => fail(format!("a cluster of {size}: the size must be 3 to 9")),
        Err(_) => fail(format!("{spec}: not a number of members")),
    }
}

fn program(name: &str, path: &Path) -> Outcome<Program> {
    let path = std::fs::canonicalize(path).during(path.display())?;
    // Every Go program holds this mark, for `go version`. A search in a debug build of this program takes seconds.
    let mut grep = Command::new("grep");
    grep.args([OsStr::new("-qaF"), OsStr::from_bytes(b"\xff Go buildinf:")]).arg(&path).env("LC_ALL", "C");
    let is_go = grep.status().during("run grep")?.success();
    Ok(Program { name: name.to_owned(), path, uses_libc: !is_go })
}

fn minutes(text: &str) -> Result<Duration, &'static str> {
    match text.parse::<f64>() {
        Ok(minutes) if minutes > 0.0 && minutes < 1e6 => Ok(Duration::from_secs_f64(minutes * 60.0)),
        _ => Err("not a length of time"),
    }
}

fn seed_from_clock() -> u64 {
    let now = std::time::SystemTime::now().duration_since(std::time::UNIX_EPOCH);
    now.map_or(1, |now| now.subsec_nanos().into()) % 1_000_000
}

#[cfg(test)]
mod tests {
    use super::*;

    fn parse(text: &str) -> Outcome<Options> {
        Options::try_parse_from(["chaos"].into_iter().chain(text.split_whitespace()))?.resolve()
    }

    #[test]
    fn members_by_count_and_by_kind() {
        let here = std::env::current_exe().unwrap().display().to_string();
        let counted = parse(&format!("--etcd {here}")).unwrap();
        assert_eq!(counted.clusters.iter().map(Vec::len).collect::<Vec<_>>(), [4, 6]);
        let mixed = parse(&format!("--go {here} --ours {here} --members go,ours,go")).unwrap();
        let names: Vec<&str> = mixed.clusters[0].iter().map(|program| program.name.as_str()).collect();
        assert_eq!(names, ["go", "ours", "go", "go"]);
        for wrong in ["--members 3", "--members go,go,go", "--members 2", "--minutes 0", "--links both"] {
            assert!(parse(&format!("--ours {here} {wrong} --etcd /nowhere")).is_err(), "{wrong}");
        }
    }

    #[test]
    fn programs_of_go_are_known_by_their_mark() {
        let folder = tempfile::tempdir().unwrap();
        let (go, other) = (folder.path().join("go"), folder.path().join("other"));
        std::fs::write(&go, b"ELF \xff Go buildinf: \0").unwrap();
        std::fs::write(&other, b"ELF libc.so.6").unwrap();
        assert!(!program("etcd", &go).unwrap().uses_libc);
        assert!(program("etcd", &other).unwrap().uses_libc);
    }

    #[test]
    fn rolling_clusters_begin_alike_and_each_size_comes_once() {
        let here = std::env::current_exe().unwrap().display().to_string();
        let text = format!("--go-3.6 {here} --ours {here} --roll go-3.6,ours,go-3.6 --minutes 30 --seed 4");
        let rolling = parse(&text).unwrap();
        assert_eq!(rolling.clusters.iter().map(Vec::len).collect::<Vec<_>>(), [4, 6]);
        assert!(rolling.clusters.iter().flatten().all(Program::is_3_6));
        let names: Vec<&str> = rolling.roll.iter().map(|program| program.name.as_str()).collect();
        assert_eq!(names, ["go-3.6", "ours", "go-3.6"]);
        assert_eq!(rolling.episodes().len(), 2);
        for wrong in ["--roll ours", "--roll go,ours", "--roll ours,go-3.7", "--members ours,ours,ours"] {
            assert!(parse(&format!("{text} {wrong}")).is_err(), "{wrong}");
        }
    }

    #[test]
    fn a_released_kelson_is_a_kind_of_its_own() {
        let here = std::env::current_exe().unwrap().display().to_string();
        let rolling = parse(&format!("--released {here} --ours {here} --roll released,ours")).unwrap();
        assert_eq!(rolling.roll[0].name, "released");
        assert_eq!(rolling.kinds.words(), format!("--ours {here} --released {here}"));
    }

    #[test]
    fn some_clusters_of_ours_have_a_small_quota() {
        let here = std::env::current_exe().unwrap().display().to_string();
        let small = |more: &str| {
            let episodes =
                parse(&format!("--ours {here} --go {here} --minutes 10 {more}")).unwrap().episodes();
            episodes.iter().filter(|episode| episode.quota == Quota::Small).count()
        };
        assert_eq!(["", "--quota default", "--members go,ours,go"].map(small), [2, 0, 0]);
    }

    #[test]
    fn damages_are_divided() {
        // The test's own program would count as Go's, because it holds Go's mark.
        let ours = "/bin/sh";
        let damages = |count: u32| -> Vec<usize> {
            let options = parse(&format!("--ours {ours} --damage {count}")).unwrap();
            options.episodes().iter().map(|episode| episode.damages).collect()
        };
        assert_eq!([1, 3, 52].map(damages), [vec![1], vec![1, 2], vec![13; 4]]);
    }

    #[test]
    fn time_is_divided_and_links_take_turns() {
        let here = std::env::current_exe().unwrap().display().to_string();
        let options = parse(&format!("--etcd {here} --minutes 7 --seed 5")).unwrap();
        let episodes = options.episodes();
        let links: Vec<Links> = episodes.iter().map(|episode| episode.links).collect();
        assert_eq!(links, [Links::Direct, Links::Proxied, Links::Proxied, Links::Direct]);
        assert_eq!(
            episodes[3],
            Episode {
                seed: 8,
                cluster: 1,
                links: Links::Direct,
                quota: Quota::Default,
                time: options.time / 4,
                damages: 0
            }
        );
        let short = parse(&format!("--etcd {here} --minutes 1")).unwrap();
        assert_eq!(short.episodes().len(), 2, "each kind of cluster comes");
    }
}
