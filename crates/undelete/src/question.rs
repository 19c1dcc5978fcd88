//! What the command line asks for, and the answer.

use std::io::{IsTerminal, stdout};

use archive::Moment;
use archive::changes::Selector;
use bytes::Bytes;
use cobra::{Exit, Flags, Invocation, exit, print, print_diagnostic};
use k8s::{ObjectKey, Secrets};
use mvcc::Revision;
use top::{escape, escape_message};

use crate::flags::*;
use crate::source::Source;
use crate::{get, history};

pub struct Question {
    pub scope: Scope,
    task: Task,
}

enum Task {
    Get(get::Options),
    History(history::Options),
}

/// The keys that a question is about.
#[derive(Clone, Debug)]
pub struct Scope {
    /// The key that was named, or that of the Namespace.
    pub key: Bytes,
    pub namespace: Option<String>,
    /// The beginning of Kubernetes' keys, with a slash at both ends.
    pub prefix: Bytes,
}

#[derive(Debug, Default)]
pub struct Answer {
    pub output: Vec<u8>,
    /// Whether the output is a stored value, which may hold any bytes.
    pub is_raw: bool,
    /// Lines for stderr.
    pub notes: Vec<String>,
}

impl Question {
    /// Reads the command line of `get`. Its flag [`AT`] is optional.
    pub fn get(invocation: &Invocation) -> Result<Question, Exit> {
        let flags = &invocation.flags;
        check_format(flags, "yaml")?;
        let prefix = flags.text(ETCD_PREFIX.name);
        let prefix = format!("/{}/", prefix.trim_matches('/')).replace("//", "/");
        let namespace = flags.changed(NAMESPACE.name).then(|| flags.text(NAMESPACE.name));
        let key = match (&invocation.args[..], &namespace) {
            ([key], None) => key_of(key)?,
            ([], Some(name)) if k8s::is_label(name) => format!("{prefix}namespaces/{name}").into(),
            ([], Some(name)) => {
                return Err(Exit::bad_args(format!(
                    "\"{}\" is not the name of a namespace",
                    escape(name.as_bytes())
                )));
            }
            _ => {
                return Err(Exit::bad_args(
                    "name either one key, such as /registry/deployments/shop/web, or --namespace",
                ));
            }
        };
        let (is_raw, skips_unreadable) = (flags.bool(RAW.name), flags.bool(SKIP_UNREADABLE.name));
        match namespace {
            Some(_) if is_raw => return Err(Exit::bad_args("--raw prints one key, not a namespace")),
            None if skips_unreadable => return Err(Exit::bad_args("--skip-unreadable needs --namespace")),
            _ => {}
        }
        let options = get::Options { moment: moment(flags)?, is_raw, skips_unreadable };
        Ok(Question { scope: Scope { key, namespace, prefix: prefix.into() }, task: Task::Get(options) })
    }

    /// Reads the command line of `history`, which has exactly one argument.
    pub fn history(invocation: &Invocation) -> Result<Question, Exit> {
        let flags = &invocation.flags;
        check_format(flags, "table")?;
        let options = history::Options {
            limit: usize::try_from(flags.uint(LIMIT.name))
                .ok()
                .filter(|limit| *limit > 0)
                .unwrap_or(usize::MAX),
            has_diffs: flags.bool(DIFF.name),
            secrets: if flags.bool(SHOW_SECRETS.name) { Secrets::Shown } else { Secrets::Masked },
        };
        let scope = Scope { key: key_of(&invocation.args[0])?, namespace: None, prefix: Bytes::new() };
        Ok(Question { scope, task: Task::History(options) })
    }

    /// Returns the moment by which a timeline is chosen.
    pub fn moment(&self) -> Moment {
        match &self.task {
            Task::Get(options) => options.moment.unwrap_or(Moment::Newest),
            Task::History(_) => Moment::Newest,
        }
    }

    pub fn answer(&self, source: &mut dyn Source) -> Result<Answer, Exit> {
        let answer = match &self.task {
            Task::Get(options) => get::answer(source, &self.scope, options),
            Task::History(options) => history::answer(source, &self.scope, options),
        };
        let escape_lines = |text: String| text.split('\n').map(escape_message).collect::<Vec<_>>().join("\n");
        let mut answer = answer.map_err(|exit| Exit { message: exit.message.map(escape_lines), ..exit })?;
        answer.notes.append(&mut source.take_notes());
        Ok(answer)
    }
}

impl Scope {
    /// Returns selectors for at least the keys of the scope.
    pub fn selectors(&self) -> Vec<Selector> {
        let namespace = self.namespace.clone().map(|name| Selector::Parent(name.into()));
        namespace.into_iter().chain([Selector::Key(self.key.clone())]).collect()
    }

    /// Returns the parts of a key if it is that of the Namespace, or of an object in it.
    pub(crate) fn member<'k>(&self, key: &'k [u8]) -> Option<ObjectKey<'k>> {
        let parts = ObjectKey::parse_path(key.strip_prefix(&self.prefix[..])?)?;
        (key == self.key || parts.namespace == self.namespace.as_deref()).then_some(parts)
    }

    /// Returns the scope's name in messages.
    pub(crate) fn name(&self) -> String {
        self.namespace.as_ref().map_or_else(|| escape(&self.key), |name| format!("the namespace {name}"))
    }
}

impl Answer {
    pub fn print(&self) {
        match self.is_raw && stdout().is_terminal() {
            true => self
                .output
                .split(|byte| *byte == b'\n')
                .for_each(|line| print((escape(line) + "\n").as_bytes())),
            false => print(&self.output),
        }
        self.notes.iter().for_each(|note| print_diagnostic(escape_message(note)));
    }
}

fn key_of(argument: &[u8]) -> Result<Bytes, Exit> {
    if argument.is_empty() {
        Err(Exit::bad_args("the key is empty"))
    } else {
        Ok(Bytes::copy_from_slice(argument))
    }
}

/// Accepts the default format, and `alias` as another name of it.
fn check_format(flags: &Flags, alias: &str) -> Result<(), Exit> {
    if ["simple", alias].contains(&flags.text("write-out").as_str()) {
        return Ok(());
    }
    Err(Exit::new(exit::BAD_FEATURE, "unsupported output format").with_hint(Some(format!("use -w {alias}"))))
}

/// Returns `None` for the moment before the deletion.
fn moment(flags: &Flags) -> Result<Option<Moment>, Exit> {
    let has_time = flags.long(AT.name).is_some() && flags.changed(AT.name);
    match (has_time, flags.changed(REVISION.name), flags.bool(BEFORE_DELETION.name)) {
        (false, false, false) => Ok(Some(Moment::Newest)),
        (false, false, true) => Ok(None),
        (false, true, false) => {
            let revision = Revision::from_wire(flags.int(REVISION.name)).filter(|it| *it >= Revision::FIRST);
            Ok(Some(Moment::Revision(
                revision.ok_or_else(|| Exit::bad_args("--revision must be 1 or more"))?,
            )))
        }
        (true, false, false) => {
            let time = archive::time::parse(&flags.text(AT.name), &jiff::ZonedDateTime::now());
            Ok(Some(Moment::Time(
                time.map_err(|reason| Exit::bad_args(escape_message(&format!("--at: {reason}"))))?,
            )))
        }
        _ => Err(Exit::bad_args("give only one of --at, --revision and --before-deletion")),
    }
}
