// A time series in a card. The readout shows the newest values, or those under the pointer.
// Values that cover only some shards form a separate, dotted series, so that a lost history does not look like growth.

import { fill, h, styled } from "./dom.js";
import { size, time } from "./format.js";
import { card } from "./widgets.js";

/**
 * @typedef {import("./history.js").Sample} Sample
 * @typedef {{label?: string, color: number, isLimit?: boolean, value: (sample: Sample) => number}} Line
 * @typedef {{title: string, note: string, format: import("./format.js").Format, max?: number, isLogarithmic?: boolean, lines: Line[]}} ChartSpec
 * @typedef {{gaps: (string | null)[], failoversMs: number[]}} Marks For each incomplete row, `gaps` has a label such as "2 of 3 shards".
 */

const HEIGHT = 170;
const FONT_PX = 11;
const POWERS_OF_TWO = Array.from({ length: 50 }, (_, power) => 2 ** power);
const POWERS_OF_TEN = Array.from({ length: 12 }, (_, power) => 10 ** power);
const DECIMAL_STEPS = POWERS_OF_TEN.flatMap((step) => [step, 2 * step, 5 * step]);

/** A value without neighbours has no line, and is drawn as a dot. @param {import("uplot")} plot @param {number} series */
function isolatedRows(plot, series) {
  const has = [...plot.data[series]].map(Number.isFinite);
  return [...has.keys()].filter((row) => has[row] && !has[row - 1] && !has[row + 1]);
}

/** The canvas position of a time. @param {import("uplot")} plot @param {number} timeMs */
const xOf = (plot, timeMs) => Math.round(plot.valToPos(timeMs, "x", true));

/** The runs of rows with the same label. @param {Marks["gaps"]} gaps */
function periods(gaps) {
  /** @type {{label: string, first: number, last: number}[]} */
  const found = [];
  for (const [row, label] of gaps.entries()) {
    if (!label) continue;
    if (label === gaps[row - 1]) found[found.length - 1].last = row;
    else found.push({ label, first: row, last: row });
  }
  return found;
}

/** Shades and labels the gaps, and draws a line at each failover. @param {import("uplot")} plot @param {Marks} marks @param {{shade: string, label: string, failover: string}} colors */
function drawMarks(plot, { gaps, failoversMs }, colors) {
  const { ctx, bbox } = plot;
  const [times] = plot.data;
  ctx.save();
  ctx.font = `${FONT_PX * devicePixelRatio}px ${getComputedStyle(document.body).fontFamily}`;
  ctx.textAlign = "center";
  ctx.textBaseline = "bottom";
  for (const { label, first, last } of periods(gaps)) {
    const left = xOf(plot, times[Math.max(0, first - 1)]);
    const width = xOf(plot, times[last]) - left;
    ctx.fillStyle = colors.shade;
    ctx.fillRect(left, bbox.top, width, bbox.height);
    ctx.fillStyle = colors.label;
    if (ctx.measureText(label).width < width) ctx.fillText(label, left + width / 2, bbox.top);
  }
  ctx.fillStyle = colors.failover;
  for (const time of failoversMs) ctx.fillRect(xOf(plot, time), bbox.top, 1.5 * devicePixelRatio, bbox.height);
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
    for (const [index, value] of values.entries())
      fill(value, format(data[1 + index][row] ?? data[1 + lines.length + index][row]));
    const gap = marks.gaps[row];
    fill(caption, typeof cursor.idx === "number" ? time(data[0][row]) : note, gap && ` · ${gap}`);
  };
  /** @type {Marks} */
  let marks = { gaps: [], failoversMs: [] };
  const axis = {
    stroke: colorOf(caption),
    font: `${FONT_PX}px ${getComputedStyle(document.body).fontFamily}`,
    ticks: { show: false },
  };
  /** @type {import("uplot").Series[]} */
  const completeSeries = swatches.map((swatch, index) => ({
    stroke: colorOf(swatch),
    ...(lines[index].isLimit ? { dash: [5, 4] } : { fill: colorOf(swatch, 0.09) }),
    width: 1.5,
    points: { show: true, size: 3, fill: colorOf(swatch), filter: isolatedRows },
  }));
  /** @type {import("uplot").Series[]} */
  const partialSeries = completeSeries.map(({ stroke, width, points }) => ({
    stroke,
    width,
    points,
    dash: [2 * devicePixelRatio, 2 * devicePixelRatio],
  }));
  const series = [{}, ...completeSeries, ...partialSeries];
  const markColors = () => ({ shade: colorOf(caption, 0.16)(), label: colorOf(caption)(), failover: colorOf(area)() });
  /** @type {import("uplot").Options} */
  const options = {
    width: 300,
    height: HEIGHT,
    ms: 1,
    padding: [FONT_PX + 2, 18, 0, 0],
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
    series,
    hooks: {
      setCursor: [showValues],
      setData: [showValues],
      draw: [(plot) => drawMarks(plot, marks, markColors())],
    },
  };
  const plot = new window.uPlot(options, [[], ...series.slice(1).map(() => [])], area);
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
    const complete = columns.map((column) => column.map((value, row) => (marks.gaps[row] ? null : value)));
    const partial = columns.map((column) => column.map((value, row) => (marks.gaps[row] ? value : null)));
    plot.setData([timesMs, ...complete, ...partial]);
  };
  return { element, update };
}
