// Uses the page while three members of `--etcd` fail in the usual ways. `cargo xtask ui` starts this script.

import assert from "node:assert/strict";
import { randomInt } from "node:crypto";
import { once } from "node:events";
import { mkdirSync, openSync, rmSync } from "node:fs";
import { createServer } from "node:net";
import { join } from "node:path";
import { parseArgs } from "node:util";

import { Browser, etcdctl, kill, start, startUi, until } from "./harness.js";

const { values: options } = parseArgs({ options: { etcd: { type: "string" }, etcdctl: { type: "string" }, out: { type: "string" } } });
/** Chromium logs every request that fails. */
const FAILED_REQUEST = /^Failed to load resource/;

/** Returns URLs with free ports. Their loopback address is random, so that no other test takes a port meanwhile. */
async function freeUrls(count) {
  const host = `127.${randomInt(1, 255)}.${randomInt(256)}.${randomInt(1, 255)}`;
  const servers = Array.from({ length: count }, () => createServer().listen(0, host));
  await Promise.all(servers.map((server) => once(server, "listening")));
  const urls = servers.map((server) => `http://${host}:${server.address().port}`);
  await Promise.all(servers.map((server) => once(server.close(), "close")));
  return urls;
}

const urls = await freeUrls(7);
const members = [0, 1, 2].map((at) => ({ name: `m${at + 1}`, url: urls[at], advertised: urls[at], peerUrl: urls[at + 3] }));
const [first, second, third] = members;
// The third member advertises a URL at which nothing listens.
third.advertised = urls[6];

function run(member) {
  const log = openSync(join(options.out, `${member.name}.log`), "a");
  member.child = start(options.etcd, [
    `--name=${member.name}`,
    `--data-dir=${join(options.out, "data", member.name)}`,
    `--listen-client-urls=${member.url}`,
    `--advertise-client-urls=${member.advertised}`,
    `--listen-peer-urls=${member.peerUrl}`,
    `--initial-advertise-peer-urls=${member.peerUrl}`,
    `--initial-cluster=${members.map(({ name, peerUrl }) => `${name}=${peerUrl}`)}`,
    "--bcrypt-cost=4",
  ], { stdio: ["ignore", log, log] });
}

/** Runs an etcdctl command that may be repeated, until it succeeds. */
const control = (line) => until(() => etcdctl(options.etcdctl, [`--endpoints=${second.url}`, "--command-timeout=5s", ...line.split(" ")]));
/** Sends a request to the second member's JSON gateway. An error is accepted if it matches `repeated`. */
const call = (method, body, repeated = /^$/) => until(async () => {
  const response = await fetch(`${second.url}/v3/${method}`, { method: "POST", body: JSON.stringify(body) });
  const text = await response.text();
  assert(response.ok || repeated.test(text), text);
  return JSON.parse(text);
});

async function openUi(endpoints, ...flags) {
  const ui = await startUi(options.etcdctl, [`--endpoints=${endpoints.map(({ url }) => url)}`, "--command-timeout=1s", ...flags]);
  await browser.visit(ui.url);
  return ui.child;
}

/** Opens a view again and again until it shows `text`. With the short timeout, any read may fail on a busy machine. */
const shows = (view, selector, text) => until(async () => {
  await browser.go("overview");
  await browser.sees("#members-title", "Members");
  await browser.go(view);
  await browser.page.locator(selector).filter({ hasText: text }).waitFor({ timeout: 5000 });
});
const readsKey = (key, value) => shows(`keys?path=/app/&key=${key}`, "#key-object .yaml", value);

rmSync(options.out, { recursive: true, force: true });
mkdirSync(options.out, { recursive: true });
const browser = await Browser.open(options.out);
let ui;

await browser.step("before any member runs, the page says why, and then finds the cluster", async () => {
  ui = await openUi([first]);
  await browser.sees(".finding", /No member answers.*connection refused/);
  members.forEach(run);
  await control("put /app/colour blue");
  await browser.sees("#members tbody tr", /^m2.*(Leader|Follower)/);
});

await browser.step("a member that only its peers reach gets a mere note", async () => {
  await browser.sees("#members tbody tr", /^m3.*Runs, but cannot be reached from here/);
  await browser.sees(".finding.note", "This machine cannot reach m3");
});

await browser.step("a store without /registry/ opens at its top folder", async () => {
  await shows("keys", "#key-list .option", "/ 1 key");
}, FAILED_REQUEST);

await browser.step("a hanging member is named, and the watch moves to another without a gap", async () => {
  await browser.go("watch?prefix=/app/");
  await browser.sees("#watch-status", "Watching");
  first.child.kill("SIGSTOP");
  await control("put /app/size large");
  await browser.sees("#event-list .option", /created size/);
  await browser.go("overview");
  await browser.sees(".finding", /m1 (does not answer|is down)/);
  await readsKey("/app/size", /large/);
  first.child.kill("SIGCONT");
}, FAILED_REQUEST);

await browser.step("an alarm comes with its remedy", async () => {
  const alarm = { memberID: "1", alarm: "NOSPACE" };
  await browser.go("overview");
  await until(async () => {
    // Kelson soon disarms an alarm that has no cause.
    await call("maintenance/alarm", { action: "ACTIVATE", ...alarm });
    assert.match(await browser.page.textContent("#findings"), /Alarm NOSPACE.*First stop the writer.*etcdctl/);
  });
  await browser.screenshot("alarm");
  await browser.checkAccessibility();
  await call("maintenance/alarm", { action: "DEACTIVATE", ...alarm });
});

await browser.step("a user sees the keys that the user may read, and a reason for the rest", async () => {
  for (const name of ["root", "guest"]) {
    await call("auth/user/add", { name, password: "sesame" }, /already exists/);
    await call("auth/role/add", { name }, /already exists/);
    await control(`user grant-role ${name} ${name}`);
  }
  await control("role grant-permission guest read --prefix /app/");
  await call("auth/enable", {}, /user name is empty/);
  await kill(ui);
  await until(() => assert.rejects(startUi(options.etcdctl, [`--endpoints=${second.url}`, "--user=guest:wrong"]), /authentication failed/));
  ui = await openUi([first, second, third], "--user=guest:sesame");
  await browser.sees("#writes .notice", /permission denied.*--user/);
  await readsKey("/app/colour", /blue/);
  await shows("keys?path=", "#key-status", /permission denied.*--user.*type a prefix/);
  await browser.go("watch?prefix=");
  await browser.sees("#watch-status", /permission denied/);
  await kill(ui);
  await control("--user=root:sesame auth disable");
}, FAILED_REQUEST);

await browser.step("without a quorum, a new page says so and still reads keys", async () => {
  await kill(first.child);
  await kill(third.child);
  ui = await openUi([first, second]);
  await browser.sees(".finding.critical", /No leader.*1 of 3 voters answer/);
  await browser.sees("#members tbody tr", /^m1.*Does not answer/);
  await browser.sees("#kinds tbody tr", "/app/");
  await browser.screenshot("no-quorum");
  await readsKey("/app/colour", /blue/);
}, FAILED_REQUEST);

await browser.step("the page says when etcdctl has stopped, which exits cleanly", async () => {
  await browser.go("watch?prefix=/app/");
  await browser.sees("#watch-status", "Watching");
  ui.kill("SIGINT");
  assert.deepEqual(await once(ui, "exit"), [0, null]);
  await browser.sees("#connection", /etcdctl does not answer.*The figures below are from/);
  await browser.sees("#watch-status", "etcdctl does not answer");
  await browser.sees("#health", "Disconnected");
}, FAILED_REQUEST);

await kill(second.child);
rmSync(join(options.out, "data"), { recursive: true });
await browser.finish();
