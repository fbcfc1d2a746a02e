"""Clients that cause evictions at a moderate pace, or depend on which keys are evicted."""

import itertools
from collections.abc import Iterator
from dataclasses import dataclass
from random import Random

from russet_bench.client import encode

from ..datasets import TTL_SECONDS, payload
from ..session import Session
from ..state import State
from . import Client

BATCH_BYTES = 40_000


@dataclass(frozen=True)
class CacheWriter(Client):
    """Adds values like those of the dataset, in short pipelines."""

    writes: int
    is_job = True

    @classmethod
    def draw(cls, rng: Random, state: State) -> Client:
        return cls(min(int(state.data.count * rng.choice([0.05, 0.2, 0.5, 1.5])), 20_000))

    async def run(self, session: Session) -> None:
        async with session.connect() as connection:
            await session.ready()
            for batch in _write_batches(session, "cached", self.writes):
                await connection.call(b"".join(batch), len(batch))


@dataclass(frozen=True)
class LockHolder(Client):
    """Takes locks, and keeps checking them while it writes its results."""

    locks: int
    ttl_seconds: int
    writes: int
    is_job = True

    @classmethod
    def draw(cls, rng: Random, state: State) -> Client:
        writes = min(int(state.data.count * rng.choice([0.02, 0.1, 0.4])), 2000)
        return cls(rng.choice([30, 50]), rng.choice([300, 300, 86_400]), writes)

    async def run(self, session: Session) -> None:
        keys = [session.key(f"lock:{index}") for index in range(self.locks)]
        take = b"".join(encode(("SET", key, "owner", "NX", "EX", self.ttl_seconds)) for key in keys)
        check = encode(("MGET", *keys))
        async with session.connect() as connection:
            await connection.call(take, self.locks)
            session.counts.locks = self.locks - connection.errors
            await session.ready()
            for batch in _write_batches(session, "result", self.writes):
                await connection.call(check + b"".join(batch), 1 + len(batch))
            # Counted at the end, so that the result does not depend on which client is faster.
            session.is_done = True
            await session.progress.finished.wait()
            held = int((await connection.call(encode(("EXISTS", *keys))))[1:])
            session.counts.evicted_locks = session.counts.locks - held


def _write_batches(session: Session, name: str, count: int) -> Iterator[list[bytes]]:
    value = payload(session.state.data.value_bytes)
    requests = (encode(("SET", session.key(f"{name}:{index}"), value, "EX", TTL_SECONDS)) for index in range(count))
    while batch := list(itertools.islice(requests, BATCH_BYTES // len(value))):
        yield batch
