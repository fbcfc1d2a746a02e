// Adding, editing and removing the elements of a collection.

import { text } from "../api.js";
import { h } from "../dom.js";
import { editDialog, labelledInputs } from "../editor.js";
import { button, code } from "../widgets.js";

/**
 * @typedef {[string, ...Command]} Write A command without its key.
 * @typedef {{fields: string[], add: (values: Bytes[]) => Write}} Adder The command replies 0 or null for a duplicate.
 * @typedef {{label: string, column: number, read: string, write: (row: Bytes[], value: Bytes) => Write}} Edit The cell before `column` names the element.
 * @typedef {Adder & {noun: string, edit?: Edit, remove: (row: Bytes[]) => Write}} Writer Rows are those of value.js.
 */

export const CHANGED = "Not saved: the key has changed since it was loaded.";
const GONE = "Not saved: the key has expired or was deleted.";

/** @type {Record<string, Writer>} */
export const WRITERS = {
  hash: {
    noun: "field",
    fields: ["Field", "Value"],
    add: (values) => ["HSETNX", ...values],
    edit: {
      label: "Value",
      column: 1,
      read: "HGET",
      write: ([field, , ttl], value) =>
        ttl === "-" ? ["HSET", field, value] : ["HSETEX", "KEEPTTL", "FIELDS", 1, field, value],
    },
    remove: ([field]) => ["HDEL", field],
  },
  list: {
    noun: "element",
    fields: ["Value"],
    add: (values) => ["RPUSH", ...values],
    edit: { label: "Value", column: 1, read: "LINDEX", write: ([index], value) => ["LSET", index, value] },
    remove: ([, element]) => ["LREM", 1, element],
  },
  set: {
    noun: "member",
    fields: ["Member"],
    add: (values) => ["SADD", ...values],
    remove: ([member]) => ["SREM", member],
  },
  zset: {
    noun: "member",
    fields: ["Member", "Score"],
    add: ([member, score]) => ["ZADD", "NX", score, member],
    edit: { label: "Score", column: 2, read: "ZSCORE", write: ([, member], score) => ["ZADD", "XX", score, member] },
    remove: ([, member]) => ["ZREM", member],
  },
  stream: {
    noun: "entry",
    fields: ["Field", "Value"],
    add: (values) => ["XADD", "*", ...values],
    remove: ([id]) => ["XDEL", id],
  },
};

/** @param {Writer} writer @param {import("./value.js").KeyActions} actions */
export function addButton({ noun, fields, add, remove }, { run, may, saved }) {
  const open = () => {
    const inputs = labelledInputs(fields);
    editDialog(`Add ${noun}`, inputs.elements, async () => {
      const values = inputs.read();
      // XADD replies with the ID of its entry. Every other element is named by its first value.
      const undo = (/** @type {Reply} */ reply) => remove([typeof reply === "string" ? reply : values[0], values[0]]);
      if (!(await writeExisting(run, add(values), undo))) throw new Error(`This ${noun} already exists.`);
      await saved();
    });
  };
  return may(add([])[0]) && button(`Add ${noun}`, open);
}

/** @param {Writer} writer @param {import("./value.js").KeyActions} actions @param {Bytes[]} row */
export function rowButtons({ noun, edit, remove }, { run, may, change, saved }, row) {
  /** @param {Edit} edit */
  const open = ({ label, column, read, write }) => {
    const [name, original] = row.slice(column - 1);
    const inputs = labelledInputs([label], [original]);
    editDialog(`Edit ${noun}`, [code(name), inputs.elements], async () => {
      const current = await run(read, name);
      if (current === null || text(current) !== original) throw new Error(CHANGED);
      await writeExisting(run, write(row, inputs.read()[0]), () => remove(row));
      await saved();
    });
  };
  const removal = remove(row);
  const question = removal[0] === "LREM" ? "Remove the first element with this value?" : `Remove this ${noun}?`;
  return h(
    "span",
    "row-actions",
    edit && may(edit.write(row, "")[0]) && button("Edit", () => open(edit)),
    may(removal[0]) &&
      button("Remove", () => change(question, "Remove", () => run(...removal), `${removal.at(-1)}`), "caution"),
  );
}

/**
 * Runs a write that would create a missing key, without its TTL. The console has no transactions, so the write is
 * undone if the key expires between the check and the write.
 * @param {import("./value.js").Run} run
 * @param {Write} write
 * @param {(reply: Reply) => Write} undo
 */
async function writeExisting(run, write, undo) {
  const startMs = performance.now();
  // The user may lack PTTL.
  const ttlMs = await run("PTTL").then(Number, () => -1);
  if (text(await run("TYPE")) === "none") throw new Error(GONE);
  const reply = await run(...write);
  if (reply && ttlMs >= 0 && ttlMs <= performance.now() - startMs && Number(await run("PTTL")) === -1) {
    await run(...undo(reply));
    throw new Error(GONE);
  }
  return reply;
}
