import { call, list, nodes, text } from "./api.js";

/** Small enough that neither SCAN nor a pipeline over its keys stalls a node. */
const COUNT = 200;

/** Scans the masters in turn. A node that fails is recorded and skipped. */
export class Scan {
  /** @type {unknown[]} */
  errors = [];

  /** @param {number} db @param {Command[]} filters Each master is scanned once with each of these MATCH and TYPE options. */
  constructor(db, filters) {
    this.db = db;
    const masters = nodes().filter((member) => member.owns_keys);
    this.pending = masters.flatMap(({ address }) =>
      filters.map((options) => ({ node: address, options, cursor: "0", count: COUNT })),
    );
  }

  get isDone() {
    return this.pending.length === 0;
  }

  /** Fetches one page, and passes its keys on in batches. @param {(node: string, keys: Bytes[]) => Promise<void>} visit */
  async step(visit) {
    const next = this.pending.shift();
    if (!next) return;
    try {
      const [cursor, page] = list(
        await call(next.node, ["SCAN", next.cursor, "COUNT", next.count, ...next.options], this.db),
      );
      const keys = list(page).map(text);
      for (let start = 0; start < keys.length; start += COUNT) await visit(next.node, keys.slice(start, start + COUNT));
      // Keys that do not match are cheap, so a selective search takes larger steps.
      if (cursor !== "0")
        this.pending.push({ ...next, cursor: text(cursor), count: keys.length < 20 ? 10 * COUNT : COUNT });
    } catch (error) {
      this.errors.push(error);
    }
  }
}
