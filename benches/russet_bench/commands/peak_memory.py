"""Peak memory of a full cache.

Peak anonymous memory of a master and its child processes per byte of payload: the names and values of the keys that it
holds at the end. Pages that are shared after a fork count once, and Russet's temporary files do not count. Each round
starts a new master with `allkeys-lru`, which receives one and a half times its limit in random strings with a TTL.
Their lengths are log-normal around the given median. A client then writes new keys at a fixed rate while the master
rests, saves, and gives a new replica a full sync. The sync is complete once the replica lags by at most 4 MB. A
duration of "inf" means that it failed three times or timed out; its peak is then that of the failed attempts. Nothing
is pinned.
"""

import math
import random
import sys
import time
from argparse import ArgumentParser, Namespace
from collections.abc import Callable
from functools import partial

from .. import BenchError, options, probes
from ..client import HOST, Request
from ..launcher import IMMEDIATE_SYNC, Program, Server, launch, wait_until
from ..paced_writer import paced_writes
from ..report import Metric, Report, Sample
from .capacity import SETTLING_SECONDS, TTL_SECONDS, Dataset, Shape
from .compare import builds_and_rivals
from .full_sync import LAG_BYTES_MAX

BUFFER_LIMITS = {"unlimited": ["--client-output-buffer-limit", "replica 0 0 0"], "default": []}
# Values are slices of these random bytes, which is cheaper than generating each value.
NOISE_BYTES = 64 << 20
BATCHES_PER_SECOND = 100
POLL_SECONDS = 0.2
REST_SECONDS = 5
SYNC_ATTEMPTS_MAX = 3


class Watch:
    """Polls a master during each step, and records the step's peak memory."""

    def __init__(self, master: Server, timeout_seconds: float) -> None:
        self._master = master
        self._timeout_seconds = timeout_seconds
        self.peak_bytes: dict[str, int] = {}

    def rest(self) -> None:
        end = time.monotonic() + REST_SECONDS
        self._poll("at rest", lambda: time.monotonic() > end, math.inf)

    def save(self) -> Sample:
        client = self._master.client

        def is_over() -> bool:
            return client.info("persistence")["rdb_bgsave_in_progress"] == "0"

        client.call("BGSAVE")
        seconds = self._poll("in a save", is_over, self._timeout_seconds)
        if client.info("persistence")["rdb_last_bgsave_status"] != "ok":
            raise BenchError("BGSAVE failed")
        return {Metric("save (s)", 1): seconds}

    def sync(self, replica: Server) -> Sample:
        deadline = time.monotonic() + self._timeout_seconds
        is_complete = False

        def is_over() -> bool:
            nonlocal is_complete
            # The link's status would not do: it is briefly "up" after loading, even if the master has closed the link.
            is_complete = probes.replication_lag(self._master, replica) <= LAG_BYTES_MAX
            return is_complete or self._sync_attempts() > SYNC_ATTEMPTS_MAX or time.monotonic() > deadline

        replica.client.call("REPLICAOF", HOST, self._master.port)
        seconds = self._poll("in a full sync", is_over, math.inf)
        attempts = min(self._sync_attempts(), SYNC_ATTEMPTS_MAX)
        if not is_complete:
            print(f"The full sync did not complete in {seconds:.0f} s and {attempts} attempts", file=sys.stderr)
        return {
            Metric("full sync (s)", 1): seconds if is_complete else math.inf,
            Metric("attempts at the full sync", 0): attempts,
        }

    def _sync_attempts(self) -> int:
        return int(self._master.client.info("stats")["sync_full"])

    def _poll(self, step: str, is_over: Callable[[], bool], timeout_seconds: float) -> float:
        readings = []

        def read() -> bool:
            readings.append(probes.anonymous_bytes_with_children(self._master))
            return is_over()

        seconds = wait_until(f"the peak {step}", read, timeout=timeout_seconds, interval=POLL_SECONDS)
        self.peak_bytes[step] = max(readings)
        return seconds


def add_arguments(parser: ArgumentParser) -> None:
    options.add_rounds(parser)
    options.add_builds(parser)
    parser.add_argument("--megabytes", type=options.at_least(64), default=2048, help="maxmemory (default: %(default)s)")
    parser.add_argument("--median", type=options.at_least(1), default=10_000, help="bytes (default: %(default)s)")
    parser.add_argument("--rate", type=options.at_least(1), default=5000, help="writes/s (default: %(default)s)")
    parser.add_argument(
        "--buffer-limits",
        choices=BUFFER_LIMITS,
        default="unlimited",
        help="every server's client-output-buffer-limit for replicas (default: %(default)s)",
    )
    parser.add_argument(
        "--timeout", type=options.at_least(1), default=180, help="seconds for a save or a sync (default: %(default)s)"
    )


def run(args: Namespace) -> None:
    report = Report(__doc__, builds_and_rivals(args), args.rounds)
    noise = random.Random(0).randbytes(NOISE_BYTES)
    shape = Shape(f"{args.megabytes:,} MB around {args.median:,} B", "SET", partial(string, noise, args.median))
    case = f"{shape.label}, {args.rate:,} writes/s, {args.buffer_limits} buffers"
    report.measure(partial(measure, shape=shape, args=args), case)
    report.publish(args)


def measure(program: Program, shape: Shape, args: Namespace) -> Sample:
    settings = ["--maxmemory", f"{args.megabytes}mb", "--maxmemory-policy", "allkeys-lru"]
    settings += [*IMMEDIATE_SYNC, *BUFFER_LIMITS[args.buffer_limits]]
    dataset = Dataset(shape, args.megabytes)
    batch_size = math.ceil(args.rate / BATCHES_PER_SECOND)
    with launch(program, settings) as master:
        for batch in dataset.batches():
            master.client.fill(writes(batch))
        watch = Watch(master, args.timeout)
        rate = probes.CommandRate(master)
        with paced_writes(master, batch_size / args.rate, lambda: writes(dataset.batch(batch_size))):
            watch.rest()
            details = watch.save()
            with launch(program, settings) as replica:
                details |= watch.sync(replica)
            # This falls below the given rate if the server or the client cannot keep up.
            details[Metric("achieved commands/s", 0, higher_is_better=True)] = rate.read()
        time.sleep(SETTLING_SECONDS)
        payload_bytes = dataset.payload_bytes(master.client)
    sample = {Metric(step, unit="bytes per byte"): peak / payload_bytes for step, peak in watch.peak_bytes.items()}
    sample[Metric("highest peak / maxmemory")] = max(watch.peak_bytes.values()) / (args.megabytes << 20)
    return sample | details


def string(noise: bytes, median: int, rng: random.Random) -> list[bytes]:
    size = min(round(median * rng.lognormvariate(0, 0.5)), len(noise))
    start = rng.randint(0, len(noise) - size)
    return [noise[start : start + size]]


def writes(batch: dict[bytes, list[bytes]]) -> list[Request]:
    return [("SET", key, *words, "EX", TTL_SECONDS) for key, words in batch.items()]
