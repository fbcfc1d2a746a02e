"""The servers of the stage `sizing`, and their readings."""

import os
from contextlib import ExitStack, closing

from machine import MB, memory_stat, run
from russet_bench import BenchError
from russet_bench.client import HOST, Client

LIMIT_BYTES = int(os.environ["RUSSET_SIZING_LIMIT_MB"]) * MB
MAXMEMORY_PERCENT = int(os.environ["RUSSET_SIZING_PERCENT"])
MAXMEMORY_BYTES = LIMIT_BYTES * MAXMEMORY_PERCENT // 100
DIRECTORY = "/mnt"
PORTS = {"master": 7000, "replica": 7001, "target": 7002}
TIMEOUT_SECONDS = 3600
COUNTERS = ("evicted_clients", "delayed_writes", "sync_full")


class Node:
    """A cluster node in a transient unit with its own `MemoryMax`."""

    def __init__(self, cleanup: ExitStack, name: str) -> None:
        self.name = name
        self.port = PORTS[name]
        self.peak_bytes = 0
        # The long timeouts allow for emulation.
        run(
            f"mkdir {DIRECTORY}/{name}; systemd-run --unit {name} -p Type=notify -p MemoryMax={LIMIT_BYTES} "
            f"-p TimeoutStopSec=60 russet --bind {HOST} --port {self.port} --dir {DIRECTORY}/{name} "
            "--supervised systemd --save '' --enable-debug-command local --repl-diskless-sync-delay 0 "
            "--cluster-enabled yes --cluster-allow-replica-migration no "
            "--cluster-node-timeout 600000 --repl-timeout 600 --cluster-slot-migration-write-pause-timeout 60000 "
            f"--maxmemory {MAXMEMORY_PERCENT}% --maxmemory-policy allkeys-lru"
        )
        cleanup.callback(run, f"systemctl stop {name}; systemctl reset-failed {name} || true; rm -r {DIRECTORY}/{name}")
        self.client = cleanup.enter_context(self.connect())
        self.id = self.client.text("CLUSTER", "MYID")
        assert abs(int(self.client.info("memory")["maxmemory"]) - MAXMEMORY_BYTES) < 100

    def connect(self) -> closing[Client]:
        return closing(Client(self.port, host=HOST, timeout=TIMEOUT_SECONDS))

    def sample(self) -> None:
        stat = memory_stat(self.name)
        # Unlike "anon", these lists include the unmapped parts of huge pages.
        charged_bytes = stat["active_anon"] + stat["inactive_anon"] + stat["sock"]
        self.peak_bytes = max(self.peak_bytes, charged_bytes)

    def counters(self) -> dict[str, int]:
        stats = self.client.info("stats")
        return {f"{self.name} {name}": int(stats[name]) for name in COUNTERS}

    def data_account(self) -> dict[str, int]:
        """The bytes `used` by the data, and their `budget`, which falls below `maxmemory` near the limit."""
        parts = self.client.info("memory")["mem_account_data"].split(",")
        return {name: int(value) for name, value in (part.split("=") for part in parts)}

    def key_count(self) -> int:
        return self.client.integer("DBSIZE")

    def is_idle(self) -> bool:
        state = self.client.info("persistence")
        jobs = ("rdb_bgsave_in_progress", "aof_rewrite_scheduled", "aof_rewrite_in_progress")
        return all(state[job] == "0" for job in jobs)

    def require_ok(self, status_field: str) -> None:
        if self.client.info("persistence")[status_field] != "ok":
            raise BenchError(f"{status_field} reports an error on the {self.name}")
