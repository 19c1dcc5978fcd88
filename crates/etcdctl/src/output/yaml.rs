//! The `yaml` format: Kubernetes' objects as kubectl prints them, and other values as text or base64.
//!
//! Each value is one document. Keys, event types and revisions are comments, so the output remains input for kubectl.

use cobra::{Flag, Outcome};
use k8s::yaml::{comment, item};
use k8s::{Document, Secrets};
use proto::etcdserverpb::RangeResponse;
use proto::mvccpb::{Event, KeyValue, event::EventType};

use super::Answer;

/// A command accepts `-w yaml` if it has this flag.
pub const SHOW_SECRETS: Flag = Flag::bool(
    "show-secrets",
    "With -w yaml, print the values of Kubernetes' Secrets instead of their sizes",
);

const SEPARATOR: &str = "---\n";

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Options {
    pub secrets: Secrets,
    pub listing: Listing,
}

impl Options {
    pub const DEFAULT: Options = Options { secrets: Secrets::Masked, listing: Listing::KeysAndValues };
}

/// The parts of a range that `get` prints.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Listing {
    KeysAndValues,
    Values,
    Keys,
    Count,
}

/// Passes the output to `emit`, one document at a time.
pub fn write(answer: &Answer<'_>, options: Options, mut emit: impl FnMut(String)) -> Outcome {
    match answer {
        Answer::Get(range) => write_range(range, options, emit),
        Answer::Watch(watch) => watch.events.iter().for_each(|one| emit(event(one, options.secrets))),
        _ => return Err(super::unsupported("yaml")),
    }
    Ok(())
}

fn write_range(range: &RangeResponse, options: Options, mut emit: impl FnMut(String)) {
    match options.listing {
        Listing::Count => emit(format!("count: {}\n", range.count)),
        Listing::Keys if range.kvs.is_empty() => emit("[]\n".to_owned()),
        Listing::Keys => emit(range.kvs.iter().map(|kv| item(&kv.key)).collect()),
        Listing::KeysAndValues | Listing::Values => {
            for (index, kv) in range.kvs.iter().enumerate() {
                let separator = if index == 0 { "" } else { SEPARATOR };
                let key = if options.listing == Listing::Values { String::new() } else { comment(&kv.key) };
                emit(format!("{separator}{key}{}", document(kv, options.secrets)));
            }
        }
    }
}

/// Returns the document of an event, after that of the previous value if the event has one.
fn event(event: &Event, secrets: Secrets) -> String {
    let heading = |word: &str, kv: &KeyValue| {
        let revision = format!(" (revision {})", kv.mod_revision);
        SEPARATOR.to_owned() + &comment(&[word.as_bytes(), b" ", &kv.key, revision.as_bytes()].concat())
    };
    let previous = event.prev_kv.iter().map(|kv| heading("PREVIOUS", kv) + &document(kv, secrets));
    let current = event.kv.iter().map(|kv| match event.r#type() {
        EventType::Put => heading("PUT", kv) + &document(kv, secrets),
        EventType::Delete => heading("DELETE", kv),
    });
    previous.chain(current).collect()
}

fn document(kv: &KeyValue, secrets: Secrets) -> String {
    let mut document = Document::decode(&kv.key, &kv.value, secrets).at_revision(kv.mod_revision);
    if document.is_masked {
        document.notes.push("add --show-secrets to print the hidden values".to_owned());
    }
    document.to_yaml()
}

#[cfg(test)]
mod tests {
    use proto::etcdserverpb::WatchResponse;

    use super::*;
    use crate::output::Format;

    const SECRET: &str = r#"{"apiVersion":"v1","kind":"Secret","metadata":{},"data":{"a":"b3Blbg=="}}"#;

    fn kv(key: &'static [u8], value: &'static str, mod_revision: i64) -> KeyValue {
        KeyValue { key: key.into(), value: value.into(), mod_revision, ..Default::default() }
    }

    fn render(answer: &Answer<'_>, options: Options) -> String {
        String::from_utf8(Format::Yaml(options).render(answer).unwrap()).unwrap()
    }

    #[test]
    fn a_range_is_a_stream_of_documents_a_list_of_keys_or_a_count() {
        let kvs = vec![kv(b"a\n\x1b[2J", "one", 2), kv(b"b\xff", "2", 3)];
        let range = RangeResponse { kvs, count: 2, ..Default::default() };
        for (listing, expected) in [
            (Listing::KeysAndValues, "# a\\n\\e[2J\none\n---\n# b\\xFF\n\"2\"\n"),
            (Listing::Values, "one\n---\n\"2\"\n"),
            (Listing::Keys, "- \"a\\n\\e[2J\"\n- !!binary Yv8=\n"),
            (Listing::Count, "count: 2\n"),
        ] {
            assert_eq!(render(&Answer::Get(&range), Options { listing, ..Options::DEFAULT }), expected);
        }
    }

    #[test]
    fn a_watch_names_its_events_and_masks_the_previous_value() {
        let (kv, prev_kv) = (Some(kv(b"s", "", 9)), Some(kv(b"s", SECRET, 7)));
        let events = vec![Event { r#type: EventType::Delete.into(), kv, prev_kv }];
        let watch = WatchResponse { events, ..Default::default() };
        let expected = "\
---
# PREVIOUS s (revision 7)
# add --show-secrets to print the hidden values
apiVersion: v1
data:
  a: <hidden, 4 bytes>
kind: Secret
metadata:
  resourceVersion: \"7\"
---
# DELETE s (revision 9)
";
        assert_eq!(render(&Answer::Watch(&watch), Options::DEFAULT), expected);
        let shown = render(&Answer::Watch(&watch), Options { secrets: Secrets::Shown, ..Options::DEFAULT });
        assert!(shown.contains("  a: b3Blbg==\n") && !shown.contains("--show-secrets"), "{shown}");
    }
}
