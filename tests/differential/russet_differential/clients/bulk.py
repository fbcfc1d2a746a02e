"""Clients whose requests or replies take a large part of the working memory."""

import itertools
from collections.abc import Iterable, Iterator
from dataclasses import dataclass
from random import Random

from russet_bench.client import encode

from ..datasets import TTL_SECONDS, payload
from ..session import Session
from ..state import State
from . import Client


@dataclass(frozen=True)
class Pipeline(Client):
    """Writes all its requests before it reads, like redis-py or Jedis."""

    reads: int
    writes: int
    value_bytes: int
    # Otherwise the writes repeat a hundred keys.
    new_keys: bool
    reads_first: bool
    transaction: bool
    is_job = True

    @classmethod
    def draw(cls, rng: Random, state: State) -> Client:
        size = rng.choice([4000, 10_000, 100_000])
        reads, writes = state.draw_volume(rng) // state.data.value_bytes, state.draw_volume(rng) // size
        reads, writes = rng.choice([(reads, 0), (0, writes), (reads, writes), *[(reads, 2 * writes)] * 3])
        return cls(reads, writes, size, rng.random() < 0.5, rng.random() < 0.8, rng.random() < 0.3)

    async def run(self, session: Session) -> None:
        value, key_count = payload(self.value_bytes), self.writes if self.new_keys else 100
        reads = _cycle(map(session.read_request, range(session.state.data.count)), self.reads)
        keys = (session.key(f"batch:{index % key_count}") for index in range(self.writes))
        writes = (encode(("SET", key, value, "EX", TTL_SECONDS)) for key in keys)
        requests = itertools.chain(reads, writes) if self.reads_first else itertools.chain(writes, reads)
        if self.transaction:
            requests = itertools.chain([encode(("MULTI",))], requests, [encode(("EXEC",))])
        async with session.connect() as connection:
            await session.ready()
            connection.stop_reading()
            await connection.send(_chunks(requests), self.reads + self.writes + 2 * self.transaction)
            await connection.receive()


@dataclass(frozen=True)
class LargeMget(Client):
    keys: int
    is_job = True

    @classmethod
    def draw(cls, rng: Random, state: State) -> Client:
        return cls(state.draw_volume(rng) // state.data.value_bytes)

    async def run(self, session: Session) -> None:
        request = encode(("MGET", *map(session.data_key, range(self.keys))))
        async with session.connect() as connection:
            await session.ready()
            await connection.call(request)


@dataclass(frozen=True)
class LargeValue(Client):
    size: int
    then: tuple[str, ...]
    is_job = True

    @classmethod
    def draw(cls, rng: Random, state: State) -> Client:
        return cls(state.draw_volume(rng), rng.choice([(), ("GET",), ("DEL",), ("GET", "DEL")]))

    async def run(self, session: Session) -> None:
        key = session.key("export")
        head = encode(("SET", key, "")).removesuffix(b"$0\r\n\r\n") + b"$%d\r\n" % self.size
        blocks, rest = divmod(self.size, 1 << 18)
        async with session.connect() as connection:
            await session.ready()
            await connection.send([head, *[payload(1 << 18)] * blocks, payload(rest) + b"\r\n"], 1)
            await connection.receive()
            for command in self.then:
                await connection.call(encode((command, key)))


@dataclass(frozen=True)
class StalledReader(Client):
    """Requests many values, and reads them only after the other clients have finished."""

    reads: int

    @classmethod
    def draw(cls, rng: Random, state: State) -> Client:
        return cls(state.draw_volume(rng) // state.data.value_bytes)

    async def run(self, session: Session) -> None:
        async with session.connect() as connection:
            await session.ready()
            connection.stop_reading()
            await connection.send(_chunks(_cycle(map(session.read_request, range(1000)), self.reads)), self.reads)
            await session.progress.finished.wait()
            await connection.receive()


@dataclass(frozen=True)
class WriteOnly(Client):
    """Streams writes, never reads, and closes once the server has stopped executing them."""

    writes: int
    # Long replies fill the socket with fewer requests than those of XADD or RPUSH would.
    reply_bytes: int
    is_job = True

    @classmethod
    def draw(cls, rng: Random, state: State) -> Client:
        size = rng.choice([500, 2000])
        return cls(min(state.draw_volume(rng) // size, 40_000), size)

    async def run(self, session: Session) -> None:
        request = encode(("GETSET", session.key("reading"), payload(self.reply_bytes)))
        async with session.connect() as connection:
            await session.ready()
            connection.stop_reading()
            await connection.send(_chunks(itertools.repeat(request, self.writes)), self.writes)
            # The close resets the connection, and any server loses what it has not read by then.
            await session.missing_calls("GETSET", self.writes)
        session.counts.lost["writes"] += await session.missing_calls("GETSET", self.writes)


def _cycle(requests: Iterable[bytes], count: int) -> Iterator[bytes]:
    return itertools.islice(itertools.cycle(requests), count)


def _chunks(requests: Iterable[bytes]) -> Iterator[bytes]:
    chunk = bytearray()
    for request in requests:
        chunk += request
        if len(chunk) >= 100_000:
            yield bytes(chunk)
            chunk.clear()
    yield bytes(chunk)
