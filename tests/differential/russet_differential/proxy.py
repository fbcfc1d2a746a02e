"""The target that is the proxy port of three masters and three replicas."""

import zlib
from collections.abc import Iterator
from contextlib import ExitStack, closing, contextmanager
from functools import partial

from russet_bench import cluster, probes
from russet_bench.client import Argument, Client, Reply
from russet_bench.launcher import Program, Server, free_port, launch, wait_until

from . import MB, standalone
from .counts import ServerCounts
from .datasets import Strings
from .state import State, container_bytes

PINNED_DATABASE = 1
# A hash tag of each master.
TAGS = ("{b}", "{c}", "{d}")
OPTIONS = (
    *("--cluster-enabled", "yes", "--proxy-split-transactions", "yes"),
    *("--cluster-databases", "2", "--cluster-pinned-databases", str(PINNED_DATABASE)),
)


@contextmanager
def start(program: Program, database: int, state: State) -> Iterator["ProxyPort"]:
    options = [*standalone.OPTIONS, *OPTIONS, *standalone.russet_options(state), "--maxmemory-policy", state.policy]
    with ExitStack() as stack:
        nodes, ports = [], []
        for epoch in range(1, 7):
            ports.append(free_port())
            own_ports = ["--proxy-port", str(ports[-1]), "--cluster-port", str(free_port())]
            nodes.append(stack.enter_context(launch(program, [*options, *own_ports])))
            nodes[-1].client.call("CLUSTER", "SET-CONFIG-EPOCH", epoch)
        # The state decides whether the clients connect to a master or to a replica, and of which shard.
        yield ProxyPort(nodes, ports[zlib.crc32(repr(state).encode()) % len(ports)], database, state)


class ProxyPort:
    """Each master that gets requests has as much data and free memory as the reference, so the same values fit."""

    def __init__(self, nodes: list[Server], port: int, database: int, state: State) -> None:
        self.port, self.database = port, database
        self._nodes, self._state, self._counts = nodes, state, ServerCounts()
        self._masters, self._replicas = cluster.form(nodes)
        for node in nodes:
            node.client.call("SELECT", database)
        self._shards = [0, 1, 2]
        if database == PINNED_DATABASE or state.key_prefix:
            self._shards = [3 * nodes[0].client.integer("CLUSTER", "KEYSLOT", state.key_prefix) // cluster.SLOT_COUNT]
        self._holders = [self._masters[shard] for shard in self._shards]
        self.operator_port = self._holders[0].port
        self._load()
        self._extra_keys = self._keys() * (len(self._shards) - 1) // len(self._shards)
        self._maxmemory = self._set_limits()
        if state.operation == "restart":
            for master in self._holders:
                master.client.call("DEBUG", "RELOAD")

    def configure(self, name: str, value: str) -> None:
        for node in self._nodes:
            node.client.call("CONFIG", "SET", name, value)

    def cpu_seconds(self) -> float:
        return sum(map(probes.main_thread_cpu_seconds, self._holders))

    def received_calls(self, command: str) -> int:
        return sum(standalone.received_calls(master.port, command) for master in self._holders)

    def operate(self) -> None:
        for shard, master in zip(self._shards, self._holders, strict=True):
            match self._state.operation:
                case "save":
                    master.client.call("BGSAVE")
                    self._counts.failed_operations += not standalone.job_succeeds(master, "rdb_last_bgsave_status")
                case "AOF rewrite":
                    master.client.call("CONFIG", "SET", "appendonly", "yes")
                    self._counts.failed_operations += not standalone.job_succeeds(master, "aof_last_bgrewrite_status")
                case "full sync":
                    master.client.call("DEBUG", "CHANGE-REPL-ID")
                    master.client.call("CLIENT", "KILL", "TYPE", "replica")
                    self._wait_for_replica(shard)
                case "slot migration":
                    self._migrate_slot(shard)

    def measure(self) -> ServerCounts:
        counts = self._counts
        counts.peak_mb = max(map(probes.peak_anonymous_bytes, self._nodes)) / MB
        excesses = map(standalone.above_maxmemory_mb, self._holders, self._maxmemory)
        counts.above_maxmemory_mb = max(excesses, default=0)
        for shard in self._shards:
            self._wait_for_replica(shard)
            replica_keys = self._replicas[shard].client.integer("DBSIZE")
            counts.missing_keys += max(self._masters[shard].client.integer("DBSIZE") - replica_keys, 0)
        counts.keys = self._keys() - self._extra_keys
        counts.evicted_keys = sum(map(probes.evicted_keys, self._masters))
        return counts

    def _load(self) -> None:
        for copy, shard in enumerate(self._shards):
            with closing(Loader(self.port, self._nodes[shard::3], TAGS[shard])) as loader:
                if self._state.operation == "slot migration":
                    Strings(1000, 1000).load(loader, TAGS[shard])
                loader.call("SELECT", self.database)
                self._state.data.load(loader, str(copy) if copy else self._state.key_prefix)
        for shard in self._shards:
            self._wait_for_replica(shard)

    def _set_limits(self) -> list[int]:
        if self._state.fill is None:
            return []
        limits = [standalone.plain_bytes(master) + self._state.free_bytes for master in self._holders]
        self._counts.maxmemory_mb = max(limits) / MB
        self.configure("maxmemory", str(max(limits)))
        for master, limit in zip(self._holders, limits, strict=True):
            master.client.call("CONFIG", "SET", "maxmemory", limit)
        if self._state.container:
            self._counts.container_mb = container_bytes(max(limits)) / MB
            self.configure("process-memory-limit", str(container_bytes(max(limits))))
        return limits

    def _keys(self) -> int:
        return sum(master.client.integer("DBSIZE") for master in self._holders)

    def _wait_for_replica(self, shard: int) -> None:
        master, replica = self._masters[shard], self._replicas[shard]

        def is_in_sync() -> bool:
            is_online = "state=online" in master.client.text("INFO", "replication")
            is_up = replica.client.info("replication")["master_link_status"] == "up"
            return is_online and is_up and probes.replication_lag(master, replica) <= 0

        wait_until("a replica to catch up", is_in_sync, timeout=60, interval=0.05)

    def _migrate_slot(self, shard: int) -> None:
        destination = self._masters[shard - 1].client.text("CLUSTER", "MYID")
        with closing(Client(self._masters[shard].port)) as source:
            slot = source.integer("CLUSTER", "KEYSLOT", TAGS[shard])
            source.call("CLUSTER", "MIGRATESLOTS", "SLOTSRANGE", slot, slot, "NODE", destination)
            left = partial(source.integer, "CLUSTER", "COUNTKEYSINSLOT", slot)
            wait_until("the slot migration", lambda: left() == 0, timeout=60, interval=0.05)


class Loader(Client):
    """Sends DEBUG POPULATE, which the proxy port refuses and masters do not propagate, to the nodes of a shard."""

    def __init__(self, port: int, nodes: list[Server], tag: str) -> None:
        super().__init__(port)
        self._nodes, self._tag = nodes, tag

    def call(self, *request: Argument) -> Reply:
        if request[:2] == ("DEBUG", "POPULATE"):
            for node in self._nodes:
                node.client.call(*request[:3], f"{self._tag}row")
            return b"OK"
        return super().call(*request)
