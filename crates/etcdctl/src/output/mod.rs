//! Prints command results in six formats.
//!
//! [`Format::render`] turns an [`Answer`] into bytes, or fails if the format does not support it. By then the
//! request has already taken effect. etcd's tool behaves the same, and scripts may depend on it.

pub mod answer;
pub mod archive;
mod fields;
mod json;
pub mod progress;
mod protobuf;
mod simple;
mod table;
pub mod terminal;
pub mod yaml;

pub use answer::Answer;

use cobra::exit::{self, Exit, Outcome};
use cobra::{Flags, print};
use proto::etcdserverpb::StatusResponse;

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Format {
    Simple {
        hex: bool,
        value_only: bool,
    },
    Fields {
        hex: bool,
    },
    Json {
        hex: bool,
    },
    Protobuf,
    Table,
    /// Only for `get` and `watch`.
    Yaml(yaml::Options),
}

impl Format {
    pub fn parse(name: &str, hex: bool) -> Option<Format> {
        Some(match name {
            "simple" => Format::Simple { hex, value_only: false },
            "fields" => Format::Fields { hex },
            "json" => Format::Json { hex },
            "protobuf" => Format::Protobuf,
            "table" => Format::Table,
            "yaml" => Format::Yaml(yaml::Options::DEFAULT),
            _ => return None,
        })
    }

    /// Applies `--show-secrets`, if given. The other formats never mask values.
    pub fn with_secrets_of(self, flags: &Flags) -> Format {
        match self {
            Format::Yaml(options) if flags.bool(yaml::SHOW_SECRETS.name) => {
                Format::Yaml(yaml::Options { secrets: k8s::Secrets::Shown, ..options })
            }
            other => other,
        }
    }

    pub fn is_simple(self) -> bool {
        matches!(self, Format::Simple { .. })
    }

    /// Returns whether remarks may accompany a result. The other formats are for programs, which may read
    /// stderr together with stdout.
    pub fn is_for_people(self) -> bool {
        matches!(self, Format::Simple { .. } | Format::Table)
    }

    pub fn print(self, answer: &Answer<'_>) -> Outcome {
        match self {
            // Printed document by document, because the YAML of a range is several times its size.
            Format::Yaml(options) => yaml::write(answer, options, |text| print(text.as_bytes())),
            _ => self.render(answer).map(|bytes| print(&bytes)),
        }
    }

    fn render(self, answer: &Answer<'_>) -> Result<Vec<u8>, Exit> {
        match self {
            Format::Simple { hex, value_only } => Ok(simple::render(answer, hex, value_only)),
            Format::Fields { hex } => fields::render(answer, hex).ok_or_else(|| unsupported("fields")),
            Format::Json { hex } => Ok(format!("{}\n", json::render(answer, hex)).into_bytes()),
            Format::Protobuf => protobuf::render(answer),
            Format::Table => {
                table::render(answer).map(String::into_bytes).ok_or_else(|| unsupported("table"))
            }
            Format::Yaml(options) => {
                let mut out = Vec::new();
                yaml::write(answer, options, |text| out.extend(text.bytes())).map(|()| out)
            }
        }
    }
}

/// Returns when the member's scrubber last finished, in RFC 3339. Returns `None` if it never has, or for Go's etcd.
pub fn last_scrub(status: &StatusResponse) -> Option<String> {
    let time = jiff::Timestamp::from_second(status.last_scrub).ok();
    time.filter(|_| status.last_scrub > 0).map(|time| time.to_string())
}

fn unsupported(format: &str) -> Exit {
    Exit::new(exit::BAD_FEATURE, format!("{format} not supported as output format"))
}

#[cfg(test)]
mod tests;
