// The live changes below a prefix. The list stands still while the operator looks at it, and the watch goes on.

import { messageOf, watch } from "./api.js";
import { byId, h, update } from "./dom.js";
import { clock, count, plural } from "./format.js";
import { parseKey, showKey } from "./key.js";
import { List } from "./list.js";
import { ObjectPane } from "./object.js";
import { href } from "./route.js";

/** @typedef {import("./api.js").Change & {time_ms: number}} Seen */

const EVENTS_KEPT = 2000;

const input = /** @type {HTMLInputElement} */ (byId("prefix"));
const pane = new ObjectPane(byId("event-object"), "Choose a change to see what was written");
let request = new AbortController();
/** @type {Seen[]} The newest first. */
let events = [];
/** @type {Seen | null} */
let opened = null;
let prefix = "";
/** A row must not move away between the press of a button and its release. */
let isPressed = false;

/** @type {List<Seen>} */
const list = new List(byId("event-list"), {
  draw: (event) => [
    h("span", { class: "muted wide" }, `${clock(event.time_ms)} `),
    h("span", { class: `change ${event.change}` }, `${event.change} `),
    h("span", { class: "clip grow mono" }, showKey(event.key.slice(prefix.lastIndexOf("/") + 1) || event.key)),
    event.writer && h("span", { class: "clip muted wide writer" }, ` ${event.writer}`),
  ],
  isOpen: (event) => event === opened,
  open: (event) => {
    opened = event;
    pane.open(event, "change");
  },
});

byId("event-list").addEventListener("pointerdown", () => (isPressed = true));
for (const type of ["pointerup", "pointercancel"]) addEventListener(type, () => (isPressed = false));
byId("watch-form").addEventListener("submit", (event) => {
  event.preventDefault();
  const wanted = href("watch", { prefix: parseKey(input.value) });
  if (location.hash === wanted) dispatchEvent(new HashChangeEvent("hashchange"));
  else location.hash = wanted;
});
byId("follow").addEventListener("click", () => {
  list.rewind();
  list.show(events, true);
  byId("event-list").focus();
});

/**
 * Starts a watch, which runs until `hideWatch`.
 * @param {import("./route.js").Route["parameters"]} parameters
 * @param {() => boolean} isPaused
 */
export async function showWatch(parameters, isPaused) {
  hideWatch();
  const { signal } = (request = new AbortController());
  prefix = parameters.prefix ?? "";
  input.value = showKey(prefix);
  showStatus("note", "Connecting");
  let received = 0;
  try {
    await watch(prefix, signal, (line) => {
      if (signal.aborted) return;
      received += line.events.length;
      const fresh = line.events.map((event) => ({ ...event, time_ms: Date.now() })).reverse();
      events = fresh.concat(events).slice(0, EVENTS_KEPT);
      byId("follow").hidden = list.isUntouched;
      if (line.error !== null) showStatus("critical", line.error);
      else if (line.is_watching) showStatus("good", "Watching");
      if (isPaused()) return;
      if (list.isUntouched && !isPressed) list.show(events, true);
      const skipped = line.total > received ? `; ${count(line.total - received)} came too fast to list` : "";
      update(byId("watch-count"), plural(line.total, "change") + skipped + (line.has_gap ? "; the watch was interrupted, so others may be missing" : ""));
    });
  } catch (error) {
    if (!signal.aborted) showStatus("critical", messageOf(error));
  }
}

/** Ends the watch, and forgets its events and any secret on the screen. */
export function hideWatch() {
  request.abort();
  events = [];
  opened = null;
  pane.close();
  list.rewind();
  list.show(events, true);
  update(byId("watch-count"));
  byId("follow").hidden = true;
}

/**
 * @param {string} level
 * @param {string} text
 */
function showStatus(level, text) {
  update(byId("watch-status"), h("span", { class: `state ${level}` }, text));
}
