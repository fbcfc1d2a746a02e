"""Sequences of reads for measuring hit ratios: synthetic patterns, and recorded traces."""

import bisect
import itertools
import lzma
import random
from collections.abc import Iterator
from dataclasses import dataclass
from pathlib import Path

from . import BenchError

SHAPES = ["zipf", "flat", "scans", "once", "shifting", "twice", "phases"]
KEYS, VALUE_BYTES, KEY_BYTES = 200_000, 100, 40
# The most new keys between the two reads of a key.
TWICE_DISTANCE = 5000


@dataclass(frozen=True)
class Trace:
    name: str
    keys: list[int]
    sizes: dict[int, int]

    def data_bytes(self) -> int:
        return sum(self.sizes.values()) + KEY_BYTES * len(self.sizes)

    def truncated(self, reads: int) -> "Trace":
        keys = self.keys[:reads]
        return Trace(self.name, keys, {key: self.sizes[key] for key in keys})


def synthetic(shape: str, requests: int) -> Trace:
    keys = list(_pattern(shape, requests))
    return Trace(shape, keys, dict.fromkeys(keys, VALUE_BYTES))


def recorded(path: Path) -> Trace:
    """Reads lines of `key size`. The size 0 means unknown, and is spread over several of an allocator's classes."""
    try:
        text = lzma.decompress(path.read_bytes()) if path.suffix == ".xz" else path.read_bytes()
        reads = [(int(key), int(size)) for key, size in map(bytes.split, text.splitlines())]
    except (ValueError, lzma.LZMAError) as error:
        raise BenchError(f"{path}: expected lines of two integers, a key and a size: {error}") from error
    if not reads:
        raise BenchError(f"{path} is empty")
    return Trace(path.stem, [key for key, _ in reads], {key: size or 160 + key * 37 % 81 for key, size in reads})


def _pattern(shape: str, requests: int) -> Iterator[int]:
    exponent = 0.7 if shape == "flat" else 0.99
    weights = list(itertools.accumulate(1 / rank**exponent for rank in range(1, KEYS + 1)))
    rng, unique = random.Random(5), itertools.count(1 << 40)
    twice = _twice(rng, unique)
    for index in range(requests):
        period, offset = divmod(index, requests // 10)
        if shape == "twice" or (shape == "phases" and period % 2):
            yield next(twice)
        elif (shape == "scans" and offset < requests // 50) or (shape == "once" and rng.random() < 0.4):
            yield next(unique)
        else:
            rank = bisect.bisect(weights, rng.random() * weights[-1])
            yield (rank * 7919 + period * 100_003) & 0xFFFFFFFF if shape == "shifting" else rank


def _twice(rng: random.Random, keys: Iterator[int]) -> Iterator[int]:
    due: dict[int, list[int]] = {}
    for key in keys:
        yield key
        due.setdefault(key + rng.randrange(TWICE_DISTANCE), []).append(key)
        yield from due.pop(key, [])
