// ioredis's Cluster changes keys of many slots until it reads a line. Any error or wrong reply ends it.
const Redis = require("ioredis");

const KEYS = 200;
const cluster = new Redis.Cluster(process.argv.slice(2).map((port) => ({ host: "127.0.0.1", port: Number(port) })));
let isOver = false;
process.stdin.once("data", () => { isOver = true; });

(async () => {
  let count = 0;
  for (let isLast = false; !isLast;) {
    [count, isLast] = [count + 1, isOver];
    for (let key = 0; key < KEYS; key++) {
      const replies = [
        await cluster.incr(`io:${key}`),
        await cluster.get(`io:${key}`),
        await cluster.append(`io:text:${key}`, "x"),
        await cluster.zincrby(`io:ranks:${key}`, 1, "m"),
      ];
      if (replies.some((reply) => Number(reply) !== count)) throw new Error(`${key}: ${replies} in round ${count}`);
    }
    if (count === 1) console.log("writing");
  }
  console.log(`${count * KEYS * 4} checks passed`);
  process.exit(0);
})().catch((error) => {
  console.log(error.stack);
  process.exit(1);
});
