// The ways in which a browser reaches the console, and how they fail.

import assert from "node:assert/strict";
import { once } from "node:events";
import http from "node:http";
import { test } from "node:test";
import { createCertificate, freePort, startNode } from "./harness.js";
import { logIn, openKey, page, press, see } from "./page.js";

/** @param {Awaited<ReturnType<typeof startNode>>} node @param {string} url */
async function logInAndEdit(node, url) {
  await node.cli("SET cfg old");
  await page.goto(`${url}/#/keys`);
  await logIn("default", "secret");
  await openKey("cfg");
  await page.getByLabel("String value").fill("new");
  await press("Save");
  await press("Overwrite");
  await see("Saved.");
  assert.equal(await node.cli("GET cfg"), "new");
}

test("a key is edited over HTTPS", async () => {
  const { crt, key } = await createCertificate();
  const tls = { "http-tls": "yes", "tls-cert-file": crt, "tls-key-file": key, "tls-ca-cert-file": crt };
  const node = await startNode({ requirepass: "secret", ...tls });
  assert.match(node.url, /^https:/);
  await logInAndEdit(node, node.url);
});

test("behind a reverse proxy with a path prefix", async (t) => {
  const node = await startNode({ requirepass: "secret", "http-console": "yes" });
  const prefix = "/tools/cache";
  /** @type {string[]} */
  const strayPaths = [];
  let isStalled = false;
  const proxy = http.createServer((request, response) => {
    const path = `${request.url}`;
    if (!path.startsWith(`${prefix}/`)) {
      strayPaths.push(path);
      response.writeHead(404).end();
    } else if (isStalled) {
      response.writeHead(200, { "content-type": "application/json" }).write("{");
    } else {
      const headers = { ...request.headers, "x-forwarded-for": "127.0.0.1" };
      const options = { host: "127.0.0.1", port: node.httpPort, path: path.slice(prefix.length), agent: false };
      const upstream = http.request({ ...options, method: request.method, headers }, (reply) => {
        reply.pipe(response.writeHead(Number(reply.statusCode), reply.headers));
      });
      request.pipe(upstream.on("error", () => response.destroy()));
    }
  });
  const port = await freePort();
  await once(proxy.listen(port, "127.0.0.1"), "listening");
  t.after(() => proxy.close().closeAllConnections());

  await t.test("a key is edited, and a logout stays under the prefix", async () => {
    await logInAndEdit(node, `http://127.0.0.1:${port}${prefix}`);
    await press("Log out");
    await logIn("default", "secret");
    await see("Uptime");
    assert.deepEqual(strayPaths, []);
  });

  await t.test("a response that stalls is reported as a timeout", async () => {
    isStalled = true;
    await see("Disconnected");
    await see(`No response from 127.0.0.1:${port} within 5 seconds`, ".banners");
  });
});

test("an expired login changes nothing, and a new one returns to the open key", async () => {
  const node = await startNode({ requirepass: "secret" });
  await node.cli("-n 3 SET cfg old");
  await page.goto(`${node.url}/#/keys?db=3`);
  await logIn("default", "secret");
  await openKey("cfg");
  await press("Delete");
  // The server forgets a session that expires, as it does one that is deleted.
  const token = `${await page.evaluate(() => sessionStorage.getItem("token"))}`;
  await page.route("**/api/commands", async (route) => {
    if (route.request().postData()?.includes("UNLINK"))
      await node.fetch("/api/session", { method: "DELETE", headers: { "x-russet-token": token } });
    // A poll may have been refused first, and have reloaded the page.
    await route.continue().catch(() => {});
  });
  await press("Delete", "dialog");
  await see("Your session has ended");
  await logIn("default", "secret");
  assert.equal(await page.getByLabel("String value").inputValue(), "old");
  assert.equal(await page.getByLabel("Database").inputValue(), "3");
  assert.equal(await node.cli("-n 3 GET cfg"), "old");
});
