// Compares two texts line by line.

/** @typedef {{text: string, change: "same" | "added" | "removed"}} Line */

/** Limit on the size of the comparison's table. Above it, the differing middle counts as replaced as a whole. */
const CELLS_MAX = 4_000_000;

/**
 * Returns the lines of both texts in order, each marked as kept, added or removed.
 * @param {string[]} before
 * @param {string[]} after
 * @returns {Line[]}
 */
export function diff(before, after) {
  const shorter = Math.min(before.length, after.length);
  let head = 0;
  while (head < shorter && before[head] === after[head]) head++;
  let tail = 0;
  while (head + tail < shorter && before.at(-1 - tail) === after.at(-1 - tail)) tail++;
  const [old, fresh] = [before, after].map((lines) => lines.slice(head, lines.length - tail));
  const middle = old.length * fresh.length > CELLS_MAX ? [...marked(old, "removed"), ...marked(fresh, "added")] : align(old, fresh);
  return [...marked(after.slice(0, head), "same"), ...middle, ...marked(after.slice(after.length - tail), "same")];
}

/**
 * @param {string[]} lines
 * @param {Line["change"]} change
 * @returns {Line[]}
 */
export function marked(lines, change) {
  return lines.map((text) => ({ text, change }));
}

/**
 * Keeps the longest common subsequence.
 * @param {string[]} old
 * @param {string[]} fresh
 */
function align(old, fresh) {
  // common[i][j] is the length of the subsequence that old[i..] and fresh[j..] share.
  const common = Array.from({ length: old.length + 1 }, () => new Uint16Array(fresh.length + 1));
  for (let i = old.length - 1; i >= 0; i--) {
    for (let j = fresh.length - 1; j >= 0; j--) {
      common[i][j] = old[i] === fresh[j] ? common[i + 1][j + 1] + 1 : Math.max(common[i + 1][j], common[i][j + 1]);
    }
  }
  /** @type {Line[]} */
  const lines = [];
  for (let i = 0, j = 0; i < old.length || j < fresh.length; ) {
    if (old[i] === fresh[j]) {
      lines.push({ text: old[i++], change: "same" });
      j++;
    } else if (j === fresh.length || (i < old.length && common[i + 1][j] >= common[i][j + 1])) {
      lines.push({ text: old[i++], change: "removed" });
    } else {
      lines.push({ text: fresh[j++], change: "added" });
    }
  }
  return lines;
}
