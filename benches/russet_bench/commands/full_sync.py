"""Full sync under write load.

redis-benchmark writes 200-byte values to a filled master at full rate while a replica of the same program attaches.
The replica counts as in sync once it lags by at most 4 MB; "inf" means that this took over 120 s. Memory is the
proportional set size of the master and its child processes. Baselines are taken just before the sync.
"""

import sys
import time
from argparse import ArgumentParser, Namespace
from functools import partial

from .. import options, probes
from ..client import HOST, ReplyError
from ..launcher import IMMEDIATE_SYNC, Program, Server, launch
from ..pinger import pinging
from ..report import Metric, Report, Sample, labelled

WRITE = f"SET key:__rand_int__ {'v' * 200}"
LAG_BYTES_MAX, TIMEOUT_SECONDS = 4_000_000, 120


def add_arguments(parser: ArgumentParser) -> None:
    options.add_server_option(parser)
    options.add_rounds(parser)
    options.add_preload(parser)
    parser.add_argument("--keys", type=options.at_least(1), default=1_000_000)
    parser.add_argument("--readers", type=options.at_least(0), default=0, help="clients of the replica after the sync")
    parser.add_argument(
        "--tune",
        action="append",
        default=[],
        nargs=2,
        metavar=("DIRECTIVE", "VALUE"),
        help="set on every server except the first, where it is supported; may be repeated",
    )


def run(args: Namespace) -> None:
    report = Report(__doc__, options.with_preload(args.server or [options.RELEASE_BUILD], args.preload), args.rounds)
    report.measure(partial(measure, args=args))
    report.publish(args)


def measure(program: Program, args: Namespace) -> Sample:
    with launch(program, IMMEDIATE_SYNC) as master, launch(program, IMMEDIATE_SYNC) as replica:
        if args.server and program != args.server[0]:
            tune(program, [master, replica], args.tune)
        master.load(f"-c 20 -P 50 -n {args.keys * 3} -r {args.keys} {WRITE}")
        with master.background_load(f"-c 20 -P 16 -r {args.keys} {WRITE}"):
            time.sleep(1)
            sample = synchronize(master, replica)
            if args.readers:
                with replica.background_load(f"-c {args.readers} -P 16 -r {args.keys} GET key:__rand_int__"):
                    time.sleep(1)
                    sample |= labelled("with readers", watch_lag(master, replica))
    return sample


def tune(program: Program, servers: list[Server], settings: list[list[str]]) -> None:
    for directive, value in settings:
        try:
            for server in servers:
                server.client.call("CONFIG", "SET", directive, value)
        except ReplyError as error:
            print(f"Skipping {directive} on {program.name}: {error}", file=sys.stderr)


def synchronize(master: Server, replica: Server) -> Sample:
    rate = probes.CommandRate(master)
    time.sleep(3)
    baseline_rate, memory = rate.read(), [probes.proportional_bytes(master)]
    with pinging(master) as latency:
        rate, start = probes.CommandRate(master), time.monotonic()
        replica.client.call("REPLICAOF", HOST, master.port)
        while probes.replication_lag(master, replica) > LAG_BYTES_MAX and time.monotonic() - start < TIMEOUT_SECONDS:
            memory.append(probes.proportional_bytes(master))
            time.sleep(0.1)
        elapsed, sync_rate = time.monotonic() - start, rate.read()
    return {
        Metric("time until in sync (s)", 1): elapsed if elapsed < TIMEOUT_SECONDS else float("inf"),
        Metric("writes/s", 0, higher_is_better=True): sync_rate,
        Metric("write throughput (% of baseline)", 0, higher_is_better=True): 100 * sync_rate / baseline_rate,
        Metric("peak memory / baseline"): max(memory) / memory[0],
        **latency,
    }


def watch_lag(master: Server, replica: Server) -> Sample:
    rate, lags = probes.CommandRate(replica), []
    for _ in range(100):
        lags.append(probes.replication_lag(master, replica))
        time.sleep(0.05)
    return {
        Metric("maximum lag (MB)", 1): max(lags) / 1e6,
        Metric("replica commands/s", 0, higher_is_better=True): rate.read(),
    }
