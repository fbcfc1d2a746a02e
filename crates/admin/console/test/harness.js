// Starts nodes on loopback. All processes and files are removed when the suite exits.

import { execFile, spawn } from "node:child_process";
import { once } from "node:events";
import { mkdtempSync, rmSync } from "node:fs";
import http from "node:http";
import https from "node:https";
import { createServer } from "node:net";
import { tmpdir } from "node:os";
import { join } from "node:path";
import { text } from "node:stream/consumers";
import { setTimeout as sleep } from "node:timers/promises";
import { fileURLToPath } from "node:url";
import { promisify } from "node:util";

export const ROOT = fileURLToPath(new URL("../../../..", import.meta.url));
export const RUSSET = process.env.RUSSET ?? join(ROOT, "target/debug/russet");
export const DIRECTORY = mkdtempSync(join(tmpdir(), "russet-http-"));
export const TIMEOUT_MS = 60_000;
export const SECURE_BUS = { "cluster-bus-secret": "0123456789abcdef", "cluster-bus-require-auth": "yes" };
export const run = promisify(execFile);

/** @type {import("node:child_process").ChildProcess[]} */
const children = [];
export const stopAll = () => children.splice(0).map((child) => child.kill("SIGKILL"));
process.on("exit", () => {
  stopAll();
  rmSync(DIRECTORY, { recursive: true, force: true, maxRetries: 5 });
});
for (const signal of ["SIGINT", "SIGTERM"]) process.on(signal, () => process.exit(1));

/** @param {string} program @param {string[]} words */
export function launch(program, words) {
  const child = spawn(program, words, { cwd: mkdtempSync(join(DIRECTORY, "process-")), stdio: "ignore" });
  children.push(child);
  child.unref();
  return child;
}

/** Retries until the check stops throwing. @template T @param {() => Promise<T>} check */
export async function eventually(check) {
  for (const deadline = Date.now() + TIMEOUT_MS; ; await sleep(50)) {
    try {
      return await check();
    } catch (error) {
      if (Date.now() > deadline) throw error;
    }
  }
}

/** @param {number} port */
export async function listen(port) {
  const server = createServer().listen(port, "127.0.0.1").unref();
  await once(server, "listening");
  return server;
}

/** An odd port between those of the Rust tests and the ephemeral range. Holding its neighbour reserves it among concurrent suites. */
export function freePort() {
  return eventually(async () => {
    const reservation = 31_100 + 2 * Math.floor(Math.random() * 800);
    await listen(reservation);
    await once((await listen(reservation + 1)).close(), "close");
    return reservation + 1;
  });
}

/** @param {string} url @param {https.RequestOptions & {json?: unknown}} options */
export async function send(url, { json, ...options } = {}) {
  const headers = { "content-type": "application/json", ...options.headers };
  const request = (url.startsWith("https") ? https : http).request(url, {
    method: json ? "POST" : "GET",
    agent: false,
    signal: AbortSignal.timeout(TIMEOUT_MS),
    ...options,
    headers,
  });
  request.end(JSON.stringify(json));
  /** @type {http.IncomingMessage} */
  const response = (await once(request, "response"))[0];
  return { status: response.statusCode, headers: response.headers, body: await text(response) };
}

/** @param {Record<string, string | number>} directives @param {string[]} leading Arguments before the directives. */
export async function startNode(directives = {}, leading = []) {
  const [port, httpPort] = [await freePort(), await freePort()];
  const all = {
    bind: "127.0.0.1",
    save: "",
    "enable-debug-command": "local",
    "http-port": httpPort,
    ...(directives["tls-cluster"] ? { port: 0, "tls-port": port } : { port }),
    ...directives,
  };
  const child = launch(RUSSET, [
    ...leading,
    ...Object.entries(all).flatMap(([name, value]) => [`--${name}`, `${value}`]),
  ]);
  const url = `${directives["http-tls"] ? "https" : "http"}://127.0.0.1:${httpPort}`;
  const login = directives.requirepass ? ["-a", `${directives.requirepass}`, "--no-auth-warning"] : [];
  /** Runs redis-cli; words are split at spaces, further arguments are not. @param {string} words @param {string[]} rest */
  const cli = async (words, ...rest) =>
    (await run("redis-cli", ["-c", "-p", `${port}`, ...login, ...words.split(" "), ...rest])).stdout.trim();
  /** @param {string} path @param {Parameters<typeof send>[1]} [options] */
  const fetch = (path, options) => send(url + path, options);
  await eventually(async () => (all["http-port"] ? fetch("/healthz", { rejectUnauthorized: false }) : cli("PING")));
  return { child, port, httpPort, url, cli, fetch, address: `127.0.0.1:${port}` };
}

/** Three masters, followed by their replicas. @param {number} replicas @param {Record<string, string | number>} directives @param {string[]} toolOptions */
export async function startCluster(replicas, directives = {}, toolOptions = []) {
  const start = async () =>
    startNode({
      "cluster-enabled": "yes",
      "cluster-port": await freePort(),
      "repl-diskless-sync-delay": 0,
      masterauth: directives.requirepass ?? "",
      ...directives,
    });
  const nodes = await Promise.all(Array.from({ length: 3 * (replicas + 1) }, start));
  const options = [`--replicas=${replicas}`, `--password=${directives.requirepass ?? ""}`, "--yes", ...toolOptions];
  await run(RUSSET, ["cluster", "create", ...nodes.map((node) => node.address), ...options]);
  return nodes;
}

/** Creates a self-signed certificate for 127.0.0.1, and returns the paths of its files. */
export async function createCertificate() {
  const [crt, key] = [join(DIRECTORY, "tls.crt"), join(DIRECTORY, "tls.key")];
  const options =
    "req -x509 -newkey ec -pkeyopt ec_paramgen_curve:P-256 -nodes -subj /CN=node -addext subjectAltName=IP:127.0.0.1";
  await run("openssl", [...options.split(" "), "-out", crt, "-keyout", key]);
  return { crt, key };
}
