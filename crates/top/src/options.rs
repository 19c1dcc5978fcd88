//! The flags that `etcdctl top` and `etcdutl top` share, and the output that they select.

use std::io::{IsTerminal, stdin, stdout};

use cobra::{Exit, Flag, Flags, exit};

use crate::print;
use crate::reading::Reading;
use crate::table::{Sort, Table};
use crate::view::{By, View};

pub mod flags {
    use super::Flag;

    pub const BY: Flag =
        Flag::text("by", "kind", "what the rows are: kind, namespace, key, writer or client");
    pub const KIND: Flag =
        Flag::text("kind", "", "show only this kind or prefix, by namespace unless --by is given");
    pub const NAMESPACE: Flag =
        Flag::text("namespace", "", "show only this namespace; needs --by kind or --by key");
    pub const SORT: Flag = Flag::text(
        "sort",
        "notable",
        "order of the rows: notable (the busiest, then the largest), name, objects, live, history, writes or growth",
    );
    pub const LIMIT: Flag = Flag::uint("limit", 20, "number of rows that are printed as text, or 0 for all");
    pub const ONCE: Flag = Flag::bool("once", "print one table and exit, even on a terminal");
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Output {
    Screen,
    Text,
    Json,
}

#[derive(Clone, Debug)]
pub struct Options {
    pub view: View,
    pub sort: Sort,
    /// Zero means all rows.
    limit: usize,
    output: Output,
}

impl Options {
    /// Reads all [`flags`] and `--write-out`, and checks whether a terminal can show the live screen.
    pub fn read(flags: &Flags) -> Result<Options, Exit> {
        let has_screen = stdin().is_terminal()
            && stdout().is_terminal()
            && std::env::var_os("TERM").is_none_or(|name| name != "dumb");
        let output = match &flags.text("write-out")[..] {
            "json" => Output::Json,
            "simple" | "table" if has_screen && !flags.bool("once") => Output::Screen,
            "simple" | "table" => Output::Text,
            _ => {
                return Err(Exit::new(
                    exit::BAD_FEATURE,
                    "top supports the output formats simple, table and json",
                ));
            }
        };
        let sort = Sort::parse(&flags.text("sort")).ok_or_else(|| {
            Exit::bad_args("--sort must be notable, name, objects, live, history, writes or growth")
        })?;
        let given = |name| flags.changed(name).then(|| flags.text(name));
        let view = view(given("by").as_deref(), given("kind").as_deref(), given("namespace").as_deref())
            .map_err(Exit::bad_args)?;
        let is_limited = output == Output::Text || flags.changed("limit");
        let limit = if is_limited { usize::try_from(flags.uint("limit")).unwrap_or(0) } else { 0 };
        Ok(Options { view, sort, limit, output })
    }

    /// Returns whether the output is the live screen.
    pub fn is_live(&self) -> bool {
        self.output == Output::Screen
    }

    pub fn is_json(&self) -> bool {
        self.output == Output::Json
    }

    /// Prints one table to stdout.
    pub fn print(&self, reading: &Reading) {
        let mut table = Table::new(reading, &self.view, self.sort);
        if self.limit > 0 {
            table.truncate(self.limit);
        }
        let render = if self.is_json() { print::json } else { print::text };
        cobra::print(render(reading, &table).as_bytes());
    }
}

/// Returns the view that `--by`, `--kind` and `--namespace` select. Without `--by`, the rows are the scope's parts.
pub(crate) fn view(
    by: Option<&str>,
    kind: Option<&str>,
    namespace: Option<&str>,
) -> Result<View, &'static str> {
    let by = match (by, kind, namespace) {
        (Some(name), ..) => By::parse(name).ok_or("--by must be kind, namespace, key, writer or client")?,
        (None, None, _) => By::Kind,
        (None, Some(_), None) => By::Namespace,
        (None, Some(_), Some(_)) => By::Key,
    };
    let pairs = [("by", Some(by.name())), ("kind", kind), ("namespace", namespace)];
    View::from_pairs(pairs.into_iter().filter_map(|(field, name)| Some((field, name?)))).ok_or(
        match (kind, namespace) {
            (_, None) => "--kind needs --by namespace, key, writer or client",
            (None, Some(_)) => "--namespace needs --by kind or --by key",
            (Some(_), Some(_)) => "--kind together with --namespace needs --by key",
        },
    )
}
