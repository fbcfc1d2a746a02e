import assert from "node:assert/strict";
import { once } from "node:events";
import { writeFileSync } from "node:fs";
import { connect } from "node:net";
import { test } from "node:test";
import { DIRECTORY, eventually, freePort, SECURE_BUS, startCluster, startNode, TIMEOUT_MS } from "./harness.js";
import { browser, enter, follow, logIn, openKey, page, press, see } from "./page.js";

const MARKUP = "<img src=x onerror=alert(1)>";

const nodes = await startCluster(1, { requirepass: "secret", ...SECURE_BUS });
const { cli } = nodes[0];

test("a login leads to live figures of the whole cluster", async () => {
  await page.goto(nodes[0].url);
  await logIn("default", "wrong");
  await see("Wrong user name or password");
  await logIn("default", "secret");
  await see("6 of 6");
  await see(/\d [KM]iB/, ".readout");
});

test("a key on another node is found, edited, given a TTL and deleted", async () => {
  await cli("SET greeting hello");
  await follow("Keys");
  await openKey("greet", "greeting");
  await see(nodes[2].address);
  await enter("TTL in seconds", "5000");
  await press("Set TTL", "dialog");
  await see("Saved.");
  const save = async () => {
    await page.getByLabel("String value").fill("grüß dich");
    await press("Save");
    await press("Overwrite");
  };
  await cli("APPEND greeting !");
  await save();
  await see("the key has changed");
  await press("Refresh");
  await press("Discard");
  await see(/^6$/, ".facts");
  await save();
  await see("Saved.");
  await press("Delete");
  await page.keyboard.press("Enter");
  assert.equal(await cli("GET greeting"), "grüß dich", "Enter cancels");
  assert.ok(Number(await cli("TTL greeting")) > 4000);
  await press("Delete");
  await press("Delete", "dialog");
  await see("Deleted.");
  assert.equal(await cli("EXISTS greeting"), "0");
});

test("every type is shown completely, in pages", async () => {
  const writes = {
    APPEND: "e .. string.rep(' ', 504)",
    HSET: "e, string.rep('v', 70)",
    RPUSH: "e",
    SADD: "e",
    ZADD: "i, e",
    XADD: "'*', 'f', e",
    ARSET: "i * 7, e",
    VADD: "'VALUES', 2, i, 1, e",
  };
  for (const [command, words] of Object.entries(writes)) {
    await cli(
      "EVAL",
      `for i = 100, 249 do local e = 'item-' .. i; redis.call('${command}', KEYS[1], ${words}) end`,
      "1",
      command,
    );
    await openKey(command);
    const items = [];
    for (let number = 1; ; number++) {
      await see(`Page ${number}`);
      items.push(...((await page.locator(".elements").innerText()).match(/item-\d+/g) ?? []));
      if (await page.getByRole("button", { name: "Next" }).isDisabled()) break;
      await press("Next");
    }
    assert.deepEqual([items.length, new Set(items).size], [150, 150], command);
  }
  await cli(
    "EVAL",
    "for i = 1, 101 do redis.call('RPUSH', KEYS[1], string.rep('x ', i > 10 and 50000 or 1)) end",
    "1",
    "large",
  );
  await openKey("large");
  await see("Page 1");
});

test("a JSON document is shown, and a large one by path", async () => {
  await cli("JSON.SET", "document", "$", '{"name":"Zoë"}');
  await openKey("document");
  const value = page.getByLabel("JSON value");
  assert.equal(await value.inputValue(), '{\n  "name": "Zoë"\n}');
  await cli("EVAL", "redis.call('JSON.SET', KEYS[1], 'long', cjson.encode(string.rep('x', 300000)))", "1", "document");
  await press("Show");
  await see("Too large to show");
  await page.getByLabel("JSONPath").fill("$.name");
  await press("Show");
  assert.equal(await value.inputValue(), '[\n  "Zoë"\n]');
});

test("a name that looks like a pattern is found, and its JSON string is formatted without loss", async () => {
  const stored = '{"id":12345678901234567890,"tags":[],"text":"a, \\"b\\": {"}';
  await cli("SET", "a:[1]", stored);
  await openKey("a:[1]");
  assert.equal(
    await page.getByLabel("Formatted JSON").inputValue(),
    '{\n  "id": 12345678901234567890,\n  "tags": [],\n  "text": "a, \\"b\\": {"\n}',
  );
  await press("Edit as stored");
  assert.equal(await page.getByLabel("String value").inputValue(), stored);
});

test("adding an element does not revive a key that expires before or during the save", async () => {
  for (const isDuringSave of [false, true]) {
    await cli("HSET expiring a b");
    await openKey("expiring");
    await press("Add field");
    await cli(`PEXPIRE expiring ${isDuringSave ? 1000 : 0}`);
    await page.route("**/api/commands", async (route) => {
      if (route.request().postData()?.includes("HSETNX"))
        await eventually(async () => assert.equal(await cli("EXISTS expiring"), "0"));
      await route.continue();
    });
    await press("Save", "dialog");
    await see("has expired", "dialog");
    await page.unrouteAll({ behavior: "wait" });
    await press("Cancel");
    assert.equal(await cli("EXISTS expiring"), "0");
  }
});

test("keys of the common types are created and edited, and grouped by prefix", async () => {
  /** @param {Record<string, string>} fields */
  const submit = async (fields, error = "") => {
    for (const [name, value] of Object.entries(fields))
      await page.locator("dialog").getByRole("textbox", { name, exact: true }).fill(value);
    await press("Save", "dialog");
    await (error ? see(error, "dialog") : page.locator("dialog").waitFor({ state: "detached" }));
  };
  /** @param {string} label @param {Record<string, string>} fields */
  const create = async (label, fields, error = "") => {
    await press("New key");
    await page.locator("dialog select").selectOption({ label });
    await submit(fields, error);
  };
  await create("String", { Name: "new:string", Value: "ü" });
  await create("Set", { Name: "new:string", Member: "a" }, "already exists");
  await submit({ Name: "new:set" });
  await press("Add member");
  await submit({ Member: "b" });
  await press("Remove", "tr:has(code:text-is('a'))");
  await press("Remove", "dialog");
  await page.locator("tr:has(code:text-is('a'))").waitFor({ state: "detached" });
  await create("Stream", { Name: "new:stream", Field: "f", Value: "v" });
  await see("f=v");
  await create("List", { Name: "new:list", Value: "a" });
  await press("Edit");
  await submit({ Value: "b" });
  await create("Sorted set", { Name: "new:zset", Member: "a", Score: "x" }, "not a valid float");
  await submit({ Score: "0.1" });
  await press("Edit");
  await submit({ Score: "2" });
  await create("Hash", { Name: "new:hash", Field: "f", Value: "a" });
  await press("Edit");
  await cli("HSETEX new:hash EX 9000 FIELDS 1 f other");
  await submit({ Value: "b" }, "has changed");
  await press("Cancel");
  await press("Refresh");
  await see("other", ".elements");
  await press("Edit");
  await submit({ Value: "b" });
  assert.ok(Number(await cli("HTTL new:hash FIELDS 1 f")) > 0);
  await create("JSON", { Name: `new:${MARKUP}:json`, Value: "[1]" });
  await page.getByLabel("JSON value").fill("[2]");
  await press("Save");
  await press("Overwrite");
  await see("Saved.");
  const reads = ["GET new:string", "SMEMBERS new:set", "LINDEX new:list 0", "ZSCORE new:zset a", "HGET new:hash f"];
  assert.deepEqual(await Promise.all(reads.map((line) => cli(line))), ["ü", "b", "b", "2", "b"]);
  assert.equal(await cli("JSON.GET", `new:${MARKUP}:json`), "[2]");

  await page.getByLabel("Layout").selectOption("tree");
  await enter("Search keys", "new:*");
  await page.locator("summary", { hasText: "7 keys" }).click();
  await see(`${MARKUP}:`, "summary");
  await see("Sorted set", ".keys");
});

test("the command line has help, follows redirects and asks before it destroys", async () => {
  await follow("Command line");
  await enter("Command", "help getrange");
  await see("GETRANGE key start end", ".transcript");
  await enter("Command", 'SET "{a}\\xff\\x00" "\\xfe\\r\\n"');
  await see(`Redirected to ${nodes[2].address}`);
  await enter("Command", "flushall");
  await see("all databases", "dialog");
  await press("Cancel");
  await see("Cancelled");
  await enter("Command", "SINTERSTORE SADD {SADD}none");
  await press("Cancel");
  assert.doesNotMatch(await cli("INFO commandstats"), /flushall/);
});

test("markup and binary data stay text in every view", async () => {
  await follow("Keys");
  await openKey("\\xff", "{a}\\xff\\x00");
  assert.equal(await page.getByLabel("String value").inputValue(), "\\xfe\\r\\n");
  await cli("-r 1500 HSET", MARKUP, MARKUP, "value");
  await cli("EVAL", "for i = 1, 1e7 do end", "0", MARKUP);
  await openKey("<img", MARKUP);
  await see(MARKUP, ".elements");
  await cli("SET", `${MARKUP}:1`, "value");
  await follow("Misses");
  await see(`${MARKUP.replace("1", "*")}:*`, "table");
  await follow("Diagnosis");
  await see(MARKUP, "section:has-text('By requests')");
  await follow("Memory");
  await press("Analyze");
  await see(MARKUP, "section:has-text('Biggest keys')");
  await see("Compression is off");
  await cli("CONFIG SET value-compression yes");
  await see(nodes[0].address, "section:has-text('Background CPU')");
  await cli("CONFIG SET value-compression no");
  await follow("Accounts");
  await see(/^client_output$/);
  await follow("Slow log");
  await see(MARKUP, "section:has-text('Slow commands')");
  await cli("NO-SUCH-COMMAND").catch(() => {});
  await follow("Commands");
  await see(/^hset$/, "section:has-text('By execution time')");
  await see(/^ERR$/, "section:has-text('Errors by kind')");
  await follow("Pauses");
  await see(/^command$/);
  const named = connect(nodes[0].port, "127.0.0.1");
  named.write("HELLO 2 AUTH default secret SETNAME <img/src=x>\r\n");
  await once(named, "data");
  await follow("Clients");
  await see("<img/src=x>").finally(() => named.destroy());
  assert.equal(await page.locator("main img").count(), 0);
});

test("tables with long names show all their columns in a desktop window", async () => {
  const name = "storefront_recommendations_by_customer_segment_and_region";
  const node = await startNode({ "slowlog-log-slower-than": 0, "cache-stats-prefixes": `${name}:` });
  await node.cli(`-r 1500 SET ${name}:present value`);
  await node.cli(`-r 1500 GET ${name}:absent`);
  await node.cli(`ACL SETUSER ${name} on nopass ~* +@all`);
  const named = connect(node.port, "127.0.0.1").unref();
  named.write(`HELLO 2 AUTH ${name} any SETNAME ${name}\r\nGET ${name}\r\n`);
  await once(named, "data");
  const tab = await browser.newPage();
  tab.setDefaultTimeout(TIMEOUT_MS);
  await tab.goto(node.url);
  const clipped = [];
  for (const view of ["Topology", "Misses", "Diagnosis", "Slow log", "Clients", "Commands", "Accounts", "Memory"]) {
    await tab.getByRole("link", { name: view, exact: true }).click();
    await tab.locator("a[aria-current]", { hasText: view }).waitFor();
    if (view === "Memory") await tab.getByRole("button", { name: "Analyze" }).click();
    await tab.locator("main table").first().waitFor();
    for (const width of [1024, 1150, 1300, 1920]) {
      await tab.setViewportSize({ width, height: 900 });
      const excess = await tab.evaluate(() =>
        Math.max(...Array.from(document.querySelectorAll(".scroll"), (box) => box.scrollWidth - box.clientWidth)),
      );
      if (excess > 0) clipped.push(`${view} at ${width}: ${excess} pixels`);
    }
  }
  named.destroy();
  await tab.close();
  assert.deepEqual(clipped, []);
});

test("the key list shows size and TTL, and a stream its consumer groups", async () => {
  await cli("XGROUP CREATE jobs workers $ MKSTREAM");
  await cli("XADD jobs * task mail");
  await cli("EXPIRE jobs 100000");
  await follow("Keys");
  await openKey("jobs");
  await see(/Stream · [\d.]+ (Ki)?B · TTL 1d 3h/, ".keys");
  await see(/^1$/, "tr:has-text('workers') td:nth-child(4)");
  await cli("DEL jobs");
});

test("a restricted user sees only its keys", async () => {
  for (const node of nodes) await node.cli("ACL SETUSER shop on >pw %R~shop:* ~shop:{b} +@read +set");
  const keys = ["shop:{a}", "shop:{b}", "shop:{c}"];
  for (const key of keys) await cli(`SET ${key} 1`);
  await press("Log out");
  await logIn("shop", "pw");
  await see(/^3 keys$/);
  assert.deepEqual((await page.locator(".keys code").allInnerTexts()).sort(), keys);
  for (const [key, actions] of Object.entries({ "shop:{a}": ["Refresh"], "shop:{b}": ["Refresh", "Save"] })) {
    await openKey(key);
    await page.getByLabel("String value").waitFor();
    assert.deepEqual(await page.locator("[aria-label=Value] button").allInnerTexts(), actions);
  }
  await follow("Misses");
  await see(/^3$/, "tr:has-text('shop:*') td:nth-child(5)");
  assert.deepEqual(await page.locator("table code").allInnerTexts(), ["shop:*"]);
  await page.getByLabel("node", { exact: true }).selectOption(nodes[0].address);
  await see(/^1$/, "tr:has-text('shop:*') td:nth-child(5)");
  await follow("Diagnosis");
  await see("Analyze");
  assert.deepEqual(await page.locator("main .tabs a").allInnerTexts(), ["Memory"]);
  await follow("Topology");
  await see("Not permitted");
  await cli("ACL DELUSER shop");
  await see("Your session has ended");
  await logIn("default", "secret");
});

test("the topology shows each node's zone, and what the loss of a zone would stop", async () => {
  const judgement = "li:has-text('Loss of a zone')";
  await see("Set availability-zone on every node", judgement);
  for (const [index, node] of nodes.entries()) await node.cli(`CONFIG SET availability-zone zone-${index}`);
  await see("survives", judgement);
  await see("zone-4", `tr:has-text('${nodes[4].address}')`);
  for (const node of nodes.slice(0, 2)) await node.cli("CONFIG SET availability-zone", "<b>west</b>");
  await see('losing zone "<b>west</b>" stops the cluster', judgement);
  await see("russet cluster spread", judgement);
  for (const node of nodes) await node.cli("CONFIG SET availability-zone", "");
});

test("the topology shows a running migration, and the failover of a killed master", async () => {
  await cli("DEBUG SLOTMIGRATION PREVENT-PAUSE 1");
  await cli(`CLUSTER MIGRATESLOTS SLOTSRANGE 0 99 NODE ${await nodes[1].cli("CLUSTER MYID")}`);
  await see("1 migration running");
  await cli("CLUSTER CANCELSLOTMIGRATIONS");
  nodes[2].child.kill("SIGKILL");
  await see(`replaced ${nodes[2].address} as master`);
  await see("1 node down");
  await see("unreachable", `tr:has-text('${nodes[2].address}')`);
  await see(nodes[2].address, ".findings");
  await eventually(async () => assert.equal(await cli("GET shop:{a}"), "1"));
  await follow("Keys");
  await see("shop:{a}");
  await follow("Overview");
  await see("Failover at");
  await see("history is missing");
  await follow("Topology");
  for (const node of nodes.slice(3)) node.child.kill("SIGKILL");
  await see("Shard 3 is down", ".slots");
  nodes[0].child.kill("SIGKILL");
  await see("Disconnected");
});

test("a console that is opened after a master's crash", async (t) => {
  const cluster = await startCluster(1, SECURE_BUS);
  const [crashed, serving] = cluster;
  const successorPort = /port=(\d+)/.exec(await crashed.cli("INFO replication"))?.[1];
  const successor = cluster.find((node) => node.port === Number(successorPort));
  assert.ok(successor);
  // The survivors need some history of the complete cluster.
  for (const node of cluster.slice(1, 3))
    await eventually(async () => assert.match(await node.cli("INFO history_5m"), /^history_shards:.*( 3){5}/m));
  const beforeCrashMs = Date.now() - 2000;
  crashed.child.kill("SIGKILL");
  await eventually(async () => assert.match(await successor.cli("INFO history_5m"), /^history_is_master:.*0( 1){4}/m));
  t.after(() => {
    for (const node of cluster) node.child.kill("SIGKILL");
  });

  await t.test("draws the earlier sums of the other shards, marked as partial", async () => {
    await page.goto(serving.url);
    await see("Failover at");
    for (const title of ["Requests", "Memory", "Evictions", "Clients", "Errors", "Commands", "Network"]) {
      const chart = page.locator("section", { has: page.getByRole("img", { name: `${title} over time` }) });
      const plot = chart.locator(".u-over");
      await eventually(async () => {
        // The axis spans about five minutes, and ends about three seconds ago.
        const width = await plot.evaluate((element) => element.clientWidth);
        const ageMs = Date.now() - 3000 - beforeCrashMs;
        await plot.hover({ position: { x: width * (1 - ageMs / 297_000), y: 20 } });
        assert.match(await chart.innerText(), /:\d\d · 2 of 3 shards\s+\d/);
      });
      await page.mouse.move(0, 0);
      await eventually(async () => assert.doesNotMatch(await chart.innerText(), /shards/));
    }
  });

  await t.test("reports the dead node once", async () => {
    await see(`${crashed.address}: `, ".banners");
    assert.equal(await page.locator(".banners .notice").count(), 1);
    assert.doesNotMatch(await page.locator(".banners").innerText(), /No response from/);
  });

  await t.test("shows the remedies first", async () => {
    await page.goto(`${serving.url}/#/topology`);
    await see("Restart the node", ".findings");
    await see("Slot map");
    assert.deepEqual(await page.locator("main h2").allInnerTexts(), [
      "Findings",
      "Slot map",
      "Shards",
      "Fault tolerance",
      "Timeline",
    ]);
  });

  await t.test("lists the dead master in its shard, and a new master in none", async () => {
    const busPort = await freePort();
    const added = await startNode({ "cluster-enabled": "yes", "cluster-port": busPort, ...SECURE_BUS });
    cluster.push(added);
    await serving.cli(`CLUSTER MEET 127.0.0.1 ${added.port} ${busPort}`);
    await see(added.address, "tr:has-text('No slots')");
    await see(successor.address, "tr:has-text('Shard 1')");
    const nextRow = await page.locator("tr:has-text('Shard 1') + tr td").allInnerTexts();
    assert.deepEqual(nextRow.slice(0, 5), ["", crashed.address, "–", "replaced", "unreachable"]);
  });

  await t.test("lists the dead master apart if the user may not run CLUSTER SHARDS", async () => {
    await page.goto("about:blank");
    await serving.cli("ACL SETUSER default -cluster|shards");
    await page.goto(`${serving.url}/#/topology`);
    await see(crashed.address, "tr:has-text('No slots')");
    assert.equal(await serving.cli("ACL LOG"), "");
  });
});

test("an overloaded node is marked, with its queueing delay", async () => {
  // Until the navigation, the page still polls the node that the previous test killed.
  const { url } = await startNode();
  await page.route(new URL("/api/commands", url).href, async (route) => {
    const [info] = await (await route.fetch()).json();
    const gauges = "overloaded:1\r\noverload_episodes:3\r\nqueue_delay_usec:25000\r\n";
    const delayed = info.replace(/(?<=history_queue_delay_usec:[\d ]*)\d+/g, "25000");
    await route.fulfill({ json: [delayed + gauges] });
  });
  await page.goto(url);
  await see("Overloaded: localhost");
  await see("25 ms", "section:has-text('Queueing delay')");
  await follow("Topology");
  await see("overloaded 3 overloads");
  await page.unrouteAll({ behavior: "ignoreErrors" });
});

test("every chart has a history from before the console was opened", async () => {
  const node = await startNode();
  await eventually(async () => {
    await node.cli("GET absent");
    assert.match(await node.cli("INFO history_5m"), /^history_misses:.*( [1-9]\d*){6}/m);
  });
  const loadedMs = Date.now() - 4500;
  await page.goto(node.url);
  await see("Uptime");
  const charts = await page.locator("section:has(.u-over)").all();
  assert.equal(charts.length, 11);
  for (const chart of charts) {
    const plot = chart.locator(".u-over");
    await eventually(async () => {
      const width = await plot.evaluate((element) => element.clientWidth);
      const ageMs = Date.now() - 3000 - loadedMs;
      await plot.hover({ position: { x: width * (1 - ageMs / 297_000), y: 20 } });
      assert.match(await chart.innerText(), /\d:\d\d\s+\d/);
    });
  }
  assert.match(await node.cli("INFO history_5m"), /^history_queue_delay_usec:\d+( \d+){6}/m);
  node.child.kill("SIGKILL");
});

test("the banner names a full shard before other warnings, without a denied request", async (t) => {
  const cluster = await startCluster(0, { maxmemory: "4mb", ...SECURE_BUS });
  t.after(() => {
    for (const node of cluster) node.child.kill("SIGKILL");
  });
  for (const node of cluster) await node.cli("ACL SETUSER default -config -memory");
  await cluster[2].cli("-r 400 RPUSH {a}", "v".repeat(20_000));
  assert.match(await cluster[2].cli("RPUSH {a}", "v".repeat(20_000)), /OOM/);
  await page.goto(cluster[0].url);
  await see(new RegExp(`${cluster[2].address} uses \\d+ % of maxmemory`), ".banners");
  await see("4 problems", ".bar");
  await follow("3 more problems");
  await see("has no replica", ".findings");
  for (const node of cluster) assert.equal(await node.cli("ACL LOG"), "");
});

test("the banner of a single server appears and disappears with its problem", async () => {
  const node = await startNode({ "min-replicas-to-write": 1 });
  await page.goto(node.url);
  await see("refuses writes", ".banners .critical");
  await node.cli("CONFIG SET min-replicas-to-write 0");
  await see("Online", ".bar");
  assert.equal(await page.locator(".banners").innerText(), "");
});

test("a batch job that pushes out another prefix is named, and the sizing curve appears with evidence", async () => {
  // Without a time limit, eviction keeps up with the scripts on any machine.
  const node = await startNode({
    maxmemory: "4mb",
    "maxmemory-policy": "volatile-ttl",
    "maxmemory-eviction-tenacity": 100,
  });
  /** Runs Lua code for a hundred new numbers `n` in each round. @param {number} rounds @param {string} body */
  const repeat = (rounds, body) =>
    node.cli(
      `-r ${rounds} EVAL`,
      `local v = string.rep('v', 1000) for _ = 1, 100 do local n = redis.call('INCR', 'n') ${body} end`,
      "0",
    );
  const read = "local k = 'shop:' .. n % 3000 if not redis.call('GET', k) then redis.call('SET', k, v, 'EX', 3600) end";
  await repeat(1, read);
  await page.goto(`${node.url}/#/misses`);
  await see("Too little evidence yet");
  assert.equal(await page.locator("main .notice").count(), 0);
  // The load continues until the page shows its effect, because the counters cover only recent minutes.
  await eventually(async () => {
    await repeat(20, `${read} for i = 1, 2 do redis.call('SET', 'batch:' .. i .. n, v, 'EX', 3600) end`);
    assert.match(await page.locator("main").innerText(), /Writes to batch:\* are pushing out shop:\*.*four times/s);
  });
  await eventually(async () =>
    assert.match((await node.fetch("/metrics")).body, /sizing_hit_ratio\{memory_factor="0.5"/),
  );
});

test("a sentinel reports a master that is down", async () => {
  const file = `${DIRECTORY}/sentinel.conf`;
  writeFileSync(
    file,
    `sentinel monitor cache 127.0.0.1 ${await freePort()} 1\nsentinel down-after-milliseconds cache 100\n`,
  );
  await page.goto((await startNode({}, [file, "--sentinel"])).url);
  await see("1 master down");
  await see("cache: this sentinel knows no replica", ".banners");
});

test("a single server without a password needs no login, and its pages fit a phone", async () => {
  await page.setViewportSize({ width: 375, height: 700 });
  await page.goto((await startNode()).url);
  for (const [name, text] of Object.entries({
    Overview: "Uptime",
    Topology: "(this node)",
    Misses: "No keys and no recent reads",
    Diagnosis: "No hot keys",
    Keys: "No keys found",
    "Command line": "Command reference",
  })) {
    await follow(name);
    await see(text);
    assert.equal(await page.evaluate(() => document.documentElement.scrollWidth), 375, name);
  }
});
