// The key tree: one folder at a time, loaded in batches as the operator scrolls.

import { getKeys, messageOf } from "./api.js";
import { byId, h, update } from "./dom.js";
import { count, plural } from "./format.js";
import { parentOf, parseKey, showKey } from "./key.js";
import { List } from "./list.js";
import { ObjectPane } from "./object.js";
import { href } from "./route.js";

/**
 * @typedef {object} Listing
 * @property {string} path
 * @property {string} filter
 * @property {boolean} isGuess Whether to go to the top folder if this one is empty.
 * @property {import("./api.js").Entry[]} entries
 * @property {import("./api.js").Cursor | null | undefined} next `undefined` before the first batch, `null` after the last.
 * @property {number | null} total
 * @property {number} scanned
 * @property {number} scanLimit A search stops here until the operator asks for more.
 * @property {string | null} error
 * @property {boolean} isLoading
 * @property {AbortController} request
 */

const KUBERNETES = "/registry/";
const SCAN_STEP = 200_000;
const TYPING_PAUSE_MS = 300;

const input = /** @type {HTMLInputElement} */ (byId("filter"));
const pane = new ObjectPane(byId("key-object"), "Choose a key to see its value");
/** @type {Listing | null} */
let listing = null;
/** @type {string | undefined} */
let openKey;
/** @type {string | undefined} The row on which the keyboard starts: the folder that the operator has just left. */
let startRow;
let typingTimer = 0;

/** @type {List<import("./api.js").Entry>} */
const list = new List(byId("key-list"), {
  draw: (entry) => [
    h("i", { class: entry.count === null ? "icon file" : "icon folder" }),
    h("span", { class: "clip grow mono" }, nameOf(entry.key) + (entry.is_cut ? "…" : "")),
    entry.count !== null && h("span", { class: "muted" }, ` ${plural(entry.count, "key")}`),
  ],
  isOpen: (entry) => entry.count === null && entry.key === openKey,
  open: (entry) => {
    if (entry.is_cut) pane.open(entry, "value");
    else if (entry.count !== null) location.hash = href("keys", { path: entry.key });
    else location.replace(href("keys", { path: listing?.path, filter: listing?.filter || undefined, key: entry.key }));
  },
  leave: () => {
    if (listing?.path) location.hash = href("keys", { path: parentOf(listing.path) });
  },
  onDrawn: () => void loadMore(),
});

input.addEventListener("input", () => {
  clearTimeout(typingTimer);
  if (!input.value.startsWith("/")) typingTimer = setTimeout(applyFilter, TYPING_PAUSE_MS);
});
byId("filter-form").addEventListener("submit", (event) => {
  event.preventDefault();
  clearTimeout(typingTimer);
  if (input.value.startsWith("/")) {
    location.hash = href("keys", { path: parseKey(input.value) });
    input.value = "";
  } else applyFilter();
  byId("key-list").focus();
});
byId("key-more").addEventListener("click", () => {
  if (listing) Object.assign(listing, { error: null, scanLimit: listing.scanned + SCAN_STEP });
  byId("key-list").focus();
  void loadMore();
});

/** @param {import("./route.js").Route["parameters"]} parameters */
export function showKeys({ path, filter = "", key }) {
  if (path === undefined || path !== listing?.path || filter !== listing.filter) {
    startRow = key ?? listing?.path;
    begin(path ?? KUBERNETES, filter, path === undefined);
  }
  if (key === undefined) pane.close();
  else pane.open({ key }, "value");
  openKey = key;
  list.draw();
}

/** Stops all reads, and forgets the listing and any secret on the screen. */
export function hideKeys() {
  clearTimeout(typingTimer);
  listing?.request.abort();
  listing = null;
  pane.close();
}

function applyFilter() {
  location.replace(href("keys", { path: listing?.path, filter: parseKey(input.value) || undefined, key: openKey }));
}

/**
 * @param {string} path
 * @param {string} filter
 * @param {boolean} isGuess
 */
function begin(path, filter, isGuess) {
  listing?.request.abort();
  const request = new AbortController();
  listing = { path, filter, isGuess, entries: [], next: undefined, total: null, scanned: 0, scanLimit: SCAN_STEP, error: null, isLoading: false, request };
  if (parseKey(input.value) !== filter) input.value = showKey(filter);
  byId("watch-folder").setAttribute("href", href("watch", { prefix: path }));
  update(byId("crumbs"), crumbs(path));
  list.rewind();
  list.show([], false);
}

/** Loads the next batch if the list needs it. Drawing the batch calls this function again. */
async function loadMore() {
  const own = listing;
  if (!own || own.isLoading) return;
  own.isLoading = own.next !== null && own.error === null && list.isNearEnd && !isAtScanLimit(own);
  showStatus(own);
  if (!own.isLoading) return;
  try {
    const batch = await getKeys({ prefix: own.path, filter: own.filter, ...own.next }, own.request.signal);
    own.entries = own.entries.concat(batch.entries);
    Object.assign(own, { next: batch.next, total: own.total ?? batch.total, scanned: own.scanned + batch.scanned });
  } catch (error) {
    own.error = messageOf(error);
  }
  own.isLoading = false;
  if (own !== listing) return;
  if (own.isGuess && own.total === 0) {
    location.replace(href("keys", { path: "" }));
    return;
  }
  list.show(own.entries, own.next === null);
  const start = own.entries.findIndex((entry) => entry.key === startRow);
  if (start >= 0 && list.isUntouched) list.activate(start);
}

/** @param {Listing} own */
function isAtScanLimit(own) {
  return own.filter !== "" && own.next !== null && own.scanned >= own.scanLimit;
}

/** @param {Listing} own */
function showStatus(own) {
  const [found, isWhole] = [own.entries.length, own.next === null];
  const text = own.total === null ? "Reading"
    : own.filter ? `${count(found)} found in ${isWhole ? "" : `${count(own.scanned)} of `}${plural(own.total, "key")}`
    : `${plural(own.total, "key")}${isWhole ? "" : `; the first ${count(found)} rows are loaded`}`;
  const advice = own.error?.includes("permission denied") ? ". Or type a prefix that this user may read, and press Enter." : "";
  update(byId("key-status"), own.error === null ? text : h("span", { class: "error" }, own.error + advice));
  update(byId("key-more"), own.error === null ? "Search further" : "Try again");
  byId("key-more").hidden = own.error === null && !isAtScanLimit(own);
}

/**
 * Returns the part of a key that follows the folder's path.
 * @param {string} key
 */
function nameOf(key) {
  return showKey(key.slice((listing?.path.lastIndexOf("/") ?? -1) + 1)) || "(the folder's own key)";
}

/** @param {string} path */
function crumbs(path) {
  const ends = [0, ...Array.from(path.matchAll(/(?!^)\/|.$/g), (match) => match.index + 1)];
  return ends.map((end, index) => {
    const text = index === 0 ? "All keys" : showKey(path.slice(ends[index - 1], end));
    return h("a", { href: href("keys", { path: path.slice(0, end) }), class: index > 0 && "mono", "aria-current": end === path.length && "location" }, text);
  });
}
