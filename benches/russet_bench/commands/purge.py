"""Purging by prefix.

One server has a million keys (`--keys`) with values of 100 bytes. One client runs CACHE.PURGE with a prefix that
matches none of them, and then with one that matches all. In the last case, each key also has a TTL and a stale period,
and so a record in the lease table. Meanwhile, another process sends PING every millisecond.
"""

import time
from argparse import ArgumentParser, Namespace

from .. import BenchError, options
from ..client import Client
from ..launcher import Server, launch
from ..pinger import pinging
from ..report import Metric, Report, Sample, labelled

KEYS_PER_REQUEST = 50_000


def add_arguments(parser: ArgumentParser) -> None:
    default = options.RELEASE_BUILD
    parser.add_argument("--program", type=options.program, default=default, help=f"default: {default.path}")
    options.add_rounds(parser)
    parser.add_argument("--keys", type=options.at_least(1), default=1_000_000)


def run(args: Namespace) -> None:
    report = Report(__doc__, [args.program], args.rounds)
    for _ in report.rounds():
        with launch(args.program) as server:
            fill(server.client, args.keys)
            report.add(0, labelled("no key", measure(server, "other:", 0)))
            report.add(0, labelled("all keys", measure(server, "key:", args.keys)))
            fill(server.client, args.keys, "EX", "3600", "STALE", "60000")
            report.add(0, labelled("all keys, with stale periods", measure(server, "key:", args.keys)))
    report.publish(args)


def fill(client: Client, count: int, *set_options: str) -> None:
    script = "for n = tonumber(ARGV[1]), ARGV[2] - 1 do redis.call('CACHE.SET', 'key:' .. n, unpack(ARGV, 3)) end"
    for start in range(0, count, KEYS_PER_REQUEST):
        client.call("EVAL", script, 0, start, min(start + KEYS_PER_REQUEST, count), "v" * 100, *set_options)


def measure(server: Server, prefix: str, expected: int) -> Sample:
    with pinging(server) as pings:
        start = time.perf_counter()
        deleted = server.client.call("CACHE.PURGE", prefix)
        seconds = time.perf_counter() - start
    if deleted != expected:
        raise BenchError(f"CACHE.PURGE deleted {deleted!r} keys instead of {expected}")
    return {Metric("duration (ms)", 1): seconds * 1000, **pings}
