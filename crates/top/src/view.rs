//! Selects a table: what its rows are, and which part of the store it covers.

use serde_json::{Map, Value};

use crate::text::escape;

/// The name of the row for keys that have no namespace and no longer prefix.
pub const NO_PART: &str = "(none)";

/// What the rows of a table are.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub enum By {
    #[default]
    Kind,
    /// Namespaces or, within a prefix, longer prefixes.
    Namespace,
    Key,
    Writer,
    Client,
}

impl By {
    pub const ALL: [By; 5] = [By::Kind, By::Namespace, By::Key, By::Writer, By::Client];

    pub fn parse(name: &str) -> Option<By> {
        By::ALL.into_iter().find(|by| by.name() == name)
    }

    pub fn name(self) -> &'static str {
        match self {
            By::Kind => "kind",
            By::Namespace => "namespace",
            By::Key => "key",
            By::Writer => "writer",
            By::Client => "client",
        }
    }
}

/// The part of the store that a table covers. The names are not escaped.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Scope {
    pub kind: Option<String>,
    /// A namespace or a longer prefix. The empty name selects the keys that have neither.
    pub namespace: Option<String>,
    pub writer: Option<String>,
    pub client: Option<String>,
}

impl Scope {
    /// Returns the names that are set, each with its field's name.
    pub(crate) fn pairs(&self) -> impl Iterator<Item = (&str, &str)> {
        [
            ("kind", &self.kind),
            ("namespace", &self.namespace),
            ("writer", &self.writer),
            ("client", &self.client),
        ]
        .into_iter()
        .filter_map(|(field, name)| Some((field, name.as_deref()?)))
    }

    /// Describes the scope, such as `kind pods, namespace shop`. The whole store gives an empty text.
    pub(crate) fn describe(&self) -> String {
        let describe = |(field, name): (&str, &str)| match name {
            "" => format!("{field} {NO_PART}"),
            name => format!("{field} {}", escape(name.as_bytes())),
        };
        self.pairs().map(describe).collect::<Vec<_>>().join(", ")
    }
}

#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct View {
    pub by: By,
    pub scope: Scope,
}

impl View {
    /// Reads the pairs `by`, `kind`, `namespace`, `writer` and `client`, and ignores others. Returns `None` if `by` is
    /// unknown, or if no table has that combination.
    pub fn from_pairs<'a>(pairs: impl IntoIterator<Item = (&'a str, &'a str)>) -> Option<View> {
        let mut view = View::default();
        for (field, value) in pairs {
            match field {
                "by" => view.by = By::parse(value)?,
                "kind" => view.scope.kind = Some(value.to_owned()),
                "namespace" => view.scope.namespace = Some(value.to_owned()),
                "writer" => view.scope.writer = Some(value.to_owned()),
                "client" => view.scope.client = Some(value.to_owned()),
                _ => {}
            }
        }
        let fields: Vec<&str> = view.scope.pairs().map(|(field, _)| field).collect();
        let exists = matches!(
            (view.by, &fields[..]),
            (_, [])
                | (By::Kind, ["namespace" | "writer" | "client"])
                | (By::Key, ["namespace"] | ["kind", "namespace"])
                | (By::Namespace | By::Key | By::Writer | By::Client, ["kind"])
        );
        exists.then_some(view)
    }

    /// Returns the pairs that [`View::from_pairs`] reads.
    pub(crate) fn to_json(&self) -> Value {
        let pairs = [("by", self.by.name())].into_iter().chain(self.scope.pairs());
        pairs.map(|(field, name)| (field.to_owned(), name.into())).collect::<Map<_, _>>().into()
    }
}
