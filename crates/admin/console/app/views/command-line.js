import { describeTarget, errorOf, nodes, request, routed, server, session, text } from "../api.js";
import { display, plainText, quote, splitArguments } from "../bytes.js";
import { fill, h } from "../dom.js";
import { truncate } from "../format.js";
import {
  button,
  card,
  confirmAction,
  databaseMenu,
  empty,
  failure,
  form,
  heading,
  loading,
  messageOf,
  select,
} from "../widgets.js";

const ENTRIES_MAX = 200;
const OUTPUT_LENGTH_MAX = 200_000;
const INTRODUCTION =
  "Cluster redirects are followed. ↑ and ↓ recall commands, Tab completes a name, HELP searches the reference.";

/** Where commands run. It lasts as long as the transcript, which shows how it was chosen. */
const target = { node: "", db: 0 };
/** Kept in memory only, because commands may contain secrets. @type {string[]} */
const recalled = [];
const transcript = h(
  "div",
  { className: "transcript", role: "log", ariaLabel: "Output", tabIndex: 0 },
  h("p", "note", INTRODUCTION),
);
const input = h("input", {
  ariaLabel: "Command",
  placeholder: "Type a command",
  autocomplete: "off",
  autocapitalize: "off",
  spellcheck: false,
});

/** @type {View} */
export function commandLine() {
  target.node ||= server.members[0].address;
  // The chosen node stays in the menu even if it has left the cluster.
  const addresses = new Set([...nodes().map(({ address }) => address), target.node]);
  const nodeMenu = select(
    "Node",
    [...addresses].map((address) => [address]),
  );
  const database = databaseMenu();
  const prompt = h("code", "prompt");
  /** @param {Partial<typeof target>} change */
  const retarget = (change) => {
    Object.assign(target, change);
    nodeMenu.value = target.node;
    database.value = `${target.db}`;
    fill(prompt, target.node, server.mode !== "sentinel" && `[${target.db}]`, "> ");
  };
  nodeMenu.onchange = () => retarget({ node: nodeMenu.value });
  database.onchange = () => retarget({ db: Number(database.value) });
  retarget({});
  const reference = h("div", "scroll", loading());
  /** @type {Help[]} */
  let commands = [];
  let position = recalled.length;

  const showHelp = () => {
    const permitted = commands.filter(({ name }) => session.may(name.replace(" ", "|")));
    const matches = search(permitted, input.value.replace(/^help\s+/i, "")).slice(0, 30);
    fill(
      reference,
      matches.length > 0
        ? h("ul", "findings", matches.map(helpEntry))
        : empty("Command reference", "Type a command or a group, such as hash."),
    );
  };
  const loaded = request("GET help").then(
    (all) => {
      commands = all.sort((a, b) => a.name.localeCompare(b.name));
      showHelp();
    },
    (error) => fill(reference, failure(error)),
  );

  /** @param {string} line @returns {Promise<Child>} */
  const execute = async (line) => {
    // The target is read and changed before the first `await`, so that it is the one that the prompt showed.
    const { node, db } = target;
    const words = splitArguments(line);
    const [name, ...rest] = words.map((word) => word.toUpperCase());
    if (name === "SELECT") {
      if (![...database.options].some((option) => option.value === rest.join(" "))) throw new Error("No such database");
      retarget({ db: Number(rest[0]) });
      return "OK";
    }
    await loaded;
    if (name === "HELP") {
      const matches = search(commands, rest.join(" ")).map((help) => `${help.name} ${help.syntax}\n  ${help.summary}`);
      return (
        matches.join("\n") ||
        `HELP takes a command or a group: ${[...new Set(commands.map((help) => help.group))].sort().join(", ")}`
      );
    }
    // An unknown name may be a renamed FLUSHALL.
    const needsConfirmation = find(commands, words)?.needs_confirmation ?? true;
    const question = `Run this ${find(commands, words) ? "" : "unknown "}command?`;
    const detail = [
      h("code", "data", truncate(line, 1000)),
      server.mode === "cluster" && h("span", "note line", "A command with a key runs on the master of that key."),
    ];
    const scope = name === "FLUSHALL" ? `${node}, all databases` : describeTarget(node, db);
    if (needsConfirmation && !(await confirmAction(question, detail, "Run", scope)))
      return h("span", "note", "Cancelled");
    const result = await routed(node, words, db, { is_typed: true });
    return [
      result.node !== node && h("span", "note", `Redirected to ${result.node}\n`),
      h("span", errorOf(result.reply) ? "error" : "", truncate(format(result.reply), OUTPUT_LENGTH_MAX)),
    ];
  };
  const submit = async () => {
    const line = input.value.replace(/^[ \t]+|[ \t]+$/g, "");
    if (!line) return;
    position = recalled.push(line);
    input.value = "";
    const output = h("pre", {}, "…");
    transcript.append(h("div", {}, h("pre", {}, h("span", "prompt", prompt.textContent), line), output));
    if (transcript.childElementCount > ENTRIES_MAX) transcript.firstChild?.remove();
    fill(output, await execute(line).catch((error) => h("span", "error", messageOf(error))));
    transcript.scrollTop = transcript.scrollHeight;
    // After a confirmation, Chromium returns the focus to the input, but not the caret.
    if (input.matches(":focus")) {
      input.blur();
      input.focus();
    }
  };
  // The input would join the lines, and so make the second command the arguments of the first.
  input.onpaste = (event) => {
    if (!/[\r\n]/.test(event.clipboardData?.getData("text").trim() ?? "")) return;
    event.preventDefault();
    transcript.append(h("pre", "error", "Not pasted: the text has several lines. Enter one command at a time."));
    transcript.scrollTop = transcript.scrollHeight;
  };
  input.oninput = showHelp;
  input.onkeydown = (event) => {
    const typed = input.value.toUpperCase();
    const completion = /\S$/.test(typed) && commands.find((help) => help.name.startsWith(typed));
    if (event.key === "ArrowUp" || event.key === "ArrowDown") {
      position = Math.max(0, Math.min(recalled.length, position + (event.key === "ArrowUp" ? -1 : 1)));
      input.value = recalled[position] ?? "";
    } else if (event.key === "Tab" && !event.shiftKey && completion) {
      input.value = `${completion.name} `;
    } else {
      return;
    }
    event.preventDefault();
    showHelp();
  };
  return [
    heading(
      "Command line",
      addresses.size > 1 && nodeMenu,
      database,
      button("Clear", () => fill(transcript)),
    ),
    h(
      "div",
      "terminal",
      h("section", "card", transcript, form("controls search", submit, prompt, input, h("button", "primary", "Run"))),
      card("Help", "", reference),
    ),
  ];
}

/** The subcommand, or else the command. @param {Help[]} commands @param {string[]} words */
function find(commands, words) {
  const names = [words[0], words.slice(0, 2).join(" ")].map((name) => name.toUpperCase());
  return commands.findLast((help) => names.includes(help.name));
}

/** @param {Help[]} commands @param {string} line */
function search(commands, line) {
  const typed = line.trimStart().toUpperCase();
  if (!typed) return [];
  const matches = [
    ...commands.filter((help) => help.name.startsWith(typed)),
    ...commands.filter((help) => help.group.toUpperCase() === typed),
  ];
  const exact = find(commands, typed.split(/\s+/));
  return matches.length === 0 && exact ? [exact] : [...new Set(matches)];
}

/** @param {Help} help */
function helpEntry({ name, syntax, summary, complexity }) {
  return h(
    "li",
    {},
    h("code", {}, h("strong", "prompt", name), ` ${syntax}`),
    h("p", {}, summary),
    h("p", "note", complexity),
  );
}

/** As redis-cli prints a reply; text of several lines, such as INFO, is not quoted. @param {Reply} reply @returns {string} */
function format(reply) {
  if (reply === null) return "(nil)";
  if (typeof reply === "string")
    return (reply.endsWith("\n") && plainText(reply.replaceAll("\r\n", "\n"))?.trimEnd()) || quote(reply);
  if (typeof reply === "number" || "integer" in reply) return `(integer) ${text(reply)}`;
  if (!Array.isArray(reply)) return "error" in reply ? `(error) ${errorOf(reply)}` : display(reply.status);
  const width = `${reply.length}) `.length;
  return (
    reply
      .map((item, index) => `${index + 1}) `.padStart(width) + format(item).replaceAll("\n", `\n${" ".repeat(width)}`))
      .join("\n") || "(empty array)"
  );
}
