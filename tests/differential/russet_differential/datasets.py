"""The data that a server holds before the clients arrive. The keys are `data:0`, `data:1` and so on."""

import itertools
from abc import ABC, abstractmethod
from dataclasses import dataclass
from functools import cache
from random import Random

from russet_bench.client import Client, Request, checked, encode
from russet_bench.launcher import wait_until

TTL_SECONDS = 7200
# The LRU clock counts seconds, so keys that were just written would look as recent as those of the clients.
IDLE_SECONDS = 600
BATCH_SIZE = 500


@dataclass(frozen=True)
class Dataset(ABC):
    count: int

    @property
    def value_bytes(self) -> int:
        return 10_000

    @abstractmethod
    def load(self, client: Client, prefix: str) -> None: ...

    def look_up(self, key: str) -> Request:
        """A request for one string."""
        return ("GET", key)

    def read(self, key: str) -> Request:
        """A request whose reply has about `value_bytes`."""
        return ("GET", key)

    def _clone_first_key(self, client: Client, prefix: str) -> None:
        dump = client.call("DUMP", f"{prefix}data:0")
        assert isinstance(dump, bytes)
        request = encode(("RESTORE", "KEY", TTL_SECONDS * 1000, dump, "REPLACE", "IDLETIME", IDLE_SECONDS))
        head, tail = request.split(b"$3\r\nKEY", 1)
        keys = (f"{prefix}data:{index}".encode() for index in range(self.count))
        while batch := list(itertools.islice(keys, BATCH_SIZE)):
            client.send(b"".join([b"%s$%d\r\n%s%s" % (head, len(key), key, tail) for key in batch]))
            for _ in batch:
                checked(client.read())


@dataclass(frozen=True)
class Strings(Dataset):
    size: int

    @property
    def value_bytes(self) -> int:
        return self.size

    def load(self, client: Client, prefix: str) -> None:
        client.call("SET", f"{prefix}data:0", payload(self.size))
        self._clone_first_key(client, prefix)


@dataclass(frozen=True)
class Hashes(Dataset):
    fields: int

    @property
    def value_bytes(self) -> int:
        return 60 * self.fields

    def load(self, client: Client, prefix: str) -> None:
        client.fill(("HSET", f"{prefix}data:0", f"field:{index}", payload(50)) for index in range(self.fields))
        self._clone_first_key(client, prefix)

    def look_up(self, key: str) -> Request:
        return ("HGET", key, "field:0")

    def read(self, key: str) -> Request:
        return ("HVALS", key)


@dataclass(frozen=True)
class MostlyPersistent(Dataset):
    """A few cached values among many small keys without a TTL."""

    persistent_count: int

    def load(self, client: Client, prefix: str) -> None:
        client.call("DEBUG", "POPULATE", self.persistent_count, f"{prefix}record")
        Strings(self.count, self.value_bytes).load(client, prefix)


@dataclass(frozen=True)
class Pages(Dataset):
    """Successive generations of pages. Each has its own templates, and compresses well only with a dictionary."""

    generations: int
    # Is the load slow enough for the dictionaries to follow the content? That takes long on a busy machine.
    paced: bool = False

    def load(self, client: Client, prefix: str) -> None:
        rng = Random(0)
        templates = [
            [rng.randbytes(self.value_bytes // 2 - 50).hex() for _ in range(8)] for _ in range(self.generations)
        ]

        def request(index: int) -> Request:
            template = rng.choice(templates[index * self.generations // self.count])
            page = f"<html>{rng.randbytes(40).hex()}{template}</html>"
            return ("SET", f"{prefix}data:{index}", page, "EX", TTL_SECONDS)

        for first in range(0, self.count, 200):
            client.fill(map(request, range(first, min(first + 200, self.count))))
            if self.paced:
                _wait_for_compression(client)


def _wait_for_compression(client: Client) -> None:
    def is_idle() -> bool:
        memory = client.info("memory")
        return all(
            memory.get(name, "0") == "0" for name in ("compression_pending_bytes", "compression_scan_in_progress")
        )

    wait_until("the compression of the data", is_idle, interval=0.005)


def payload(size: int) -> bytes:
    """A value that does not compress."""
    return (_noise() * -(-size // len(_noise())))[:size]


@cache
def _noise() -> bytes:
    return Random(0).randbytes(1 << 18)
