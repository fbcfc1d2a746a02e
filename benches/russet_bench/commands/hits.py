"""Cache hit ratio by eviction policy.

A client reads keys and writes back each miss. Every server gets 4 MB above its idle memory, enough for about a tenth
of the 200,000 keys. The first third of the requests warms the cache and is not counted. The synthetic access patterns
are `zipf` (exponent 0.99), `flat` (exponent 0.7), `scans` (periodic sequential scans), `once` (40% of the reads are of
keys that never recur) and `shifting` (the popular keys change). Every round replays the same requests. "n/a" means
that the server lacks the policy.
"""

import bisect
import itertools
import random
import sys
from argparse import ArgumentParser, Namespace
from collections.abc import Iterator
from functools import cache, partial

from .. import options, probes
from ..client import checked
from ..launcher import Program, launch
from ..report import Metric, Report, Sample

KEYS, CACHE_BYTES, BATCH_SIZE = 200_000, 4_000_000, 250
VALUE = b"x" * 100
POLICIES = "allkeys-lru,allkeys-lfu,allkeys-random,volatile-ttl,allkeys-s3fifo"
SHAPES = ["zipf", "flat", "scans", "once", "shifting"]


def add_arguments(parser: ArgumentParser) -> None:
    options.add_servers(parser)
    options.add_rounds(parser)
    parser.add_argument("--policies", default=POLICIES, help="default: %(default)s")
    parser.add_argument("--shapes", type=options.subset_of(SHAPES), default=SHAPES, help="separated by commas")
    parser.add_argument("--requests", type=options.at_least(2 * BATCH_SIZE), default=500_000)


def run(args: Namespace) -> None:
    report = Report(__doc__, args.servers, args.rounds)
    for policy in args.policies.split(","):
        if not any(supports(program, policy) for program in args.servers):
            print(f"Skipping {policy}: none of the servers supports it", file=sys.stderr)
            continue
        for shape in args.shapes:
            keys = [f"key:{number}" for number in trace(shape, args.requests)]
            report.measure(partial(measure, policy=policy, keys=keys), f"`{policy}`, {shape}")
    report.publish(args)


@cache
def supports(program: Program, policy: str) -> bool:
    with launch(program) as server:
        return server.client.pipeline([("CONFIG", "SET", "maxmemory-policy", policy)]) == [b"OK"]


def trace(shape: str, requests: int) -> Iterator[int]:
    exponent = 0.7 if shape == "flat" else 0.99
    weights = list(itertools.accumulate(1 / rank**exponent for rank in range(1, KEYS + 1)))
    rng, unique = random.Random(5), itertools.count(1 << 40)
    for index in range(requests):
        period, offset = divmod(index, requests // 10)
        if (shape == "scans" and offset < requests // 50) or (shape == "once" and rng.random() < 0.4):
            yield next(unique)
        else:
            rank = bisect.bisect(weights, rng.random() * weights[-1])
            yield (rank * 7919 + period * 100_003) & 0xFFFFFFFF if shape == "shifting" else rank


def measure(program: Program, policy: str, keys: list[str]) -> Sample:
    if not supports(program, policy):
        return {}
    expiry = ["EX", "100000"] if policy.startswith("volatile") else []
    hits = reads = 0
    with launch(program, ["--maxmemory-policy", policy]) as server:
        server.client.call("CONFIG", "SET", "maxmemory", probes.used_memory(server) + CACHE_BYTES)
        for first in range(0, len(keys), BATCH_SIZE):
            batch = keys[first : first + BATCH_SIZE]
            replies = server.client.pipeline([("GET", key) for key in batch])
            missed = [key for key, reply in zip(batch, replies, strict=True) if checked(reply) is None]
            # A write that is rejected for lack of memory shows up as a later miss.
            server.client.pipeline([("SET", key, VALUE, *expiry) for key in dict.fromkeys(missed)])
            if first >= len(keys) // 3:
                hits += len(batch) - len(missed)
                reads += len(batch)
    return {Metric("hits (%)", 1, higher_is_better=True): 100 * hits / reads}
