"""Cache hit ratio by eviction policy.

A client reads keys and writes back each miss, and advances the server's clock by one second per `--rate` reads. Every
server gets 4 MB above its idle memory, or `--sizes` percent of the data. The first third of the requests warms the
cache and is not counted. The synthetic access patterns are `zipf` (200,000 keys, exponent 0.99), `flat` (exponent
0.7), `scans` (periodic sequential scans), `once` (40% of the reads are of keys that never recur), `shifting` (the
popular keys change), `twice` (each key is read twice) and `phases` (`zipf` and `twice` alternate). Every round replays
the same requests. The check `advice` compares Russet's sizing advice with real runs at those sizes, `fresh` reads
32,000 new keys back within 32 writes, and `cpu` times pipelined SETs that evict at 100 MB. "n/a" means that the server
lacks the feature.
"""

import sys
from argparse import ArgumentParser, Namespace
from collections.abc import Iterator, Sequence
from contextlib import contextmanager, nullcontext
from dataclasses import dataclass, replace
from functools import cache, partial
from pathlib import Path
from statistics import fmean
from typing import Any

from .. import options, probes, traces
from ..client import Client, Reply, checked
from ..clock import HZ, Clock, driven_clock
from ..launcher import Program, Server, launch
from ..report import Metric, Report, Sample
from ..traces import SHAPES, Trace

CACHE_BYTES = 4_000_000
# Small, because Redis and Valkey count a client's buffers toward maxmemory.
BATCH_SIZE = 32
CLOCK_STEP = 16 * BATCH_SIZE
POLICIES = "allkeys-lru,allkeys-lfu,allkeys-random,volatile-ttl,allkeys-s3fifo,allkeys-adaptive"
CHECKS = ["hits", "advice", "fresh", "cpu"]
FACTORS = [0.5, 1, 2, 4]
FRESH_KEYS, TIMED_SETS = 32_000, 1_000_000


@dataclass(frozen=True)
class Case:
    policy: str
    clock: Clock | None
    rate: int
    ttl: int | None
    cache_bytes: int = CACHE_BYTES

    def expiry(self) -> list[str]:
        return ["EX", str(self.ttl or 100_000)] if self.ttl or self.policy.startswith("volatile") else []


def add_arguments(parser: ArgumentParser) -> None:
    options.add_servers(parser)
    options.add_rounds(parser)
    parser.add_argument("--policies", default=POLICIES, help="default: %(default)s")
    parser.add_argument("--shapes", type=options.subset_of(SHAPES), help="separated by commas")
    parser.add_argument("--requests", type=options.at_least(500), default=500_000, help="for each shape")
    parser.add_argument("--traces", nargs="+", type=Path, default=[], help="files of `key size` lines, plain or xz")
    parser.add_argument("--sizes", nargs="+", type=options.scale, default=[None], metavar="PERCENT")
    parser.add_argument("--rate", type=options.at_least(0), default=100, help="0 leaves the clock alone (default: 100)")
    parser.add_argument("--ttl", type=options.at_least(1), metavar="SECONDS")
    parser.add_argument("--checks", type=options.subset_of(CHECKS), default=["hits"], help=",".join(CHECKS))


def run(args: Namespace) -> None:
    report = Report(__doc__, args.servers, args.rounds)
    replayed = [traces.recorded(path) for path in args.traces]
    if {"hits", "advice"} & set(args.checks):
        replayed += [traces.synthetic(shape, args.requests) for shape in args.shapes or ([] if replayed else SHAPES)]
    with driven_clock() if args.rate else nullcontext() as clock:
        for policy in args.policies.split(","):
            if not any(supports(program, policy) for program in args.servers):
                print(f"Skipping {policy}: none of the servers supports it", file=sys.stderr)
                continue
            case = Case(policy, clock, args.rate, args.ttl)
            for trace in replayed:
                for percent in args.sizes:
                    sized = replace(case, cache_bytes=int(trace.data_bytes() * percent / 100)) if percent else case
                    label = f"`{policy}`, {trace.name}" + (f", {percent:g} %" if percent else "")
                    report.measure(partial(measure_hits, case=sized, trace=trace, checks=args.checks), label)
            for check, measure in (("fresh", measure_fresh), ("cpu", measure_cpu)):
                if check in args.checks:
                    report.measure(partial(measure, case=case), f"`{policy}`")
    report.publish(args)


@cache
def supports(program: Program, policy: str) -> bool:
    with launch(program) as server:
        return server.client.pipeline([("CONFIG", "SET", "maxmemory-policy", policy)]) == [b"OK"]


def measure_hits(program: Program, case: Case, trace: Trace, checks: Sequence[str]) -> Sample:
    if not supports(program, case.policy):
        return {}
    with launch_cache(program, case) as server:
        hits = replay(server.client, case, trace)
        advice = as_map(as_map(server.client.pipeline([("CACHE.STATS",)])[0]).get(b"sizing"))
    sample = {Metric("hits (%)", 1, higher_is_better=True): 100 * fmean(hits[len(hits) // 3 :])}
    if "advice" in checks and advice.get(b"reads"):
        sample[Metric("advice is reliable", 0, higher_is_better=True)] = advice[b"reliable"]
        for factor, expected in zip(FACTORS, advice[b"hit_ratios"], strict=True):
            if factor != 1:
                with launch_cache(program, case) as server:
                    server.client.call("CONFIG", "SET", "maxmemory", int(advice[b"maxmemory"] * factor))
                    real = fmean(replay(server.client, case, trace)[-advice[b"reads"] :])
                sample[Metric(f"error of the advice at {factor} x (points)")] = 100 * abs(float(expected) - real)
    return sample


def measure_fresh(program: Program, case: Case) -> Sample:
    if not supports(program, case.policy):
        return {}
    lost = 0
    with launch_cache(program, case) as server:
        # The new keys compete with keys that have all been reused.
        replay(server.client, case, traces.synthetic("twice", 4 * FRESH_KEYS))
        for first in paced(case, FRESH_KEYS):
            keys = [f"fresh:{number}" for number in range(first, first + BATCH_SIZE)]
            server.client.pipeline([("SET", key, b"x" * traces.VALUE_BYTES, *case.expiry()) for key in keys])
            lost += server.client.pipeline([("GET", key) for key in keys]).count(None)
    return {Metric("just-written keys evicted", 0): lost}


def measure_cpu(program: Program, case: Case) -> Sample:
    if not supports(program, case.policy):
        return {}
    load = f"-n {TIMED_SETS} -P 16 -r 2000000000 SET key:__rand_int__ {'x' * 200} {' '.join(case.expiry())}"
    with launch(program, ["--maxmemory-policy", case.policy, "--maxmemory", "100mb"], pin=True) as server:
        server.load(load)
        before = probes.cpu_seconds(server)
        server.load(load)
        return {Metric("CPU per evicting SET (us)"): (probes.cpu_seconds(server) - before) / TIMED_SETS * 1e6}


@contextmanager
def launch_cache(program: Program, case: Case) -> Iterator[Server]:
    program = replace(program, preload=case.clock.library) if case.clock else program
    with launch(program, ["--maxmemory-policy", case.policy, "--hz", str(HZ), "--latency-tracking", "no"]) as server:
        if case.clock and not case.clock.drives(server):
            print(f"Warning: {program.name} ignores the driven clock, which distorts LRU and LFU", file=sys.stderr)
        info = server.client.info("memory")
        idle_bytes = int(info["used_memory"]) - int(info["mem_not_counted_for_evict"])
        server.client.call("CONFIG", "SET", "maxmemory", idle_bytes + case.cache_bytes)
        yield server


def paced(case: Case, requests: int) -> Iterator[int]:
    """Yields the index of each batch's first request, and advances the clock."""
    start = case.clock.now() if case.clock else 0
    for first in range(0, requests, BATCH_SIZE):
        if case.clock and first % CLOCK_STEP == 0:
            case.clock.advance_to(start + first / case.rate)
        yield first


def replay(client: Client, case: Case, trace: Trace) -> list[bool]:
    """Returns whether each read hit. A key that recurs within a batch is read again after its write."""
    hits: list[bool] = []
    for first in paced(case, len(trace.keys)):
        batch = trace.keys[first : first + BATCH_SIZE]
        distinct = list(dict.fromkeys(batch))
        repeated = [key for index, key in enumerate(batch) if batch.index(key) < index]
        for keys in (distinct, repeated):
            found = [checked(reply) is not None for reply in client.pipeline([("GET", f"key:{key}") for key in keys])]
            missed = [key for key, is_hit in zip(keys, found, strict=True) if not is_hit]
            # A write that is rejected for lack of memory shows up as a later miss.
            client.pipeline([("SET", f"key:{key}", b"x" * trace.sizes[key], *case.expiry()) for key in missed])
            hits += found
    return hits


def as_map(reply: Reply) -> dict[Any, Any]:
    return dict(zip(reply[::2], reply[1::2], strict=True)) if isinstance(reply, list) else {}
