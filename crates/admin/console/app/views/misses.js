// Which keys miss, why, and what more memory would gain.

import { callAll, nodes, session } from "../api.js";
import { display } from "../bytes.js";
import { findDisplacement, isUncertain, mergeReports } from "../cache-stats.js";
import { h, styled } from "../dom.js";
import { compact, duration, percent, size } from "../format.js";
import { card, code, empty, heading, incomplete, live, notice, parameterMenu, table } from "../widgets.js";
import { sizingCurve } from "./sizing.js";

/**
 * @typedef {import("../cache-stats.js").Figures} Figures
 * @typedef {import("../cache-stats.js").Row} Row
 * @typedef {{label: string, color: string, share: number}} Part The share is in percent.
 */

const REFRESH_MS = 3000;
/** The series of the leading prefixes. Red is reserved for evictions. */
const SERIES = [2, 4, 1, 3, 5];
const gray = (/** @type {number} */ share) => `color-mix(in srgb, var(--text) ${share}%, var(--surface))`;
const CAUSES = [
  { name: "misses_evicted", label: "evicted", color: "var(--critical)" },
  { name: "misses_expired", label: "expired", color: gray(85) },
  { name: "misses_deleted", label: "deleted", color: gray(60) },
  { name: "misses_never_seen", label: "never seen", color: gray(35) },
  { name: "misses_unknown", label: "unknown", color: gray(15) },
];
const MEASURES = {
  inserted_bytes: "New data",
  memory: "Memory",
  evicted_keys: "Evictions",
  hits: "Hits",
  misses_evicted: "Misses by eviction",
};

/** @type {View} */
export function misses(signal, params) {
  if (!session.may("cache.stats"))
    return [heading("Misses"), h("div", "card", empty("Not permitted", "This page needs the CACHE.STATS command."))];
  const scope = parameterMenu(params, "node", [["", "All masters"], ...nodes().map((member) => [member.address])]);
  const load = async () => {
    const members = nodes().filter((member) => (scope.value ? member.address === scope.value : member.owns_keys));
    const { replies, errors } = await callAll(members.length > 0 ? members : nodes(), ["CACHE.STATS"]);
    const { seconds, total, rows, curve } = mergeReports(replies.map(({ reply }) => reply));
    if (rows.length === 0) return [incomplete(errors), empty("No keys and no recent reads")];
    const period = `last ${duration(seconds)}`;
    return [
      incomplete(errors),
      displacement(rows, total),
      h(
        "div",
        "grid halves",
        card("Share by prefix", period, comparison(rows, total)),
        card("Hit ratio by maxmemory", "expected under the running policy", sizingCurve(curve)),
      ),
      total.misses > 0 &&
        card("Causes of misses", "more memory prevents only the misses of evicted keys", causes(total)),
      card(
        "Prefixes",
        `${period}; ~ marks a figure from few samples`,
        prefixTable(rows, total, seconds),
        hint(rows, total),
      ),
    ];
  };
  return [heading("Misses", nodes().length > 1 && scope), live(signal, REFRESH_MS, load, "stack")];
}

/** @param {Row[]} rows @param {Figures} total */
function displacement(rows, total) {
  const found = findDisplacement(rows, total);
  if (!found) return null;
  const { writer, victim } = found;
  const share = (/** @type {string} */ name) => percent((100 * writer.figures[name]) / (total[name] || 1));
  return notice(
    "warning",
    h("strong", {}, "Writes to ", nameOf(writer), " are pushing out ", nameOf(victim)),
    h("br"),
    `They create ${share("inserted_bytes")} of the new data, which gets ${share("hits")} of the hits. `,
    `${percent((100 * victim.figures.misses_evicted) / victim.figures.reads)} of the reads of `,
    nameOf(victim),
    " miss because the key was evicted.",
  );
}

/** @param {Row[]} rows @param {Figures} total */
function comparison(rows, total) {
  const bars = Object.entries(MEASURES).map(([name, title]) => {
    const parts = rows.map((row, index) => ({
      label: display(row.prefix) || "other keys",
      color: colorOf(row, index),
      share: (100 * row.figures[name]) / total[name],
    }));
    return [h("span", "note", title), shares(parts, 12)];
  });
  return h("div", "body comparison", bars);
}

/** @param {Figures} total */
function causes(total) {
  const parts = causeParts(total);
  const legend = parts.map(({ label, color, share }) =>
    h("span", {}, swatch(color), marked(total, "causes", `${percent(share)} ${label}`)),
  );
  return h("div", "body", shares(parts), h("div", "controls legend", legend));
}

/** @param {Row[]} rows @param {Figures} total @param {number} seconds */
function prefixTable(rows, total, seconds) {
  /** @param {Child} name @param {Figures} figures */
  const cells = (name, figures) => {
    const [main] = causeParts(figures).sort((a, b) => b.share - a.share);
    return [
      name,
      marked(figures, "reads", compact(figures.reads / seconds), total),
      marked(figures, "reads", percent((100 * figures.hits) / figures.reads), total),
      figures.misses > 0
        ? [shares(causeParts(figures)), phrase(marked(figures, "causes", `${percent(main.share)} ${main.label}`))]
        : "–",
      marked(figures, "memory", compact(figures.keys), total),
      marked(figures, "memory", size(figures.memory), total),
      size(figures.inserted_bytes / seconds),
      marked(figures, "evictions", compact(figures.evicted_keys / seconds)),
      figures.sampled_evictions > 0 ? marked(figures, "evictions", duration(figures.evicted_idle_ms / 1000)) : "–",
    ];
  };
  return table(
    [
      "Prefix",
      ">Reads/s",
      ">Hit ratio",
      "Causes of misses",
      ">Keys",
      ">Memory",
      ">New data/s",
      ">Evictions/s",
      ">Idle when evicted",
    ],
    [
      cells(h("strong", {}, "All keys"), total),
      ...rows.map((row, index) => cells(phrase(swatch(colorOf(row, index)), nameOf(row)), row.figures)),
    ],
  );
}

/** @param {Row[]} rows @param {Figures} total */
function hint(rows, total) {
  const other = rows.find(({ prefix }) => !prefix)?.figures;
  return (
    other &&
    ["reads", "memory"].some((name) => other[name] > total[name] / 10) &&
    h("footer", "note", "To break the other keys down, name their prefixes in the directive cache-stats-prefixes.")
  );
}

/** A stacked bar. @param {Part[]} parts @param {number} labelledFrom The smallest share that shows its label. */
function shares(parts, labelledFrom = Number.POSITIVE_INFINITY) {
  const segments = parts
    .filter(({ share }) => share > 0)
    .map(({ label, color, share }) => {
      const title = `${Math.round(share)}% ${label}`;
      return styled(h("span", { title }, share >= labelledFrom && title), { width: `${share}%`, background: color });
    });
  return h("div", "shares", segments);
}

/** @param {Figures} figures */
const causeParts = (figures) =>
  CAUSES.map((cause) => ({ ...cause, share: (100 * figures[cause.name]) / figures.misses }));

/** @param {Figures} figures @param {Parameters<typeof isUncertain>[1]} group @param {string} value */
const marked = (figures, group, value, total = figures) =>
  value !== "–" && isUncertain(figures, group, total)
    ? h("span", { className: "note", title: "From few samples" }, `~${value}`)
    : value;

/** @param {Row} row */
const nameOf = ({ prefix }) => (prefix ? code(`${prefix}*`) : "other keys");

/** @param {Row} row @param {number} rank */
const colorOf = ({ prefix }, rank) =>
  prefix && rank < SERIES.length ? `var(--series-${SERIES[rank]})` : "var(--muted)";

/** Keeps its parts side by side. @param {Child[]} parts */
const phrase = (...parts) => h("span", "phrase", parts);

/** @param {string} background */
const swatch = (background) => styled(h("span", "swatch"), { background });
