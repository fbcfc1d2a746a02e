"""Clients that receive what others send: messages, keyspace events and jobs."""

import asyncio
from collections.abc import AsyncIterator, Sequence
from contextlib import asynccontextmanager
from dataclasses import dataclass
from random import Random

from russet_bench.client import Request, encode

from .. import MB
from ..connection import Subscription
from ..datasets import payload
from ..session import IDLE_POLLS_MAX, POLL_SECONDS, Session
from ..state import State
from . import Client

# Half of the default soft `client-output-buffer-limit`, so no server has a reason to disconnect a subscriber.
SUBSCRIBER_BYTES_MAX = 4 * MB
MESSAGE_OVERHEAD_BYTES = 35


@dataclass(frozen=True)
class PubSub(Client):
    """A publisher sends one burst to its subscribers."""

    subscribers: int
    messages: int
    size: int
    transaction: bool
    reads_late: bool
    is_job = True

    @classmethod
    def draw(cls, rng: Random, state: State) -> Client:
        subscribers, size = rng.choice([3, 50, 200]), rng.choice([150, 150, 2000, 50_000])
        volume = min(state.draw_volume(rng) * 3 // 2 // subscribers, SUBSCRIBER_BYTES_MAX)
        messages = max(volume // (size + MESSAGE_OVERHEAD_BYTES), 1)
        return cls(subscribers, messages, size, rng.random() < 0.5, rng.random() < 0.3)

    async def run(self, session: Session) -> None:
        burst = encode(("PUBLISH", "news", b"x" * self.size)) * self.messages
        if self.transaction:
            burst = encode(("MULTI",)) + burst + encode(("EXEC",))
        subscriptions = [Subscription(session.counts, [b"message"]) for _ in range(self.subscribers)]
        async with _subscribed(session, subscriptions, ("SUBSCRIBE", "news")), session.connect() as publisher:
            for subscription in subscriptions if self.reads_late else []:
                subscription.stop_reading()
            await session.ready()
            await publisher.call(burst, self.messages + 2 * self.transaction)
            await _await_messages(subscriptions, b"message", publisher.integers)
        received = sum(subscription.occurrences[b"message"] for subscription in subscriptions)
        session.counts.lost["messages"] += publisher.integers * self.subscribers - received


@dataclass(frozen=True)
class KeyspaceEvents(Client):
    """Follows the events of the dataset, which no client deletes, and of a key that it changes itself."""

    subscribers: int

    @classmethod
    def draw(cls, rng: Random, state: State) -> Client:
        return cls(rng.choice([1, 4]))

    async def run(self, session: Session) -> None:
        changed, deleted = b"\nsetrange", b"\ndel"
        subscriptions = [Subscription(session.counts, [changed, deleted]) for _ in range(self.subscribers)]
        request = ("PSUBSCRIBE", f"__keyspace@{session.target.database}__:*data:*")
        async with _subscribed(session, subscriptions, request), session.connect() as writer:
            session.target.configure("notify-keyspace-events", "KA")
            await session.ready()
            while session.is_running:
                await writer.call(encode(("SETRANGE", session.key("data:version"), 0, "1")))
                await asyncio.sleep(0.01)
            await _await_messages(subscriptions, changed, writer.integers)
        for subscription in subscriptions:
            session.counts.lost["messages"] += writer.integers - subscription.occurrences[changed]
            session.counts.errors["false del event"] += subscription.occurrences[deleted]


@dataclass(frozen=True)
class Queue(Client):
    """A producer, and workers that block for its jobs."""

    workers: int
    job_bytes: int
    has_share = True

    @classmethod
    def draw(cls, rng: Random, state: State) -> Client:
        return cls(rng.choice([2, 10, 50]), rng.choice([100, 5000]))

    async def run(self, session: Session) -> None:
        key, batch_size = session.key("jobs"), min(self.workers, 5)
        is_producing, received = True, 0

        async def work() -> None:
            nonlocal received
            async with session.connect() as connection:
                while True:
                    is_last = not is_producing
                    request = ("LPOP", key) if is_last else ("BLPOP", key, "0.1")
                    if await connection.call(encode(request)) == b"$%d" % self.job_bytes:
                        received += 1
                    elif is_last:
                        return

        async with session.connect() as producer:
            await session.ready()
            workers = [asyncio.create_task(work()) for _ in range(self.workers)]
            while session.is_running:
                await producer.call(encode(("RPUSH", key, *[payload(self.job_bytes)] * batch_size)))
                await asyncio.sleep(0.01)
        is_producing = False
        await asyncio.gather(*workers)
        may_be_evicted = session.state.fill is not None and session.state.policy.startswith("allkeys")
        if not may_be_evicted:
            session.counts.lost["jobs"] += producer.integers * batch_size - received


async def _await_messages(subscriptions: Sequence[Subscription], word: bytes, count: int) -> None:
    """Waits while messages arrive. In a cluster, they can reach a subscriber's node after the publisher's reply."""
    for subscription in subscriptions:
        subscription.transport.resume_reading()
    received = idle_polls = 0
    while idle_polls < IDLE_POLLS_MAX:
        previous, received = received, sum(subscription.occurrences[word] for subscription in subscriptions)
        if received >= count * len(subscriptions):
            return
        idle_polls = idle_polls + 1 if received == previous else 0
        await asyncio.sleep(POLL_SECONDS)


@asynccontextmanager
async def _subscribed(session: Session, subscriptions: Sequence[Subscription], request: Request) -> AsyncIterator[None]:
    """Subscribes before the block, and receives the remaining messages after it."""
    done, confirmed = asyncio.Event(), asyncio.Semaphore(0)

    async def listen(subscription: Subscription) -> None:
        async with session.connect(subscription):
            try:
                await subscription.call(encode(request))
            finally:
                confirmed.release()
            await done.wait()
            await subscription.call(encode(("PING",)))

    listeners = [asyncio.create_task(listen(subscription)) for subscription in subscriptions]
    for _ in subscriptions:
        await confirmed.acquire()
    yield
    done.set()
    await asyncio.gather(*listeners)
