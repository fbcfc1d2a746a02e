"""A full cluster master with a replica.

The master has `maxmemory 100mb` and `allkeys-lru`, and is full. redis-benchmark runs 50 clients. Every SET has a TTL
and, unless it overwrites, adds a key, which evicts another; GET reads existing keys.
CPU time is that of all the master's threads per request,
until the replica has caught up. The master has one core; the replica and the load share another. The standalone rows
have no replica or `maxmemory`. With `io-threads 2`, 200 clients read 64-byte values and nothing is pinned. For BGSAVE,
the only client sends PING every millisecond, for as long without a save as with one.
"""

import time
from argparse import ArgumentParser, Namespace
from collections.abc import Callable, Iterator, Sequence
from contextlib import AbstractContextManager, ExitStack, contextmanager
from dataclasses import dataclass
from functools import partial

from .. import BenchError, cluster, options, probes
from ..launcher import IMMEDIATE_SYNC, LOAD_CORE, Program, Server, free_port, launch, pinned_to, wait_until
from ..pinger import pinging
from ..report import Metric, Report, Sample, labelled
from .compare import builds_and_rivals

MAXMEMORY = 100 << 20
# More than any server needs for a key beside its value, so that the keys that GET reads fit in every one.
KEY_BYTES_MAX = 200
CASES = ["small", "large", "standalone", "io-threads", "bgsave"]


@dataclass(frozen=True)
class Shard:
    master: Server
    replica: Server | None = None

    def wait_for_replica(self) -> None:
        if replica := self.replica:
            wait_until("the replica", lambda: probes.replication_lag(self.master, replica) <= 0)
            if self.master.client.info("stats")["sync_full"] != "1":
                raise BenchError("the replica needed a full sync during the measurement")


@dataclass(frozen=True)
class Load:
    """The arguments of redis-benchmark, and the CPU time that is reported."""

    requests: int
    arguments: str
    cpu_seconds: Callable[[Server], float] = probes.cpu_seconds

    def measure(self, shard: Shard, scale: float) -> Sample:
        master, requests = shard.master, max(1000, int(self.requests * scale))
        before, seconds = master.client.info("cpu"), self.cpu_seconds(master)
        result = master.load(f"-n {requests} {self.arguments}")
        shard.wait_for_replica()
        seconds, after = self.cpu_seconds(master) - seconds, master.client.info("cpu")
        suffix = "" if self.cpu_seconds is probes.cpu_seconds else "_main_thread"
        fields = (f"used_cpu_sys{suffix}", f"used_cpu_user{suffix}")
        kernel, user = (float(after[field]) - float(before[field]) for field in fields)
        return {
            Metric("CPU time (µs)"): seconds / requests * 1e6,
            # The kernel samples this division, and may report zero for a very short run.
            Metric("kernel's share (%)", 0): max(100 * kernel / (kernel + user), 0.1),
            Metric("p99 (ms)"): result["p99_latency_ms"],
        }


def add_arguments(parser: ArgumentParser) -> None:
    options.add_rounds(parser, default=7)
    parser.add_argument("--cases", type=options.subset_of(CASES), default=CASES, help=f"of {','.join(CASES)}")
    parser.add_argument("--scale", type=options.scale, default=1.0, help="factor for the numbers of requests")
    options.add_builds(parser)


def run(args: Namespace) -> None:
    programs = builds_and_rivals(args)
    report = Report(__doc__, programs, args.rounds, is_paired=True)
    for case in args.cases:
        start, rows = plan(case, args.scale)
        with ExitStack() as stack:
            shards = [stack.enter_context(start(program)) for program in programs]
            for label, measure in rows.items():
                # A round of warm-up.
                for shard in shards:
                    measure(shard)
                for number in report.rounds(label):
                    for column in ((number + step) % len(shards) for step in range(len(shards))):
                        report.add(column, labelled(label, measure(shards[column])))
    report.publish(args)


def plan(
    case: str, scale: float
) -> tuple[Callable[[Program], AbstractContextManager[Shard]], dict[str, Callable[[Shard], Sample]]]:
    """How a case starts its servers, and its rows. GET precedes SET, which evicts the keys that it reads."""

    def rows(loads: dict[str, Load]) -> dict[str, Callable[[Shard], Sample]]:
        return {label: partial(load.measure, scale=scale) for label, load in loads.items()}

    if case == "small":
        loads = {
            "GET 200 B": Load(50_000, reads(200)),
            "GET 200 B, pipeline 16": Load(400_000, f"-P 16 {reads(200)}"),
            "SET 200 B, pipeline 16": Load(200_000, f"-P 16 {writes(200)}"),
        }
        return partial(full_shard, size=200), rows(loads)
    if case == "large":
        loads = {
            "GET 10 KB": Load(40_000, reads(10_000)),
            "SET 10 KB": Load(30_000, writes(10_000)),
            "SET 10 KB, half overwrite": Load(30_000, writes(10_000, names=2 * MAXMEMORY // 10_500)),
        }
        return partial(full_shard, size=10_000), rows(loads)
    if case == "standalone":
        load = Load(60_000, "-P 4 -r 4000 GET key:__rand_int__")
        return partial(standalone, count=4000, size=16_384), rows({"standalone, GET 16 KB, pipeline 4": load})
    if case == "io-threads":
        load = Load(60_000, "-c 200 -r 200000 GET key:__rand_int__", probes.main_thread_cpu_seconds)
        start = partial(standalone, count=200_000, size=64, threads=["--io-threads", "2"])
        return start, rows({"standalone, io-threads 2, main thread per GET": load})
    return partial(full_shard, size=200, pin=False), {"slowest PING": measure_save}


def readable_keys(size: int) -> int:
    return int(0.8 * MAXMEMORY) // (size + KEY_BYTES_MAX)


def reads(size: int) -> str:
    return f"-r {readable_keys(size)} GET key:__rand_int__"


def writes(size: int, names: int = 2_000_000_000) -> str:
    return f"-r {names} SET new:__rand_int__ {'x' * size} EX 3600"


@contextmanager
def full_shard(program: Program, size: int, pin: bool = True) -> Iterator[Shard]:
    def node() -> list[str]:
        limits = ["--maxmemory", str(MAXMEMORY), "--maxmemory-policy", "allkeys-lru"]
        limits += ["--client-output-buffer-limit", "replica 0 0 0"]
        return ["--cluster-enabled", "yes", "--cluster-port", str(free_port()), *IMMEDIATE_SYNC, *limits]

    prefix = pinned_to(LOAD_CORE) if pin else []
    with launch(program, node(), pin=pin) as master, launch(program, node(), prefix=prefix) as replica:
        cluster.form([master, replica])
        shard = Shard(master, replica)
        fill(master, readable_keys(size), size)
        # Small steps, so that less than 1 % of the keys are evicted.
        while probes.evicted_keys(master) == 0:
            master.load(f"-c 1 -P 16 -n {MAXMEMORY // 200 // size} {writes(size)}")
        shard.wait_for_replica()
        yield shard


@contextmanager
def standalone(program: Program, count: int, size: int, threads: Sequence[str] = ()) -> Iterator[Shard]:
    with launch(program, threads, pin=not threads) as server:
        fill(server, count, size)
        yield Shard(server)


def fill(server: Server, count: int, size: int) -> None:
    value = b"x" * size
    server.client.fill((("SET", b"key:%012d" % number, value, "EX", 3600) for number in range(count)), 100)


def measure_save(shard: Shard) -> Sample:
    client, maximum = shard.master.client, Metric("PING maximum (ms)")
    with pinging(shard.master) as saving:
        client.call("BGSAVE")
        seconds = wait_until(
            "BGSAVE", lambda: client.info("persistence")["rdb_bgsave_in_progress"] == "0", interval=0.2
        )
    if client.info("persistence")["rdb_last_bgsave_status"] != "ok":
        raise BenchError("BGSAVE failed")
    with pinging(shard.master) as idle:
        time.sleep(seconds)
    return {Metric("without a save (ms)"): idle[maximum], Metric("during BGSAVE (ms)"): saving[maximum]}
