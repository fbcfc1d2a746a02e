"""A full cache under a cgroup v2 limit, sized as docs/operations/sizing.md advises.

Redis's results are only reported.
"""

import random
import resource
import time
import unittest
from collections.abc import Callable
from concurrent.futures import ThreadPoolExecutor
from contextlib import ExitStack, closing

from machine import MB, field, memory_stat, purge_package, run, unit_property, wait_for_field
from russet_bench.client import Client, ReplyError, encode
from russet_bench.launcher import wait_until

PORT, REPLICA_PORT = 6379, 6380
LIMIT_BYTES = 256 * MB
MAXMEMORY_PERCENT = 60
MAXMEMORY_BYTES = LIMIT_BYTES * MAXMEMORY_PERCENT // 100
VALUE = random.Random(0).randbytes(10_000)
STALLED_CLIENTS = 60
STALL_SECONDS = 15
TIGHT_MAXMEMORY_BYTES = LIMIT_BYTES * 85 // 100
IDLE_CLIENTS = 9000
POOLED_UPLOADERS = 100


class Memory(unittest.TestCase):
    @classmethod
    def setUpClass(cls) -> None:
        run("dpkg --install russet.deb")
        cls.addClassCleanup(purge_package)

    def test_russet_survives_memory_max(self) -> None:
        # Redis's results are printed for comparison.
        failed_operations("redis-server", "MemoryMax")
        self.assertEqual(failed_operations("russet", "MemoryMax"), [])

    def test_russet_survives_memory_high(self) -> None:
        self.assertEqual(failed_operations("russet", "MemoryHigh"), [])

    def test_spilled_replies_do_not_count_toward_memory_max(self) -> None:
        with ExitStack() as cleanup:
            cache = Cache(cleanup, "russet", "MemoryMax")
            # Replies copy a value of this size instead of sharing it.
            value, count = VALUE[:4000], 50_000
            cache.client.call("SET", "short", value)
            self.assertTrue(cache.client.call("MGET", *["short"] * count) == [value] * count)
            self.assertGreater(int(field(PORT, "client_output_spilled_bytes")), 100 * MB)
            print(cache.summary())

    def test_idle_connections_count_toward_memory_max(self) -> None:
        resource.setrlimit(resource.RLIMIT_NOFILE, (2 * IDLE_CLIENTS, 2 * IDLE_CLIENTS))
        with ExitStack() as cleanup:
            cache = Cache(cleanup, "russet", "MemoryMax")
            cache.tighten()
            for _ in range(IDLE_CLIENTS):
                cache.connect(PORT).call("PING")
            cache.write(5000)
            print(cache.summary())
            self.assertGreater(int(field(PORT, "connected_clients")), IDLE_CLIENTS)

    def test_pooled_uploaders_stay_within_memory_max(self) -> None:
        value = VALUE * 100

        def upload_slowly(client: Client) -> None:
            request = encode(("SET", "slow", value))
            for start in range(0, len(request), 100_000):
                client.send(request[start : start + 100_000])
                time.sleep(0.005)
            client.read()

        with ExitStack() as cleanup:
            cache = Cache(cleanup, "russet", "MemoryMax")
            cache.tighten()
            pool = [cleanup.enter_context(closing(Client(PORT, timeout=600))) for _ in range(POOLED_UPLOADERS)]
            for client in pool:
                upload_slowly(client)
            with ThreadPoolExecutor(POOLED_UPLOADERS) as threads:
                replies = list(threads.map(lambda client: client.text("SET", id(client), value), pool))
            print(cache.summary())
            self.assertEqual(replies, ["OK"] * POOLED_UPLOADERS)

    def test_freed_huge_pages_are_not_charged_to_the_cgroup(self) -> None:
        run(f"systemd-run --unit huge -p Type=notify russet --port {PORT} --supervised systemd --save ''")
        self.addCleanup(run, "systemctl stop huge")
        with closing(Client(PORT)) as client:
            client.fill(("SET", key, VALUE * 2) for key in range(30_000))
            self.assertGreater(memory_stat("huge")["anon_thp"], 200 * MB)
            client.fill(("DEL", key) for key in range(30_000) if key % 20)
            client.call("MEMORY", "PURGE")
            client.fill(("SET", key, VALUE * 2) for key in range(30_000, 58_500))
            # Unlike "anon", these lists include the unmapped parts of huge pages.
            stat, reported = memory_stat("huge"), int(client.info("memory")["used_memory_rss"])
            charged = stat["active_anon"] + stat["inactive_anon"]
            print(f"INFO reports {reported // MB} MB, and the cgroup is charged {charged // MB} MB")
            self.assertLess(charged, reported * 1.1)

    def test_maxmemory_follows_the_lowest_limit(self) -> None:
        self.addCleanup(run, "systemctl stop russet; systemctl revert russet system.slice")
        run("echo 'maxmemory 75%' >>/etc/russet/russet.conf; systemctl start russet")
        for limit, megabytes in (
            ("system.slice MemoryMax", 2048),
            ("russet MemoryMax", 1024),
            ("russet MemoryHigh", 512),
        ):
            run(f"systemctl set-property --runtime {limit}={megabytes}M")
            wait_for_field(PORT, "maxmemory", megabytes * MB * 3 // 4)


def failed_operations(program: str, limit: str) -> list[str]:
    """Runs each operation on a new full cache, and prints the results."""
    print(f"\n{run(f'{program} --version')}, {limit}={LIMIT_BYTES // MB}M")
    failed = []
    for operation in Cache.stall_pipelines, Cache.stall_mgets, Cache.save, Cache.add_replica, Cache.read_large_mget:
        with ExitStack() as cleanup:
            cache = Cache(cleanup, program, limit)
            try:
                operation(cache)
                cache.write()
                result = cache.summary()
                if cache.keys_min < 0.95 * cache.keys_full or field(PORT, "evicted_clients") != "0":
                    failed.append(operation.__name__)
            except (OSError, ReplyError) as error:
                failed.append(operation.__name__)
                result = f"{error!r}; systemd reports {[unit_property(unit, 'Result') for unit in cache.units]}"
            print(f"  {operation.__name__}: {result}")
    return failed


class Cache:
    """A master at its `maxmemory`, and a client that writes new keys."""

    def __init__(self, cleanup: ExitStack, program: str, limit: str) -> None:
        self.cleanup, self.program, self.limit = cleanup, program, limit
        self.units: list[str] = []
        self.written = self.peak_bytes = self.peak_socket_bytes = 0
        self.start(PORT)
        self.client = self.connect(PORT)
        while self.client.integer("DBSIZE") == self.written:
            self.write(500)
        self.keys_full = self.keys_min = self.client.integer("DBSIZE")

    def tighten(self) -> None:
        """Raises `maxmemory`, and fills the cache again."""
        self.client.call("CONFIG", "SET", "maxmemory", TIGHT_MAXMEMORY_BYTES)
        self.write((TIGHT_MAXMEMORY_BYTES - MAXMEMORY_BYTES) // len(VALUE))
        self.keys_full = self.keys_min = self.client.integer("DBSIZE")

    def save(self) -> None:
        self.client.call("BGSAVE")
        self.write_until(lambda: self.client.info("persistence")["rdb_bgsave_in_progress"] == "0")
        if field(PORT, "rdb_last_bgsave_status") != "ok":
            raise ReplyError("the save failed")

    def add_replica(self) -> None:
        self.start(REPLICA_PORT)
        replica = self.connect(REPLICA_PORT)
        replica.call("REPLICAOF", "127.0.0.1", PORT)
        self.write_until(lambda: replica.info("replication")["master_link_status"] == "up")
        if self.client.integer("WAIT", 1, 60_000) != 1:
            raise ReplyError("the replica did not catch up")

    def stall_pipelines(self) -> None:
        self.stall(b"".join(encode(("GET", key)) for key in self.newest_keys(1000)))

    def stall_mgets(self) -> None:
        self.stall(encode(("MGET", *self.newest_keys(1000))))

    def read_large_mget(self) -> None:
        self.client.send(encode(("MGET", *self.newest_keys(self.written))))
        values = self.client.read()
        if not isinstance(values, list) or values.count(VALUE) < self.keys_full * 0.95:
            raise ReplyError("MGET did not return the dataset")

    def stall(self, requests: bytes) -> None:
        for client in [self.connect(PORT) for _ in range(STALLED_CLIENTS)]:
            client.send(requests)
        deadline = time.monotonic() + STALL_SECONDS
        self.write_until(lambda: time.monotonic() > deadline)

    def summary(self) -> str:
        self.sample()
        return (
            f"kept at least {self.keys_min / self.keys_full:.0%} of {self.keys_full} keys, "
            f"closed {field(PORT, 'evicted_clients')} clients; "
            f"sampled peak {self.peak_bytes // MB} MB, sockets {self.peak_socket_bytes // MB} MB"
        )

    def start(self, port: int) -> None:
        unit = f"cache-{port}"
        maxmemory = f"{MAXMEMORY_PERCENT}%" if self.program == "russet" else MAXMEMORY_BYTES
        run(
            f"systemd-run --unit {unit} -p Type=notify -p StateDirectory={unit} -p TimeoutStopSec=10 "
            f"-p {self.limit}={LIMIT_BYTES} {self.program} --port {port} --dir /var/lib/{unit} --supervised systemd "
            f"--save '' --repl-diskless-sync-delay 0 --maxmemory {maxmemory} --maxmemory-policy allkeys-lru"
        )
        self.cleanup.callback(run, f"systemctl stop {unit}; systemctl reset-failed; rm -r /var/lib/{unit}")
        self.units.append(unit)
        assert abs(int(field(port, "maxmemory")) - MAXMEMORY_BYTES) < 100

    def connect(self, port: int) -> Client:
        return self.cleanup.enter_context(closing(Client(port)))

    def newest_keys(self, count: int) -> range:
        return range(self.written - count, self.written)

    def write(self, count: int = 50) -> None:
        self.written += count
        self.client.fill(("SET", key, VALUE) for key in self.newest_keys(count))

    def write_until(self, is_done: Callable[[], bool]) -> None:
        def step() -> bool:
            self.write()
            self.sample()
            return is_done()

        wait_until("the operation to finish", step, timeout=600, interval=0.1)

    def sample(self) -> None:
        stat = memory_stat(self.units[0])
        self.peak_bytes = max(self.peak_bytes, stat["anon"] + stat["sock"] + stat["kernel"])
        self.peak_socket_bytes = max(self.peak_socket_bytes, stat["sock"])
        self.keys_min = min(self.keys_min, self.client.integer("DBSIZE"))
