import { callAll, fields, infoRows, nodes, server } from "../api.js";
import { chart } from "../chart.js";
import { h } from "../dom.js";
import { clip, compact, duration, integer, micros, percent, size, time } from "../format.js";
import { combine, extend, findGaps, promotions } from "../history.js";
import { empty, facts, heading, incomplete, live, notice, parameterMenu } from "../widgets.js";

/** Zero means that no command ran. The server measures whole microseconds. @param {number} ns */
const toMicros = (ns) => (ns > 0 ? Math.max(1, Math.round(ns / 1000)) : NaN);

/** @type {import("../chart.js").ChartSpec[]} */
const CHARTS = [
  {
    title: "Requests",
    note: "per second",
    format: compact,
    lines: [{ color: 0, value: (s) => s.requests }],
  },
  {
    title: "Hit ratio",
    note: "of key lookups",
    format: percent,
    max: 100,
    lines: [{ color: 1, value: (s) => (100 * s.hits) / (s.hits + s.misses) }],
  },
  {
    title: "Latency",
    note: "execution, slowest node",
    format: micros,
    isLogarithmic: true,
    lines: [
      { label: "p99", color: 3, value: (s) => toMicros(s.p99_ns) },
      { label: "p50", color: 2, value: (s) => toMicros(s.p50_ns) },
    ],
  },
  {
    title: "Memory",
    note: "data and maxmemory",
    format: size,
    lines: [
      { label: "data", color: 2, value: (s) => s.data_memory },
      { label: "limit", color: 4, isLimit: true, value: (s) => s.maxmemory },
    ],
  },
  {
    title: "Evictions",
    note: "keys per second",
    format: compact,
    lines: [
      { label: "evicted", color: 5, value: (s) => s.evicted },
      { label: "expired", color: 4, value: (s) => s.expired },
    ],
  },
  {
    title: "Clients",
    note: "connections",
    format: compact,
    lines: [{ color: 1, value: (s) => s.clients }],
  },
  {
    title: "Errors",
    note: "per second, with redirects",
    format: compact,
    lines: [{ color: 5, value: (s) => s.errors }],
  },
  {
    title: "Queueing delay",
    note: "slowest node",
    format: micros,
    lines: [{ color: 3, value: (s) => s.queue_delay_usec }],
  },
  {
    title: "Commands",
    note: "per second, by kind",
    format: compact,
    lines: [
      { label: "reads", color: 1, value: (s) => s.reads },
      { label: "writes", color: 2, value: (s) => s.writes },
      { label: "scripts", color: 3, value: (s) => s.scripts },
    ],
  },
  {
    title: "Network",
    note: "per second",
    format: size,
    lines: [
      { label: "in", color: 2, value: (s) => s.input_bytes },
      { label: "out", color: 4, value: (s) => s.output_bytes },
    ],
  },
  {
    title: "CPU",
    note: "of one core, busiest node",
    format: percent,
    lines: [{ color: 0, value: (s) => s.cpu_percent }],
  },
];

/** @type {View} */
export function overview(signal, params) {
  if (!server.may_run_info)
    return [heading("Overview"), h("div", "card", empty("Not permitted", "This page needs the INFO command."))];
  const range = parameterMenu(params, "range", Object.entries({ "5m": "Last 5 minutes", "1h": "Last hour" }));
  const scope = parameterMenu(params, "node", [["", "All masters"], ...nodes().map((member) => [member.address])]);
  const [stepMs, steps] = range.value === "1h" ? [10_000, 359] : [1000, 298];
  const charts = CHARTS.map((spec) => chart(spec, signal));
  /** A node that goes down keeps its past samples. @type {Map<string, import("../history.js").Sample[]>} */
  const histories = new Map();

  const load = async () => {
    const members = nodes().filter((member) => (scope.value ? member.address === scope.value : member.is_linked));
    const isSingle = scope.value !== "" || nodes().length === 1;
    const now = Date.now();
    const { replies, errors } = await callAll(members, [
      "INFO",
      "server",
      "stats",
      "replication",
      "keyspace",
      `history_${range.value}`,
    ]);
    const infos = replies.map(({ node, reply }) => ({
      node,
      info: fields(reply),
      databases: infoRows(reply, /^db\d/),
    }));
    for (const { node, info } of infos) histories.set(node, extend(histories.get(node) ?? [], info, now));
    // The axis ends where every node has a complete sample.
    const end = Math.floor((now - stepMs - 1200) / stepMs) * stepMs;
    const times = Array.from({ length: steps }, (_, index) => end - (steps - 1 - index) * stepMs);
    const { members: all } = server;
    const shards = all.filter((member) => member.owns_keys).length;
    // Replicas repeat their master's writes and memory. A new node is a master until it joins.
    const counted = [...histories.values()].map((history) =>
      history.filter((sample) => isSingle || (sample.is_master && sample.shards !== 0)),
    );
    const { samples, gaps, isLateStart } = findGaps(combine(counted, times), isSingle);
    const marks = {
      gaps,
      failoversMs: [...histories.values()]
        .flatMap(promotions)
        .filter((at) => at > times[0] && at <= end)
        .sort((a, b) => a - b),
    };
    if (!signal.aborted) for (const { update } of charts) update(times, samples, marks);

    const databases = infos.filter(({ info }) => isSingle || info.role === "master").flatMap((node) => node.databases);
    const [keys, expiring] = ["keys", "expires"].map((name) =>
      databases.reduce((sum, db) => sum + Number(db.values[name]), 0),
    );
    const withoutHistory = infos.filter(({ info }) => info.history_unix_ms === undefined).map(({ node }) => node);
    const overloaded = infos.filter(({ info }) => info.overloaded === "1").map(({ node }) => node);
    return [
      facts([
        ["Keys", integer(keys)],
        ["With a TTL", percent((100 * expiring) / keys)],
        isSingle ? ["Role", infos[0]?.info.role.replace("slave", "replica")] : ["Shards", shards],
        isSingle
          ? ["Replicas", infos[0]?.info.connected_slaves]
          : ["Nodes up", `${all.filter((member) => member.is_linked).length} of ${all.length}`],
        [
          isSingle ? "Uptime" : "Shortest uptime",
          duration(Math.min(...infos.map(({ info }) => Number(info.uptime_in_seconds)))),
        ],
      ]),
      legend(
        marks,
        isLateStart && errors.length === 0 && withoutHistory.length === 0 && all.every((member) => member.is_linked),
      ),
      overloaded.length > 0 && notice("warning", `Overloaded: ${overloaded.join(", ")}.`),
      incomplete(errors),
      withoutHistory.length > 0 &&
        notice("neutral", `The charts omit nodes that keep no history: ${withoutHistory.join(", ")}.`),
    ];
  };
  return [
    heading("Overview", nodes().length > 1 && scope, range),
    live(signal, 2000, load, "card summary"),
    h(
      "div",
      "grid",
      charts.map(({ element }) => element),
    ),
  ];
}

/** @param {import("../chart.js").Marks} marks @param {boolean} isLateStart All nodes are up, and the gaps are at the start. */
function legend({ gaps, failoversMs }, isLateStart) {
  const cause =
    isLateStart && failoversMs.length === 0
      ? "Some nodes began recording later."
      : "Partial: a node's history is missing.";
  const entries = [
    gaps.some(Boolean) && h("span", {}, h("i", "swatch gap"), `${cause} Any dotted lines cover only the other shards.`),
    failoversMs.length > 0 &&
      h("span", {}, h("i", "swatch failover"), `Failover at ${clip(failoversMs.map(time).join(", "), 80)}`),
  ];
  return entries.some(Boolean) && h("footer", "note", entries);
}
