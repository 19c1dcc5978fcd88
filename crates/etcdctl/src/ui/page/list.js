// A list box that holds elements only for its visible rows, so its length costs nothing.

import { h, update } from "./dom.js";

/** Equals the height of `.option` in style.css. */
const ROW_PIXELS = 32;
/** The number of rows that are drawn beyond each edge. */
const SPARE_ROWS = 8;
/** More items are requested when the view comes this close to the last one. */
const AHEAD_ROWS = 100;

/**
 * @template T
 * @typedef {object} Behaviour
 * @property {(item: T) => import("./dom.js").Child[]} draw
 * @property {(item: T) => boolean} isOpen
 * @property {(item: T) => void} open Called for a click, Enter and the right arrow.
 * @property {() => void} [leave] Called for Backspace and the left arrow.
 * @property {() => void} [onDrawn]
 */

/** @template T */
export class List {
  /** @type {T[]} */
  #items = [];
  #isComplete = true;
  /** The index of the keyboard's row, or -1. */
  #active = -1;
  #rows = h("div", { role: "presentation" });
  #element;
  #behaviour;

  /**
   * @param {HTMLElement} element
   * @param {Behaviour<T>} behaviour
   */
  constructor(element, behaviour) {
    this.#element = element;
    this.#behaviour = behaviour;
    element.append(this.#rows);
    element.addEventListener("scroll", () => this.draw());
    element.addEventListener("keydown", (event) => this.#press(event));
    element.addEventListener("click", ({ target }) => {
      const position = target instanceof Element && target.closest(".option")?.getAttribute("aria-posinset");
      if (position) this.#open(Number(position) - 1);
    });
    new ResizeObserver(() => requestAnimationFrame(() => this.draw())).observe(element);
  }

  /**
   * @param {T[]} items
   * @param {boolean} isComplete Whether no further items exist.
   */
  show(items, isComplete) {
    this.#items = items;
    this.#isComplete = isComplete;
    this.draw();
  }

  /** Returns to the top, with no active row. */
  rewind() {
    this.#active = -1;
    this.#element.scrollTop = 0;
  }

  /** Whether the operator has neither scrolled nor chosen a row. */
  get isUntouched() {
    return this.#active < 0 && this.#element.scrollTop === 0;
  }

  get isNearEnd() {
    return (this.#element.scrollTop + this.#element.clientHeight) / ROW_PIXELS + AHEAD_ROWS >= this.#items.length;
  }

  /**
   * Makes a row the keyboard's row, and scrolls to it.
   * @param {number} index
   */
  activate(index) {
    const element = this.#element;
    this.#active = Math.min(Math.max(index, 0), this.#items.length - 1);
    const top = this.#active * ROW_PIXELS;
    element.scrollTop = Math.max(Math.min(element.scrollTop, top), top + ROW_PIXELS - element.clientHeight);
    this.draw();
  }

  draw() {
    const [element, items] = [this.#element, this.#items];
    this.#rows.style.height = `${items.length * ROW_PIXELS}px`;
    const first = Math.max(Math.floor(element.scrollTop / ROW_PIXELS) - SPARE_ROWS, 0);
    const shown = items.slice(first, first + Math.ceil(element.clientHeight / ROW_PIXELS) + 2 * SPARE_ROWS);
    this.#rows.style.paddingTop = `${first * ROW_PIXELS}px`;
    update(this.#rows, shown.map((item, offset) => h("div", {
      id: `${element.id}-${first + offset}`,
      class: first + offset === this.#active ? "option active" : "option",
      role: "option",
      "aria-selected": String(this.#behaviour.isOpen(item)),
      "aria-posinset": first + offset + 1,
      "aria-setsize": this.#isComplete ? items.length : -1,
    }, this.#behaviour.draw(item))));
    const active = this.#rows.querySelector(".active");
    if (active) element.setAttribute("aria-activedescendant", active.id);
    else element.removeAttribute("aria-activedescendant");
    this.#behaviour.onDrawn?.();
  }

  /** @param {KeyboardEvent} event */
  #press(event) {
    if (event.altKey || event.ctrlKey || event.metaKey) return;
    const page = Math.floor(this.#element.clientHeight / ROW_PIXELS) - 1;
    switch (event.key) {
      case "ArrowDown": this.activate(this.#active + 1); break;
      case "ArrowUp": this.activate(this.#active - 1); break;
      case "PageDown": this.activate(this.#active + page); break;
      case "PageUp": this.activate(this.#active - page); break;
      case "Home": this.activate(0); break;
      case "End": this.activate(Infinity); break;
      case "Enter": case "ArrowRight": this.#open(this.#active); break;
      case "Backspace": case "ArrowLeft": this.#behaviour.leave?.(); break;
      default: return;
    }
    event.preventDefault();
  }

  /** @param {number} index */
  #open(index) {
    if (index < 0 || index >= this.#items.length) return;
    this.#active = index;
    this.#behaviour.open(this.#items[index]);
    this.draw();
  }
}
