"""Overload.

The server has one core and the load another. A read is an LPOS on a list whose length makes it take `--read-us` on
each server, so that one load generator can exceed the capacity; a write is a SET of 200 bytes. The capacity is the
throughput of a pipeline. The open-loop load starts requests on a schedule, from `--clients` in turn. Each closes its
connection after 250 ms without a reply. Its first half second is not counted. Recovery lasts from the fall of the load
to half the capacity until the start of the last request that times out. The polite user and the established TLS client
send a GET each millisecond. The operator's address is in Russet's `priority-subnets`.
The new TLS clients stop at the server's signed reply. "n/a" means that a server was built without TLS.
"""

import multiprocessing
import os
import resource
import socket
import subprocess
import tempfile
import time
from argparse import ArgumentParser, Namespace
from collections.abc import Callable, Iterator, Sequence
from contextlib import ExitStack, closing, contextmanager
from functools import partial

from .. import BenchError, options, tls_storm
from ..client import HOST, Request, encode
from ..launcher import LOAD_CORE, Program, Server, free_port, launch, wait_until
from ..open_loop import OPERATOR_HOST, TIMEOUT_SECONDS, Call, OpenLoop
from ..report import Metric, Report, Sample, percentile
from .compare import build, identify, reference_servers

CASES = ("open-loop", "users", "tls")
READ: Request = ("LPOS", "list", "absent")
WRITE: Request = ("SET", "key", "v" * 200)
KEY_TYPES = {"ECDSA": "ec -pkeyopt ec_paramgen_curve:P-256", "RSA": "rsa:2048"}
RECOVERY_SECONDS_MAX = 10
GREEDY_CONNECTIONS = 1000
TLS_CONNECTIONS = 5000


def add_arguments(parser: ArgumentParser) -> None:
    options.add_rounds(parser)
    parser.add_argument("--cases", type=options.subset_of(CASES), default=CASES, help=",".join(CASES))
    parser.add_argument("--seconds", type=options.at_least(1), default=6, help="of each load (default: %(default)s)")
    parser.add_argument("--read-us", type=options.at_least(10), default=1500, help="default: %(default)s")
    parser.add_argument("--clients", type=options.at_least(0), default=2000, help="default: 2000; 0 is one shared pool")
    parser.add_argument("--threads", type=options.at_least(1), default=1, help="io-threads (default: %(default)s)")
    parser.add_argument("--program", help="a Russet executable to use instead of building one")
    parser.add_argument("--also", action="append", default=[], metavar="PROGRAM", help="a further reference server")
    parser.add_argument("--no-priority", action="store_true", help="leave the operator out of priority-subnets")
    parser.add_argument("--alone", action="store_true", help="omit the usual reference servers")


def run(args: Namespace) -> None:
    _, files_max = resource.getrlimit(resource.RLIMIT_NOFILE)
    resource.setrlimit(resource.RLIMIT_NOFILE, (files_max, files_max))
    rivals = [] if args.alone else reference_servers(include_older=False)
    programs = [Program("Russet", args.program or build()), *rivals, *map(identify, args.also)]
    report = Report(__doc__, programs, args.rounds)
    if "open-loop" in args.cases:
        for name, mix in (("reads", [READ]), ("90 % reads", [*[READ] * 9, WRITE])):
            for factor in (2, 4):
                source = f"{args.clients} clients" if args.clients else "one pool"
                case = f"{name} of {args.read_us} µs, {factor} x capacity, {source}"
                report.measure(partial(open_loop, args=args, mix=mix, factor=factor), case)
    if "users" in args.cases:
        for name, load in (("LPOS of 50 µs", "LPOS list absent"), ("GET with pipeline 16", "-P 16 GET key")):
            report.measure(partial(users, args=args, load=load), f"1,000 connections send {name}")
    if "tls" in args.cases:
        for name, key_type in KEY_TYPES.items():
            report.measure(partial(tls, args=args, key_type=key_type), f"5,000 TLS connections, {name}")
    report.publish(args)


def open_loop(program: Program, args: Namespace, mix: Sequence[Request], factor: int) -> Sample:
    reserve = ["--priority-subnets", OPERATOR_HOST] if program.name == "Russet" and not args.no_priority else []
    with start(program, args, *reserve) as server, on_load_core():
        calibrate(server, args.read_us)
        capacity = throughput(server, [*mix] * (100_000 // args.read_us // len(mix) + 1))
        with closing(OpenLoop(server.port, [encode(request) for request in mix], args.clients)) as load:
            load.run(factor * capacity, 0.5)
            calls, probes = load.run(factor * capacity, args.seconds)
            recovery = recovery_seconds(load, capacity / 2)
            waits = [probe.duration or time.monotonic() - probe.start for probe in probes]
    in_time = sum(call.is_in_time() for call in calls) / args.seconds
    return {
        Metric("replies in time, of the capacity (%)", 0, higher_is_better=True): 100 * in_time / capacity,
        Metric("operator's slowest connect and INFO (ms)", 1): 1000 * max(waits),
        Metric("recovery (s)"): recovery,
    }


def recovery_seconds(load: OpenLoop, rate: float) -> float:
    """Runs the load until the requests of half a second have all been answered in time."""
    fall = time.monotonic()
    calls: list[Call] = []
    while True:
        calls += load.run(rate, TIMEOUT_SECONDS)[0]
        decided = time.monotonic() - TIMEOUT_SECONDS
        last_miss = max((call.start for call in calls if call.start < decided and not call.is_in_time()), default=fall)
        if decided - last_miss >= 0.5 or decided - fall >= RECOVERY_SECONDS_MAX:
            return last_miss - fall


def users(program: Program, args: Namespace, load: str) -> Sample:
    with start(program, args) as server, socket.create_connection((HOST, server.port)) as polite:
        calibrate(server, 50)
        server.client.fill([WRITE, ("ACL", "SETUSER", "greedy", "on", ">secret", "~*", "&*", "+@all")])

        def is_connected() -> bool:
            return int(server.client.info("clients")["connected_clients"]) > GREEDY_CONNECTIONS

        with (
            server.background_load(f"--user greedy -a secret -c {GREEDY_CONNECTIONS} {load}") as greedy,
            on_load_core(),
        ):
            # The polite client must not wait for the core that it shares with the load.
            os.sched_setscheduler(greedy.pid, os.SCHED_IDLE, os.sched_param(0))
            wait_until("the connections of the load", is_connected)
            return {Metric("p99 of a polite user (ms)"): p99_ms(polite, after(args.seconds))}


def tls(program: Program, args: Namespace, key_type: str) -> Sample:
    with ExitStack() as stack:
        directory, port = stack.enter_context(tempfile.TemporaryDirectory(prefix="russet-bench-")), free_port()
        command = f"openssl req -x509 -newkey {key_type} -nodes -subj /CN=localhost -keyout key -out cert"
        subprocess.run(command.split(), cwd=directory, check=True, capture_output=True)
        further = [
            "--tls-cert-file",
            f"{directory}/cert",
            "--tls-key-file",
            f"{directory}/key",
            "--tcp-backlog",
            "4096",
        ]
        try:
            stack.enter_context(start(program, args, "--tls-port", str(port), "--tls-auth-clients", "no", *further))
        except BenchError:
            if program.name == "Russet":
                raise
            return {}
        stack.enter_context(on_load_core())
        client = stack.enter_context(tls_storm.client_context().wrap_socket(socket.create_connection((HOST, port))))
        idle = p99_ms(client, after(1))
        started, finished = multiprocessing.Event(), multiprocessing.Event()
        storm = multiprocessing.Process(target=tls_storm.run, args=(port, TLS_CONNECTIONS, started, finished))
        storm.start()
        stack.callback(storm.join)
        stack.callback(storm.kill)
        started.wait(60)
        begin = time.monotonic()
        busy = p99_ms(client, lambda: finished.is_set() or not storm.is_alive())
        if not finished.is_set():
            raise BenchError(f"not all TLS clients could connect to {program.name}")
        return {
            Metric("p99 of an established client (ms)"): busy,
            Metric("the same over its idle p99", 1): busy / idle,
            Metric("until all have a reply (s)"): time.monotonic() - begin,
        }


@contextmanager
def start(program: Program, args: Namespace, *further: str) -> Iterator[Server]:
    directives = ["--io-threads", str(args.threads), *further]
    with launch(program, directives, pin=True) as server:
        yield server


@contextmanager
def on_load_core() -> Iterator[None]:
    cores = sorted(os.sched_getaffinity(0))
    os.sched_setaffinity(0, [cores[LOAD_CORE % len(cores)]])
    try:
        yield
    finally:
        os.sched_setaffinity(0, cores)


def calibrate(server: Server, read_us: int) -> None:
    """Creates the list with the length at which a read takes this long."""
    length = 20_000
    for _ in range(2):
        server.client.fill([("DEL", "list"), ("RPUSH", "list", *["member"] * length)])
        length = max(1, int(length * read_us / 1e6 * throughput(server, [READ] * 20)))


def throughput(server: Server, requests: Sequence[Request]) -> float:
    """Requests per second in the best of three pipelines."""

    def seconds() -> float:
        begin = time.monotonic()
        server.client.fill(requests)
        return time.monotonic() - begin

    return len(requests) / min(seconds() for _ in range(3))


def after(seconds: float) -> Callable[[], bool]:
    deadline = time.monotonic() + seconds
    return lambda: time.monotonic() >= deadline


def p99_ms(connection: socket.socket, is_done: Callable[[], bool]) -> float:
    request = encode(("GET", "absent"))
    latencies: list[float] = []
    while not latencies or not is_done():
        begin = time.monotonic()
        connection.sendall(request)
        if (reply := connection.recv(64)) != b"$-1\r\n":
            raise BenchError(f"unexpected reply to GET: {reply!r}")
        latencies.append(time.monotonic() - begin)
        time.sleep(0.001)
    return 1000 * percentile(latencies, 99)
