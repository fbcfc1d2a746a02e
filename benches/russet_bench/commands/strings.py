"""Plain strings, also beside memcached.

CPU time of all the server's threads per key. Every server has one thread for requests, and holds 64 MB of values with a
TTL. One generator speaks both protocols: it sends a request or a pipeline on each of 50 connections, and then checks
every reply. The first request on a connection is not measured. The server and the generator have a core each. MGET
corresponds to memcached's `get` with several keys.
"""

import os
import random
import socket
from argparse import ArgumentParser, Namespace
from collections.abc import Sequence
from contextlib import ExitStack
from dataclasses import dataclass

from .. import BenchError, memcached, options, probes
from ..client import HOST, encode
from ..launcher import LOAD_CORE, SERVER_CORE, Server, launch, pinned_to
from ..memcached import Memcached
from ..report import Metric, Report
from .compare import builds_and_rivals

DATA_BYTES = 64 << 20
MEMCACHED_MEGABYTES = 512
CONNECTIONS = 50
EXCHANGES = 10_000
# Bounds the duration of a round with large values.
ROUND_BYTES_MAX = 1_000_000_000
FILL_PIPELINE_MAX = 50
FILL_PIPELINE_BYTES_MAX = 1_000_000
TTL_SECONDS = 3600


@dataclass(frozen=True)
class Load:
    label: str
    is_write: bool
    keys_per_exchange: int = 1


@dataclass(frozen=True)
class Exchange:
    request: bytes
    reply: bytes


LOADS_BY_SIZE = {
    200: [
        Load("GET 200 B", is_write=False),
        Load("MGET of 16 keys, 200 B", is_write=False, keys_per_exchange=16),
        Load("SET 200 B, pipeline 16", is_write=True, keys_per_exchange=16),
    ],
    10_000: [Load("GET 10 KB", is_write=False), Load("SET 10 KB", is_write=True)],
    100_000: [Load("GET 100 KB", is_write=False), Load("SET 100 KB", is_write=True)],
    # With its key and header, a value of this size still fits in memcached's default item size limit of 1 MiB.
    1_000_000: [Load("GET 1 MB", is_write=False), Load("SET 1 MB", is_write=True)],
}
SIZES = [str(size) for size in LOADS_BY_SIZE]


def add_arguments(parser: ArgumentParser) -> None:
    options.add_rounds(parser, default=7)
    options.add_builds(parser)
    parser.add_argument("--scale", type=options.scale, default=1.0, help="factor for the numbers of requests")
    parser.add_argument("--sizes", type=options.subset_of(SIZES), default=SIZES, help=f"bytes, of {','.join(SIZES)}")


def run(args: Namespace) -> None:
    rival = memcached.find()
    programs = builds_and_rivals(args)
    report = Report(__doc__, [*programs, rival], args.rounds, is_paired=True)
    for size in map(int, args.sizes):
        count = max(1, int(min(EXCHANGES, ROUND_BYTES_MAX // size) * args.scale))
        with ExitStack() as stack:
            servers: list[Server | Memcached] = [stack.enter_context(launch(each, pin=True)) for each in programs]
            servers.append(stack.enter_context(memcached.launch(rival, MEMCACHED_MEGABYTES, pinned_to(SERVER_CORE))))
            cores = sorted(os.sched_getaffinity(0))
            stack.callback(os.sched_setaffinity, 0, cores)
            os.sched_setaffinity(0, [cores[LOAD_CORE % len(cores)]])
            measure_size(report, servers, size, LOADS_BY_SIZE[size], count)
    report.publish(args)


def measure_size(report: Report, servers: list[Server | Memcached], size: int, loads: list[Load], count: int) -> None:
    value = b"x" * size
    keys = [b"key:%012d" % number for number in range(DATA_BYTES // size)]
    pipeline = min(FILL_PIPELINE_MAX, FILL_PIPELINE_BYTES_MAX // size)
    pipelines = [keys[start : start + pipeline] for start in range(0, len(keys), pipeline)]
    for server in servers:
        perform(server, [write(server, batch, value) for batch in pipelines])
    for load in loads:
        batches = [tuple(random.choices(keys, k=load.keys_per_exchange)) for _ in range(count)]
        plans = [plan(server, load, batches, value) for server in servers]
        for _ in report.rounds(load.label):
            for column, server in enumerate(servers):
                seconds = perform(server, plans[column])
                report.add(column, {Metric(load.label, unit="µs"): seconds * 1e6 / count / load.keys_per_exchange})


def plan(server: Server | Memcached, load: Load, batches: Sequence[tuple[bytes, ...]], value: bytes) -> list[Exchange]:
    """Equal batches share one exchange, since each exchange holds a copy of the value."""
    exchange = write if load.is_write else read
    distinct = {batch: exchange(server, batch, value) for batch in set(batches)}
    return [distinct[batch] for batch in batches]


def write(server: Server | Memcached, keys: Sequence[bytes], value: bytes) -> Exchange:
    if isinstance(server, Memcached):
        requests = [memcached.encode_set(key, value, TTL_SECONDS) for key in keys]
        return Exchange(b"".join(requests), b"STORED\r\n" * len(keys))
    requests = [encode(("SET", key, value, "EX", TTL_SECONDS)) for key in keys]
    return Exchange(b"".join(requests), b"+OK\r\n" * len(keys))


def read(server: Server | Memcached, keys: Sequence[bytes], value: bytes) -> Exchange:
    if isinstance(server, Memcached):
        items = [b"VALUE %s 0 %d\r\n%s\r\n" % (key, len(value), value) for key in keys]
        return Exchange(b"get %s\r\n" % b" ".join(keys), b"".join(items) + b"END\r\n")
    if len(keys) == 1:
        return Exchange(encode(("GET", *keys)), b"$%d\r\n%s\r\n" % (len(value), value))
    return Exchange(encode(("MGET", *keys)), encode([value] * len(keys)))


def perform(server: Server | Memcached, exchanges: Sequence[Exchange]) -> float:
    """Returns the server's CPU time."""
    with ExitStack() as stack:
        address = (HOST, server.port)
        sockets = [stack.enter_context(socket.create_connection(address, timeout=60)) for _ in range(CONNECTIONS)]
        readers = [stack.enter_context(each.makefile("rb")) for each in sockets]

        def run_wave(wave: Sequence[Exchange]) -> None:
            # Blocking is safe: a large request has a short reply, and a large reply has a short request.
            for connection, exchange in zip(sockets, wave, strict=False):
                connection.sendall(exchange.request)
            for reader, exchange in zip(readers, wave, strict=False):
                if reader.read(len(exchange.reply)) != exchange.reply:
                    raise BenchError(f"unexpected reply to {exchange.request[:60]!r}")

        # A new connection must be accepted, and its buffers must grow to the size of the values.
        run_wave(exchanges[:CONNECTIONS])
        before = probes.cpu_seconds(server)
        for start in range(0, len(exchanges), CONNECTIONS):
            run_wave(exchanges[start : start + CONNECTIONS])
        return probes.cpu_seconds(server) - before
