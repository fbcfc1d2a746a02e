// Combines the samples of INFO history_5m or history_1h from several nodes on one time axis.

/** @typedef {Record<string, number>} Sample */

const COUNTERS = [
  "requests",
  "hits",
  "misses",
  "evicted",
  "expired",
  "errors",
  "reads",
  "writes",
  "scripts",
  "input_bytes",
  "output_bytes",
];
const SAMPLES_MAX = 360;
/** The first samples of nodes that start together may be this many rows apart. */
const START_SKEW_ROWS = 3;

/** Shifts the samples to the browser's clock, because the nodes' clocks may differ. @param {Record<string, string>} info @param {number} nowMs @returns {Sample[]} */
export function parseSamples(info, nowMs) {
  if (!info.history_unix_ms) return [];
  const skew = nowMs - Number(info.server_time_usec) / 1000;
  // A small difference is mostly the request's latency, and correcting it would make the charts jitter.
  const shift = Math.abs(skew) < 1000 ? 0 : skew;
  const names = Object.keys(info).filter((name) => name.startsWith("history_"));
  const columns = names.map((name) => info[name].split(" ").map(Number));
  return columns[0].map((_, row) => {
    const sample = Object.fromEntries(
      names.map((name, column) => [name.slice("history_".length), columns[column][row]]),
    );
    return { ...sample, node_ms: sample.unix_ms, unix_ms: sample.unix_ms + shift };
  });
}

/**
 * Updates a node's samples, and keeps those from before its restart.
 * @param {Sample[]} known
 * @param {Record<string, string>} info
 * @param {number} nowMs
 * @returns {Sample[]}
 */
export function extend(known, info, nowMs) {
  const samples = parseSamples(info, nowMs);
  const start = samples[0]?.node_ms ?? Infinity;
  return [...known.filter((sample) => sample.node_ms < start), ...samples].slice(-SAMPLES_MAX);
}

/** When the node became a master. @param {Sample[]} history */
export const promotions = (history) =>
  history
    .filter((sample, row) => sample.is_master && history[row - 1]?.is_master === 0)
    .map((sample) => sample.unix_ms - sample.elapsed_ms / 2);

/**
 * For each time, sums the nodes' rates per second, memory and clients. Percentiles cannot be summed: the highest is used.
 * @param {Sample[][]} histories
 * @param {number[]} timesMs
 * @returns {(Sample | null)[]}
 */
export function combine(histories, timesMs) {
  return timesMs.map((time) => {
    const samples = histories.flatMap((history) => {
      const sample = history.find((sample) => sample.unix_ms >= time);
      // Both fields are rounded to milliseconds.
      return sample && sample.unix_ms - sample.elapsed_ms <= time + 2 ? [sample] : [];
    });
    if (samples.length === 0) return null;
    /** @param {(sample: Sample) => number} value */
    const sum = (value) => samples.reduce((total, sample) => total + value(sample), 0);
    return Object.fromEntries([
      ...COUNTERS.map((name) => [name, sum((sample) => (sample[name] * 1000) / sample.elapsed_ms)]),
      ["cpu_percent", Math.max(...samples.map((sample) => sample.cpu_usec / sample.elapsed_ms / 10))],
      ["clients", sum((sample) => sample.clients)],
      ["data_memory", sum((sample) => sample.data_memory)],
      ["maxmemory", sum((sample) => sample.maxmemory || NaN)],
      ["shards", Math.min(...samples.map((sample) => sample.shards))],
      ["known_shards", samples.length],
      ...["p50_ns", "p99_ns", "queue_delay_usec"].map((name) => [
        name,
        Math.max(...samples.map((sample) => sample[name])),
      ]),
    ]);
  });
}

/**
 * Labels the rows that lack a node's history. A start that is only slightly staggered is omitted instead.
 * @param {(Sample | null)[]} combined
 * @param {boolean} isSingle Whether the samples are meant to cover only one node.
 */
export function findGaps(combined, isSingle) {
  const isComplete = combined.map((sample) => sample !== null && (isSingle || sample.known_shards >= sample.shards));
  const firstComplete = isComplete.includes(true) ? isComplete.indexOf(true) : combined.length;
  const firstSample = combined.findIndex(Boolean);
  const start = firstSample >= 0 && firstComplete - firstSample > START_SKEW_ROWS ? firstSample : firstComplete;
  const samples = combined.map((sample, row) => (row < start ? null : sample));
  const gaps = samples.map((sample, row) => {
    if (row < start || isComplete[row]) return null;
    return sample ? `${sample.known_shards} of ${sample.shards} shards` : "no history";
  });
  return { samples, gaps, isLateStart: !gaps.slice(firstComplete).some(Boolean) };
}
