// The expected hit ratio at other values of maxmemory.

import { FACTORS } from "../cache-stats.js";
import { percent, size } from "../format.js";
import { empty } from "../widgets.js";

const LABELS = ["half", "now", "twice", "four times"];

/** @param {import("../cache-stats.js").Curve | null} curve */
export function sizingCurve(curve) {
  if (!curve) return empty("No sizing advice", "It requires maxmemory and an eviction policy on every master.");
  if (!curve.isReliable)
    return empty("Too little evidence yet", "The curve appears after more reads have been sampled.");
  // The axis begins at a multiple of 20 %, so that the differences between high ratios are visible.
  const low = Math.min(0.8, Math.floor(Math.min(...curve.ratios) * 5) / 5);
  const y = (/** @type {number} */ ratio) => 160 - (135 * (ratio - low)) / (1 - low);
  const x = (/** @type {number} */ index) => `${22 + 22 * index}%`;
  const grid = [low, (low + 1) / 2, 1].flatMap((ratio) => [
    svg("line", { x1: 52, x2: "97%", y1: y(ratio), y2: y(ratio) }),
    svg("text", { class: "note", x: 30, y: y(ratio) + 4 }, percent(100 * ratio)),
  ]);
  const trend = curve.ratios
    .slice(1)
    .map((ratio, index) =>
      svg("line", { class: "trend", x1: x(index), y1: y(curve.ratios[index]), x2: x(index + 1), y2: y(ratio) }),
    );
  const points = curve.ratios.flatMap((ratio, index) => [
    svg("circle", { class: FACTORS[index] === 1 ? "trend current" : "trend", cx: x(index), cy: y(ratio), r: 5 }),
    svg("text", { x: x(index), y: 182 }, size(FACTORS[index] * curve.maxmemory)),
    svg("text", { class: "note", x: x(index), y: 199 }, LABELS[index]),
    svg("text", { x: x(index), y: y(ratio) - 12, "font-weight": 600 }, percent(100 * ratio)),
  ]);
  return svg("svg", { class: "curve" }, ...grid, ...trend, ...points);
}

/** @param {string} tag @param {Record<string, string | number>} attributes @param {(Node | string)[]} children */
function svg(tag, attributes, ...children) {
  const element = document.createElementNS("http://www.w3.org/2000/svg", tag);
  for (const [name, value] of Object.entries(attributes)) element.setAttribute(name, `${value}`);
  element.append(...children);
  return element;
}
