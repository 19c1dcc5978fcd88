//! A scenario's folder in a bucket: the members that write it, and the tools that read it.

use std::path::{Path, PathBuf};
use std::process::Command;
use std::time::Duration;

use jiff::Timestamp;
use serde_json::Value;
use support::failure::{During, OrFail, Outcome, ensure};
use support::member::{Member, WAIT};
use support::s3::{Bucket, Relay};
use support::wait::Wait;

use crate::client::{State, list, number};
use crate::site::Site;
use crate::snapshot;
use crate::tool::{self, Ran};

/// The value of `--archive`.
pub const INTERVAL: Duration = Duration::from_millis(500);

/// For conditions whose check starts a program or lists a bucket.
pub const SLOW_WAIT: Wait = WAIT.every(INTERVAL);

pub struct Folder<'a> {
    site: &'a Site<'a>,
    pub name: String,
    /// The tools and the test reach the server directly.
    pub bucket: &'a Bucket,
    /// The members reach the server through this relay.
    pub relay: Relay,
}

/// A timeline as `archive ls` shows it.
#[derive(Clone, Debug)]
pub struct Timeline {
    pub name: String,
    pub first_time: Timestamp,
    pub last_time: Timestamp,
    pub first_revision: i64,
    pub last_revision: i64,
    pub gaps: usize,
    pub bases: usize,
    pub is_verified: bool,
}

impl<'a> Folder<'a> {
    pub fn new(site: &'a Site<'a>, bucket: &'a Bucket, name: &str) -> Outcome<Folder<'a>> {
        Ok(Folder { site, name: name.to_owned(), bucket, relay: Relay::start(bucket.endpoint)? })
    }

    /// Defines a member of ours that archives into this folder. Does not start it.
    pub fn member(&self, name: &str) -> Outcome<Member> {
        self.member_through(name, &self.relay)
    }

    pub fn member_through(&self, name: &str, relay: &Relay) -> Outcome<Member> {
        let mut member = Member::new(name, &self.site.ours, &self.site.dir)?;
        for (name, value) in self.bucket.through(relay).variables(&self.name) {
            member.variable(name, value);
        }
        member.variable("ETCD_ARCHIVE", format!("{}ms", INTERVAL.as_millis()));
        Ok(member)
    }

    /// Returns a command with the folder's variables, and no others but `PATH`.
    pub fn command(&self, program: &Path) -> Command {
        let mut command = Command::new(program);
        command.current_dir(&self.site.dir).env_clear().envs(self.bucket.variables(&self.name));
        command.env("PATH", std::env::var_os("PATH").unwrap_or_default()).env("TMPDIR", &self.site.dir);
        command
    }

    /// Runs `etcdutl archive` with these words.
    pub fn archive(&self, words: &[&str]) -> Outcome<Ran> {
        tool::run(self.command(&self.site.ours.etcdutl).arg("archive").args(words))
    }

    pub fn etcdctl(&self, words: &[&str]) -> Outcome<Ran> {
        tool::run(self.command(&self.site.ours.etcdctl).args(words))
    }

    /// Runs `export` into a new file, without raising the revision unless `words` say so.
    pub fn try_export(&self, words: &[&str]) -> Outcome<(Ran, PathBuf)> {
        let file = self.site.new_path("export")?;
        let output = file.display().to_string();
        Ok((self.archive(&[&["export", "--bump-revision=0", "-o", &output], words].concat())?, file))
    }

    pub fn export(&self, words: &[&str]) -> Outcome<PathBuf> {
        let (ran, file) = self.try_export(words)?;
        ran.succeeded().map(|_| file)
    }

    /// Runs an `export` that must fail and leave no file.
    pub fn refused_export(&self, words: &[&str]) -> Outcome<Ran> {
        let (ran, file) = self.try_export(words)?;
        let ran = ran.failed()?;
        let left = std::fs::read_dir(file.parent().or_fail("no parent")?)?.count();
        ensure!(left == 0, "a failed export has left a file beside {}", file.display());
        Ok(ran)
    }

    /// Fails unless `export` with these words gives exactly `wanted`.
    pub fn must_restore(&self, words: &[&str], wanted: &State) -> Outcome {
        let found = snapshot::take_state(self.site, &self.export(words)?)?;
        found.must_equal(wanted).during(format!("export {}", words.join(" ")))
    }

    /// Returns the timelines, oldest first.
    pub fn timelines(&self) -> Outcome<Vec<Timeline>> {
        let shown = self.archive(&["ls", "-w", "json"])?.json()?;
        list(&shown["timelines"]).iter().map(|it| parse_timeline(it).during(it)).collect()
    }

    /// Waits until `ls` shows a timeline for which `holds` is true, and returns the newest such.
    pub fn wait_for(&self, goal: &str, holds: impl Fn(&Timeline) -> bool) -> Outcome<Timeline> {
        let mut timelines = Vec::new();
        let found: Outcome<_> = SLOW_WAIT.until(goal, || {
            timelines = self.timelines()?;
            Ok(timelines.iter().rfind(|timeline| holds(timeline)).cloned())
        });
        found.during(format!("ls shows {timelines:?}"))
    }

    /// Waits until a timeline holds every write up to `revision`, and the present moment.
    pub fn wait_until_archived(&self, revision: i64) -> Outcome<Timeline> {
        // `ls` may show a revision one interval before its entry is stored, and it shows whole seconds.
        let later = Timestamp::now() + INTERVAL;
        self.wait_for(&format!("revision {revision} is archived"), |timeline| {
            timeline.last_revision >= revision && timeline.last_time >= later
        })
    }

    /// Returns the names of the folder's files that contain `part`, in order.
    pub fn files(&self, part: &str) -> Outcome<Vec<String>> {
        let prefix = self.key("");
        let keys = self.bucket.list(&prefix)?.into_iter().map(|object| object.key[prefix.len()..].to_owned());
        Ok(keys.filter(|name| name.contains(part)).collect())
    }

    /// Returns the key of a file of the folder.
    pub fn key(&self, name: &str) -> String {
        format!("{}/{name}", self.name)
    }

    /// Changes the content of a file. Returns the old content.
    pub fn change(&self, name: &str, change: impl FnOnce(&mut Vec<u8>)) -> Outcome<Vec<u8>> {
        let old = self.bucket.get(&self.key(name))?;
        let mut new = old.clone();
        change(&mut new);
        self.bucket.put(&self.key(name), &new).map(|()| old)
    }
}

impl Timeline {
    pub fn flag(&self) -> String {
        format!("--timeline={}", self.name)
    }
}

fn parse_timeline(shown: &Value) -> Outcome<Timeline> {
    let spans = list(&shown["spans"]);
    let (first, last) = spans.first().zip(spans.last()).or_fail("no span")?;
    let time = |value: &Value| value.as_str().unwrap_or_default().parse::<Timestamp>().during(value);
    Ok(Timeline {
        name: shown["timeline"].as_str().or_fail("no name")?.to_owned(),
        first_time: time(&first["from"])?,
        last_time: time(&last["to"])?,
        first_revision: number(&first["firstRevision"]),
        last_revision: number(&last["lastRevision"]),
        gaps: list(&shown["gaps"]).len(),
        bases: list(&shown["bases"]).len(),
        is_verified: !shown["verifiedAt"].is_null(),
    })
}

pub fn to_revision(revision: i64) -> String {
    format!("--to-revision={revision}")
}

pub fn to_time(time: Timestamp) -> String {
    format!("--to-time={time:.3}")
}

/// Inverts one byte in the middle.
pub fn damage(content: &mut Vec<u8>) {
    let middle = content.len() / 2;
    content.splice(middle..=middle, [!content[middle]]);
}
