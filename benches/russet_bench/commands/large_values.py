"""Peak memory for a large value.

A value of 100 MB (`--megabytes`) is one element, or elements of 1 KB. It enters a new server in each possible way, and
is changed during a save. A peak is the highest resident memory of the server, without its program. During a save, it
includes the pages of a forked child. The elements are random digits, or zeros with `--compressible`.
"""

import os
from argparse import ArgumentParser, Namespace
from collections.abc import Callable, Iterable, Sequence
from dataclasses import dataclass
from pathlib import Path

from .. import options, probes
from ..client import HOST, ReplyError, Request, checked
from ..launcher import IMMEDIATE_SYNC, Program, Server, launch, wait_until
from ..report import Metric, Report, Sample, labelled

KEY = "value"
SMALL_BYTES = 1000
AOF = ("--appendonly", "yes", "--auto-aof-rewrite-percentage", "0")
# The default limit would disconnect a replica for one such value.
UNLIMITED_REPLICAS = ("--client-output-buffer-limit", "replica 0 0 0")


@dataclass(frozen=True)
class Shape:
    """`add` makes the request for an element and its number. `changes` modify small parts of the value."""

    add: Callable[[int, bytes], Request]
    changes: Sequence[Request]
    has_elements: bool = True


SHAPES = {
    "string": Shape(
        lambda _, text: ("SET", KEY, text),
        [
            ("SETBIT", KEY, 7, 1),
            ("SETRANGE", KEY, 500_000, "part"),
            ("BITFIELD", KEY, "INCRBY", "u8", "#900000", 1),
            ("APPEND", KEY, "end"),
        ],
        has_elements=False,
    ),
    "hash": Shape(lambda n, text: ("HSET", KEY, n, text), [("HSET", KEY, "new", 1), ("HSET", KEY, 0, 1)]),
    "set": Shape(lambda _, text: ("SADD", KEY, text), [("SADD", KEY, "new"), ("SREM", KEY, "new")]),
    "zset": Shape(lambda n, text: ("ZADD", KEY, n, text), [("ZADD", KEY, 0, "new"), ("ZREMRANGEBYRANK", KEY, 0, 0)]),
    "list": Shape(lambda _, text: ("RPUSH", KEY, text), [("RPUSH", KEY, "new"), ("LSET", KEY, 0, "new")]),
    "stream": Shape(
        lambda n, text: ("XADD", KEY, f"1-{n + 1}", "field", text),
        [("XADD", KEY, "*", "field", 1), ("XGROUP", "CREATE", KEY, "group", 0), ("XDEL", KEY, "1-1")],
    ),
    "array": Shape(lambda n, text: ("ARSET", KEY, n, text), [("ARSET", KEY, 1, "new"), ("ARSET", KEY, 0, "new")]),
    "json": Shape(
        lambda _, text: ("JSON.SET", KEY, "$", b'{"count":1,"text":"' + text + b'"}'),
        [("JSON.NUMINCRBY", KEY, "$.count", 1), ("JSON.SET", KEY, "$.new", 1)],
        has_elements=False,
    ),
}


def add_arguments(parser: ArgumentParser) -> None:
    options.add_servers(parser)
    options.add_rounds(parser)
    options.add_preload(parser)
    parser.add_argument("--megabytes", type=options.at_least(1), default=100)
    parser.add_argument("--compressible", action="store_true")
    parser.add_argument("--types", type=options.subset_of(SHAPES), default=list(SHAPES))


def run(args: Namespace) -> None:
    programs = options.with_preload(args.servers, args.preload)
    report = Report(__doc__, programs, args.rounds)
    total = args.megabytes * 1_000_000
    for name in args.types:
        shape = SHAPES[name]
        for size in (total, SMALL_BYTES) if shape.has_elements else (total,):
            case = name if size == total else f"{name} of small elements"
            requests = [shape.add(n, element(n, size, args.compressible)) for n in range(total // size)]
            for _ in report.rounds(case):
                for column, program in enumerate(programs):
                    report.add(column, labelled(case, measure(program, requests, shape.changes)))
    report.publish(args)


def element(number: int, size: int, is_compressible: bool) -> bytes:
    if is_compressible:
        return b"e%d" % number + b"0" * size
    return os.urandom(size // 2).hex().encode()


def measure(program: Program, requests: Sequence[Request], changes: Sequence[Request]) -> Sample:
    """Empty if the server lacks the type."""
    peaks: dict[str, int] = {}
    with launch(program, IMMEDIATE_SYNC) as server:
        try:
            server.client.fill(requests)
        except ReplyError:
            return {}
        peaks["command"] = probes.peak_anonymous_bytes(server)
        server.client.call("SAVE")
        with launch(program, ("--dir", directory(server))) as loader:
            peaks["RDB file"] = probes.peak_anonymous_bytes(loader)
            peaks["writes during a save"] = peak_of_save(loader, changes)
        with launch(program, ("--replicaof", HOST, str(server.port))) as replica:
            wait_for_replica(server, replica)
            peaks["full sync"] = probes.peak_anonymous_bytes(replica)
        payload = server.client.call("DUMP", KEY)
    with launch(program) as server:
        server.client.call("RESTORE", KEY, 0, payload if isinstance(payload, bytes) else b"")
        peaks["RESTORE"] = probes.peak_anonymous_bytes(server)
    peaks.update(measure_propagation(program, requests))
    return {Metric(f"{way} (MB)", 0): peak / 1e6 for way, peak in peaks.items()}


def measure_propagation(program: Program, requests: Iterable[Request]) -> dict[str, int]:
    with (
        launch(program, (*AOF, *IMMEDIATE_SYNC, *UNLIMITED_REPLICAS)) as master,
        launch(program, ("--replicaof", HOST, str(master.port))) as replica,
    ):
        wait_for_replica(master, replica)
        master.client.fill(requests)
        wait_for_replica(master, replica)
        master.client.call("CONFIG", "SET", "appendonly", "no")
        with launch(program, (*AOF, "--dir", directory(master))) as loader:
            servers = {"command with an AOF and a replica": master, "replication stream": replica, "AOF": loader}
            return {way: probes.peak_anonymous_bytes(server) for way, server in servers.items()}


def peak_of_save(server: Server, changes: Sequence[Request]) -> int:
    # This resets the kernel's record of the peak.
    Path(f"/proc/{server.process.pid}/clear_refs").write_text("5")
    for reply in server.client.pipeline([("BGSAVE",), *changes]):
        checked(reply)
    peak = 0
    while server.client.info("persistence")["rdb_bgsave_in_progress"] != "0":
        peak = max(peak, probes.anonymous_bytes_with_children(server))
    return max(peak, probes.peak_anonymous_bytes(server))


def wait_for_replica(master: Server, replica: Server) -> None:
    wait_until("the replica", lambda: probes.replication_lag(master, replica) <= 0)


def directory(server: Server) -> str:
    return os.readlink(f"/proc/{server.process.pid}/cwd")
