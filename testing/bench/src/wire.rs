//! Reads protobuf messages field by field, without copying or decoding what the caller skips.

#[derive(Clone, Copy)]
pub enum Value<'a> {
    Number(u64),
    Bytes(&'a [u8]),
}

/// Iterates over the numbers and values of a message's fields. Ends at malformed bytes.
pub fn fields(mut rest: &[u8]) -> impl Iterator<Item = (u64, Value<'_>)> {
    std::iter::from_fn(move || {
        let (tag, number) = (varint(&mut rest)?, varint(&mut rest)?);
        let value = if tag & 7 == 2 {
            Value::Bytes(rest.split_off(..number as usize)?)
        } else {
            Value::Number(number)
        };
        Some((tag >> 3, value))
    })
}

/// Iterates over the values of a field that holds bytes or messages.
pub fn repeated(message: &[u8], field: u64) -> impl Iterator<Item = &[u8]> {
    fields(message).filter_map(move |(found, value)| match value {
        Value::Bytes(bytes) if found == field => Some(bytes),
        _ => None,
    })
}

/// Returns a field that holds bytes or a message, or no bytes if it is absent.
pub fn bytes(message: &[u8], field: u64) -> &[u8] {
    repeated(message, field).next().unwrap_or_default()
}

/// Returns a numeric field, or zero if it is absent.
pub fn number(message: &[u8], field: u64) -> u64 {
    let wanted = |(found, value)| match value {
        Value::Number(number) if found == field => Some(number),
        _ => None,
    };
    fields(message).find_map(wanted).unwrap_or(0)
}

fn varint(rest: &mut &[u8]) -> Option<u64> {
    let mut value = 0;
    for shift in (0..64).step_by(7) {
        let first = rest.split_off_first()?;
        value |= u64::from(first & 0x7f) << shift;
        if first & 0x80 == 0 {
            return Some(value);
        }
    }
    None
}

#[cfg(test)]
mod tests {
    use prost::Message;
    use proto::etcdserverpb::{ResponseHeader, WatchResponse};
    use proto::mvccpb::{Event, KeyValue};

    use super::*;

    #[test]
    fn the_fields_of_a_watch_response_are_found() {
        let kv = KeyValue { key: "k".into(), value: vec![7; 300].into(), ..Default::default() };
        let header = Some(ResponseHeader { revision: 300, ..Default::default() });
        let events = vec![Event { kv: Some(kv), ..Default::default() }; 3];
        let message = WatchResponse { header, watch_id: 7, events, ..Default::default() }.encode_to_vec();
        assert_eq!((number(bytes(&message, 1), 3), number(&message, 2), number(&message, 4)), (300, 7, 0));
        let values: Vec<_> = repeated(&message, 11).map(|event| bytes(bytes(event, 2), 5)).collect();
        assert_eq!(values, [[7; 300]; 3]);
        assert_eq!(repeated(&message[..message.len() - 1], 11).count(), 2);
    }
}
