//! `archive history`: the changes of one key, each with its time, revision, writer and changed fields.

use std::time::Duration;

use archive::changes::Version;
use cobra::Exit;
use k8s::difference::{changed_fields, writer};
use k8s::{Document, Secrets};
use mvcc::Revision;
use serde_json::Value;
use similar::TextDiff;
use top::escape;

use crate::question::{Answer, Scope};
use crate::source::{Change, Effect, Source, describe};

/// The changes whose values are in memory at once.
const BATCH_LEN: usize = 128;
/// The changed fields that a line names.
const FIELDS_MAX: usize = 4;
/// After this time a diff is completed with more lines than necessary.
const DIFF_TIMEOUT: Duration = Duration::from_secs(1);

pub struct Options {
    pub limit: usize,
    pub has_diffs: bool,
    pub secrets: Secrets,
}

/// A change, and a revision at which the key had the value that it replaced.
#[derive(Clone, Copy)]
struct Step {
    change: Change,
    before: Revision,
}

struct Line {
    /// The time, the revision, the writer and the change.
    cells: [String; 4],
    diff: String,
}

pub fn answer(source: &mut dyn Source, scope: &Scope, options: &Options) -> Result<Answer, Exit> {
    let mut notes = Vec::new();
    let steps = newest_steps(source, scope, options.limit, &mut notes)?;
    let mut lines = Vec::new();
    for batch in steps.chunks(BATCH_LEN) {
        // A created key had no value before, so no base is downloaded to learn that.
        let before = |step: &Step| {
            if step.change.effect == Effect::Created { step.change.revision } else { step.before }
        };
        let revisions: Vec<_> = batch.iter().flat_map(|step| [before(step), step.change.revision]).collect();
        let versions = source.versions(&scope.key, &revisions)?;
        for (step, [before, after]) in batch.iter().zip(versions.as_chunks().0) {
            let before = before.as_ref().filter(|_| step.change.effect != Effect::Created);
            lines.push(Line::of(&scope.key, step.change, [before, after.as_ref()], options));
        }
    }
    Ok(Answer { output: render(&lines).into(), is_raw: false, notes })
}

/// Returns up to `limit` steps, oldest first.
fn newest_steps(
    source: &mut dyn Source,
    scope: &Scope,
    limit: usize,
    notes: &mut Vec<String>,
) -> Result<Vec<Step>, Exit> {
    let (mut steps, mut since, mut is_adjacent) = (Vec::<Step>::new(), String::new(), false);
    for age in 0.. {
        let Some(stretch) = (if steps.len() > limit { None } else { source.stretch(&scope.key, age)? })
        else {
            break;
        };
        if stretch.ends_in_gap {
            notes.push(format!("Warning: the archive has a gap before {since}, whose changes are missing."));
            is_adjacent = false;
        }
        for change in stretch.changes.iter().rev() {
            // The value at this revision is read from its piece, while a later revision might need a base.
            if let Some(newer) = steps.last_mut().filter(|_| is_adjacent) {
                newer.before = change.revision;
            }
            steps.push(Step { change: *change, before: change.revision.previous().unwrap_or_default() });
            is_adjacent = true;
        }
        since = describe(stretch.since, stretch.since_time);
    }
    notes.push(match steps.len() {
        0 => format!("No change of {} is known since {since}.", scope.name()),
        count if count > limit => "There are older changes: raise --limit, or set it to 0.".to_owned(),
        _ => format!("These are all known changes since {since}."),
    });
    steps.truncate(limit);
    steps.reverse();
    Ok(steps)
}

impl Line {
    /// Takes the versions before and after the change.
    fn of(key: &[u8], change: Change, versions: [Option<&Version>; 2], options: &Options) -> Line {
        let decode =
            |secrets| versions.map(|version| version.map(|it| Document::decode(key, &it.value, secrets)));
        let (whole, visible) = (decode(Secrets::Shown), decode(options.secrets));
        let [before, after] = whole.each_ref().map(|document| document.as_ref().and_then(Document::object));
        let writer = after.and_then(|after| writer(before.unwrap_or(&Value::Null), after));
        let [was_in_deletion, is_in_deletion] =
            whole.each_ref().map(|it| it.as_ref().is_some_and(Document::is_in_deletion));
        let summary = match (change.effect, before.zip(after)) {
            (Effect::Created, _) => "created".to_owned(),
            (Effect::Deleted, _) => "deleted".to_owned(),
            (Effect::Updated, _) if is_in_deletion && !was_in_deletion => "deletion began".to_owned(),
            (Effect::Updated, Some((before, after))) => name_fields(before, after, &visible),
            (Effect::Updated, None) => match versions.map(|version| version.map(|it| &it.value)) {
                [before, after] if before == after => "the same value".to_owned(),
                _ => "a new value".to_owned(),
            },
        };
        let cells = [
            change.time.map_or("-".to_owned(), archive::time::show),
            change.revision.to_string(),
            writer.map_or("-".to_owned(), |writer| escape(writer.as_bytes())),
            summary,
        ];
        Line { cells, diff: if options.has_diffs { diff(visible) } else { String::new() } }
    }
}

/// Names the changed fields, but no part of a name that masking hides.
fn name_fields(before: &Value, after: &Value, visible: &[Option<Document>; 2]) -> String {
    let visible_len = |path: &[&str]| {
        let objects = visible.iter().flatten().filter_map(Document::object);
        let depth = |object| {
            path.iter().scan(object, |at: &mut &Value, name| at.get(name).map(|it| *at = it)).count()
        };
        objects.map(depth).max().unwrap_or(0)
    };
    let paths = changed_fields(before, after);
    let mut names: Vec<_> =
        paths.iter().map(|path| escape(path[..visible_len(path)].join(".").as_bytes())).collect();
    names.dedup();
    // What was asked for matters more than the labels and annotations that follow from it.
    names.sort_by_key(|name| (name.starts_with("status"), name.starts_with("metadata")));
    match names.len() {
        0 => "only managed fields".to_owned(),
        1..=FIELDS_MAX => names.join(", "),
        count => format!("{} and {} more", names[..FIELDS_MAX].join(", "), count - FIELDS_MAX),
    }
}

fn diff(documents: [Option<Document>; 2]) -> String {
    let to_yaml = |mut document: Document| {
        document.remove_managed_fields();
        if document.is_masked {
            document.notes.push("add --show-secrets to print the hidden values".to_owned());
        }
        document.to_yaml()
    };
    let [before, after] = documents.map(|document| document.map(to_yaml).unwrap_or_default());
    TextDiff::configure().timeout(DIFF_TIMEOUT).diff_lines(&before, &after).unified_diff().to_string()
}

fn render(lines: &[Line]) -> String {
    let heading =
        Line { cells: ["TIME", "REVISION", "WRITER", "CHANGE"].map(String::from), diff: String::new() };
    let all = || (!lines.is_empty()).then_some(&heading).into_iter().chain(lines);
    let [time_width, revision_width, writer_width] =
        [0, 1, 2].map(|column| all().map(|line| line.cells[column].chars().count()).max().unwrap_or(0));
    let mut text = String::new();
    for Line { cells: [time, revision, writer, change], diff } in all() {
        text +=
            &format!("{time:time_width$}  {revision:>revision_width$}  {writer:writer_width$}  {change}\n");
        if !diff.is_empty() {
            text += &format!("{diff}\n");
        }
    }
    text
}
