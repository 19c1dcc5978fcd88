use archive::Moment;
use archive::changes::{Version, Versions};
use bytes::Bytes;
use cobra::parse::{Parsed, parse};
use cobra::{Args, Command, Exit, Flag};
use mvcc::Revision;
use serde_json::{Value, json};

use crate::flags::*;
use crate::{Effect, Question, Scope, Source, Stretch};

const SHOP: &str = "/registry/namespaces/shop";
const TILL: &str = "/registry/secrets/shop/till";

static GET: Command = Command {
    name: "get",
    flags: &[BEFORE_DELETION, ETCD_PREFIX, NAMESPACE, RAW, REVISION, SKIP_UNREADABLE],
    run: Some(|_| Ok(())),
    ..Command::EMPTY
};
static HISTORY: Command = Command {
    name: "history",
    flags: &[DIFF, LIMIT, SHOW_SECRETS],
    args: Args::Exactly(1),
    run: Some(|_| Ok(())),
    ..Command::EMPTY
};
static ROOT: Command = Command {
    persistent_flags: &[Flag::text("write-out", "simple", "").short('w')],
    subcommands: &[&GET, &HISTORY],
    ..Command::EMPTY
};

/// Writes, of which the first has the revision 2. Every third revision begins a stretch.
#[derive(Default)]
struct Writes {
    writes: Vec<(&'static str, Option<Bytes>)>,
    compacted: u64,
    /// The age of the stretch that ends in a gap.
    gap: Option<usize>,
}

fn revision(number: u64) -> Revision {
    Revision::new(number).unwrap()
}

fn object(kind: &str, mut fields: Value) -> Option<Bytes> {
    (fields["apiVersion"], fields["kind"], fields["metadata"]["uid"]) =
        ("v1".into(), kind.into(), "1".into());
    Some(fields.to_string().into())
}

fn secret(password: &str) -> (&'static str, Option<Bytes>) {
    (TILL, object("Secret", json!({"data": {"password": password}})))
}

/// A namespace whose deletion begins at revision 4 and ends at 7.
fn deleted_shop() -> Writes {
    let ending = |phase| {
        object("Namespace", json!({"metadata": {"deletionTimestamp": "t"}, "status": {"phase": phase}}))
    };
    let writes = vec![
        (SHOP, object("Namespace", json!({}))),
        secret("b2xk"),
        (SHOP, ending(1)),
        (TILL, None),
        (SHOP, ending(2)),
        (SHOP, None),
    ];
    Writes { writes, ..Writes::default() }
}

impl Writes {
    fn at(&self, last: Revision) -> Versions {
        let mut versions = Versions::new();
        for ((key, value), number) in self.writes.iter().zip(2..=last.get()) {
            match value.clone() {
                Some(value) => {
                    versions.insert(Bytes::from(*key), Version { value, mod_revision: revision(number) })
                }
                None => versions.remove(key.as_bytes()),
            };
        }
        versions
    }

    /// Returns the output and the notes, or the error.
    fn ask(&mut self, line: &str) -> Result<(String, String), String> {
        let words: Vec<_> = line.split(' ').map(Vec::from).collect();
        let Ok(Parsed::Run(invocation)) = parse(&ROOT, &words) else { panic!("{line} was not accepted") };
        let question =
            if line.starts_with("get") { Question::get(&invocation) } else { Question::history(&invocation) };
        let answer =
            question.and_then(|question| question.answer(self)).map_err(|exit| exit.message.unwrap())?;
        Ok((String::from_utf8_lossy(&answer.output).into_owned(), answer.notes.join("\n")))
    }
}

impl Source for Writes {
    fn stretch(&mut self, key: &Bytes, age: usize) -> Result<Option<Stretch>, Exit> {
        let oldest = self.compacted.max(1);
        let Some(last) = (self.writes.len() as u64 + 1).checked_sub(3 * age as u64).filter(|it| *it > oldest)
        else {
            return Ok(None);
        };
        let since = last.saturating_sub(3).max(oldest);
        let changes =
            (since + 1..=last).filter(|number| self.writes[*number as usize - 2].0 == key).map(|number| {
                let effect = match [number - 1, number].map(|at| self.at(revision(at)).contains_key(key)) {
                    [_, false] => Effect::Deleted,
                    [false, true] => Effect::Created,
                    [true, true] => Effect::Updated,
                };
                (revision(number), effect)
            });
        let stretch = Stretch::of_store(revision(since), changes.collect());
        Ok(Some(Stretch { ends_in_gap: self.gap == Some(age), ..stretch }))
    }

    fn versions(&mut self, key: &Bytes, revisions: &[Revision]) -> Result<Vec<Option<Version>>, Exit> {
        assert!(revisions.iter().all(|revision| revision.get() >= self.compacted));
        Ok(revisions.iter().map(|revision| self.at(*revision).remove(key)).collect())
    }

    fn state(&mut self, _: &Scope, moment: Moment) -> Result<(Revision, Versions), Exit> {
        let at = if let Moment::Revision(at) = moment { at } else { revision(self.writes.len() as u64 + 1) };
        Ok((at, self.at(at)))
    }
}

const UNDELETE: &str = "get --namespace shop --before-deletion";

#[test]
fn a_namespace_is_whole_whether_its_deletion_is_stuck_done_or_undone() {
    let expected = "apiVersion: v1\nkind: Namespace\nmetadata: {}\n---\n\
                    apiVersion: v1\ndata:\n  password: b2xk\nkind: Secret\nmetadata: {}\n";
    for len in 3..=8 {
        let mut source = deleted_shop();
        source.writes.extend([(SHOP, object("Namespace", json!({}))), secret("bmV3")]);
        source.writes.truncate(len);
        let (output, notes) = source.ask(UNDELETE).unwrap();
        assert_eq!(output, expected, "after {len} writes");
        assert!(notes.contains("began at revision 4.") && notes.contains("metadata.uid"), "{notes}");
    }
}

#[test]
fn a_deletion_that_began_before_the_history_yields_an_object_but_no_namespace() {
    for mut source in [Writes { compacted: 4, ..deleted_shop() }, Writes { gap: Some(1), ..deleted_shop() }] {
        assert!(source.ask(UNDELETE).unwrap_err().contains("began before revision 4"));
        let (output, _) = source.ask(&format!("get {SHOP} --before-deletion")).unwrap();
        assert_eq!(output, "apiVersion: v1\nkind: Namespace\nmetadata: {}\n");
    }
    assert!(Writes { compacted: 3, ..deleted_shop() }.ask(UNDELETE).is_ok());
    assert!(deleted_shop().ask("get -n shop --revision 5").unwrap().1.contains("may be missing"));
    assert!(deleted_shop().ask("get -n shops --before-deletion").unwrap_err().starts_with("no deletion"));
}

#[test]
fn an_encrypted_value_is_named_and_keeps_its_namespace_from_being_printed() {
    let mut source = deleted_shop();
    source.writes[1].1 = Some("k8s:enc:kms:v2:prod\x1b:xyz".into());
    for line in [UNDELETE, &format!("get {TILL} --before-deletion")] {
        let error = source.ask(line).unwrap_err();
        assert!(error.contains(TILL) && error.contains(r#"key "prod\x1b""#), "{error}");
    }
    let (output, notes) = source.ask(&format!("{UNDELETE} --skip-unreadable")).unwrap();
    assert!(!output.contains("Secret") && notes.contains(TILL));
    assert_eq!(
        source.ask(&format!("get {TILL} --revision 3 --raw")).unwrap().0,
        "k8s:enc:kms:v2:prod\x1b:xyz"
    );
}

#[test]
fn the_values_of_other_programs_are_printed_as_they_are() {
    for value in [Bytes::from("a\0b\n"), object("Pool", json!({})).unwrap()] {
        let mut source = Writes {
            writes: vec![("/other/a", Some(value.clone())), ("/other/a", None)],
            ..Writes::default()
        };
        assert_eq!(source.ask("get /other/a --before-deletion -w yaml").unwrap().0, value);
        assert!(source.ask("get /other/a").unwrap_err().contains("does not exist"));
    }
}

#[test]
fn a_history_names_a_changed_secret_without_showing_it() {
    let writes = vec![secret("b2xk"), ("/other", None), ("/other", None), secret("bmV3"), (TILL, None)];
    let mut source = Writes { writes, ..Writes::default() };
    let expected = "\
TIME  REVISION  WRITER  CHANGE
-            2  -       created
-            5  -       data.password
-            6  -       deleted
";
    assert_eq!(source.ask(&format!("history {TILL}")).unwrap().0, expected);
    let (masked, _) = source.ask(&format!("history {TILL} --diff")).unwrap();
    assert!(masked.contains("+  password: <hidden") && !masked.contains("b2xk") && !masked.contains("bmV3"));
    let (shown, notes) = source.ask(&format!("history {TILL} --diff --show-secrets --limit 2")).unwrap();
    assert!(
        shown.contains("\n-  password: b2xk\n+  password: bmV3\n") && !shown.contains("created"),
        "{shown}"
    );
    assert!(notes.contains("older changes"));
}

#[test]
fn contradicting_flags_are_rejected() {
    let lines =
        ["get", "get a b", "get a -n shop", "get -n a/b", "get -n shop --raw", "get a --skip-unreadable"];
    for line in lines.into_iter().chain([
        "get a --revision 0",
        "get a --revision 2 --before-deletion",
        "get a -w json",
    ]) {
        let error = deleted_shop().ask(line).unwrap_err();
        assert!(!error.contains("does not exist") && !error.contains("no deletion"), "{line}: {error}");
    }
}
