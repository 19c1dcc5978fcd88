//! Percent-encoding. Keys are arbitrary bytes, so they travel in this form in both directions.

use std::fmt::Write;
use std::str::FromStr;

/// The decoded parameters of a URL.
pub struct Query(Vec<(String, Vec<u8>)>);

impl Query {
    pub fn parse(text: &str) -> Query {
        let pairs = text.split('&').filter_map(|pair| pair.split_once('='));
        Query(pairs.map(|(name, value)| (name.to_owned(), decode(value))).collect())
    }

    /// Returns an empty slice if the parameter is missing.
    pub fn bytes(&self, name: &str) -> &[u8] {
        self.0.iter().find(|(found, _)| found == name).map_or(&[], |(_, value)| value)
    }

    /// Returns `None` if the parameter is missing or malformed.
    pub fn number<T: FromStr>(&self, name: &str) -> Option<T> {
        str::from_utf8(self.bytes(name)).ok()?.parse().ok()
    }

    /// Returns the parameters whose values are UTF-8.
    pub fn texts(&self) -> impl Iterator<Item = (&str, &str)> {
        self.0.iter().filter_map(|(name, value)| Some((name.as_str(), str::from_utf8(value).ok()?)))
    }
}

/// Encodes all bytes except letters, digits and `/-._~`. `page/key.js` has the same rule, and compares the results.
pub fn encode(bytes: &[u8]) -> String {
    let mut text = String::with_capacity(bytes.len());
    for &byte in bytes {
        if byte.is_ascii_alphanumeric() || b"/-._~".contains(&byte) {
            text.push(char::from(byte));
        } else {
            let _infallible = write!(text, "%{byte:02X}");
        }
    }
    text
}

/// Keeps a `%` that no two hexadecimal digits follow.
fn decode(text: &str) -> Vec<u8> {
    let digit = |byte: &u8| char::from(*byte).to_digit(16).map(|digit| digit as u8);
    let (mut bytes, mut rest) = (Vec::new(), text.as_bytes());
    while let [first, after @ ..] = rest {
        rest = after;
        if let (b'%', [high, low, after @ ..]) = (first, after)
            && let (Some(high), Some(low)) = (digit(high), digit(low))
        {
            bytes.push((high << 4) | low);
            rest = after;
        } else {
            bytes.push(*first);
        }
    }
    bytes
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn every_byte_survives_a_url() {
        let all: Vec<u8> = (0..=255).collect();
        let query = Query::parse(&format!("key={}&odd=%zz+%4&limit=7&flag", encode(&all)));
        assert_eq!(query.bytes("key"), all);
        assert_eq!(query.bytes("odd"), b"%zz+%4");
        assert_eq!((query.number("limit"), query.number::<u8>("odd")), (Some(7), None));
    }
}
