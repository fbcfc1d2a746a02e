"""BullMQ throughput.

Jobs are added to one queue in batches of 1,000 and then processed by workers whose handler does nothing. CPU time is
the server's.
"""

import os
import subprocess
from argparse import ArgumentParser, Namespace
from functools import partial
from pathlib import Path

from .. import BenchError, options, probes, workloads
from ..launcher import Program, launch
from ..report import Metric, Report, Sample


def add_arguments(parser: ArgumentParser) -> None:
    options.add_servers(parser)
    options.add_rounds(parser)
    options.add_preload(parser)
    parser.add_argument("--jobs", type=options.at_least(1), default=40_000)
    parser.add_argument("--workers", type=options.at_least(1), default=10)
    parser.add_argument("--concurrency", type=options.at_least(1), default=20, help="concurrent jobs per worker")


def run(args: Namespace) -> None:
    if not (workloads.NODE_MODULES / "bullmq").exists() and "NODE_PATH" not in os.environ:
        raise BenchError("BullMQ is not installed: run scripts/test --extended, or set NODE_PATH")
    report = Report(__doc__, options.with_preload(args.servers, args.preload), args.rounds)
    report.measure(partial(measure, args=args))
    report.publish(args)


def measure(program: Program, args: Namespace) -> Sample:
    environment = {**os.environ, "NODE_PATH": f"{workloads.NODE_MODULES.resolve()}:{os.environ.get('NODE_PATH', '')}"}
    sample = {}
    with launch(program) as server:
        for phase in ("add", "process"):
            words = [Path(__file__).with_suffix(".cjs"), phase, server.port, args.jobs, args.workers, args.concurrency]
            before = probes.cpu_seconds(server)
            seconds = float(subprocess.check_output(["node", *map(str, words)], env=environment, timeout=3600))
            sample[Metric(f"{phase}: jobs/s", 0, higher_is_better=True)] = args.jobs / seconds
            sample[Metric(f"{phase}: CPU time per job (µs)", 1)] = (
                (probes.cpu_seconds(server) - before) * 1e6 / args.jobs
            )
    return sample
