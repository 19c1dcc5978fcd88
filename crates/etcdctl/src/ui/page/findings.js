// Shows what is wrong, and the cluster's health in one phrase.

import { h } from "./dom.js";
import { capitalised, plural } from "./format.js";

/**
 * Returns a box for each finding. The first one is open unless it is a mere note.
 * @param {import("./api.js").Finding[]} findings
 */
export function findingBoxes(findings) {
  return findings.map(({ level, title, facts, advice }, index) => {
    // A title may contain figures that change.
    const topic = title.replace(/[\d.]+/g, "");
    return h("details", { class: `finding ${level}`, open: index === 0 && level !== "note", "data-topic": topic },
      h("summary", { "data-key": topic }, h("span", { class: `badge ${level}` }, capitalised(level)), " ", h("strong", {}, title)),
      facts.map((fact) => h("p", { class: "fact" }, fact)),
      advice.map((paragraph) => h("p", {}, withCommands(capitalised(paragraph.replace(/\.?$/, "."))))));
  });
}

/**
 * Returns a link to the overview that names the worst finding.
 * @param {import("./api.js").Overview} overview
 */
export function health({ cluster, findings }) {
  const troubles = findings.filter((finding) => finding.level !== "note");
  const [level, text] = troubles.length
    ? [troubles[0].level, plural(troubles.length, "problem")]
    : cluster.space ? ["good", "Healthy"] : ["note", "Connecting"];
  return h("a", { href: "#overview", class: `badge ${level}` }, text);
}

/**
 * Sets the commands that a text has in double quotes as code.
 * @param {string} text
 */
function withCommands(text) {
  return text.split(/"(etcd[^"]*)"/).map((part, index) => (index % 2 ? h("code", {}, part) : part));
}
