// The tables of `etcdctl top`, with sorting and descent.

import { getUsage, messageOf } from "./api.js";
import { byId, h, update } from "./dom.js";
import { capitalised } from "./format.js";
import { showKey } from "./key.js";
import { href } from "./route.js";
import { columns, usageNotes, usageTable } from "./table.js";

const TABLES = ["kind", "namespace", "key", "writer", "client"];
const SCOPES = ["kind", "namespace", "writer", "client"];

/**
 * Loads and shows the table that `parameters` select.
 * @param {import("./route.js").Route["parameters"]} parameters
 * @param {AbortSignal} signal
 */
export async function showUsage(parameters, signal) {
  const view = { by: "kind", ...parameters };
  update(byId("usage-choice"), choices(view));
  try {
    const { reading, table } = await getUsage(view, signal);
    const sorting = { column: parameters.sort, href: (/** @type {string} */ sort) => href("usage", { ...view, sort }) };
    update(byId("totals"), columns(reading).map(({ name, title, format }) => {
      const mark = reading.total?.[name] && reading.origin === "sample" && table.estimated.includes(name) ? "~" : "";
      return h("div", { class: "card" }, h("dt", {}, title), h("dd", {}, mark + format(reading.total?.[name])));
    }));
    update(byId("usage-table"), usageTable(table, reading, sorting));
    update(byId("usage-notes"), usageNotes(table, reading));
  } catch (error) {
    if (!signal.aborted) update(byId("usage-table"), h("p", { class: "notice" }, messageOf(error)));
  }
}

/**
 * Returns the links to the other tables, and one link for each restriction, which removes it.
 * @param {import("./route.js").Route["parameters"]} view
 */
function choices(view) {
  const tables = TABLES.map((by) => {
    return h("a", { href: href("usage", { by }), "aria-current": by === view.by && "true", "data-key": by }, capitalised(`${by}s`));
  });
  const restrictions = SCOPES.map((name) => {
    const value = view[name];
    return value !== undefined && h("a", { class: "chip", href: href("usage", { ...view, [name]: undefined }) },
      h("span", { class: "unseen" }, "Remove the restriction "), `${name} `, h("b", { class: "clip" }, showKey(value) || "none"),
      h("span", { "aria-hidden": "true" }, "×"));
  });
  return [h("nav", { class: "segments", "aria-label": "Tables" }, tables), ...restrictions];
}
