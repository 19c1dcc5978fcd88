// Says who writes most, and what.

import { h } from "./dom.js";
import { capitalised, percent, rate } from "./format.js";
import { rowHref } from "./table.js";

/**
 * @typedef {import("./api.js").Overview} Overview
 * @typedef {import("./api.js").Row} Row
 */

/** One writer with half of the writes is highlighted from this rate on. Below it, an idle cluster's leases would be. */
const FLOOD_PER_SECOND = 10;
/** A writer with a smaller share of the busiest kind's rate is a bystander: deletes and encrypted objects name no writer. */
const WRITER_SHARE_MIN = 0.25;

/**
 * @param {Overview} overview
 * @param {number | null | undefined} total Writes per second.
 */
export function writeSummary({ busiest, reading }, total) {
  const figure = h("p", { class: "figure" }, h("b", {}, rate(total)), " writes per second");
  if (reading.error) return [figure, h("p", { class: "notice" }, `The writers are not known: ${reading.error}`)];
  /** @param {Row | null} row */
  const isBusy = (row) => (row?.writes_per_second ?? 0) > 0;
  // Kubernetes' objects name their writer. Other programs' keys have only a client, which also covers all of Kubernetes.
  const isPrefix = isBusy(busiest.kind) && /[/:]$/.test(busiest.kind?.name ?? "");
  const hasWriter = !isPrefix && (busiest.writer?.writes_per_second ?? 0) > WRITER_SHARE_MIN * (busiest.kind?.writes_per_second ?? 0);
  const [source, noun] = hasWriter ? [busiest.writer, "writer"] : isBusy(busiest.client) ? [busiest.client, "client"] : [busiest.kind, isPrefix ? "prefix" : "kind"];
  if (!source?.writes_per_second || !total) {
    return [figure, h("p", { class: "lead muted" }, capitalised(reading.progress ?? "Nobody is writing"))];
  }
  const share = Math.min(source.writes_per_second / total, 1);
  const places = /** @type {const} */ (["kind", "namespace", "key"]).flatMap((by) => {
    const row = busiest[by];
    return row && isBusy(row) ? h("div", {}, h("dt", {}, `Busiest ${by}`), h("dd", {}, link(row, by), h("span", { class: "muted" }, `${rate(row.writes_per_second)}/s`))) : [];
  });
  return [
    figure,
    h("p", { id: "busiest", class: share >= 0.5 && source.writes_per_second >= FLOOD_PER_SECOND ? "lead flood" : "lead" },
      `The ${noun} `, link(source, "source"), source === busiest.kind ? " gets " : " makes ", h("b", {}, percent(share)), " of all writes"),
    h("dl", { class: "places" }, places),
  ];
}

/**
 * Returns the lines of the chart: all writes, and those of the writers that wrote most during the samples.
 * @param {import("./api.js").Sample[]} samples
 * @returns {import("./chart.js").Series[]}
 */
export function writeSeries(samples) {
  const colours = ["orange", "teal"];
  /** @type {Map<string, number>} */
  const sums = new Map();
  for (const { name, writes_per_second } of samples.flatMap((sample) => sample.writers)) {
    if (writes_per_second) sums.set(name, (sums.get(name) ?? 0) + writes_per_second);
  }
  const writers = [...sums].sort((a, b) => b[1] - a[1]).slice(0, colours.length);
  return [
    { name: "All", colour: "blue", is_filled: true, value: (sample) => sample.writes_per_second },
    ...writers.map(([name], index) => ({
      name,
      colour: colours[index],
      /** @param {import("./api.js").Sample} sample */
      value: (sample) => {
        const estimate = sample.writers.find((writer) => writer.name === name)?.writes_per_second;
        // A writer's rate comes from a sample of the writes, and so can exceed the exact total.
        return estimate && Math.min(estimate, sample.writes_per_second ?? estimate);
      },
    })),
  ];
}

/**
 * @param {Row} row
 * @param {string} place
 */
function link(row, place) {
  const target = rowHref(row);
  return h(target ? "a" : "span", { class: "name", href: target, title: row.name, "data-key": place }, row.name);
}
