import { errorOf, nodes, request, routed, server, session, text } from "../api.js";
import { display, plainText, quote, splitArguments } from "../bytes.js";
import { fill, h } from "../dom.js";
import { clip } from "../format.js";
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

/** Kept in memory only, because commands may contain secrets. @type {string[]} */
const recalled = [];
const transcript = h(
  "div",
  { className: "transcript", role: "log", ariaLabel: "Output", tabIndex: 0 },
  h("p", "note", INTRODUCTION),
);

/** @type {View} */
export function commandLine() {
  const node = select(
    "Node",
    nodes().map(({ address }) => [address]),
    server.members[0].address,
  );
  const database = databaseMenu();
  const input = h("input", {
    ariaLabel: "Command",
    placeholder: "Type a command",
    autocomplete: "off",
    autocapitalize: "off",
    spellcheck: false,
  });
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
    await loaded;
    const words = splitArguments(line);
    const [name, ...rest] = words.map((word) => word.toUpperCase());
    if (name === "HELP") {
      const matches = search(commands, rest.join(" ")).map((help) => `${help.name} ${help.syntax}\n  ${help.summary}`);
      return (
        matches.join("\n") ||
        `HELP takes a command or a group: ${[...new Set(commands.map((help) => help.group))].sort().join(", ")}`
      );
    }
    if (name === "SELECT") {
      if (![...database.options].some((option) => option.value === rest.join(" "))) throw new Error("No such database");
      database.value = rest[0];
      return "OK";
    }
    // An unknown name may be a renamed FLUSHALL.
    const needsConfirmation = find(commands, words)?.needs_confirmation ?? true;
    const question = `Run this ${find(commands, words) ? "" : "unknown "}command on ${node.value}?`;
    if (needsConfirmation && !(await confirmAction(question, h("code", "data", clip(line)), "Run")))
      return h("span", "note", "Cancelled");
    const result = await routed(node.value, words, Number(database.value));
    return [
      result.node !== node.value && h("span", "note", `Redirected to ${result.node}\n`),
      h("span", errorOf(result.reply) ? "error" : "", clip(format(result.reply), OUTPUT_LENGTH_MAX)),
    ];
  };
  const submit = async () => {
    const line = input.value.trim();
    if (!line) return;
    position = recalled.push(line);
    input.value = "";
    const output = h("pre", {}, "…");
    transcript.append(h("div", {}, h("pre", {}, h("span", "prompt", `${node.value}> `), line), output));
    if (transcript.childElementCount > ENTRIES_MAX) transcript.firstChild?.remove();
    fill(output, await execute(line).catch((error) => h("span", "error", messageOf(error))));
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
      nodes().length > 1 && node,
      database,
      button("Clear", () => fill(transcript)),
    ),
    h(
      "div",
      "terminal",
      h("section", "card", transcript, form("controls search", submit, input, h("button", "primary", "Run"))),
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
