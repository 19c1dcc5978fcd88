// Shows what is wrong, and the cluster's health in one phrase.

import { h } from "./dom.js";
import { capitalised, plural } from "./format.js";

/** Longer advice is a procedure, and is shown with one paragraph for each sentence. */
const PARAGRAPH_LEN_MAX = 500;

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
      advice.flatMap(inParagraphs).map((paragraph) => h("p", {}, withCommands(capitalised(paragraph.replace(/\.?$/, "."))))));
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

/** @param {string} text */
function inParagraphs(text) {
  return text.length > PARAGRAPH_LEN_MAX ? text.split(/(?<=\.) (?=[A-Z])/) : [text];
}

/**
 * Sets the commands that a text has in double quotes as code, and keeps each other flag on one line.
 * @param {string} text
 */
function withCommands(text) {
  /** @param {string} words */
  const withFlags = (words) => words.split(/(--[a-z-]+)/).map((part, index) => (index % 2 ? h("span", { class: "flag" }, part) : part));
  return text.split(/"(etcd[^"]*)"/).flatMap((part, index) => (index % 2 ? [h("code", {}, part)] : withFlags(part)));
}
