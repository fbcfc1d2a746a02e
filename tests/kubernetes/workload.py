"""Clients that write new keys and read old ones throughout an operation, and then verify every acknowledged write.

They never repeat a command, so every failure that a client library might hide is counted.
"""

import binascii
import itertools
import random
import threading
import time
import uuid
from collections import Counter
from collections.abc import Callable, Sequence
from contextlib import closing, suppress
from typing import Any, cast

from release import NAME, Access
from russet_bench.client import Client, Reply, ReplyError, Request, checked
from testbed import SLOWDOWN, wait_for

Address = tuple[str, int]
SERVICE, PROXY_SERVICE = f"{NAME}.default.svc", f"{NAME}-proxy.default.svc"
WRITERS = 2
PAUSE_SECONDS = 0.3
REPLY_TIMEOUT_SECONDS = 10 * SLOWDOWN


class Router:
    """A client of one Service, which follows no redirects."""

    def __init__(self, access: Access, service: str = SERVICE) -> None:
        self.access, self.service = access, service
        self.clients: dict[Address, Client] = {}

    def locate(self, key: str) -> Address:
        return self.service, 6379

    def call(self, command: str, key: str, *arguments: str) -> Reply:
        return checked(self.send(self.locate(key), [(command, key, *arguments)])[0])

    def read_all(self, keys: list[str]) -> dict[str, Reply]:
        found: dict[str, Reply] = {}
        for address, group in itertools.groupby(sorted(keys, key=self.locate), self.locate):
            while batch := list(itertools.islice(group, 200)):
                replies = self.send(address, [("GET", key) for key in batch])
                found.update(zip(batch, map(checked, replies), strict=True))
        return found

    def send(self, address: Address, requests: Sequence[Request]) -> list[Reply]:
        if address not in self.clients:
            self.clients[address] = self.access.connect(*address, timeout=REPLY_TIMEOUT_SECONDS)
        return self.clients[address].pipeline(requests)

    def close(self) -> None:
        """Closes the connections, and forgets the topology. The next command connects again."""
        while self.clients:
            with suppress(OSError):
                self.clients.popitem()[1].close()


class ClusterRouter(Router):
    def __init__(self, access: Access) -> None:
        super().__init__(access)
        self.ranges: list[Any] = []

    def locate(self, key: str) -> Address:
        if not self.ranges:
            with closing(self.access.connect(SERVICE, timeout=REPLY_TIMEOUT_SECONDS)) as client:
                self.ranges = cast(list[Any], client.call("CLUSTER", "SLOTS"))
        slot = slot_of(key)
        for first, last, master, *_ in self.ranges:
            if first <= slot <= last:
                return master[0].decode(), master[1]
        raise ReplyError("UNASSIGNED slot")

    def call(self, command: str, key: str, *arguments: str) -> Reply:
        address = self.locate(key)
        for _ in range(5):
            reply = self.send(address, [(command, key, *arguments)])[0]
            if not (isinstance(reply, ReplyError) and str(reply).startswith("MOVED ")):
                break
            host, port = str(reply).split()[2].rsplit(":", 1)
            address = host, int(port)
            self.close()
        return checked(reply)

    def close(self) -> None:
        super().close()
        self.ranges = []


class SentinelRouter(Router):
    master: Address | None = None

    def locate(self, key: str) -> Address:
        if not self.master:
            with closing(self.access.connect(SERVICE, 26379, timeout=REPLY_TIMEOUT_SECONDS)) as client:
                host, port = cast(list[bytes], client.call("SENTINEL", "GET-MASTER-ADDR-BY-NAME", "mymaster"))
            self.master = host.decode(), int(port)
        return self.master

    def close(self) -> None:
        super().close()
        self.master = None


def slot_of(key: str) -> int:
    return binascii.crc_hqx(key.encode(), 0) % 16384


class Writer(threading.Thread):
    def __init__(self, router: Router, stopping: threading.Event) -> None:
        super().__init__(daemon=True)
        self.router, self.stopping = router, stopping
        self.acknowledged: list[str] = []
        self.errors: Counter[str] = Counter()
        self.misread: set[str] = set()
        self.longest_gap_seconds = 0.0

    def run(self) -> None:
        last_success = time.monotonic()
        while not self.stopping.wait(PAUSE_SECONDS):
            key = uuid.uuid4().hex
            try:
                self.router.call("SET", key, key)
                self.acknowledged.append(key)
                self.longest_gap_seconds = max(self.longest_gap_seconds, time.monotonic() - last_success)
                last_success = time.monotonic()
                key = random.choice(self.acknowledged)
                if self.router.call("GET", key) != key.encode():
                    self.misread.add(key)
            except (OSError, ReplyError) as error:
                self.errors[str(error).split()[0] if isinstance(error, ReplyError) else type(error).__name__] += 1
                self.router.close()
        self.router.close()


class Workload:
    def __init__(self, new_router: Callable[[], Router]) -> None:
        self.new_router, self.stopping = new_router, threading.Event()
        self.writers = [Writer(new_router(), self.stopping) for _ in range(WRITERS)]
        for writer in self.writers:
            writer.start()
        self.await_writes()

    def await_writes(self) -> None:
        goals = [(writer, len(writer.acknowledged) + 10) for writer in self.writers]
        wait_for("writes to succeed", lambda: all(len(writer.acknowledged) >= goal for writer, goal in goals))

    def finish(self) -> int:
        """Stops the writers and prints their results. Returns the number of writes that were lost or misread."""
        self.await_writes()
        self.stopping.set()
        for writer in self.writers:
            writer.join()
        keys = [key for writer in self.writers for key in writer.acknowledged]
        found: dict[str, Reply] = {}

        def read_all() -> bool:
            found.update(self.new_router().read_all(keys))
            return True

        wait_for("the keys to be readable", read_all)
        lost = {key for key in keys if found[key] != key.encode()}.union(*(writer.misread for writer in self.writers))
        errors = sum((writer.errors for writer in self.writers), Counter[str]())
        gap = max(writer.longest_gap_seconds for writer in self.writers) / SLOWDOWN
        print(f"    {len(keys)} writes, {len(lost)} lost, longest gap {gap:.1f} guest s, errors: {dict(errors) or 0}")
        return len(lost)
