"""An application that caches pages in a cluster through redis-py, with a reproducible sequence of requests."""

import itertools
import random
import time
from collections import Counter
from collections.abc import Sequence
from dataclasses import dataclass, field

from . import BenchError
from .client import HOST
from .package_index import PackageIndex

BATCH_SIZE = 100
UPDATES_PER_BATCH = 10
ZIPF_EXPONENT = 0.8
# Longer than a run, so that the hit ratio does not depend on its duration.
TTL_SECONDS = 7200
# redis-py retries after a timeout, so a single one appears as a slow batch and not as an error.
TIMEOUT_SECONDS = 5


@dataclass
class Tally:
    reads: int = 0
    hits: int = 0
    failed_reads: int = 0
    refused_writes: int = 0
    batch_seconds_max: float = 0
    errors: Counter[str] = field(default_factory=Counter)


class Application:
    def __init__(self, port: int, index: PackageIndex, page_count: int, seed: int) -> None:
        # Imported here because the other benchmarks run without redis-py.
        try:
            import redis  # type: ignore[import-not-found, unused-ignore]
        except ImportError as error:
            raise BenchError(
                "this benchmark needs redis-py: run `pip install redis`, or add target/test-venv/bin to PATH"
            ) from error
        self._client = redis.RedisCluster(host=HOST, port=port, socket_timeout=TIMEOUT_SECONDS)
        self._client_errors = (redis.RedisError, redis.exceptions.RedisClusterException)
        self._index, self._rng = index, random.Random(seed)
        self._weights = list(itertools.accumulate(rank**-ZIPF_EXPONENT for rank in range(1, page_count + 1)))

    def close(self) -> None:
        self._client.close()

    def preload(self, count: int) -> None:
        """Writes the pages that an LRU cache of `count` entries would hold, the least recently used first."""
        recent: dict[int, None] = {}
        while len(recent) < count:
            recent.update(dict.fromkeys(self._draw()))
        pages, tally = list(reversed(recent)), Tally()
        for first in range(0, len(pages), BATCH_SIZE):
            self._write(pages[first : first + BATCH_SIZE], tally)
        if tally.errors:
            raise BenchError(f"a write was refused while the cache was being filled: {next(iter(tally.errors))}")

    def serve_batch(self, tally: Tally) -> None:
        """Reads pages in one pipeline, and writes the missed and the updated pages in another."""
        pages, start = self._draw(), time.monotonic()
        writes, reads = pages[:UPDATES_PER_BATCH], pages[UPDATES_PER_BATCH:]
        for page, reply in zip(reads, self._execute([("GET", f"page:{page}") for page in reads]), strict=True):
            tally.reads += 1
            if reply is None:
                writes.append(page)
            elif reply == self._index.page(page):
                tally.hits += 1
            else:
                tally.failed_reads += 1
                tally.errors[f"GET: {_describe(reply)}"] += 1
        self._write(writes, tally)
        tally.batch_seconds_max = max(tally.batch_seconds_max, time.monotonic() - start)

    def _draw(self) -> list[int]:
        return self._rng.choices(range(len(self._weights)), cum_weights=self._weights, k=BATCH_SIZE)

    def _write(self, pages: Sequence[int], tally: Tally) -> None:
        requests = [("SET", f"page:{page}", self._index.page(page), "EX", TTL_SECONDS + page % 600) for page in pages]
        for reply in self._execute(requests):
            if reply is not True:
                tally.refused_writes += 1
                tally.errors[f"SET: {_describe(reply)}"] += 1

    def _execute(self, requests: Sequence[Sequence[object]]) -> list[object]:
        """Returns the replies after redis-py's own redirections and retries. Errors are returned, not raised."""
        pipeline = self._client.pipeline()
        try:
            for request in requests:
                pipeline.execute_command(*request)
            return list(pipeline.execute(raise_on_error=False))
        except self._client_errors as error:
            return [error] * len(requests)


def _describe(reply: object) -> str:
    return f"{type(reply).__name__}: {reply}" if isinstance(reply, Exception) else "wrong reply"
