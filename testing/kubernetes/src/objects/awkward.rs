//! Strings, keys and numbers at the edges of kubectl's rules for quoting, folding, sorting and formatting.

use serde_json::{Map, Value, json};

/// Parts of texts that a YAML parser may take for another type, separated by `|`.
const NUMBER_PARTS: &str =
    "0|1|7|9|60|.|-|+|_|e|E|:|0x|0b|0o|f|inf|Z|T| |2024-02-29|2023-2-29|T1:2:3|12:30:45|+01:00|,5|e999";

/// Parts of texts that need quotes, escapes or blocks, separated by `/`.
const TEXT_PARTS: &str = " / / /  /\n/\n/\t/\r/'/\"/\\/#/:/-/?/---/.../[/{/,/*/&/!/|/>/%/@/`/~/=/y/No/null/é/\u{a0}/中/😀/\u{1b}\
    /word/word /a longer run of words that soon reaches the column where lines fold";

const KEYS: &str =
    "a b A Z _ - . a1 a2 a10 a01 a001 a0 a00 a. a- a_ aa aB é 1 2 10 01 100 1.5 1.10 f:a k:{} b105 b1005 b15";

/// Returns the same values on every call.
pub fn values() -> Value {
    let mut state = 1_u64;
    let mut below = |limit: usize| {
        state = state.wrapping_mul(6_364_136_223_846_793_005).wrapping_add(1);
        (state >> 33) as usize % limit
    };
    let mut join = |parts: &[&str], count_max: usize| -> String {
        (0..=below(count_max)).map(|_| parts[below(parts.len())]).collect()
    };
    let (number_parts, text_parts): (Vec<_>, Vec<_>) =
        (NUMBER_PARTS.split('|').collect(), TEXT_PARTS.split('/').collect());
    // Without control characters more of the long texts are plain or single-quoted.
    let line_parts: Vec<_> = text_parts
        .iter()
        .copied()
        .filter(|part| part.bytes().all(|byte| (b' '..=b'~').contains(&byte)))
        .collect();
    let long = text_parts[text_parts.len() - 1];
    let numeric: Vec<_> = (0..2000).map(|_| join(&number_parts, 4)).collect();
    let short: Vec<_> = (0..600).map(|_| join(&text_parts, 4)).collect();
    let folded: Vec<_> = (0..400)
        .map(|index| {
            let parts = if index % 2 == 0 { &line_parts } else { &text_parts };
            [join(parts, 4), long.to_owned(), join(parts, 12), join(parts, 12)].concat()
        })
        .collect();
    let shapes =
        [json!("text"), json!([[1, [], {}], {"a": null}]), json!({"a": true, "b": [false]}), json!([])];
    let as_keys = short.iter().chain(&folded).step_by(3).zip(shapes.iter().cycle());
    json!({
        "numeric": numeric,
        "short": short,
        "folded": folded,
        "asKeys": Vec::from_iter(as_keys.map(|(key, shape)| json!({key: shape}))),
        "sorted": Map::from_iter(KEYS.split(' ').map(|key| (key.to_owned(), json!(0)))),
        "integers": [0, -1, 255, 65_536, i64::MAX, i64::MIN],
        "floats": [0.5, -1.5, 1.0, 0.1, 0.1 + 0.2, 1e-4, 1e-5, 5e-324, 65_504.5, 123_456.5, 1_234_567.5, 1e15, 1e19, 1e20, 1e21, 1.5e300],
        "unbroken": "x".repeat(200),
        "zLastBlock": "keeps its empty lines\n\n",
    })
}
