"""Whether a full cache stays within the process's limit while the shape of its data changes.

A seed generates a scene: the old and the new type and size of the values, an eviction policy, and companions such as
saves, an AOF or a slot migration. Each scene starts a master and a replica, alone or in a cluster of three masters.
One client fills the cache until it evicts, and then writes about one `maxmemory` of new data. It pipelines, and waits
only for replies. A peak is the higher of VmHWM less RssFile and the sampled RssAnon, in percent of
`process-memory-limit`, which no kernel enforces. It excludes socket buffers. The exit status is 1 if a peak exceeds
97 %, a write is refused, a client is closed, a replica needs another full sync, or a companion fails.
"""

import sys
import time
from argparse import ArgumentParser, ArgumentTypeError, Namespace
from collections import deque
from collections.abc import Callable, Iterable, Iterator, Sequence
from concurrent.futures import ThreadPoolExecutor
from contextlib import ExitStack, closing, contextmanager
from dataclasses import dataclass
from functools import partial
from pathlib import Path
from threading import Event

from .. import BenchError, cluster, options, probes, scenes
from ..client import HOST, Client
from ..deployment import owned_slot_count
from ..launcher import IMMEDIATE_SYNC, Program, Server, connect, free_port, launch, wait_until
from ..report import Metric, Report, Sample, labelled
from ..scenes import Companion, Load, Pipeline, Scene

PEAK_PERCENT_MAX = 97
PIPELINES_IN_FLIGHT = 4
SAMPLE_SECONDS = 0.02
# Between two saves, rewrites or migrations.
REST_SECONDS = 0.5
LOG_LINES = 8
MIGRATED_SLOTS = scenes.USED_SLOTS // 4
DIRECTIVES = {
    Companion.CLUSTER: "--cluster-enabled",
    Companion.AOF: "--appendonly",
    Companion.COMPRESSION: "--value-compression",
    Companion.SYNC_REPLICATION: "--sync-replication",
}


@dataclass(frozen=True)
class Outcome:
    peak_percents: dict[str, float]
    refusals: list[str]
    closed_clients: int
    full_syncs: int
    job_failures: list[str]
    seconds: float

    def sample(self) -> Sample:
        return {
            **{Metric(f"peak of the {name} (%)", 1): peak for name, peak in self.peak_percents.items()},
            Metric("refused writes", 0): len(self.refusals),
            Metric("closed clients", 0): self.closed_clients,
            Metric("further full syncs", 0): self.full_syncs,
            Metric("failed saves, rewrites and migrations", 0): len(self.job_failures),
            Metric("duration of the change (s)", 1): self.seconds,
        }

    def faults(self) -> Iterator[str]:
        for name, peak in self.peak_percents.items():
            if peak > PEAK_PERCENT_MAX:
                yield f"the {name} reached {peak:.1f} % of its limit"
        if self.refusals:
            yield f"{len(self.refusals)} writes were refused, the first with {self.refusals[0]}"
        if self.closed_clients:
            yield f"the writer's connection was closed {self.closed_clients} times"
        if self.full_syncs:
            yield f"the replicas needed {self.full_syncs} further full syncs"
        yield from self.job_failures


def add_arguments(parser: ArgumentParser) -> None:
    parser.add_argument("program", type=options.program, metavar="[NAME=]PROGRAM")
    options.add_rounds(parser, default=1)
    parser.add_argument("--seeds", type=seeds, default="1-10", help="such as 1-3,7 (default: %(default)s)")
    parser.add_argument(
        "--megabytes", type=options.at_least(32), default=1024, help="the process's limit (default: %(default)s)"
    )
    parser.add_argument(
        "--share", type=options.at_least(10), default=85, help="maxmemory in percent of it (default: %(default)s)"
    )


def seeds(text: str) -> list[int]:
    result: list[int] = []
    for part in text.split(","):
        first, separator, last = part.partition("-")
        span = range(int(first), int(last if separator else first) + 1)
        if not span:
            raise ArgumentTypeError(f"the range {part} is empty")
        result += span
    return result


def run(args: Namespace) -> None:
    limit = args.megabytes << 20
    report = Report(__doc__, [args.program], args.rounds)
    titles, faults = [], []
    for scene in map(scenes.generate, args.seeds):
        case = f"seed {scene.seed}"
        titles.append(f"{case}: {scene}")
        for _ in report.rounds(titles[-1]):
            try:
                outcome = play(args.program, scene, limit, limit * args.share // 100, limit_settings(limit))
            except (BenchError, OSError) as error:
                faults.append(f"{case}: {error}")
                continue
            report.add(0, labelled(case, outcome.sample()))
            faults += [f"{case}: {fault}" for fault in outcome.faults()]
    report.publish(args)
    print("\n".join(f"- {title}" for title in titles))
    if faults:
        raise BenchError("\n".join(["some scenes failed", *faults]))


def limit_settings(limit: int) -> list[str]:
    """Only Russet has this directive."""
    return ["--process-memory-limit", str(limit)]


def play(program: Program, scene: Scene, limit: int, maxmemory: int, settings: Sequence[str]) -> Outcome:
    load = Load(scene)
    with deploy(program, scene, maxmemory, settings) as nodes, closing(Writer(nodes["master"].port)) as writer:
        master = nodes["master"]
        first_syncs = full_sync_count(nodes.values())
        peaks = Peaks(nodes, limit)
        job_failures: list[str] = []
        with repeating([peaks.sample], SAMPLE_SECONDS, job_failures):
            for batch, pipeline in enumerate(load.fill()):
                writer.send(pipeline)
                if writer.refusals or (batch % 16 == 0 and probes.evicted_keys(master)):
                    break
            start = time.monotonic()
            with repeating(list(companion_jobs(scene, nodes)), REST_SECONDS, job_failures):
                for pipeline in load.squeeze(maxmemory):
                    writer.send(pipeline)
                writer.drain()
                seconds = time.monotonic() - start
            wait_until("the replica to catch up", lambda: probes.replication_lag(master, nodes["replica"]) <= 0)
        peaks.sample()
        for name, info in peaks.infos_at_excess.items():
            print(f"INFO memory of the {name}, just after its peak:\n{info}", file=sys.stderr)
        full_syncs = full_sync_count(nodes.values()) - first_syncs
        return Outcome(peaks.percents, writer.refusals, writer.closed_count, full_syncs, job_failures, seconds)


@contextmanager
def deploy(program: Program, scene: Scene, maxmemory: int, settings: Sequence[str]) -> Iterator[dict[str, Server]]:
    """Yields the nodes that hold keys, by their names in the report."""
    directives = [*IMMEDIATE_SYNC, *settings, "--maxmemory", str(maxmemory)]
    directives += ["--maxmemory-policy", scene.policy]
    for companion, directive in DIRECTIVES.items():
        if companion in scene.companions:
            directives += [directive, "yes"]
    with ExitStack() as stack:

        def start(*more: str) -> Server:
            return stack.enter_context(launch(program, [*directives, *more]))

        if Companion.CLUSTER not in scene.companions:
            master = start()
            replica = start("--replicaof", HOST, str(master.port))
            cluster.wait_for_field([replica], "INFO replication", "master_link_status", "up")
            yield {"master": master, "replica": replica}
            return
        members = [start("--cluster-port", str(free_port())) for _ in range(5)]
        for epoch, member in enumerate(members, 1):
            member.client.call("CLUSTER", "SET-CONFIG-EPOCH", epoch)
        (master, target, _), (replica, target_replica) = cluster.form(members, master_count=3)
        if Companion.SYNC_REPLICATION in scene.companions:
            cluster.wait_for_field([master, target], "INFO replication", "sync_replication_replicas", "1")
        nodes = {"master": master, "replica": replica}
        if Companion.MIGRATION in scene.companions:
            nodes |= {"target": target, "target's replica": target_replica}
        yield nodes


class Peaks:
    """The highest anonymous memory of each node, in percent of the limit."""

    def __init__(self, nodes: dict[str, Server], limit: int) -> None:
        self._nodes = nodes
        self._limit = limit
        self.percents = dict.fromkeys(nodes, 0.0)
        self.infos_at_excess: dict[str, str] = {}

    def sample(self) -> None:
        for name, node in self._nodes.items():
            # RssFile may have grown since the peak, and samples can miss one, so neither reading suffices alone.
            size = max(probes.peak_anonymous_bytes(node), probes.anonymous_bytes_with_children(node))
            percent = 100 * size / self._limit
            if percent > max(self.percents[name], PEAK_PERCENT_MAX):
                with connect(node.port) as client:
                    self.infos_at_excess[name] = client.text("INFO", "memory")
            self.percents[name] = max(self.percents[name], percent)


class Writer:
    """Keeps several pipelines in flight, and follows redirections."""

    def __init__(self, port: int) -> None:
        self._first_port = port
        self._ports_by_tag: dict[bytes, int] = {}
        self._clients: dict[int, Client] = {}
        self._in_flight: deque[tuple[int, Pipeline]] = deque()
        self.refusals: list[str] = []
        self.closed_count = 0

    def close(self) -> None:
        for client in self._clients.values():
            client.close()

    def send(self, pipeline: Pipeline) -> None:
        self._transmit(pipeline)
        while len(self._in_flight) >= PIPELINES_IN_FLIGHT:
            self._receive()

    def drain(self) -> None:
        while self._in_flight:
            self._receive()

    def _transmit(self, pipeline: Pipeline) -> None:
        port = self._ports_by_tag.get(pipeline.tag, self._first_port)
        if port not in self._clients:
            self._clients[port] = Client(port)
        self._in_flight.append((port, pipeline))
        try:
            self._clients[port].send(pipeline.encoded)
        except ConnectionError:
            self._handle_close(port)

    def _receive(self) -> None:
        port, pipeline = self._in_flight.popleft()
        try:
            replies = self._clients[port].read_lines(pipeline.reply_count)
        except ConnectionError:
            self._handle_close(port)
            return
        if b"-" not in replies:
            return
        errors = [line for line in replies.decode().splitlines() if line.startswith("-")]
        redirections = [error for error in errors if error.startswith("-MOVED")]
        self.refusals += [error for error in errors if not error.startswith("-MOVED")]
        if redirections:
            self._ports_by_tag[pipeline.tag] = int(redirections[-1].rpartition(":")[2])
            # Repeating the requests that preceded the redirection at worst lengthens a few values.
            self._transmit(pipeline)

    def _handle_close(self, closed_port: int) -> None:
        self.closed_count += 1
        self._clients.pop(closed_port).close()
        self._in_flight = deque((port, pipeline) for port, pipeline in self._in_flight if port != closed_port)


@contextmanager
def repeating(jobs: Sequence[Callable[[], None]], rest_seconds: float, failures: list[str]) -> Iterator[None]:
    """Repeats each job in its own thread, at least once. A job that fails is not repeated."""
    is_over = Event()

    def repeat(job: Callable[[], None]) -> None:
        job()
        while not is_over.wait(rest_seconds):
            job()

    with ThreadPoolExecutor(max(1, len(jobs))) as pool:
        futures = [pool.submit(repeat, job) for job in jobs]
        try:
            yield
        finally:
            is_over.set()
    for future in futures:
        try:
            future.result()
        except (BenchError, OSError) as error:
            failures.append(str(error))


def companion_jobs(scene: Scene, nodes: dict[str, Server]) -> Iterator[Callable[[], None]]:
    for node in (nodes["master"], nodes["replica"]):
        if scene.companions & {Companion.SAVES, Companion.AOF}:
            yield partial(persist, node, scene.companions)
    if Companion.MIGRATION in scene.companions:
        yield partial(migrate_away_and_back, nodes["master"], nodes["target"])


def persist(node: Server, companions: frozenset[Companion]) -> None:
    """Saves and rewrites in turn, because a server runs one of them at a time."""
    with connect(node.port) as client:
        if Companion.SAVES in companions:
            client.call("BGSAVE", "SCHEDULE")
            wait_for_snapshot(node, client, "rdb_last_bgsave_status")
        if Companion.AOF in companions:
            # An automatic rewrite may be in progress, which serves as well.
            client.pipeline([("BGREWRITEAOF",)])
            wait_for_snapshot(node, client, "aof_last_bgrewrite_status")


def wait_for_snapshot(node: Server, client: Client, status_field: str) -> None:
    def is_idle() -> bool:
        state = client.info("persistence")
        busy_fields = ("rdb_bgsave_in_progress", "aof_rewrite_scheduled", "aof_rewrite_in_progress")
        return all(state[field] == "0" for field in busy_fields)

    wait_until("a snapshot to finish", is_idle, interval=cluster.POLL_SECONDS)
    if client.info("persistence")[status_field] != "ok":
        log = Path(f"/proc/{node.process.pid}/fd/1").read_text(errors="replace").splitlines()
        raise BenchError("\n  ".join([f"{status_field} reports an error; the log ends with:", *log[-LOG_LINES:]]))


def migrate_away_and_back(master: Server, target: Server) -> None:
    with connect(master.port) as home, connect(target.port) as away:
        migrate(home, away)
        time.sleep(REST_SECONDS)
        migrate(away, home)


def migrate(source: Client, target: Client) -> None:
    remaining_slots = owned_slot_count(source) - MIGRATED_SLOTS
    target_id = target.text("CLUSTER", "MYID")
    source.call("CLUSTER", "MIGRATESLOTS", "SLOTSRANGE", 0, MIGRATED_SLOTS - 1, "NODE", target_id)

    def has_finished() -> bool:
        migrations = source.call("CLUSTER", "GETSLOTMIGRATIONS")
        for migration in migrations if isinstance(migrations, list) else []:
            if isinstance(migration, list) and b"failed" in migration:
                raise BenchError(f"a slot migration failed: {migration!r}")
        return owned_slot_count(source) == remaining_slots

    wait_until("a slot migration", has_finished, interval=cluster.POLL_SECONDS)


def full_sync_count(nodes: Iterable[Server]) -> int:
    return sum(int(node.client.info("stats")["sync_full"]) for node in nodes)
