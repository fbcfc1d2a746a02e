"""I/O threads.

CPU time per request in microseconds, of the main thread and of the whole process. All servers get the same
`io-threads`. redis-benchmark runs 200 clients without pipelining, on 500,000 keys with 64-byte values. Nothing is
pinned. TLS includes the 200 handshakes; "n/a" means that a server was built without it.
"""

import subprocess
import tempfile
from argparse import ArgumentParser, Namespace
from contextlib import ExitStack
from dataclasses import replace
from functools import partial

from .. import BenchError, options, probes
from ..launcher import Program, Server, free_port, launch
from ..report import Metric, Report, Sample, labelled
from .compare import build, identify, reference_servers

KEYS = "-d 64 -r 500000"


def add_arguments(parser: ArgumentParser) -> None:
    options.add_rounds(parser)
    parser.add_argument("--threads", type=options.at_least(1), default=2, help="io-threads (default: %(default)s)")
    parser.add_argument("--load-threads", type=options.at_least(1), default=1, help="threads of redis-benchmark")
    parser.add_argument("--requests", type=options.at_least(1000), default=100_000)
    parser.add_argument("--program", help="a Russet executable to use instead of building one")
    parser.add_argument("--also", action="append", default=[], metavar="PROGRAM", help="a further reference server")


def run(args: Namespace) -> None:
    russet = Program("Russet", args.program or build())
    programs = [russet, *reference_servers(include_older=False), *map(identify, args.also)]
    report = Report(__doc__, programs, args.rounds)
    with tempfile.TemporaryDirectory(prefix="russet-bench-") as directory:
        command = "openssl req -x509 -newkey ec -pkeyopt ec_paramgen_curve:P-256 -nodes -subj /CN=localhost"
        subprocess.run(f"{command} -keyout key -out cert".split(), cwd=directory, check=True, capture_output=True)
        report.measure(partial(measure, directory=directory, args=args))
    report.publish(args)


def measure(program: Program, directory: str, args: Namespace) -> Sample:
    threads, tls_port = ["--io-threads", str(args.threads)], free_port()
    tls = ["--tls-port", str(tls_port), "--tls-auth-clients", "no"]
    tls += ["--tls-cert-file", f"{directory}/cert", "--tls-key-file", f"{directory}/key"]
    with ExitStack() as stack:
        try:
            server = stack.enter_context(launch(program, threads + tls))
            transports = [("", server, ""), (", TLS", replace(server, port=tls_port), "--tls --insecure")]
        except BenchError:
            if program.name == "Russet":
                raise
            server = stack.enter_context(launch(program, threads))
            transports = [("", server, "")]
        server.load(f"-t set -n 1000000 -P 64 {KEYS}")
        sample: Sample = {}
        for suffix, target, arguments in transports:
            for command in ("GET", "SET"):
                sample |= labelled(command + suffix, measure_load(target, f"-t {command} {arguments}", args))
        return sample


def measure_load(server: Server, arguments: str, args: Namespace) -> Sample:
    threads = f"--threads {args.load_threads}" if args.load_threads > 1 else ""
    main, total = probes.main_thread_cpu_seconds(server), probes.cpu_seconds(server)
    result = server.load(f"{arguments} -n {args.requests} -c 200 {KEYS} {threads}")
    return {
        Metric("main thread", unit="µs"): (probes.main_thread_cpu_seconds(server) - main) / args.requests * 1e6,
        Metric("all threads", unit="µs"): (probes.cpu_seconds(server) - total) / args.requests * 1e6,
        Metric("1,000 requests/s", 0, higher_is_better=True): result["rps"] / 1000,
    }
