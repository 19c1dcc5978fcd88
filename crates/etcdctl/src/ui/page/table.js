// Shows a table of `etcdctl top`.

import { h, svg } from "./dom.js";
import { UNKNOWN, bytes, capitalised, count, duration, growth, rate } from "./format.js";
import { fromBase64, parentOf } from "./key.js";
import { href, usageHref } from "./route.js";

/**
 * @typedef {import("./api.js").Figure} Figure
 * @typedef {import("./api.js").Reading} Reading
 * @typedef {import("./api.js").Row} Row
 * @typedef {{column: string | undefined, href: (column: string) => string}} Sorting
 */

/**
 * Returns the columns of figures. Those with `showsShare` show each row's share.
 * @param {Reading} reading
 * @returns {{name: Figure, title: string, format: import("./format.js").Format, showsShare?: boolean}[]}
 */
export function columns(reading) {
  const secs = reading.growth_seconds;
  return [
    { name: "objects", title: "Objects", format: count },
    { name: "live_bytes", title: "Live", format: bytes, showsShare: true },
    { name: "history_bytes", title: "History", format: bytes },
    { name: "writes_per_second", title: "Writes/s", format: rate, showsShare: true },
    { name: "growth_bytes", title: !secs ? "Growth" : secs >= 3570 ? "Last hour" : `Last ${duration(secs)}`, format: growth },
  ];
}

/**
 * Returns the address that a row leads to: a narrower table, or its key.
 * @param {Row} row
 */
export function rowHref(row) {
  if (row.key_base64 === undefined) return row.open && usageHref(row.open);
  const key = fromBase64(row.key_base64);
  return href("keys", { path: parentOf(key), key });
}

/**
 * @param {import("./api.js").Table} table
 * @param {Reading} reading
 * @param {Sorting} [sorting] Makes the titles links that sort the table.
 */
export function usageTable(table, reading, sorting) {
  if (table.rows.length === 0) {
    return h("p", { class: "empty" }, capitalised(reading.error ?? table.remark ?? reading.progress ?? "Nothing to show"));
  }
  const all = table.other ? [...table.rows, table.other] : table.rows;
  const figures = columns(reading).map((column) => ({ ...column, sum: all.reduce((sum, row) => sum + (row[column.name] ?? 0), 0) }));
  /** @param {string} name */
  const hasBar = (name) => figures.some((column) => column.name === name && column.showsShare && column.sum > 0);
  const hasWriters = table.rows.some((row) => row.most_writes_by !== null);

  /** @type {(name: string, text: string, isNumber: boolean) => Element} */
  const title = (name, text, isNumber) => {
    // The name of an order is the first word of its figure's name.
    const [sort] = name.split("_");
    const order = sorting?.column === sort && (isNumber ? "descending" : "ascending");
    return h("th", { scope: "col", class: isNumber && (hasBar(name) ? "number above-bars" : "number"), "aria-sort": order },
      sorting ? h("a", { href: sorting.href(sort), "data-key": `sort ${name}` }, text) : text);
  };
  /** @param {import("./api.js").Figures} row */
  const cells = (row) => figures.map(({ name, format, sum }) => {
    const value = row[name];
    const text = (value && table.estimated.includes(name) ? "~" : "") + format(value);
    return h("td", { class: value ? "number" : "number muted" }, text, hasBar(name) && bar((value ?? 0) / sum, name));
  });
  /** @param {Row} row */
  const line = (row) => {
    const target = rowHref(row);
    return h("tr", {},
      h("th", { scope: "row" }, h(target ? "a" : "span", { class: "clip", href: target, title: row.name, "data-key": `row ${row.name}` }, row.name)),
      cells(row),
      hasWriters && h("td", { class: !row.most_writes_by && "muted" }, h("span", { class: "clip" }, row.most_writes_by ?? UNKNOWN)));
  };
  return h("table", { class: "usage" },
    h("thead", {}, h("tr", {},
      title("name", capitalised(table.by), false),
      figures.map((column) => title(column.name, column.title, true)),
      hasWriters && h("th", { scope: "col" }, "Most writes by"))),
    h("tbody", {}, table.rows.map(line),
      table.other && h("tr", {}, h("th", { scope: "row", class: "muted" }, "other"), cells(table.other), hasWriters && h("td"))));
}

/**
 * Returns the remarks below a table: where its figures come from, and what they lack.
 * @param {import("./api.js").Table} table
 * @param {Reading} reading
 */
export function usageNotes(table, reading) {
  const notes = [reading.progress, ...reading.notes, table.estimated.length > 0 && "~ marks an estimate."];
  return [
    reading.error !== null && table.rows.length > 0 && h("p", { class: "notice" }, `These figures are out of date: ${reading.error}`),
    ...notes.map((note) => note && h("p", {}, capitalised(note))),
  ];
}

/**
 * @param {number} share
 * @param {Figure} figure
 */
function bar(share, figure) {
  return svg("svg", { class: `share ${figure === "live_bytes" ? "blue" : "orange"}`, "aria-hidden": "true" },
    svg("rect", { width: `${Math.max(share, 0) * 100}%`, height: "100%" }));
}
