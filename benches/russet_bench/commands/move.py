"""Live migration to Russet and back.

Russet replicates a filled Redis or Valkey server and takes over through FAILOVER; a second FAILOVER reverses the
roles. Each writer sends SET and WAIT 1, and switches servers on an error. A write counts as lost if WAIT confirmed it
and the new master lacks it.
"""

import itertools
import random
import threading
import time
from argparse import ArgumentParser, Namespace
from collections.abc import Iterator
from contextlib import ExitStack, suppress
from dataclasses import replace
from functools import partial

from .. import options, probes
from ..client import HOST, ReplyError, Request
from ..launcher import IMMEDIATE_SYNC, Program, Server, connect, launch, wait_until
from ..report import Metric, Report, Sample, labelled


def add_arguments(parser: ArgumentParser) -> None:
    options.add_binary(parser)
    options.add_rounds(parser)
    parser.add_argument("--other", type=options.program, required=True, help="a Redis or Valkey server")
    parser.add_argument("--megabytes", type=options.at_least(0), default=5000)
    parser.add_argument("--writers", type=options.at_least(1), default=8)
    parser.add_argument("--preload", metavar="LIBRARY", help="LD_PRELOAD for the other server")


def run(args: Namespace) -> None:
    report = Report(__doc__, [args.binary], args.rounds)
    report.measure(partial(measure, args=args))
    report.publish(args)


class Writer(threading.Thread):
    """Writes new keys and remembers those that a replica acknowledged."""

    def __init__(self, number: int, ports: list[int]) -> None:
        super().__init__(daemon=True)
        self._number, self._ports, self._is_stopping = number, ports, False
        self.confirmed: list[str] = []
        self.latency_max = 0.0

    def run(self) -> None:
        ports, written, first_attempt = itertools.cycle(self._ports), 0, time.monotonic()
        while not self._is_stopping:
            with suppress(OSError, ReplyError), connect(next(ports)) as client:
                while not self._is_stopping:
                    key = f"writer:{self._number}:{written}"
                    client.call("SET", key, written)
                    self.latency_max = max(self.latency_max, time.monotonic() - first_attempt)
                    try:
                        if client.integer("WAIT", 1, 1000) >= 1:
                            self.confirmed.append(key)
                    finally:
                        written, first_attempt = written + 1, time.monotonic()
            time.sleep(0.001)

    def stop(self) -> None:
        self._is_stopping = True
        self.join()


def measure(program: Program, args: Namespace) -> Sample:
    with ExitStack() as stack:
        other = stack.enter_context(launch(replace(args.other, preload=args.preload), IMMEDIATE_SYNC))
        russet = stack.enter_context(launch(program, IMMEDIATE_SYNC))
        other.client.fill(dataset(args.megabytes))
        writers = [Writer(number, [other.port, russet.port]) for number in range(args.writers)]
        for writer in writers:
            writer.start()
            stack.callback(writer.stop)
        russet.client.call("REPLICAOF", HOST, other.port)
        sample = labelled("to Russet", fail_over(other, russet, writers))
        return sample | labelled("back", fail_over(russet, other, writers))


def dataset(megabytes: int) -> Iterator[Request]:
    noise = random.Random(1).randbytes(1 << 20)
    for number in range(megabytes * 1000):
        offset = number * 7919 % 1_000_000
        yield ("SET", f"key:{number}", noise[offset : offset + 1000])
    for number in range(100_000):
        yield ("ZADD", f"ranking:{number % 100}", number, f"player:{number}")
        yield ("HSET", f"session:{number}", "user", number, "seen", "yes")


def fail_over(master: Server, replica: Server, writers: list[Writer]) -> Sample:
    take_latency_ms(writers)
    sync_seconds = wait_until("the sync", lambda: probes.replication_lag(master, replica) < 100_000, timeout=3600)
    sync_latency = take_latency_ms(writers)
    time.sleep(2)
    take_latency_ms(writers)
    master.client.call("FAILOVER", "TO", HOST, replica.port)
    wait_until("the failover", lambda: replica.client.info("replication")["role"] == "master")
    time.sleep(3)
    failover_latency = take_latency_ms(writers)
    keys = [key for writer in writers for key in writer.confirmed.copy()]
    found = sum(replica.client.integer("EXISTS", *keys[first : first + 1000]) for first in range(0, len(keys), 1000))
    return {
        Metric("time until in sync (s)", 1): sync_seconds,
        Metric("slowest SET during the sync (ms)", 0): sync_latency,
        Metric("slowest SET during the failover (ms)", 0): failover_latency,
        Metric("confirmed writes", 0): len(keys),
        Metric("lost writes", 0): len(keys) - found,
        Metric("keys", 0): replica.client.integer("DBSIZE"),
    }


def take_latency_ms(writers: list[Writer]) -> float:
    """The highest latency since the previous call."""
    highest = max(writer.latency_max for writer in writers)
    for writer in writers:
        writer.latency_max = 0.0
    return highest * 1000
