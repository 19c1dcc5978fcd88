// What both browser tests need: etcdctl, a running `etcdctl ui`, and Chromium with a strict page.

import assert from "node:assert/strict";
import { execFile, spawn } from "node:child_process";
import { once } from "node:events";
import { existsSync } from "node:fs";
import { delimiter, join } from "node:path";
import { createInterface } from "node:readline";
import { setTimeout as sleep } from "node:timers/promises";

import axe from "axe-core";
import { chromium } from "playwright-core";

/** The limit of every wait. An idle machine needs a few seconds. */
const LIMIT_MS = 120_000;

const children = new Set();
process.on("exit", () => children.forEach((child) => child.kill("SIGKILL")));
for (const signal of ["SIGINT", "SIGTERM"]) process.on(signal, () => process.exit(1));

/** Starts a program that is killed when this process exits. */
export function start(program, words, options) {
  const child = spawn(program, words, options);
  children.add(child);
  child.on("exit", () => children.delete(child));
  return child;
}

/** Kills a program, and waits for its exit. */
export async function kill(child) {
  if (children.has(child) && child.kill("SIGKILL")) await once(child, "exit");
}

/** Retries `attempt` until it does not throw. */
export async function until(attempt) {
  for (const deadline = Date.now() + LIMIT_MS; ; await sleep(100)) {
    try {
      return await attempt();
    } catch (error) {
      if (Date.now() > deadline) throw error;
    }
  }
}

/** Runs etcdctl with `input` on stdin, and returns its output. */
export function etcdctl(program, words, input = "") {
  return new Promise((resolve, reject) => {
    const child = execFile(program, ["--command-timeout=60s", ...words], (error, output) => (error ? reject(error) : resolve(output)));
    // If etcdctl exits early, its exit code reports the cause.
    child.stdin.on("error", () => {}).end(input);
  });
}

/** Puts pairs of a key and a value, each a string or a Buffer, in transactions of `txnOps` puts. */
export async function putAll(program, pairs, txnOps) {
  const quote = (bytes) => `"${Buffer.from(bytes).toString("hex").replace(/../g, "\\x$&")}"`;
  for (let at = 0; at < pairs.length; at += txnOps) {
    const puts = pairs.slice(at, at + txnOps).map(([key, value]) => `put ${quote(key)} ${quote(value)}\n`);
    await etcdctl(program, ["txn"], `\n${puts.join("")}\n\n`);
  }
}

/** Starts `etcdctl ui`, and returns its process and the address that it prints. */
export async function startUi(program, flags = []) {
  const child = start(program, ["ui", ...flags], { stdio: ["ignore", "pipe", "pipe"] });
  let errors = "";
  child.stderr.on("data", (text) => (errors += text));
  for await (const url of createInterface(child.stdout)) return { child, url };
  throw new Error(`etcdctl ui printed no address: ${errors}`);
}

/** One tab of Chromium, which records every console error, uncaught exception and request to another site. */
export class Browser {
  complaints = [];

  /** `folder` receives the screenshots. */
  static async open(folder) {
    const candidates = process.env.PATH.split(delimiter).map((path) => join(path, "chromium"));
    const executablePath = process.env.CHROMIUM ?? candidates.find(existsSync);
    assert(executablePath, "install chromium, or set CHROMIUM to its path");
    const own = new Browser();
    own.folder = folder;
    own.chromium = await chromium.launch({ executablePath, args: ["--disable-gpu", "--disable-quic"], timeout: LIMIT_MS });
    own.page = await own.chromium.newPage({ viewport: { width: 1360, height: 900 }, colorScheme: "light" });
    own.page.setDefaultTimeout(LIMIT_MS);
    // Chromium logs a violation of the content policy as an error.
    own.page.on("console", (message) => message.type() === "error" && own.complaints.push(message.text()));
    own.page.on("pageerror", (error) => own.complaints.push(String(error.stack)));
    own.page.on("request", (request) => request.url().startsWith(own.url) || own.complaints.push(request.url()));
    return own;
  }

  /** Loads the page of a running `etcdctl ui`. */
  async visit(url) {
    await this.page.goto("about:blank");
    this.url = url;
    await this.page.goto(url);
  }

  /** Goes to a view, such as `keys?path=/a/`. */
  async go(view) {
    await this.page.evaluate((hash) => (location.hash = hash), view);
  }

  /** Waits until a visible element that matches `selector` has `text`, and returns the element. */
  async sees(selector, text) {
    const element = this.page.locator(selector).filter({ hasText: text, visible: true }).first();
    await element.waitFor();
    return element;
  }

  async screenshot(name) {
    await this.page.screenshot({ path: join(this.folder, `${name}.png`) });
  }

  /** Fails if axe-core finds a violation of its rules, which cover WCAG 2.2 AA. */
  async checkAccessibility() {
    if (!(await this.page.evaluate("'axe' in window"))) await this.page.evaluate(axe.source);
    const violations = await this.page.evaluate(async () => {
      // Preloading would fetch the style sheet again.
      const { violations } = await window.axe.run({ preload: false, resultTypes: ["violations"] });
      return violations.flatMap(({ id, nodes }) => nodes.map((node) => `${id}: ${node.html.slice(0, 200)}: ${node.failureSummary}`));
    });
    assert.deepEqual(violations, []);
  }

  /** Runs one step, and prints its claim. The browser may complain only about what `expected` matches. */
  async step(claim, run, expected = /^$/) {
    const started = Date.now();
    try {
      await run();
      assert.deepEqual(this.complaints.splice(0).filter((text) => !expected.test(text)), []);
    } catch (error) {
      await this.screenshot("failure");
      console.error(`FAIL ${claim}\n${await this.page.innerText("body")}\n${[...new Set(this.complaints)].join("\n")}\nsee ${this.folder}/failure.png`);
      throw error;
    }
    console.log(`ok   ${claim}`);
    console.error(`${((Date.now() - started) / 1000).toFixed(1)} s: ${claim}`);
  }

  /** Closes Chromium, and ends this process with all programs that it started. */
  async finish() {
    await this.chromium.close();
    process.exit(0);
  }
}
