"""Cluster backup and restore.

`russet cluster backup` saves three shards, and `russet cluster restore` loads the files into four. The data is random:
equal parts of strings with TTLs, lists, sets, sorted sets, hashes with field TTLs, streams, arrays and vector sets, at
10 KB per key. There are no replicas and no persistence. Times include verifying the files. The key count is compared in
every round, and each key's digest and expiry time in the last. Redis and Valkey have no such tool.
"""

import os
import tempfile
import time
from argparse import ArgumentParser, Namespace
from collections.abc import Iterator

from .. import BenchError, cluster_tool, options
from ..client import Argument, Reply, Request, checked
from ..launcher import Server
from ..report import Metric, Report

EXPIRE_AT = 4_102_444_800_000


def add_arguments(parser: ArgumentParser) -> None:
    options.add_binary(parser)
    options.add_rounds(parser)
    parser.add_argument("--megabytes", type=options.at_least(1), default=1000)


def run(args: Namespace) -> None:
    report, russet, count = Report(__doc__, [args.binary], args.rounds), args.binary.path, args.megabytes * 100
    with cluster_tool.masters(russet, args.binary, 3) as source, cluster_tool.masters(russet, args.binary, 4) as target:
        cluster_tool.fill(source, (request for index in range(count) for request in create(index)))
        for _ in report.rounds():
            for node in target:
                node.client.call("FLUSHALL", "SYNC")
            with tempfile.TemporaryDirectory(prefix="russet-bench-") as directory:
                for action, nodes in (("backup", source), ("restore", target)):
                    start = time.monotonic()
                    peak = cluster_tool.run(russet, "cluster", action, cluster_tool.address(nodes[0]), directory, "-y")
                    report.add(0, {Metric(f"{action} (s)", 1): time.monotonic() - start})
                    report.add(0, {Metric(f"{action}: peak RSS of the tool (MB)", 0): peak / 1e6})
                size = sum(entry.stat().st_size for entry in os.scandir(directory))
                report.add(0, {Metric("size of the backup (MB)", 0): size / 1e6})
            cluster_tool.wait_for_keys(target, count)
        if contents(source) != contents(target):
            raise BenchError("the restored data differs from the original")
    report.publish(args)


def create(index: int) -> Iterator[Request]:
    key, values = f"key:{index}", [os.urandom(1000) for _ in range(10)]
    pairs: list[Argument] = []
    for pair in enumerate(values):
        pairs += pair
    kinds: list[list[Request]] = [
        [("SET", key, b"".join(values), "PXAT", EXPIRE_AT + index)],
        [("RPUSH", key, *values)],
        [("SADD", key, *values)],
        [("ZADD", key, *pairs)],
        [("HSET", key, *pairs), ("HPEXPIREAT", key, EXPIRE_AT, "FIELDS", 1, 0)],
        [("XADD", key, "*", *pairs)],
        [("ARSET", key, 0, *values)],
        [("VADD", key, "VALUES", 2, 1, number, value) for number, value in enumerate(values)],
    ]
    yield from kinds[index % len(kinds)]


def contents(nodes: list[Server]) -> dict[bytes, list[Reply]]:
    found: dict[bytes, list[Reply]] = {}
    for node in nodes:
        reply = node.client.call("KEYS", "*")
        keys = [key for key in reply if isinstance(key, bytes)] if isinstance(reply, list) else []
        for command in (["DEBUG", "DIGEST-VALUE"], ["PEXPIRETIME"]):
            for key, fact in zip(keys, node.client.pipeline([(*command, key) for key in keys]), strict=True):
                found.setdefault(key, []).append(checked(fact))
    return found
