// The table of the members.

import { h } from "./dom.js";
import { UNKNOWN, bytes, capitalised, count, duration, latency, plural } from "./format.js";

/** @typedef {import("./api.js").Member} Member */

/** @type {Record<Exclude<Member["reach"], "answers">, [level: string, text: string]>} */
const WITHOUT_STATUS = {
  pending: ["note", "Connecting"],
  not_asked: ["note", "Not asked: add it to --endpoints"],
  unstarted: ["warning", "Has not started"],
  refuses: ["note", "No permission to read its status"],
  unreachable: ["note", "Runs, but cannot be reached from here"],
  silent: ["warning", "Does not answer"],
  down: ["critical", "Down"],
};

/** @param {Member[]} members */
export function memberTable(members) {
  if (members.length === 0) return h("p", { class: "empty" }, "No member is known yet");
  const titles = ["Member", "Role", "State", "Repairs and scrub", "Version"].map((title) => h("th", { scope: "col" }, title));
  const figures = ["Lag", "Disk sync", "Round trip", "Size"].map((title) => h("th", { scope: "col", class: "number" }, title));
  return h("table", { class: "members" }, h("thead", {}, h("tr", {}, titles, figures)), h("tbody", {}, members.map(row)));
}

/** @param {Member} member */
function row(member) {
  const program = member.is_kelson === null ? "" : member.is_kelson ? "Kelson, as " : "etcd ";
  const figures = [count(member.lag), latency(member.sync_secs), latency(member.round_trip_secs), bytes(member.size_bytes)];
  return h("tr", {},
    h("th", { scope: "row", title: `ID ${member.id}` }, h("span", { class: "clip" }, member.name), h("small", { class: "clip" }, member.url)),
    h("td", {}, h("span", { class: `role ${member.role}` }, capitalised(member.role))),
    h("td", { class: "words" }, states(member).map(([level, text]) => h("div", { class: `state ${level}` }, text))),
    h("td", { class: "words" }, care(member)),
    h("td", {}, member.version === null ? UNKNOWN : program + member.version),
    figures.map((figure) => h("td", { class: "number" }, figure)));
}

/**
 * Returns the member's troubles, each with its level.
 * @param {Member} member
 */
function states(member) {
  if (member.reach !== "answers") return [WITHOUT_STATUS[member.reach]];
  if (member.conditions.length) {
    return member.conditions.map(({ text, since }) => ["warning", `${capitalised(text)} (for ${since})`]);
  }
  const troubles = [...(member.has_leader ? [] : ["No leader"]), ...member.alarms.map((alarm) => `Alarm ${alarm}`)];
  return troubles.length ? troubles.map((text) => ["warning", text]) : [["good", "Healthy"]];
}

/**
 * Describes the last scrub, a repair, and the damage that was found and corrected since the member's start.
 * @param {Member} member
 */
function care(member) {
  if (member.reach !== "answers" || member.is_kelson === null) return UNKNOWN;
  if (!member.is_kelson) return h("span", { class: "muted" }, "etcd does not scrub");
  const scrub = member.last_scrub !== null
    ? `Scrubbed ${duration(Date.now() / 1000 - member.last_scrub)} ago`
    : member.scrub_interval_secs === 0 ? "Scrubber is off" : "No scrub has finished yet";
  if (member.damage_found) {
    const corrected = plural(member.corrected_pages ?? 0, "page");
    return [h("div", { class: "state warning" }, `Damage in ${plural(member.damage_found, "place")}, ${corrected} corrected`), h("small", {}, `${scrub}. Check its disk.`)];
  }
  const isRepairing = member.conditions.some(({ text }) => text.startsWith("repairing"));
  if (isRepairing) return [h("div", {}, "Refills itself from the leader"), h("small", {}, scrub)];
  if (member.last_repair === null) return scrub;
  return [h("div", { class: "state warning" }, `Repaired ${duration(Date.now() / 1000 - member.last_repair)} ago`), h("small", {}, `${scrub}. Check its disk.`)];
}
