"""Clients that open a connection for each request, and differ in when they close it."""

import asyncio
from contextlib import suppress
from dataclasses import dataclass
from random import Random

from russet_bench.client import encode

from ..connection import Connection
from ..session import Session
from ..state import State
from . import Client


@dataclass(frozen=True)
class ConnectPerRequest(Client):
    """Like PHP workers without persistent connections."""

    workers: int
    handshake: bool
    has_share = True

    @classmethod
    def draw(cls, rng: Random, state: State) -> Client:
        return cls(rng.choice([2, 8]), rng.random() < 0.5)

    async def run(self, session: Session) -> None:
        async def work(index: int) -> None:
            while session.is_running:
                async with session.connect() as connection:
                    # In another database, every connection begins with SELECT.
                    if self.handshake and not session.target.database:
                        await connection.call(encode(("SELECT", 0)))
                    await connection.call(session.lookup_request(index))
                await asyncio.sleep(0.015)

        await session.ready()
        await asyncio.gather(*map(work, range(self.workers)))


@dataclass(frozen=True)
class SendAndClose(Client):
    """Increments a counter, and does not wait for the reply."""

    per_second: int

    @classmethod
    def draw(cls, rng: Random, state: State) -> Client:
        return cls(rng.choice([10, 40, 150]))

    async def run(self, session: Session) -> None:
        request = encode(("INCR", session.key("visits")))
        sent = await session.arrivals(self.per_second, lambda connection: connection.send([request], 1))
        session.counts.lost["writes"] += await session.missing_calls("INCR", sent)


@dataclass(frozen=True)
class HalfClosing(Client):
    """Closes its sending side with the request and then reads, like `nc -N`."""

    command: str
    per_second: int

    @classmethod
    def draw(cls, rng: Random, state: State) -> Client:
        return cls(rng.choice(["GET", "GET", "ECHO", "DECR"]), rng.choice([10, 40]))

    async def run(self, session: Session) -> None:
        async def visit(connection: Connection) -> None:
            await connection.send([encode((self.command, session.key("health")))], 1)
            connection.transport.write_eof()
            await connection.receive()

        await session.arrivals(self.per_second, visit)


@dataclass(frozen=True)
class Impatient(Client):
    """Abandons a request after a timeout. Every fourth is a write, which must still execute."""

    timeout_ms: int
    per_second: int

    @classmethod
    def draw(cls, rng: Random, state: State) -> Client:
        return cls(rng.choice([25, 100]), rng.choice([40, 150]))

    async def run(self, session: Session) -> None:
        write, visits = encode(("INCRBY", session.key("orders"), 1)), 0

        async def visit(connection: Connection) -> None:
            nonlocal visits
            visits += 1
            await connection.send([session.lookup_request(visits) if visits % 4 else write], 1)
            with suppress(asyncio.TimeoutError):
                await asyncio.wait_for(connection.receive(), self.timeout_ms / 1000)

        await session.arrivals(self.per_second, visit)
        session.counts.lost["writes"] += await session.missing_calls("INCRBY", visits // 4)
