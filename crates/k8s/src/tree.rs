//! Rules that the trees of all encodings share.

/// Levels of nesting in a tree. Decoding, printing and dropping a tree recurse, so this limit bounds the stack.
pub const DEPTH_MAX: usize = 200;

/// Replaces each byte that is not UTF-8 with U+FFFD, as Go's JSON encoder does.
pub fn lossy(bytes: &[u8]) -> String {
    let mut text = String::with_capacity(bytes.len());
    for chunk in bytes.utf8_chunks() {
        text.push_str(chunk.valid());
        text.extend(chunk.invalid().iter().map(|_| char::REPLACEMENT_CHARACTER));
    }
    text
}
