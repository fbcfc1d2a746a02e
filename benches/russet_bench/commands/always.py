"""Cost of `appendfsync always`.

One group of clients writes continuously while another of the same size reads other keys, first without an AOF and
then with `appendfsync always`.
"""

import os
import tempfile
import time
from argparse import ArgumentParser, Namespace
from functools import partial
from statistics import median

from .. import options
from ..launcher import Program, Server, launch
from ..report import Metric, Report, Sample

READ_KEYS = 100_000
VALUE = "x" * 32
MODES = {"no AOF": ["--appendonly", "no"], "always": ["--appendonly", "yes", "--appendfsync", "always"]}


def add_arguments(parser: ArgumentParser) -> None:
    options.add_server_option(parser)
    options.add_rounds(parser)
    options.add_pin(parser)
    options.add_preload(parser)
    parser.add_argument("--clients", type=options.at_least(1), default=50, help="size of each group")
    parser.add_argument("--reads", type=options.at_least(1), default=200_000)
    parser.add_argument("--dir", help="a directory on the disk to measure")


def run(args: Namespace) -> None:
    method = f"{__doc__} The median fdatasync on this disk takes {fdatasync_ms(args.dir):.2f} ms."
    report = Report(method, options.with_preload(args.server or [options.RELEASE_BUILD], args.preload), args.rounds)
    report.measure(partial(measure, args=args))
    report.publish(args)


def measure(program: Program, args: Namespace) -> Sample:
    sample = {}
    for mode, server_options in MODES.items():
        with launch(program, server_options, pin=args.pin, parent_directory=args.dir) as server:
            server.load(f"-P 64 -c 8 -r {READ_KEYS} -n {READ_KEYS * 3} SET read:__rand_int__ {VALUE}")
            with server.background_load(f"-c {args.clients} -r 1000000 SET written:__rand_int__ {VALUE}"):
                time.sleep(1)
                before, start = set_calls(server), time.monotonic()
                reads = server.load(f"-c {args.clients} -r {READ_KEYS} -n {args.reads} GET read:__rand_int__")
                rate = (set_calls(server) - before) / (time.monotonic() - start)
        sample[Metric(f"{mode}: read p99 (ms)")] = reads["p99_latency_ms"]
        sample[Metric(f"{mode}: writes/s", 0, higher_is_better=True)] = rate
    return sample


def set_calls(server: Server) -> int:
    return int(server.client.info("commandstats")["cmdstat_set"].split(",")[0].removeprefix("calls="))


def fdatasync_ms(directory: str | None) -> float:
    durations = []
    with tempfile.NamedTemporaryFile(dir=directory, buffering=0) as file:
        for _ in range(200):
            file.write(b"x" * 100)
            start = time.perf_counter()
            os.fdatasync(file.fileno())
            durations.append((time.perf_counter() - start) * 1000)
    return median(durations)
