//! Command line options.

use std::collections::BTreeMap;
use std::path::{Path, PathBuf};
use std::time::Duration;

use support::failure::{During, Outcome, fail};

use crate::cluster::Program;
use crate::lease_bound::Promise;
use crate::liar::{LIES, Lie};

pub const USAGE: &str = "\
chaos [options]
  --minutes N       total duration of all clusters (default: 3)
  --seed S          seed of faults and requests, incremented for each cluster (default: random)
  --members SPEC    cluster size (3) or member kinds (go,ours,go); repeatable (default: 3 and 5)
  --etcd PATH       binary for all members; if repeated, assigned to the members in turn
  --go PATH         binary for the kind `go`
  --go-3.6 PATH     binary for the kind `go-3.6`, the previous release
  --ours PATH       binary for the kind `ours`
  --released PATH   binary for the kind `released`, an older Kelson
  --roll KINDS      instead of faults, switch the members one by one through these kinds
                    (go-3.6,ours,go-3.6), keeping their data; --members must be sizes
  --links KIND      direct, or proxied to allow slow links (default: alternating)
  --quota SIZE      default, or small to fill the store repeatedly; small needs Kelson on all
                    members (default: small in one of three clusters of the kind `ours`)
  --tls             TLS and client certificates on every port
  --flag FLAG       one more flag for every member, such as --pre-vote=false; repeatable
  --on-disk         keep data on disk instead of tmpfs; slower, so fewer requests
  --strict-leases   report early lease expiry even after a leader change, where etcd allows it
  --out DIR         folder for histories, logs and data (default: target/chaos)
  --lie NAME        falsify responses to test the checkers: stale-reads, lose-put, drop-event,
                    repeat-event
  --check FILE      only check a saved history";

/// The kinds of member. The flag `--KIND PATH` names the binary of each.
pub const KINDS: [&str; 4] = ["go", Program::GO_3_6, "ours", "released"];

/// Approximate duration of one episode.
const EPISODE: Duration = Duration::from_secs(100);

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Links {
    Direct,
    Proxied,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Quota {
    Default,
    Small,
}

#[derive(Clone, Debug)]
pub struct Options {
    pub time: Duration,
    pub seed: u64,
    /// For each cluster configuration, the program of each slot.
    pub clusters: Vec<Vec<Program>>,
    pub links: Option<Links>,
    pub quota: Option<Quota>,
    pub with_tls: bool,
    pub on_disk: bool,
    pub promise: Promise,
    pub flags: Vec<String>,
    pub out: PathBuf,
    pub lie: Option<Lie>,
    /// The sequence of programs for `--roll`. If empty, the run injects faults instead.
    pub roll: Vec<Program>,
    pub check: Option<PathBuf>,
    /// The flags that locate the programs, printed in the command that reproduces a run.
    pub programs: String,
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
}

impl Options {
    pub fn parse(arguments: &[String]) -> Outcome<Options> {
        let mut options = Options {
            time: Duration::from_secs(180),
            seed: seed_from_clock(),
            clusters: Vec::new(),
            links: None,
            quota: None,
            with_tls: false,
            on_disk: false,
            promise: Promise::WithinOneTerm,
            flags: Vec::new(),
            out: PathBuf::from("target/chaos"),
            lie: None,
            roll: Vec::new(),
            check: None,
            programs: String::new(),
        };
        let (mut members, mut kinds) = (Vec::new(), Kinds::default());
        let mut roll = None;
        let mut arguments = arguments.iter();
        while let Some(flag) = arguments.next() {
            let mut value = || match arguments.next() {
                Some(value) => Ok(value.clone()),
                None => fail(format!("{flag} needs a value\n{USAGE}")),
            };
            match flag.as_str() {
                "--minutes" => options.time = minutes(&value()?)?,
                "--seed" => options.seed = value()?.parse().during("--seed")?,
                "--members" => members.push(value()?),
                "--etcd" => kinds.etcds.push(value()?.into()),
                "--roll" => roll = Some(value()?),
                "--links" => options.links = Some(links(&value()?)?),
                "--quota" => options.quota = Some(quota(&value()?)?),
                "--tls" => options.with_tls = true,
                "--strict-leases" => options.promise = Promise::Always,
                "--on-disk" => options.on_disk = true,
                "--flag" => options.flags.push(value()?),
                "--out" => options.out = value()?.into(),
                "--lie" => options.lie = Some(lie(&value()?)?),
                "--check" => options.check = Some(value()?.into()),
                "--help" => return fail(USAGE),
                _ => match KINDS.into_iter().find(|kind| flag.strip_prefix("--") == Some(kind)) {
                    Some(kind) => drop(kinds.paths.insert(kind, value()?.into())),
                    None => return fail(format!("unknown option {flag:?}\n{USAGE}")),
                },
            }
        }
        if options.check.is_some() {
            return Ok(options);
        }
        if members.is_empty() {
            members = match kinds.etcds.len() {
                0 | 1 => vec!["3".to_owned(), "5".to_owned()],
                count => vec![count.to_string()],
            };
        }
        if let Some(roll) = roll {
            options.roll = roll.split(',').map(|kind| kinds.kind(kind)).collect::<Outcome<_>>()?;
            if options.roll.len() < 2 {
                return fail(format!("--roll {roll}: at least two kinds are required"));
            }
        }
        options.clusters = members
            .iter()
            .map(|spec| match options.roll.first() {
                Some(first) => size(spec).map(|size| vec![first.clone(); size + 1]),
                None => kinds.cluster(spec),
            })
            .collect::<Outcome<_>>()?;
        let has_go = options.clusters.iter().flatten().any(Program::is_go);
        if options.quota == Some(Quota::Small) && (has_go || !options.roll.is_empty()) {
            return fail("--quota small excludes --roll and Go members, which never disarm their alarms");
        }
        options.programs = kinds.words();
        Ok(options)
    }

    /// Divides the time into episodes, at least one per cluster configuration.
    pub fn episodes(&self) -> Vec<Episode> {
        let kinds = self.clusters.len();
        if !self.roll.is_empty() {
            return self.rolls();
        }
        let fitting = (self.time.as_secs_f64() / EPISODE.as_secs_f64()).round() as usize;
        let count = fitting.max(kinds);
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
            quota: self.quota.unwrap_or(if index % 3 == 1 && is_ours(index) {
                Quota::Small
            } else {
                Quota::Default
            }),
            time: self.time / u32::try_from(count).unwrap_or(u32::MAX),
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
        };
        (0..self.clusters.len()).map(episode).collect()
    }
}

/// The binaries that the command line names.
#[derive(Default)]
struct Kinds {
    etcds: Vec<PathBuf>,
    paths: BTreeMap<&'static str, PathBuf>,
}

impl Kinds {
    /// Returns one program per member, plus one for the spare slot.
    fn cluster(&self, spec: &str) -> Outcome<Vec<Program>> {
        let mut programs = match spec.parse::<usize>() {
            Ok(_) => (0..size(spec)?).map(|index| self.any(index)).collect::<Outcome<Vec<_>>>()?,
            Err(_) => spec.split(',').map(|kind| self.kind(kind)).collect::<Outcome<Vec<_>>>()?,
        };
        if programs.len() < 3 {
            return fail(format!("{spec}: a cluster needs at least 3 members"));
        }
        programs.push(programs[0].clone());
        Ok(programs)
    }

    fn any(&self, index: usize) -> Outcome<Program> {
        match (&self.etcds[..], self.paths.get("ours"), self.paths.get("go")) {
            ([], Some(ours), _) => program("ours", ours),
            ([], None, Some(go)) => program("go", go),
            ([], None, None) => fail(format!("no etcd to try: --etcd, --go or --ours\n{USAGE}")),
            (etcds, _, _) => {
                let path = &etcds[index % etcds.len()];
                program(&path.display().to_string(), path)
            }
        }
    }

    fn kind(&self, kind: &str) -> Outcome<Program> {
        if !KINDS.contains(&kind) {
            return fail(format!("{kind:?}: the kinds of member are {}", KINDS.join(", ")));
        }
        match self.paths.get(kind) {
            Some(path) => program(kind, path),
            None => fail(format!("{kind}: --{kind} PATH is required")),
        }
    }

    fn words(&self) -> String {
        let mut words: Vec<String> =
            self.etcds.iter().map(|path| format!("--etcd {}", path.display())).collect();
        words.extend(self.paths.iter().map(|(kind, path)| format!("--{kind} {}", path.display())));
        words.join(" ")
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
    let bytes = std::fs::read(&path).during(path.display())?;
    // Every Go program holds this mark, for `go version`.
    let mark = b"\xff Go buildinf:";
    let is_go = bytes.windows(mark.len()).any(|window| window == mark);
    Ok(Program { name: name.to_owned(), path, uses_libc: !is_go })
}

fn minutes(text: &str) -> Outcome<Duration> {
    match text.parse::<f64>() {
        Ok(minutes) if minutes > 0.0 && minutes < 1e6 => Ok(Duration::from_secs_f64(minutes * 60.0)),
        _ => fail(format!("--minutes {text}: not a length of time")),
    }
}

fn links(text: &str) -> Outcome<Links> {
    match text {
        "direct" => Ok(Links::Direct),
        "proxied" => Ok(Links::Proxied),
        _ => fail(format!("--links {text}: direct or proxied")),
    }
}

fn quota(text: &str) -> Outcome<Quota> {
    match text {
        "default" => Ok(Quota::Default),
        "small" => Ok(Quota::Small),
        _ => fail(format!("--quota {text}: default or small")),
    }
}

fn lie(text: &str) -> Outcome<Lie> {
    match LIES.iter().find(|(name, _)| *name == text) {
        Some((_, lie)) => Ok(*lie),
        None => fail(format!("--lie {text}: unknown\n{USAGE}")),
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
        let words: Vec<String> = text.split_whitespace().map(str::to_owned).collect();
        Options::parse(&words)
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
        assert_eq!(rolling.programs, format!("--ours {here} --released {here}"));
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
                time: options.time / 4
            }
        );
        let short = parse(&format!("--etcd {here} --minutes 1")).unwrap();
        assert_eq!(short.episodes().len(), 2, "each kind of cluster comes");
    }
}
