// Starts the page: switches between the views, and polls etcdctl for the cluster's state.

import { getOverview, messageOf } from "./api.js";
import { byId, h, update } from "./dom.js";
import { health } from "./findings.js";
import { capitalised, clock, count } from "./format.js";
import { hideKeys, showKeys } from "./keys.js";
import { showOverview } from "./overview.js";
import { currentRoute } from "./route.js";
import { showUsage } from "./usage.js";
import { hideWatch, showWatch } from "./watch.js";

const VIEWS = ["overview", "usage", "keys", "watch"];
const POLL_INTERVAL_MS = 1000;
/** A suspended etcdctl or a broken tunnel accepts connections, and never answers. */
const POLL_TIMEOUT_MS = 10_000;
const HISTORY_MS = 10 * 60_000;

/** @type {import("./api.js").Sample[]} */
let samples = [];
/** @type {import("./api.js").Overview | null} */
let latest = null;
let isPaused = false;
let usageRequest = new AbortController();

function route() {
  const { view, parameters } = currentRoute();
  return { view: VIEWS.includes(view) ? view : VIEWS[0], parameters };
}

function navigate() {
  const { view, parameters } = route();
  for (const name of VIEWS) {
    byId(`${name}-view`).hidden = name !== view;
    document.querySelector(`.top nav [href="#${name}"]`)?.setAttribute("aria-current", name === view ? "page" : "false");
  }
  document.title = `${capitalised(view)} · etcdctl ui`;
  // A link that leads to another view disappears with its own view.
  if (document.activeElement?.closest("[hidden]")) byId("main").focus();
  usageRequest.abort();
  usageRequest = new AbortController();
  showFigures();
  if (view === "keys") showKeys(parameters);
  else hideKeys();
  if (view === "watch") void showWatch(parameters, () => isPaused);
  else hideWatch();
}

/** Redraws the open view, if its figures change with each of etcdctl's rounds. */
function showFigures() {
  const { view, parameters } = route();
  if (view === "overview" && latest) showOverview(latest, samples);
  if (view === "usage") void showUsage(parameters, usageRequest.signal);
}

async function refresh() {
  const newest = samples.at(-1)?.time_ms;
  try {
    // Asking for the newest sample again reveals whether the clock of etcdctl's machine was set back.
    const overview = await getOverview((newest ?? 1) - 1, AbortSignal.timeout(POLL_TIMEOUT_MS));
    if (isPaused) return;
    const [first, last] = [overview.samples.at(0)?.time_ms ?? 0, overview.samples.at(-1)?.time_ms ?? 0];
    samples = [...samples.filter((sample) => sample.time_ms < first && sample.time_ms > last - HISTORY_MS), ...overview.samples];
    const { id, revision } = overview.cluster;
    update(byId("identity"), id && `cluster ${id}`, revision !== null && ` · revision ${count(revision)}`);
    update(byId("health"), health(overview));
    update(byId("connection"));
    const isNew = latest === null || last !== newest;
    latest = overview;
    if (isNew) showFigures();
  } catch (error) {
    update(byId("health"), h("span", { class: "badge critical" }, "Disconnected"));
    update(byId("connection"), h("p", { class: "notice" }, messageOf(error), newest !== undefined && ` The figures below are from ${clock(newest)}.`));
  }
}

async function poll() {
  if (!isPaused && !document.hidden) await refresh();
  setTimeout(poll, POLL_INTERVAL_MS);
}

/** @param {boolean} isDark */
function setTheme(isDark) {
  document.documentElement.dataset.theme = isDark ? "dark" : "light";
  byId("theme").setAttribute("aria-pressed", String(isDark));
}

const prefersDark = matchMedia("(prefers-color-scheme: dark)");
prefersDark.addEventListener("change", () => setTheme(prefersDark.matches));
byId("theme").addEventListener("click", () => setTheme(document.documentElement.dataset.theme !== "dark"));
byId("pause").addEventListener("click", () => {
  isPaused = !isPaused;
  byId("pause").setAttribute("aria-pressed", String(isPaused));
  if (isPaused) update(byId("health"), h("span", { class: "badge note" }, "Paused"));
});
byId("skip").addEventListener("click", () => byId("main").focus());
addEventListener("hashchange", navigate);
setTheme(prefersDark.matches);
navigate();
void poll();
