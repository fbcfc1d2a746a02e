// A time series in a card. The readout shows the newest values, or those under the pointer.

import { fill, h, styled } from "./dom.js";
import { size, time } from "./format.js";
import { card } from "./widgets.js";

/**
 * @typedef {import("./history.js").Sample} Sample
 * @typedef {{label?: string, color: number, isLimit?: boolean, value: (sample: Sample) => number}} Line
 * @typedef {{title: string, note: string, format: import("./format.js").Format, max?: number, isLogarithmic?: boolean, isSum?: boolean, lines: Line[]}} ChartSpec
 * @typedef {{gaps: boolean[], failoversMs: number[]}} Marks `gaps` has an element per row.
 */

const HEIGHT = 170;
const POWERS_OF_TWO = Array.from({ length: 50 }, (_, power) => 2 ** power);
const POWERS_OF_TEN = Array.from({ length: 12 }, (_, power) => 10 ** power);
const DECIMAL_STEPS = POWERS_OF_TEN.flatMap((step) => [step, 2 * step, 5 * step]);

/** A value without neighbours has no line, and is drawn as a dot. @param {import("uplot")} plot @param {number} series */
function isolatedRows(plot, series) {
  const has = [...plot.data[series]].map(Number.isFinite);
  return [...has.keys()].filter((row) => has[row] && !has[row - 1] && !has[row + 1]);
}

/** Shades the gaps, and draws a line at each failover. @param {import("uplot")} plot @param {Marks} marks @param {string} shade @param {string} line */
function drawMarks(plot, { gaps, failoversMs }, shade, line) {
  const {
    ctx,
    bbox,
    data: [times],
  } = plot;
  /** @param {number} time */
  const x = (time) => Math.round(plot.valToPos(time, "x", true));
  ctx.save();
  ctx.fillStyle = shade;
  for (let row = 1; row < gaps.length; row++)
    if (gaps[row]) ctx.fillRect(x(times[row - 1]), bbox.top, x(times[row]) - x(times[row - 1]), bbox.height);
  ctx.fillStyle = line;
  for (const time of failoversMs) ctx.fillRect(x(time), bbox.top, 1.5 * devicePixelRatio, bbox.height);
  ctx.restore();
}

/** @param {ChartSpec} spec @param {AbortSignal} signal */
export function chart({ title, note, format, max, isLogarithmic, lines }, signal) {
  const caption = h("span", {}, note);
  const values = lines.map(() => h("strong", {}, "–"));
  const swatches = lines.map(({ label, color }) => styled(h("span", {}, label), { color: `var(--series-${color})` }));
  const area = h("div", { className: "plot", role: "img", ariaLabel: `${title} over time` });
  const element = card(
    title,
    caption,
    h(
      "div",
      "readout",
      lines.map((_, index) => [values[index], swatches[index]]),
    ),
    area,
  );
  /** A canvas cannot use CSS variables. @param {Element} source */
  const colorOf =
    (source, alpha = 1) =>
    () =>
      getComputedStyle(source).color.replace(")", `, ${alpha})`);
  /** @param {import("uplot")} plot */
  const showValues = ({ cursor, data }) => {
    const row = cursor.idx ?? data[0].length - 1;
    for (const [index, value] of values.entries()) fill(value, format(data[index + 1][row]));
    fill(caption, typeof cursor.idx === "number" ? time(data[0][row]) : note);
  };
  /** @type {Marks} */
  let marks = { gaps: [], failoversMs: [] };
  const axis = {
    stroke: colorOf(caption),
    font: `11px ${getComputedStyle(document.body).fontFamily}`,
    ticks: { show: false },
  };
  /** @type {import("uplot").Options} */
  const options = {
    width: 300,
    height: HEIGHT,
    ms: 1,
    padding: [10, 18, 0, 0],
    legend: { show: false },
    cursor: { y: false, drag: { x: false }, points: { show: false } },
    scales: {
      y: isLogarithmic
        ? { distr: 3, range: (_plot, _low, high) => [1, 10 ** Math.ceil(Math.log10(Math.max(100, high)))] }
        : { range: (_plot, _low, high) => [0, max ?? Math.max(high * 1.15, 4)] },
    },
    axes: [
      {
        ...axis,
        size: 30,
        space: 44,
        incrs: [60e3, 120e3, 300e3, 600e3, 900e3, 1800e3],
        grid: { show: false },
        values: (_, ticks) => ticks.map((tick) => time(tick).slice(-8, -3)),
      },
      {
        ...axis,
        size: 62,
        space: 26,
        incrs: format === size ? POWERS_OF_TWO : DECIMAL_STEPS,
        ...(isLogarithmic && {
          splits: (_plot, _axis, _low, high) => POWERS_OF_TEN.filter((tick) => tick <= high),
          filter: (_, ticks) => ticks,
        }),
        grid: { stroke: colorOf(caption, 0.16), width: 1 },
        values: (_, ticks) => ticks.map(format),
      },
    ],
    series: [
      {},
      ...swatches.map((swatch, index) => ({
        stroke: colorOf(swatch),
        ...(lines[index].isLimit ? { dash: [5, 4] } : { fill: colorOf(swatch, 0.09) }),
        width: 1.5,
        points: { show: true, size: 3, fill: colorOf(swatch), filter: isolatedRows },
      })),
    ],
    hooks: {
      setCursor: [showValues],
      setData: [showValues],
      draw: [(plot) => drawMarks(plot, marks, colorOf(caption, 0.16)(), colorOf(area)())],
    },
  };
  const plot = new window.uPlot(options, [[], ...lines.map(() => [])], area);
  const observer = new ResizeObserver(() => plot.setSize({ width: area.clientWidth, height: HEIGHT }));
  observer.observe(area);
  addEventListener("themechange", () => plot.redraw(), { signal });
  signal.addEventListener("abort", () => {
    observer.disconnect();
    plot.destroy();
  });
  /** @param {number[]} timesMs @param {(Sample | null)[]} samples @param {Marks} newMarks */
  const update = (timesMs, samples, newMarks) => {
    marks = newMarks;
    const columns = lines.map(({ value }) =>
      samples.map((sample) => (sample && Number.isFinite(value(sample)) ? value(sample) : null)),
    );
    plot.setData([timesMs, ...columns]);
  };
  return { element, update };
}
