"""Bloom filters: CPU time and memory.

CPU time of the server per request, in microseconds. redis-benchmark runs 50 clients with random items on one filter
with an error rate of 1 %, which a first pass has filled to about a quarter of its capacity. About half of the queried
items are present, and nearly all added items are new. The server and the load are pinned to separate cores. Memory is
the growth of `used_memory` and of the resident set.
"""

from argparse import ArgumentParser, Namespace
from functools import partial

from .. import modules, probes
from ..launcher import Program
from ..modules import cpu_us, start
from ..report import Metric, Report, Sample

CAPACITIES = (3_000_000, 30_000_000)
REQUESTS_BY_PIPELINE = {64: 1_000_000, 16: 1_000_000, 1: 100_000}
FILL_BATCH = 50
SMALL_FILTERS = 100_000
RIVAL = "RedisBloom"


def add_arguments(parser: ArgumentParser) -> None:
    modules.add_arguments(parser, "redisbloom.so")


def run(args: Namespace) -> None:
    report = Report(__doc__, modules.programs(args, RIVAL), args.rounds)
    for capacity in (int(capacity * args.scale) for capacity in CAPACITIES):
        report.measure(partial(measure_filter, args=args, capacity=capacity), f"capacity {capacity:,}")
    report.measure(partial(measure_small_filters, args=args), "default filters")
    report.publish(args)


def measure_filter(program: Program, args: Namespace, capacity: int) -> Sample:
    # A third of the capacity in draws from this range yields about half of its items.
    items, batches = f"-r {capacity // 2}", max(1, capacity // 3 // FILL_BATCH)
    batch = " item:__rand_int__" * FILL_BATCH
    with start(program, args) as server:
        # Buffers and command statistics are allocated before memory is measured.
        server.client.call("BF.RESERVE", "warmup", "0.01", 100)
        server.load(f"-c 1 -n 100 BF.MADD warmup{batch}")
        used, resident = probes.used_memory(server), probes.resident_bytes(server)
        server.client.call("BF.RESERVE", "filter", "0.01", capacity)
        server.load(f"-c 1 -n {batches} {items} BF.MADD filter{batch}")
        sample = {
            Metric("used memory, MB", unit="MB"): (probes.used_memory(server) - used) / 1e6,
            Metric("resident memory, MB", unit="MB"): (probes.resident_bytes(server) - resident) / 1e6,
        }
        for command, load in (("BF.EXISTS", items), ("BF.ADD", "-r 2000000000")):
            for pipeline, requests in REQUESTS_BY_PIPELINE.items():
                count = max(50 * pipeline, int(requests * args.scale))
                arguments = f"-c 50 -P {pipeline} {load} {command} filter item:__rand_int__"
                sample[Metric(f"{command}, pipeline {pipeline}", unit="µs")] = cpu_us(server, count, arguments)
        return sample


def measure_small_filters(program: Program, args: Namespace) -> Sample:
    count = int(SMALL_FILTERS * args.scale)
    with start(program, args) as server:
        server.client.fill(("BF.ADD", "warmup", "item") for _ in range(1000))
        used, resident = probes.used_memory(server), probes.resident_bytes(server)
        server.client.fill(("BF.ADD", f"filter:{number}", "item") for number in range(count))
        return {
            Metric("used memory, bytes each", 0, unit="bytes"): (probes.used_memory(server) - used) / count,
            Metric("resident memory, bytes each", 0, unit="bytes"): (probes.resident_bytes(server) - resident) / count,
        }
