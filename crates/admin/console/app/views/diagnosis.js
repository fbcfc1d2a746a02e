import { callAll, fields, infoRows, list, nodes, session, text } from "../api.js";
import { parseEscapes } from "../bytes.js";
import { fill, h, linkWith } from "../dom.js";
import { compact, counted, duration, integer, micros, size, time } from "../format.js";
import {
  button,
  card,
  code,
  empty,
  failure,
  heading,
  incomplete,
  keyLink,
  live,
  loading,
  meter,
  parameterMenu,
  table,
} from "../widgets.js";
import { memory } from "./memory.js";

/** @typedef {(signal: AbortSignal, query: (command: Command) => ReturnType<typeof callAll>) => Child} Tab */

const ROWS_MAX = 200;
const REFRESH_MS = 3000;
const TABS = [
  { id: "hot-keys", title: "Hot keys", view: hotKeys, needs: ["info"] },
  { id: "memory", title: "Memory", view: memory, needs: ["scan", "memory|usage"] },
  { id: "accounts", title: "Accounts", view: accounts, needs: ["info"] },
  { id: "slow-log", title: "Slow log", view: slowLog, needs: ["slowlog|get"] },
  { id: "commands", title: "Commands", view: commands, needs: ["info"] },
  { id: "pauses", title: "Pauses", view: pauses, needs: ["info"] },
  { id: "clients", title: "Clients", view: clients, needs: ["client|list"] },
];

/** @type {View} */
export function diagnosis(signal, params) {
  const tabs = TABS.filter((tab) => tab.needs.every(session.may));
  const current = tabs.find((tab) => tab.id === params.get("tab")) ?? tabs[0];
  if (!current)
    return [heading("Diagnosis"), h("div", "card", empty("Not permitted", "This page needs the INFO command."))];
  const scope = parameterMenu(params, "node", [["", "All nodes"], ...nodes().map((member) => [member.address])]);
  const members = () => nodes().filter((member) => (scope.value ? member.address === scope.value : member.is_linked));
  const links = tabs.map(({ id, title }) =>
    h("a", { id, href: linkWith({ tab: id }), ariaCurrent: id === current.id ? "page" : null }, title),
  );
  return [
    heading("Diagnosis", nodes().length > 1 && current.view !== memory && scope),
    h("nav", { className: "tabs", ariaLabel: "Diagnosis" }, links),
    current.view(signal, (command) => callAll(members(), command)),
  ];
}

/** @type {Tab} */
function hotKeys(signal, query) {
  const load = async () => {
    const { replies, errors } = await query(["INFO", "hotkeys"]);
    /** @param {string} measure @param {string} column @param {typeof size} format */
    const ranking = (measure, column, format) => {
      const keys = replies.flatMap(({ node, reply }) =>
        infoRows(reply, new RegExp(`^hotkey_by_${measure}_`)).map(({ line }) => {
          // The key comes last, and may contain the separators.
          const start = line.indexOf(',key="');
          const values = fields(line.slice(0, start), ",", "=");
          const rate = Number(values[measure]) / Math.max(1, Number(fields(reply).hotkeys_seconds));
          return { node, values, rate, key: parseEscapes(line.slice(start + ',key="'.length, -1)) };
        }),
      );
      if (keys.length === 0)
        return empty("No hot keys", "No recent request for your keys was sampled, or hotkeys-tracking is off.");
      const top = keys.sort((a, b) => b.rate - a.rate).slice(0, 10);
      return table(
        ["Key", column, "Share of node", "Node"],
        top.map(({ node, values, rate, key }) => [
          keyLink(key, values.db),
          format(rate),
          meter(Number(values.percent)),
          node,
        ]),
      );
    };
    const note = "sampled, last 30 to 60 s";
    return [
      incomplete(errors),
      h(
        "div",
        "grid halves",
        card("By requests", note, ranking("requests", ">Requests/s", compact)),
        card("By traffic", note, ranking("bytes", ">Bytes/s", size)),
      ),
    ];
  };
  return live(signal, REFRESH_MS, load, "stack");
}

/** @type {Tab} */
function slowLog(signal, query) {
  const load = async () => {
    const { replies, errors } = await query(["SLOWLOG", "GET", 50]);
    const entries = replies.flatMap(({ node, reply }) =>
      list(reply)
        .map(list)
        .map(([, at, us, words, address, name]) => ({
          at: Number(at),
          row: [
            time(Number(at) * 1000),
            micros(Number(us)),
            code(list(words).map(text).join(" ")),
            code(`${text(name)} ${text(address)}`.trim()),
            node,
          ],
        })),
    );
    const rows = entries
      .sort((a, b) => b.at - a.at)
      .slice(0, ROWS_MAX)
      .map(({ row }) => row);
    return [
      incomplete(errors),
      rows.length > 0
        ? table(["Time", ">Duration", "Command", "Client", "Node"], rows)
        : empty("No slow commands", "Commands that exceed slowlog-log-slower-than appear here."),
    ];
  };
  return card("Slow commands", "the newest 50 of each node", live(signal, REFRESH_MS, load));
}

/** @type {Tab} */
function commands(signal, query) {
  const load = async () => {
    const { replies, errors } = await query(["INFO", "commandstats", "errorstats"]);
    /** The sums of all nodes by name, in descending order of the first figure. @param {string} prefix @param {string[]} figures */
    const sums = (prefix, figures) => {
      /** @type {Map<string, number[]>} */
      const all = new Map();
      for (const { name, values } of replies.flatMap(({ reply }) => infoRows(reply, new RegExp(`^${prefix}`))))
        all.set(
          name.slice(prefix.length),
          figures.map((figure, index) => Number(values[figure]) + (all.get(name.slice(prefix.length))?.[index] ?? 0)),
        );
      const total = [...all.values()].reduce((sum, [first]) => sum + first, 0);
      const rows = [...all].map(([name, own]) => ({ name: code(name), own, share: meter((100 * own[0]) / total) }));
      return rows.sort((a, b) => b.own[0] - a.own[0]).slice(0, ROWS_MAX);
    };
    const calls = sums("cmdstat_", ["usec", "calls", "failed_calls", "rejected_calls"]).map(
      ({ name, share, own: [usec, count, failed, rejected] }) => [
        name,
        share,
        compact(count),
        micros(usec / count),
        compact(failed + rejected),
      ],
    );
    const kinds = sums("errorstat_", ["count"]).map(({ name, share, own: [count] }) => [name, share, integer(count)]);
    const note = "since start or CONFIG RESETSTAT";
    return [
      incomplete(errors),
      h(
        "div",
        "grid halves",
        card("By execution time", note, table(["Command", "Share", ">Calls", ">Per call", ">Errors"], calls)),
        card("Errors by kind", note, kinds.length > 0 ? table(["Kind", "Share", ">Count"], kinds) : empty("No errors")),
      ),
    ];
  };
  return live(signal, REFRESH_MS, load, "stack");
}

/** @type {Tab} */
function accounts(signal, query) {
  const load = async () => {
    const { replies, errors } = await query(["INFO", "memory"]);
    const all = replies.flatMap(({ node, reply }) =>
      infoRows(reply, /^mem_account_/).map(({ name, values }) => ({
        node,
        account: name.slice("mem_account_".length),
        used: Number(values.used),
        budget: Number(values.budget),
      })),
    );
    const rows = [...new Set(all.map((row) => row.account))].map((account) => {
      const [{ used, budget, node }] = all.filter((row) => row.account === account).sort((a, b) => b.used - a.used);
      const share = budget > 0 ? meter(Math.min(100, (100 * used) / budget)) : "";
      return [code(account), size(used), budget > 0 ? size(budget) : "no limit", share, node];
    });
    return [
      incomplete(errors),
      rows.length > 0
        ? table(["Account", ">Used", ">Budget", "Share of budget", "On node"], rows)
        : empty("No accounts", "These nodes do not report memory accounts."),
    ];
  };
  return card(
    "Memory accounts",
    "data and working memory, each on the node that uses most",
    live(signal, REFRESH_MS, load),
  );
}

/** @type {Tab} */
function pauses(signal, query) {
  const load = async () => {
    const { replies, errors } = await query(["INFO", "stalls"]);
    const stalls = replies.flatMap(({ node, reply }) =>
      infoRows(reply, /^stall_(?!worst_)/).map(({ name, values }) => ({
        node,
        cause: name.slice("stall_".length),
        count: Number(values.count),
        worst: Number(values.worst_usec),
      })),
    );
    stalls.sort((a, b) => b.worst - a.worst);
    const total = stalls.reduce((sum, stall) => sum + stall.count, 0);
    const rows = [...new Set(stalls.map((stall) => stall.cause))].map((cause) => {
      const own = stalls.filter((stall) => stall.cause === cause);
      const count = own.reduce((sum, stall) => sum + stall.count, 0);
      return [code(cause), integer(count), meter((100 * count) / total), micros(own[0].worst), own[0].node];
    });
    return [
      incomplete(errors),
      rows.length > 0
        ? table(["Cause", ">Count", "Share", ">Longest", "On node"], rows)
        : empty("No pauses", "No event loop iteration took longer than 1 ms."),
    ];
  };
  return card(
    "Pauses by cause",
    "event loop stalls over 1 ms, since start or CONFIG RESETSTAT",
    live(signal, REFRESH_MS, load),
  );
}

/** CLIENT LIST is expensive with many clients, so this tab is refreshed by hand. @type {Tab} */
function clients(_signal, query) {
  const filter = h("input", { type: "search", placeholder: "Filter, e.g. user=shop", ariaLabel: "Filter clients" });
  const content = h("div", {}, loading());
  const load = async () => {
    const { replies, errors } = await query(["CLIENT", "LIST"]);
    const all = replies.flatMap(({ node, reply }) =>
      text(reply)
        .trim()
        .split("\n")
        .map((line) => ({ node, line, client: fields(line, " ", "=") })),
    );
    all.sort((a, b) => Number(b.client["tot-mem"]) - Number(a.client["tot-mem"]));
    const show = () => {
      const matches = all.filter(({ line }) => line.toLowerCase().includes(filter.value.toLowerCase()));
      const rows = matches
        .slice(0, ROWS_MAX)
        .map(({ node, client }) => [
          client.addr,
          client.name && code(client.name),
          client.user && code(client.user),
          client.cmd,
          client.flags,
          duration(Number(client.age)),
          duration(Number(client.idle)),
          size(Number(client["tot-mem"])),
          node,
        ]);
      fill(
        content,
        incomplete(errors),
        rows.length > 0
          ? table(["Address", "Name", "User", "Last command", "Flags", ">Age", ">Idle", ">Memory", "Node"], rows)
          : empty("No client matches"),
        h("footer", "note", `${integer(rows.length)} of ${counted(matches.length, "client")}, by memory`),
      );
    };
    filter.oninput = show;
    show();
  };
  const reload = () => load().catch((error) => fill(content, failure(error)));
  reload();
  return card("Connections", h("div", "controls", filter, button("Refresh", reload)), content);
}
