// The first screen: findings, writes, space, members, the largest kinds, and the members' times.

import { Chart } from "./chart.js";
import { byId, update } from "./dom.js";
import { findingBoxes } from "./findings.js";
import { bytes, latency, rate } from "./format.js";
import { memberTable } from "./members.js";
import { SPACE_SERIES, spaceSummary } from "./space.js";
import { usageNotes, usageTable } from "./table.js";
import { writeSeries, writeSummary } from "./writes.js";

const MEMBER_COLOURS = ["blue", "teal", "violet", "orange", "grey"];

const charts = {
  writes: new Chart(byId("writes-chart"), rate),
  space: new Chart(byId("space-chart"), bytes),
  sync: new Chart(byId("sync-chart"), latency),
  network: new Chart(byId("network-chart"), latency),
};

/**
 * @param {import("./api.js").Overview} overview
 * @param {import("./api.js").Sample[]} samples All samples, the oldest first.
 */
export function showOverview(overview, samples) {
  const { cluster: { members }, kinds, reading } = overview;
  update(byId("findings"), findingBoxes(overview.findings));
  update(byId("writes"), writeSummary(overview, samples.at(-1)?.writes_per_second));
  update(byId("space"), spaceSummary(overview, samples));
  update(byId("members"), memberTable(members));
  update(byId("kinds"), usageTable(kinds, reading));
  update(byId("kinds-notes"), usageNotes(kinds, reading));

  /** @type {(time: keyof import("./api.js").Times) => import("./chart.js").Series[]} */
  const byMember = (time) => members.map(({ id, name }, index) => (
    { name, colour: MEMBER_COLOURS[index % MEMBER_COLOURS.length], value: (sample) => sample.members[id]?.[time] }
  ));
  const hasPeerTimes = members.some((member) => member.round_trip_secs !== null);
  update(byId("network-title"), hasPeerTimes ? "Round trip to the peers, mean" : "Response time, from this machine");
  charts.writes.show(samples, writeSeries(samples));
  charts.space.show(samples, SPACE_SERIES);
  charts.sync.show(samples, byMember("sync_secs"));
  charts.network.show(samples, byMember(hasPeerTimes ? "round_trip_secs" : "response_secs"));
}
