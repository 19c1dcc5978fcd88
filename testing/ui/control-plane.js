// Uses the page on the store of a running control plane. testing/kubernetes starts this script, and sets ETCDCTL_*.

import assert from "node:assert/strict";
import { request } from "node:http";
import { setTimeout as sleep } from "node:timers/promises";
import { parseArgs } from "node:util";

import { FLOODER, NAMESPACE, flood } from "./flood.js";
import { Browser, putAll, startUi, until } from "./harness.js";

const names = ["etcdctl", "out", "keys", "txn-ops", "screenshot", "apiserver", "cacert", "cert", "key"];
const { values: options } = parseArgs({ options: Object.fromEntries(names.map((name) => [name, { type: "string" }])) });
const keyCount = Number(options.keys);

const MARKUP = "<img src=x onerror=alert(1)>";
/** Lies outside /registry/secrets/, because the API server would reject a secret there that it has not encrypted. */
const SECRET_KEY = "/copy/secrets/shop/till";
const PASSWORD = Buffer.from("open-sesame").toString("base64");

const ui = await startUi(options.etcdctl, ["--command-timeout=60s"]);
// The charts of the README's picture show a quiet minute, and then the flood.
if (options.screenshot) await sleep(60_000);
const stopFlood = await flood(options);
if (options.screenshot) await sleep(110_000);
const browser = await Browser.open(options.out);
const { page } = browser;
const put = (pairs) => putAll(options.etcdctl, pairs, Number(options["txn-ops"]));
const object = (kind, metadata, rest) => JSON.stringify({ apiVersion: "v1", kind, metadata, ...rest });
const press = async (...keys) => {
  for (const key of keys) await page.keyboard.press(key);
};
const activeRow = (list, text) => browser.sees(`${list} .option.active`, text);

await browser.step("the first screen names the flooding controller, and shows the members", async () => {
  await browser.visit(ui.url);
  const box = await (await browser.sees("#busiest", FLOODER)).boundingBox();
  assert(box.y + box.height < page.viewportSize().height);
  await browser.sees(".places", NAMESPACE);
  await browser.sees("#members tbody tr", /Leader.*3\.\d+\.\d+.*\d m?s/);
  await browser.sees("#kinds tbody tr", new RegExp(`configmaps.*${FLOODER}`));
  const line = page.locator("#writes-chart .line").first();
  const drawn = await line.getAttribute("d");
  await until(async () => assert.notEqual(await line.getAttribute("d"), drawn));
  if (options.screenshot) await page.screenshot({ path: options.screenshot });
  await browser.screenshot("overview");
  await browser.checkAccessibility();
});

await browser.step("the tables sort, and descend from the writer to its busiest object", async () => {
  await page.locator("#busiest a").click();
  await browser.sees("#usage-choice .chip", FLOODER);
  await (await browser.sees("#usage-table tbody a", "configmaps")).click();
  await browser.sees("#usage-table tbody a", NAMESPACE);
  await (await browser.sees("#usage-table thead a", "Namespace")).click();
  await until(async () => {
    const namespaces = await page.locator("#usage-table tbody th a").allInnerTexts();
    assert(namespaces.length > 1 && (await page.locator("#usage-table [aria-sort=ascending]").count()) === 1);
    assert.deepEqual(namespaces, [...namespaces].sort());
  });
  await browser.screenshot("usage");
  await browser.checkAccessibility();
  await (await browser.sees("#usage-table tbody a", NAMESPACE)).press("Enter");
  await (await browser.sees("#usage-table tbody a", "scan-summary")).press("Enter");
  await browser.sees("#key-object .yaml", /kind: ConfigMap[^]*name: scan-summary/);
});

await browser.step("the watch lists the flood, and stands still on a chosen change", async () => {
  await page.locator("#watch-folder").click();
  await browser.sees("#event-list .option", new RegExp(`updated.*scan-summary.*${FLOODER}`));
  await page.locator("#event-list").press("ArrowDown");
  await browser.sees("#follow", "Show new changes");
  const [rows, count] = [await page.innerText("#event-list"), await page.innerText("#watch-count")];
  await until(async () => assert.notEqual(await page.innerText("#watch-count"), count));
  assert.equal(await page.innerText("#event-list"), rows);
  // The API server compacts often, so an older change may be gone.
  await until(async () => {
    await page.locator("#follow").click();
    await press("ArrowDown", "Enter");
    await page.locator("#event-object .yaml").waitFor();
    assert.match((await page.locator("#event-object del").allInnerTexts()).join(), /scan: /);
  });
  await browser.screenshot("watch");
  await browser.checkAccessibility();
});
await stopFlood();

await browser.step("the keyboard alone walks from /registry/ to an object, and back", async () => {
  await page.locator(".top nav [href='#keys']").press("Enter");
  await browser.sees("#key-list .option", "clusterroles/");
  await until(async () => {
    await press("Tab");
    assert.equal(await page.evaluate(() => document.activeElement.id), "filter");
  });
  await page.keyboard.type("/registry/configmaps/");
  await press("Enter");
  await browser.sees("#key-list .option", `${NAMESPACE}/`);
  await press("Home");
  await activeRow("#key-list", `${NAMESPACE}/`);
  await press("ArrowRight");
  await browser.sees("#key-list .option", "report-");
  await press("End", "Enter");
  await browser.sees("#key-object .yaml", `manager: ${FLOODER}`);
  await page.locator("#theme").press("Space");
  await browser.screenshot("keys");
  await browser.checkAccessibility();
  await page.locator("#key-list").press("ArrowLeft");
  await activeRow("#key-list", `${NAMESPACE}/`);
});

await browser.step("hostile names and values stay text, and keys may be any bytes", async () => {
  await browser.go("watch?prefix=/registry/odd/");
  await browser.sees("#watch-status", "Watching");
  const hostile = object(MARKUP, { name: MARKUP, managedFields: [{ manager: MARKUP, time: "2026-01-01T00:00:00Z" }] }, { text: "</pre><script>alert(1)</script>" });
  const bytes = Buffer.from("/registry/odd/\xff\xfe/a\0%41&b#\\\x1b", "latin1");
  await put([[`/registry/odd/${MARKUP}`, hostile], ["/registry/odd/\u202egpj.exe", "reversed"], [bytes, "found by its bytes"]]);
  await browser.sees("#event-list .writer", MARKUP);
  await browser.go("keys?path=/registry/odd/");
  await browser.sees("#key-list .option", "\\xe2\\x80\\xaegpj.exe");
  await (await browser.sees("#key-list .option", MARKUP)).click();
  await browser.sees("#key-object .yaml", "</pre><script>alert(1)</script>");
  await browser.sees("#key-object .facts", MARKUP);
  assert.equal(await page.locator("main :is(img, script)").count(), 0);
  await (await browser.sees("#key-list .option", "\\xff\\xfe/")).click();
  await (await browser.sees("#key-list .option", "a\\x00%41&b#\\\\\\x1b")).click();
  await browser.sees("#key-object .yaml", "found by its bytes");
  await browser.go(`usage?by=kind&writer=${encodeURIComponent(MARKUP)}`);
  await browser.sees("#usage-choice .chip", MARKUP);
  assert.equal(await page.locator("main :is(img, script)").count(), 0);
});

await browser.step("a secret reaches the browser only when it is asked for, also in the watch", async () => {
  await browser.go("watch?prefix=/copy/");
  await browser.sees("#watch-status", "Watching");
  const secret = object("Secret", { name: "till" }, { data: { password: PASSWORD } });
  await put([[SECRET_KEY, secret], [`${SECRET_KEY}-2`, secret]]);
  for (const [view, list, pane] of [["", "#event-list", "#event-object"], ["keys?path=/copy/secrets/shop/", "#key-list", "#key-object"]]) {
    if (view) await browser.go(view);
    for (const name of [/till$/, /till-2$/]) {
      const row = await browser.sees(`${list} .option`, name);
      const [masked] = await Promise.all([page.waitForResponse(/api\/value/), row.click()]);
      assert(!(await masked.text()).includes(PASSWORD));
      const show = await browser.sees(`${pane} button`, "Show secrets");
      assert(!(await page.content()).includes(PASSWORD));
      await show.click();
      await browser.sees(`${pane} .yaml`, PASSWORD);
    }
  }
  await browser.go("overview");
  await browser.sees("#members", "Leader");
  assert(!(await page.content()).includes(PASSWORD));
});

await browser.step("a large folder is watched, scrolled to its end and searched", async () => {
  const name = (number) => `item-${String(number).padStart(6, "0")}`;
  await browser.go("watch?prefix=/large/");
  await browser.sees("#watch-status", "Watching");
  await put(Array.from({ length: keyCount }, (_, number) => [`/large/${name(number)}`, String(number)]));
  const total = keyCount.toLocaleString("en-US");
  await browser.sees("#watch-count", `${total} changes`);
  await browser.sees("#event-list .option", name(keyCount - 1));
  await browser.go("keys?path=/large/");
  await browser.sees("#key-status", `${total} keys; the first`);
  while ((await page.innerText("#key-status")) !== `${total} keys`) {
    const status = await page.innerText("#key-status");
    await page.locator("#key-list").press("End");
    await page.waitForFunction(([old, done]) => {
      const now = document.getElementById("key-status").innerText;
      return now !== old || now === done;
    }, [status, `${total} keys`]);
  }
  await page.locator("#key-list").press("End");
  assert.equal(await (await activeRow("#key-list", name(keyCount - 1))).getAttribute("aria-posinset"), String(keyCount));
  assert((await page.locator("#key-list .option").count()) < 100);
  await page.locator("#filter").fill(name(keyCount - 7).toUpperCase());
  await browser.sees("#key-status", `1 found in ${total} keys`);
  await (await browser.sees("#key-list .option", name(keyCount - 7))).click();
  await browser.sees("#key-object .yaml", String(keyCount - 7));
});

await browser.step("a narrow, dark window needs no sideways scrolling", async () => {
  await page.setViewportSize({ width: 380, height: 800 });
  for (const [view, selector] of [["keys", "#key-list .option"], ["usage", "#usage-table td"], ["overview", "#members td"]]) {
    await browser.go(view);
    await browser.sees(selector, /./);
    await until(async () => assert.equal(await page.evaluate(() => document.documentElement.scrollWidth), 380));
  }
  await browser.screenshot("narrow");
  await browser.checkAccessibility();
});

await browser.step("the guards refuse, and a tunnel's port is accepted", async () => {
  const status = (url, settings) => new Promise((resolve, reject) => {
    request(url, settings, (response) => resolve(response.resume().statusCode)).on("error", reject).end();
  });
  const value = `api/value?key=${SECRET_KEY}&secrets=shown`;
  const { origin } = new URL(ui.url);
  assert.equal(await status(ui.url + value, { headers: { Host: "localhost:1", Origin: "http://localhost:1" } }), 200);
  assert.equal(await status(`${origin}/${value}`, {}), 403);
  assert.equal(await status(`${origin}/${"0".repeat(32)}/${value}`, {}), 403);
  assert.equal(await status(ui.url + value, { headers: { Host: "rebound.test" } }), 403);
  assert.equal(await status(ui.url + value, { headers: { Origin: "http://other.test" } }), 403);
  assert.equal(await status(ui.url + value, { method: "POST" }), 405);
});

await browser.step("the content policy rejects markup from a script", async () => {
  await assert.rejects(page.evaluate((markup) => (document.body.innerHTML = markup), MARKUP), /TrustedHTML/);
}, /TrustedHTML/);

await browser.finish();
