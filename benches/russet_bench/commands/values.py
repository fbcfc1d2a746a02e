"""Large values and fan-out.

CPU time of the server per request, in microseconds. redis-benchmark runs `--clients` (50) on 64 MB of values that have
already been overwritten, without pipelining unless a row says so. PUBLISH has 10 clients. With one thread, the
server and the load are pinned to separate cores.
"""

import selectors
import socket
import threading
from argparse import ArgumentParser, Namespace
from contextlib import ExitStack
from functools import partial
from statistics import fmean

from .. import BenchError, options, probes
from ..client import HOST
from ..launcher import Program, Server, launch, wait_until
from ..report import Metric, Report, Sample
from .compare import build, reference_servers

SIZES_KB = ["1", "4", "10", "16", "64", "256", "512", "1024"]
PIPELINED_KB = (10, 16)
DATASET_KB = 64 * 1024
SUBSCRIBERS = 100
PARTS_PER_ROUND = 4


def add_arguments(parser: ArgumentParser) -> None:
    options.add_rounds(parser)
    parser.add_argument("--threads", type=options.at_least(1), default=1, help="io-threads (default: %(default)s)")
    parser.add_argument("--clients", type=options.at_least(1), default=50)
    parser.add_argument("--sizes", type=options.subset_of(SIZES_KB), default=SIZES_KB, help="in KB, with commas")
    parser.add_argument("--scale", type=options.scale, default=1.0, help="factor for the number of requests")
    parser.add_argument("--program", help="a Russet executable to use instead of building one")


def run(args: Namespace) -> None:
    programs = [Program("Russet", args.program or build()), *reference_servers(include_older=False)]
    report = Report(__doc__, programs, args.rounds)
    for size in args.sizes:
        with ExitStack() as stack:
            # The servers stay up, so that the measurements of one round follow each other closely.
            servers = [start(stack, program, args) for program in programs]
            measure_size(report, servers, int(size), args)
    report.measure(partial(measure_publish, args=args))
    print(report)


def start(stack: ExitStack, program: Program, args: Namespace) -> Server:
    return stack.enter_context(launch(program, ["--io-threads", str(args.threads)], pin=args.threads == 1))


def measure_size(report: Report, servers: list[Server], size_kb: int, args: Namespace) -> None:
    keys, requests = DATASET_KB // size_kb, max(100, int(args.scale * 1_000_000 / (size_kb + 30) / PARTS_PER_ROUND))
    values = f"-c {args.clients} -d {size_kb * 1024} -r {keys}"
    for server in servers:
        server.load(f"-t set -n {5 * keys} -P {max(1, 32 // size_kb)} {values}")
    for pipeline in (1, 4) if size_kb in PIPELINED_KB else (1,):
        for command in ("GET", "SET"):
            metric = Metric(f"{command} {size_kb:,} KB" + (f", pipeline {pipeline}" if pipeline > 1 else ""), 1)
            load = f"-t {command} -P {pipeline} {values}"
            for _ in report.rounds(metric.label):
                # The servers alternate within a round too, because a machine's speed can change within a second.
                parts = [[cpu_us(server, requests, load) for server in servers] for _ in range(PARTS_PER_ROUND)]
                for column, results in enumerate(zip(*parts, strict=True)):
                    report.add(column, {metric: fmean(results)})


def cpu_us(server: Server, requests: int, load: str) -> float:
    commands, before = probes.commands_processed(server), probes.cpu_seconds(server)
    server.load(f"-n {requests} {load}")
    return (probes.cpu_seconds(server) - before) / (probes.commands_processed(server) - commands) * 1e6


def measure_publish(program: Program, args: Namespace) -> Sample:
    with ExitStack() as stack:
        server, selector = start(stack, program, args), stack.enter_context(selectors.DefaultSelector())
        for _ in range(SUBSCRIBERS):
            subscriber = stack.enter_context(socket.create_connection((HOST, server.port)))
            subscriber.sendall(b"SUBSCRIBE news\r\n")
            selector.register(subscriber, selectors.EVENT_READ, subscriber)
        wait_until("the subscribers", lambda: server.client.call("PUBLISH", "news", "") == SUBSCRIBERS)
        done = threading.Event()
        reader = threading.Thread(target=drain, args=(selector, done))
        reader.start()
        stack.callback(reader.join)
        stack.callback(done.set)
        sample = {
            Metric(f"PUBLISH of {size:,} bytes to {SUBSCRIBERS} subscribers", 1): cpu_us(
                server, max(100, int(args.scale * requests)), f"-c 10 PUBLISH news {'x' * size}"
            )
            for size, requests in ((64, 5000), (10240, 1000))
        }
        if server.client.call("PUBLISH", "news", "") != SUBSCRIBERS:
            raise BenchError(f"{program.name} disconnected a subscriber")
        return sample


def drain(selector: selectors.BaseSelector, done: threading.Event) -> None:
    buffer = bytearray(1 << 20)
    while not done.is_set():
        for key, _ in selector.select(0.1):
            key.data.recv_into(buffer)
