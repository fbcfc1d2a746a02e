import { batch, errorOf, routed, server, session, text } from "../api.js";
import { encode, parseEscapes, parseTyped } from "../bytes.js";
import { fill, h, linkWith } from "../dom.js";
import { confirmDiscard } from "../editor.js";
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

/** The database is fixed for the life of the view, so the list and the open key always belong to it. @type {View} */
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
  const db = Number(database.value);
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
  let openKey = params.get("key");
  /** @type {ReturnType<typeof resultList>} */
  let listing;

  /** @param {string} wantedDb */
  const link = (wantedDb) =>
    `#/keys?${new URLSearchParams({ q: query.value, type: type.value, db: wantedDb, layout: layout.value })}`;
  /** @param {Bytes} key @param {string} [node] The node that listed the key. */
  const open = async (key, node) => {
    if (!(await confirmDiscard(detail)) || signal.aborted) return;
    openKey = key;
    history.replaceState(null, "", linkWith({ key }));
    listing.markOpenKey();
    fill(
      detail,
      valuePanel(db, key, (summary) => listing.update(key, summary), node),
    );
    detail.scrollIntoView({ block: "nearest" });
  };
  const search = () => {
    current.abort();
    current = new AbortController();
    history.replaceState(null, "", link(`${db}`));
    if (openKey !== null) history.replaceState(null, "", linkWith({ key: openKey }));
    const filter = { query: query.value, type: type.value, db, isTree: layout.value === "tree" };
    listing = resultList(current.signal, filter, open, (key) => key === openKey);
    fill(results, listing.elements);
  };
  /** @param {Bytes} key */
  const showCreated = (key) => {
    if (signal.aborted) return;
    search();
    open(key);
  };
  type.onchange = search;
  layout.onchange = search;
  database.id = "database";
  database.onchange = () => {
    location.assign(link(database.value));
    // The user may decide to stay in this view.
    database.value = `${db}`;
  };
  search();
  if (openKey !== null) open(openKey);
  newKeyButton(db, showCreated).then(
    (element) => fill(actions, element),
    () => {},
  );
  return [
    heading("Keys", actions),
    form("controls search", search, query, type, database, layout, h("button", "primary", "Search")),
    h("div", "browser", results, detail),
  ];
}

/** A query may be a pattern, or a name that only looks like one, such as `arr[0]` or `App\Models\*`. @param {string} query */
function toPatterns(query) {
  if (!/[\\?[]/.test(query)) return [toPattern(query)];
  return [toPattern(query.replace(/[\\?[]/g, "\\$&")), toPattern(query)];
}

/** An escaped byte, such as `\x00` or `\*`, matches itself. @param {string} query */
function toPattern(query) {
  const parts = query.split(/(\\x[\da-fA-F]{2}|\\.)/u);
  const pattern = parts.map((part, index) => (index % 2 ? `\\${parseEscapes(part)}` : encode(part))).join("");
  return parts.some((part, index) => index % 2 === 0 && WILDCARD.test(part)) ? pattern : `*${pattern}*`;
}

/**
 * @param {AbortSignal} signal
 * @param {{query: string, type: string, db: number, isTree: boolean}} filter
 * @param {(key: Bytes, node: string) => void} open
 * @param {(key: Bytes) => boolean} isOpen
 */
function resultList(signal, { query, type, db, isTree }, open, isOpen) {
  const filters = toPatterns(query).map((pattern) => [
    ...(query ? ["MATCH", pattern] : []),
    ...(type ? ["TYPE", type] : []),
  ]);
  const scan = new Scan(db, filters);
  const rows = h("div", { className: "keys scroll", onkeydown: moveFocus });
  const [status, count, more] = [h("div", {}, loading()), h("span"), button("Stop", () => toggle())];
  /** Includes the rows of keys that have been deleted since. @type {Map<Bytes, HTMLElement>} */
  const seen = new Map();
  const [tree, pageSize] = isTree ? [new PrefixTree(rows), TREE_PAGE_SIZE] : [null, PAGE_SIZE];
  let wanted = pageSize;
  let isRunning = true;

  /** @param {string} node @param {Bytes} key @param {Reply[]} replies Its type, TTL and memory. */
  const add = (node, key, [kind, ttl, memory]) => {
    const type = text(kind);
    if (seen.has(key) || type === "none") return;
    const onclick = () => open(key, node);
    seen.set(
      key,
      h("button", { tabIndex: rows.firstChild ? -1 : 0, ariaCurrent: isOpen(key) ? "true" : null, onclick }),
    );
    showRow(key, { type, ttl, memory });
  };
  /** @param {Bytes} key @param {KeySummary} summary */
  const showRow = (key, { type, ttl, memory }) => {
    const row = seen.get(key);
    if (!row) return;
    const details = [
      typeName(type),
      typeof memory === "number" && size(memory),
      typeof ttl === "number" && (ttl < 0 ? "no TTL" : `TTL ${duration(ttl)}`),
    ];
    fill(row, code(key), h("span", "note", details.filter(Boolean).join(" · ")));
    if (type !== "none" && !row.parentNode) (tree?.count(key, 1) ?? rows).append(row);
    if (type === "none" && row.parentNode) {
      row.remove();
      tree?.count(key, -1);
      rows.querySelector("button")?.setAttribute("tabindex", "0");
    }
  };
  /** @param {Bytes} key @param {KeySummary} summary */
  const update = (key, summary) => {
    showRow(key, summary);
    showStatus();
  };
  const markOpenKey = () => {
    for (const [key, row] of seen) row.ariaCurrent = isOpen(key) ? "true" : null;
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
    if (rows.querySelector("button")) fill(status, incomplete(scan.errors));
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
    for (const key of new Set([encode(query), parseTyped(query)])) {
      const { node, reply } = await routed(server.members[0].address, ["TYPE", key], db);
      if (!errorOf(reply) && (!type || type === text(reply))) add(node, key, (await inspect(node, [key], db)).flat());
    }
  };
  findExact().then(load, load);
  return { elements: [status, rows, h("footer", "note", count, more)], update, markOpenKey };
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
