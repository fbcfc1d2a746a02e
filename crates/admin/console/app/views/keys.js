import { batch, errorOf, routed, server, session, text } from "../api.js";
import { encode, parseEscapes } from "../bytes.js";
import { fill, h, linkWith } from "../dom.js";
import { counted, duration, size } from "../format.js";
import { TYPE_NAMES, typeName } from "../key-types.js";
import { Scan } from "../scan.js";
import { button, code, databaseMenu, empty, failure, form, heading, incomplete, loading, select } from "../widgets.js";
import { newKeyButton } from "./new-key.js";
import { PrefixTree } from "./prefix-tree.js";
import { valuePanel } from "./value.js";

const PAGE_SIZE = 100;
const TREE_PAGE_SIZE = 2000;
const WILDCARD = /[*?[]/;

/** @type {View} */
export function keys(signal, params) {
  const query = h("input", {
    type: "search",
    value: params.get("q") ?? "",
    placeholder: "Name or pattern*",
    ariaLabel: "Search keys",
    spellcheck: false,
    autocapitalize: "off",
  });
  const type = select("Type", [["", "All types"], ...TYPE_NAMES], params.get("type"));
  const database = databaseMenu(params.get("db"));
  const layout = select("Layout", Object.entries({ list: "List", tree: "Prefix tree" }), params.get("layout"));
  const actions = h("span");
  const results = h("section", { className: "card", ariaLabel: "Results" });
  const detail = h(
    "section",
    { className: "card", ariaLabel: "Value", tabIndex: -1 },
    empty("No key selected", "Select a key to see its value."),
  );
  let current = new AbortController();
  signal.addEventListener("abort", () => current.abort());

  /** @param {KeyRef} ref @param {() => void} onDelete */
  const open = (ref, onDelete) => {
    history.replaceState(null, "", linkWith({ key: ref.key }));
    fill(
      detail,
      valuePanel(ref, () => {
        onDelete();
        detail.focus();
      }),
    );
    detail.scrollIntoView({ block: "nearest" });
  };
  const search = () => {
    current.abort();
    current = new AbortController();
    history.replaceState(
      null,
      "",
      `#/keys?${new URLSearchParams({ q: query.value, type: type.value, db: database.value, layout: layout.value })}`,
    );
    fill(
      results,
      resultList(
        current.signal,
        { query: query.value, type: type.value, db: Number(database.value), isTree: layout.value === "tree" },
        open,
      ),
    );
  };
  /** @param {KeyRef} ref */
  const showCreated = (ref) => {
    search();
    open(ref, search);
  };
  const enterDatabase = async () => {
    search();
    fill(actions);
    fill(actions, await newKeyButton(Number(database.value), showCreated).catch(() => null));
  };
  type.onchange = search;
  layout.onchange = search;
  database.onchange = enterDatabase;
  enterDatabase();
  const key = params.get("key");
  if (key !== null) open({ node: server.members[0].address, db: Number(database.value), key }, search);
  return [
    heading("Keys", actions),
    form("controls search", search, query, type, database, layout, h("button", "primary", "Search")),
    h("div", "browser", results, detail),
  ];
}

/** An escaped byte, such as `\x00` or `\*`, matches itself. @param {string} query */
function toPattern(query) {
  const parts = query.split(/(\\x[\da-fA-F]{2}|\\.)/u);
  const pattern = parts.map((part, index) => (index % 2 ? `\\${parseEscapes(part)}` : encode(part))).join("");
  return parts.some((part, index) => index % 2 === 0 && WILDCARD.test(part)) ? pattern : `*${pattern}*`;
}

/** @param {AbortSignal} signal @param {{query: string, type: string, db: number, isTree: boolean}} filter @param {(ref: KeyRef, onDelete: () => void) => void} open */
function resultList(signal, { query, type, db, isTree }, open) {
  const scan = new Scan(db, [...(query ? ["MATCH", toPattern(query)] : []), ...(type ? ["TYPE", type] : [])]);
  const rows = h("div", { className: "keys scroll", onkeydown: moveFocus });
  const [status, count, more] = [h("div", {}, loading()), h("span"), button("Stop", () => toggle())];
  const seen = new Set();
  const [tree, pageSize] = isTree ? [new PrefixTree(rows), TREE_PAGE_SIZE] : [null, PAGE_SIZE];
  let wanted = pageSize;
  let isRunning = true;

  /** @param {string} node @param {Bytes} key @param {Reply[]} replies Its type, TTL and memory. */
  const add = (node, key, [kind, ttl, memory]) => {
    const type = text(kind);
    if (seen.has(key) || type === "none") return;
    seen.add(key);
    const details = [
      typeName(type),
      typeof memory === "number" && size(memory),
      typeof ttl === "number" && (ttl < 0 ? "no TTL" : `TTL ${duration(ttl)}`),
    ];
    const row = h(
      "button",
      { tabIndex: rows.firstChild ? -1 : 0 },
      code(key),
      h("span", "note", details.filter(Boolean).join(" · ")),
    );
    row.onclick = () => {
      for (const other of rows.querySelectorAll("button")) other.ariaCurrent = other === row ? "true" : null;
      open({ node, db, key }, () => {
        row.remove();
        tree?.count(key, -1);
        rows.querySelector("button")?.setAttribute("tabindex", "0");
        showStatus();
      });
    };
    (tree?.count(key, 1) ?? rows).append(row);
  };
  const showStatus = () => {
    const isComplete = scan.isDone && !isRunning;
    fill(
      count,
      counted(rows.querySelectorAll("button").length, "key"),
      !isComplete && (isRunning ? ", searching…" : " so far"),
    );
    fill(more, isRunning ? "Stop" : "Load more");
    more.hidden = isComplete;
    if (rows.firstChild) fill(status, incomplete(scan.errors));
    else if (!isRunning)
      fill(
        status,
        scan.errors.length > 0
          ? failure(scan.errors[0])
          : empty("No keys found", "Only keys that you may read are listed."),
      );
  };
  const load = async () => {
    isRunning = true;
    while (!scan.isDone && seen.size < wanted && !signal.aborted) {
      showStatus();
      await scan.step(async (node, keys) => {
        const columns = await inspect(node, keys.sort(), db);
        // The user may have fewer permissions on that node than on the serving one.
        for (const [index, key] of keys.entries())
          if (!errorOf(columns[0][index])?.includes("access a key"))
            add(
              node,
              key,
              columns.map((column) => column[index]),
            );
      });
    }
    isRunning = false;
    showStatus();
  };
  const toggle = () => {
    wanted = isRunning ? 0 : seen.size + pageSize;
    if (!isRunning) load();
  };
  // An exact name is found at once, however many keys there are, and even if it looks like a pattern.
  const findExact = async () => {
    if (!query) return;
    const { node, reply } = await routed(server.members[0].address, ["TYPE", parseEscapes(query)], db);
    if (!errorOf(reply) && (!type || type === text(reply)))
      add(node, parseEscapes(query), (await inspect(node, [parseEscapes(query)], db)).flat());
  };
  findExact().then(load, load);
  return [status, rows, h("footer", "note", count, more)];
}

/** The types, TTLs and memory of keys. A list is empty if the user lacks its command. @param {string} node @param {Bytes[]} keys @param {number} db */
function inspect(node, keys, db) {
  const ask = (/** @type {string[]} */ command) =>
    batch(
      node,
      keys.map((key) => [...command, key]),
      db,
    );
  return Promise.all([
    ask(["TYPE"]),
    session.may("ttl") ? ask(["TTL"]) : [],
    session.may("memory|usage") ? ask(["MEMORY", "USAGE"]) : [],
  ]);
}

/** The keys are one tab stop; the arrow keys move among them. @param {KeyboardEvent} event */
function moveFocus(event) {
  const rows = [...document.querySelectorAll(".keys :is(button, summary)")].filter((row) => row.checkVisibility());
  const index = rows.findIndex((row) => row.matches(":focus"));
  const next = { ArrowDown: rows[index + 1], ArrowUp: rows[index - 1] }[event.key];
  if (next instanceof HTMLElement) {
    event.preventDefault();
    next.focus();
  }
}
