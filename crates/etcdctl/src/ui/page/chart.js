// Draws the samples of the last minutes as lines in SVG. The legend shows the values under the pointer.

import { h, svg, update } from "./dom.js";
import { bytes, clock, duration, rate } from "./format.js";

/**
 * @typedef {import("./api.js").Sample} Sample
 * @typedef {{name: string, colour: string, is_filled?: boolean, value: (sample: Sample) => number | null | undefined}} Series
 */

const HEIGHT = 132;
const MARGIN = { top: 8, right: 4, bottom: 20, left: 58 };
/** The chart widens from one minute to all samples. */
const SPAN_MIN_MS = 60_000;
/** A line is interrupted where samples are further apart, for example after the machine has slept. */
const GAP_MS = 15_000;

export class Chart {
  /** @type {Sample[]} */
  #samples = [];
  /** @type {Series[]} */
  #series = [];
  /** @type {number | null} Pixels from the left edge. */
  #pointer = null;
  #element;
  #format;

  /**
   * @param {HTMLElement} element
   * @param {import("./format.js").Format} format
   */
  constructor(element, format) {
    this.#element = element;
    this.#format = format;
    new ResizeObserver(() => requestAnimationFrame(() => this.#draw())).observe(element);
    element.addEventListener("pointermove", (event) => this.#point(event.clientX - element.getBoundingClientRect().left));
    element.addEventListener("pointerleave", () => this.#point(null));
  }

  /**
   * @param {Sample[]} samples
   * @param {Series[]} series
   */
  show(samples, series) {
    this.#samples = samples;
    this.#series = series.filter((one) => samples.some((sample) => typeof one.value(sample) === "number"));
    this.#draw();
  }

  /** @param {number | null} pointer */
  #point(pointer) {
    this.#pointer = pointer;
    this.#draw();
  }

  #draw() {
    const [samples, series, format] = [this.#samples, this.#series, this.#format];
    const width = this.#element.clientWidth;
    const newest = samples.at(-1);
    if (!newest || series.length === 0 || width <= MARGIN.left) {
      update(this.#element, h("p", { class: "empty" }, "No figures"));
      return;
    }
    const span = Math.max(newest.time_ms - samples[0].time_ms, SPAN_MIN_MS);
    const highest = Math.max(...series.flatMap((one) => samples.map((sample) => one.value(sample) ?? 0)));
    const top = axisTop(format === rate ? Math.max(highest, 1) : highest, format === bytes);
    const [right, bottom] = [width - MARGIN.right, HEIGHT - MARGIN.bottom];
    /** @param {number} time */
    const x = (time) => right - ((newest.time_ms - time) / span) * (right - MARGIN.left);
    /** @param {number} value */
    const y = (value) => bottom - (value / top) * (bottom - MARGIN.top);

    const pointer = this.#pointer ?? width;
    const chosen = samples.reduce((a, b) => (Math.abs(x(a.time_ms) - pointer) < Math.abs(x(b.time_ms) - pointer) ? a : b));
    const grid = [0, top / 2, top].flatMap((value) => [
      svg("line", { class: "grid", x1: MARGIN.left, x2: right, y1: y(value), y2: y(value) }),
      svg("text", { x: MARGIN.left - 8, y: y(value) + 4, "text-anchor": "end" }, value ? format(value) : "0"),
    ]);
    const times = ticks(newest.time_ms, span, width).filter((time) => x(time) > MARGIN.left + 12 && x(time) < right - 24);
    const labels = times.map((time) => {
      const text = span > 150_000 ? clock(time).slice(0, 5) : clock(time);
      return svg("text", { x: x(time), y: HEIGHT - 3, "text-anchor": "middle" }, text);
    });
    const lines = series.map((one) => {
      const runs = runsOf(samples, one).map((run) => run.map(([time, value]) => [x(time), y(value)]));
      const value = one.value(chosen);
      return svg("g", { class: one.colour },
        one.is_filled && svg("path", { class: "area", d: runs.map((run) => `${path(run)}V${bottom}H${run[0][0]}Z`).join("") }),
        svg("path", { class: "line", d: runs.map(path).join("") }),
        typeof value === "number" && svg("circle", { cx: x(chosen.time_ms), cy: y(value), r: 2.5 }));
    });
    const cursor = x(chosen.time_ms);
    const label = `Chart of the last ${duration(span / 1000)}. The highest value is ${format(highest)}.`;
    update(this.#element,
      svg("svg", { width, height: HEIGHT, role: "img", "aria-label": label }, grid, labels, lines,
        this.#pointer !== null && svg("line", { class: "cursor", x1: cursor, x2: cursor, y1: MARGIN.top, y2: bottom })),
      h("figcaption", { class: "legend" },
        series.map((one) => legendItem(one.colour, one.name, format(one.value(chosen)))),
        this.#pointer !== null && h("span", { class: "at" }, clock(chosen.time_ms))));
  }
}

/**
 * @param {string} colour A class of style.css.
 * @param {string} name
 * @param {string} value
 */
export function legendItem(colour, name, value) {
  return h("span", { class: "item" }, h("i", { class: `swatch ${colour}` }), h("span", { class: "clip" }, name), " ", h("b", {}, value));
}

/**
 * Returns a round number above `highest` whose half is round too.
 * @param {number} highest
 * @param {boolean} isBinary Whether units are powers of 1024.
 */
function axisTop(highest, isBinary) {
  if (highest <= 0) return 2;
  const unit = isBinary ? 1024 ** Math.floor(Math.log2(highest) / 10) : 1;
  const power = unit * 10 ** Math.floor(Math.log10(highest / unit));
  return power * ([2, 3, 4, 6, 8, 10].find((factor) => factor * power >= highest * 1.05) ?? 12);
}

/**
 * Returns the round times in the `span` before `end`, as many as fit into `width` pixels.
 * @param {number} end
 * @param {number} span
 * @param {number} width
 */
function ticks(end, span, width) {
  const steps = span > 150_000 ? [60_000, 120_000, 300_000] : [15_000, 30_000, 60_000];
  const step = steps.find((candidate) => (candidate / span) * width >= 110) ?? span;
  return Array.from({ length: Math.ceil(span / step) }, (_, index) => (Math.floor(end / step) - index) * step);
}

/**
 * Returns the uninterrupted runs of a series, as pairs of time and value.
 * @param {Sample[]} samples
 * @param {Series} series
 */
function runsOf(samples, series) {
  /** @type {number[][][]} */
  const runs = [];
  let previous = -Infinity;
  for (const sample of samples) {
    const value = series.value(sample);
    if (typeof value === "number") {
      if (sample.time_ms - previous > GAP_MS) runs.push([]);
      runs[runs.length - 1].push([sample.time_ms, value]);
    }
    previous = typeof value === "number" ? sample.time_ms : -Infinity;
  }
  return runs;
}

/** @param {number[][]} points */
function path(points) {
  return `M${points.map(([x, y]) => `${x.toFixed(1)} ${y.toFixed(1)}`).join("L")}`;
}
