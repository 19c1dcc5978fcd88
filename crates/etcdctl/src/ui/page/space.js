// Shows what the largest database file holds, and how far it is from the quota.

import { legendItem } from "./chart.js";
import { h, svg } from "./dom.js";
import { bytes, duration, growth, percent } from "./format.js";

/** @type {import("./chart.js").Series[]} */
export const SPACE_SERIES = [
  { name: "File", colour: "grey", value: (sample) => sample.size_bytes },
  { name: "In use", colour: "violet", is_filled: true, value: (sample) => sample.in_use_bytes },
  { name: "Live", colour: "blue", is_filled: true, value: (sample) => sample.live_bytes },
];

/**
 * @param {import("./api.js").Overview} overview
 * @param {import("./api.js").Sample[]} samples
 */
export function spaceSummary({ cluster: { space }, reading }, samples) {
  if (!space) return [h("p", { class: "figure" }, h("b", {}, bytes(null)), " in use")];
  const { size_bytes: size, in_use_bytes: inUse, quota_bytes: quota } = space;
  const total = reading.error || reading.progress ? null : reading.total;
  // The usage figures may be estimates, or a moment older than the file's, so they are capped.
  const live = typeof total?.live_bytes === "number" ? Math.min(total.live_bytes, inUse) : null;
  const history = live !== null && typeof total?.history_bytes === "number" ? Math.min(total.history_bytes, inUse - live) : null;
  const mark = reading.origin === "sample" ? "~" : "";
  /** @type {[name: string, colour: string, size: number | null, mark: string][]} */
  const all = [
    ["Live", "blue", live, mark],
    ["History", "violet", history, ""],
    [live === null ? "In use" : history === null ? "History and overhead" : "Overhead", history === null ? "violet" : "teal", inUse - (live ?? 0) - (history ?? 0), live === null ? "" : mark],
    ["Free in the file", "grey", Math.max(size - inUse, 0), ""],
  ];
  const parts = all.flatMap(([name, colour, size, mark]) => (size === null ? [] : { name, colour, size, mark }));
  return [
    h("p", { class: "figure" }, h("b", {}, bytes(inUse)), quota ? ` in use, ${percent(inUse / quota)} of the ${bytes(quota)} quota` : " in use"),
    h("p", { class: "lead" }, course(samples)),
    h("div", { class: "gauges" },
      h("span", {}, "Quota"), quota ? gauge(parts, Math.max(quota, size)) : h("span", {}, "none, or not known"),
      h("span", {}, "File"), gauge(parts, size)),
    h("p", { class: "legend" }, parts.map((part) => legendItem(part.colour, part.name, part.mark + bytes(part.size)))),
  ];
}

/**
 * Returns a bar in which the parts lie side by side. The legend has the same figures as text.
 * @param {{colour: string, size: number}[]} parts
 * @param {number} whole
 */
function gauge(parts, whole) {
  let start = 0;
  const rectangles = parts.map(({ colour, size }) => {
    const width = (100 * size) / Math.max(whole, 1);
    start += width;
    return svg("rect", { class: colour, x: `${start - width}%`, width: `${width}%`, height: "100%" });
  });
  return svg("svg", { class: "gauge", "aria-hidden": "true" }, rectangles);
}

/** @param {import("./api.js").Sample[]} samples */
function course(samples) {
  const known = samples.flatMap(({ time_ms, in_use_bytes }) => (in_use_bytes === null ? [] : { time_ms, in_use_bytes }));
  if (known.length < 2) return "Measuring the growth";
  const [first, last] = [known[0], known[known.length - 1]];
  const [change, period] = [last.in_use_bytes - first.in_use_bytes, duration((last.time_ms - first.time_ms) / 1000)];
  return change ? [h("b", {}, growth(change)), ` in the last ${period}`] : `No change in the last ${period}`;
}
