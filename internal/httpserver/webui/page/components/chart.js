// @ts-check
// A line chart over time, drawn by uPlot.

import { h } from "../lib/dom.js";
import { timeOfDay } from "../lib/format.js";
import { redraw } from "../lib/redraw.js";
import { isDark } from "../lib/theme.js";
import untypedPlot from "../third_party/uplot-1.6.32/uPlot.esm.js";

/**
 * @typedef {object} Series
 * @property {string} label
 * @property {"blue" | "green" | "orange" | "violet" | "red"} color
 * @property {(number | null)[]} values one for each time; null leaves a gap
 */

/** @type {any} uPlot's type declarations are not copied. */
const uPlot = untypedPlot;

const height = 170;
/** The time axis shows at least this many seconds. */
const spanMin = 60;

export class Chart {
  #element = document.createElement("div");
  /** @type {any} */
  #plot = null;
  /** What the plot was built for. uPlot cannot change its colors or series afterwards. */
  #look = "";
  /** @type {number[]} */
  #times = [];
  /** @type {number | null} The index of the time under the pointer. */
  #pointed = null;

  constructor() {
    this.#element.className = "plot";
    this.#element.ariaHidden = "true"; // the legend has the latest values as text
    new ResizeObserver(() => {
      const width = this.#element.clientWidth;
      if (width > 0) this.#plot?.setSize({ width, height });
    }).observe(this.#element);
  }

  /**
   * @param {number[]} times in Unix seconds; a new array whenever the values have changed
   * @param {Series[]} series
   * @param {(value: number | null | undefined) => string} format
   * @param {string} idleText shown while there is no value
   */
  draw(times, series, format, idleText) {
    const look = [isDark(), format(1), ...series.map((s) => s.label)].join();
    const data = [times, ...series.map((s) => s.values)];
    if (look !== this.#look) {
      this.#plot?.destroy();
      this.#plot = new uPlot(this.#options(series, format), data, this.#element);
    } else if (times !== this.#times) {
      this.#plot.setData(data);
    }
    [this.#look, this.#times] = [look, times];

    const at = this.#pointed ?? times.length - 1;
    const legend = series.map((s) =>
      h("li", { class: s.color }, s.label, " ", h("b", {}, format(s.values[at]))),
    );
    const idle = series.every((s) => s.values.every((value) => value === null));
    return h(
      "div.chart",
      {},
      h(
        "ul.legend",
        {},
        legend,
        this.#pointed !== null && h("li.time", {}, timeOfDay(times[at] * 1000)),
      ),
      this.#element,
      idle && h("p.idle", {}, idleText),
    );
  }

  /**
   * @param {Series[]} series
   * @param {(value: number) => string} format
   */
  #options(series, format) {
    const axis = {
      stroke: color("muted"),
      font: `11px ${getComputedStyle(document.body).fontFamily}`,
      ticks: { show: false },
    };
    /** @type {(format: (tick: number) => string) => (plot: unknown, ticks: number[]) => string[]} */
    const labels = (format) => (_, ticks) => ticks.map(format);
    /** @type {Record<string, (plot: unknown, min: number | null, max: number | null) => number[]>} */
    const ranges = {
      x: (_, min, max) => {
        const end = max === null ? Date.now() / 1000 : (this.#plot?.data[0].at(-1) ?? max);
        return [Math.min(min ?? end, end - spanMin), end];
      },
      y: (_, _min, max) => [0, max ? max * 1.15 : 1],
    };
    return {
      width: this.#element.clientWidth || 300,
      height,
      padding: [8, 24, 0, 0],
      legend: { show: false },
      cursor: { y: false, drag: { x: false, y: false } },
      scales: { x: { range: ranges.x }, y: { range: ranges.y } },
      axes: [
        {
          ...axis,
          size: 26,
          space: 80,
          grid: { show: false },
          values: labels((s) => timeOfDay(s * 1000)),
        },
        {
          ...axis,
          size: 68,
          space: 32,
          grid: { stroke: color("line-soft"), width: 1 },
          values: labels(format),
        },
      ],
      series: [
        {},
        ...series.map((s) => ({
          stroke: color(s.color),
          fill: color(s.color).replace(")", ", 0.08)"),
          width: 2,
          // A value between two gaps has no line, so it gets a point.
          points: { show: false, size: 5, fill: color(s.color), filter: isolated },
        })),
      ],
      hooks: { setCursor: [(/** @type {any} */ plot) => this.#point(plot.cursor.idx ?? null)] },
    };
  }

  /** @param {number | null} index */
  #point(index) {
    if (index === this.#pointed) return;
    this.#pointed = index;
    redraw();
  }
}

/**
 * Returns the indexes of the values without a neighbor.
 *
 * @param {{ data: (number | null)[][] }} plot
 * @param {number} series
 */
function isolated({ data }, series) {
  const values = data[series];
  return [...values.keys()].filter(
    (i) => values[i] !== null && values[i - 1] == null && values[i + 1] == null,
  );
}

/**
 * Returns a color of the theme as rgb(r, g, b), because a canvas does not resolve CSS variables.
 *
 * @param {string} name
 */
function color(name) {
  const probe = document.body.appendChild(document.createElement("span"));
  probe.style.color = `var(--${name})`;
  const resolved = getComputedStyle(probe).color;
  probe.remove();
  return resolved;
}
