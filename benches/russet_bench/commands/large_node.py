"""A full cluster master of gigabytes.

Each server has a save point and `allkeys-lru`, and is filled until it evicts. All keys have a TTL and the same JSON
text as their value. GET and SET come from 4 clients with pipelines of 16, over twice as many names as fit; CPU time is
that of all threads. BGSAVE and the full sync run beside 5,000 SETs a second. The new replica loads from the socket. A
restart lasts from SIGTERM until the new process serves keys. Nothing is pinned.
"""

import random
import tempfile
import time
from argparse import ArgumentParser, Namespace
from collections.abc import Callable, Iterator
from contextlib import AbstractContextManager, ExitStack, closing

from .. import BenchError, cluster, options, probes
from ..client import HOST, Request
from ..launcher import IMMEDIATE_SYNC, Program, Server, free_port, launch, wait_until
from ..paced_writer import paced_writes
from ..report import Metric, Report, Sample, labelled
from .compare import builds_and_rivals

TTL_SECONDS = 86_400
WRITES_PER_BATCH, BATCH_SECONDS = 25, 0.005
TIMEOUT_SECONDS = 900


class Node:
    def __init__(self, program: Program, directory: str, maxmemory: int, value_bytes: int) -> None:
        self._program, self._value = program, json_text(value_bytes)
        self._names = 2 * maxmemory // (value_bytes + 60)
        self._options = ["--cluster-enabled", "yes", "--save", "86400 1", *IMMEDIATE_SYNC]
        self._options += ["--maxmemory", str(maxmemory), "--maxmemory-policy", "allkeys-lru"]
        self._options += ["--repl-diskless-load", "on-empty-db", "--client-output-buffer-limit", "replica 0 0 0"]
        self._directory, self._processes = directory, ExitStack()
        self._server = self._start()

    def close(self) -> None:
        self._processes.close()

    def fill(self) -> None:
        cluster.form([self._server], 1)
        while probes.evicted_keys(self._server) == 0:
            self.writes()

    def reads(self) -> Sample:
        return {Metric("CPU time per GET (µs)"): self._cpu_us("GET key:__rand_int__", 1_000_000_000)}

    def writes(self) -> Sample:
        command = f"SET key:__rand_int__ {self._value} EX {TTL_SECONDS}"
        return {Metric("CPU time per SET (µs)"): self._cpu_us(command, 500_000_000)}

    def save(self) -> Sample:
        client = self._server.client
        with self._under_writes():
            start = time.monotonic()
            client.call("BGSAVE")
            _wait_for(self._server, "persistence", "rdb_bgsave_in_progress", "0")
            seconds = time.monotonic() - start
        if client.info("persistence")["rdb_last_bgsave_status"] != "ok":
            raise BenchError("BGSAVE failed")
        return {Metric("BGSAVE (s)"): seconds}

    def restart(self) -> Sample:
        keys, start = self._server.client.integer("DBSIZE"), time.monotonic()
        self._server.process.terminate()
        self._server.process.wait(TIMEOUT_SECONDS)
        self._server = self._start()
        cluster.wait_for_field([self._server], "CLUSTER INFO", "cluster_state", "ok")
        seconds = time.monotonic() - start
        self._check_keys(self._server, keys)
        return {Metric("restart (s)"): seconds}

    def sync(self) -> Sample:
        master = self._server.client
        master_id = master.text("CLUSTER", "MYID")
        with launch(self._program, [*self._options, "--cluster-port", str(free_port())]) as replica:
            replica.client.call("CLUSTER", "MEET", HOST, self._server.port, self._bus_port)
            wait_until("the handshake", lambda: master_id in replica.client.text("CLUSTER", "NODES"))
            with self._under_writes():
                start = time.monotonic()
                replica.client.call("CLUSTER", "REPLICATE", master_id)
                _wait_for(replica, "replication", "master_link_status", "up")
                seconds = time.monotonic() - start
            self._check_keys(replica, master.integer("DBSIZE"))
            replica_id = replica.client.text("CLUSTER", "MYID")
        master.call("CLUSTER", "FORGET", replica_id)
        return {Metric("full sync (s)"): seconds}

    def _start(self) -> Server:
        self._bus_port = free_port()
        own = ["--dir", self._directory, "--cluster-port", str(self._bus_port)]
        return self._processes.enter_context(launch(self._program, [*self._options, *own]))

    def _check_keys(self, server: Server, expected: int) -> None:
        if (keys := server.client.integer("DBSIZE")) < 0.9 * expected:
            raise BenchError(f"{self._program.name} has {keys} of {expected} keys")

    def _cpu_us(self, command: str, volume: int) -> float:
        requests, before = min(volume // (len(self._value) + 1000), self._names), probes.cpu_seconds(self._server)
        self._server.load(f"-c 4 -P 16 -r {self._names} -n {requests} {command}")
        return (probes.cpu_seconds(self._server) - before) / requests * 1e6

    def _under_writes(self) -> AbstractContextManager[None]:
        def batch() -> Iterator[Request]:
            keys = (b"key:%012d" % random.randrange(self._names) for _ in range(WRITES_PER_BATCH))
            return (("SET", key, self._value, "EX", TTL_SECONDS) for key in keys)

        return paced_writes(self._server, BATCH_SECONDS, batch)


STEPS: dict[str, Callable[[Node], Sample]] = {
    step.__name__: step for step in (Node.reads, Node.writes, Node.save, Node.restart, Node.sync)
}


def add_arguments(parser: ArgumentParser) -> None:
    options.add_rounds(parser)
    parser.add_argument("--gigabytes", type=options.scale, default=1.0, help="maxmemory (default: %(default)s)")
    parser.add_argument("--value", type=options.at_least(1), default=200, help="bytes (default: %(default)s)")
    parser.add_argument("--steps", type=options.subset_of(STEPS), default=list(STEPS), help=f"of {','.join(STEPS)}")
    options.add_builds(parser)


def run(args: Namespace) -> None:
    programs = builds_and_rivals(args)
    report = Report(__doc__, programs, args.rounds, is_paired=True)
    case = f"{args.gigabytes:g} GB of {args.value:,} B"
    with ExitStack() as stack:
        nodes = []
        for program in programs:
            directory = stack.enter_context(tempfile.TemporaryDirectory(prefix="russet-bench-"))
            nodes.append(
                stack.enter_context(closing(Node(program, directory, int(args.gigabytes * 2**30), args.value)))
            )
            nodes[-1].fill()
        for step in args.steps:
            for number in report.rounds(step):
                for column in ((number + offset) % len(nodes) for offset in range(len(nodes))):
                    report.add(column, labelled(case, STEPS[step](nodes[column])))
    report.publish(args)


def json_text(size: int) -> str:
    rng = random.Random(1)
    records = (f'{{"id":{rng.randrange(10**6)},"name":"user{rng.randrange(999)}"}},' for _ in range(size // 20 + 1))
    return "".join(records)[:size]


def _wait_for(server: Server, section: str, field: str, value: str) -> None:
    wait_until(f"{field}:{value}", lambda: server.client.info(section).get(field) == value, timeout=TIMEOUT_SECONDS)
