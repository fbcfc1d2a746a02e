"""Synchronous replication.

One shard of a cluster of three masters and three replicas, all on this machine and without persistence.
valkey-benchmark runs 50 clients, which set 100,000 keys to 64 bytes. Throughput is in writes per second, counted at
the master. Valkey's clients send SET and `WAIT 1 0` together, in one round trip. Ratios are computed within each
round. The outage is the longest time without an acknowledged write after SIGKILL.
"""

import time
from argparse import ArgumentParser, Namespace
from collections.abc import Iterator
from contextlib import ExitStack, contextmanager, suppress
from pathlib import Path

from .. import BenchError, cluster, cluster_tool, options
from ..client import HOST, ReplyError
from ..launcher import IMMEDIATE_SYNC, LoadError, Program, Server, connect, free_port, launch, spawn, wait_until
from ..report import Metric, Report, Sample
from .compare import build, identify, newest_reference

KEY = "{b}:__rand_int__"
SET = ["SET", KEY, "x" * 64]
SET_AND_WAIT = [*SET, ";", "WAIT", "1", "0"]


def add_arguments(parser: ArgumentParser) -> None:
    options.add_rounds(parser)
    parser.add_argument("--seconds", type=options.scale, default=2.0, help="of each measurement")
    parser.add_argument("--program", help="a Russet executable to use instead of building one")
    parser.add_argument("--valkey", help="valkey-server, with valkey-benchmark beside it (default: the reference)")


def run(args: Namespace) -> None:
    russet = Program("Russet", args.program or build())
    valkey = identify(args.valkey) if args.valkey else newest_reference("Valkey")
    generator = Path(valkey.path).resolve().with_name("valkey-benchmark")
    report = Report(__doc__, [Program("result", russet.path)], args.rounds)
    with (
        shard(russet, russet, is_synchronous=True) as (synchronous, _),
        shard(russet, russet) as (asynchronous, _),
        shard(russet, valkey) as (rival, _),
    ):
        cases = {
            "synchronous": (synchronous, SET),
            "asynchronous": (asynchronous, SET),
            f"SET and WAIT on {valkey.name}": (rival, SET_AND_WAIT),
        }
        for pipeline in (1, 16):
            for _ in report.rounds(f"pipeline {pipeline}"):
                rates = {name: throughput(generator, *case, pipeline, args.seconds) for name, case in cases.items()}
                report.add(0, with_ratios(rates, pipeline))
        if synchronous.client.info("replication")["sync_replication_replicas_dropped"] != "0":
            raise BenchError("the replica left the in-sync set during the measurement")
    for _ in report.rounds("outage"):
        for victim, role in enumerate(("master", "replica")):
            with shard(russet, russet, is_synchronous=True) as nodes:
                seconds = outage(nodes[victim], nodes[1 - victim])
            report.add(0, {Metric(f"outage after killing the {role}, s", unit="s"): seconds})
    report.publish(args)


@contextmanager
def shard(tool: Program, program: Program, *, is_synchronous: bool = False) -> Iterator[tuple[Server, Server]]:
    """Starts a cluster. Yields the master of `KEY` and its replica."""
    directives = [*cluster_tool.OPTIONS, *IMMEDIATE_SYNC, *(["--sync-replication", "yes"] if is_synchronous else [])]
    with ExitStack() as stack:
        nodes = [
            stack.enter_context(launch(program, [*directives, "--cluster-port", str(free_port())])) for _ in range(6)
        ]
        cluster_tool.run(tool.path, "cluster", "create", *map(cluster_tool.address, nodes), "--replicas", "1", "--yes")
        cluster.wait_for_field(nodes, "CLUSTER INFO", "cluster_state", "ok")
        master = next(node for node in nodes if node.client.pipeline([("GET", KEY)]) == [None])
        replica = next(node for node in nodes if node.client.info("replication").get("master_port") == str(master.port))
        if is_synchronous:
            cluster.wait_for_field(nodes, "INFO replication", "sync_replication_replicas", "1")
            cluster.wait_for_field(nodes, "INFO replication", "sync_replication_voters", "3")
        yield master, replica


def throughput(generator: Path, master: Server, request: list[str], pipeline: int, seconds: float) -> float:
    def writes() -> int:
        calls = master.client.info("commandstats").get("cmdstat_set", "calls=0")
        return int(calls.partition(",")[0].removeprefix("calls="))

    arguments = f"-h {HOST} -p {master.port} -n 2000000000 -c 50 -P {pipeline} -r 100000 -q".split()
    idle_count = writes()
    with spawn([str(generator), *arguments, *request]) as load:
        wait_until("the load to start", lambda: writes() > idle_count + 1000 or load.poll() is not None)
        before, start = writes(), time.monotonic()
        time.sleep(seconds)
        rate = (writes() - before) / (time.monotonic() - start)
        if load.poll() is not None:
            raise LoadError("valkey-benchmark exited during the measurement")
    master.client.call("SET", KEY, "last")
    master.client.call("WAIT", 1, 0)
    return rate


def with_ratios(rates: dict[str, float], pipeline: int) -> Sample:
    subject, *others = rates
    sample = {Metric(f"{name}, pipeline {pipeline}", 0, unit="writes/s"): rate for name, rate in rates.items()}
    return sample | {
        Metric(f"{subject} / {name}, pipeline {pipeline}"): rates[subject] / rates[name] for name in others
    }


def outage(victim: Server, survivor: Server) -> float:
    def acknowledges_write() -> bool:
        with suppress(ConnectionError, ReplyError), connect(survivor.port) as client:
            return client.call(*SET) == b"OK"
        return False

    start = time.monotonic()
    victim.process.kill()
    victim.process.wait()
    wait_until("a write", acknowledges_write, interval=0.005)
    return time.monotonic() - start
