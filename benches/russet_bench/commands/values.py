"""Large values and fan-out.

CPU time of the server per request, in microseconds. redis-benchmark runs `--clients` (50) on 64 MB of values that have
already been overwritten, without pipelining unless a row says so. Values of 64 KB or more have also been read about 12
times, so Russet sends them without a copy. PUBLISH has 10 clients. With one thread, the server and the load are pinned
to separate cores. Each server keeps its own redis-benchmark and connections for a whole row. These take turns of 50 ms
in random order, so that all servers of a round see the same changes in the machine's speed. A round has 12 turns per
server, after a warm-up round.
"""

import random
import selectors
import signal
import socket
import threading
import time
from argparse import ArgumentParser, Namespace
from collections.abc import Iterator
from contextlib import ExitStack, contextmanager
from subprocess import Popen

from .. import BenchError, options, probes
from ..client import HOST
from ..launcher import Program, Server, launch, wait_until
from ..report import Metric, Report
from .compare import build, reference_servers

SIZES_KB = ["1", "4", "10", "16", "64", "256", "512", "1024"]
PIPELINED_KB = (10, 16)
DATASET_KB = 64 * 1024
WARMED_UP_KB_MIN = 64
WARM_UP_READS = 12
SUBSCRIBERS = 100
TURN_SECONDS = 0.05
TURNS_PER_ROUND = 12


def add_arguments(parser: ArgumentParser) -> None:
    options.add_rounds(parser)
    parser.add_argument("--threads", type=options.at_least(1), default=1, help="io-threads (default: %(default)s)")
    parser.add_argument("--clients", type=options.at_least(1), default=50)
    parser.add_argument("--sizes", type=options.subset_of(SIZES_KB), default=SIZES_KB, help="in KB, with commas")
    parser.add_argument("--scale", type=options.scale, default=1.0, help="factor for the number of turns in a round")
    parser.add_argument("--program", help="a Russet executable to use instead of building one")


def run(args: Namespace) -> None:
    programs = [Program("Russet", args.program or build()), *reference_servers(include_older=False)]
    report = Report(__doc__, programs, args.rounds, is_paired=True)
    for size in args.sizes:
        with start(programs, args) as servers:
            measure_size(report, servers, int(size), args)
    with start(programs, args) as servers, ExitStack() as stack:
        for server in servers:
            stack.enter_context(subscribers(server))
        for size in (64, 10240):
            metric = Metric(f"PUBLISH of {size:,} bytes to {SUBSCRIBERS} subscribers", 1, unit="µs")
            measure_row(report, servers, metric, f"-c 10 PUBLISH news {'x' * size}", args)
    report.publish(args)


@contextmanager
def start(programs: list[Program], args: Namespace) -> Iterator[list[Server]]:
    threads = ["--io-threads", str(args.threads)]
    with ExitStack() as stack:
        yield [stack.enter_context(launch(program, threads, pin=args.threads == 1)) for program in programs]


def measure_size(report: Report, servers: list[Server], size_kb: int, args: Namespace) -> None:
    keys = DATASET_KB // size_kb
    values = f"-c {args.clients} -d {size_kb * 1024} -r {keys}"
    for server in servers:
        server.load(f"-t set -n {5 * keys} -P {max(1, 32 // size_kb)} {values}")
        if size_kb >= WARMED_UP_KB_MIN:
            server.load(f"-t get -n {WARM_UP_READS * keys} {values}")
    for pipeline in (1, 4) if size_kb in PIPELINED_KB else (1,):
        for command in ("GET", "SET"):
            metric = Metric(
                f"{command} {size_kb:,} KB" + (f", pipeline {pipeline}" if pipeline > 1 else ""), 1, unit="µs"
            )
            measure_row(report, servers, metric, f"-t {command} -P {pipeline} {values}", args)


def measure_row(report: Report, servers: list[Server], metric: Metric, load: str, args: Namespace) -> None:
    turns = max(1, round(args.scale * TURNS_PER_ROUND))
    with ExitStack() as stack:
        loads = [stack.enter_context(paused_load(server, load)) for server in servers]
        take_turns(loads, TURNS_PER_ROUND)
        for _ in report.rounds(metric.label):
            starts = [(probes.commands_processed(server), probes.cpu_seconds(server)) for server in servers]
            take_turns(loads, turns)
            for column, (server, (commands, seconds)) in enumerate(zip(servers, starts, strict=True)):
                cpu_us = (probes.cpu_seconds(server) - seconds) * 1e6
                report.add(column, {metric: cpu_us / (probes.commands_processed(server) - commands)})


@contextmanager
def paused_load(server: Server, load: str) -> Iterator[Popen[bytes]]:
    """Starts redis-benchmark and suspends it once it is sending requests."""
    with server.background_load(load) as process:

        def is_sending() -> bool:
            before = probes.commands_processed(server)
            time.sleep(TURN_SECONDS)
            return process.poll() is not None or probes.commands_processed(server) > before + 10

        wait_until("redis-benchmark to start", is_sending)
        process.send_signal(signal.SIGSTOP)
        yield process


def take_turns(loads: list[Popen[bytes]], turns: int) -> None:
    for _ in range(turns):
        for load in random.sample(loads, len(loads)):
            load.send_signal(signal.SIGCONT)
            time.sleep(TURN_SECONDS)
            load.send_signal(signal.SIGSTOP)
    # The last server finishes the requests that it has received.
    time.sleep(TURN_SECONDS)


@contextmanager
def subscribers(server: Server) -> Iterator[None]:
    with ExitStack() as stack:
        selector = stack.enter_context(selectors.DefaultSelector())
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
        yield
        if server.client.call("PUBLISH", "news", "") != SUBSCRIBERS:
            raise BenchError("a server disconnected a subscriber")


def drain(selector: selectors.BaseSelector, done: threading.Event) -> None:
    buffer = bytearray(1 << 20)
    while not done.is_set():
        for key, _ in selector.select(0.1):
            key.data.recv_into(buffer)
