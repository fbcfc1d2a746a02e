// The effect of value compression, and the biggest keys and memory by prefix from a scan that the user starts.

import { batch, callAll, errorOf, fields, nodes, session, text } from "../api.js";
import { display } from "../bytes.js";
import { fill, h, refresh } from "../dom.js";
import { counted, integer, micros, size } from "../format.js";
import { typeName } from "../key-types.js";
import { Scan } from "../scan.js";
import {
  card,
  code,
  databaseMenu,
  empty,
  failure,
  form,
  incomplete,
  keyLink,
  live,
  meter,
  select,
  table,
} from "../widgets.js";

const ROWS_MAX = 25;
const REFRESH_MS = 3000;
const RENDER_INTERVAL_MS = 500;
/** Further prefixes are counted together with the keys that have none. */
const PREFIXES_MAX = 10_000;

/** @param {AbortSignal} signal */
export function memory(signal) {
  const limit = select("Sample size", [
    ["10000", "10,000 keys"],
    ["100000", "100,000 keys"],
    ["Infinity", "All keys"],
  ]);
  const depth = select("Prefix depth", [
    ["1", "Prefix a:"],
    ["2", "Prefix a:b:"],
    ["3", "Prefix a:b:c:"],
  ]);
  const [database, toggle, progress] = [databaseMenu(), h("button", "primary", "Analyze"), h("span", "note")];
  const results = h(
    "div",
    "stack",
    empty(
      "Find the biggest keys and prefixes",
      "The analysis scans every master in small steps. It adds load while it runs.",
    ),
  );
  /** @type {Usage | null} */
  let running = null;

  const run = async () => {
    const usage = new Usage(Number(database.value), Number(depth.value));
    const scan = new Scan(usage.db, [[]]);
    running = running ? null : usage;
    fill(toggle, running ? "Stop" : "Analyze");
    let renderedAt = 0;
    while (running === usage && !signal.aborted) {
      await scan.step((node, keys) => usage.measure(node, keys));
      if (running !== usage) return;
      const isFinished = scan.isDone || usage.count >= Number(limit.value);
      if (!isFinished && Date.now() - renderedAt < RENDER_INTERVAL_MS) continue;
      renderedAt = Date.now();
      const keys = counted(usage.count, "key");
      const scope = scan.isDone && scan.errors.length === 0 ? `All ${keys} that you may read` : `A sample of ${keys}`;
      fill(progress, `${scope} in database ${usage.db}, ${size(usage.bytes)}`);
      if (usage.count > 0) refresh(results, incomplete(scan.errors), usage.render());
      else fill(results, scan.errors.length > 0 ? failure(scan.errors[0]) : empty("No keys found"));
      if (isFinished) {
        running = null;
        fill(toggle, "Analyze");
      }
    }
  };
  return [
    form("controls", run, database, limit, depth, toggle, progress),
    results,
    session.may("info") && live(signal, REFRESH_MS, compression, "stack"),
  ];
}

async function compression() {
  const linked = nodes().filter((member) => member.is_linked);
  const { replies, errors } = await callAll(linked, ["INFO", "memory"]);
  const rows = replies
    .map(({ node, reply }) => ({ node, info: fields(reply) }))
    .filter(({ info }) => info.value_compression === "yes" || Number(info.compressed_values) > 0)
    .map(({ node, info }) => [
      node,
      integer(Number(info.compressed_values)),
      size(Number(info.used_memory)),
      size(Number(info.compression_saved_bytes)),
      micros(Number(info.compression_main_thread_usec)),
      micros(Number(info.compression_background_usec)),
    ]);
  const columns = ["Node", ">Compressed values", ">Used memory", ">Saved", ">Main thread CPU", ">Background CPU"];
  const content =
    rows.length > 0
      ? table(columns, rows)
      : empty("Compression is off", "Run russet estimate to see what value-compression would save.");
  return card("Value compression", "CPU times are cumulative", incomplete(errors), content);
}

class Usage {
  count = 0;
  bytes = 0;
  /** @type {{key: Bytes, type: string, bytes: number, node: string}[]} */
  biggest = [];
  /** @type {Map<Bytes, {count: number, bytes: number}>} */
  prefixes = new Map();

  /** @param {number} db @param {number} depth */
  constructor(db, depth) {
    this.db = db;
    this.prefixPattern = new RegExp(`^(?:[^:]*:){1,${depth}}`);
  }

  /** @param {string} node @param {Bytes[]} keys */
  async measure(node, keys) {
    const replies = await batch(
      node,
      keys.flatMap((key) => [
        ["MEMORY", "USAGE", key],
        ["TYPE", key],
      ]),
      this.db,
    );
    const error = errorOf(replies[0]);
    if (error && !/^(MOVED|ASK) |access a key/.test(error)) throw new Error(error);
    for (const [index, key] of keys.entries()) {
      const bytes = replies[2 * index];
      if (typeof bytes !== "number") continue;
      const own = this.prefixPattern.exec(key)?.[0] ?? "";
      const prefix = this.prefixes.has(own) || this.prefixes.size < PREFIXES_MAX ? own : "";
      const group = this.prefixes.get(prefix) ?? { count: 0, bytes: 0 };
      this.prefixes.set(prefix, { count: group.count + 1, bytes: group.bytes + bytes });
      this.count += 1;
      this.bytes += bytes;
      this.biggest.push({ key, bytes, node, type: text(replies[2 * index + 1]) });
    }
    this.biggest = this.biggest.sort((a, b) => b.bytes - a.bytes).slice(0, ROWS_MAX);
  }

  render() {
    const top = [...this.prefixes].sort(([, a], [, b]) => b.bytes - a.bytes).slice(0, ROWS_MAX);
    const prefixes = top.map(([prefix, { count, bytes }]) => {
      const query = new URLSearchParams({ q: `${display(prefix).replace(/[*?[]/g, "\\$&")}*`, db: `${this.db}` });
      return [
        prefix ? h("a", { href: `#/keys?${query}` }, code(`${prefix}*`)) : "Other keys",
        integer(count),
        size(bytes),
        meter((100 * bytes) / this.bytes),
      ];
    });
    const keys = this.biggest.map(({ key, type, bytes, node }) => [
      keyLink(key, this.db),
      typeName(type),
      size(bytes),
      node,
    ]);
    return h(
      "div",
      "grid halves",
      card("Memory by prefix", "", table(["Prefix", ">Keys", ">Memory", "Share"], prefixes)),
      card("Biggest keys", "", table(["Key", "Type", ">Memory", "Node"], keys)),
    );
  }
}
