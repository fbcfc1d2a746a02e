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

test("the zone alert fires after 15 minutes, unless no better spread exists", async () => {
  /** @type {[number[], boolean][]} The masters in each zone, and whether the alert fires. */
  const cases = [
    [[2, 1, 0], true],
    [[3, 1, 1], true],
    [[3, 2, 1], true],
    [[2, 1, 1, 0], true],
    [[1, 1, 1], false],
    [[2, 2, 1], false],
    [[2, 1, 1], false],
    [[2, 1], false],
    [[3], false],
    [[1, 1, 0], false],
  ];
  const expr = 'count by (availability_zone) (ALERTS{alertname="RussetMastersCrowdedInZone",alertstate="firing"})';
  const tests = cases.map(([counts, fires]) => ({
    interval: "1m",
    input_series: [
      { series: 'redis_cluster_size{job="russet"}', values: `${counts.reduce((sum, count) => sum + count)}+0x20` },
      ...counts.map((count, zone) => ({
        series: `russet_zone_masters{job="russet",availability_zone="${zone}"}`,
        values: `${count}+0x20`,
      })),
    ],
    promql_expr_test: [
      { expr, eval_time: "14m", exp_samples: [] },
      { expr, eval_time: "16m", exp_samples: fires ? [{ labels: '{availability_zone="0"}', value: 1 }] : [] },
    ],
  }));
  const file = join(DIRECTORY, "zone-alert.json");
  writeFileSync(file, JSON.stringify({ rule_files: [RULES], tests }));
  assert.match((await run(PROMTOOL, ["test", "rules", file])).stdout, /SUCCESS/);
});

test("the zone alert counts the zones whose nodes may be masters", async () => {
  const alert = 'ALERTS{alertname="RussetMastersCrowdedInZone",availability_zone="a"}';
  await expectData("sum(up) == 6 and absent(russet_zone_masters)");
  for (const [index, node] of nodes.entries()) await node.cli(`CONFIG SET availability-zone ${"aabbbc"[index]}`);
  await expectData(alert);
  await nodes[5].cli("CONFIG SET cluster-replica-no-failover yes");
  await expectData(`absent(${alert})`);
  await nodes[5].cli("CONFIG SET cluster-replica-no-failover no");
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
