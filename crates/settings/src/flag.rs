//! Flag declarations: name, field in [`Settings`], config file key, and whether the flag has an effect.

use golang::duration::GoDuration;
use golang::number::{NumberError, parse_bool, parse_int, parse_uint, parse_uint32};
use golang::quote::quote;
use golang::url::{self, Url};

use crate::feature_gates::FeatureGates;
use crate::settings::Settings;

/// One row of the flag table.
#[derive(Debug)]
pub struct Flag {
    pub name: &'static str,
    pub section: Section,
    /// The field that the flag sets. Type, parsing and the shown default follow from it.
    pub slot: fn(&mut Settings) -> Slot<'_>,
    pub file_key: FileKey,
    pub support: Support,
    pub help: &'static str,
}

impl Flag {
    /// Declares a flag that takes effect and uses its name as its config file key.
    pub const fn new(
        name: &'static str,
        section: Section,
        slot: fn(&mut Settings) -> Slot<'_>,
        help: &'static str,
    ) -> Flag {
        Flag { name, section, slot, file_key: FileKey::Same, support: Support::Wired, help }
    }

    pub const fn in_file(self, path: &'static [&'static str]) -> Flag {
        Flag { file_key: FileKey::At(path), ..self }
    }

    pub const fn not_in_file(self) -> Flag {
        Flag { file_key: FileKey::None, ..self }
    }

    pub const fn inert(self, why: &'static str) -> Flag {
        Flag { support: Support::Inert(why), ..self }
    }
}

/// The headings of `--help`, in display order.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Section {
    Member,
    Clustering,
    Security,
    Auth,
    Backups,
    Monitoring,
    Logging,
    Tracing,
    Features,
    Unsafe,
    /// Flags that appear in the usage text instead of under a heading.
    Usage,
}

impl Section {
    pub const LISTED: [Section; 10] = [
        Section::Member,
        Section::Clustering,
        Section::Security,
        Section::Auth,
        Section::Backups,
        Section::Monitoring,
        Section::Logging,
        Section::Tracing,
        Section::Features,
        Section::Unsafe,
    ];

    pub fn title(self) -> &'static str {
        match self {
            Section::Member => "Member",
            Section::Clustering => "Clustering",
            Section::Security => "Security",
            Section::Auth => "Auth",
            Section::Backups => "Backups",
            Section::Monitoring => "Profiling and Monitoring",
            Section::Logging => "Logging",
            Section::Tracing => "Distributed tracing",
            Section::Features => "Features",
            Section::Unsafe => "Unsafe feature",
            Section::Usage => "Usage",
        }
    }
}

/// A flag's key in the config file.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum FileKey {
    /// A top-level key with the flag's name.
    Same,
    /// A path of nested keys.
    At(&'static [&'static str]),
    /// The flag cannot be set in the config file.
    None,
}

/// Whether a flag has an effect. No flag is silently ignored: `--help` explains each inert one.
#[derive(Clone, Copy, Debug)]
pub enum Support {
    /// The flag takes effect.
    Wired,
    /// The flag is accepted but has no observable effect. The text gives the reason.
    Inert(&'static str),
}

/// A typed reference to a flag's field in [`Settings`].
pub enum Slot<'a> {
    Bool(&'a mut bool),
    Text(&'a mut String),
    Uint(&'a mut u64),
    Uint32(&'a mut u32),
    Int(&'a mut i64),
    Duration(&'a mut GoDuration),
    Urls(&'a mut Vec<Url>),
    /// URLs of web origins, or `*`.
    Origins(&'a mut Vec<String>),
    /// A list that keeps its order and duplicates.
    List(&'a mut Vec<String>),
    /// A sorted list without duplicates.
    Set(&'a mut Vec<String>),
    Choice(&'a mut String, &'static [&'static str]),
    /// Any number of the given words.
    Choices(&'a mut String, &'static [&'static str]),
    Gates(&'a mut FeatureGates),
    /// An option of backups, which takes any text.
    Backup(&'a mut archive::options::Values, &'static cobra::Flag),
}

impl Slot<'_> {
    pub fn is_bool(&self) -> bool {
        matches!(self, Slot::Bool(_)) || matches!(self, Slot::Backup(_, option) if option.is_bool())
    }

    /// Parses and stores a value from the command line or the environment. The error is Go's reason; the
    /// caller adds the name and value.
    pub fn set(self, text: &str) -> Result<(), String> {
        match self {
            Slot::Bool(place) => *place = parse_bool(text).map_err(NumberError::flag_text)?,
            Slot::Text(place) => *place = text.to_owned(),
            Slot::Uint(place) => *place = parse_uint(text.as_bytes(), 0).map_err(NumberError::flag_text)?,
            // Compat: etcd's 32-bit flags print the full text of `strconv`.
            Slot::Uint32(place) => *place = parse_uint32(text.as_bytes(), 0)?,
            Slot::Int(place) => *place = parse_int(text.as_bytes(), 0).map_err(NumberError::flag_text)?,
            Slot::Duration(place) => *place = GoDuration::parse(text).map_err(|_| "parse error")?,
            // Compat: an empty URL list keeps the default.
            Slot::Urls(_) if text.is_empty() => {}
            Slot::Urls(place) => {
                let mut urls = Url::parse_list(text)?;
                urls.dedup();
                *place = urls;
            }
            Slot::Origins(place) if text == "*" => *place = vec!["*".to_owned()],
            Slot::Origins(place) => {
                let mut origins = url::texts(&Url::parse_list(text)?);
                origins.dedup();
                *place = origins;
            }
            Slot::List(place) => *place = split(text),
            Slot::Set(place) => {
                let mut words = split(text);
                words.sort();
                words.dedup();
                *place = words;
            }
            Slot::Choice(place, words) => {
                if !words.contains(&text) {
                    return Err("invalid value".to_owned());
                }
                *place = text.to_owned();
            }
            Slot::Choices(place, words) => {
                if let Some(unknown) = text.split(',').find(|word| !words.contains(word)) {
                    return Err(format!("invalid value {}", quote(unknown)));
                }
                *place = text.to_owned();
            }
            Slot::Gates(place) => place.set(text)?,
            Slot::Backup(values, option) => values.set(option, text),
        }
        Ok(())
    }

    /// Formats the value for the defaults in `--help`.
    pub fn show(&self) -> String {
        match self {
            Slot::Bool(value) => value.to_string(),
            Slot::Text(value) | Slot::Choice(value, _) | Slot::Choices(value, _) => (*value).clone(),
            Slot::Uint(value) => value.to_string(),
            Slot::Uint32(value) => value.to_string(),
            Slot::Int(value) => value.to_string(),
            Slot::Duration(value) => value.to_string(),
            Slot::Urls(value) => url::texts(value).join(","),
            Slot::Origins(value) | Slot::List(value) | Slot::Set(value) => value.join(","),
            Slot::Gates(value) => value.text(),
            Slot::Backup(values, option) => values.text(option).to_owned(),
        }
    }
}

fn split(text: &str) -> Vec<String> {
    text.split(',').map(str::to_owned).collect()
}
