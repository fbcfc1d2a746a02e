// Combines the samples of INFO history_5m or history_1h from several nodes on one time axis.

/** @typedef {Record<string, number>} Sample */

const COUNTERS = ["requests", "hits", "misses", "evicted", "expired"];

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
    return { ...sample, unix_ms: sample.unix_ms + shift };
  });
}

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
      ...["used_memory", "clients"].map((name) => [name, sum((sample) => sample[name])]),
      ...["p50_ns", "p99_ns"].map((name) => [name, Math.max(...samples.map((sample) => sample[name]))]),
    ]);
  });
}
