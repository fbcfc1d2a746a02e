// One key: its value in pages, and the actions that change it.

import { checked, describeTarget, list, pairs, permissions, routed, server, text } from "../api.js";
import { characterBoundary, encode } from "../bytes.js";
import { fill, h } from "../dom.js";
import { bytesInput, changeFailure, confirmDiscard, discardDrafts, drafts, ESCAPES_HINT } from "../editor.js";
import { duration, indentJson, integer, size, truncate } from "../format.js";
import { JSON_TYPE, typeName } from "../key-types.js";
import {
  button,
  code,
  confirmAction,
  empty,
  facts,
  failure,
  form,
  loading,
  messageOf,
  notice,
  table,
} from "../widgets.js";
import { addButton, CHANGED, GONE, rowButtons, WRITERS } from "./elements.js";

/**
 * @typedef {(name: string, ...words: Command) => Promise<Reply>} Run Runs a command on the key.
 * @typedef {keyof typeof OUTCOMES} Action
 * @typedef {(question: string, action: Action, apply: () => Promise<unknown>, subject?: Bytes) => unknown} Change Confirms, applies and reloads.
 * @typedef {{rows: Bytes[][], next: Bytes | null}} Page
 * @typedef {{length: string, columns: string[], start: Bytes, read: (run: Run, cursor: Bytes, count: number) => Promise<Page>}} Reader
 */

/**
 * @typedef {object} KeyActions
 * @property {Run} run
 * @property {(script: string, ...words: Command) => Promise<Reply>} evaluate Runs a script on the key.
 * @property {(command: string) => boolean} may
 * @property {() => string} target Names the key's node and database.
 * @property {Change} change
 * @property {() => Promise<void>} saved Reloads, and reports success.
 * @property {() => Promise<never>} refuse Rejects a change, because the key has changed or is gone.
 */

/** The messages for the success and the failure of each action. */
const OUTCOMES = {
  Overwrite: ["Saved.", "Not saved"],
  "Set TTL": ["TTL saved.", "Not saved"],
  "Remove TTL": ["TTL removed.", "Not removed"],
  Remove: ["Removed.", "Not removed"],
  Delete: ["Deleted.", "Not deleted"],
};
const NAME_LENGTH_MAX = 2000;
const ROWS_MAX = 100;
/** Each path of a path hash takes a request of its own. */
const PATHS_MAX = 20;
const PAGE_BYTES = 256 * 1024;
/** Longer strings are paged and read-only. */
const STRING_BYTES = 64 * 1024;
const LAST_ARRAY_INDEX = "18446744073709551614";

/** Readers fetch one row more than a page; its first cell is the next cursor. @param {number} count @param {Bytes[][]} rows @returns {Page} */
const page = (count, rows, prefix = "") => ({
  rows: rows.slice(0, count),
  next: rows[count] ? prefix + rows[count][0] : null,
});

/** Long names often differ only at their end. @param {Bytes} name */
const longCode = (name) => code(name, (shown) => truncate(shown, NAME_LENGTH_MAX));

/** @param {Reply} reply */
const singles = (reply) => list(reply).map((item) => [text(item)]);

/** @param {Reply} reply Fields and their values. */
const joinPairs = (reply) =>
  pairs(reply)
    .map((pair) => pair.join("="))
    .join("  ");

/** @param {string} command @param {(reply: Reply) => Bytes[][]} toRows @param {string[]} options @returns {Reader["read"]} */
const byIndex =
  (command, toRows, ...options) =>
  async (run, cursor, count) => {
    const rows = toRows(await run(command, cursor, Number(cursor) + count, ...options));
    return page(
      count,
      rows.map((row, index) => [`${Number(cursor) + index}`, ...row]),
    );
  };

/** @param {string} command @param {(reply: Reply) => Bytes[][]} toRows @returns {Reader["read"]} */
const byScan = (command, toRows) => async (run, cursor, count) => {
  const [next, items] = list(await run(command, cursor, "COUNT", count));
  return { rows: toRows(items), next: next === "0" ? null : text(next) };
};

/** @type {Record<string, Reader | undefined>} */
const READERS = {
  string: {
    length: "STRLEN",
    columns: ["Offset", "Content"],
    start: "0",
    read: async (run, cursor) => {
      const bytes = text(await run("GETRANGE", cursor, Number(cursor) + STRING_BYTES));
      const length = characterBoundary(bytes, STRING_BYTES);
      const next = bytes.length > length ? `${Number(cursor) + length}` : null;
      return { rows: [[cursor, bytes.slice(0, length)]], next };
    },
  },
  hash: {
    length: "HLEN",
    columns: ["Field", "Value", ">TTL"],
    start: "0",
    read: async (run, cursor, count) => {
      const { rows, next } = await byScan("HSCAN", pairs)(run, cursor, count);
      // Older servers lack HTTL.
      const ttls = list(
        await run("HTTL", "FIELDS", rows.length, ...rows.map(([field]) => field)).catch(() => null),
      ).map(Number);
      return { next, rows: rows.map((row, index) => [...row, ttls[index] >= 0 ? duration(ttls[index]) : "-"]) };
    },
  },
  list: { length: "LLEN", columns: ["Index", "Element"], start: "0", read: byIndex("LRANGE", singles) },
  set: { length: "SCARD", columns: ["Member"], start: "0", read: byScan("SSCAN", singles) },
  zset: {
    length: "ZCARD",
    columns: ["Rank", "Member", ">Score"],
    start: "0",
    read: byIndex("ZRANGE", pairs, "WITHSCORES"),
  },
  stream: {
    length: "XLEN",
    columns: ["ID, newest first", "Fields"],
    start: "+",
    read: async (run, cursor, count) => {
      const entries = list(await run("XREVRANGE", cursor, "-", "COUNT", count + 1)).map(list);
      return page(
        count,
        entries.map(([id, values]) => [text(id), joinPairs(values)]),
      );
    },
  },
  array: {
    length: "ARCOUNT",
    columns: ["Index", "Element"],
    start: "0",
    read: async (run, cursor, count) =>
      page(count, pairs(list(await run("ARSCAN", cursor, LAST_ARRAY_INDEX, "LIMIT", count + 1)).flat())),
  },
  bitmap: {
    length: "BITCOUNT",
    columns: ["Offset of a set bit"],
    start: "0",
    read: async (run, cursor, count) =>
      page(count, singles(await run("BITRANGEINTARRAY", cursor, -1, "BIT", "LIMIT", count + 1))),
  },
  pathhash: {
    length: "PHPATHCOUNT",
    columns: ["Path", "Fields"],
    start: "0",
    read: async (run, cursor, count) => {
      const { rows, next } = await byScan("PHPATHSCAN", singles)(run, cursor, Math.min(count, PATHS_MAX));
      /** @param {Bytes} path */
      const readRow = async (path) => {
        const [fieldCursor, fields] = list(await run("PHSCAN", path, 0, "COUNT", ROWS_MAX));
        return [path, joinPairs(fields) + (fieldCursor === "0" ? "" : "  (more fields are not shown)")];
      };
      return { next, rows: await Promise.all(rows.map(([path]) => readRow(path))) };
    },
  },
  vectorset: {
    length: "VCARD",
    columns: ["Element"],
    start: "-",
    read: async (run, cursor, count) => page(count, singles(await run("VRANGE", cursor, "+", count + 1)), "["),
  },
};

/** Filters and sketches have no elements to list. These commands describe them. @type {Record<string, string>} */
const DESCRIPTIONS = {
  "MBbloom--": "BF.INFO",
  MBbloomCF: "CF.INFO",
  "CMSk-TYPE": "CMS.INFO",
  "TopK-TYPE": "TOPK.INFO",
  "TDIS-TYPE": "TDIGEST.INFO",
};

/**
 * @param {number} db
 * @param {Bytes} key
 * @param {(summary: KeySummary) => void} onLoad
 * @param {string} node The last known master of the key. Redirects correct it.
 */
export function valuePanel(db, key, onLoad, node = server.members[0].address) {
  const status = h("div");
  const buttons = h("div", "controls");
  const summary = h("div", {}, loading());
  const viewer = h("div");
  const content = h("div", { tabIndex: -1 }, summary, viewer);
  const seconds = ttlInput();
  /** The pages up to the current one, which a change keeps. @type {Bytes[]} */
  const cursors = [];
  let loads = 0;

  /** @param {Command} command */
  const send = async (command) => {
    try {
      const result = await routed(node, command, db);
      node = result.node;
      return result.reply;
    } catch (error) {
      // The node may have failed. The serving node redirects the next command to its successor.
      node = server.members[0].address;
      throw error;
    }
  };
  /** @type {Run} */
  const run = async (name, ...words) => checked(await send([name, key, ...words]));
  /** @type {KeyActions["evaluate"]} */
  const evaluate = async (script, ...words) => checked(await send(["EVAL", script, 1, key, ...words]));
  /** A read may be repeated, so it finds the key's master at once after a failover. */
  const readType = async () => {
    const isAtServingNode = node === server.members[0].address;
    return text(await run("TYPE").catch((error) => (isAtServingNode ? Promise.reject(error) : run("TYPE"))));
  };
  const target = () => describeTarget(node, db);
  const refuse = async () => {
    if ((await readType()) !== "none") throw new Error(CHANGED);
    await reload();
    throw new Error(GONE);
  };
  const saved = async (message = "Saved.") => {
    await reload();
    const labels = drafts(content).map((input) => input.ariaLabel);
    fill(
      status,
      notice("good", message),
      labels.length > 0 && notice("warning", `Still unsaved: ${labels.join(", ")}.`),
    );
    content.focus();
  };
  /** @type {Change} */
  const change = async (question, action, apply, subject = key) => {
    if (!(await confirmAction(question, longCode(subject), action, target()))) return;
    const [success, refusal] = OUTCOMES[action];
    fill(status);
    try {
      await apply();
      await saved(success);
    } catch (error) {
      fill(status, changeFailure(error, refusal));
    }
  };
  /** @param {string} command @param {string} type As shown. */
  const deleteButton = (command, type) => {
    const apply = async () => {
      if ((await readType()) !== type || !(await run(command))) await refuse();
      discardDrafts(content);
    };
    return button("Delete", () => change("Delete this key?", "Delete", apply), "caution");
  };

  /** @param {string} type @param {KeyActions} actions @param {number} length @param {number} memory @returns {Promise<Child>} */
  const loadViewer = async (type, actions, length, memory) => {
    if (type === "string" && length <= STRING_BYTES) return stringEditor(text(await run("GET")), actions);
    if (type === JSON_TYPE)
      return jsonEditor(actions, async (path) => checked(await send(["JSON.DEBUG", "MEMORY", key, path])));
    const reader = READERS[type];
    if (!reader)
      return empty("No viewer for this type", `Use ${DESCRIPTIONS[type] ?? "a command"} on the command line.`);
    const writer = WRITERS[type];
    const count = Math.min(ROWS_MAX, Math.ceil((PAGE_BYTES * length) / memory) || ROWS_MAX);
    return [
      type === "string" && h("p", "body note", `Read-only: the string is longer than ${size(STRING_BYTES)}.`),
      type === "stream" && actions.may("xinfo|groups") && groupTable(await send(["XINFO", "GROUPS", key])),
      pager(reader, run, count, cursors, (row, page) => writer && rowButtons(writer, actions, row, page)),
    ];
  };
  /** @returns {Promise<{key?: KeySummary, buttons?: Child, summary: Child, ttlEditor?: () => Child, viewer?: Child}>} */
  const load = async () => {
    const type = await readType();
    if (type === "none") return { key: { type }, summary: empty("This key does not exist") };
    const may = await permissions(db, key);
    const actions = { run, evaluate, may, target, change, saved, refuse };
    const ttl = await send(["TTL", key]);
    const memory = await send(["MEMORY", "USAGE", key]);
    const reader = READERS[type];
    const length = reader ? Number(await run(reader.length)) : NaN;
    // UNLINK frees a large value in the background, but the user may have only DEL.
    const deletion = ["UNLINK", "DEL"].find(may);
    const entries = facts([
      ["Type", typeName(type)],
      ["Length", integer(length)],
      ["Memory", size(Number(memory))],
      ["TTL", Number(ttl) < 0 ? "none" : duration(Number(ttl))],
      ["Node", node],
      ["Database", db],
    ]);
    const value = await loadViewer(type, actions, length, Number(memory));
    return {
      key: { type, ttl, memory },
      buttons: [WRITERS[type] && addButton(WRITERS[type], actions), deletion && deleteButton(deletion, type)],
      summary: entries,
      ttlEditor: () => ttlEditor(actions, Number(ttl), seconds),
      viewer: value,
    };
  };
  const reload = async () => {
    const number = ++loads;
    fill(status);
    /** @type {Awaited<ReturnType<typeof load>>} */
    const loaded = await load().catch((error) => ({ summary: failure(error) }));
    if (number !== loads) return;
    if (loaded.key) onLoad(loaded.key);
    fill(buttons, loaded.buttons);
    if (loaded.key?.type === "none") seconds.value = "";
    // A typed TTL stays while the key is unavailable.
    fill(summary, loaded.summary, loaded.ttlEditor?.() ?? (seconds.value !== "" && h("div", "controls body", seconds)));
    // An edited value stays even if its key is gone, so that the user can copy it.
    if (drafts(viewer).length === 0) fill(viewer, loaded.viewer);
  };
  const restart = async () => {
    if (!(await confirmDiscard(viewer))) return;
    cursors.length = 0;
    await reload();
  };
  reload();
  return [
    h("header", {}, h("h2", {}, longCode(key)), h("div", "controls", button("Refresh", restart), buttons)),
    status,
    content,
  ];
}

/** @param {Reply} reply To XINFO GROUPS. */
function groupTable(reply) {
  const rows = list(reply)
    .slice(0, ROWS_MAX)
    .map((group) => Object.fromEntries(pairs(group)))
    .map((group) => [
      code(group.name),
      ...[group.consumers, group.pending, group.lag].map((count) => integer(count ? Number(count) : null)),
      group["last-delivered-id"],
    ]);
  const total = list(reply).length;
  return [
    total > 0 && table(["Consumer group", ">Consumers", ">Pending", ">Lag", "Last delivered"], rows),
    total > ROWS_MAX && h("p", "body note", `The first ${ROWS_MAX} of ${integer(total)} consumer groups.`),
  ];
}

function ttlInput() {
  const label = "TTL in seconds";
  return h("input", {
    className: "draft",
    type: "number",
    min: "1",
    required: true,
    placeholder: label,
    ariaLabel: label,
  });
}

/** @param {KeyActions} actions @param {number} ttl @param {HTMLInputElement} seconds Keeps its text across reloads. */
function ttlEditor({ run, may, change, refuse }, ttl, seconds) {
  const expire = () =>
    change(`Expire this key in ${duration(seconds.valueAsNumber)}?`, "Set TTL", async () => {
      if (!(await run("EXPIRE", seconds.valueAsNumber))) await refuse();
      seconds.value = "";
    });
  const persist = () =>
    change("Keep this key without a TTL?", "Remove TTL", async () => {
      // PERSIST also replies 0 if the key has no TTL any more.
      if (!(await run("PERSIST")) && text(await run("TYPE")) === "none") await refuse();
    });
  return form(
    "controls body",
    expire,
    may("EXPIRE") && [seconds, h("button", {}, "Set TTL")],
    may("PERSIST") && ttl !== -1 && button("Remove TTL", persist),
  );
}

/** @param {Bytes} original @param {KeyActions} actions */
function stringEditor(original, actions) {
  const { run, may } = actions;
  const input = bytesInput("String value", original, 12);
  const { area } = input;
  /** @param {Bytes} value */
  const save = async (value) => {
    const reply = await run("SET", value, "IFEQ", original, "KEEPTTL").catch(async (error) => {
      if (messageOf(error) !== "ERR syntax error") throw error;
      // An older Redis or Valkey node lacks IFEQ.
      return (await run("GET")) === original ? run("SET", value, "XX", "KEEPTTL") : null;
    });
    return reply !== null;
  };
  const editor = valueForm(input, !may("SET") && denial("SET"), actions, save);
  const formatted = !input.isEscaped && indentJson(area.value);
  if (!formatted) return editor;
  // Only the stored text is editable, so that saving never reformats an application's value.
  const view = h("div");
  const showStored = () => {
    fill(view, editor);
    area.focus();
  };
  fill(
    view,
    h("div", "body", h("textarea", { value: formatted, rows: 12, readOnly: true, ariaLabel: "Formatted JSON" })),
    h(
      "footer",
      "note",
      "Read-only while formatted as JSON.",
      button(area.readOnly ? "Show as stored" : "Edit as stored", showStored),
    ),
  );
  return view;
}

/** @param {string} command */
const denial = (command) => `user ${server.user} may not run ${command} on this key`;

/**
 * @param {ReturnType<typeof bytesInput>} input
 * @param {string | false} readOnlyReason
 * @param {KeyActions} actions
 * @param {(value: Bytes) => Promise<boolean>} save Resolves to false if the stored value has changed.
 */
function valueForm({ area, isEscaped, read }, readOnlyReason, { change, refuse }, save) {
  area.readOnly = Boolean(readOnlyReason);
  const apply = async () => {
    const typed = area.value;
    if (!(await save(read()))) await refuse();
    area.defaultValue = typed;
  };
  // Text that is typed during the save would be an edit of the previous value.
  const submit = async () => {
    area.readOnly = true;
    await change("Overwrite this value?", "Overwrite", apply);
    area.readOnly = false;
  };
  const hint = readOnlyReason ? `Read-only: ${readOnlyReason}.` : "Saving keeps the TTL.";
  return form(
    "",
    submit,
    h("div", "body", area),
    h("footer", "note", isEscaped ? `${ESCAPES_HINT} ${hint}` : hint, !area.readOnly && h("button", "primary", "Save")),
  );
}

/** Shows the values at a path, unless they are large. Only the whole document is editable. @param {KeyActions} actions @param {(path: Bytes) => Promise<Reply>} sizesAt */
function jsonEditor(actions, sizesAt) {
  const { run, may } = actions;
  const path = h("input", { value: "$", required: true, spellcheck: false, ariaLabel: "JSONPath" });
  const content = h("div", {}, loading());
  const load = async () => {
    // The legacy root path returns the document without an enclosing array.
    const query = path.value === "$" ? "." : encode(path.value);
    const bytes = [await sizesAt(query)].flat().reduce((/** @type {number} */ sum, item) => sum + Number(item), 0);
    if (bytes > PAGE_BYTES) return empty(`Too large to show: ${size(bytes)}`, "Enter a narrower path, such as $.name.");
    const get = async () => text(await run("JSON.GET", "INDENT", "  ", "NEWLINE", "\n", "SPACE", " ", query));
    const original = await get();
    const readOnlyReason = may("JSON.SET") ? query !== "." && "only the path $ is editable" : denial("JSON.SET");
    /** @param {Bytes} value */
    const save = async (value) => (await get()) === original && (await run("JSON.SET", "$", value, "XX")) !== null;
    return valueForm(bytesInput("JSON value", original, 16), readOnlyReason, actions, save);
  };
  const show = async () => {
    if (await confirmDiscard(content)) fill(content, await load().catch(failure));
  };
  show();
  return [form("controls body", show, path, h("button", {}, "Show")), content];
}

/** @param {Reader} reader @param {Run} run @param {number} count Rows per page. @param {Bytes[]} visited Holds the cursors up to the current page. @param {(row: Bytes[], page: Bytes[][]) => Child} buttonsOf */
function pager(reader, run, count, visited, buttonsOf) {
  const [content, position] = [h("div", "elements", loading()), h("span")];
  const [previous, next] = [h("button", {}, "Previous"), h("button", {}, "Next")];
  const shorten = (/** @type {string} */ cell) => truncate(cell, 4 * STRING_BYTES);
  /** @param {Bytes[]} cursors Of all pages up to the wanted one. */
  const show = async (cursors) => {
    try {
      const { rows, next: cursor } = await reader.read(run, cursors[cursors.length - 1], count);
      fill(
        content,
        table(
          [...reader.columns, ">"],
          rows.map((row) => [...row.map((cell) => code(cell, shorten)), buttonsOf(row, rows)]),
        ),
      );
      visited.splice(0, Infinity, ...cursors);
      fill(position, `Page ${cursors.length}`);
      previous.disabled = cursors.length === 1;
      previous.onclick = () => show(cursors.slice(0, -1));
      next.disabled = cursor === null;
      next.onclick = () => cursor !== null && show([...cursors, cursor]);
    } catch (error) {
      if (count > 1 && messageOf(error).includes("too large")) {
        count = Math.ceil(count / 4);
        await show(cursors);
      } else {
        fill(content, failure(error));
      }
    }
  };
  show(visited.length > 0 ? [...visited] : [reader.start]);
  return [content, h("footer", "note", position, h("div", "controls", previous, next))];
}
