"""Cache misses at equal resident memory.

A client reads keys, and writes back each miss with an ASCII value. A trace runs as `--copies` interleaved copies, with
its values scaled so that the data is five times `--megabytes`. The first third of the reads is not counted. Dragonfly
runs first, in `cache_mode` with that limit. Its mean anonymous memory is the target, which is `--megabytes` without
Dragonfly. Every other server repeats the replay with a corrected `maxmemory` until it is within 2 % of the target, at
most three times. Their clocks advance by one second per 100 reads of each copy. A refused write is retried.
"""

import sys
import time
from argparse import ArgumentParser, Namespace
from collections.abc import Sequence
from dataclasses import dataclass, replace
from pathlib import Path
from statistics import fmean

from .. import BenchError, dragonfly, options, probes, traces
from ..client import Client, ReplyError, Request, checked
from ..clock import HZ, Clock, driven_clock
from ..launcher import Program, Server, launch
from ..report import Metric, Report, Sample, labelled
from ..traces import Trace
from .hits import supports

DATA_PER_CACHE_BYTE = 5
# These three count the reads of one copy.
BATCH_READS = 16
CLOCK_STEP_READS = 32 * BATCH_READS
READS_PER_SECOND = 100

TOLERANCE = 0.02
REPLAYS_MAX = 3
# A first estimate, which often saves the second replay.
RESIDENT_PER_MAXMEMORY = 1.05
WRITE_ATTEMPTS_MAX = 5000
# Dragonfly evicts on a timer, and refuses writes when that falls behind.
DRAGONFLY_OPTIONS = ["--cache_mode", "--hz=1000"]

MISSES = Metric("misses (%)", 1)
RESIDENT = Metric("resident memory (MB)", 1)


@dataclass(frozen=True)
class Workload:
    trace: Trace
    copies: int
    size_factor: float


def add_arguments(parser: ArgumentParser) -> None:
    options.add_servers(parser)
    options.add_rounds(parser)
    dragonfly.add_option(parser)
    parser.add_argument("--traces", nargs="+", type=Path, required=True, help="files of `key size` lines, plain or xz")
    parser.add_argument("--policies", default="allkeys-adaptive,allkeys-lru", help="default: %(default)s")
    parser.add_argument("--copies", type=options.at_least(1), default=8, help="default: %(default)s")
    parser.add_argument("--reads", type=options.at_least(1), help="replay only this many reads of each trace")
    parser.add_argument(
        "--megabytes", type=options.at_least(16), default=dragonfly.MEGABYTES_MIN, help="default: %(default)s"
    )


def run(args: Namespace) -> None:
    if args.dragonfly and args.megabytes < dragonfly.MEGABYTES_MIN:
        raise BenchError(f"Dragonfly needs --megabytes of at least {dragonfly.MEGABYTES_MIN}")
    rivals = dragonfly.prepare(args)
    replayed = [traces.recorded(path) for path in args.traces]
    if args.reads:
        replayed = [trace.truncated(args.reads) for trace in replayed]
    policies = policies_by_column(args.servers, args.policies.split(","))
    report = Report(__doc__, [*policies, *rivals], args.rounds)
    cache_bytes = args.megabytes << 20
    with driven_clock() as clock:
        for trace in replayed:
            size_factor = DATA_PER_CACHE_BYTE * cache_bytes / (args.copies * sum(trace.sizes.values()))
            workload = Workload(trace, args.copies, size_factor)
            for _ in report.rounds(trace.name):
                target_bytes = cache_bytes
                for rival in rivals:
                    with launch(rival, [*DRAGONFLY_OPTIONS, f"--maxmemory={cache_bytes}"]) as server:
                        sample = replay(server, workload, clock=None)
                    report.add(len(policies), labelled(trace.name, sample))
                    target_bytes = int(sample[RESIDENT] * 1e6)
                for column, (program, policy) in enumerate(policies.items()):
                    sample = measure_at(target_bytes, program, policy, workload, clock)
                    report.add(column, labelled(trace.name, sample))
    report.publish(args)


def policies_by_column(programs: Sequence[Program], policies: Sequence[str]) -> dict[Program, str]:
    columns = {}
    for program in programs:
        for policy in policies:
            if supports(program, policy):
                columns[replace(program, name=f"{program.name}, `{policy}`")] = policy
    if not columns:
        raise BenchError(f"none of the servers supports {' or '.join(policies)}")
    return columns


def measure_at(target_bytes: int, program: Program, policy: str, workload: Workload, clock: Clock) -> Sample:
    program = replace(program, preload=clock.library)
    settings = ["--maxmemory-policy", policy, "--hz", str(HZ), "--latency-tracking", "no"]
    maxmemory = int(target_bytes / RESIDENT_PER_MAXMEMORY)
    for _ in range(REPLAYS_MAX):
        with launch(program, [*settings, "--maxmemory", str(maxmemory)]) as server:
            if not clock.drives(server):
                print(f"Warning: {program.name} ignores the driven clock, which distorts LRU and LFU", file=sys.stderr)
            sample = replay(server, workload, clock)
        share = sample[RESIDENT] * 1e6 / target_bytes
        if abs(share - 1) <= TOLERANCE:
            return sample
        maxmemory = int(maxmemory / share)
    print(f"Warning: {program.name} has {share:.0%} of the target memory on {workload.trace.name}", file=sys.stderr)
    return sample


def replay(server: Server, workload: Workload, clock: Clock | None) -> Sample:
    keys = workload.trace.keys
    start = clock.now() if clock else 0
    hits: list[bool] = []
    resident: list[int] = []
    for first in range(0, len(keys), BATCH_READS):
        if first % CLOCK_STEP_READS == 0:
            resident.append(probes.anonymous_bytes_with_children(server))
            if clock:
                clock.advance_to(start + first / READS_PER_SECOND)
        batch = keys[first : first + BATCH_READS]
        # A key that recurs within a batch is read again after its write.
        repeated = [key for index, key in enumerate(batch) if batch.index(key) < index]
        hits += read_through(server.client, workload, list(dict.fromkeys(batch)))
        hits += read_through(server.client, workload, repeated)
    hit_ratio = fmean(hits[len(hits) // 3 :])
    resident_bytes = fmean(resident[len(resident) // 3 :])
    return {MISSES: 100 * (1 - hit_ratio), RESIDENT: resident_bytes / 1e6}


def read_through(client: Client, workload: Workload, keys: Sequence[int]) -> list[bool]:
    """Reads each copy of the keys, writes the missed ones, and returns whether each read hit."""
    reads = [(key, b"key:%d:%d" % (copy, key)) for key in keys for copy in range(workload.copies)]
    replies = client.pipeline([("GET", name) for _, name in reads])
    hits = [checked(reply) is not None for reply in replies]
    writes: list[Request] = []
    for (key, name), is_hit in zip(reads, hits, strict=True):
        if not is_hit:
            size = round(workload.trace.sizes[key] * workload.size_factor)
            writes.append(("SET", name, b"x" * size))
    write_all(client, writes)
    return hits


def write_all(client: Client, writes: Sequence[Request]) -> None:
    """Waits for eviction if writes are refused, so that the speed of the replay causes no misses."""
    for _ in range(WRITE_ATTEMPTS_MAX):
        replies = client.pipeline(writes)
        writes = [write for write, reply in zip(writes, replies, strict=True) if isinstance(reply, ReplyError)]
        if not writes:
            return
        time.sleep(0.001)
    client.fill(writes)
