"""Atomic slot migration under write load.

Five slots migrate back and forth between two of three masters, each with a replica. One client increments counters in
those slots, one batch per millisecond, follows redirections and verifies every reply. The pause of a migration is the
latency of the redirected batch. The cluster runs in its own network namespace, which requires root.
"""

import time
from argparse import ArgumentParser, Namespace
from functools import partial
from statistics import median

from .. import BenchError, cluster, options
from ..client import ReplyError
from ..launcher import Program, Server
from ..report import Metric, Report, Sample, percentile

SLOTS = (16379, 16383)
# Hash tags that map to those slots.
TAGS = ("6ZJ", "4oi", "0TG", "wu")


def add_arguments(parser: ArgumentParser) -> None:
    options.add_servers(parser)
    options.add_rounds(parser)
    parser.add_argument("--moves", type=options.at_least(1), default=50, help="migrations per round")
    parser.add_argument("--rate", type=options.at_least(1000), default=30_000, help="writes per second")
    parser.add_argument("--keys", type=options.at_least(0), default=20_000, help="100-byte values in the slots")


def run(args: Namespace) -> None:
    cluster.enter_network_namespace()
    report = Report(__doc__, args.servers, args.rounds)
    report.measure(partial(measure, args=args))
    report.publish(args)


class Writer:
    def __init__(self, nodes: list[Server], owner: Server, rate: int) -> None:
        self._nodes, self._batch_size = {node.port: node for node in nodes}, rate // 1000
        self._counts, self._start = dict.fromkeys(TAGS, 0), time.monotonic()
        self.owner = owner
        self.latencies_ms: list[float] = []

    def write_batch(self) -> None:
        """Sends the next batch when it is due."""
        time.sleep(max(0, self._start + len(self.latencies_ms) / 1000 - time.monotonic()))
        tag, start = TAGS[len(self.latencies_ms) % len(TAGS)], time.monotonic()
        goal = self._counts[tag] + self._batch_size
        while remaining := goal - self._counts[tag]:
            for reply in self.owner.client.pipeline([("INCR", f"{{{tag}}}:count")] * remaining):
                if isinstance(reply, ReplyError) and str(reply).startswith("MOVED"):
                    self.owner = self._nodes[int(str(reply).rpartition(":")[2])]
                    continue
                self._counts[tag] += 1
                if reply != self._counts[tag]:
                    raise BenchError(f"counter {tag}: expected {self._counts[tag]}, got {reply!r}")
        self.latencies_ms.append((time.monotonic() - start) * 1000)

    def rate(self) -> float:
        return sum(self._counts.values()) / (time.monotonic() - self._start)


def measure(program: Program, args: Namespace) -> Sample:
    with cluster.launch_nodes(program, 6) as nodes:
        (target, _, source), _ = cluster.form(nodes)
        source.client.fill(("SET", f"{{{TAGS[key % len(TAGS)]}}}:{key}", "x" * 100) for key in range(args.keys))
        writer, pauses = Writer(nodes, source, args.rate), []
        for _ in range(args.moves):
            target_id, deadline = target.client.text("CLUSTER", "MYID"), time.monotonic() + 30
            source.client.call("CLUSTER", "MIGRATESLOTS", "SLOTSRANGE", *SLOTS, "NODE", target_id)
            while writer.owner is source:
                if time.monotonic() > deadline:
                    raise BenchError(f"a migration timed out: {source.client.call('CLUSTER', 'GETSLOTMIGRATIONS')!r}")
                writer.write_batch()
            pauses.append(writer.latencies_ms[-1])
            for _ in range(300):
                writer.write_batch()
            source, target = target, source
        return {
            Metric("writes/s", 0, higher_is_better=True): writer.rate(),
            Metric("median pause (ms)", 1): median(pauses),
            Metric("longest pause (ms)", 1): max(pauses),
            Metric("batch latency, p99 (ms)", 1): percentile(writer.latencies_ms, 99),
            Metric("batch latency, maximum (ms)", 1): max(writer.latencies_ms),
        }
