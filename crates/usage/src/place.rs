//! The two groups in which a key is counted.

use k8s::ObjectKey;

/// A kind's prefix has at most this many segments, and a part's at most twice as many.
const KIND_SEGMENTS: usize = 2;
const PREFIX_LEN_MAX: usize = 200;
/// A segment with this many digits is taken for an identifier.
const IDENTIFIER_DIGITS: usize = 4;

/// The kind of a key, and its part of that kind.
///
/// | key | kind | part |
/// |---|---|---|
/// | `/registry/pods/shop/web-0` | `pods` | `shop` |
/// | `/service/main/members/one` | `/service/main/` | `/service/main/members/` |
/// | `/users/1045/mail` | `/users/` | none |
/// | `session:17` | `session:` | none |
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord)]
pub struct Place<'k> {
    /// A kind of Kubernetes, or a prefix of another program's keys.
    pub kind: &'k str,
    /// A namespace or a longer prefix. Empty if the key has neither.
    pub part: &'k str,
}

impl<'k> Place<'k> {
    /// Returns `None` for a key without a prefix of text.
    pub fn of(key: &'k [u8]) -> Option<Place<'k>> {
        match ObjectKey::parse(key) {
            Some(object) => Some(Place { kind: object.kind, part: object.namespace.unwrap_or_default() }),
            None => Place::of_foreign(key),
        }
    }

    /// Returns whether the kind is a prefix of another program's keys.
    pub fn is_prefix(kind: &str) -> bool {
        kind.ends_with(['/', ':'])
    }

    fn of_foreign(key: &'k [u8]) -> Option<Place<'k>> {
        let text = key[..key.len().min(PREFIX_LEN_MAX)].utf8_chunks().next()?.valid();
        let separator = if text.contains('/') { '/' } else { ':' };
        let ends = text.match_indices(separator).map(|(at, _)| at + 1);
        // A leading separator ends no segment, unless it is the only one.
        let prefixes = ends.filter(|end| *end > 1).map(|end| &text[..end]);
        let mut prefixes =
            prefixes.take_while(|prefix| !prefix.rsplit(separator).nth(1).is_some_and(is_identifier)).fuse();
        let root = text.get(..1).filter(|first| first.starts_with(separator));
        let kind = prefixes.by_ref().take(KIND_SEGMENTS).last().or(root)?;
        Some(Place { kind, part: prefixes.take(KIND_SEGMENTS).last().unwrap_or_default() })
    }
}

/// Returns whether a segment looks like a number, a hash or a UUID. Each would form a group of its own.
fn is_identifier(segment: &str) -> bool {
    let digits = segment.bytes().filter(u8::is_ascii_digit).count();
    digits >= IDENTIFIER_DIGITS || (digits > 0 && digits == segment.len())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn keys_are_grouped_by_their_first_segments() {
        let cases: [(&[u8], _); 14] = [
            (b"/registry/pods/shop/web-0", Some(("pods", "shop"))),
            (b"/registry/minions/one", Some(("nodes", ""))),
            (b"/service/main/leader", Some(("/service/main/", ""))),
            (b"/service/main/members/one", Some(("/service/main/", "/service/main/members/"))),
            (b"/apisix/routes/1", Some(("/apisix/routes/", ""))),
            (
                b"by-dev/meta/datacoord-meta/binlog/4/5/6",
                Some(("by-dev/meta/", "by-dev/meta/datacoord-meta/binlog/")),
            ),
            (b"/locks/one", Some(("/locks/", ""))),
            (b"/users/17/mail/inbox", Some(("/users/", ""))),
            (b"/locks/7f3a90c1/a/b", Some(("/locks/", ""))),
            (b"/one", Some(("/", ""))),
            (b"session:17", Some(("session:", ""))),
            (b"/blobs/\xff/a/b", Some(("/blobs/", ""))),
            (b"compact_rev_key", None),
            (b"", None),
        ];
        for (key, expected) in cases {
            assert_eq!(
                Place::of(key).map(|place| (place.kind, place.part)),
                expected,
                "{}",
                key.escape_ascii()
            );
        }
    }
}
