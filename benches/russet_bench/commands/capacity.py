"""Resident memory of a full cache.

Anonymous memory of the process per byte of payload: the names, fields and values of the keys that it still holds. Each
server is a cluster master with `allkeys-lru`, and receives one and a half times its limit in random values with a TTL.
The lengths of strings are log-normal around the given median. memcached takes part for strings.
"""

import itertools
import random
import time
from argparse import ArgumentParser, Namespace
from collections.abc import Callable, Iterator
from dataclasses import dataclass
from functools import partial
from statistics import mean

from .. import cluster, memcached, options, probes
from ..client import Client
from ..launcher import Program, free_port, launch
from ..report import Metric, Report
from .compare import builds_and_rivals

TTL_SECONDS = 86_400
BATCH_KEYS = 200
SAMPLED_KEYS = 40_000
# Allocators return unused pages after a delay.
SETTLING_SECONDS = 3


@dataclass(frozen=True)
class Shape:
    label: str
    command: str
    words: Callable[[random.Random], list[bytes]]


def string(median: int, rng: random.Random) -> list[bytes]:
    return [rng.randbytes(round(median * rng.lognormvariate(0, 0.5)))]


def fields(count: int, bytes_max: int, rng: random.Random) -> list[bytes]:
    pairs = [(b"attribute_%d" % number, rng.randbytes(rng.randint(1, bytes_max))) for number in range(count)]
    return list(itertools.chain.from_iterable(pairs))


def members(rng: random.Random) -> list[bytes]:
    return [rng.randbytes(80) for _ in range(rng.randint(5, 40))]


SHAPES = {
    "small": Shape("strings around 200 B", "SET", partial(string, 200)),
    "large": Shape("strings around 10 KB", "SET", partial(string, 10_000)),
    "records": Shape("hashes of 20 fields up to 60 B", "HSET", partial(fields, 20, 60)),
    "sessions": Shape("hashes of 6 fields up to 600 B", "HSET", partial(fields, 6, 600)),
    "tags": Shape("sets of 5 to 40 members of 80 B", "SADD", members),
}


class Dataset:
    """Generates the same keys for every server, and remembers their sizes."""

    def __init__(self, shape: Shape, megabytes: int) -> None:
        self.shape = shape
        self.megabytes = megabytes
        self._rng = random.Random(1)
        self._payloads: dict[bytes, int] = {}

    def batches(self) -> Iterator[dict[bytes, list[bytes]]]:
        remaining = (self.megabytes << 20) * 3 // 2
        while remaining > 0:
            batch = self.batch(BATCH_KEYS)
            remaining -= sum(self._payloads[key] for key in batch)
            yield batch

    def batch(self, key_count: int) -> dict[bytes, list[bytes]]:
        keys = [b"app:cache:%026x" % self._rng.getrandbits(104) for _ in range(key_count)]
        batch = {key: self.shape.words(self._rng) for key in keys}
        for key, words in batch.items():
            self._payloads[key] = len(key) + sum(map(len, words))
        return batch

    def payload_bytes(self, client: Client) -> float:
        """Estimates the payload that a server still holds."""

        def exist(keys: list[bytes]) -> list[bool]:
            return [reply == 1 for reply in client.pipeline([("EXISTS", key) for key in keys])]

        return client.integer("DBSIZE") * self.mean_payload(exist)

    def mean_payload(self, exist: Callable[[list[bytes]], list[bool]]) -> float:
        """The mean over the remaining keys, because eviction may depend on a key's size."""
        sample = self._rng.sample(list(self._payloads), min(len(self._payloads), SAMPLED_KEYS))
        batches = (sample[start : start + BATCH_KEYS] for start in range(0, len(sample), BATCH_KEYS))
        return mean(self._payloads[key] for batch in batches for key in itertools.compress(batch, exist(batch)))


def add_arguments(parser: ArgumentParser) -> None:
    options.add_rounds(parser)
    options.add_builds(parser)
    parser.add_argument("--megabytes", type=options.at_least(64), default=256, help="the limit (default: %(default)s)")
    parser.add_argument("--shapes", type=options.subset_of(SHAPES), default=[*SHAPES], help=f"of {','.join(SHAPES)}")


def run(args: Namespace) -> None:
    rival = memcached.find()
    programs = builds_and_rivals(args)
    report = Report(__doc__, [*programs, rival], args.rounds)
    for shape in (SHAPES[name] for name in args.shapes):
        metric = Metric(shape.label, unit="bytes per byte")
        for _ in report.rounds(shape.label):
            for column, program in enumerate(programs):
                report.add(column, {metric: measure(program, Dataset(shape, args.megabytes))})
            if shape.command == "SET":
                report.add(len(programs), {metric: measure_memcached(rival, Dataset(shape, args.megabytes))})
    report.publish(args)


def measure(program: Program, dataset: Dataset) -> float:
    settings = ["--cluster-enabled", "yes", "--cluster-port", str(free_port())]
    settings += ["--maxmemory", f"{dataset.megabytes}mb", "--maxmemory-policy", "allkeys-lru"]
    with launch(program, settings) as server:
        cluster.form([server], 1)
        client = server.client
        for batch in dataset.batches():
            if dataset.shape.command == "SET":
                client.fill(("SET", key, *words, "EX", TTL_SECONDS) for key, words in batch.items())
            else:
                client.fill((dataset.shape.command, key, *words) for key, words in batch.items())
                client.fill(("EXPIRE", key, TTL_SECONDS) for key in batch)
        time.sleep(SETTLING_SECONDS)
        return probes.anonymous_bytes(server) / dataset.payload_bytes(client)


def measure_memcached(program: Program, dataset: Dataset) -> float:
    with memcached.launch(program, dataset.megabytes) as server:
        for batch in dataset.batches():
            server.run(b"".join(memcached.encode_set(key, value, TTL_SECONDS) for key, (value,) in batch.items()))
        time.sleep(SETTLING_SECONDS)

        def exist(keys: list[bytes]) -> list[bool]:
            return [line == b"HD" for line in server.run(b"".join(b"mg %s\r\n" % key for key in keys))]

        return probes.anonymous_bytes(server) / server.key_count() / dataset.mean_payload(exist)
