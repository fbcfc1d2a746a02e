"""Routine operations on a full cluster.

Three masters and three replicas are at `maxmemory`, with `allkeys-lru` and a save point. The values are JSON pages of
10 KB from Debian's package index, with TTLs. A redis-py cluster client requests pages from a key space of four times
the cache's capacity (Zipf exponent 0.8): 90% are reads, whose misses it writes back, and 10% are updates. Meanwhile
all nodes save, the masters enable and rewrite the AOF, a replica is killed and replaced, the cluster is backed up, a
fourth shard receives a quarter of the slots, the cache refills, and a replica is promoted. Each phase continues after
its operation, so that lost keys appear as misses. An undisturbed cluster of three shards receives the same requests in
lockstep, and its memory for keys grows by a third as the slots move, to match the added capacity. Peak RSS is that of
the largest node, including forked children, with shared pages counted once. The exit status is 1 if Russet refuses a
write, fails a read or an operation, or has a hit ratio more than 2 points below the undisturbed one, either overall or
in a phase of at least 20,000 reads.
"""

import sys
import threading
import time
from argparse import ArgumentParser, Namespace
from collections.abc import Callable, Iterator, Sequence
from concurrent.futures import Executor, ThreadPoolExecutor
from contextlib import closing, contextmanager, suppress
from dataclasses import dataclass
from statistics import mean

from .. import BenchError, options, probes
from ..cache_aside import BATCH_SIZE, Application, Tally
from ..cluster import SLOT_COUNT
from ..deployment import SHARD_COUNT, Deployment, deploy, is_russet, owned_slot_count
from ..launcher import Program, Server, connect
from ..package_index import PAGE_BYTES, PackageIndex
from ..report import Metric, Report, Sample, labelled

HIT_RATIO_LOSS_MAX = 2.0
# With fewer reads, the randomness of sampled eviction could decide the verdict on a single phase.
JUDGED_READS_MIN = 20_000
RSS_INTERVAL_SECONDS = 0.05
SAMPLED_KEYS = 200
OVERALL = "overall"


@dataclass(frozen=True)
class Phase:
    name: str
    operation: Callable[[Deployment], None] = lambda _: None
    # The requests that follow the operation, as a multiple of the number of pages that the cache holds.
    tail: float = 0.3


PHASES = [
    Phase("no operation"),
    Phase("save", Deployment.save),
    Phase("AOF rewrite", Deployment.rewrite_aof),
    Phase("replica replacement", Deployment.replace_replica),
    Phase("backup", Deployment.back_up),
    Phase("rebalance", Deployment.add_shard),
    Phase("refill", tail=1.2),
    Phase("failover", Deployment.fail_over),
]


@dataclass(frozen=True)
class Cache:
    deployment: Deployment
    application: Application
    maxmemory: int
    # The approximate number of pages that three shards hold.
    capacity: int
    # The part of a full master's `maxmemory` that keys occupy. Valkey spends the rest on its replication backlog.
    key_bytes: int


@dataclass
class Outcome(Tally):
    """The result of one phase on one cluster."""

    failed_operations: int = 0
    evicted_keys: int = 0
    peak_rss: int = 0

    def hit_ratio(self) -> float:
        return 100 * self.hits / self.reads


def add_arguments(parser: ArgumentParser) -> None:
    options.add_server_option(parser)
    options.add_rounds(parser)
    parser.add_argument("--megabytes", type=options.at_least(16), default=256, help="per node (default: %(default)s)")
    parser.add_argument(
        "--rate", type=options.at_least(BATCH_SIZE), default=10_000, help="limit in requests/s (default: %(default)s)"
    )
    parser.add_argument("--seed", type=int, default=1, help="of the request sequence (default: %(default)s)")


def run(args: Namespace) -> None:
    programs = args.server or [options.RELEASE_BUILD]
    report, index, problems = Report(__doc__, programs, args.rounds), PackageIndex(), []
    for _ in report.rounds():
        for column, program in enumerate(programs):
            for name, (outcome, control) in measure(program, index, args).items():
                report.add(column, labelled(name, to_sample(outcome, control, args.megabytes << 20)))
                if is_russet(program):
                    problems += [f"{program.name}, {name}: {problem}" for problem in judge(name, outcome, control)]
    report.publish(args)
    if problems:
        raise BenchError("\n  ".join(["the operations disturbed the cache:", *problems]))


def measure(program: Program, index: PackageIndex, args: Namespace) -> dict[str, tuple[Outcome, Outcome]]:
    """The outcomes on the disturbed and on the undisturbed cluster, overall and by phase."""
    # On an interrupt the servers are stopped first, which aborts the operation that the executor waits for.
    with (
        ThreadPoolExecutor(1) as executor,
        full_cache(program, index, args) as subject,
        full_cache(program, index, args) as control,
    ):
        results = {}
        for phase in PHASES:
            start = time.monotonic()
            outcome, _ = results[phase.name] = run_phase(phase, subject, control, executor, args.rate)
            print(f"{program.name}, {phase.name}: {time.monotonic() - start:.1f} s", file=sys.stderr)
            for message, count in outcome.errors.most_common(3):
                print(f"  {count} x {message}", file=sys.stderr)
    overall = total([pair[0] for pair in results.values()]), total([pair[1] for pair in results.values()])
    return {OVERALL: overall, **results}


@contextmanager
def full_cache(program: Program, index: PackageIndex, args: Namespace) -> Iterator[Cache]:
    maxmemory = args.megabytes << 20
    capacity = SHARD_COUNT * maxmemory // PAGE_BYTES
    directives = ["--maxmemory", str(maxmemory), "--maxmemory-policy", "allkeys-lru", "--save", "3600 1"]
    with (
        deploy(program, directives) as deployment,
        closing(Application(deployment.nodes[0].port, index, 4 * capacity, args.seed)) as application,
    ):
        application.preload(int(1.15 * capacity))
        deployment.wait_until_settled()
        if not all(map(probes.evicted_keys, deployment.masters())):
            raise BenchError(f"a master of {program.name} is not full after the preload")
        yield Cache(deployment, application, maxmemory, capacity, estimate_key_bytes(deployment.masters()[0]))


def estimate_key_bytes(master: Server) -> int:
    keys = [master.client.text("RANDOMKEY") for _ in range(SAMPLED_KEYS)]
    # A sampled key may have been evicted meanwhile.
    replies = master.client.pipeline([("MEMORY", "USAGE", key) for key in keys])
    return int(mean(size for size in replies if isinstance(size, int)) * master.client.integer("DBSIZE"))


def run_phase(phase: Phase, subject: Cache, control: Cache, executor: Executor, rate: int) -> tuple[Outcome, Outcome]:
    """Alternates between the clusters: the LRU clock counts seconds, so eviction depends on the request rate."""
    with (
        observe(subject.deployment) as outcome,
        observe(control.deployment) as control_outcome,
        # The operation's thread uses the deployment's own connections.
        connect(subject.deployment.fourth_master.port) as fourth_master,
    ):
        operation = executor.submit(phase.operation, subject.deployment)
        remaining, matched_slots = phase.tail * subject.capacity, None
        while remaining > 0:
            deadline = time.monotonic() + BATCH_SIZE / rate
            if operation.done():
                remaining -= BATCH_SIZE
            if (moved_slots := owned_slot_count(fourth_master)) != matched_slots:
                match_capacity(control, moved_slots)
                matched_slots = moved_slots
            subject.application.serve_batch(outcome)
            control.application.serve_batch(control_outcome)
            time.sleep(max(0, deadline - time.monotonic()))
        try:
            operation.result()
        except BenchError as error:
            outcome.failed_operations += 1
            outcome.errors[str(error)] += 1
    return outcome, control_outcome


def match_capacity(control: Cache, moved_slots: int) -> None:
    """Gives three masters as much memory for keys, per slot, as they would have without the moved slots."""
    maxmemory = control.maxmemory + control.key_bytes * moved_slots // (SLOT_COUNT - moved_slots)
    for node in control.deployment.nodes:
        node.client.call("CONFIG", "SET", "maxmemory", maxmemory)


@contextmanager
def observe(deployment: Deployment) -> Iterator[Outcome]:
    """Records the evictions and the peak RSS during the block."""
    outcome, done = Outcome(), threading.Event()
    evicted_before = {node.port: probes.evicted_keys(node) for node in deployment.nodes}

    def watch_memory() -> None:
        while not done.wait(RSS_INTERVAL_SECONDS):
            for server in deployment.servers:
                # The replaced replica has exited.
                with suppress(OSError):
                    outcome.peak_rss = max(outcome.peak_rss, probes.resident_bytes_with_children(server))

    watcher = threading.Thread(target=watch_memory)
    watcher.start()
    try:
        yield outcome
    finally:
        done.set()
        watcher.join()
    outcome.evicted_keys = sum(
        probes.evicted_keys(node) - evicted_before.get(node.port, 0) for node in deployment.nodes
    )


def total(outcomes: Sequence[Outcome]) -> Outcome:
    return Outcome(
        reads=sum(outcome.reads for outcome in outcomes),
        hits=sum(outcome.hits for outcome in outcomes),
        failed_reads=sum(outcome.failed_reads for outcome in outcomes),
        refused_writes=sum(outcome.refused_writes for outcome in outcomes),
        failed_operations=sum(outcome.failed_operations for outcome in outcomes),
        evicted_keys=sum(outcome.evicted_keys for outcome in outcomes),
        batch_seconds_max=max(outcome.batch_seconds_max for outcome in outcomes),
        peak_rss=max(outcome.peak_rss for outcome in outcomes),
    )


def to_sample(outcome: Outcome, control: Outcome, maxmemory: int) -> Sample:
    return {
        Metric("reads", 0, higher_is_better=True): outcome.reads,
        Metric("refused writes", 0): outcome.refused_writes,
        Metric("failed reads and operations", 0): outcome.failed_reads + outcome.failed_operations,
        Metric("hits (%)", 1, higher_is_better=True): outcome.hit_ratio(),
        Metric("hits, undisturbed (%)", 1, higher_is_better=True): control.hit_ratio(),
        Metric("evicted keys", 0): outcome.evicted_keys,
        Metric("evicted keys, undisturbed", 0): control.evicted_keys,
        Metric(f"slowest batch of {BATCH_SIZE} requests (ms)", 0): 1000 * outcome.batch_seconds_max,
        Metric("peak RSS / `maxmemory`"): outcome.peak_rss / maxmemory,
    }


def judge(name: str, outcome: Outcome, control: Outcome) -> list[str]:
    """The requirements that a phase, or the whole run, violates."""
    counts = {
        "refused writes": outcome.refused_writes,
        "failed reads": outcome.failed_reads,
        "failed operations": outcome.failed_operations,
        "errors on the undisturbed cluster": control.refused_writes + control.failed_reads,
    }
    problems = [f"{label}: {count}" for label, count in counts.items() if count]
    loss = control.hit_ratio() - outcome.hit_ratio()
    if loss > HIT_RATIO_LOSS_MAX and (name == OVERALL or outcome.reads >= JUDGED_READS_MIN):
        problems.append(f"the hit ratio is {loss:.1f} points below that of the undisturbed cluster")
    return problems
