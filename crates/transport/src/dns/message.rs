//! Builds DNS queries and extracts the PTR and SRV records of responses. `simple-dns` handles the wire format.

use std::io;

use simple_dns::rdata::RData;
use simple_dns::{CLASS, Label, Name, Packet, PacketFlag, Question, RCODE, TYPE, header_buffer};

/// Maximum length of a name as text, without the trailing dot. Source (also of the next three): RFC 1035.
pub const NAME_BYTES_MAX: usize = 253;
const LABEL_BYTES_MAX: usize = 63;
/// Masks for the fourth byte of the header.
const RESERVED_BIT: u8 = 0x40;
const CODE_BITS: u8 = 0x0f;

/// The record type of a query.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Kind {
    /// `PTR`: the host names of an address.
    Name,
    /// `SRV`: the hosts that offer a service.
    Service,
}

impl Kind {
    fn record_type(self) -> TYPE {
        match self {
            Kind::Name => TYPE::PTR,
            Kind::Service => TYPE::SRV,
        }
    }
}

/// An SRV record.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub struct Service {
    /// Lower values are preferred.
    pub priority: u16,
    pub weight: u16,
    /// A lowercase host name without the trailing dot.
    pub target: String,
    pub port: u16,
}

#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Record {
    Name(String),
    Service(Service),
}

#[derive(Debug, PartialEq, Eq)]
pub enum Answer {
    /// The records of the requested type.
    Records(Vec<Record>),
    NoSuchName,
    /// The response does not fit in a datagram.
    Truncated,
}

#[derive(Debug, PartialEq, Eq)]
pub enum Unusable {
    /// The message is not a response to this query.
    Foreign,
    Malformed,
    /// The server returned an error code.
    Failed {
        code: u8,
    },
}

impl From<Unusable> for io::Error {
    fn from(unusable: Unusable) -> io::Error {
        match unusable {
            Unusable::Foreign | Unusable::Malformed => {
                io::Error::new(io::ErrorKind::InvalidData, "cannot unmarshal DNS message")
            }
            Unusable::Failed { code } => io::Error::other(format!("server misbehaving (code {code})")),
        }
    }
}

/// Encodes a query. Returns `None` if `name` is not a valid DNS name.
pub fn query(id: u16, name: &str, kind: Kind) -> Option<Vec<u8>> {
    let name = name.strip_suffix('.').unwrap_or(name);
    // `Name::new` would skip empty labels and interpret backslashes.
    let labels: Vec<Label<'_>> =
        name.split('.').map(|label| Label::new_unchecked(label.as_bytes())).collect();
    if name.len() > NAME_BYTES_MAX
        || labels.iter().any(|label| label.is_empty() || label.len() > LABEL_BYTES_MAX)
    {
        return None;
    }
    let mut query = Packet::new_query(id);
    query.set_flags(PacketFlag::RECURSION_DESIRED);
    let name = Name::new_with_labels(&labels);
    query.questions.push(Question::new(name, kind.record_type().into(), CLASS::IN.into(), false));
    query.build_bytes_vec().ok()
}

/// Parses the response to the query with this `id`. The header is judged first, because a truncated response
/// may end in the middle of a record.
pub fn parse(message: &[u8], id: u16, kind: Kind) -> Result<Answer, Unusable> {
    let has = |flag| header_buffer::has_flags(message, flag) == Ok(true);
    if header_buffer::id(message) != Ok(id) || !has(PacketFlag::RESPONSE) {
        return Err(Unusable::Foreign);
    }
    if has(PacketFlag::TRUNCATION) {
        return Ok(Answer::Truncated);
    }
    match header_buffer::rcode(message) {
        Ok(RCODE::NoError) => records(message, kind).map(Answer::Records).ok_or(Unusable::Malformed),
        Ok(RCODE::NameError) => Ok(Answer::NoSuchName),
        _ => Err(Unusable::Failed { code: message[3] & CODE_BITS }),
    }
}

/// Parses the answer section of a message with a complete header. Returns `None` if the section is malformed.
/// Ignores owner names, because they differ from the queried name after an alias (CNAME).
fn records(message: &[u8], wanted: Kind) -> Option<Vec<Record>> {
    // Compat: Go tolerates the reserved bit, and damage in the authority and additional sections. The library
    // rejects both, so clear the bit and the counts of those sections.
    let mut message = message.to_vec();
    message[3] &= !RESERVED_BIT;
    message[8..12].fill(0);
    let answers = Packet::parse(&message).ok()?.answers;
    let answers = answers.iter().filter(|answer| answer.class == CLASS::IN);
    Some(answers.filter_map(|answer| record(&answer.rdata, wanted)).collect())
}

/// Returns `None` if the record has another type or holds no valid host name.
fn record(data: &RData<'_>, wanted: Kind) -> Option<Record> {
    match (wanted, data) {
        (Kind::Name, RData::PTR(name)) => host_name(name).map(Record::Name),
        (Kind::Service, RData::SRV(service)) => Some(Record::Service(Service {
            priority: service.priority,
            weight: service.weight,
            target: host_name(&service.target)?,
            port: service.port,
        })),
        _ => None,
    }
}

/// Returns the name in lowercase, or `None` if it is not a valid host name. A dot inside a label would otherwise
/// be mistaken for a separator.
fn host_name(name: &Name<'_>) -> Option<String> {
    let labels: Vec<&[u8]> = name.as_bytes().collect();
    let is_valid = |byte: &u8| byte.is_ascii_alphanumeric() || b"-_".contains(byte);
    if labels.is_empty() || !labels.iter().copied().flatten().all(is_valid) {
        return None;
    }
    String::from_utf8(labels.join(&b'.').to_ascii_lowercase()).ok()
}

#[cfg(test)]
pub mod tests {
    use super::*;

    const HEADER_BYTES: usize = 12;
    const CLASS_INTERNET: u16 = 1;
    const NO_SUCH_NAME: u8 = 3;
    const PTR: u16 = 12;
    const SRV: u16 = 33;
    const NAME: &str = "3.2.1.10.in-addr.arpa";

    fn name_bytes(name: &str) -> Vec<u8> {
        let mut bytes = Vec::new();
        for label in name.split('.') {
            bytes.push(label.len() as u8);
            bytes.extend(label.as_bytes());
        }
        bytes.push(0);
        bytes
    }

    /// Builds a response to `query` with these records. Each owner name is a pointer to the question.
    pub fn answer(query: &[u8], records: &[Record]) -> Vec<u8> {
        let mut message = query.to_vec();
        message[2] |= 0x80;
        for record in records {
            let (kind, data) = match record {
                Record::Name(name) => (PTR, name_bytes(name)),
                Record::Service(Service { priority, weight, target, port }) => {
                    let numbers: Vec<u8> =
                        [priority, weight, port].iter().flat_map(|number| number.to_be_bytes()).collect();
                    (SRV, [numbers, name_bytes(target)].concat())
                }
            };
            append_answer(&mut message, kind, &data);
        }
        message
    }

    fn append_answer(message: &mut Vec<u8>, kind: u16, data: &[u8]) {
        message[7] += 1;
        message.extend([0xc0, HEADER_BYTES as u8]);
        message.extend(kind.to_be_bytes());
        message.extend(CLASS_INTERNET.to_be_bytes());
        message.extend([0, 0, 0, 60]);
        message.extend((data.len() as u16).to_be_bytes());
        message.extend(data);
    }

    pub fn names(names: &[&str]) -> Vec<Record> {
        names.iter().map(|&name| Record::Name(name.to_owned())).collect()
    }

    #[test]
    fn questions_have_the_bytes_of_rfc_1035() {
        assert_eq!(
            query(0x1234, NAME, Kind::Name).unwrap(),
            b"\x12\x34\x01\0\0\x01\0\0\0\0\0\0\x013\x012\x011\x0210\x07in-addr\x04arpa\0\0\x0c\0\x01"
        );
        for none in ["", "a..b", &"x".repeat(64), &"abc.".repeat(80)] {
            assert_eq!(query(1, none, Kind::Service), None, "{none}");
        }
    }

    #[test]
    fn valid_and_invalid_responses() {
        let asked = query(7, NAME, Kind::Name).unwrap();
        let good = answer(&asked, &names(&["a.Example", "b.example"]));
        let parse = |message: &[u8], id| parse(message, id, Kind::Name);
        assert_eq!(parse(&good, 7), Ok(Answer::Records(names(&["a.example", "b.example"]))));
        assert_eq!(parse(&good, 8), Err(Unusable::Foreign));
        assert_eq!(parse(&asked, 7), Err(Unusable::Foreign));
        for len in HEADER_BYTES..good.len() {
            assert_eq!(parse(&good[..len], 7), Err(Unusable::Malformed), "cut at {len}");
        }
        let with = |at: usize, byte: u8| {
            let mut changed = good.clone();
            changed[at] = byte;
            parse(&changed, 7)
        };
        assert_eq!(with(3, NO_SUCH_NAME), Ok(Answer::NoSuchName));
        assert_eq!(with(3, 2), Err(Unusable::Failed { code: 2 }));
        assert_eq!(with(2, 0x82), Ok(Answer::Truncated));
        assert_eq!(with(3, 15), Err(Unusable::Failed { code: 15 }));
        assert_eq!(with(3, 0x40), parse(&good, 7), "the reserved bit is set");
        assert_eq!(with(9, 1), parse(&good, 7), "an authority record is missing");
        assert_eq!(with(11, 1), parse(&good, 7), "an additional record is missing");
        // An owner that points at itself.
        assert_eq!(with(asked.len() + 1, asked.len() as u8), Err(Unusable::Malformed));
        // A label that contains a dot must not be read as two labels.
        let dotted = answer(&asked, &names(&["axexample"]));
        let dotted: Vec<u8> = dotted.iter().map(|&byte| if byte == b'x' { b'.' } else { byte }).collect();
        assert_eq!(parse(&dotted, 7), Ok(Answer::Records(Vec::new())));
    }

    #[test]
    fn an_srv_query_ignores_other_records() {
        let asked = query(7, "_etcd-server._tcp.example.com", Kind::Service).unwrap();
        let service = Service { priority: 1, weight: 2, target: "a.example.com".to_owned(), port: 2380 };
        let records = [Record::Service(service), Record::Name("alias".to_owned())];
        let good = answer(&asked, &records);
        assert_eq!(parse(&good, 7, Kind::Service), Ok(Answer::Records(records[..1].to_vec())));
        for len in HEADER_BYTES..good.len() {
            assert_eq!(parse(&good[..len], 7, Kind::Service), Err(Unusable::Malformed), "cut at {len}");
        }
    }

    #[test]
    fn a_compressed_name_after_an_alias_is_read() {
        const CNAME: u16 = 5;
        let mut message = answer(&query(7, "x.example", Kind::Name).unwrap(), &[]);
        // Offset 14 is the label `example` in the question.
        append_answer(&mut message, CNAME, b"\x05alias\xc0\x0e");
        append_answer(&mut message, PTR, b"\x04_m-1\xc0\x0e");
        assert_eq!(parse(&message, 7, Kind::Name), Ok(Answer::Records(names(&["_m-1.example"]))));
    }

    proptest::proptest! {
        /// The library also parses the record types that the query did not ask for.
        #[test]
        fn no_record_type_causes_a_panic(
            data in proptest::collection::vec(proptest::prop_oneof![0..4_u8, 0_u8..], 0..40),
        ) {
            let empty = answer(&query(7, NAME, Kind::Name).unwrap(), &[]);
            for kind in 0..=260 {
                let mut message = empty.clone();
                append_answer(&mut message, kind, &data);
                let _ = parse(&message, 7, Kind::Name);
            }
        }

        #[test]
        fn parsing_never_panics(bytes in proptest::collection::vec(proptest::prelude::any::<u8>(), 0..300)) {
            let id = header_buffer::id(&bytes).unwrap_or(0);
            let _ = parse(&bytes, id, Kind::Name);
            let _ = parse(&bytes, id, Kind::Service);
        }
    }
}
