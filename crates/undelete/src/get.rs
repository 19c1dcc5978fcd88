//! `archive get`: one key or one namespace, in the form that `kubectl create` accepts.

use std::collections::{BTreeMap, BTreeSet};

use archive::Moment;
use archive::changes::Versions;
use cobra::Exit;
use k8s::namespace::{self, Member, Omission};
use k8s::{Document, ObjectKey, Secrets};
use mvcc::Revision;
use top::escape;

use crate::deletion;
use crate::question::{Answer, Scope};
use crate::source::Source;

const GUIDE: &str = "\"Encrypted values\" in docs/undelete.md";

pub struct Options {
    /// `None` for the moment before the deletion.
    pub moment: Option<Moment>,
    pub is_raw: bool,
    pub skips_unreadable: bool,
}

pub fn answer(source: &mut dyn Source, scope: &Scope, options: &Options) -> Result<Answer, Exit> {
    let mut answer = Answer::default();
    let moment = match options.moment {
        Some(moment) => moment,
        None => {
            let (revision, note) = deletion::revision_before(source, scope)?;
            answer.notes.push(note);
            Moment::Revision(revision)
        }
    };
    let (revision, versions) = source.state(scope, moment)?;
    let Some(version) = versions.get(&scope.key) else {
        let hint = "check the name, or use --before-deletion".to_owned();
        return Err(Exit::error(format!("{} does not exist at {moment}", scope.name())).with_hint(Some(hint)));
    };
    if scope.namespace.is_some() {
        return whole_namespace(scope, revision, &versions, options, answer);
    }
    let document = Document::decode(&scope.key, &version.value, Secrets::Shown);
    // Other programs store JSON with an `apiVersion` and a `kind`, too.
    let is_foreign_json = version.value.starts_with(b"{") && !scope.key.starts_with(&scope.prefix);
    if options.is_raw || is_foreign_json || (document.object().is_none() && document.notes.is_empty()) {
        return Ok(Answer { output: version.value.to_vec(), is_raw: true, ..answer });
    }
    if !document.is_readable() {
        let message = format!("{} at revision {revision}: {}", scope.name(), document.notes.join("; "));
        return Err(
            Exit::error(message).with_hint(Some(format!("see {GUIDE}; --raw prints the stored bytes")))
        );
    }
    let mut printer = Printer { answer, removed_fields: BTreeSet::new() };
    printer.add(&scope.name(), document);
    Ok(printer.finish())
}

fn whole_namespace(
    scope: &Scope,
    revision: Revision,
    versions: &Versions,
    options: &Options,
    answer: Answer,
) -> Result<Answer, Exit> {
    let members = versions.iter().filter_map(|(key, version)| {
        let document = Document::decode(key, &version.value, Secrets::Shown);
        Some(Member { stored_key: key, key: scope.member(key)?, document })
    });
    let mut members: Vec<_> = members.collect();
    let omissions = namespace::plan(&mut members);
    let mut printer = Printer { answer, removed_fields: BTreeSet::new() };
    let (mut printed, mut unreadable) = (Vec::new(), Vec::new());
    let mut omitted: BTreeMap<Omission, Vec<ObjectKey<'_>>> = BTreeMap::new();
    for (member, omission) in members.into_iter().zip(omissions) {
        let name = escape(member.stored_key);
        if let Some(omission) = omission {
            omitted.entry(omission).or_default().push(member.key);
        } else if member.document.is_readable() {
            printer
                .answer
                .notes
                .extend(warning(&member).map(|warning| format!("Warning: {name} {warning}.")));
            printed.push(member.key);
            printer.add(&name, member.document);
        } else {
            let reason = member.document.notes.first().map_or("no Kubernetes object", String::as_str);
            unreadable.push(format!("{name}: {}", top::escape_message(reason)));
        }
    }
    if !unreadable.is_empty() && !options.skips_unreadable {
        return Err(Exit::error(format!(
            "nothing was printed, because {} would be incomplete at revision {revision}:\n  {}\n\
             See {GUIDE}. --skip-unreadable prints the other objects",
            scope.name(),
            unreadable.join("\n  "),
        )));
    }
    let notes = &mut printer.answer.notes;
    notes.extend(unreadable.iter().map(|line| format!("Warning: left out {line}.")));
    notes.push(format!("Printed, as at revision {revision}: {}.", count_kinds(&printed)));
    notes.extend(
        omitted
            .iter()
            .map(|(omission, keys)| format!("Left out, {}: {}.", reason(*omission), count_kinds(keys))),
    );
    Ok(printer.finish())
}

fn warning(member: &Member<'_>) -> Option<&'static str> {
    if member.key.namespace.is_none() && member.document.is_in_deletion() {
        return Some(
            "was being deleted, so some of its objects may be missing; --before-deletion prints all",
        );
    }
    namespace::is_default_account(&member.key).then_some(
        "has settings of its own, and Kubernetes may create a plain one first: \
         use \"kubectl apply --server-side\" instead of \"kubectl create\"",
    )
}

fn reason(omission: Omission) -> &'static str {
    match omission {
        Omission::Remade => "because their controllers make them again",
        Omission::Transient => "because they are short-lived",
        Omission::Finished => "because they had finished and would run again",
        Omission::Deleted => "because they were being deleted already",
    }
}

/// Returns a text such as `pods (3), replicasets (1)`. Equal kinds are adjacent.
fn count_kinds(keys: &[ObjectKey<'_>]) -> String {
    let kinds =
        keys.chunk_by(|a, b| a.kind == b.kind).map(|keys| format!("{} ({})", keys[0].kind, keys.len()));
    kinds.collect::<Vec<_>>().join(", ")
}

struct Printer {
    answer: Answer,
    removed_fields: BTreeSet<String>,
}

impl Printer {
    fn add(&mut self, name: &str, mut document: Document) {
        let removed = document.make_creatable();
        let Answer { output, notes, .. } = &mut self.answer;
        notes.extend(removed.warnings.iter().map(|warning| format!("Warning: {name} {warning}")));
        let rejection = "kubectl rejects them, and drops them with --validate=false";
        notes.extend(document.notes.iter().map(|note| format!("Warning: in {name}, {note}. {rejection}.")));
        self.removed_fields.extend(removed.fields);
        if !output.is_empty() {
            output.extend(b"---\n");
        }
        output.extend(document.to_yaml().bytes());
    }

    fn finish(mut self) -> Answer {
        if !self.removed_fields.is_empty() {
            let fields = Vec::from_iter(self.removed_fields).join(", ");
            self.answer
                .notes
                .push(format!("Fields left out, because they belong to the old object: {fields}."));
        }
        self.answer
    }
}
