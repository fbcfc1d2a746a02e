"""Fills one shard to its maxmemory, under the container's memory limit."""

import itertools
import random
import time
from collections.abc import Iterator
from contextlib import closing

import release
from release import SERVERS, Access, Server, Version, host_of
from russet_bench.client import Client
from scenarios import operation
from testbed import kubectl, resources, wait_for
from workload import ClusterRouter

MB = 1 << 20
VALUE = random.Random(0).randbytes(10_000)


def small_memory(version: Version) -> None:
    """The limit is the smallest that values.yaml allows for this maxmemory."""
    memory(version, "maxmemory=128mb", "resources.requests.memory=224Mi", "resources.limits.memory=224Mi")


def memory(version: Version, *settings: str) -> None:
    # Only the filling keys have a TTL, so the verified keys are never evicted.
    release.install(version, "config=maxmemory-policy volatile-lru", *settings)
    access = Access()
    master, replica = access.shards()[0]
    router = ClusterRouter(access)
    keys = (key for key in map(str, itertools.count()) if router.locate(key)[0] == master.ip)
    written: list[str] = []

    with closing(access.connect(host_of(master.pod))) as client:

        def write_until(field: str, *values: str) -> None:
            while client.fields("INFO").get(field) not in values:
                written.extend(write(client, keys))

        with operation("fill a shard until it evicts"):
            while int(client.info("stats")["evicted_keys"]) < 1000:
                written.extend(write(client, keys))
        report(master, replica)

        with operation("save while writing"):
            write_until("aof_rewrite_in_progress", "0")
            write_until("rdb_bgsave_in_progress", "0")
            client.call("BGSAVE")
            write_until("rdb_bgsave_in_progress", "0")
            assert client.info("persistence")["rdb_last_bgsave_status"] == "ok"
        report(master, replica)

        with operation("sync a replica that lost its volume, while writing"):
            syncs = int(client.info("stats")["sync_full"])
            kubectl("delete", f"persistentvolumeclaim/data-{replica.pod}", f"pod/{replica.pod}")
            while not (int(client.info("stats")["sync_full"]) > syncs and is_online(client)):
                written.extend(write(client, keys, 100))
                time.sleep(1)
        report(master, replica)

        with operation("expire half of the keys at once"):
            count = client.integer("DBSIZE")
            deadline = int(client.info("server")["server_time_usec"]) // 1_000_000 + 20
            client.fill(("EXPIREAT", key, deadline) for key in written[::2])
            wait_for("the keys to expire", lambda: int(client.info("stats")["expired_keys"]) > 0.45 * count)
        report(master, replica)


def write(client: Client, keys: Iterator[str], count: int = 500) -> list[str]:
    batch = list(itertools.islice(keys, count))
    client.fill((("SET", key, VALUE, "EX", 86400) for key in batch), batch_size=50)
    return batch


def is_online(master: Client) -> bool:
    return "state=online" in master.info("replication").get("slave0", "")


def report(*servers: Server) -> None:
    """Prints the servers' memory, and fails if a container was killed."""
    for pod in resources("pods", SERVERS):
        assert not any(status["restartCount"] for status in pod["status"]["containerStatuses"]), pod["status"]
    for server in servers:
        files = [f"/sys/fs/cgroup/memory.{name}" for name in ("events", "stat")]
        text = kubectl("exec", server.pod, "--container=russet", "--", "cat", *files)
        cgroup = {name: int(value) for name, value in map(str.split, text.splitlines())}
        info = Access().info(server.pod)
        status = kubectl("exec", server.pod, "--container=russet", "--", "grep", "VmHWM", "/proc/1/status")
        print(
            f"    {server.pod}: {info['db0'].split(',')[0]}, used {int(info['used_memory']) // MB} MB,"
            f" peak RSS {int(status.split()[1]) // 1024} MB, page cache {cgroup['file'] // MB} MB,"
            f" limit {int(info['process_memory_limit']) // MB} MB, {cgroup['oom_kill']} OOM kills"
        )
        assert cgroup["oom_kill"] == 0
