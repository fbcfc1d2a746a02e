// One key: its value in pages, and the actions that change it.

import { checked, errorOf, list, pairs, permissions, routed, text } from "../api.js";
import { encode } from "../bytes.js";
import { fill, h } from "../dom.js";
import { BINARY_HINT, bytesInput } from "../editor.js";
import { duration, indentJson, integer, size } from "../format.js";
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
import { addButton, CHANGED, rowButtons, WRITERS } from "./elements.js";

/**
 * @typedef {(name: string, ...words: Command) => Promise<Reply>} Run Runs a command on the key.
 * @typedef {(question: string, action: string, apply: () => Promise<unknown>, subject?: Bytes) => unknown} Change Confirms, applies and reloads.
 * @typedef {{run: Run, may: (command: string) => boolean, change: Change, saved: () => Promise<void>}} KeyActions
 * @typedef {{rows: Bytes[][], next: Bytes | null}} Page
 * @typedef {{length: string, columns: string[], start: Bytes, read: (run: Run, cursor: Bytes, count: number) => Promise<Page>}} Reader
 */

const ROWS_MAX = 100;
const PAGE_BYTES = 256 * 1024;
/** Longer strings are paged and read-only. */
const STRING_BYTES = 64 * 1024;
const LAST_ARRAY_INDEX = "18446744073709551614";

/** Readers fetch one row more than a page; its first cell is the next cursor. @param {number} count @param {Bytes[][]} rows @returns {Page} */
const page = (count, rows, prefix = "") => ({
  rows: rows.slice(0, count),
  next: rows[count] ? prefix + rows[count][0] : null,
});

/** @param {Reply} reply */
const singles = (reply) => list(reply).map((item) => [text(item)]);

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
      const end = Number(cursor) + STRING_BYTES;
      const bytes = text(await run("GETRANGE", cursor, end));
      return { rows: [[cursor, bytes.slice(0, STRING_BYTES)]], next: bytes.length > STRING_BYTES ? `${end}` : null };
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
        entries.map(([id, values]) => [
          text(id),
          pairs(values)
            .map((pair) => pair.join("="))
            .join("  "),
        ]),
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

/** @param {KeyRef} ref @param {() => void} onDelete */
export function valuePanel({ node, db, key }, onDelete) {
  const [status, content] = [h("div"), h("div", { tabIndex: -1 }, loading())];
  const buttons = h("div", "controls");
  /** @param {Command} command */
  const send = async (command) => {
    const result = await routed(node, command, db);
    node = result.node;
    return result.reply;
  };
  /** @type {Run} */
  const run = async (name, ...words) => checked(await send([name, key, ...words]));

  /** The pages up to the current one, which a change keeps. @type {Bytes[]} */
  const cursors = [];
  const saved = async (message = "Saved.") => {
    await reload();
    fill(status, notice("good", message));
    content.focus();
  };
  /** @type {Change} */
  const change = async (question, action, apply, subject = key) => {
    if (!(await confirmAction(question, code(subject), action))) return;
    try {
      await apply();
      await saved(action === "Delete" ? "Deleted." : undefined);
    } catch (error) {
      fill(status, notice("critical", messageOf(error)));
    }
  };
  const remove = button(
    "Delete",
    () =>
      change("Delete this key?", "Delete", async () => {
        // UNLINK frees a large value in the background, but the user may have only DEL.
        if (errorOf(await send(["UNLINK", key]))) await run("DEL");
        onDelete();
      }),
    "caution",
  );

  const load = async () => {
    const type = text(await run("TYPE"));
    const may = await permissions(db, key);
    const actions = { run, may, change, saved };
    const writer = WRITERS[type];
    fill(buttons, writer && addButton(writer, actions), type !== "none" && (may("UNLINK") || may("DEL")) && remove);
    if (type === "none") return empty("This key does not exist");
    const reader = READERS[type];
    const [ttl, memory] = [Number(await send(["TTL", key])), Number(await send(["MEMORY", "USAGE", key]))];
    const length = reader && Number(await run(reader.length));
    const isEditable = type === "string" && Number(length) <= STRING_BYTES;
    return [
      facts([
        ["Type", typeName(type)],
        ["Length", integer(length)],
        ["Memory", size(memory)],
        ["TTL", ttl < 0 ? "none" : duration(ttl)],
        ["Node", node],
      ]),
      ttlEditor(actions, ttl),
      type === "stream" && may("xinfo|groups") && groupTable(await send(["XINFO", "GROUPS", key])),
      isEditable
        ? stringEditor(text(await run("GET")), actions)
        : reader
          ? pager(
              reader,
              run,
              Math.min(ROWS_MAX, Math.ceil((PAGE_BYTES * Number(length)) / memory) || ROWS_MAX),
              cursors,
              (row) => writer && rowButtons(writer, actions, row),
            )
          : type === JSON_TYPE
            ? jsonEditor(actions, async (path) => checked(await send(["JSON.DEBUG", "MEMORY", key, path])))
            : empty("No viewer for this type", `Use ${DESCRIPTIONS[type] ?? "a command"} on the command line.`),
    ];
  };
  const reload = async () => {
    fill(status);
    fill(content, await load().catch(failure));
  };
  const restart = () => {
    cursors.length = 0;
    reload();
  };
  reload();
  return [
    h("header", {}, h("h2", {}, code(key)), h("div", "controls", button("Refresh", restart), buttons)),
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
  return rows.length > 0 && table(["Consumer group", ">Consumers", ">Pending", ">Lag", "Last delivered"], rows);
}

/** @param {KeyActions} actions @param {number} ttl */
function ttlEditor({ run, may, change }, ttl) {
  const seconds = h("input", {
    type: "number",
    min: "1",
    required: true,
    placeholder: "TTL in seconds",
    ariaLabel: "TTL in seconds",
  });
  const expire = () =>
    change(`Expire this key in ${duration(seconds.valueAsNumber)}?`, "Set TTL", () =>
      run("EXPIRE", seconds.valueAsNumber),
    );
  const persist = () => change("Keep this key without a TTL?", "Remove TTL", () => run("PERSIST"));
  return form(
    "controls body",
    expire,
    may("EXPIRE") && [seconds, h("button", {}, "Set TTL")],
    may("PERSIST") && ttl !== -1 && button("Remove TTL", persist),
  );
}

/** @param {Bytes} original @param {KeyActions} actions */
function stringEditor(original, { run, may, change }) {
  const { area, isBinary, read } = bytesInput("String value", original, 12);
  area.readOnly = !may("SET");
  const save = async () => {
    const value = read();
    const reply = await run("SET", value, "IFEQ", original, "KEEPTTL").catch(async (error) => {
      if (messageOf(error) !== "ERR syntax error") throw error;
      // An older Redis or Valkey node lacks IFEQ.
      return (await run("GET")) === original ? run("SET", value, "XX", "KEEPTTL") : null;
    });
    if (reply === null) throw new Error(CHANGED);
  };
  const editor = valueForm(area, isBinary ? BINARY_HINT : "UTF-8 text. Saving keeps the TTL.", change, save);
  const formatted = !isBinary && indentJson(area.value);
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
    h("footer", "note", "Formatted as JSON.", button(area.readOnly ? "Show as stored" : "Edit as stored", showStored)),
  );
  return view;
}

/** @param {HTMLTextAreaElement} area @param {string} hint @param {Change} change @param {() => Promise<void>} save */
function valueForm(area, hint, change, save) {
  return form(
    "",
    () => change("Overwrite this value?", "Overwrite", save),
    h("div", "body", area),
    !area.readOnly && h("footer", "note", hint, h("button", "primary", "Save")),
  );
}

/** Shows the values at a path, unless they are large. Only the whole document is editable. @param {KeyActions} actions @param {(path: Bytes) => Promise<Reply>} sizesAt */
function jsonEditor({ run, may, change }, sizesAt) {
  const path = h("input", { value: "$", required: true, spellcheck: false, ariaLabel: "JSONPath" });
  const content = h("div", {}, loading());
  const load = async () => {
    // The legacy root path returns the document without an enclosing array.
    const query = path.value === "$" ? "." : encode(path.value);
    const bytes = [await sizesAt(query)].flat().reduce((/** @type {number} */ sum, item) => sum + Number(item), 0);
    if (bytes > PAGE_BYTES) return empty(`Too large to show: ${size(bytes)}`, "Enter a narrower path, such as $.name.");
    const get = async () => text(await run("JSON.GET", "INDENT", "  ", "NEWLINE", "\n", "SPACE", " ", query));
    const original = await get();
    const { area, isBinary, read } = bytesInput("JSON value", original, 16);
    area.readOnly = query !== "." || !may("JSON.SET");
    return valueForm(area, isBinary ? BINARY_HINT : "Saving keeps the TTL.", change, async () => {
      if ((await get()) !== original || (await run("JSON.SET", "$", read(), "XX")) === null) throw new Error(CHANGED);
    });
  };
  const show = async () => fill(content, await load().catch(failure));
  show();
  return [form("controls body", show, path, h("button", {}, "Show")), content];
}

/** @param {Reader} reader @param {Run} run @param {number} count Rows per page. @param {Bytes[]} visited Holds the cursors up to the current page. @param {(row: Bytes[]) => Child} buttonsOf */
function pager(reader, run, count, visited, buttonsOf) {
  const [content, position] = [h("div", "elements", loading()), h("span")];
  const [previous, next] = [h("button", {}, "Previous"), h("button", {}, "Next")];
  /** @param {Bytes[]} cursors Of all pages up to the wanted one. */
  const show = async (cursors) => {
    try {
      const { rows, next: cursor } = await reader.read(run, cursors[cursors.length - 1], count);
      fill(
        content,
        table(
          [...reader.columns, ">"],
          rows.map((row) => [...row.map((cell) => code(cell, 4 * STRING_BYTES)), buttonsOf(row)]),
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
