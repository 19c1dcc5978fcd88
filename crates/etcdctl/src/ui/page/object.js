// Shows one key's value as YAML, or its last change. Secrets reach the browser only after the operator asks for them,
// and each new key starts masked again.

import { getValue, messageOf } from "./api.js";
import { diff, marked } from "./diff.js";
import { h, update } from "./dom.js";
import { bytes, count, plural } from "./format.js";
import { showKey } from "./key.js";

/**
 * @typedef {import("./diff.js").Line} Line
 * @typedef {{key: string, revision?: number, is_cut?: boolean}} Subject Without `revision`, the newest value.
 */

/** Longer values are shown as one block of text, because an element for each line would be slow. */
const COLOURED_LINES_MAX = 5000;
/** The number of unchanged lines that are shown around a change. */
const CONTEXT_LINES = 4;

export class ObjectPane {
  /** @type {Subject | null} */
  #subject = null;
  #showsChange = false;
  #showsSecrets = false;
  #request = new AbortController();
  #element;
  #invitation;

  /**
   * @param {HTMLElement} element
   * @param {string} invitation The text of the empty pane.
   */
  constructor(element, invitation) {
    this.#element = element;
    this.#invitation = invitation;
    element.addEventListener("click", ({ target }) => {
      const action = target instanceof HTMLButtonElement && target.dataset.key;
      if (action === "secrets") this.#showsSecrets = !this.#showsSecrets;
      if (action === "value" || action === "change") this.#showsChange = action === "change";
      if (action) void this.#load();
    });
    this.close();
  }

  /**
   * @param {Subject} subject
   * @param {"value" | "change"} mode
   */
  open(subject, mode) {
    this.close();
    this.#subject = subject;
    this.#showsChange = mode === "change";
    update(this.#element, title(subject.key), h("p", { class: "empty" }, subject.is_cut ? "This key is too long to open here. Use etcdctl get --prefix." : "Reading"));
    if (!subject.is_cut) void this.#load();
  }

  close() {
    this.#request.abort();
    this.#subject = null;
    this.#showsSecrets = false;
    update(this.#element, h("p", { class: "empty" }, this.#invitation));
  }

  async #load() {
    if (!this.#subject) return;
    const { key, revision } = this.#subject;
    this.#request.abort();
    const { signal } = (this.#request = new AbortController());
    /** @param {number | undefined} at */
    const read = (at) => getValue({ key, revision: at, secrets: this.#showsSecrets ? "shown" : undefined }, signal);
    try {
      const value = await read(revision);
      const changedAt = value.state === "found" ? value.mod_revision : revision;
      const earlier = this.#showsChange && changedAt && value.state !== "compacted" ? await read(changedAt - 1) : null;
      if (!signal.aborted) this.#draw(key, value, earlier);
    } catch (error) {
      if (!signal.aborted) update(this.#element, title(key), this.#buttons(false), h("p", { class: "notice", role: "alert" }, messageOf(error)));
    }
  }

  /**
   * @param {string} key
   * @param {import("./api.js").Value} value
   * @param {import("./api.js").Value | null} earlier The value before the last change, if that change is shown.
   */
  #draw(key, value, earlier) {
    const found = [value, earlier].flatMap((one) => (one?.state === "found" ? one : []));
    /** @param {import("./api.js").Value} one */
    const linesOf = (one) => (one.state === "found" ? one.yaml.trimEnd().split("\n") : []);
    const isCompared = earlier !== null && earlier.state !== "compacted";
    const lines = isCompared ? diff(linesOf(earlier), linesOf(value)) : marked(linesOf(value), "same");
    const remarks = [
      value.state === "compacted" && "This revision has been compacted.",
      value.state === "absent" && (found.length ? "The key was deleted." : "The key does not exist."),
      earlier?.state === "compacted" && "The earlier value has been compacted, so this is the whole value.",
      isCompared && lines.length > 0 && lines.every((line) => line.change === "same") && "The write changed nothing that is shown here.",
      found.some((one) => one.is_cut) && "The value is cut. Use etcdctl get -w yaml for all of it.",
    ];
    update(this.#element,
      title(key),
      this.#buttons(found.some((one) => one.has_secrets)),
      h("div", {}, value.state === "found" && facts(value), remarks.map((remark) => remark && h("p", { class: "remark" }, remark))),
      h("pre", { class: "yaml", tabindex: 0, role: "group", "aria-label": "YAML" }, yaml(isCompared ? nearChanges(lines) : lines)));
  }

  /** @param {boolean} hasSecrets */
  #buttons(hasSecrets) {
    /** @type {(action: string, text: string, isPressed?: boolean) => Element} */
    const button = (action, text, isPressed) => {
      return h("button", { type: "button", "data-key": action, "aria-pressed": isPressed === undefined ? null : String(isPressed) }, text);
    };
    return h("div", { class: "toolbar" },
      h("div", { class: "segments" }, button("value", "YAML", !this.#showsChange), button("change", "Last change", this.#showsChange)),
      button("reload", "Reload"),
      hasSecrets && button("secrets", this.#showsSecrets ? "Hide secrets" : "Show secrets"));
  }
}

/** @param {string} key */
function title(key) {
  return h("h2", { class: "key" }, showKey(key));
}

/** @param {import("./api.js").Found} value */
function facts(value) {
  const all = { Revision: count(value.mod_revision), Version: count(value.version), Size: bytes(value.size_bytes), Lease: value.lease, "Written by": value.writer };
  return h("dl", { class: "facts" }, Object.entries(all).map(([name, text]) => text && h("div", {}, h("dt", {}, name), h("dd", {}, text))));
}

/**
 * Replaces each run of lines that are far from a change with one comment.
 * @param {Line[]} lines
 */
function nearChanges(lines) {
  /** @type {Line[]} */
  const kept = [];
  let skipped = 0;
  lines.forEach((line, index) => {
    const isNear = lines.slice(Math.max(index - CONTEXT_LINES, 0), index + CONTEXT_LINES + 1).some((one) => one.change !== "same");
    skipped = isNear ? 0 : skipped + 1;
    if (skipped > 1) kept.pop();
    kept.push(skipped > 1 ? { text: `# ${plural(skipped, "unchanged line")}`, change: "same" } : line);
  });
  return kept;
}

/** @param {Line[]} lines */
function yaml(lines) {
  if (lines.length > COLOURED_LINES_MAX) {
    const signs = lines.some((line) => line.change !== "same") ? { same: "  ", added: "+ ", removed: "- " } : null;
    return h("span", { class: "same" }, lines.map(({ text, change }) => (signs?.[change] ?? "") + text).join("\n"));
  }
  /** The lines of a block of text are indented deeper than this, and have no fields. */
  let blockIndent = Infinity;
  return lines.map(({ text, change }) => {
    const tag = { same: "span", added: "ins", removed: "del" }[change];
    if (text === "" || text.search(/[^ ]|$/) > blockIndent) return h(tag, { class: change }, text, "\n");
    const [, indent, name, rest] = /^( *(?:- )*)([^\s#:][^\s]{0,300}):( .*|)$/.exec(text) ?? [];
    blockIndent = name && /^ \|[+\d-]*$/.test(rest) ? indent.length : Infinity;
    const parts = name ? [indent, h("span", { class: "field" }, name), `:${rest}`] : [text.startsWith("#") ? h("span", { class: "muted" }, text) : text];
    return h(tag, { class: change }, parts, "\n");
  });
}
