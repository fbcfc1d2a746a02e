"""Loss of an availability zone.

Three network namespaces stand for three zones. `russet cluster create` places one master and one replica per shard in
them. The default node timeout is 2 s. Each round drops all packets of the next zone. After the failovers, it returns,
`russet cluster spread` runs, and `check --survive zone` must pass. Each shard has one writer outside the zones and one
inside the lost zone. A writer sends a request every 20 ms, and tries the shard's other node after an error or 200 ms of
silence. The outage lasts until the last outside writer succeeds for good. A write is lost if either writer got its
acknowledgement, and it is missing at the end of the round. Requires root.
"""

import binascii
import itertools
import json
import secrets
import subprocess
import time
from argparse import ArgumentParser, Namespace
from collections.abc import Iterator
from concurrent.futures import ThreadPoolExecutor
from contextlib import ExitStack, closing, contextmanager, suppress
from dataclasses import dataclass
from pathlib import Path
from threading import Event

from .. import BenchError, options
from ..client import Client, ReplyError
from ..cluster import FIRST_PORT, SLOT_COUNT, enter_network_namespace
from ..launcher import IMMEDIATE_SYNC, Program, launch, wait_until
from ..report import Metric, Report, Sample, labelled
from ..zones import Zone, create_zones

WRITE_INTERVAL_SECONDS = 0.02
WRITE_TIMEOUT_SECONDS = 0.2
# Writes count as restored once they have succeeded for this long.
STABLE_SECONDS = 1
MODES = {"async": [], "sync": ["--sync-replication", "yes"]}
NODE_OPTIONS = [
    *("--cluster-enabled", "yes", "--protected-mode", "no", *IMMEDIATE_SYNC),
    *("--cluster-replica-validity-factor", "75"),
]
OUTAGE = Metric("outage (s)", 1)
LOST_WRITES = Metric("lost writes", 0)


@dataclass(frozen=True)
class Shard:
    hash_tag: str
    # The master comes first.
    addresses: list[str]


class Writer:
    """Adds consecutive numbers to a set in one shard. It repeats a number until that is acknowledged."""

    def __init__(self, shard: Shard, name: str, zone: Zone | None) -> None:
        self.shard = shard
        self.key = f"{{{shard.hash_tag}}}{name}"
        self.zone = zone
        self.acknowledged: set[bytes] = set()
        # The times of the first and the last acknowledgement on the latest connection that got one.
        self.resumed_at = 0.0
        self.succeeded_at = 0.0

    def run(self, stop: Event) -> None:
        if self.zone:
            self.zone.enter()
        addresses = itertools.cycle(self.shard.addresses)
        while not stop.wait(WRITE_INTERVAL_SECONDS):
            with suppress(OSError, ReplyError), connect(next(addresses), WRITE_TIMEOUT_SECONDS) as client:
                self._write(client)
                self.resumed_at = time.monotonic()
                while not stop.wait(WRITE_INTERVAL_SECONDS):
                    self._write(client)
                    self.succeeded_at = time.monotonic()

    def is_stable_after(self, moment: float) -> bool:
        return self.succeeded_at > max(moment, self.resumed_at) + STABLE_SECONDS

    def count_lost(self, master: str) -> int:
        with connect(master, timeout=60) as client:
            return sum(client.integer("SISMEMBER", self.key, member) == 0 for member in self.acknowledged)

    def _write(self, client: Client) -> None:
        member = b"%d" % len(self.acknowledged)
        client.call("SADD", self.key, member)
        self.acknowledged.add(member)


@dataclass(frozen=True)
class Cluster:
    tool: Program
    seed: str
    node_timeout_ms: int

    def run(self, command: str, *arguments: str) -> str:
        words = [self.tool.path, "cluster", command, self.seed, *arguments, "--yes", "--wait=120", "--json"]
        result = subprocess.run(words, capture_output=True, text=True, check=False)
        if result.returncode != 0:
            raise BenchError(f"russet cluster {command} failed:\n{result.stdout}{result.stderr}")
        return result.stdout

    def shards(self) -> list[Shard]:
        return [
            Shard(hash_tag(*shard["slots"][0]), [node["address"] for node in shard["nodes"]])
            for shard in json.loads(self.run("status"))["shards"]
        ]

    def restore(self) -> None:
        self.run("check", "--ignore=open-bus,single-host")
        self.run("spread")
        self.run("check", "--ignore=open-bus", "--survive=zone,host")


def add_arguments(parser: ArgumentParser) -> None:
    options.add_binary(parser)
    parser.add_argument("--valkey", metavar="PROGRAM", help="also measure this server, without synchronous replication")
    parser.add_argument("--shards", type=options.at_least(3), nargs="+", default=[3, 6, 9])
    parser.add_argument("--modes", type=options.subset_of(MODES), default=list(MODES), metavar="async,sync")
    parser.add_argument("--node-timeout", type=options.at_least(500), default=2000, metavar="MS")
    parser.add_argument("--logs", type=Path, metavar="DIRECTORY", help="keep the servers' logs there")
    options.add_rounds(parser, 6)


def run(args: Namespace) -> None:
    enter_network_namespace()
    programs = [args.binary]
    cases = [(0, mode) for mode in args.modes]
    if args.valkey:
        programs.append(Program("Valkey", args.valkey))
        cases.append((1, "async"))
    report = Report(__doc__, programs, args.rounds)
    with create_zones("abc") as zones:
        for shard_count, (column, mode) in itertools.product(args.shards, cases):
            case = f"{shard_count} shards, {mode}"
            with start_cluster(args, programs[column], zones, shard_count, mode) as cluster:
                for number in report.rounds(f"{programs[column].name}, {case}"):
                    sample = lose_zone(cluster, zones[(number - 1) % len(zones)], number)
                    report.add(column, labelled(case, sample))
    report.publish(args)


@contextmanager
def start_cluster(
    args: Namespace, program: Program, zones: list[Zone], shard_count: int, mode: str
) -> Iterator[Cluster]:
    # Valkey has no bus secret.
    bus_options = ["--cluster-bus-secret", secrets.token_hex(32), "--cluster-bus-require-auth", "yes"]
    common = [*NODE_OPTIONS, *bus_options] if program is args.binary else NODE_OPTIONS
    with ExitStack() as stack:
        addresses = []
        for port, zone in zip(range(FIRST_PORT, FIRST_PORT + 2 * shard_count), itertools.cycle(zones)):
            words = [*common, *MODES[mode], "--availability-zone", zone.name]
            words += ["--cluster-node-timeout", str(args.node_timeout)]
            if args.logs:
                args.logs.mkdir(parents=True, exist_ok=True)
                words += ["--logfile", str(args.logs.resolve() / f"{program.name}-{shard_count}-{mode}-{port}.log")]
            stack.enter_context(launch(program, words, host=zone.host, port=port, prefix=zone.prefix))
            addresses.append(f"{zone.host}:{port}")
        cluster = Cluster(args.binary, addresses[0], args.node_timeout)
        cluster.run("create", *addresses[1:], "--replicas=1")
        cluster.restore()
        yield cluster


def lose_zone(cluster: Cluster, zone: Zone, number: int) -> Sample:
    shards = cluster.shards()
    outside = [Writer(shard, f"outside-{number}", None) for shard in shards]
    writers = outside + [Writer(shard, f"inside-{number}", zone) for shard in shards]
    with running(writers):
        wait_for_writes(writers, time.monotonic())
        lost_at = time.monotonic()
        zone.disconnect()
        wait_for_writes(outside, lost_at + cluster.node_timeout_ms / 1000)
        outage = max(writer.resumed_at for writer in outside) - lost_at
        zone.connect()
        cluster.restore()
    masters = {shard.hash_tag: shard.addresses[0] for shard in cluster.shards()}
    return {OUTAGE: outage, LOST_WRITES: sum(writer.count_lost(masters[writer.shard.hash_tag]) for writer in writers)}


def wait_for_writes(writers: list[Writer], moment: float) -> None:
    wait_until("every shard to accept writes", lambda: all(writer.is_stable_after(moment) for writer in writers))


@contextmanager
def running(writers: list[Writer]) -> Iterator[None]:
    stop = Event()
    with ThreadPoolExecutor(len(writers)) as pool:
        futures = [pool.submit(writer.run, stop) for writer in writers]
        try:
            yield
        finally:
            stop.set()
            for future in futures:
                future.result()


def connect(address: str, timeout: float) -> closing[Client]:
    host, _, port = address.partition(":")
    return closing(Client(int(port), host=host, timeout=timeout))


def hash_tag(first_slot: int, last_slot: int) -> str:
    tags = map(str, itertools.count())
    return next(tag for tag in tags if first_slot <= binascii.crc_hqx(tag.encode(), 0) % SLOT_COUNT <= last_slot)
