// Runs the recipe whose source is the first argument against the port in the second.
const assert = require("node:assert");
const Redis = require("ioredis");
const { createClient } = require("redis");

const [source, port] = process.argv.slice(2);
const { viaIoredis, viaNodeRedis, readThrough } = new Function(
  `${source}; return { viaIoredis, viaNodeRedis, readThrough };`,
)();

async function check(client, send) {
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
  await client.quit();
}

(async () => {
  const redis = new Redis(Number(port), "127.0.0.1", { keyPrefix: "app:" });
  await check(redis, viaIoredis(redis));
  const client = await createClient({ url: `redis://127.0.0.1:${port}` }).connect();
  await check(client, viaNodeRedis(client));
  console.log("all checks passed");
})();
