// The BullMQ application of proxy.rs. Each line of input requests one round of jobs, and is answered with `ok`.
const assert = require("node:assert/strict");
const { createInterface } = require("node:readline");
const { Queue, QueueEvents, Worker } = require("bullmq");

const options = { connection: { url: `redis://127.0.0.1:${process.argv[2]}/3` } };
const queue = new Queue("squares", options);
const events = new QueueEvents("squares", { ...options, lastEventId: "0" });
const worker = new Worker("squares", async (job) => job.data.number ** 2, options);
for (const emitter of [queue, events, worker]) {
  // A master's crash closes the connections that it has blocked, but causes no error reply.
  emitter.on("error", (error) => {
    if (error.name === "ReplyError") fail(error);
  });
}

function fail(error) {
  console.error(error);
  process.exit(1);
}

async function main() {
  const watchdog = setTimeout(fail, 150_000, "a round has not finished in time");
  let count = 0;
  for await (const _ of createInterface({ input: process.stdin })) {
    watchdog.refresh();
    const numbers = [count++, count++, count++];
    const jobs = await queue.addBulk(numbers.map((number) => ({ name: "square", data: { number } })));
    const results = await Promise.all(jobs.map((job) => job.waitUntilFinished(events, 60_000)));
    assert.deepEqual(results, numbers.map((number) => number ** 2));
    console.log("ok");
  }
  assert.equal(await queue.getCompletedCount(), count);
}

main().then(() => process.exit(0), fail);
