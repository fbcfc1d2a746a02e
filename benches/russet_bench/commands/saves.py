"""BGSAVE under write load.

The server holds either many keys or one large collection, to which redis-benchmark writes at full rate. The baseline
is the three seconds before BGSAVE. Memory is the proportional set size of the server and its child processes.
"""

import time
from argparse import ArgumentParser, Namespace
from dataclasses import replace
from functools import partial

from .. import BenchError, dragonfly, options, probes
from ..launcher import Program, Server, launch, wait_until
from ..pinger import pinging
from ..report import Metric, Report, Sample, labelled

# The command that fills the server, its requests per item, and the command that writes during the save.
SHAPES = {
    "keys": (f"SET key:__rand_int__ {'x' * 32}", 2, f"SET key:__rand_int__ {'y' * 32}"),
    "hash": ("HSET big field:__rand_int__ value:__rand_int__", 3, "HSET big field:__rand_int__ other:__rand_int__"),
    "zset": ("ZADD big __rand_int__ member:__rand_int__", 3, "ZADD big __rand_int__ member:__rand_int__"),
    "set": ("SADD big member:__rand_int__", 3, "SADD big member:__rand_int__"),
    "list": ("RPUSH big element:__rand_int__", 1, "LPUSH big changed:__rand_int__"),
}
WRITES = Metric("writes/s", 0, higher_is_better=True)
MEMORY = Metric("peak memory (MB)", 0)


def add_arguments(parser: ArgumentParser) -> None:
    options.add_server_option(parser)
    options.add_rounds(parser)
    options.add_pin(parser)
    options.add_preload(parser)
    dragonfly.add_option(parser)
    parser.add_argument("--keys", type=options.at_least(1), default=3_000_000)
    parser.add_argument("--elements", type=options.at_least(1), default=5_000_000)
    parser.add_argument(
        "--shapes", type=options.subset_of(SHAPES), default=",".join(SHAPES), help="default: %(default)s"
    )


def run(args: Namespace) -> None:
    programs = options.with_preload(args.server or [options.RELEASE_BUILD], args.preload)
    for rival in dragonfly.prepare(args):
        programs.append(rival)
        if not args.pin:
            # The other servers save on a second core.
            programs.append(replace(rival, name=f"{rival.name}, two threads", threads=2))
    report = Report(__doc__, programs, args.rounds)
    for shape in args.shapes:
        report.measure(partial(measure, shape=shape, args=args), shape)
    report.publish(args)


def measure(program: Program, shape: str, args: Namespace) -> Sample:
    fill, requests_per_item, write = SHAPES[shape]
    items = args.keys if shape == "keys" else args.elements
    with launch(program, pin=args.pin) as server:
        server.load(f"-P 64 -c 8 -r {items} -n {items * requests_per_item} {fill}")
        with server.background_load(f"-P 16 -c 20 -r {items} {write}"):
            time.sleep(2)
            baseline, saving = observe(server, "PING", seconds_min=3), observe(server, "BGSAVE", seconds_min=0)
        if server.client.info("persistence")["rdb_last_bgsave_status"] != "ok":
            raise BenchError(f"BGSAVE failed on {program.name}")
    saving[Metric("write throughput (% of baseline)", 0, higher_is_better=True)] = (
        100 * saving[WRITES] / baseline[WRITES]
    )
    saving[Metric("peak memory / baseline")] = saving[MEMORY] / baseline[MEMORY]
    return labelled("baseline", baseline) | labelled("BGSAVE", saving)


def observe(server: Server, command: str, seconds_min: float) -> Sample:
    """Runs the command and polls until no save is in progress. The baseline pays the same cost for polling."""
    server.client.call("CONFIG", "RESETSTAT")
    memory = []

    def is_done() -> bool:
        memory.append(probes.proportional_bytes(server))
        state = server.client.info("persistence")
        # Only Dragonfly has `saving`. Its `rdb_bgsave_in_progress` stays 1 after the save.
        is_saving = state.get("saving", state["rdb_bgsave_in_progress"]) == "1"
        return not is_saving and time.monotonic() - start >= seconds_min

    with pinging(server) as latency:
        rate, start = probes.CommandRate(server), time.monotonic()
        server.client.call(command)
        wait_until("BGSAVE", is_done, timeout=3600, interval=0.1)
        sample = {Metric("duration (s)", 1): time.monotonic() - start, WRITES: rate.read(), MEMORY: max(memory) / 1e6}
    return sample | latency | probes.stall_counters(server)
