"""Time series: CPU time and memory.

CPU time of the server per request, in microseconds. One client pipelines TS.ADD over 1,000 series in turn, with
increasing times, one sample a second, and a value that walks randomly in steps of 0.1. redis-benchmark then runs 10
clients with aggregated TS.RANGE requests on one series of 100,000 such samples. The server and the load are pinned to
separate cores. Memory is the growth of `used_memory`.
"""

import random
from argparse import ArgumentParser, Namespace
from collections.abc import Iterator
from functools import partial

from .. import modules, probes
from ..client import Request
from ..launcher import Program
from ..modules import cpu_us, start
from ..report import Metric, Report, Sample

SERIES = 1000
SAMPLES_PER_SERIES = 2000
LONG_SERIES = 100_000
START_MS = 1_700_000_000_000
RIVAL = "RedisTimeSeries"


def add_arguments(parser: ArgumentParser) -> None:
    modules.add_arguments(parser, "redistimeseries.so")


def run(args: Namespace) -> None:
    report = Report(__doc__, modules.programs(args, RIVAL), args.rounds)
    report.measure(partial(measure_additions, args=args), "1,000 series")
    report.measure(partial(measure_ranges, args=args), "one series")
    report.publish(args)


def additions(series: int, samples: int) -> Iterator[Request]:
    rng, tenths = random.Random(1), [200] * series
    for second in range(samples):
        for number in range(series):
            tenths[number] += rng.randint(-1, 1)
            yield "TS.ADD", f"series:{number}", START_MS + second * 1000, str(tenths[number] / 10)


def measure_additions(program: Program, args: Namespace) -> Sample:
    samples = max(1, int(SAMPLES_PER_SERIES * args.scale))
    with start(program, args) as server:
        # Buffers and command statistics are allocated before memory is measured.
        server.client.fill(additions(SERIES, 2))
        server.client.call("FLUSHALL", "SYNC")
        used, before = probes.used_memory(server), probes.cpu_seconds(server)
        server.client.fill(additions(SERIES, samples))
        return {
            Metric("TS.ADD, pipelined", unit="µs"): (probes.cpu_seconds(server) - before) / (SERIES * samples) * 1e6,
            Metric("used memory, bytes per sample", unit="bytes"): (probes.used_memory(server) - used)
            / SERIES
            / samples,
        }


def measure_ranges(program: Program, args: Namespace) -> Sample:
    with start(program, args) as server:
        server.client.fill(additions(1, 1000), batch_size=100)
        server.client.call("FLUSHALL", "SYNC")
        used = probes.used_memory(server)
        server.client.fill(additions(1, LONG_SERIES), batch_size=100)
        sample = {
            Metric("used memory, bytes per sample", unit="bytes"): (probes.used_memory(server) - used) / LONG_SERIES
        }
        for name, requests, query in (
            ("avg of 3,600 samples by minute", 20_000, f"{START_MS} {START_MS + 3_599_999} AGGREGATION avg 60000"),
            ("max of 100,000 samples by hour", 1000, "- + AGGREGATION max 3600000"),
        ):
            count = max(10, int(requests * args.scale))
            sample[Metric(f"TS.RANGE, {name}", unit="µs")] = cpu_us(server, count, f"-c 10 TS.RANGE series:0 {query}")
        return sample
