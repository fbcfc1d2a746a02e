"""Event loop stalls.

A client sends PING every millisecond while the server inserts, expires, evicts and frees keys. The server runs on one
core, and that client and redis-benchmark on another. Rows in code font are the server's counters from INFO stalls.
"""

import time
from argparse import ArgumentParser, Namespace
from collections.abc import Iterator
from contextlib import contextmanager
from functools import partial

from .. import BenchError, options, probes
from ..client import Client
from ..launcher import LOAD_CORE, Program, Server, launch, pinned_to, wait_until
from ..pinger import pinging
from ..report import Metric, Report, Sample, labelled

REALTIME = ["chrt", "--reset-on-fork", "--fifo", "10"]


def add_arguments(parser: ArgumentParser) -> None:
    options.add_binary(parser)
    options.add_rounds(parser)
    parser.add_argument("--keys", type=options.at_least(1), default=20_000_000, help="keys of the first phase")
    parser.add_argument("--scale", type=options.scale, default=1.0, help="factor for the sizes of the other phases")
    parser.add_argument(
        "--realtime", action="store_true", help="give the server and the PING client real-time priority (requires root)"
    )


def run(args: Namespace) -> None:
    report = Report(__doc__, [args.binary], args.rounds)
    report.measure(partial(measure, args=args))
    report.publish(args)


def measure(program: Program, args: Namespace) -> Sample:
    prefix = REALTIME if args.realtime else []
    expiring, evicting, members = (int(count * args.scale) for count in (1_000_000, 3_000_000, 10_000_000))
    sample: Sample = {}

    @contextmanager
    def phase(name: str) -> Iterator[None]:
        server.client.call("CONFIG", "RESETSTAT")
        with pinging(server, [*prefix, *pinned_to(LOAD_CORE)]) as latency:
            start = time.monotonic()
            yield
            duration = {Metric("duration (s)"): time.monotonic() - start}
        sample.update(labelled(name, duration | latency | probes.stall_counters(server)))

    with launch(program, pin=True, prefix=prefix) as server:
        client = server.client
        with phase(f"insert {args.keys:,} keys"):
            insert(server, "key", args.keys)
        with phase(name := f"expire {expiring:,} keys at once"):
            sample[Metric(f"{name}: time until all are deleted (s)")] = expire(client, expiring)
        with phase(f"evict for {evicting:,} new keys"):
            client.call("CONFIG", "SET", "maxmemory-policy", "allkeys-lru", "maxmemory", probes.used_memory(server))
            insert(server, "new", evicting)
            client.call("CONFIG", "SET", "maxmemory", 0)
        with phase(f"grow a set to {members:,} members"):
            grow_set(client, members)
        with phase("UNLINK the set"):
            client.call("UNLINK", "big")
        grow_set(client, members)
        with phase("DEL the set"):
            client.call("DEL", "big")
        with phase("FLUSHALL ASYNC"):
            client.call("FLUSHALL", "ASYNC")
            time.sleep(1)
    return sample


def insert(server: Server, prefix: str, count: int) -> None:
    server.load(f"-c 4 -P 16 -n {count} -r 1000000000 SET {prefix}:__rand_int__ {'x' * 16}")


def expire(client: Client, count: int) -> float:
    """Writes keys with one expiry time, and returns the seconds from then until all are deleted."""
    permanent, deadline = client.integer("DBSIZE"), time.time() + 2 + count / 50_000
    client.fill(("SET", f"due:{number:07}", "x", "PXAT", int(deadline * 1000)) for number in range(count))
    remaining = deadline - time.time()
    if remaining < 0:
        raise BenchError("keys began to expire before all were written; the machine is too busy")
    time.sleep(remaining)
    return wait_until("the keys to expire", lambda: client.integer("DBSIZE") == permanent, interval=0.005)


def grow_set(client: Client, members: int) -> None:
    client.fill(("SADD", "big", b"m%011d" % number) for number in range(members))
