// Runs the recipe whose source is the first argument against the port in the second.
const assert = require("node:assert");
const Redis = require("ioredis");
const { createClient } = require("redis");

const [source, port] = process.argv.slice(2);
const { viaIoredis, viaNodeRedis, readThrough } = new Function(
  `${source}; return { viaIoredis, viaNodeRedis, readThrough };`,
)();
const admin = new Redis(Number(port), "127.0.0.1");

async function concurrentMissesShareOneQuery(client, send) {
  let queries = 0;
  const load = async () => `Ada${++queries}`;
  const callers = Array.from({ length: 20 }, () => readThrough(send, "user", load));
  assert.deepStrictEqual(await Promise.all(callers), Array(20).fill("Ada1"));
  assert.strictEqual(await client.del("user"), 1);
  assert.strictEqual(await readThrough(send, "user", load), "Ada2");
  await assert.rejects(readThrough(send, "gone", () => Promise.reject(new Error("origin"))));
  assert.match(await client.info("stats"), /leases_active:0/);
  assert.strictEqual(await readThrough(send, "gone", async () => null), null);
  assert.strictEqual(await readThrough(send, "gone", load), null);
}

async function aServerWithoutBypassStillProtectsTheOrigin(client, send) {
  const misspell = (...request) => send(...request.map((word) => (word === "BYPASS" ? "UNKNOWN" : word)));
  let queries = 0;
  const load = async () => {
    queries++;
    // The fill is sent after the other callers have polled.
    while (Number((await client.info("stats")).match(/keyspace_misses:(\d+)/)[1]) < 40);
    return "Ada";
  };
  const callers = Array.from({ length: 20 }, () => readThrough(misspell, "user", load));
  assert.deepStrictEqual(await Promise.all(callers), Array(20).fill("Ada"));
  assert.strictEqual(queries, 1);
}

async function oneWaiterReplacesADeadHolder(client, send) {
  const holder = Promise.withResolvers();
  readThrough(send, "user", () => new Promise(() => holder.resolve()));
  await holder.promise;
  let queries = 0;
  const callers = Array.from({ length: 20 }, () => readThrough(send, "user", async () => `Ada${++queries}`));
  assert.deepStrictEqual(await Promise.all(callers), Array(20).fill("Ada1"));
}

async function aFullServerCausesNoWait(client, send) {
  await admin.config("SET", "maxmemory", "1");
  assert.strictEqual(await readThrough(send, "user", async () => "Ada"), "Ada");
  assert.match(await client.info("stats"), /keyspace_misses:[12]\r/);
}

async function aFailedFillReturnsTheValue(client, send) {
  // Without the permission, only the fill fails. Without replicas, the release fails too.
  const leasesAfter = { "ACL SETUSER default -cache.set -cache.absent": 0, "CONFIG SET min-replicas-to-write 1": 1 };
  for (const [refusal, leases] of Object.entries(leasesAfter)) {
    for (const value of ["Ada", null]) {
      await reset();
      const load = () => admin.call(...refusal.split(" ")).then(() => value);
      assert.strictEqual(await readThrough(send, "user", load), value);
      assert.match(await client.info("stats"), new RegExp(`leases_active:${leases}`));
    }
  }
}

async function reset() {
  await admin.acl("SETUSER", "default", "+@all");
  await admin.config("SET", "maxmemory-policy", "noeviction", "maxmemory", "0", "min-replicas-to-write", "0");
  await admin.config("RESETSTAT");
  await admin.flushall();
}

async function check(client, send) {
  for (const scenario of [
    concurrentMissesShareOneQuery,
    aServerWithoutBypassStillProtectsTheOrigin,
    oneWaiterReplacesADeadHolder,
    aFullServerCausesNoWait,
    aFailedFillReturnsTheValue,
  ]) {
    await reset();
    await scenario(client, send).catch((error) => {
      console.error(`${scenario.name} failed:`, error);
      process.exitCode = 1;
    });
  }
  await client.quit();
}

(async () => {
  const redis = new Redis(Number(port), "127.0.0.1", { keyPrefix: "app:" });
  await check(redis, viaIoredis(redis));
  const client = await createClient({ url: `redis://127.0.0.1:${port}` }).connect();
  await check(client, viaNodeRedis(client));
  await admin.quit();
  if (!process.exitCode) console.log("all checks passed");
})();
