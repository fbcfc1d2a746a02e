// Reads replies of CACHE.STATS, and combines those of several shards as the proxy port does.

import { list, text } from "./api.js";

/**
 * @typedef {Record<string, number>} Figures
 * @typedef {{prefix: Bytes, figures: Figures}} Row The empty prefix stands for all other keys.
 * @typedef {{maxmemory: number, ratios: number[], isReliable: boolean}} Curve
 */

export const FACTORS = [0.5, 1, 2, 4];
const SAMPLES_MIN = 30;
/** Further prefixes count as other keys. */
const ROWS_MAX = 96;
/** The number of samples, and what they are drawn from. */
const GROUPS = {
  reads: ["sampled_reads", "reads"],
  causes: ["sampled_misses", "misses"],
  memory: ["sampled_keys", "keys"],
  evictions: ["sampled_evictions", "evicted_keys"],
};

/** The most important prefixes come first, and the other keys last. @param {Reply[]} replies */
export function mergeReports(replies) {
  const reports = replies.map(record);
  const total = mergeFigures(reports.map((report) => record(report.total)));
  /** @type {Map<Bytes, Record<string, Reply>[]>} */
  const parts = new Map();
  for (const row of reports.flatMap((report) => list(report.prefixes).map(record)))
    parts.set(text(row.prefix), [...(parts.get(text(row.prefix)) ?? []), row]);
  const importance = (/** @type {Row} */ { prefix, figures }) =>
    prefix ? sum(["hits", "misses", "inserted_bytes", "memory"], (name) => figures[name] / (total[name] || 1)) : -1;
  const ranking = () =>
    [...parts]
      .map(([prefix, own]) => ({ prefix, figures: mergeFigures(own) }))
      .sort((a, b) => importance(b) - importance(a));
  for (const { prefix } of ranking().slice(ROWS_MAX)) {
    const own = parts.get(prefix) ?? [];
    parts.delete(prefix);
    parts.set("", [...(parts.get("") ?? []), ...own]);
  }
  return {
    seconds: Math.max(...reports.map((report) => number(report.seconds))),
    total,
    rows: ranking(),
    curve: mergeCurves(reports),
  };
}

/** If the total is sampled, even a zero is uncertain. @param {Figures} figures @param {keyof typeof GROUPS} group */
export function isUncertain(figures, group, total = figures) {
  const [samples, population] = GROUPS[group];
  const isSampled = group === "memory" ? total[samples] !== total[population] : total[samples] < total[population];
  return isSampled && figures[samples] < SAMPLES_MIN;
}

/** A prefix that creates most new data but gets few hits, and the one that misses most because of evictions. @param {Row[]} rows @param {Figures} total */
export function findDisplacement(rows, total) {
  const top = (/** @type {string} */ name) => [...rows].sort((a, b) => b.figures[name] - a.figures[name])[0];
  const [writer, victim] = [top("inserted_bytes"), top("misses_evicted")];
  const isEvident =
    writer !== victim &&
    writer.figures.inserted_bytes > total.inserted_bytes / 2 &&
    writer.figures.hits <= total.hits / 10 &&
    victim.figures.misses_evicted > victim.figures.reads / 20 &&
    !isUncertain(victim.figures, "causes");
  return isEvident ? { writer, victim } : null;
}

/** @param {Record<string, Reply>[]} parts @returns {Figures} */
function mergeFigures(parts) {
  const names = Object.keys(parts[0]).filter((name) => name !== "prefix" && name !== "uncertain");
  const sums = Object.fromEntries(names.map((name) => [name, sum(parts, (part) => number(part[name]))]));
  const timed = parts.filter((part) => number(part.sampled_evictions) > 0);
  const weight = (/** @type {Record<string, Reply>} */ part) => number(part.evicted_keys) || 1;
  const idleMs = sum(timed, (part) => number(part.evicted_idle_ms) * weight(part));
  return { ...sums, evicted_idle_ms: idleMs / sum(timed, weight) };
}

/** @param {Record<string, Reply>[]} reports @returns {Curve | null} */
function mergeCurves(reports) {
  if (reports.some((report) => !report.sizing)) return null;
  const shards = reports.map((report) => ({
    sizing: record(report.sizing),
    isUnread: number(record(report.total).reads) + number(record(report.sizing).reads) === 0,
    rate: (number(record(report.total).reads) + 1) / number(report.seconds),
  }));
  const totalRate = sum(shards, ({ rate }) => rate);
  return {
    maxmemory: sum(shards, ({ sizing }) => number(sizing.maxmemory)),
    ratios: FACTORS.map(
      (_, index) => sum(shards, ({ sizing, rate }) => rate * number(list(sizing.hit_ratios)[index])) / totalRate,
    ),
    isReliable:
      shards.some(({ isUnread }) => !isUnread) &&
      shards.every(({ sizing, isUnread }) => sizing.reliable === 1 || isUnread),
  };
}

/** @param {Reply} reply @returns {Record<string, Reply>} */
const record = (reply) =>
  Object.fromEntries(list(reply).flatMap((item, index, items) => (index % 2 ? [] : [[text(item), items[index + 1]]])));

/** @param {Reply} reply */
const number = (reply) => Number(text(reply));

/** @template T @param {T[]} items @param {(item: T) => number} value */
const sum = (items, value) => items.reduce((total, item) => total + value(item), 0);
