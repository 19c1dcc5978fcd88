// Keys are arbitrary bytes. The page holds a key in percent-encoded form, and converts it only to show or read text.

const UTF8 = new TextDecoder("utf-8", { fatal: true, ignoreBOM: true });

/**
 * Encodes bytes by the rule of `encode` in query.rs.
 * @param {Iterable<number>} bytes
 */
export function encodeBytes(bytes) {
  return Array.from(bytes, (byte) => {
    const character = String.fromCharCode(byte);
    return /[\w/.~-]/.test(character) ? character : `%${hex(byte).toUpperCase()}`;
  }).join("");
}

/** @param {string} text */
export function encodeText(text) {
  return encodeBytes(new TextEncoder().encode(text));
}

/** @param {string} base64 */
export function fromBase64(base64) {
  return encodeBytes(Array.from(atob(base64), (character) => character.charCodeAt(0)));
}

/**
 * Accepts any text, because the operator may edit the page's address.
 * @param {string} encoded
 */
export function decodeBytes(encoded) {
  return bytesOf(encoded.split(/%([0-9a-f]{2})/i));
}

/**
 * Returns a key as text. Bytes that are invalid or invisible become `\xNN`, and a backslash is doubled.
 * @param {string} key
 */
export function showKey(key) {
  if (!key.includes("%")) return key;
  const bytes = decodeBytes(key);
  let text = "";
  for (let at = 0; at < bytes.length; ) {
    const first = bytes[at];
    const length = first >= 0xf0 ? 4 : first >= 0xe0 ? 3 : first >= 0xc0 ? 2 : 1;
    const character = visibleCharacter(bytes.subarray(at, at + length));
    text += character === "\\" ? "\\\\" : (character ?? `\\x${hex(first)}`);
    at += character === null ? 1 : length;
  }
  return text;
}

/**
 * Returns the key that `showKey` shows as `text`.
 * @param {string} text
 */
export function parseKey(text) {
  const parts = text.split("\\\\").map((part) => encodeBytes(bytesOf(part.split(/\\x([0-9a-f]{2})/i))));
  return parts.join("%5C");
}

/**
 * Returns the folder that holds a key or a folder. The top folder is the empty prefix.
 * @param {string} key
 */
export function parentOf(key) {
  return key.slice(0, key.slice(0, -1).lastIndexOf("/") + 1);
}

/** @param {string[]} parts Texts, which alternate with bytes in hexadecimal. */
function bytesOf(parts) {
  const bytes = parts.flatMap((part, index) => (index % 2 ? parseInt(part, 16) : [...new TextEncoder().encode(part)]));
  return Uint8Array.from(bytes);
}

/** @param {Uint8Array} bytes */
function visibleCharacter(bytes) {
  try {
    const character = UTF8.decode(bytes);
    return /[\p{Cc}\p{Cf}\p{Zl}\p{Zp}]/u.test(character) ? null : character;
  } catch {
    return null;
  }
}

/** @param {number} byte */
function hex(byte) {
  return byte.toString(16).padStart(2, "0");
}
