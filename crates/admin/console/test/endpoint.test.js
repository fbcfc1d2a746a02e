import assert from "node:assert/strict";
import { once } from "node:events";
import { readdirSync, readFileSync, writeFileSync } from "node:fs";
import { connect } from "node:net";
import { join } from "node:path";
import { afterEach, test } from "node:test";
import {
  characterBoundary,
  display,
  displayLines,
  encode,
  parseEscapes,
  parseTyped,
  plainText,
  quote,
  splitArguments,
} from "../app/bytes.js";
import { clip, truncate } from "../app/format.js";
import { combine, extend, findGaps, parseSamples } from "../app/history.js";
import {
  createCertificate,
  DIRECTORY,
  eventually,
  freePort,
  listen,
  ROOT,
  RUSSET,
  run,
  SECURE_BUS,
  send,
  startCluster,
  startNode,
  stopAll,
} from "./harness.js";

/** A request that a proxy has relayed counts as remote. */
const REMOTE = { headers: { "x-forwarded-for": "192.0.2.1" } };

afterEach(stopAll);

/** @param {ReturnType<typeof send>} pending @param {number} status */
async function expect(pending, status, pattern = /^/) {
  const { status: actual, body } = await pending;
  assert.equal(actual, status, body);
  assert.match(body, pattern);
  return body;
}

/** @param {Awaited<ReturnType<typeof startNode>>} node @param {Parameters<typeof send>[1]} options */
async function logIn(node, user = "default", password = "", options = {}) {
  const { token } = JSON.parse(await expect(node.fetch("/api/session", { ...options, json: { user, password } }), 200));
  /** @type {typeof send} */
  const api = (path, own) =>
    node.fetch(`/api/${path}`, {
      ...options,
      ...own,
      headers: { ...options.headers, ...own?.headers, authorization: `Bearer ${token}` },
    });
  const myself = JSON.parse(await expect(api("state"), 200)).members[0].address;
  /** @param {string} lines */
  const commands = (lines, address = myself, db = 0) =>
    api("commands", { json: { node: address, db, commands: lines.split("; ").map(splitArguments) } });
  return { api, commands };
}

test("CONFIG SET opens, moves and closes the port, and a failed change keeps it", async () => {
  const node = await startNode({ "http-port": 0 });
  await assert.rejects(node.fetch("/healthz"));
  for (const [change, reply] of [
    [`http-port ${node.httpPort}`, "OK"],
    ["http-bind 127.0.0.1", "OK"],
    [`http-port ${node.port}`, "ERR"],
    ["http-tls yes", "ERR"],
  ]) {
    assert.ok((await node.cli(`CONFIG SET ${change}`)).startsWith(reply), change);
    await expect(node.fetch("/readyz"), 200);
  }
  await node.cli("CONFIG SET http-port 0");
  await assert.rejects(node.fetch("/healthz"));
});

test("metrics, probes and logins work while the event loop is blocked", async () => {
  const node = await startNode();
  const sleeping = assert.rejects(node.cli("DEBUG SLEEP 1000"));
  await eventually(() => expect(node.fetch("/readyz"), 503, /blocked/));
  await expect(node.fetch("/healthz"), 200);
  await expect(node.fetch("/metrics"), 200, /^russet_event_loop_blocked_seconds [1-9]/m);
  await expect((await logIn(node)).commands("PING"), 502, /blocked/);
  stopAll();
  await sleeping;
});

test("an endless script fails the readiness probe, and the console can kill it", async () => {
  const node = await startNode({ "busy-reply-threshold": 1500 });
  const script = node.cli("EVAL", "while true do end", "0");
  await eventually(() => expect(node.fetch("/readyz"), 503, /script/));
  await expect((await logIn(node)).commands("SCRIPT KILL"), 200, /OK/);
  assert.match(await script, /killed/);
});

test("a node that is not ready reports the cause", async () => {
  const lone = await startNode({ "cluster-enabled": "yes", "cluster-port": await freePort() });
  await expect(lone.fetch("/readyz"), 503, /not part of a cluster/);
  await expect((await logIn(lone)).api("cluster"), 200, /"uncovered_slots":16384/);
  const [master, node] = [await startNode({ requirepass: "unknown" }), await startNode()];
  await node.cli(`REPLICAOF 127.0.0.1 ${master.port}`);
  await eventually(() => expect(node.fetch("/readyz"), 503, /not in sync/));
  await node.cli("REPLICAOF NO ONE");
  await node.cli("DEBUG POPULATE 100000");
  const dir = (await node.cli("CONFIG GET dir")).split("\n")[1];
  await Promise.all([once(node.child, "exit"), node.child.ref(), node.cli("SHUTDOWN SAVE")]);
  await expect((await startNode({ dir, "key-load-delay": 1000 })).fetch("/readyz"), 503, /loading/);
});

test("the probes answer OPTIONS, and no other path does", async () => {
  const node = await startNode({ "cluster-enabled": "yes", "cluster-port": await freePort() });
  await expect(node.fetch("/healthz", { method: "OPTIONS" }), 200);
  await expect(node.fetch("/readyz", { method: "OPTIONS" }), 503);
  for (const path of ["/", "/metrics"]) await expect(node.fetch(path, { method: "OPTIONS" }), 405);
  assert.equal((await node.fetch("/healthz", { method: "DELETE" })).headers.allow, "GET, HEAD, OPTIONS");
});

test("schemes and media types ignore case, and a proxy may use the Authorization header", async () => {
  const node = await startNode({ requirepass: "secret", "http-metrics-auth": "yes" });
  await expect(node.fetch("/metrics", { headers: { authorization: `basic  ${btoa("default:secret")}` } }), 200);
  const json = { user: "default", password: "secret" };
  const login = node.fetch("/api/session", { json, headers: { "content-type": "Application/JSON ; charset=utf-8" } });
  const { token } = JSON.parse(await expect(login, 200));
  await expect(node.fetch("/api/state", { headers: { authorization: `bearer ${token}` } }), 200);
  await expect(node.fetch("/api/state", { headers: { authorization: "Bearer proxy", "x-russet-token": token } }), 200);
  await expect(node.fetch("/api/state", { headers: { "x-russet-token": "00" } }), 401);
});

test("replicas behind one address have distinct series", async () => {
  const master = await startNode({ "repl-diskless-sync-delay": 0 });
  for (let count = 0; count < 2; count++) {
    const replica = await startNode({ "replica-announce-port": 1 });
    await replica.cli(`REPLICAOF 127.0.0.1 ${master.port}`);
  }
  await eventually(async () => {
    const lines = (await expect(master.fetch("/metrics"), 200)).split("\n");
    assert.equal(lines.filter((line) => line.startsWith("russet_replica_lag_bytes{")).length, 2);
    const series = lines.map((line) => line.replace(/ \S+$/, ""));
    assert.equal(new Set(series).size, series.length);
  });
});

test("metrics report the savings and the CPU time of compression", async () => {
  const node = await startNode({ "value-compression": "yes" });
  await node.cli("EVAL", "for i = 1, 3000 do redis.call('SET', i, string.rep('value ' .. i, 100)) end", "0");
  const metrics = await eventually(() => expect(node.fetch("/metrics"), 200, /^russet_compression_saved_bytes [1-9]/m));
  assert.match(metrics, /^russet_value_compression 1$/m);
  assert.match(metrics, /^russet_compression_background_seconds_total \d/m);
  assert.match(metrics, /^russet_compression_main_thread_seconds_total \d/m);
});

test("only configured prefixes become labels", async () => {
  const node = await startNode({
    "cache-stats-prefixes": 'shop: a"b',
    maxmemory: "1gb",
    "maxmemory-policy": "allkeys-lru",
  });
  for (const line of ["MSET shop:1 v shop:2 v secret:1 v", "DEL shop:2", "MGET shop:1 shop:2 secret:2"])
    await node.cli(line);
  await eventually(async () => {
    const { body } = await node.fetch("/metrics");
    for (const name of ["hits_total", "misses_total", "keys"]) {
      assert.ok(body.includes(`russet_prefix_${name}{prefix="shop:"} 1\n`), name);
      assert.ok(body.includes(`russet_prefix_${name}{prefix="a\\"b"} 0\n`), name);
    }
    assert.match(body, /^russet_prefix_misses_per_second\{prefix="shop:",cause="deleted"\} (1|0\.)/m);
    assert.match(body, /^russet_misses_per_second\{cause="never_seen"\} (1|0\.)/m);
    assert.match(body, /^russet_sizing_reliable 0/m);
    assert.doesNotMatch(body, /secret|russet_sizing_hit_ratio/);
  });
});

test("a foreign page cannot reach a passwordless server", async () => {
  const node = await startNode({ "http-allowed-hosts": "cache.example" });
  const json = { user: "default", password: "" };
  for (const host of ["other.example", "localhost.example", "127.0.0.1.example:80"]) {
    for (const path of ["/", "/metrics", "/api/session"])
      await expect(node.fetch(path, { headers: { host } }), 403, /http-allowed-hosts/);
  }
  for (const host of ["localhost:1", "[::1]:80", "[::1]", "Cache.example"])
    await expect(node.fetch("/", { headers: { host } }), 200);
  for (const headers of [{ origin: "null" }, { origin: "http://127.0.0.1:1" }, { "sec-fetch-site": "same-site" }]) {
    await expect(node.fetch("/api/session", { json, headers }), 403, /Cross-origin/);
  }
  await expect(node.fetch("/api/session", { json, headers: { "content-type": "text/plain" } }), 415);
  for (const path of ["state", "cluster", "findings", "help"]) await expect(node.fetch(`/api/${path}`), 401);
  await expect(node.fetch("/api/commands", { json, headers: { authorization: "Bearer 00" } }), 401);
  assert.match(
    `${(await node.fetch("/")).headers["content-security-policy"]}`,
    /^default-src 'none'; script-src 'self';/,
  );
});

test("http-console, protected mode and local privileges apply to remote browsers", async () => {
  const node = await startNode();
  await expect(node.fetch("/healthz", REMOTE), 200);
  await expect(node.fetch("/metrics", REMOTE), 403, /Protected mode/);
  await expect(node.fetch("/", REMOTE), 403, /only to loopback/);
  await node.cli("CONFIG SET http-console yes");
  await eventually(() => expect(node.fetch("/api/session", REMOTE), 403, /Protected mode/));
  await node.cli("CONFIG SET protected-mode no");
  const local = await logIn(node);
  await expect(local.commands("DEBUG SLEEP 0"), 200, /OK/);
  await expect(local.api("state", REMOTE), 401);
  await expect((await logIn(node, "default", "", REMOTE)).commands("DEBUG SLEEP 0"), 200, /not allowed/);
  await node.cli("CONFIG SET http-console no");
  await eventually(() => expect(local.api("state"), 403, /disabled/));
  await expect(node.fetch("/metrics", REMOTE), 200);
  await assert.rejects(logIn(await startNode({ port: 0, unixsocket: "socket" })), /requires a user with a password/);
});

test("a remote scrape needs the credentials that INFO needs, unless that is waived", async () => {
  const node = await startNode({ "protected-mode": "no" });
  await node.cli("ACL SETUSER monitor on >secret +info");
  await expect(node.fetch("/metrics", REMOTE), 200);
  await node.cli("ACL SETUSER default -info");
  await eventually(() => expect(node.fetch("/metrics", REMOTE), 401));
  await expect(node.fetch("/metrics", { ...REMOTE, auth: "monitor:secret" }), 200);

  const closed = await startNode({ requirepass: "secret" });
  await expect(closed.fetch("/metrics", REMOTE), 401);
  await expect(closed.fetch("/metrics", { ...REMOTE, auth: "default:secret" }), 200);
  await expect(closed.fetch("/metrics"), 200);
  const waived = await startNode({ requirepass: "secret", "http-metrics-auth": "no" });
  await expect(waived.fetch("/metrics", REMOTE), 200);
});

test("sessions end with their password, and failed logins are logged and limited", async () => {
  const node = await startNode({ requirepass: "secret", "http-metrics-auth": "yes" });
  for (const revocation of ["SETUSER ann off", "SETUSER ann resetpass >new", "DELUSER ann"]) {
    await node.cli("ACL SETUSER ann on >old");
    const { api } = await logIn(node, "ann", "old");
    await expect(node.fetch("/metrics", { auth: "ann:old" }), 403, /INFO/);
    await node.cli(`ACL ${revocation}`);
    await eventually(() => expect(api("state"), 401));
  }
  const { api } = await logIn(node, "default", "secret");
  await expect(api("session", { method: "DELETE" }), 200);
  await expect(api("state"), 401);
  await expect(node.fetch("/metrics"), 401);
  await expect(node.fetch("/metrics", { auth: "default:secret" }), 200);
  await expect(node.fetch("/metrics", { auth: "default:wrong" }), 401);
  const attempts = await Promise.all(
    Array.from({ length: 20 }, () => node.fetch("/api/session", { json: { user: "guest", password: "x" } })),
  );
  assert.deepEqual(attempts.map(({ status }) => status).sort(), [...Array(10).fill(401), ...Array(10).fill(429)]);
  await assert.rejects(logIn(node, "default", "secret"), /Too many/);
  assert.match(await node.cli("ACL LOG"), /guest/);
});

test("replies name only the keys that the user may read", async () => {
  const node = await startNode({ "slowlog-log-slower-than": 0 });
  await node.cli("ACL SETUSER shop on >pw ~shop:* %W~hidden:* +@all");
  for (const key of ["shop:1", "hidden:1"]) await node.cli(`-r 1500 SET ${key} value`);
  const [admin, shop] = [await logIn(node), await logIn(node, "shop", "pw")];
  await expect(shop.commands("GET hidden:1"), 200, /NOPERM/);
  for (const line of [
    "SlowLog GET 100",
    "COMMANDLOG GET 100 slow",
    "scan 0",
    "KEYS *",
    "INFO everything",
    "ACL LOG",
    Array(50).fill("RANDOMKEY").join("; "),
  ]) {
    await expect(admin.commands(line), 200, /hidden:1/);
    assert.doesNotMatch(await expect(shop.commands(line), 200), /hidden:1/, line);
  }
  await expect(shop.commands("SCAN 0; INFO hotkeys"), 200, /shop:1.*shop:1/);
  for (const line of [
    "RESET",
    "AUTH default x",
    "MULTI; KEYS *; EXEC",
    "client reply skip; PING; KEYS *",
    "MONITOR",
    "BLPOP shop:q 0",
  ])
    await expect(shop.commands(line), 400, /not available/);
  assert.doesNotMatch(await eventually(() => expect(node.fetch("/metrics"), 200, /db="db0"} 2/)), /hidden|shop/);
});

test("requests, replies and connections are bounded", async () => {
  const node = await startNode({ "io-threads": 2 });
  const { api, commands } = await logIn(node);
  for (const headers of [{}, { "transfer-encoding": "chunked" }])
    await expect(node.fetch("/api/session", { json: "x".repeat(5000), headers }), 413);
  for (const invalid of [[[]], [["€"]], [[1]], Array(1001).fill(["PING"])])
    await expect(api("commands", { json: { node: node.address, commands: invalid } }), 400);
  await expect(commands("SETRANGE big 5000000 x; GET big; GET big"), 502, /too large/);
  await expect(
    commands('ECHO "\\xff\\x00"; INCRBY n 9007199254740993', undefined, 1),
    200,
    /^\["ÿ\\u0000",{"integer":"9007199254740993"}\]$/,
  );
  await expect(commands("GET n"), 200, /^\[null\]$/);
  const idle = Array.from({ length: 200 }, () =>
    connect(node.httpPort, "127.0.0.1")
      .on("error", () => {})
      .resume(),
  );
  await eventually(async () => assert.equal(idle.filter((socket) => !socket.closed).length, 128));
  await expect(node.fetch("/healthz"), 200);
});

test("one user's unread replies and unfinished requests neither evict keys nor starve others", async () => {
  const node = await startNode({ maxmemory: "12mb", "maxmemory-policy": "allkeys-lru" });
  for (const line of ["DEBUG POPULATE 1000", "SETRANGE z 1300000 x", "ACL SETUSER ann on >pw ~z +get"])
    await node.cli(line);
  const { token } = JSON.parse((await node.fetch("/api/session", { json: { user: "ann", password: "pw" } })).body);
  const body = JSON.stringify({ node: `localhost:${node.port}`, commands: [["GET", "z"]] });
  const headers = [
    "Host: localhost",
    `Authorization: Bearer ${token}`,
    "Content-Type: application/json",
    `Content-Length: ${body.length}`,
  ];
  const post = (content = "") => {
    const socket = connect(node.httpPort, "127.0.0.1").on("error", () => {});
    socket.write(["POST /api/commands HTTP/1.1", ...headers, "", content].join("\r\n"));
    return socket;
  };
  const sockets = [];
  for (let count = 0; count < 4; count++) {
    sockets.push(post(body));
    await once(sockets[count], "readable");
  }
  assert.equal(`${sockets[0].read(12)}`, "HTTP/1.1 200");
  sockets.push(...Array.from({ length: 20 }, () => post()));
  try {
    await expect((await logIn(node)).commands("DBSIZE"), 200, /^\[1001\]$/);
  } finally {
    for (const socket of sockets) socket.destroy();
  }
  await eventually(async () => assert.match(await node.cli("INFO memory"), /mem_account_http:used=0,/));
  assert.equal(await node.cli("DBSIZE"), "1001");
});

test("only members are contacted, and they get a password only if the bus is authenticated", async () => {
  const nodes = await startCluster(0, { requirepass: "secret", "http-console": "yes" });
  const { commands } = await logIn(nodes[0], "default", "secret");
  const port = await freePort();
  (await listen(port)).on("connection", () => assert.fail("a non-member was contacted"));
  await expect(commands("PING", `127.0.0.1:${port}`), 403, /not a member/);
  await expect(commands("PING", nodes[1].address), 403, /bus is not authenticated/);
  for (const directive of Object.entries(SECURE_BUS))
    await Promise.all(nodes.map((node) => node.cli("CONFIG SET", ...directive)));
  await eventually(() =>
    expect(commands("INFO server", nodes[1].address), 200, new RegExp(`tcp_port:${nodes[1].port}`)),
  );
  await expect(
    (await logIn(nodes[0], "default", "secret", REMOTE)).commands("DEBUG SLEEP 0", nodes[1].address),
    403,
    /not relayed/,
  );
});

test("with mutual TLS, the console needs a certificate and the probes do not", async () => {
  const { crt, key } = await createCertificate();
  const directives = {
    "http-tls": "yes",
    "tls-cluster": "yes",
    "tls-cert-file": crt,
    "tls-key-file": key,
    "tls-ca-cert-file": crt,
    requirepass: "secret",
  };
  const [node] = await startCluster(0, directives, ["--cacert", crt, "--cert", crt, "--key", key]);
  const ca = readFileSync(crt);
  await expect(
    node.fetch("/metrics", { ca }),
    200,
    /russet_tls_certificate_expiry_seconds{certificate="server"} [1-9]/,
  );
  await expect(node.fetch("/", { ca }), 403, /client certificates/);
  const { api } = await logIn(node, "default", "secret", { ca, cert: ca, key: readFileSync(key) });
  await eventually(() => expect(api("cluster"), 200, /^{"state":"ok"/));
});

test("a sentinel reports its masters and counts failovers", async () => {
  const [master, replica] = [await startNode({ "repl-diskless-sync-delay": 0 }), await startNode()];
  await replica.cli(`REPLICAOF 127.0.0.1 ${master.port}`);
  await eventually(async () => assert.match(await replica.cli("ROLE"), /connected/));
  const file = join(DIRECTORY, "sentinel.conf");
  writeFileSync(file, `sentinel monitor cache 127.0.0.1 ${master.port} 1\n`);
  const sentinel = await startNode({}, [file, "--sentinel"]);
  await expect(sentinel.fetch("/metrics"), 200, /^redis_sentinel_master_status{master_name="cache",.*} 1$/m);
  const { commands } = await logIn(sentinel);
  await eventually(() => expect(commands("SENTINEL FAILOVER cache"), 200, /"OK"/));
  await eventually(() => expect(sentinel.fetch("/metrics"), 200, /^russet_failovers_total 1$/m));
});

test("a local cluster prints the URL of a console that has every file", async (context) => {
  // The bus port is 10,000 higher, and thus the reserved one.
  const common = [
    "--dir",
    join(DIRECTORY, "local"),
    "--port",
    `${(await freePort()) - 10_000}`,
    "--masters=1",
    "--replicas=0",
  ];
  /** @param {string[]} words */
  const local = async (...words) => (await run(RUSSET, ["cluster", "local", ...words, ...common])).stdout;
  context.after(() => local("destroy", "--yes"));
  const url = /^Console: +(\S+)$/m.exec(await local("start"))?.[1];
  const files = readdirSync(join(ROOT, "crates/admin/console/app"), { recursive: true, encoding: "utf8" });
  for (const file of files.filter((name) => name.includes("."))) await expect(send(url + file), 200);
  await local("stop");
  assert.doesNotMatch(await local("start", "--http-port", "0"), /http:/);
});

test("any bytes survive being displayed and typed again", () => {
  for (const bytes of [
    String.fromCharCode(...Array(256).keys()),
    "\xef\xbb\xbf\xc3\xa9\\x41\r\n",
    "\xe2\x80\xae",
    "\xed\xa0\x80\xc0\x80\xf4\x90\x80\x80\xe4\xb8",
    "",
  ]) {
    assert.equal(parseEscapes(display(bytes)), bytes);
    assert.equal(parseTyped(displayLines(bytes)), bytes);
    assert.deepEqual(splitArguments(`SET ${quote(bytes)} 'a b'`), ["SET", bytes, "a b"]);
  }
  assert.throws(() => splitArguments('GET "a'), /quotes/);
});

test("only invalid bytes and invisible characters are escaped, and text is cut between characters", () => {
  assert.equal(displayLines(`${encode("中文\n\t")}\xff${encode("é")}`), "中文\n\t\\xffé");
  const flag = "\u{1f3f4}\u{e0067}\u{e0062}\u{e0073}\u{e0063}\u{e0074}\u{e007f}";
  for (const text of ["👩\u200d💻", "❤\ufe0f\u200d🔥", "می\u200cرود", flag, "a\\b\n"])
    assert.equal(plainText(encode(text)), text);
  for (const text of ["ad\u200dmin", "中\u202e文", "a\r\n"]) assert.equal(plainText(encode(text)), null);
  const bytes = encode("a😀b");
  assert.deepEqual(
    [1, 2, 3, 4, 5, 6].map((offset) => characterBoundary(bytes, offset)),
    [1, 1, 1, 1, 5, 6],
  );
  assert.equal(clip("a😀", 2), "a…");
  assert.equal(truncate("😀😀😀", 3), "😀\n… 2 of 3 characters not shown");
  assert.equal(truncate("abc", 3), "abc");
});

test("a staggered start is no gap in the history, unlike a later loss", () => {
  /** @param {number[]} counts The known shards of each row. */
  const describe = (counts) => {
    const { gaps, isLateStart } = findGaps(
      counts.map((count) => (count ? { known_shards: count, shards: 3 } : null)),
      false,
    );
    return [gaps.filter(Boolean).length, isLateStart];
  };
  assert.deepEqual(describe([0, 0]), [0, true]);
  assert.deepEqual(describe([0, 1, 2, 3, 3]), [0, true]);
  assert.deepEqual(describe([0, 1, 1, 1, 1, 3]), [4, true]);
  assert.deepEqual(describe([0, 3, 2, 0, 3]), [2, false]);
});

test("commands whose effect would end with their connection are refused", async () => {
  const { commands } = await logIn(await startNode());
  for (const line of ["READONLY", "readwrite", "ASKING", "CLIENT SETNAME a", "CLIENT NO-TOUCH ON", "WAIT 0 0"])
    await expect(commands(line), 400, /not available/);
  for (const line of ["XREAD block 0 STREAMS x $", "XREADGROUP GROUP streams c BLOCK 0 STREAMS x >"])
    await expect(commands(line), 400, /BLOCK is not available/);
  await expect(commands("XREAD STREAMS block 0; XREADGROUP GROUP block block STREAMS x >"), 200, /NOGROUP/);
  await expect(commands("CLIENT GETNAME; CLIENT UNPAUSE"), 200, /russet-console.*OK/);
  await expect(commands("ASKING; PING"), 200, /PONG/);
});

test("histories are summed despite clock skew and stalls", () => {
  const steady = {
    server_time_usec: "3000000",
    history_unix_ms: "2000 3000",
    history_elapsed_ms: "1000 1000",
    history_requests: "1 2",
  };
  const stalled = {
    server_time_usec: "9000000",
    history_unix_ms: "9000",
    history_elapsed_ms: "2000",
    history_requests: "20",
  };
  const samples = combine([parseSamples(steady, 3000), parseSamples(stalled, 3000)], [500, 1500, 2500]);
  assert.deepEqual(
    samples.map((sample) => sample?.requests),
    [undefined, 11, 12],
  );
});

test("a sum counts the shards that it covers, and a restart keeps the samples that the page has", () => {
  /** @param {number[]} times */
  const history = (times) => times.map((at) => ({ unix_ms: at, node_ms: at, elapsed_ms: 1000, clients: 5, shards: 2 }));
  const clients = (/** @type {number[]} */ times) =>
    combine([history([1000, 2000, 3000]), history(times)], [500, 1500, 2500]).map(
      (sum) => `${sum?.clients} in ${sum?.known_shards} of ${sum?.shards}`,
    );
  assert.deepEqual(clients([3000]), ["5 in 1 of 2", "5 in 1 of 2", "10 in 2 of 2"]);
  assert.deepEqual(clients([1000]), ["10 in 2 of 2", "5 in 1 of 2", "5 in 1 of 2"]);
  const restarted = { server_time_usec: "3000000", history_unix_ms: "3000", history_clients: "7" };
  assert.deepEqual(
    extend(history([1000]), restarted, 3000).map((sample) => sample.clients),
    [5, 7],
  );
});
