// The frame around the views: navigation, the deployment's health, the theme.

import { call, endSession, infoRows, request, server } from "./api.js";
import { fill, h, poll, refresh } from "./dom.js";
import { confirmDiscard, drafts } from "./editor.js";
import { clip, counted, duration } from "./format.js";
import { latestFindings, mayCheck, watchFindings, worstFinding } from "./health.js";
import { commandLine } from "./views/command-line.js";
import { diagnosis } from "./views/diagnosis.js";
import { keys } from "./views/keys.js";
import { misses } from "./views/misses.js";
import { overview } from "./views/overview.js";
import { topology } from "./views/topology.js";
import { badge, button, messageOf, notice, select } from "./widgets.js";

const PAGES = [
  { path: "#/overview", title: "Overview", view: overview },
  { path: "#/topology", title: "Topology", view: topology, onSentinels: true },
  { path: "#/misses", title: "Misses", view: misses },
  { path: "#/diagnosis", title: "Diagnosis", view: diagnosis },
  { path: "#/keys", title: "Keys", view: keys },
  { path: "#/command-line", title: "Command line", view: commandLine, onSentinels: true },
];

export function showShell() {
  const pages = PAGES.filter((page) => server.mode !== "sentinel" || page.onSentinels);
  const home = pages.find((page) => page.view === keys && !server.may_run_info) ?? pages[0];
  const links = pages.map((page) => h("a", { href: page.path }, page.title));
  const [health, banners, main] = [h("span"), h("div", "banners"), h("main", { tabIndex: -1 })];
  const logOut = async () => {
    if (await confirmDiscard(main)) await request("DELETE session").finally(() => endSession("logout"));
  };
  const bar = h(
    "header",
    "bar",
    h("span", "brand", h("img", { src: "icon.svg", alt: "" }), "Russet"),
    h("nav", { className: "tabs", ariaLabel: "Pages" }, links),
    h("div", "controls", health, button("Log out", logOut)),
  );
  const identity = `Russet ${server.version} · ${server.mode} · served by ${server.members[0].address} · user ${server.user}`;
  fill(
    document.body,
    button("Skip to content", () => main.focus(), "skip"),
    bar,
    banners,
    main,
    h("footer", "note", identity, themeMenu()),
  );

  let visit = new AbortController();
  const navigate = () => {
    visit.abort();
    visit = new AbortController();
    const [path, query] = location.hash.split("?");
    const page = pages.find((page) => page.path === path) ?? home;
    const focusedId = document.activeElement?.id;
    for (const link of links) link.ariaCurrent = link.hash === page.path ? "page" : null;
    for (const dialog of document.querySelectorAll("dialog")) dialog.close();
    document.title = `${page.title} · Russet`;
    fill(main, page.view(visit.signal, new URLSearchParams(query)));
    (focusedId ? document.getElementById(focusedId) : main.querySelector("input"))?.focus();
  };
  addEventListener("hashchange", async ({ oldURL, newURL }) => {
    if (drafts(document).length > 0) {
      // The URL describes the current view until the user agrees to leave it.
      history.replaceState(null, "", oldURL);
      if (!(await confirmDiscard(document))) return;
      history.replaceState(null, "", newURL);
    }
    navigate();
  });
  addEventListener("beforeunload", (event) => {
    if (drafts(document).length > 0) event.preventDefault();
  });
  navigate();

  watchFindings();
  poll(new AbortController().signal, 1000, async () => {
    try {
      Object.assign(server, await request("GET state"));
      const found = problems(await downMasters());
      refresh(health, healthBadge(found));
      refresh(banners, banner(found));
    } catch (error) {
      refresh(health, badge("critical", "Disconnected"));
      const advice = server.mode === "cluster" && " The console of any other node shows the same cluster.";
      refresh(banners, notice("critical", `${messageOf(error)}. Retrying.`, advice));
    }
  });
}

/** @param {Problem[]} found */
function healthBadge([worst]) {
  if (worst) return badge(worst.tone, worst.label);
  return mayCheck() && latestFindings() === null ? badge("neutral", "Checking") : badge("good", "Online");
}

/** One banner for all problems, because most are effects of the same failure. @param {Problem[]} found */
function banner(found) {
  const messages = found.map(({ message }) => message).filter(Boolean);
  return (
    found.length > 0 &&
    notice(
      found[0].tone,
      messages.map((message) => h("span", "line", message)),
    )
  );
}

/** The most severe first. @param {string[]} masters */
function problems(masters) {
  /** @type {Problem[]} */
  const found = [];
  const myself = server.members[0].address;
  const down = server.members.filter((member) => !member.is_linked).map((member) => member.address);
  if (server.blocked_seconds > 0) {
    found.push({
      tone: "critical",
      label: "Blocked",
      message: `The event loop of ${myself} has been blocked for ${duration(server.blocked_seconds)}.`,
    });
  }
  if (server.unready_cause) {
    found.push({ tone: "critical", label: "Not ready", message: `${myself} is not ready: ${server.unready_cause}.` });
  }
  if (masters.length > 0) {
    found.push({
      tone: "critical",
      label: `${counted(masters.length, "master")} down`,
      message: `Monitored masters are down: ${clip(masters.join(", "))}.`,
    });
  }
  const finding = worstFinding();
  if (finding?.tone === "critical") found.push(finding);
  if (down.length > 0) {
    const unnamed = down.filter((address) => address !== finding?.unreachableNode);
    found.push({
      tone: "warning",
      label: `${counted(down.length, "node")} down`,
      message: unnamed.length > 0 && `No response from ${clip(unnamed.join(", "))}.`,
    });
  }
  if (finding?.tone === "warning") found.push(finding);
  if (!server.may_contact_peers && server.members.length > 1) {
    const message = `Only ${myself} is queried: the cluster bus is not authenticated, so your password is not sent to other nodes. Set cluster-bus-secret and cluster-bus-require-auth, or tls-cluster.`;
    found.push({ tone: "warning", label: "This node only", message });
  }
  return found;
}

/** The names of a sentinel's failed masters. */
async function downMasters() {
  if (server.mode !== "sentinel" || !server.may_run_info) return [];
  const info = await call(server.members[0].address, ["INFO", "sentinel"]).catch(() => null);
  return infoRows(info, /^master\d/).flatMap(({ values }) => (values.status === "ok" ? [] : [values.name]));
}

function themeMenu() {
  const { dataset } = document.documentElement;
  const menu = select("Theme", Object.entries({ auto: "System theme", light: "Light", dark: "Dark" }), dataset.theme);
  menu.onchange = () => {
    dataset.theme = menu.value;
    localStorage.setItem("theme", menu.value);
    dispatchEvent(new Event("themechange"));
  };
  matchMedia("(prefers-color-scheme: dark)").onchange = () => dispatchEvent(new Event("themechange"));
  return menu;
}
