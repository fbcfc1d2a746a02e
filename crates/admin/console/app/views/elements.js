// Adding, editing and removing the elements of a collection.

import { list, text } from "../api.js";
import { h } from "../dom.js";
import { editDialog, labelledInputs } from "../editor.js";
import { button, code, messageOf } from "../widgets.js";

/**
 * @typedef {import("./value.js").KeyActions} KeyActions
 * @typedef {[string, ...Command]} Write A command without its key.
 * @typedef {{fields: string[], add: (values: Bytes[]) => Write}} Adder The command replies 0 or null for a duplicate.
 * @typedef {(actions: KeyActions, row: Bytes[], value: Bytes) => Promise<unknown>} Save Resolves to a falsy value if the element has changed.
 * @typedef {{label: string, column: number, read: string, command: string, save: Save}} Edit The cell before `column` names the element.
 * @typedef {Adder & {noun: string, edit?: Edit, remove: (row: Bytes[]) => Write}} Writer Rows are those of value.js.
 */

export const CHANGED = "the key has changed since it was loaded.";
export const GONE = "the key has expired or was deleted.";

/** Replaces the list element at an index if it has the expected value. With a fourth argument, then removes it. */
const REPLACE_SCRIPT = `if redis.call('LINDEX', KEYS[1], ARGV[1]) ~= ARGV[2] then return 0 end
redis.call('LSET', KEYS[1], ARGV[1], ARGV[3])
return ARGV[4] and redis.call('LREM', KEYS[1], 1, ARGV[3]) or 1`;

/** @type {Record<string, Writer>} */
export const WRITERS = {
  hash: {
    noun: "field",
    fields: ["Field", "Value"],
    add: (values) => ["HSETNX", ...values],
    edit: { label: "Value", column: 1, read: "HGET", command: "HSET", save: saveField },
    remove: ([field]) => ["HDEL", field],
  },
  list: {
    noun: "element",
    fields: ["Value"],
    add: (values) => ["RPUSH", ...values],
    edit: {
      label: "Value",
      column: 1,
      read: "LINDEX",
      command: "LSET",
      save: ({ run, may, evaluate }, [index, element], value) =>
        may("EVAL") ? evaluate(REPLACE_SCRIPT, index, element, value) : run("LSET", index, value),
    },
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
    edit: {
      label: "Score",
      column: 2,
      read: "ZSCORE",
      command: "ZADD",
      // ZADD replies 0 both for an unchanged score and for a missing member.
      save: async ({ run }, [, member], score) =>
        (await run("ZADD", "XX", "CH", score, member)) || run("ZSCORE", member),
    },
    remove: ([, member]) => ["ZREM", member],
  },
  stream: {
    noun: "entry",
    fields: ["Field", "Value"],
    add: (values) => ["XADD", "*", ...values],
    remove: ([id]) => ["XDEL", id],
  },
};

/** @param {Writer} writer @param {KeyActions} actions */
export function addButton({ noun, fields, add, remove }, { run, may, saved, target }) {
  const open = () => {
    const inputs = labelledInputs(fields);
    editDialog(`Add ${noun}`, target(), inputs.elements, async () => {
      const values = inputs.read();
      // XADD replies with the ID of its entry. Every other element is named by its first value.
      const undo = (/** @type {Reply} */ reply) => remove([typeof reply === "string" ? reply : values[0], values[0]]);
      if (!(await writeExisting(run, add(values), undo))) throw new Error(`this ${noun} already exists.`);
      await saved();
    });
  };
  return may(add([])[0]) && button(`Add ${noun}`, open);
}

/** @param {Writer} writer @param {KeyActions} actions @param {Bytes[]} row @param {Bytes[][]} page All rows that are shown. */
export function rowButtons(writer, actions, row, page) {
  const { noun, edit, remove } = writer;
  const { run, may, change, saved, target, refuse } = actions;
  const isList = writer === WRITERS.list;
  /** @param {Edit} edit */
  const checkUnchanged = async ({ column, read }) => {
    const [name, original] = row.slice(column - 1);
    const current = await run(read, name);
    if (current === null || text(current) !== original) await refuse();
  };
  /** @param {Edit} edit */
  const open = (edit) => {
    const { label, column, save } = edit;
    const [name, original] = row.slice(column - 1);
    const inputs = labelledInputs([label], [original]);
    editDialog(`Edit ${noun}`, target(), [code(name), inputs.elements], async () => {
      if (isList) await checkListPage(actions, page);
      await checkUnchanged(edit);
      if (!(await save(actions, row, inputs.read()[0]))) await refuse();
      await saved();
    });
  };
  const removal = remove(row);
  const apply = async () => {
    if (edit && !isList && may(edit.read)) await checkUnchanged(edit);
    const count = isList ? await removeListRow(actions, row, page) : await run(...removal);
    if (!count) await refuse();
  };
  const question = isList ? `Remove the element at index ${row[0]}?` : `Remove this ${noun}?`;
  return h(
    "span",
    "row-actions",
    edit && may(edit.command) && button("Edit", () => open(edit)),
    may(removal[0]) && button("Remove", () => change(question, "Remove", apply, `${removal.at(-1)}`), "caution"),
  );
}

/** Keeps the TTL that the field has now, which may differ from the one that is shown. @type {Save} */
async function saveField({ run, may }, [field], value) {
  /** Older servers lack HSETEX and HTTL. @param {unknown} error */
  const ignoreUnknown = (error) => {
    if (!messageOf(error).startsWith("ERR unknown command")) throw error;
  };
  if (may("HSETEX")) {
    const reply = await run("HSETEX", "FXX", "KEEPTTL", "FIELDS", 1, field, value).catch(ignoreUnknown);
    if (reply !== undefined) return reply;
  }
  const [ttl] = list((await run("HTTL", "FIELDS", 1, field).catch(ignoreUnknown)) ?? null);
  if (Number(ttl) >= 0) throw new Error("keeping the TTL of this field needs the HSETEX command.");
  await writeExisting(run, ["HSET", field, value], () => ["HDEL", field]);
  return true;
}

/** LREM removes by value, so without a script it serves only for the first of equal elements. @param {KeyActions} actions @param {Bytes[]} row @param {Bytes[][]} page */
async function removeListRow(actions, [index, element], page) {
  const { run, may, evaluate } = actions;
  await checkListPage(actions, page);
  if (["EVAL", "LINDEX", "LSET"].every(may)) {
    const placeholder = `removed-${crypto.getRandomValues(new Uint32Array(4)).join("-")}`;
    return evaluate(REPLACE_SCRIPT, index, element, placeholder, "remove");
  }
  const firstIndex = await run("LPOS", element, "MAXLEN", Number(index) + 1);
  if (firstIndex === Number(index)) return run("LREM", 1, element);
  throw new Error("an equal element precedes this one, so its removal needs the EVAL command, with LINDEX and LSET.");
}

/** After a shift, an index may hold an equal element, but its neighbours differ. @param {KeyActions} actions @param {Bytes[][]} page */
async function checkListPage({ run, refuse }, page) {
  const elements = list(await run("LRANGE", page[0][0], page[page.length - 1][0]));
  if (page.some(([, element], offset) => elements[offset] !== element)) await refuse();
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
