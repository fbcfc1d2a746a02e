"""A full cache in a container.

A master and its replica have `allkeys-lru`, and each has a limit on its memory. No kernel enforces the limit, and only
Russet is configured with it. A peak is the anonymous memory of a node and its child processes, in percent of the limit.
It excludes socket buffers. Values are random strings, whose lengths are log-normal. Nothing is pinned.

The case `keys` finds how many keys fit safely. The master receives one and a half times its `maxmemory`, in values
around 1 KB with a TTL. Beside 5,000 new keys a second, it then saves, and gives a new replica a full sync. While a peak
exceeds 97 %, the trial is repeated with a `maxmemory` that is lower in proportion. All servers have unlimited output
buffers for replicas, and `rdbcompression no`, which shortens their saves of random values.

The case `shift` fills the cache with values around 200 B. One client then writes one `maxmemory` of values around 10 KB
at full rate, and keeps a tenth of the old keys in use. Each rival whose build supports active defragmentation runs a
second time, with defragmentation and eviction at their most aggressive.
"""

import math
import random
import sys
from argparse import ArgumentParser, Namespace
from contextlib import ExitStack
from dataclasses import dataclass
from functools import partial

from .. import BenchError, options, probes, scenes
from ..launcher import IMMEDIATE_SYNC, Program, launch
from ..paced_writer import paced_writes
from ..report import Metric, Report, Sample, labelled
from . import peak_memory, squeezes
from .capacity import Dataset, Shape
from .compare import builds_and_rivals

CASES = ("keys", "shift")
VALUE_BYTES = 1000
WRITES_PER_BATCH = 50
BATCH_SECONDS = 0.01
TIMEOUT_SECONDS = 180
SHARE_MIN = 10
SHIFT = scenes.Scene(
    seed=1,
    old=scenes.Shape("string", 200, has_ttl=False),
    new=scenes.Shape("string", 10_000, has_ttl=False),
    change=scenes.Change.HOT_SHIFT,
    policy="allkeys-lru",
    companions=frozenset(),
)
AGGRESSIVE_SETTINGS = (
    *("--activedefrag", "yes"),
    *("--active-defrag-cycle-min", "75"),
    *("--active-defrag-cycle-max", "75"),
    *("--active-defrag-threshold-lower", "2"),
    *("--active-defrag-ignore-bytes", "16mb"),
    *("--maxmemory-eviction-tenacity", "100"),
)


@dataclass(frozen=True)
class Container:
    """`share` is `maxmemory` in percent of the limit."""

    megabytes: int
    share: int

    @property
    def limit(self) -> int:
        return self.megabytes << 20

    @property
    def maxmemory(self) -> int:
        return self.limit * self.share // 100


@dataclass(frozen=True)
class Trial:
    key_count: int
    peak_percent: float
    # This falls below the given rate if the server or the client cannot keep up.
    commands_per_second: float


def add_arguments(parser: ArgumentParser) -> None:
    options.add_rounds(parser)
    options.add_builds(parser)
    parser.add_argument("--cases", type=options.subset_of(CASES), default=list(CASES), help=f"of {','.join(CASES)}")
    parser.add_argument("--megabytes", type=options.at_least(64), default=1024, help="the limit (default: %(default)s)")
    parser.add_argument(
        "--share",
        type=options.at_least(SHARE_MIN),
        default=85,
        help="maxmemory in percent of the limit; `keys` begins with it (default: %(default)s)",
    )


def run(args: Namespace) -> None:
    programs = builds_and_rivals(args)
    report = Report(__doc__, programs, args.rounds)
    container = Container(args.megabytes, args.share)
    if "keys" in args.cases:
        report.measure(partial(fit_keys, container=container), f"{args.megabytes:,} MB")
    if "shift" in args.cases:
        measure_shifts(report, programs, container)
    report.publish(args)


def fit_keys(program: Program, container: Container) -> Sample:
    trial = save_and_sync(program, container)
    while trial.peak_percent > squeezes.PEAK_PERCENT_MAX:
        print(f"{program.name} peaks at {trial.peak_percent:.1f} % with {container.share} %", file=sys.stderr)
        container = Container(container.megabytes, lower_share(container.share, trial.peak_percent))
        trial = save_and_sync(program, container)
    return {
        Metric("keys that fit safely", 0, higher_is_better=True): trial.key_count,
        Metric("their maxmemory (%)", 0, higher_is_better=True): container.share,
        Metric("their peak (%)", 1): trial.peak_percent,
        Metric("achieved commands/s", 0, higher_is_better=True): trial.commands_per_second,
    }


def lower_share(share: int, peak_percent: float) -> int:
    """The share at which the peak would be safe, if it is proportional to `maxmemory`."""
    lower = math.floor(share * squeezes.PEAK_PERCENT_MAX / peak_percent)
    if lower < SHARE_MIN:
        raise BenchError(f"no maxmemory of at least {SHARE_MIN} % fits; raise --megabytes")
    return lower


def save_and_sync(program: Program, container: Container) -> Trial:
    settings = ["--maxmemory", str(container.maxmemory), "--maxmemory-policy", "allkeys-lru", "--rdbcompression", "no"]
    settings += [*IMMEDIATE_SYNC, *peak_memory.BUFFER_LIMITS["unlimited"], *limit_settings(program, container)]
    noise = random.Random(0).randbytes(peak_memory.NOISE_BYTES)
    shape = Shape("strings", "SET", partial(peak_memory.string, noise, VALUE_BYTES))
    dataset = Dataset(shape, container.maxmemory >> 20)
    failures: list[str] = []
    with launch(program, settings) as master, launch(program, settings) as replica, ExitStack() as background:
        for batch in dataset.batches():
            master.client.fill(peak_memory.writes(batch))
        peaks = squeezes.Peaks({"master": master, "replica": replica}, container.limit)
        background.enter_context(squeezes.repeating([peaks.sample], peak_memory.POLL_SECONDS, failures))
        background.enter_context(
            paced_writes(master, BATCH_SECONDS, lambda: peak_memory.writes(dataset.batch(WRITES_PER_BATCH)))
        )
        rate = probes.CommandRate(master)
        watch = peak_memory.Watch(master, TIMEOUT_SECONDS)
        watch.save()
        if math.inf in watch.sync(replica).values():
            raise BenchError(f"the full sync of {program.name} did not complete")
        commands_per_second = rate.read()
        key_count = master.client.integer("DBSIZE")
    if failures:
        raise BenchError(f"cannot read the memory of {program.name}: {failures[0]}")
    return Trial(key_count, max(peaks.percents.values()), commands_per_second)


def measure_shifts(report: Report, programs: list[Program], container: Container) -> None:
    case = f"{container.share} % of {container.megabytes:,} MB, shift"
    for _ in report.rounds(case):
        for column, program in enumerate(programs):
            report.add(column, labelled(case, shift(program, container, limit_settings(program, container))))
            if not is_russet(program) and can_defragment(program):
                sample = shift(program, container, list(AGGRESSIVE_SETTINGS))
                report.add(column, labelled(f"{case}, aggressive settings", sample))


def shift(program: Program, container: Container, settings: list[str]) -> Sample:
    outcome = squeezes.play(program, SHIFT, container.limit, container.maxmemory, settings)
    if outcome.job_failures:
        raise BenchError(f"cannot read the memory of {program.name}: {outcome.job_failures[0]}")
    if outcome.refusals:
        print(f"{program.name} refused writes, the first with {outcome.refusals[0]}", file=sys.stderr)
    return outcome.sample()


def limit_settings(program: Program, container: Container) -> list[str]:
    return squeezes.limit_settings(container.limit) if is_russet(program) else []


def is_russet(program: Program) -> bool:
    # `--also` adds a second build of Russet, under another name and with `is_rival` unset.
    return program.name == "Russet" or not program.is_rival


def can_defragment(program: Program) -> bool:
    """Active defragmentation needs the jemalloc of the server's own sources, not a preloaded one."""
    with launch(program) as server:
        return server.client.info("memory")["mem_allocator"].startswith("jemalloc")
