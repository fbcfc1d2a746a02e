// Components that several views share.

import { server } from "./api.js";
import { displayName } from "./bytes.js";
import { h, linkWith, poll, refresh, styled } from "./dom.js";
import { clip, percent } from "./format.js";

/** @param {string} title @param {Child[]} controls */
export const heading = (title, ...controls) =>
  h("header", "heading", h("h1", {}, title), h("div", "controls", controls));

/** @param {Child} title @param {Child} note @param {Child[]} content */
export const card = (title, note, ...content) =>
  h("section", "card", h("header", {}, h("h2", {}, title), h("div", "note", note)), content);

/** @param {Tone} tone @param {string} label */
export const badge = (tone, label) => h("span", `badge ${tone}`, label);

/** @param {Tone} tone @param {Child[]} content */
export const notice = (tone, ...content) => h("p", { className: `notice ${tone}`, role: "alert" }, content);

/** @param {string} title @param {Child} [detail] */
export const empty = (title, detail) => h("div", "empty", h("strong", {}, title), h("p", {}, detail));

export const loading = () => h("div", { className: "empty loading", role: "status" }, "Loading…");

/** @param {unknown} error */
export const messageOf = (error) => (error instanceof Error ? error.message : String(error));

/** The message of a failed read, for which it does not matter whether the command was executed. @param {unknown} error */
const messageOfRead = (error) => messageOf(error).replace(/\s*The command may have been executed\.$/, "");

/** @param {unknown} error */
export function failure(error) {
  const [message, denial] = messageOfRead(error).split("NOPERM ");
  return denial ? empty("Not permitted", denial) : empty("Unavailable", message);
}

/** @param {unknown[]} errors */
export const incomplete = (errors) =>
  errors.length > 0 &&
  notice("warning", "Some nodes are missing. ", clip([...new Set(errors.map(messageOfRead))].join("; ")));

/** @param {string} label @param {() => unknown} onclick */
export const button = (label, onclick, className = "") => h("button", { type: "button", className, onclick }, label);

/** @param {string} className @param {() => unknown} submit @param {Child[]} content */
export function form(className, submit, ...content) {
  const element = h("form", className, content);
  element.onsubmit = (event) => {
    event.preventDefault();
    submit();
  };
  return element;
}

/** @param {string} label @param {string[][]} options Pairs of value and text. @param {string | null} [value] */
export function select(label, options, value) {
  return h(
    "select",
    { ariaLabel: label },
    options.map(([own, text]) => h("option", { value: own, selected: own === value }, text ?? own)),
  );
}

/** A menu that sets a parameter of the page's URL. @param {URLSearchParams} params @param {string} name @param {string[][]} options */
export function parameterMenu(params, name, options) {
  const menu = select(name, options, params.get(name));
  menu.id = `parameter-${name}`;
  menu.onchange = () => location.assign(linkWith({ [name]: menu.value }));
  return menu;
}

/** @param {string | null} [value] */
export function databaseMenu(value) {
  const menu = select(
    "Database",
    Array.from({ length: server.databases }, (_, db) => [`${db}`, `db ${db}`]),
    value,
  );
  menu.hidden = server.databases < 2 || server.mode === "sentinel";
  return menu;
}

/** @param {string[]} columns A leading `>` aligns a column to the right. @param {Child[][]} rows */
export function table(columns, rows) {
  const classes = columns.map((column) => (column.startsWith(">") ? "number" : ""));
  const head = h(
    "tr",
    {},
    columns.map((column, index) => h("th", classes[index], column.replace(/^>/, ""))),
  );
  const body = rows.map((row) =>
    h(
      "tr",
      {},
      row.map((cell, index) => h("td", classes[index], cell)),
    ),
  );
  return h("div", { className: "scroll", tabIndex: 0 }, h("table", {}, h("thead", {}, head), h("tbody", {}, body)));
}

/** @param {[string, Child][]} entries */
export const facts = (entries) =>
  h(
    "dl",
    "facts",
    entries.map(([name, value]) => h("div", {}, h("dt", {}, name), h("dd", {}, value))),
  );

/** @param {number} share In percent. */
export const meter = (share) => h("span", "meter", styled(h("i"), { "--share": `${share}%` }), percent(share));

/** A key, value or name from the server. @param {Bytes} bytes */
export const code = (bytes, shorten = clip) =>
  h("code", "data", shorten(displayName(bytes)) || h("em", "note", "(empty)"));

/** Renders the parts between backticks as code. @param {string} text */
export const withCode = (text) => text.split("`").map((part, index) => (index % 2 ? h("code", {}, part) : part));

/** @param {Bytes} key @param {number | string} db */
export const keyLink = (key, db) => h("a", { href: `#/keys?${new URLSearchParams({ key, db: `${db}` })}` }, code(key));

/** Content that reloads itself, until a permission is missing: each denial is logged. @param {AbortSignal} signal @param {number} intervalMs @param {() => Promise<Child>} load */
export function live(signal, intervalMs, load, className = "") {
  const element = h("div", className, loading());
  let isDenied = false;
  poll(signal, intervalMs, async () => {
    try {
      if (!isDenied) refresh(element, await load());
    } catch (error) {
      isDenied = messageOf(error).includes("NOPERM");
      refresh(element, failure(error));
    }
  });
  return element;
}

/**
 * Asks before a destructive action. Cancel has the focus.
 * @param {string} title
 * @param {Child} detail
 * @param {string} action
 * @param {string} [target] Where the action takes effect.
 * @returns {Promise<boolean>}
 */
export function confirmAction(title, detail, action, target) {
  const place = target && h("p", "note", `On ${target}`);
  const dialog = h("dialog", { ariaLabel: title }, h("h2", {}, title), place, h("p", {}, detail));
  dialog.append(
    h(
      "div",
      "controls",
      button("Cancel", () => dialog.close()),
      button(action, () => dialog.close("confirmed"), "danger"),
    ),
  );
  document.body.append(dialog);
  dialog.showModal();
  return new Promise((resolve) => {
    dialog.onclose = () => {
      dialog.remove();
      resolve(dialog.returnValue === "confirmed");
    };
  });
}
