// Formats figures. Each function shows an unknown figure as a dash.

/** @typedef {(value: number | null | undefined) => string} Format */

export const UNKNOWN = "–";

/**
 * @param {(value: number) => string} format
 * @returns {Format}
 */
function orUnknown(format) {
  return (value) => (value === null || value === undefined ? UNKNOWN : format(value));
}

/**
 * Keeps one decimal of a small number.
 * @param {number} value
 */
function rounded(value) {
  return value.toLocaleString("en-US", { maximumFractionDigits: Math.abs(value) < 10 ? 1 : 0 });
}

export const count = orUnknown((value) => Math.round(value).toLocaleString("en-US"));

export const rate = orUnknown(rounded);

export const bytes = orUnknown((value) => {
  const units = ["B", "KiB", "MiB", "GiB", "TiB"];
  const power = Math.min(Math.floor(Math.log2(Math.max(Math.abs(value), 1)) / 10), units.length - 1);
  return `${rounded(value / 1024 ** power)} ${units[power]}`;
});

export const growth = orUnknown((value) => (value === 0 ? "0" : `${value > 0 ? "+" : "−"}${bytes(Math.abs(value))}`));

export const percent = orUnknown((share) => (share > 0 && share < 0.01 ? "< 1 %" : `${Math.round(share * 100)} %`));

export const latency = orUnknown((secs) => {
  if (secs >= 1) return `${rounded(secs)} s`;
  return `${secs < 0.001 ? Number((secs * 1000).toFixed(2)) : rounded(secs * 1000)} ms`;
});

export const duration = orUnknown((secs) => {
  if (secs < 90) return `${Math.max(Math.round(secs), 0)} s`;
  if (secs < 3570) return `${Math.round(secs / 60)} min`;
  return secs < 48 * 3600 ? `${Math.round(secs / 3600)} h` : `${Math.round(secs / 86400)} days`;
});

/** Formats milliseconds since 1970 as the local time of day. */
export const clock = orUnknown((ms) => new Date(ms).toLocaleTimeString("en-GB"));

/**
 * @param {number} number
 * @param {string} noun In the singular.
 */
export function plural(number, noun) {
  return `${count(number)} ${noun}${number === 1 ? "" : "s"}`;
}

/** @param {string} text */
export function capitalised(text) {
  // Names such as etcdctl and etcdserver keep their spelling.
  return text.startsWith("etcd") ? text : text.charAt(0).toUpperCase() + text.slice(1);
}
