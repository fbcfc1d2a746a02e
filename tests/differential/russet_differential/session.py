"""What a client uses during a trial: connections whose losses are counted, and the trial's progress."""

import asyncio
import socket
from collections.abc import AsyncIterator, Awaitable, Callable
from contextlib import asynccontextmanager
from dataclasses import dataclass, field

from russet_bench import BenchError
from russet_bench.client import HOST, encode

from .connection import Connection
from .counts import ClientCounts
from .state import State
from .target import Target

POLL_SECONDS = 0.05
# Each poll is a round trip, so a server that gets no CPU time does not use them up.
IDLE_POLLS_MAX = 20


@dataclass
class Progress:
    """The phases of a trial, in order. All its clients share one."""

    # Every client has prepared itself.
    started: asyncio.Event = field(default_factory=asyncio.Event)
    # Shares are measured and slow commands stop. A long transfer would take minutes between them.
    measured: asyncio.Event = field(default_factory=asyncio.Event)
    # The jobs and the operation are complete.
    finished: asyncio.Event = field(default_factory=asyncio.Event)
    # The server's time in DEBUG SLEEP, which is busy time but not CPU time.
    slept_seconds: float = 0
    is_saturated: bool = False


@dataclass
class Session:
    target: Target
    state: State
    progress: Progress
    counts: ClientCounts = field(default_factory=ClientCounts)
    is_ready: bool = False
    # Set by a job that stays connected after its work.
    is_done: bool = False
    # Set by a client whose commands need the port of an operator.
    is_operator: bool = False

    async def ready(self) -> None:
        """Ends the client's preparation, and waits for that of the others."""
        self.is_ready = True
        await self.progress.started.wait()

    @property
    def is_running(self) -> bool:
        return not self.progress.finished.is_set()

    def key(self, name: str) -> str:
        return self.state.key_prefix + name

    def data_key(self, index: int) -> str:
        return self.key(f"data:{index % self.state.data.count}")

    def lookup_request(self, index: int) -> bytes:
        return encode(self.state.data.look_up(self.data_key(index)))

    def read_request(self, index: int) -> bytes:
        return encode(self.state.data.read(self.data_key(index)))

    @asynccontextmanager
    async def connect(self, protocol: Connection | None = None) -> AsyncIterator[Connection]:
        """A disconnection is counted, and aborts only the block."""
        connection = protocol or Connection(self.counts)
        await asyncio.get_running_loop().create_connection(lambda: connection, sock=await self._open_socket())
        try:
            yield connection
        except ConnectionError:
            self.counts.lost["connections"] += 1
            self.counts.lost["replies"] += connection.requests - connection.replies
        finally:
            connection.transport.abort()

    async def pool(self, size: int, request: Callable[[int], bytes], pause: float, until: asyncio.Event) -> None:
        """Runs connections that each wait for a reply before their next request."""
        connected = 0

        async def work(index: int) -> None:
            nonlocal connected
            async with self.connect() as connection:
                await connection.call(encode(("PING",)))
                connected += 1
                await (self.ready() if connected == size else self.progress.started.wait())
                while not until.is_set():
                    before, is_measured = self.counts.replies, not self.progress.measured.is_set()
                    await connection.call(request(index + size * connection.replies))
                    if is_measured:
                        rounds = (self.counts.replies - before) // size
                        self.counts.rounds_waited = max(self.counts.rounds_waited, rounds)
                    await asyncio.sleep(pause if is_measured else max(pause, size / 1000))

        await asyncio.gather(*map(work, range(size)))

    async def arrivals(self, per_second: int, visit: Callable[[Connection], Awaitable[object]]) -> int:
        """Opens connections at a rate that does not depend on the server. Returns their number."""

        async def arrive() -> None:
            async with self.connect() as connection:
                await visit(connection)

        await self.ready()
        tasks = []
        while self.is_running:
            tasks.append(asyncio.create_task(arrive()))
            await asyncio.sleep(1 / per_second)
        await asyncio.gather(*tasks)
        return len(tasks)

    async def missing_calls(self, command: str, sent: int) -> int:
        """Waits while the server progresses through the calls. Unlike a key, its statistics cannot be evicted."""
        received = idle_polls = 0
        while True:
            previous, received = received, await asyncio.to_thread(self.target.received_calls, command)
            idle_polls = idle_polls + 1 if received == previous else 0
            if received >= sent or idle_polls == IDLE_POLLS_MAX:
                return sent - received
            await asyncio.sleep(POLL_SECONDS)

    async def _open_socket(self) -> socket.socket:
        """Selects the target's database before any reply is counted."""
        loop, stream = asyncio.get_running_loop(), socket.socket(proto=socket.IPPROTO_TCP)
        stream.setblocking(False)
        await loop.sock_connect(stream, (HOST, self.target.operator_port if self.is_operator else self.target.port))
        if self.target.database:
            await loop.sock_sendall(stream, encode(("SELECT", self.target.database)))
            if (reply := await loop.sock_recv(stream, 256)) != b"+OK\r\n":
                raise BenchError(f"SELECT has failed: {reply!r}")
        return stream
