//! The order of a mapping's keys in go-yaml: numbers by their value, and letters after all other characters.

use serde_json::Value;

type Entry<'t> = (&'t String, &'t Value);

/// Sorts by merging. The order has cycles, such as `10` < `1a` < `2` < `10`, on which `slice::sort_by` may panic.
/// kubectl prints such keys in a random order.
pub fn sorted(mut entries: Vec<Entry<'_>>) -> Vec<Entry<'_>> {
    if entries.is_sorted_by(|one, other| is_before(one.0, other.0)) {
        return entries;
    }
    let mut second = sorted(entries.split_off(entries.len() / 2)).into_iter().peekable();
    let mut merged = Vec::new();
    for entry in sorted(entries) {
        merged.extend(std::iter::from_fn(|| second.next_if(|other| is_before(other.0, entry.0))));
        merged.push(entry);
    }
    merged.extend(second);
    merged
}

fn is_before(one: &str, other: &str) -> bool {
    let difference = one.char_indices().zip(other.chars()).find(|((_, a), b)| a != b);
    let Some(((at, a), b)) = difference else { return one.len() < other.len() };
    match (a.is_alphabetic(), b.is_alphabetic()) {
        (true, true) => a < b,
        (true, false) => false,
        (false, true) => true,
        (false, false) => {
            // Zeros count if they follow other digits of the same number.
            let mut shared_digits = one[..at].bytes().rev().take_while(u8::is_ascii_digit);
            let start = i64::from((a == '0' || b == '0') && shared_digits.any(|digit| digit != b'0'));
            (leading_number(start, &one[at..]), a) < (leading_number(start, &other[at..]), b)
        }
    }
}

/// Appends the leading digits of `text` to `start`. Returns the number, which wraps as in Go, and the count of digits.
fn leading_number(start: i64, text: &str) -> (i64, usize) {
    text.bytes().take_while(u8::is_ascii_digit).fold((start, 0), |(number, count), digit| {
        (number.wrapping_mul(10).wrapping_add(i64::from(digit - b'0')), count + 1)
    })
}
