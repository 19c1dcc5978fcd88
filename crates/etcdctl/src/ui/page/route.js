// The view and its parameters live in the address after the `#`, so the browser's history and bookmarks work.

import { query } from "./api.js";
import { decodeBytes, encodeBytes, encodeText } from "./key.js";

/** @typedef {{view: string, parameters: Record<string, string | undefined>}} Route Parameters are percent-encoded. */

/** @returns {Route} */
export function currentRoute() {
  const [view, rest = ""] = location.hash.slice(1).split(/\?(.*)/);
  const pairs = rest.split("&").map((pair) => pair.split(/=(.*)/));
  const valid = pairs.filter(([name, value]) => /^\w+$/.test(name) && value !== undefined);
  return { view, parameters: Object.fromEntries(valid.map(([name, value]) => [name, encodeBytes(decodeBytes(value))])) };
}

/**
 * @param {string} view
 * @param {import("./api.js").Parameters} parameters
 */
export function href(view, parameters) {
  return `#${view}?${query(parameters)}`;
}

/**
 * Returns the address of a usage table.
 * @param {Record<string, string>} view Plain texts, such as a row's field `open`.
 */
export function usageHref(view) {
  return href("usage", Object.fromEntries(Object.entries(view).map(([name, text]) => [name, encodeText(text)])));
}
