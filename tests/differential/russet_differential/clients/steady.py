"""Clients that keep their connections and send short or slow requests throughout."""

import asyncio
import math
from dataclasses import dataclass
from random import Random

from russet_bench.client import encode

from ..connection import Connection
from ..datasets import payload
from ..session import Session
from ..state import State
from . import Client


@dataclass(frozen=True)
class Pool(Client):
    connections: int
    write_percent: int
    has_share = True

    @classmethod
    def draw(cls, rng: Random, state: State) -> Client:
        return cls(rng.choice([1, 8, 40]), rng.choice([0, 10, 50, 100]))

    async def run(self, session: Session) -> None:
        def request(index: int) -> bytes:
            if index * 37 % 100 < self.write_percent:
                return encode(("SET", session.key(f"session:{index % 100}"), payload(200), "EX", 3600))
            return session.lookup_request(index)

        await session.pool(self.connections, request, 0.005, session.progress.finished)


@dataclass(frozen=True)
class Multiplexed(Client):
    """Many callers share one connection, as with ioredis or Lettuce."""

    command: str
    in_flight: int
    has_share = True

    @classmethod
    def draw(cls, rng: Random, state: State) -> Client:
        return cls(rng.choice(["EXISTS", "HINCRBY", "EVAL", "EVAL"]), rng.choice([40, 400, 2000]))

    async def run(self, session: Session) -> None:
        key, batch_size = session.key("quota"), min(self.in_flight // 2, 200)
        script = "redis.call('HINCRBY', KEYS[1], 'used', 1) return redis.call('EXPIRE', KEYS[1], 3600)"
        arguments = {"EXISTS": [key], "HINCRBY": [key, "used", "1"], "EVAL": [script, "1", key]}[self.command]
        batch = encode((self.command, *arguments)) * batch_size
        async with session.connect() as connection:
            await session.ready()
            while session.is_running:
                await connection.send([batch], batch_size)
                await connection.receive(self.in_flight - batch_size)
                await asyncio.sleep(0.01)
            await connection.receive()


@dataclass(frozen=True)
class Poller(Client):
    """A dashboard or a health check that repeats one command."""

    command: str
    connections: int
    pause_ms: int
    has_share = True

    @classmethod
    def draw(cls, rng: Random, state: State) -> Client:
        commands = ["INFO", "INFO everything", "CLIENT LIST", "PING", "KEYS *:77", "KEYS *:77", "SCAN 0 COUNT 100"]
        return cls(rng.choice(commands), rng.choice([1, 2, 4]), rng.choice([0, 0, 10]))

    async def run(self, session: Session) -> None:
        request = encode(self.command.split())
        await session.pool(self.connections, lambda _: request, self.pause_ms / 1000, session.progress.measured)


@dataclass(frozen=True)
class SlowCommands(Client):
    """A few connections that repeat a long command."""

    connections: int
    milliseconds: int

    @classmethod
    def draw(cls, rng: Random, state: State) -> Client:
        return cls(rng.choice([2, 3]), rng.choice([10, 20]))

    async def run(self, session: Session) -> None:
        progress, seconds = session.progress, self.milliseconds / 1000

        def request(_: int) -> bytes:
            progress.slept_seconds += seconds
            return encode(("DEBUG", "SLEEP", str(seconds)))

        progress.is_saturated = session.is_operator = True
        await session.pool(self.connections, request, 0, progress.measured)


@dataclass(frozen=True)
class PatientReaders(Client):
    """Many connections without timeouts, whose reads form a long queue."""

    connections: int
    # The CPU time of one request from each connection.
    round_ms: int
    has_share = True

    @classmethod
    def draw(cls, rng: Random, state: State) -> Client:
        return cls(rng.choice([20, 50, 100]), rng.choice([30, 45]))

    async def run(self, session: Session) -> None:
        key = session.key("text")
        request = encode(("LCS", key, key, "LEN"))
        async with session.connect() as connection:
            await self._calibrate(session, connection, key, request)
            session.progress.is_saturated = True
            await session.pool(self.connections, lambda _: request, 0, session.progress.measured)
            if await connection.call(encode(("EXISTS", key))) != b":1":
                # The text was evicted, which made the reads fast.
                session.progress.is_saturated = False

    async def _calibrate(self, session: Session, connection: Connection, key: str, request: bytes) -> None:
        """Sizes the text so that a read costs the same on every server and build."""
        length, samples = 300, 16
        await connection.call(encode(("SET", key, payload(length))))
        for _ in range(2):
            before = session.target.cpu_seconds()
            await connection.call(request * samples, samples)
            # The kernel updates the CPU time when the server sleeps.
            await asyncio.sleep(0.002)
            cost_ms = max((session.target.cpu_seconds() - before) * 1000 / samples, 0.02)
            length = min(int(length * math.sqrt(self.round_ms / self.connections / cost_ms)), 3000)
            await connection.call(encode(("SET", key, payload(length))))
