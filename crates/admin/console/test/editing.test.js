// The console changes only the data that it shows, and reports what has happened.

import assert from "node:assert/strict";
import { beforeEach, test } from "node:test";
import { eventually, SECURE_BUS, startCluster, startNode } from "./harness.js";
import { enter, follow, logIn, openKey, page, press, see } from "./page.js";

const server = await startNode();
const { cli } = server;
const stringValue = page.getByLabel("String value");
const ttlInput = page.getByLabel("TTL in seconds");
const dialog = page.locator("dialog");

beforeEach(async () => {
  await page.unrouteAll({ behavior: "ignoreErrors" });
  // Unsaved input would make the browser ask before it leaves the page.
  await page.evaluate(() => document.body.replaceChildren());
  await page.goto("about:blank");
  await cli("FLUSHALL");
});

/** @param {string} key */
async function visitKey(key, url = server.url) {
  await page.goto("about:blank");
  await page.goto(`${url}/#/keys`);
  await openKey(key);
  await page.locator(".facts").waitFor();
}

/** Presses a button, and confirms its question. @param {string} name */
async function confirm(name, answer = name, within = "main") {
  await press(name, within);
  await press(answer, "dialog");
}

/** Enters a command, and returns its output. @param {string} line @param {() => Promise<void>} [answer] Handles the confirmation. */
async function type(line, answer) {
  const count = await page.locator(".transcript > div").count();
  await enter("Command", line);
  await answer?.();
  const output = page.locator(".transcript > div").nth(count).locator("pre").last();
  await output.filter({ hasNotText: /^…$/ }).waitFor();
  return `${await output.textContent()}`;
}

/** @param {number} index */
const row = (index) => `.elements tbody tr:nth-child(${index + 1})`;

/** Runs `action` just before the page's command that contains `word`. @param {string} word @param {() => Promise<unknown>} action */
const before = (word, action) =>
  page.route("**/api/commands", async (route) => {
    if (route.request().postData()?.includes(word)) await action();
    await route.continue();
  });

/** Logs in as a new user on a new server. @param {string} rules */
async function startRestricted(rules) {
  const node = await startNode({ requirepass: "secret" });
  await node.cli(`ACL SETUSER ann on >pw ~* ${rules}`);
  await page.goto(`${node.url}/#/keys`);
  await logIn("ann", "pw");
  await page.getByLabel("Search keys").waitFor();
  return node;
}

test("the command line keeps its database across pages, and names it", async () => {
  for (const db of [0, 3]) await cli(`-n ${db} SET cfg ${db}`);
  await page.goto(`${server.url}/#/command-line`);
  await type("SELECT 3");
  assert.match(await type("SELECT 99"), /No such database/);
  await follow("Overview");
  await see("Uptime");
  await follow("Command line");
  let question = "";
  await type("FLUSHDB", async () => {
    question = await dialog.innerText();
    await press("Run", "dialog");
  });
  assert.deepEqual([await cli("GET cfg"), await cli("-n 3 DBSIZE")], ["0", "0"]);
  assert.match(question, new RegExp(`:${server.port}, database 3`));
  await see(`:${server.port}[3]>`, "form");
  await see(`:${server.port}[3]> FLUSHDB`, ".transcript");
});

test("a switch of the database closes the open key", async () => {
  for (const db of [0, 3]) await cli(`-n ${db} SET cfg ${db}`);
  await cli("-n 3 SET cfg:other 3");
  await visitKey("cfg");
  await page.getByLabel("Database").selectOption("3");
  await see("cfg:other", ".keys");
  assert.equal(await page.getByRole("button", { name: "Delete" }).count(), 0);
  await openKey("cfg");
  await press("Delete");
  await see(`:${server.port}, database 3`, "dialog");
  await press("Delete", "dialog");
  await see("Deleted.");
  assert.deepEqual([await cli("GET cfg"), await cli("-n 3 EXISTS cfg")], ["0", "0"]);
});

test("Remove removes its own row of a list, unless the rows have shifted", async () => {
  const elements = async () => (await cli("LRANGE queue 0 -1")).replaceAll("\n", " ");
  await cli("RPUSH queue a b a c");
  await visitKey("queue");
  await page.locator(row(3)).waitFor();
  await cli("RPUSH queue a");
  await confirm("Remove", "Remove", row(2));
  await page.locator(".notice.good").waitFor();
  assert.equal(await elements(), "a b c a", "an element that is appended shifts no row");

  await see(/^a$/, row(3));
  await cli("LPUSH queue z y x");
  await confirm("Remove", "Remove", row(3));
  await see("Not removed: the key has changed");
  await press("Edit", row(3));
  await dialog.getByLabel("Value").fill("edited");
  await press("Save", "dialog");
  await see("Not saved: the key has changed", "dialog");
  await press("Cancel");
  assert.equal(await elements(), "x y z a b c a", "index 3 holds an equal element");

  await press("Refresh");
  await before("EVAL", () => cli("LPUSH queue w"));
  await confirm("Remove", "Remove", row(6));
  await see("Not removed: the key has changed");
  assert.equal(await elements(), "w x y z a b c a", "the list has shifted after the check of the page");
});

test("Remove of the first of equal elements spares the others if a consumer pops it", async () => {
  await cli("RPUSH queue a b a c");
  await visitKey("queue");
  await before("LREM", () => cli("LPOP queue"));
  await confirm("Remove", "Remove", row(0));
  await see("Not removed: the key has changed");
  assert.equal(await cli("LRANGE queue 0 -1"), "b\na\nc");
});

test("a dialog asks before Escape discards its input, and stays open during its save", async () => {
  await cli("HSET session token a");
  await visitKey("session");
  await press("Edit");
  await page.keyboard.press("Escape");
  await dialog.waitFor({ state: "detached" });
  await press("Edit");
  await dialog.getByLabel("Value").fill("b");
  await page.keyboard.press("Escape");
  await see("Not saved: Value");
  await press("Cancel", "dialog:has-text('Discard')");
  let canCancel = true;
  await before("HSETEX", async () => {
    await page.keyboard.press("Escape");
    canCancel = (await dialog.count()) !== 1 || (await dialog.getByText("Cancel").isEnabled());
  });
  await press("Save", "dialog");
  await see("Saved.");
  assert.deepEqual([canCancel, await cli("HGET session token")], [false, "b"]);
});

test("a value cannot be typed into during its save, and a typed TTL outlasts a failed load", async () => {
  await cli("SET cfg old");
  await visitKey("cfg");
  await stringValue.fill("new");
  let isEditable = true;
  await before("IFEQ", async () => {
    isEditable = await stringValue.isEditable();
  });
  await confirm("Save", "Overwrite");
  await see("Saved.");
  assert.deepEqual([isEditable, await stringValue.isEditable()], [false, true]);

  await ttlInput.fill("5000");
  await page.route("**/api/commands", (route) => route.abort());
  await press("Refresh");
  await see(/^No response from \S+$/, "main");
  assert.equal(await ttlInput.inputValue(), "5000");
});

test("saving a field keeps a TTL that it got after it was loaded", async () => {
  await cli("HSET session token a");
  await visitKey("session");
  await press("Edit");
  await cli("HEXPIRE session 9000 FIELDS 1 token");
  await press("Save", "dialog");
  await see("Saved.");
  assert.ok(Number(await cli("HTTL session FIELDS 1 token")) > 8000);
});

test("a user without EVAL and HSETEX can make the changes that are safe without them", async () => {
  const node = await startRestricted("+@read +@write -hsetex");
  await node.cli("RPUSH queue a b a");
  await node.cli("HSET session plain a expiring a");
  await openKey("queue");
  await confirm("Remove", "Remove", row(2));
  await see("needs the EVAL command");
  await confirm("Remove", "Remove", row(1));
  await see("Removed.");
  assert.equal(await node.cli("LRANGE queue 0 -1"), "a\na");
  await openKey("session");
  await see("expiring", ".elements");
  await node.cli("HEXPIRE session 9000 FIELDS 1 expiring");
  for (const [field, message] of Object.entries({ plain: "Saved.", expiring: "needs the HSETEX command" })) {
    await press("Edit", `tr:has-text('${field}')`);
    await dialog.getByLabel("Value").fill("b");
    await press("Save", "dialog");
    await see(message);
  }
  assert.equal(await node.cli("HMGET session plain expiring"), "b\na");
  assert.equal(await node.cli("ACL LOG"), "");
});

test("saving the value or the TTL keeps what was typed for the other", async () => {
  await cli("SET cfg old");
  await visitKey("cfg");
  await stringValue.fill("new");
  await ttlInput.fill("5000");
  await confirm("Set TTL");
  await page.locator(".notice.good").waitFor();
  assert.equal(await stringValue.inputValue(), "new");
  await see("Still unsaved: String value");
  assert.equal(await cli("GET cfg"), "old");
  await ttlInput.fill("9000");
  await confirm("Save", "Overwrite");
  await see("Still unsaved: TTL");
  assert.equal(await cli("GET cfg"), "new");
  assert.ok(Number(await cli("TTL cfg")) <= 5000);
  await confirm("Set TTL");
  await see(/^2h/, ".facts");
  await see("TTL saved.");
  assert.equal(await page.getByText("Still unsaved").count(), 0);
  assert.ok(Number(await cli("TTL cfg")) > 5000);
  await follow("Overview");
  await see("Uptime");
});

test("unsaved input is discarded only after a confirmation", async () => {
  await cli("MSET cfg old cfg:other other");
  await visitKey("cfg");
  await stringValue.fill("new");
  const openOther = () => page.locator(".keys").getByText("cfg:other").click();
  for (const leave of [
    openOther,
    () => press("Refresh"),
    () => page.getByLabel("Database").selectOption("3"),
    () => follow("Overview"),
    () => press("Log out"),
  ]) {
    await leave();
    await see("Not saved: String value", "dialog");
    await press("Cancel");
    await dialog.waitFor({ state: "detached" });
    assert.equal(await stringValue.inputValue(), "new");
    assert.equal(await page.getByLabel("Database").inputValue(), "0");
    assert.match(page.url(), /#\/keys\?.*db=0.*key=cfg$/);
  }
  const isUnloadGuarded = () => page.evaluate(() => !dispatchEvent(new Event("beforeunload", { cancelable: true })));
  assert.ok(await isUnloadGuarded());
  await openOther();
  await press("Discard");
  await see("cfg:other", "h2");
  assert.ok(!(await isUnloadGuarded()));
  await stringValue.fill("new");
  await follow("Overview");
  await press("Discard");
  await see("Uptime");
  assert.equal(await cli("MGET cfg cfg:other"), "old\nother");
});

test("a change of a key that has expired says so", async () => {
  for (const [name, answer] of [["Set TTL"], ["Remove TTL"], ["Delete"], ["Save", "Overwrite"]]) {
    await cli("SET cfg old EX 9000");
    await visitKey("cfg");
    await see("Remove TTL");
    await cli("PEXPIRE cfg 0");
    if (name === "Set TTL") await ttlInput.fill("5000");
    if (name === "Save") await stringValue.fill("new");
    await confirm(name, answer);
    assert.match(await page.locator("main .notice").innerText(), /^Not \w+: the key has expired or was deleted/);
    assert.equal(await cli("EXISTS cfg"), "0");
    await see("This key does not exist");
  }
  assert.equal(await stringValue.inputValue(), "new");
});

test("the key list follows changes of the open key", async () => {
  await cli("SADD tags a");
  await visitKey("tags");
  await ttlInput.fill("100000");
  await confirm("Set TTL");
  await see("TTL 1d 3h", ".keys");
  await confirm("Remove");
  await see("No keys found");
  await cli("SADD tags b");
  await press("Refresh");
  await see("no TTL", ".keys [aria-current]");
});

test("names with backslashes, brackets and question marks are found and created as typed", async () => {
  const names = ["App\\Models\\User:1", "App\\names:1", "form:arr[0]:x", "/page?id=1&a"];
  for (const name of [...names, "user:1", "user:3"]) await cli("SET", name, "v");
  await page.goto(`${server.url}/#/keys`);
  for (const [query, name] of [
    [names[0], names[0]],
    ["App\\Models\\*", names[0]],
    ["App\\\\Models", names[0]],
    ["App\\names", names[1]],
    ["arr[0]", names[2]],
    ["page?id", names[3]],
    ["user:[12]", "user:1"],
  ]) {
    await enter("Search keys", query);
    await see(/^\d+ keys?$/);
    assert.deepEqual(await page.locator(".keys code").allInnerTexts(), [name.replaceAll("\\", "\\\\")], query);
  }
  await press("New key");
  await dialog.getByLabel("Name").fill("App\\Models\\names\\x41");
  await dialog.getByLabel("Value").fill("not JSON");
  await dialog.locator("select").selectOption({ label: "JSON" });
  await press("Save", "dialog");
  await see("Not saved: ", "dialog");
  await dialog.locator("select").selectOption({ label: "String" });
  await press("Save", "dialog");
  await dialog.waitFor({ state: "detached" });
  assert.equal(await cli("GET App\\Models\\namesA"), "not JSON");
});

test("text stays text, and an editor says why it is read-only", async () => {
  await cli("SET long", "中".repeat(30_000));
  await visitKey("long");
  const cell = page.locator(".elements td:nth-child(2)");
  assert.equal(await cell.textContent(), "中".repeat(21_845));
  await see("Read-only: the string is longer than 64 KiB");
  await press("Next");
  await see("Page 2");
  assert.equal(await cell.textContent(), "中".repeat(8155));

  await cli("EVAL", "redis.call('SET', KEYS[1], 'é\\255\\nü')", "1", "damaged");
  await openKey("damaged");
  assert.equal(await stringValue.inputValue(), "é\\xff\nü");
  await stringValue.fill("é\\xff\nö");
  await confirm("Save", "Overwrite");
  await see("Saved.");
  assert.equal(await cli("--no-raw GET damaged"), '"\\xc3\\xa9\\xff\\n\\xc3\\xb6"');

  await cli("JSON.SET document $", '["👩\u200d💻"]');
  await openKey("document");
  assert.equal(await page.getByLabel("JSON value").inputValue(), '[\n  "👩\u200d💻"\n]');
  await page.getByLabel("JSON value").fill("[");
  await confirm("Save", "Overwrite");
  await see("Not saved: ");
  await page.getByLabel("JSONPath").fill("$[0]");
  await confirm("Show", "Discard");
  await see("Read-only: only the path $ is editable");

  const node = await startRestricted("+@read");
  await node.cli("SET cfg v");
  await openKey("cfg");
  await see("Read-only: user ann may not run SET");
});

test("the command line says what it refuses, and how much of a reply it omits", async () => {
  await cli("EVAL", "for i = 1, 30000 do redis.call('RPUSH', KEYS[1], 'element-' .. i) end", "1", "queue");
  await page.goto(`${server.url}/#/command-line`);
  assert.match(await type("CLIENT SETNAME me"), /not available/);
  const [, last, missing] = /(\d+)"\n… ([\d,]+) of 30,000 lines not shown$/.exec(await type("LRANGE queue 0 -1")) ?? [];
  assert.equal(Number(last) + Number(missing?.replace(",", "")), 30_000);
});

test("the command line runs the command that was typed, and no part or join of others", async () => {
  await cli("MSET", "user:山田\u3000太郎", "1", "user:山田", "2", "keep", "3");
  await page.goto(`${server.url}/#/command-line`);
  await type("DEL user:山田\u3000太郎", () => press("Run", "dialog"));
  assert.equal(await cli("EXISTS", "user:山田\u3000太郎"), "0");
  const input = page.getByLabel("Command", { exact: true });
  await page.keyboard.type("PING");
  assert.equal(await input.inputValue(), "PING", "typing continues after a confirmation");
  /** @param {string} text */
  const isPasteAllowed = (text) =>
    input.evaluate((element, text) => {
      const clipboardData = new DataTransfer();
      clipboardData.setData("text/plain", text);
      return element.dispatchEvent(new ClipboardEvent("paste", { clipboardData, cancelable: true }));
    }, text);
  assert.ok(await isPasteAllowed("GET keep\n"));
  assert.ok(!(await isPasteAllowed("DEL tmp\nGET keep")));
  await see("Not pasted");
  assert.equal(await cli("DBSIZE"), "2");
});

test("Remove and Delete spare what has replaced the data that is shown", async () => {
  await cli("HSET locks job owner-a");
  await visitKey("locks");
  await see("owner-a", ".elements");
  await cli("HSET locks job owner-b");
  await confirm("Remove");
  await see("Not removed: the key has changed");
  assert.equal(await cli("HGET locks job"), "owner-b");
  await cli("SET locks text");
  await confirm("Delete");
  await see("Not deleted: the key has changed");
  assert.equal(await cli("GET locks"), "text");
});

test("a native bitmap and a path hash are shown in pages", async () => {
  await cli("CONFIG SET bitmap-default-roaring yes");
  await cli("EVAL", "for i = 1, 101 do redis.call('SETBIT', KEYS[1], i * 1001, 1) end", "1", "bits");
  await cli("EVAL", "for i = 10, 30 do redis.call('PHSET', KEYS[1], '/' .. i, 'FIELDS', 1, 'f', i) end", "1", "tree");
  await cli("CONFIG SET bitmap-default-roaring no");
  for (const [key, first, last] of [
    ["bits", "1001", "101101"],
    ["tree", "/10 f=10", "/30 f=30"],
  ]) {
    const cells = async () => (await page.locator(`${row(0)} code`).allInnerTexts()).join(" ");
    await visitKey(key);
    await see("Page 1");
    assert.equal(await cells(), first);
    await press("Next");
    await see("Page 2");
    assert.equal(await cells(), last);
  }
});

test("names that differ only in blank characters look different", async () => {
  for (const name of ["cfg", "cfg ", "cfg\u00a0a", "cfg a", "cfg\ufe0f"]) await cli("SET", name, "v");
  await page.goto(`${server.url}/#/keys`);
  await see("5 keys");
  const names = await page.locator(".keys code").allInnerTexts();
  assert.deepEqual(names.sort(), ["cfg", "cfg a", "cfg\\x20", "cfg\\xc2\\xa0a", "cfg\\xef\\xb8\\x8f"]);
});

test("a write whose reply is lost is reported as neither saved nor unsaved", async () => {
  await cli("SET cfg old");
  await visitKey("cfg");
  await page.route("**/api/commands", async (route) => {
    await route.fetch();
    await route.fulfill({ status: 504, contentType: "text/html", body: "<h1>Gateway Timeout</h1>" });
  });
  await stringValue.fill("new");
  await confirm("Save", "Overwrite");
  await see(/^127\S+ replied with HTTP status 504. The command may have been executed.$/);
  assert.equal(await cli("GET cfg"), "new");
});

test("in a cluster", async (t) => {
  const nodes = await startCluster(1, SECURE_BUS);
  const masters = nodes.slice(0, 3);
  const { url } = nodes[0];
  // These keys belong to the first, second and third master.
  const keys = ["b", "c", "a"];
  const fill = async () => {
    for (const key of keys) await nodes[0].cli(`SET ${key} value`);
  };

  await t.test("the command line keeps its node across pages, and names it", async () => {
    await fill();
    await page.goto(`${url}/#/command-line`);
    await page.getByLabel("Node").selectOption(nodes[1].address);
    await follow("Overview");
    await see("Nodes up");
    await follow("Command line");
    let question = "";
    await type("FLUSHDB", async () => {
      question = await dialog.innerText();
      await press("Run", "dialog");
    });
    assert.deepEqual(await Promise.all(masters.map((node) => node.cli("DBSIZE"))), ["1", "0", "1"]);
    assert.ok(question.includes(`${nodes[1].address}, database 0`));
  });

  await t.test("browsing is no hit, miss, access or load on a key, unlike a typed command", async () => {
    await fill();
    for (const node of masters) {
      await node.cli("CONFIG SET maxmemory-policy allkeys-lfu lfu-log-factor 0 lfu-decay-time 0");
      await node.cli("HOTKEYS START METRICS 1 NET");
    }
    const frequency = await nodes[0].cli("OBJECT FREQ a");
    const traffic = async () => (await nodes[2].cli("HOTKEYS GET")).split("by-net-bytes")[1];
    const trafficBefore = await traffic();
    assert.match(trafficBefore, /^a$/m);
    for (const node of masters) await node.cli("CONFIG RESETSTAT");
    const lookups = async () => {
      const infos = await Promise.all(masters.map((node) => node.cli("INFO stats")));
      return infos.flatMap((info) => info.match(/keyspace_(hits|misses):[1-9]\d*/g) ?? []);
    };
    await visitKey("a", url);
    await see(/^1 key$/);
    await follow("Diagnosis");
    await follow("Memory");
    await press("Analyze");
    await see("All 3 keys");
    await page.locator(".bar").getByText("Checking").waitFor({ state: "detached" });
    assert.deepEqual(await lookups(), []);
    assert.equal(await traffic(), trafficBefore);
    await follow("Command line");
    await type("GET b");
    await follow("Keys");
    await see("3 keys");
    assert.deepEqual(await lookups(), ["keyspace_hits:1"]);
    assert.equal(await nodes[0].cli("OBJECT FREQ a"), frequency);
  });

  await t.test("an open key follows its slot after a failover", async () => {
    await fill();
    await visitKey("a", url);
    await see(nodes[2].address, ".facts");
    const successorPort = /port=(\d+)/.exec(await nodes[2].cli("INFO replication"))?.[1];
    const successor = nodes.find((node) => node.port === Number(successorPort));
    assert.ok(successor);
    await eventually(async () => assert.equal(await successor.cli("DBSIZE"), "1"));
    nodes[2].child.kill("SIGKILL");
    await eventually(async () => assert.equal(await nodes[0].cli("SET a newer"), "OK"));
    await press("Refresh");
    await see(successor.address, ".facts");
    assert.equal(await stringValue.inputValue(), "newer");
    await confirm("Delete");
    await see("Deleted.");
    assert.equal(await successor.cli("DBSIZE"), "0");
  });
});
