"""The target that is one server, with a second one as its replica or as the destination of a slot migration."""

import re
import tempfile
from collections.abc import Callable, Iterator
from contextlib import ExitStack, contextmanager, suppress

from russet_bench import BenchError, probes
from russet_bench.client import HOST
from russet_bench.cluster import SLOT_COUNT
from russet_bench.deployment import is_russet, owned_slot_count
from russet_bench.launcher import IMMEDIATE_SYNC, Program, Server, connect, free_port, launch, wait_until

from . import MB
from .counts import ServerCounts
from .datasets import Strings, payload
from .state import DEFAULT_WORKING_MEMORY_MB, State, container_bytes

OPTIONS = (*IMMEDIATE_SYNC, "--enable-debug-command", "yes", "--repl-backlog-size", "1mb", "--rdbcompression", "no")
MOVED_PREFIX = "{moves}"
# Redis shrinks a buffer after two idle seconds.
SETTLE_SECONDS = 3
SETTLED_MB = 4


@contextmanager
def start(program: Program, state: State) -> Iterator["Standalone"]:
    with ExitStack() as stack:
        yield Standalone(program, state, stack)


class Standalone:
    database = 0

    def __init__(self, program: Program, state: State, stack: ExitStack) -> None:
        self._program, self._state, self._stack = program, state, stack
        self._counts = ServerCounts()
        self._limits: dict[str, int] = {}
        self._directory = stack.enter_context(tempfile.TemporaryDirectory(prefix="russet-differential-"))
        self._server = self._launch("--dir", self._directory)
        if state.operation in ("replica", "full sync", "slot migration"):
            self._peer = self._launch()
        if state.operation == "slot migration":
            self._form_cluster()
        state.data.load(self._server.client, state.key_prefix)
        if state.operation == "replica":
            self._attach_replica()
        self._set_limits()
        if state.operation == "restart":
            self._restart()

    @property
    def port(self) -> int:
        return self._server.port

    @property
    def operator_port(self) -> int:
        return self.port

    def configure(self, name: str, value: str) -> None:
        self._server.client.call("CONFIG", "SET", name, value)

    def cpu_seconds(self) -> float:
        return probes.main_thread_cpu_seconds(self._server)

    def received_calls(self, command: str) -> int:
        return received_calls(self.port, command)

    def operate(self) -> None:
        match self._state.operation:
            case "save":
                self._server.client.call("BGSAVE")
                self._wait_for_job("rdb_last_bgsave_status")
            case "AOF rewrite":
                self._server.client.call("CONFIG", "SET", "appendonly", "yes")
                self._wait_for_job("aof_last_bgrewrite_status")
            case "full sync":
                self._attach_replica()
            case "slot migration":
                self._migrate_slot()

    def measure(self) -> ServerCounts:
        counts, server = self._counts, self._server
        counts.peak_mb = probes.peak_anonymous_bytes(server) / MB
        if maxmemory := self._limits.get("maxmemory"):
            counts.above_maxmemory_mb = above_maxmemory_mb(server, maxmemory)
        if self._state.operation in ("replica", "full sync"):
            self._measure_replica()
        counts.keys, counts.evicted_keys = server.client.integer("DBSIZE"), probes.evicted_keys(server)
        return counts

    def _launch(self, *extra_options: str) -> Server:
        state = self._state
        options = [*OPTIONS, "--maxmemory-policy", state.policy, *extra_options]
        for name, value in self._limits.items():
            options += [f"--{name}", str(value)]
        if state.operation == "slot migration":
            options += ["--cluster-enabled", "yes", "--cluster-port", str(free_port())]
        if is_russet(self._program):
            # The reference's I/O threads would busy-wait, and distort its shares on a machine with few cores.
            options += russet_options(state)
        return self._stack.enter_context(launch(self._program, options))

    def _set_limits(self) -> None:
        state, client = self._state, self._server.client
        if state.fill is None:
            return
        maxmemory = self._limits["maxmemory"] = plain_bytes(self._server) + state.free_bytes
        self._counts.maxmemory_mb = maxmemory / MB
        if state.container:
            self._counts.container_mb = container_bytes(maxmemory) / MB
            if is_russet(self._program):
                self._limits["process-memory-limit"] = container_bytes(maxmemory)
        for name, value in self._limits.items():
            client.call("CONFIG", "SET", name, value)

    def _restart(self) -> None:
        old = self._server
        keys, data_bytes = _keys_with_evicted(old), _data_bytes(old)
        old.client.call("SAVE")
        keys -= probes.evicted_keys(old)
        old.process.kill()
        old.process.wait()
        new = self._server = self._launch("--dir", self._directory)
        self._counts.restart_growth_mb = _settled_mb(lambda: _data_bytes(new) - data_bytes)
        self._counts.missing_keys = max(keys - _keys_with_evicted(new), 0)

    def _wait_for_job(self, status_field: str) -> None:
        self._counts.failed_operations += not job_succeeds(self._server, status_field)

    def _attach_replica(self) -> None:
        self._peer.client.call("REPLICAOF", HOST, self.port)
        _wait("the full sync", lambda: self._peer.client.info("replication")["master_link_status"] == "up")

    def _measure_replica(self) -> None:
        master, replica = self._server, self._peer
        # Later traffic displaces a large value from the backlogs.
        for _ in range(24):
            master.client.call("PUBLISH", "traffic", payload(MB // 16))
        _wait("the replica to catch up", lambda: probes.replication_lag(master, replica) <= 0)
        replica_keys = replica.client.integer("DBSIZE")
        self._counts.missing_keys = max(master.client.integer("DBSIZE") - replica_keys, 0)
        self._counts.replica_excess_mb = _settled_mb(lambda: probes.used_memory(replica) - _data_bytes(master))

    def _form_cluster(self) -> None:
        source, destination = self._server.client, self._peer.client
        source.call("CLUSTER", "SET-CONFIG-EPOCH", 1)
        source.call("CLUSTER", "ADDSLOTSRANGE", 1, SLOT_COUNT - 1)
        destination.call("CLUSTER", "ADDSLOTS", 0)
        bus_port = re.findall(r"@(\d+)", source.text("CLUSTER", "NODES"))[0]
        destination.call("CLUSTER", "MEET", HOST, self.port, bus_port)
        _wait(
            "the cluster to form",
            lambda: all(node.fields("CLUSTER", "INFO")["cluster_state"] == "ok" for node in (source, destination)),
        )
        Strings(1000, 1000).load(source, MOVED_PREFIX)

    def _migrate_slot(self) -> None:
        source, destination = self._server.client, self._peer.client
        slot = source.integer("CLUSTER", "KEYSLOT", MOVED_PREFIX)
        if source.call("COMMAND", "INFO", "cluster|migrateslots") == [None]:
            destination.call("CLUSTER", "MIGRATION", "IMPORT", slot, slot)
        else:
            source.call(
                "CLUSTER", "MIGRATESLOTS", "SLOTSRANGE", slot, slot, "NODE", destination.text("CLUSTER", "MYID")
            )
        _wait(
            "the slot migration",
            lambda: owned_slot_count(destination) == 2 and source.integer("CLUSTER", "COUNTKEYSINSLOT", slot) == 0,
        )


def russet_options(state: State) -> list[str]:
    options = ["--io-threads", str(state.io_threads)]
    options += ["--value-compression", "yes" if state.compression else "no"]
    if state.working_memory_mb != DEFAULT_WORKING_MEMORY_MB:
        options += ["--working-memory", f"{state.working_memory_mb}mb"]
    return options


def received_calls(port: int, command: str) -> int:
    with connect(port) as client:
        statistics = client.info("commandstats").get(f"cmdstat_{command.lower()}", "")
    return sum(map(int, re.findall(r"\b(?:rejected_)?calls=(\d+)", statistics)))


def plain_bytes(server: Server) -> int:
    """The size of the data without compression."""
    memory = server.client.info("memory")
    return int(memory.get("used_memory_uncompressed", memory["used_memory"])) - int(memory["mem_not_counted_for_evict"])


def job_succeeds(server: Server, status_field: str) -> bool:
    def is_done() -> bool:
        fields = server.client.info("persistence")
        return all(
            fields[name] == "0"
            for name in ("rdb_bgsave_in_progress", "aof_rewrite_scheduled", "aof_rewrite_in_progress")
        )

    _wait("the save or rewrite", is_done)
    return server.client.info("persistence")[status_field] == "ok"


def above_maxmemory_mb(server: Server, maxmemory: int) -> float:
    return _settled_mb(lambda: _data_bytes(server) - maxmemory)


def _wait(what: str, condition: Callable[[], bool]) -> None:
    wait_until(what, condition, timeout=60, interval=0.05)


def _settled_mb(excess_bytes: Callable[[], int]) -> float:
    """An excess of memory, after the server has had time to release it."""
    with suppress(BenchError):
        wait_until("memory to be freed", lambda: excess_bytes() < SETTLED_MB * MB, timeout=SETTLE_SECONDS, interval=0.1)
    return max(excess_bytes(), 0) / MB


def _keys_with_evicted(server: Server) -> int:
    """Reads both numbers with one command, because any command may evict."""
    text = server.client.text("INFO", "stats", "keyspace")
    return sum(map(int, re.findall(r"(?m)^(?:evicted_keys:|db0:keys=)(\d+)", text)))


def _data_bytes(server: Server) -> int:
    memory = server.client.info("memory")
    return int(memory["used_memory"]) - int(memory["mem_not_counted_for_evict"])
