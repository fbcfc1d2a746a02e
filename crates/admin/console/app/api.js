// Requests to the serving node, and accessors for command replies.

import { display } from "./bytes.js";

const TIMEOUT_MS = 25_000;
const REDIRECTS_MAX = 5;

/** The latest state of the serving node. The shell fills it before it shows a view. */
export const server = /** @type {ServerState} */ ({});

/** The user's permissions when the page was loaded. */
export const session = { may: (/** @type {string} */ _command) => true };

/** A poll may be refused before the logout has its reply. */
let isLoggingOut = false;

/**
 * @template {keyof Responses} Route
 * @param {Route} route
 * @param {object} [body]
 * @returns {Promise<Responses[Route]>}
 */
export async function request(route, body) {
  const [method, path] = route.split(" ");
  isLoggingOut ||= route === "DELETE session";
  const token = sessionStorage.getItem("token");
  const timeoutMs = route === "GET state" ? TIMEOUT_MS / 5 : TIMEOUT_MS;
  const signal = AbortSignal.timeout(timeoutMs);
  /** @param {string} cause @returns {never} */
  const fail = (cause) => {
    throw new Error(route === "POST commands" ? `${cause}. The command may have been executed.` : cause);
  };
  const failSilent = () =>
    fail(`No response from ${location.host}${signal.aborted ? ` within ${timeoutMs / 1000} seconds` : ""}`);
  const response = await fetch(`api/${path}`, {
    method,
    headers: { "content-type": "application/json", ...(token && { "x-russet-token": token }) },
    body: body && JSON.stringify(body),
    signal,
  }).catch(failSilent);
  const content = await response.text().catch(failSilent);
  if (response.status === 401 && token) endSession(isLoggingOut ? "logout" : "expired");
  // A reverse proxy reports its own errors with a page.
  if (response.headers.get("content-type")?.startsWith("text/html") || content === "")
    fail(`${location.host} replied with HTTP status ${response.status}`);
  if (!response.ok) throw new Error(content.trim());
  return JSON.parse(content);
}

/** Reloading discards everything that the user has seen. @param {"expired" | "logout"} cause */
export function endSession(cause) {
  if (!sessionStorage.getItem("token")) return;
  sessionStorage.removeItem("token");
  sessionStorage.setItem("ended", cause);
  if (cause === "logout") history.replaceState(null, "", location.pathname);
  location.reload();
}

/**
 * Error replies are returned, not thrown.
 * @param {string} node
 * @param {Command[]} commands
 * @param {{is_typed?: boolean}} options Only typed commands count in the cache's statistics.
 */
export async function batch(node, commands, db = 0, options = {}) {
  if (commands.length === 0) return [];
  return request("POST commands", { node, db, commands: commands.map((words) => words.map(String)), ...options });
}

/** @param {string} node @param {Command} command */
export async function call(node, command, db = 0) {
  return checked((await batch(node, [command], db))[0]);
}

/** Follows cluster redirects. @param {string} node @param {Command} command @param {number} db @param {Parameters<typeof batch>[3]} [options] */
export async function routed(node, command, db, options) {
  let commands = [command];
  for (let redirects = 0; ; redirects++) {
    const reply = (await batch(node, commands, db, options))[commands.length - 1];
    const redirect = /^(MOVED|ASK) \d+ (.*):(\d+)$/.exec(errorOf(reply) ?? "");
    if (!redirect || redirects === REDIRECTS_MAX) return { node, reply };
    const [, kind, host, port] = redirect;
    node = `${host || node.slice(0, node.lastIndexOf(":"))}:${port}`;
    commands = kind === "ASK" ? [["ASKING"], command] : [command];
  }
}

/** Returns a test of whether the user may run a command, such as `client|list`. @param {number} [db] @param {Bytes} [key] */
export async function permissions(db, key) {
  const names = new Set(await request("POST permissions", { db, key }));
  return (/** @type {string} */ command) => names.has(command.toLowerCase());
}

/** The members that the console may query, by address. */
export function nodes() {
  return server.members
    .slice(0, server.may_contact_peers ? undefined : 1)
    .sort((a, b) => a.address.localeCompare(b.address, "en", { numeric: true }));
}

/** Names where a command takes effect. @param {string} node @param {number} db */
export const describeTarget = (node, db) => (server.mode === "sentinel" ? node : `${node}, database ${db}`);

/** Runs a command on several nodes, and fails only if all of them fail. @param {Member[]} members @param {Command} command */
export async function callAll(members, command) {
  const results = await Promise.allSettled(
    members.map(async ({ address }) => ({ node: address, reply: await call(address, command) })),
  );
  const replies = results.flatMap((result) => (result.status === "fulfilled" ? [result.value] : []));
  const errors = results.flatMap((result) => (result.status === "rejected" ? [result.reason] : []));
  if (replies.length === 0 && errors.length > 0) throw errors[0];
  return { replies, errors };
}

/** @param {Reply} reply */
export function errorOf(reply) {
  return reply && typeof reply === "object" && "error" in reply ? display(reply.error) : null;
}

/** @param {Reply} reply */
export function checked(reply) {
  const error = errorOf(reply);
  if (error !== null) throw new Error(error);
  return reply;
}

/** Empty for nulls, arrays and errors. @param {Reply | undefined} reply @returns {Bytes} */
export function text(reply) {
  if (!reply || typeof reply !== "object") return String(reply ?? "");
  if ("status" in reply) return reply.status;
  return "integer" in reply ? reply.integer : "";
}

/** @param {Reply | undefined} reply */
export const list = (reply) => (Array.isArray(reply) ? reply : []);

/** @param {Reply} reply */
export function pairs(reply) {
  const items = list(reply).map(text);
  return items.flatMap((item, index) => (index % 2 ? [] : [[item, items[index + 1] ?? ""]]));
}

/** Parses INFO, or with other separators a line such as `a=1,b=2`. @param {Reply} reply @returns {Record<string, Bytes>} */
export function fields(reply, between = "\r\n", within = ":") {
  const entries = text(reply)
    .split(between)
    .filter((entry) => entry.includes(within));
  return Object.fromEntries(
    entries.map((entry) => [entry.slice(0, entry.indexOf(within)), entry.slice(entry.indexOf(within) + 1)]),
  );
}

/** The INFO lines with matching names, parsed. @param {Reply} reply @param {RegExp} pattern */
export function infoRows(reply, pattern) {
  const lines = Object.entries(fields(reply)).filter(([name]) => pattern.test(name));
  return lines.map(([name, line]) => ({ name, line, values: fields(line, ",", "=") }));
}
