"""JSON documents: CPU time and memory.

CPU time of the server per request, in microseconds. redis-benchmark runs 50 clients with a pipeline of 16 on random
keys, all of which hold a document of about 250 bytes with 15 values. The server and the load are pinned to separate
cores. Memory is the growth of `used_memory` and of the resident set, per key.
"""

import json
import os
from argparse import ArgumentParser, Namespace
from functools import partial
from pathlib import Path

from .. import BenchError, options, probes
from ..launcher import Program, launch
from ..report import Metric, Report, Sample
from .sketches import cpu_us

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
    options.add_rounds(parser)
    options.add_binary(parser)
    parser.add_argument("--module", type=Path, required=True, help="the path of rejson.so")
    parser.add_argument(
        "--redis",
        default=os.environ.get("RUSSET_TEST_REDIS_8_10", "redis-server"),
        help="the server that loads the module (default: $RUSSET_TEST_REDIS_8_10, or redis-server)",
    )
    options.add_preload(parser)
    parser.add_argument("--scale", type=options.scale, default=1.0, help="factor for key and request counts")


def run(args: Namespace) -> None:
    if not args.module.is_file():
        raise BenchError(f"{args.module} is not a file")
    programs = options.with_preload([args.binary, Program(RIVAL, args.redis)], args.preload)
    report = Report(__doc__, programs, args.rounds)
    for count in (max(1, int(count * args.scale)) for count in KEY_COUNTS):
        report.measure(partial(measure, args=args, count=count), f"{count:,} documents")
    print(report)


def measure(program: Program, args: Namespace, count: int) -> Sample:
    module = ["--loadmodule", str(args.module.resolve())] if program.name == RIVAL else []
    with launch(program, module, pin=True) as server:
        # Buffers and command statistics are allocated before memory is measured.
        server.client.fill(("JSON.SET", "warmup", "$", DOCUMENT) for _ in range(1000))
        used, resident = probes.used_memory(server), probes.resident_bytes(server)
        server.client.fill(("JSON.SET", f"doc:{number:012}", "$", DOCUMENT) for number in range(count))
        sample = {
            Metric("used memory, bytes each", 0): (probes.used_memory(server) - used) / count,
            Metric("resident memory, bytes each", 0): (probes.resident_bytes(server) - resident) / count,
        }
        for name, load in LOADS.items():
            requests = max(50 * 16, int(REQUESTS * args.scale))
            sample[Metric(name)] = cpu_us(server, requests, f"-c 50 -P 16 -r {count} {load}")
        return sample
