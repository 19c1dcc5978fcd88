// A controller that floods the store through the API server: it rewrites its reports without end.

import { readFileSync } from "node:fs";
import { Agent, request } from "node:https";
import { setTimeout as sleep } from "node:timers/promises";

export const FLOODER = "policy-report-controller";
export const NAMESPACE = "compliance";

const REPORTS = 400;
const WORKERS = 3;
const PAUSE_MS = 20;

/** Starts the flood, and returns a function that stops it. `server` has the API server's URL and the admin's files. */
export async function flood(server) {
  const [ca, cert, key] = [server.cacert, server.cert, server.key].map((path) => readFileSync(path));
  const agent = new Agent({ ca, cert, key, keepAlive: true });
  const apply = (path, object) => new Promise((resolve, reject) => {
    const options = { agent, method: "PATCH", headers: { "Content-Type": "application/apply-patch+yaml" } };
    request(`${server.apiserver}/api/v1/namespaces/${path}?fieldManager=${FLOODER}`, options, (response) => {
      response.resume().on("end", () => (response.statusCode < 300 ? resolve() : reject(new Error(`${path}: ${response.statusCode}`))));
    }).on("error", reject).end(JSON.stringify({ apiVersion: "v1", ...object }));
  });
  await apply(NAMESPACE, { kind: "Namespace", metadata: { name: NAMESPACE } });
  let isRunning = true;
  let scans = 0;
  const workers = Array.from({ length: WORKERS }, async (_, worker) => {
    while (isRunning) {
      const scan = scans++;
      const name = worker === 0 ? "scan-summary" : `report-${scan % REPORTS}`;
      const results = Array.from({ length: 40 }, (_, rule) => `rule-${rule}: the workload passes this check`).join("\n");
      await apply(`${NAMESPACE}/configmaps/${name}`, { kind: "ConfigMap", metadata: { name }, data: { results, scan: String(scan) } });
      await sleep(PAUSE_MS);
    }
  });
  return () => {
    isRunning = false;
    return Promise.all(workers);
  };
}
