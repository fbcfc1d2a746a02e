"""Rebalancing.

Three masters hold random 1 KB values. Slots are moved to two empty masters and back: by `russet cluster rebalance` for
the first server, and by `redis-cli --cluster rebalance` with its defaults for the others. There are no replicas, no
persistence and no other load. Each direction moves 40 % of the keys, which are counted afterwards.
"""

import os
import time
from argparse import ArgumentParser, Namespace
from contextlib import ExitStack

from .. import BenchError, cluster_tool, options
from ..launcher import Server
from ..report import Metric, Report, Sample


def add_arguments(parser: ArgumentParser) -> None:
    options.add_servers(parser)
    options.add_rounds(parser)
    parser.add_argument("--megabytes", type=options.at_least(1), default=1000)
    parser.add_argument("--cli", default="redis-cli", help="default: %(default)s")


def run(args: Namespace) -> None:
    report, russet = Report(__doc__, args.servers, args.rounds), args.servers[0].path
    with ExitStack() as stack:
        clusters = [stack.enter_context(cluster_tool.masters(russet, program, 3, 2)) for program in args.servers]
        for nodes in clusters:
            requests = (("SET", f"key:{index}", os.urandom(1000)) for index in range(args.megabytes * 1000))
            cluster_tool.fill(nodes[:3], requests)
        for _ in report.rounds():
            for column, nodes in enumerate(clusters):
                report.add(column, measure(nodes, russet, args.cli if column else None))
    report.publish(args)


def measure(nodes: list[Server], russet: str, cli: str | None) -> Sample:
    seed, sample = cluster_tool.address(nodes[0]), Sample()
    total = sum(node.client.integer("DBSIZE") for node in nodes)
    for label, weight in (("3 to 5 shards (s)", 1), ("5 to 3 shards (s)", 0)):
        weights = [f"{node.client.text('CLUSTER', 'MYID')}={weight}" for node in nodes[3:]]
        start = time.monotonic()
        if cli:
            cluster_tool.run(
                cli, "--cluster", "rebalance", seed, "--cluster-use-empty-masters", "--cluster-weight", *weights
            )
        else:
            cluster_tool.run(russet, "cluster", "rebalance", seed, "--yes", *(f"--weight={text}" for text in weights))
        sample[Metric(label, 1)] = time.monotonic() - start
        cluster_tool.wait_for_keys(nodes, total)
        cluster_tool.run(russet, "cluster", "check", seed, "--ignore=no-replica", "--wait=60")
        if abs(sum(node.client.integer("DBSIZE") for node in nodes[3:]) / total - 0.4 * weight) > 0.05:
            raise BenchError("the rebalance did not move the expected share of the keys")
    return sample
