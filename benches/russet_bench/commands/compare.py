"""CPU time, throughput, latency and memory of Russet, Redis and Valkey.

Builds Russet with the `tuned` profile, and installs the other servers with scripts/reference-servers. CPU time is the
server's, per request. Each round starts a new server on one core; redis-benchmark runs 50 clients on another, and
reports throughput and latency. Memory is the growth of the resident set per key, field, member or element. --scale
multiplies the numbers of requests and items, including those in the names of memory shapes.
"""

import fnmatch
import os
import subprocess
import threading
from argparse import ArgumentParser, Namespace
from concurrent.futures import ThreadPoolExecutor
from contextlib import ExitStack
from ctypes.util import find_library
from dataclasses import replace
from functools import partial

from .. import ROOT, BenchError, dragonfly, options, probes, workloads
from ..launcher import LoadError, Program, Server, launch
from ..report import Metric, Report, Sample, labelled

CPU_TIME = """CPU time per request
User and system time of the server, in microseconds. Each round starts a new server without persistence on one core;
redis-benchmark runs 50 clients on another. "n/a" means that the server rejected writes with an OOM error,
or cannot run the case.
"""
THROUGHPUT = """Throughput and latency
As reported by redis-benchmark, in the runs that measure CPU time per request.
"""
MEMORY = """Memory per item
Growth of the resident set of a new server while it is filled, in bytes per key, field, member or element.
"""


def add_arguments(parser: ArgumentParser) -> None:
    options.add_rounds(parser)
    parser.add_argument("--scale", type=options.scale, default=1.0, help="factor for measured requests and items")
    parser.add_argument("--cases", help="names or glob patterns of speed cases, separated by ;")
    parser.add_argument("--shapes", type=options.subset_of(workloads.SHAPES, ";"), help="memory shapes, separated by ;")
    parser.add_argument("--only", choices=["speed", "memory"])
    parser.add_argument("--program", help="a Russet executable to use instead of building one")
    parser.add_argument(
        "--together",
        action="store_true",
        help="run all servers on one core at once, for machines whose speed varies; omits throughput and latency",
    )
    parser.add_argument("--all", action="store_true", help="include older versions of Redis")
    dragonfly.add_option(parser)


def run(args: Namespace) -> None:
    cases = select_cases(args.cases or "*") if args.only != "memory" else {}
    programs = [Program("Russet", args.program or build()), *reference_servers(include_older=args.all)]
    programs += dragonfly.prepare(args)
    reports = measure_speed(programs, cases, args) if cases else []
    if args.only != "speed":
        memory = Report(MEMORY, programs, args.rounds)
        memory.measure(partial(measure_memory, args=args))
        reports.append(memory)
    for report in reports:
        report.publish(args)


def select_cases(patterns: str) -> dict[str, workloads.Case]:
    cases, selected = workloads.speed_cases(), {}
    for pattern in patterns.split(";"):
        names = fnmatch.filter(cases, pattern)
        if not names:
            raise BenchError(f"no case matches {pattern!r}; the cases are:\n" + "\n".join(cases))
        selected.update({name: cases[name] for name in names})
    return selected


def build() -> str:
    subprocess.run(["cargo", "build", "--profile", "tuned", "--quiet"], cwd=ROOT, check=True)
    return str(ROOT / os.environ.get("CARGO_TARGET_DIR", "target") / "tuned/russet")


def builds_and_rivals(args: Namespace) -> list[Program]:
    """The builds of `options.add_builds`, and the newest Redis and Valkey."""
    second = [replace(args.also, is_rival=False)] if args.also else []
    return [Program("Russet", args.program or build()), *second, *reference_servers(include_older=False)]


def reference_servers(*, include_older: bool) -> list[Program]:
    lines = subprocess.check_output([ROOT / "scripts/reference-servers"], text=True).splitlines()
    programs = [identify(line.partition("=")[2]) for line in lines]
    # Older versions are listed first.
    newest = {program.name.split()[0]: program for program in programs}
    return programs if include_older else list(newest.values())


def newest_reference(product: str) -> Program:
    for program in reference_servers(include_older=False):
        if program.name.startswith(product):
            return program
    raise BenchError(f"scripts/reference-servers installed no {product}; pass --{product.lower()}")


def identify(path: str) -> Program:
    """Names a server after its version. Builds that use the C library's allocator get jemalloc, if it is installed."""
    words = subprocess.check_output([path, "--version"], text=True).split()
    fields = dict(word.split("=", 1) for word in words if "=" in word)
    name = f"{words[0]} {fields['v']}"
    if fields["malloc"] != "libc":
        return Program(name, path)
    jemalloc = find_library("jemalloc")
    return Program(name if jemalloc else f"{name} (libc malloc)", path, jemalloc)


def measure_speed(programs: list[Program], cases: dict[str, workloads.Case], args: Namespace) -> list[Report]:
    schedule = "All servers share that core at the same time." if args.together else "The servers run one at a time."
    cpu, throughput = Report(CPU_TIME + schedule, programs, args.rounds), Report(THROUGHPUT, programs, args.rounds)
    for name, case in cases.items():
        # Dragonfly is last, so the other servers keep their columns without it.
        able = [program for program in programs if case.suits_dragonfly or not isinstance(program, dragonfly.Dragonfly)]
        groups = [able] if args.together else [[program] for program in able]
        scaled = replace(case, requests=int(case.requests * args.scale))
        for _ in cpu.rounds(name):
            results = [result for group in groups for result in run_group(group, scaled)]
            if not results[0]:
                raise BenchError(f"{name}: Russet rejected writes with an OOM error")
            for column, result in enumerate(results):
                if result:
                    cpu.add(column, {Metric(name, unit="µs"): result["cpu_us"]})
                    throughput.add(column, labelled(name, client_view(result)))
    return [cpu] if args.together else [cpu, throughput]


def client_view(result: dict[str, float]) -> Sample:
    return {
        Metric("1,000 requests/s", 0, higher_is_better=True): result["rps"] / 1000,
        Metric("p50 (ms)"): result["p50_latency_ms"],
        Metric("p99 (ms)"): result["p99_latency_ms"],
    }


def run_group(programs: list[Program], case: workloads.Case) -> list[dict[str, float] | None]:
    with ThreadPoolExecutor(len(programs)) as threads, ExitStack() as stack:
        servers = [stack.enter_context(launch(program, case.server_options, pin=True)) for program in programs]
        return list(threads.map(partial(run_case, case=case, prepared=threading.Barrier(len(servers))), servers))


def run_case(server: Server, case: workloads.Case, prepared: threading.Barrier) -> dict[str, float] | None:
    """Returns None if the server rejects writes, as Redis sometimes does in a small, full cache."""
    try:
        try:
            for load, requests in case.warmup:
                server.load(f"-n {requests} {load}")
            if case.setup:
                server.client.fill(case.setup(case.requests))
        finally:
            prepared.wait()
        before = probes.cpu_seconds(server)
        result = server.load(f"-n {case.requests} {case.load}")
    except LoadError:
        if "errorstat_OOM" in server.client.info("errorstats"):
            return None
        raise
    return result | {"cpu_us": (probes.cpu_seconds(server) - before) / case.requests * 1e6}


def measure_memory(program: Program, args: Namespace) -> Sample:
    sample = {}
    for name in args.shapes or workloads.SHAPES:
        shape = workloads.SHAPES[name]
        items = int(shape.items * args.scale)
        with launch(program, pin=True) as server:
            before = probes.resident_bytes(server)
            server.client.fill(map(shape.request, range(items)))
            sample[Metric(name, 1, unit="bytes")] = (probes.resident_bytes(server) - before) / items
    return sample
