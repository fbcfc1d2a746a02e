"""Active defragmentation.

Each round refills the same server with values of four sizes, deletes 70% of the keys at random, and waits up to 60 s
for fragmentation (resident memory divided by used memory) to fall to 1.3. The final reading is taken at least 10 s
after the deletions.
"""

import itertools
import random
import time
from argparse import ArgumentParser, Namespace
from collections.abc import Callable
from statistics import median

from .. import options, probes
from ..client import Request
from ..launcher import Server, launch
from ..report import Metric, Report, Sample

VALUES = ["x" * size for size in (100, 300, 900, 2700)]
ELEMENTS = 100
TARGET, TIMEOUT_SECONDS, SETTLE_SECONDS = 1.3, 60, 10
READS = "-c 20 -P 16 -n 400000 -r 1000000 GET string:__rand_int__"
COLLECTIONS: dict[str, tuple[str, Callable[[int, str], Request]]] = {
    "list": ("RPUSH", lambda _, value: [value]),
    "hash": ("HSET", lambda index, value: [f"field:{index}", value]),
    "set": ("SADD", lambda index, value: [f"{index}:{value}"]),
    "zset": ("ZADD", lambda index, value: [index, f"{index}:{value}"]),
}


def add_arguments(parser: ArgumentParser) -> None:
    options.add_binary(parser)
    options.add_rounds(parser, 10)
    parser.add_argument("--megabytes", type=options.at_least(1), default=2000)
    parser.add_argument("--kind", default="string", choices=["string", *COLLECTIONS, "stream"])
    parser.add_argument("--load", action="store_true", help="measure read throughput during defragmentation")
    parser.add_argument("--option", action="append", default=[], metavar="NAME=VALUE", help="a server directive")


def run(args: Namespace) -> None:
    directives = [word for option in args.option for word in f"--{option}".split("=", 1)]
    report = Report(__doc__, [args.binary], args.rounds)
    rng, numbers = random.Random(1), itertools.count()
    keys: list[int] = []
    with launch(args.binary, ["--activedefrag", "yes", *directives]) as server:
        for _ in report.rounds():
            server.client.call("CONFIG", "RESETSTAT")
            while probes.used_memory(server) < args.megabytes << 20:
                added = list(itertools.islice(numbers, 2000))
                server.client.fill(create(args.kind, number) for number in added)
                keys += added
            rng.shuffle(keys)
            deleted = [f"{args.kind}:{keys.pop()}" for _ in range(len(keys) * 7 // 10)]
            for first in range(0, len(deleted), 100):
                server.client.call("DEL", *deleted[first : first + 100])
            report.add(0, observe(server, with_reads=args.load))
    report.publish(args)


def create(kind: str, number: int) -> Request:
    key, value = f"{kind}:{number}", VALUES[number * 7919 % len(VALUES)]
    if kind == "string":
        return ["SET", key, value]
    if kind == "stream":
        return ["XADD", key, "*", "field", value]
    command, element = COLLECTIONS[kind]
    return [command, key, *(word for index in range(ELEMENTS) for word in element(index, value[: len(value) // 10]))]


def observe(server: Server, *, with_reads: bool) -> Sample:
    sample = {Metric("fragmentation after the deletions"): fragmentation(server)}
    start, read_rates = time.monotonic(), []
    while (current := fragmentation(server)) > TARGET and time.monotonic() - start < TIMEOUT_SECONDS:
        if with_reads:
            read_rates.append(server.load(READS)["rps"])
        else:
            time.sleep(0.2)
    elapsed = time.monotonic() - start
    sample[Metric(f"time to reach {TARGET} (s)", 1)] = elapsed if current <= TARGET else float("inf")
    time.sleep(max(0, SETTLE_SECONDS - elapsed))
    if read_rates:
        baseline = median(server.load(READS)["rps"] for _ in range(5))
        sample[Metric("read throughput (% of baseline)", 0, higher_is_better=True)] = (
            100 * median(read_rates) / baseline
        )
    sample[Metric("final fragmentation")] = fragmentation(server)
    stats = server.client.info("stats")
    for field in ("active_defrag_hits", "total_active_defrag_time"):
        if field in stats:
            sample[Metric(f"`{field}`", 0)] = int(stats[field])
    return sample | probes.stall_counters(server)


def fragmentation(server: Server) -> float:
    memory = server.client.info("memory")
    return int(memory["used_memory_rss"]) / int(memory["used_memory"])
