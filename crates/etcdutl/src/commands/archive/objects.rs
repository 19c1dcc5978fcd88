//! `archive get` and `archive history`: past versions of a key or a namespace, from the archive or from a snapshot.

use std::fs::File;
use std::path::{Path, PathBuf};

use archive::changes::{Action, Lookup, Row, Version, Versions};
use archive::options::Values;
use archive::{Encoding, Error, Moment, Scratch};
use bytes::Bytes;
use cobra::{Args, Command, Exit, Flag, Flags, Outcome};
use mvcc::Revision;
use top::escape_message;
use undelete::{Answer, Change, Effect, Question, Scope, Source, Stretch, flags};

use super::{TIMELINE, failed, open, retention, timeline, with_progress};
use crate::commands::{lock_wait, must_exist, path};
use crate::hints;
use crate::history::{self, HistoryError};
use crate::open::{Access, OpenError};
use crate::progress::Progress;

const SNAPSHOT: Flag =
    Flag::text("snapshot", "", "Read this snapshot or database file instead of the archive");

pub static GET: Command = Command {
    name: "get",
    usage: "get <key | --namespace=NAME>",
    short: "Prints a past version of a key or a Kubernetes namespace, ready for kubectl create",
    flags: &[
        flags::AT,
        flags::BEFORE_DELETION,
        flags::ETCD_PREFIX,
        flags::NAMESPACE,
        flags::RAW,
        flags::REVISION,
        flags::SKIP_UNREADABLE,
        SNAPSHOT,
        TIMELINE,
    ],
    run: Some(|invocation| run(&invocation.flags, &Question::get(&invocation)?)),
    ..Command::EMPTY
};

pub static HISTORY: Command = Command {
    name: "history",
    usage: "history <key>",
    short: "Lists the changes of a key, with their times and writers",
    flags: &[flags::DIFF, flags::LIMIT, flags::SHOW_SECRETS, SNAPSHOT, TIMELINE],
    args: Args::Exactly(1),
    run: Some(|invocation| run(&invocation.flags, &Question::history(&invocation)?)),
    ..Command::EMPTY
};

fn run(flags: &Flags, question: &Question) -> Outcome {
    let answer = match (flags.changed(SNAPSHOT.name), flags.changed(TIMELINE.name)) {
        (true, true) => Err(Exit::bad_args("--snapshot and --timeline cannot be combined")),
        (true, false) => from_file(flags, question, &path(flags.bytes(SNAPSHOT.name))),
        (false, _) => from_archive(flags, question),
    };
    answer.map(|answer| answer.print())
}

fn from_archive(flags: &Flags, question: &Question) -> Result<Answer, Exit> {
    let (named, retention, archive) = (timeline(flags)?, retention(flags)?, open(flags)?);
    let catalogs = archive.catalogs().map_err(failed)?;
    let catalog = super::choose_current(&catalogs, named, question.moment(), retention)?;
    with_progress(|run| {
        let lookup = Lookup::new(&archive, catalog, question.scope.selectors(), scratch_path(), run);
        question.answer(&mut Archived(lookup.map_err(failed)?))
    })
}

/// Reads a plain file in place, and decodes a compressed or encrypted one first.
fn from_file(flags: &Flags, question: &Question, file: &Path) -> Result<Answer, Exit> {
    must_exist(file).map_err(Exit::error)?;
    let name = file.to_string_lossy();
    if Encoding::split(&name).1 != Encoding::PLAIN {
        let keys = Values::of_tool(flags).keys().map_err(Exit::bad_args)?;
        let decoded = with_progress(|run| {
            let content = keys.decode(&name, File::open(file).map_err(Error::io("open", file))?)?;
            archive::open_snapshot(&name, content, None, &Scratch::create_unnamed(&scratch_path())?, run)
        });
        return question.answer(&mut decoded.map_err(failed)?.view());
    }
    let unreadable = |error: HistoryError| {
        let is_locked = matches!(error, HistoryError::Open(OpenError::Locked { .. }));
        let live = is_locked.then(|| "for a running member, use \"etcdctl archive\"".to_owned());
        Exit::error(escape_message(&error.to_string())).with_hint(live.or_else(|| hints::for_file(file)))
    };
    let db = crate::open::open(file, Access::Read, lock_wait(flags), None);
    let db = db.map_err(HistoryError::Open).map_err(unreadable)?;
    let _progress = Progress::of("reading keys", 0);
    let mut answer = question.answer(&mut history::load(&db).map_err(unreadable)?.cell().load())?;
    answer.notes.extend(hints::for_checksum(file).map(|hint| format!("Warning: {hint}")));
    Ok(answer)
}

fn scratch_path() -> PathBuf {
    std::env::temp_dir().join(format!("etcdutl-{}.db", std::process::id()))
}

struct Archived<'a, 'r>(Lookup<'a, 'r>);

impl Source for Archived<'_, '_> {
    fn stretch(&mut self, key: &Bytes, age: usize) -> Result<Option<Stretch>, Exit> {
        let change = |row: &Row| {
            let effect = match row.action {
                Action::Delete => Effect::Deleted,
                Action::Put { is_creation: true, .. } => Effect::Created,
                Action::Put { .. } | Action::Keep => Effect::Updated,
            };
            Change { revision: row.revision, time: Some(row.time), effect }
        };
        Ok(self.0.rows(key, age).map_err(failed)?.map(|era| Stretch {
            since: era.base.revision,
            since_time: Some(era.base.time),
            changes: era.rows.iter().map(change).collect(),
            ends_in_gap: era.ends_in_gap,
        }))
    }

    fn versions(&mut self, key: &Bytes, revisions: &[Revision]) -> Result<Vec<Option<Version>>, Exit> {
        self.0.versions(key, revisions).map_err(failed)
    }

    fn state(&mut self, _: &Scope, moment: Moment) -> Result<(Revision, Versions), Exit> {
        self.0.state(moment).map_err(failed)
    }

    fn take_notes(&mut self) -> Vec<String> {
        std::mem::take(&mut self.0.notes)
    }
}
