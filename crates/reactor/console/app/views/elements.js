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
export function addButton({ noun, fields, add }, { run, may, saved }) {
  const open = () => {
    const inputs = labelledInputs(fields);
    editDialog(`Add ${noun}`, inputs.elements, async () => {
      if (!(await run(...add(inputs.read())))) throw new Error(`This ${noun} already exists.`);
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
      await run(...write(row, inputs.read()[0]));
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
