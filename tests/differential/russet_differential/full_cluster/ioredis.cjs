// The ioredis application, with the library's default retries. A step counts as a reply.
"use strict";

const { randomBytes } = require("node:crypto");
const { once } = require("node:events");
const { setTimeout: sleep } = require("node:timers/promises");
const Redis = require("ioredis");

const host = process.argv[2];
const [port, pageCount, pageBytes] = process.argv.slice(3).map(Number);
// Enough hash tags that the rebalance and the failover each affect some.
const TAGS = Array.from({ length: 16 }, (_, index) => `{${index}}`);
let isRunning = true;

const clients = {
  async multiplexed_cache(cluster, counts) {
    const page = randomBytes(pageBytes);
    const lookUp = async () => {
      const key = `page:${Math.floor(pageCount * Math.random() ** 2)}`;
      const found = await cluster.getBuffer(key);
      counts.lookups++;
      if (found === null) {
        counts.misses++;
        await cluster.set(key, page, "EX", 7200);
      }
    };
    await repeat(counts, 50, () => times(50, lookUp));
  },

  async multiplexed_scripts(cluster, counts) {
    cluster.defineCommand("consume", { numberOfKeys: 1, lua: "return redis.call('INCR', KEYS[1])" });
    const acknowledged = {};
    const consume = (tag) => cluster.consume(`quota:${tag}`).then(() => add(acknowledged, tag));
    await repeat(counts, 30, (tag) => times(50, () => consume(tag)));
    for (const [tag, count] of Object.entries(acknowledged)) {
      add(counts.lost, "writes", Math.max(count - Number(await cluster.get(`quota:${tag}`)), 0));
    }
  },

  async pubsub(cluster, counts) {
    let pending = 0;
    const subscribers = cluster.nodes().flatMap((node) => [connectTo(node, counts), connectTo(node, counts)]);
    for (const subscriber of subscribers) {
      await subscriber.on("messageBuffer", () => pending--).subscribe("news");
    }
    const publish = async () => {
      await cluster.publish("news", "x".repeat(150));
      pending += subscribers.length;
    };
    await repeat(counts, 500, () => times(200, publish));
    add(counts.lost, "messages", await drain(() => pending));
  },

  // No client deletes a page.
  async keyspace_events(cluster, counts) {
    const subscribers = cluster.nodes("master").map((node) => connectTo(node, counts));
    for (const subscriber of subscribers) {
      subscriber.on("pmessage", (_pattern, _channel, event) => {
        if (event === "del") add(counts.errors, "false del event");
      });
      await subscriber.psubscribe("__keyspace@0__:page:*");
    }
    await repeat(counts, 500, () => Promise.all(subscribers.map((subscriber) => subscriber.ping())));
  },

  async queue(cluster, counts) {
    const [pushed, received] = [[], new Set()];
    const work = async (tag) => {
      const worker = await connect();
      for (;;) {
        const job = await worker.blpop(`jobs:${tag}`, 1).catch((error) => countError(counts, error));
        if (job) received.add(Number(job[1]));
      }
    };
    TAGS.forEach(work);
    await repeat(counts, 20, async (tag, job) => {
      await cluster.rpush(`jobs:${tag}`, job);
      pushed.push(job);
    });
    add(counts.lost, "jobs", await drain(() => pushed.filter((job) => !received.has(job)).length));
  },
};

async function main() {
  const report = {};
  const running = Object.entries(clients).map(async ([name, client]) => {
    report[name] = { replies: 0, lookups: 0, misses: 0, lost: {}, errors: {} };
    await client(await connect(), report[name]);
  });
  console.log("ready");
  await once(process.stdin.resume(), "end");
  isRunning = false;
  await Promise.all(running);
  process.stdout.write(JSON.stringify(report), () => process.exit(0));
}

async function connect() {
  const cluster = new Redis.Cluster([{ host, port }]);
  await once(cluster, "ready");
  return cluster;
}

function connectTo(node, counts) {
  return new Redis(node.options.port, host).on("close", () => add(counts.lost, "connections"));
}

async function repeat(counts, pauseMs, step) {
  for (let index = 0; isRunning; index++) {
    try {
      await step(TAGS[index % TAGS.length], index);
      counts.replies++;
    } catch (error) {
      countError(counts, error);
    }
    await sleep(pauseMs);
  }
}

// Returns the number of deliveries that are still outstanding after ten seconds.
async function drain(outstanding) {
  for (let polls = 0; polls < 100 && outstanding() > 0; polls++) await sleep(100);
  return Math.max(outstanding(), 0);
}

function times(count, request) {
  return Promise.all(Array.from({ length: count }, request));
}

function countError(counts, error) {
  add(counts.errors, error.name === "ReplyError" ? error.message.split(" ")[0] : error.message.split(".")[0]);
}

function add(counter, name, count = 1) {
  counter[name] = (counter[name] ?? 0) + count;
}

main();
