"""Pauses that another client sees.

The longest wait of a client that sends PING every millisecond, while something else happens on a server with keys of
200 bytes. That client has real-time priority if the benchmark runs as root. A save and a rewrite run beside 5,000 SETs
a second. The connections are opened, send one HELLO each, and are closed. Nothing is pinned.
"""

import os
import random
import resource
import socket
import time
from argparse import ArgumentParser, Namespace
from collections.abc import Callable
from contextlib import ExitStack
from functools import partial

from .. import BenchError, options
from ..client import HOST, Request
from ..launcher import Server, launch, wait_until
from ..paced_writer import paced_writes
from ..pinger import pinging
from ..report import Metric, Report
from .compare import builds_and_rivals
from .large_node import BATCH_SECONDS, WRITES_PER_BATCH
from .stalls import REALTIME

VALUE_BYTES = 200
CONNECTIONS = 3000
EXPIRING_KEYS = 200_000
EXPIRY_DELAY_SECONDS = 1.5


def idle(server: Server) -> float:
    return longest_wait_ms(server, lambda: time.sleep(0.5))


def snapshot(command: str, running_field: str, status_field: str, server: Server) -> float:
    client = server.client
    key_count = client.integer("DBSIZE")

    def batch() -> list[Request]:
        return [("SET", f"key:{random.randrange(key_count)}", "x" * VALUE_BYTES) for _ in range(WRITES_PER_BATCH)]

    def event() -> None:
        client.call(command)
        wait_until(command, lambda: client.info("persistence")[running_field] == "0", interval=0.1)
        if client.info("persistence")[status_field] != "ok":
            raise BenchError(f"{command} failed")

    with paced_writes(server, BATCH_SECONDS, batch):
        return longest_wait_ms(server, event)


def expiry(server: Server) -> float:
    permanent = server.client.integer("DBSIZE")
    due = time.time() + EXPIRY_DELAY_SECONDS
    server.load(f"-n {EXPIRING_KEYS} -c 4 -P 100 -r 1000000000 SET due:__rand_int__ x PXAT {int(due * 1000)}")

    def event() -> None:
        if time.time() > due:
            raise BenchError("keys began to expire before the measurement; the machine is too busy")
        wait_until("the keys to expire", lambda: server.client.integer("DBSIZE") <= permanent)

    return longest_wait_ms(server, event)


def keys(server: Server) -> float:
    return longest_wait_ms(server, lambda: server.client.call("KEYS", "absent*"))


def connections(server: Server) -> float:
    def event() -> None:
        with ExitStack() as stack:
            sockets = [stack.enter_context(socket.create_connection((HOST, server.port))) for _ in range(CONNECTIONS)]
            for each in sockets:
                each.sendall(b"HELLO 3\r\n")
            for each in sockets:
                if not each.recv(1000).startswith(b"%"):
                    raise BenchError("the server refused a connection")
        time.sleep(0.3)

    return longest_wait_ms(server, event)


EVENTS: dict[str, tuple[str, Callable[[Server], float]]] = {
    "idle": ("nothing", idle),
    "save": ("BGSAVE", partial(snapshot, "BGSAVE", "rdb_bgsave_in_progress", "rdb_last_bgsave_status")),
    "rewrite": (
        "BGREWRITEAOF",
        partial(snapshot, "BGREWRITEAOF", "aof_rewrite_in_progress", "aof_last_bgrewrite_status"),
    ),
    "expiry": (f"{EXPIRING_KEYS:,} keys expire at once", expiry),
    "keys": ("KEYS", keys),
    "connections": (f"{CONNECTIONS:,} connections come and go", connections),
}


def add_arguments(parser: ArgumentParser) -> None:
    options.add_rounds(parser, default=7)
    options.add_builds(parser)
    parser.add_argument("--keys", type=options.at_least(1), default=2_000_000)
    parser.add_argument("--events", type=options.subset_of(EVENTS), default=[*EVENTS], help=f"of {','.join(EVENTS)}")


def run(args: Namespace) -> None:
    _, files_max = resource.getrlimit(resource.RLIMIT_NOFILE)
    resource.setrlimit(resource.RLIMIT_NOFILE, (files_max, files_max))
    programs = builds_and_rivals(args)
    report = Report(__doc__, programs, args.rounds, is_paired=True)
    with ExitStack() as stack:
        servers = [stack.enter_context(launch(program, ["--enable-debug-command", "yes"])) for program in programs]
        for server in servers:
            server.client.call("DEBUG", "POPULATE", args.keys, "key", VALUE_BYTES)
        for label, measure in (EVENTS[name] for name in args.events):
            for _ in report.rounds(label):
                for column, server in enumerate(servers):
                    report.add(column, {Metric(label, 1, unit="ms"): measure(server)})
    report.publish(args)


def longest_wait_ms(server: Server, event: Callable[[], object]) -> float:
    with pinging(server, REALTIME if os.geteuid() == 0 else ()) as sample:
        event()
    return sample[Metric("PING maximum (ms)")]
