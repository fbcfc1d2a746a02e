import assert from "node:assert/strict";
import { readFileSync, writeFileSync } from "node:fs";
import { dirname, join } from "node:path";
import { test } from "node:test";
import { DIRECTORY, eventually, freePort, launch, ROOT, run, send, startCluster } from "./harness.js";

const PROMETHEUS = process.env.RUSSET_TEST_PROMETHEUS ?? "prometheus";
const PROMTOOL = join(dirname(PROMETHEUS), "promtool");
const RULES = join(ROOT, "deploy/monitoring/alerts.yaml");

const nodes = await startCluster(1, { maxmemory: "1gb" });
const [config, address] = [join(DIRECTORY, "prometheus.json"), `127.0.0.1:${await freePort()}`];
const targets = nodes.map((node) => `127.0.0.1:${node.httpPort}`);
writeFileSync(
  config,
  JSON.stringify({
    global: { scrape_interval: "1s", evaluation_interval: "1s" },
    rule_files: [RULES],
    scrape_configs: [{ job_name: "russet", static_configs: [{ targets }] }],
  }),
);
launch(PROMETHEUS, [`--config.file=${config}`, `--web.listen-address=${address}`, "--storage.tsdb.path=data"]);

/** Waits until the query returns a number. @param {string} query */
function expectData(query) {
  return eventually(async () => {
    const { body } = await send(`http://${address}/api/v1/query?${new URLSearchParams({ query })}`);
    assert.match(body, /"value":\[[\d.]+,"\d/, `${query}: ${body}`);
  });
}

test("promtool accepts the rules", async () => {
  assert.match((await run(PROMTOOL, ["check", "rules", RULES])).stdout, /SUCCESS/);
});

test("every dashboard query and every metric of the rules has data", async () => {
  const workload = async () => {
    for (const line of ["SET a text", "GET a", "GET b", "INCR a", "DEBUG SLEEP 0.01"]) await nodes[0].cli(line);
  };
  await workload();
  await nodes[0].cli("EVAL", "return redis.error_reply('\"odd\\\\ code')", "0");
  await expectData("sum(up) == 6 and sum(russet_ready) == 6 and count(redis_master_link_up) == 3");
  await expectData('sum(redis_commands_latencies_usec_count{cmd="get"}) == 2');
  await workload();
  await expectData("sum(redis_keyspace_hits_total) == 2 and count(redis_errors_total{err='\"odd\\\\'})");
  const { panels } = JSON.parse(readFileSync(join(ROOT, "deploy/monitoring/grafana-dashboard.json"), "utf8"));
  assert.ok(panels.length > 10);
  for (const { targets } of panels) {
    for (const { expr } of targets)
      await expectData(
        expr.replaceAll("$job", "russet").replaceAll("$instance", ".*").replaceAll("$__rate_interval", "5m"),
      );
  }
  for (const node of nodes) await node.cli("CONFIG SET sync-replication yes");
  await expectData("sum(russet_sync_replication_guaranteed) == 3 and sum(russet_sync_replication_member) == 6");
  // endpoint.test.js covers the metrics of sentinels and TLS.
  for (const [name] of readFileSync(RULES, "utf8").matchAll(/\b(redis|russet)_(?!sentinel|tls)\w+/g))
    await expectData(name);
  for (const node of nodes) await node.cli("CONFIG SET sync-replication no");
  await expectData("absent(russet_sync_replication_member)");
});

test("a migration is counted, and a failover raises alerts", async () => {
  assert.equal(
    await nodes[0].cli(`CLUSTER MIGRATESLOTS SLOTSRANGE 0 9 NODE ${await nodes[1].cli("CLUSTER MYID")}`),
    "OK",
  );
  await expectData('sum(russet_slot_migrations_total{result="success"}) == 1');
  nodes[2].child.kill("SIGKILL");
  await expectData('ALERTS{alertname="RussetFailover",alertstate="firing"}');
  for (const name of ["RussetDown", "RussetNoReplica"]) await expectData(`count(ALERTS{alertname="${name}"}) == 1`);
});
