// ioredis's Cluster with the settings of docs/applications/clients.md: clients that are idle while a master freezes
// use its successor afterwards. A frozen master keeps its connections open, so at the defaults they wait for it
// indefinitely.
const { once } = require("node:events");
const Redis = require("ioredis");

const CLIENTS = 20;
const DEADLINE_MS = 15_000;
const nodes = process.argv.slice(2).map((port) => ({ host: "127.0.0.1", port: Number(port) }));
let lastError;

function connect() {
  const cluster = new Redis.Cluster(nodes, {
    slotsRefreshInterval: 1000,
    slotsRefreshTimeout: 500,
    redisOptions: { disconnectTimeout: 100 },
  });
  // Errors that belong to no command are emitted as events.
  return cluster.on("error", (error) => { lastError = error; });
}

const key = (index) => `{b}quiet:${index}`;

(async () => {
  const clusters = [];
  // One at a time: on a loaded machine, simultaneous handshakes can exceed `slotsRefreshTimeout`.
  for (let index = 0; index < CLIENTS; index++) {
    clusters.push(connect());
    await clusters[index].set(key(index), "before");
  }
  console.log("writing");
  // Any input means that a replica has replaced the frozen master of tag `b`.
  await once(process.stdin, "data");

  let passed = 0;
  const deadline = new Promise((_, reject) => setTimeout(() => {
    reject(new Error(`${passed} of ${CLIENTS} clients succeeded within ${DEADLINE_MS} ms; last error: ${lastError}`));
  }, DEADLINE_MS));
  const checks = clusters.map(async (cluster, index) => {
    await cluster.set(key(index), "after");
    const found = await cluster.get(key(index));
    if (found !== "after") throw new Error(`${key(index)} is ${found} after a successful SET`);
    passed += 1;
  });
  await Promise.race([Promise.all(checks), deadline]);
  console.log(`${passed} checks passed`);
  process.exit(0);
})().catch((error) => {
  console.log(error.stack);
  process.exit(1);
});
