"""A cluster of masters with one replica each.

These figures size a deployment. The cluster holds random strings with a TTL, spread over all slots, and has no
`maxmemory`. Resident memory is that of the largest node after the requests. The shards receive their requests in turn,
from 50 connections without pipelining; SET overwrites a key. A master has one core, and its replica shares another with
the generator. CPU time is that of all threads. Network bytes are those that the masters count, without TCP/IP headers
and the cluster bus. Finally, an empty node replaces the first replica, and gets a full sync beside a fixed rate of
writes. That sync is not pinned, and is complete once the replica lags by at most 4 MB.
"""

import binascii
import os
import random
import time
from argparse import ArgumentParser, Namespace
from collections import defaultdict
from collections.abc import Iterator, Sequence
from contextlib import AbstractContextManager, ExitStack, contextmanager, suppress
from dataclasses import dataclass
from functools import partial
from pathlib import Path

from .. import cluster, options, probes
from ..client import HOST, Request
from ..launcher import IMMEDIATE_SYNC, LOAD_CORE, SERVER_CORE, Program, Server, free_port, launch, wait_until
from ..paced_writer import paced_writes
from ..report import Metric, Report, Sample, labelled
from . import strings
from .full_sync import LAG_BYTES_MAX

FILL_BATCH_BYTES = 1_000_000
# The keys share values of this total size, which exceeds the window of a compressed stream.
VALUES_BYTES = 64 << 20
WRITES_PER_BATCH = 25
SYNC_TIMEOUT_SECONDS = 900
TRAFFIC_FIELDS = ("total_net_input_bytes", "total_net_output_bytes", "total_net_repl_output_bytes")


@dataclass(frozen=True)
class Shard:
    master: Server
    replica: Server
    values: dict[bytes, bytes]

    def writes(self, keys: Sequence[bytes]) -> Iterator[Request]:
        return (("SET", key, self.values[key], "EX", strings.TTL_SECONDS) for key in keys)

    def wait_for_replica(self) -> None:
        wait_until("the replica", lambda: probes.replication_lag(self.master, self.replica) <= 0)

    def readings(self, command: str) -> dict[str, float]:
        stats = self.master.client.info("stats")
        calls = self.master.client.info("commandstats").get(f"cmdstat_{command.lower()}", "calls=0")
        return {field: float(stats[field]) for field in TRAFFIC_FIELDS} | {
            "requests": float(calls.partition(",")[0].removeprefix("calls=")),
            "master_seconds": probes.cpu_seconds(self.master),
            "replica_seconds": probes.cpu_seconds(self.replica),
            "seconds": time.monotonic(),
        }


def add_arguments(parser: ArgumentParser) -> None:
    options.add_server_option(parser)
    options.add_rounds(parser)
    options.add_preload(parser)
    parser.add_argument("--shards", type=options.at_least(1), default=5, help="default: %(default)s")
    parser.add_argument("--keys", type=options.at_least(1000), default=500_000, help="in total (default: %(default)s)")
    parser.add_argument("--value", type=options.at_least(100), default=10_000, help="bytes (default: %(default)s)")
    parser.add_argument(
        "--requests", type=options.at_least(100), default=20_000, help="per shard and command (default: %(default)s)"
    )
    parser.add_argument(
        "--rate", type=options.at_least(1), default=5000, help="writes/s during the full sync (default: %(default)s)"
    )


def run(args: Namespace) -> None:
    report = Report(__doc__, options.with_preload(args.server or [options.RELEASE_BUILD], args.preload), args.rounds)
    report.measure(partial(measure, args=args), f"{args.shards} shards, {args.keys:,} keys of {args.value:,} B")
    report.publish(args)


def measure(program: Program, args: Namespace) -> Sample:
    with ExitStack() as stack:
        nodes = [stack.enter_context(launch_node(program)) for _ in range(2 * args.shards)]
        masters, replicas = cluster.form(nodes)
        shards = list(map(Shard, masters, replicas, partition(args.keys, args.value, args.shards)))
        for shard in shards:
            shard.master.client.fill(shard.writes(list(shard.values)), max(1, FILL_BATCH_BYTES // args.value))
            shard.wait_for_replica()
        sample: Sample = {}
        for command in "GET", "SET":
            sample |= labelled(command, measure_requests(shards, command, args.requests))
        sample |= labelled("master", measure_memory(masters))
        sample |= labelled("replica", measure_memory(replicas))
        return sample | labelled("full sync", measure_sync(program, shards[0], args.rate))


def launch_node(program: Program) -> AbstractContextManager[Server]:
    settings = ["--cluster-enabled", "yes", "--cluster-port", str(free_port()), *IMMEDIATE_SYNC]
    settings += ["--cluster-allow-replica-migration", "no", "--client-output-buffer-limit", "replica 0 0 0"]
    return launch(program, settings)


def partition(key_count: int, value_bytes: int, shard_count: int) -> list[dict[bytes, bytes]]:
    """Returns the keys and values of each shard, given the slot ranges of `cluster.form`."""
    rng = random.Random(1)
    values = [rng.randbytes(value_bytes) for _ in range(max(1, VALUES_BYTES // value_bytes))]
    shards: list[dict[bytes, bytes]] = [{} for _ in range(shard_count)]
    for number in range(key_count):
        key = b"app:cache:%026x" % number
        slot = binascii.crc_hqx(key, 0) % cluster.SLOT_COUNT
        index = ((slot + 1) * shard_count - 1) // cluster.SLOT_COUNT
        shards[index][key] = rng.choice(values)
    return shards


def measure_requests(shards: Sequence[Shard], command: str, count: int) -> Sample:
    exchange = strings.write if command == "SET" else strings.read
    totals: dict[str, float] = defaultdict(float)
    for shard in shards:
        keys = random.choices(list(shard.values), k=count)
        exchanges = [exchange(shard.master, [key], shard.values[key]) for key in keys]
        with (
            pinned(shard.master.process.pid, SERVER_CORE),
            pinned(shard.replica.process.pid, LOAD_CORE),
            pinned(os.getpid(), LOAD_CORE),
        ):
            before = shard.readings(command)
            strings.perform(shard.master, exchanges)
            shard.wait_for_replica()
            for name, value in shard.readings(command).items():
                totals[name] += value - before[name]
    each = {name: total / totals["requests"] for name, total in totals.items()}
    to_replica = each["total_net_repl_output_bytes"]
    return {
        Metric("requests/s of the generator", 0, higher_is_better=True, unit="requests/s"): 1 / each["seconds"],
        Metric("master's CPU time (µs)"): each["master_seconds"] * 1e6,
        Metric("replica's CPU time (µs)"): each["replica_seconds"] * 1e6,
        Metric("received (bytes)", 0): each["total_net_input_bytes"],
        Metric("sent to the client (bytes)", 0): each["total_net_output_bytes"] - to_replica,
        Metric("sent to the replica (bytes)", 0): to_replica,
    }


def measure_memory(nodes: Sequence[Server]) -> Sample:
    largest = max(nodes, key=probes.resident_bytes)
    key_count = largest.client.integer("DBSIZE")
    return {
        Metric("keys", 0): key_count,
        Metric("resident memory (MB)", 0): probes.resident_bytes(largest) / 1e6,
        Metric("resident memory per key (bytes)", 0): probes.resident_bytes(largest) / key_count,
        Metric("`used_memory` per key (bytes)", 0): probes.used_memory(largest) / key_count,
    }


def measure_sync(program: Program, shard: Shard, rate: int) -> Sample:
    master = shard.master
    master_id = master.client.text("CLUSTER", "MYID")
    bus_port = cluster.bus_port(master)
    keys = list(shard.values)
    shard.replica.process.kill()
    shard.replica.process.wait()
    with launch_node(program) as replica:
        replica.client.call("CLUSTER", "MEET", HOST, master.port, bus_port)
        wait_until("the handshake", lambda: master_id in replica.client.text("CLUSTER", "NODES"))

        def is_in_sync() -> bool:
            return probes.replication_lag(master, replica) <= LAG_BYTES_MAX

        def batch() -> Iterator[Request]:
            return shard.writes(random.choices(keys, k=WRITES_PER_BATCH))

        with paced_writes(master, WRITES_PER_BATCH / rate, batch):
            replica.client.call("CLUSTER", "REPLICATE", master_id)
            seconds = wait_until("the full sync", is_in_sync, timeout=SYNC_TIMEOUT_SECONDS)
        # A master does not count what a forked child sends.
        received_bytes = int(replica.client.info("stats")["total_net_repl_input_bytes"])
    return {Metric("duration (s)", 1): seconds, Metric("transferred (MB)", 0): received_bytes / 1e6}


@contextmanager
def pinned(pid: int, core: int) -> Iterator[None]:
    """Pins all threads of a process. `core` indexes the cores that the process may use."""
    allowed = sorted(os.sched_getaffinity(pid))

    def assign(cores: Sequence[int]) -> None:
        for thread in Path(f"/proc/{pid}/task").iterdir():
            # The thread may have exited.
            with suppress(ProcessLookupError):
                os.sched_setaffinity(int(thread.name), cores)

    assign([allowed[core % len(allowed)]])
    try:
        yield
    finally:
        assign(allowed)
