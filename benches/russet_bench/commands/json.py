"""JSON documents: CPU time and memory.

CPU time of the server per request, in microseconds. redis-benchmark runs 50 clients with a pipeline of 16 on random
keys, all of which hold a document of about 250 bytes with 15 values. The server and the load are pinned to separate
cores. Memory is the growth of `used_memory` and of the resident set, per key.
"""

import json
from argparse import ArgumentParser, Namespace
from functools import partial

from .. import modules, probes
from ..launcher import Program
from ..modules import cpu_us, start
from ..report import Metric, Report, Sample

KEY_COUNTS = (100_000, 1_000_000)
REQUESTS = 500_000
RIVAL = "RedisJSON"
DOCUMENT = json.dumps(
    {
        "id": 1048576,
        "name": "Ada_Lovelace",
        "email": "ada@example.com",
        "active": True,
        "score": 87.25,
        "visits": 12,
        "tags": ["admin", "beta", "newsletter"],
        "address": {"street": "12_Main_Street", "city": "London", "zip": "N1_9GU", "lat": 51.5072, "lon": -0.1276},
        "note": None,
    },
    separators=(",", ":"),
)
LOADS = {
    "JSON.SET, document": f"JSON.SET doc:__rand_int__ $ {DOCUMENT}",
    "JSON.GET, document": "JSON.GET doc:__rand_int__ $",
    "JSON.SET, one field": "JSON.SET doc:__rand_int__ $.visits 13",
    "JSON.GET, one field": "JSON.GET doc:__rand_int__ $.address.city",
}


def add_arguments(parser: ArgumentParser) -> None:
    modules.add_arguments(parser, "rejson.so")


def run(args: Namespace) -> None:
    report = Report(__doc__, modules.programs(args, RIVAL), args.rounds)
    for count in (max(1, int(count * args.scale)) for count in KEY_COUNTS):
        report.measure(partial(measure, args=args, count=count), f"{count:,} documents")
    report.publish(args)


def measure(program: Program, args: Namespace, count: int) -> Sample:
    with start(program, args) as server:
        # Buffers and command statistics are allocated before memory is measured.
        server.client.fill(("JSON.SET", "warmup", "$", DOCUMENT) for _ in range(1000))
        used, resident = probes.used_memory(server), probes.resident_bytes(server)
        server.client.fill(("JSON.SET", f"doc:{number:012}", "$", DOCUMENT) for number in range(count))
        sample = {
            Metric("used memory, bytes each", 0, unit="bytes"): (probes.used_memory(server) - used) / count,
            Metric("resident memory, bytes each", 0, unit="bytes"): (probes.resident_bytes(server) - resident) / count,
        }
        for name, load in LOADS.items():
            requests = max(50 * 16, int(REQUESTS * args.scale))
            sample[Metric(name, unit="µs")] = cpu_us(server, requests, f"-c 50 -P 16 -r {count} {load}")
        return sample
