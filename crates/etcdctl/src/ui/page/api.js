// Requests to etcdctl, and the types of its answers. `null` stands for a figure that is not known.

/**
 * @typedef {object} Member
 * @property {string} id
 * @property {string} name
 * @property {string} url
 * @property {"leader" | "follower" | "learner" | "voter"} role
 * @property {"pending" | "answers" | "not_asked" | "unstarted" | "refuses" | "unreachable" | "silent" | "down"} reach
 * @property {boolean | null} is_kelson
 * @property {string | null} version
 * @property {boolean | null} has_leader
 * @property {string[]} alarms
 * @property {number | null} lag
 * @property {number | null} size_bytes
 * @property {number | null} sync_secs
 * @property {number | null} round_trip_secs
 * @property {{text: string, since: string}[]} conditions
 * @property {number | null} last_scrub Seconds since 1970.
 * @property {number | null} last_repair Seconds since 1970.
 * @property {number | null} scrub_interval_secs
 * @property {number | null} damage_found
 * @property {number | null} corrected_pages
 */

/**
 * @typedef {{size_bytes: number, in_use_bytes: number, quota_bytes: number | null}} Space
 * @typedef {{id: string | null, revision: number | null, space: Space | null, members: Member[]}} Cluster
 * @typedef {{level: "critical" | "warning" | "note", title: string, facts: string[], advice: string[]}} Finding
 * @typedef {Record<"sync_secs" | "round_trip_secs" | "response_secs", number | null>} Times
 */

/**
 * @typedef {object} Sample
 * @property {number} time_ms
 * @property {number | null} writes_per_second
 * @property {{name: string, writes_per_second: number | null}[]} writers
 * @property {number | null} size_bytes
 * @property {number | null} in_use_bytes
 * @property {number | null} live_bytes
 * @property {Record<string, Times | undefined>} members By id.
 */

/**
 * @typedef {"kind" | "namespace" | "key" | "writer" | "client"} By
 * @typedef {"objects" | "live_bytes" | "history_bytes" | "writes_per_second" | "growth_bytes"} Figure
 * @typedef {Record<Figure, number | null>} Figures
 * @typedef {Figures & {name: string, most_writes_by: string | null, open: Record<string, string> | null, key_base64?: string}} Row
 * @typedef {{by: By, scope: Record<string, string>, estimated: Figure[], rows: Row[], other: Figures | null, remark: string | null}} Table
 */

/**
 * @typedef {object} Reading
 * @property {"counters" | "sample" | "file"} origin
 * @property {number | null} growth_seconds
 * @property {Figures | null} total
 * @property {string[]} notes
 * @property {string | null} progress
 * @property {string | null} error
 */

/**
 * @typedef {object} Overview
 * @property {Cluster} cluster
 * @property {Finding[]} findings
 * @property {Sample[]} samples
 * @property {Reading} reading
 * @property {Table} kinds
 * @property {Record<By, Row | null>} busiest
 */

/**
 * @typedef {{key: string, count: number | null, is_cut: boolean}} Entry A key, or with `count` a folder.
 * @typedef {{from: string, depth: number}} Cursor
 * @typedef {{entries: Entry[], next: Cursor | null, scanned: number, total: number | null}} Batch
 */

/**
 * @typedef {object} Found
 * @property {"found"} state
 * @property {string} yaml
 * @property {boolean} is_cut
 * @property {boolean} has_secrets
 * @property {number} size_bytes
 * @property {number} mod_revision
 * @property {number} version
 * @property {string | null} lease
 * @property {string | null} writer
 */

/**
 * @typedef {Found | {state: "absent" | "compacted"}} Value
 * @typedef {{change: "created" | "updated" | "deleted", key: string, is_cut: boolean, revision: number, writer: string | null}} Change
 * @typedef {{events: Change[], total: number, is_watching: boolean, has_gap: boolean, error: string | null}} WatchLine
 * @typedef {Record<string, string | number | undefined>} Parameters Texts are percent-encoded already.
 */

const STOPPED = "etcdctl does not answer. Check that “etcdctl ui” still runs, and any tunnel to it. After a new start, open the new address.";

/**
 * Returns a query string without the parameters that are undefined.
 * @param {Parameters} parameters
 */
export function query(parameters) {
  const given = Object.entries(parameters).filter(([, value]) => value !== undefined);
  return given.map(([name, value]) => `${name}=${value}`).join("&");
}

/**
 * Sends a request, and throws an error for the operator unless the answer is a success.
 * @param {string} name
 * @param {Parameters} parameters
 * @param {AbortSignal} signal
 */
async function request(name, parameters, signal) {
  const response = await fetch(`api/${name}?${query(parameters)}`, { signal }).catch(() => {
    throw new Error(STOPPED);
  });
  if (!response.ok) throw new Error((await response.text()).trim());
  return response;
}

/** @type {(after: number, signal: AbortSignal) => Promise<Overview>} */
export const getOverview = async (after, signal) => (await request("overview", { after }, signal)).json();

/** @type {(parameters: Parameters, signal: AbortSignal) => Promise<{reading: Reading, table: Table}>} */
export const getUsage = async (parameters, signal) => (await request("usage", parameters, signal)).json();

/** @type {(parameters: Parameters, signal: AbortSignal) => Promise<Batch>} */
export const getKeys = async (parameters, signal) => (await request("keys", parameters, signal)).json();

/** @type {(parameters: Parameters, signal: AbortSignal) => Promise<Value>} */
export const getValue = async (parameters, signal) => (await request("value", parameters, signal)).json();

/**
 * Calls `onLine` for each line of a watch. Ends only by throwing: after `signal`, or when the connection breaks.
 * @param {string} prefix
 * @param {AbortSignal} signal
 * @param {(line: WatchLine) => void} onLine
 */
export async function watch(prefix, signal, onLine) {
  const { body } = await request("watch", { prefix }, signal);
  const reader = body?.pipeThrough(new TextDecoderStream()).getReader();
  for (let rest = ""; ; ) {
    const piece = await reader?.read().catch(() => undefined);
    if (piece?.value === undefined) throw new Error(STOPPED);
    const lines = (rest + piece.value).split("\n");
    rest = lines.pop() ?? "";
    for (const line of lines) onLine(JSON.parse(line));
  }
}

/** @param {unknown} error */
export function messageOf(error) {
  return error instanceof Error ? error.message : String(error);
}
