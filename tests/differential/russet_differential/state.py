"""The state of a server: its data, its limits and the routine operation that accompanies the clients."""

from dataclasses import dataclass, replace
from random import Random
from typing import Literal, TypeAlias

from . import MB
from .datasets import Dataset, Hashes, MostlyPersistent, Pages, Strings

# The resource for which a scenario's clients compete. Independent draws would rarely exhaust any.
Focus: TypeAlias = Literal["time", "buffers", "keys", "operations"]
Operation: TypeAlias = Literal["none", "save", "AOF rewrite", "replica", "full sync", "restart", "slot migration"]

OPERATIONS: list[Operation] = ["save", "AOF rewrite", "replica", "full sync", "restart", "slot migration"]
VOLATILE_POLICIES = ["volatile-lru", "volatile-lfu", "volatile-ttl", "volatile-random"]
POLICIES = ["noeviction", "allkeys-lru", "allkeys-lfu", "allkeys-random", *VOLATILE_POLICIES]
DEFAULT_WORKING_MEMORY_MB = 64


@dataclass(frozen=True)
class State:
    data: Dataset
    # The approximate part of `maxmemory` that the plain data take. None sets no limit.
    fill: float | None
    policy: str
    operation: Operation
    # Is the process limited to the documented size of a container?
    container: bool
    working_memory_mb: int
    io_threads: int
    compression: bool

    @classmethod
    def draw(cls, rng: Random, focus: Focus) -> "State":
        container = rng.random() < (0.5 if focus == "buffers" else 0.15)
        fill = rng.choice([1, 1, 1, 0.93, 0.25, None])
        policy = rng.choice([*POLICIES, "noeviction", "noeviction", "allkeys-lru", "allkeys-lru"])
        megabytes = rng.choice([32, 48, 80] if container and focus == "buffers" else [4, 12, 24])
        data = rng.choice(
            [
                Strings(megabytes * 100, 10_000),
                Strings(megabytes * 1000, 1000),
                Hashes(megabytes * 50, rng.choice([100, 300])),
                Pages(megabytes * 100, rng.choice([1, 5])),
            ]
        )
        if focus == "keys":
            fill, policy = 1, rng.choice(POLICIES)
            if rng.random() < 0.35:
                data = MostlyPersistent(rng.choice([150, 400]), rng.choice([50_000, 400_000]))
                policy = rng.choice([*VOLATILE_POLICIES, "volatile-lru", "volatile-lru"])
        elif rng.random() < 0.15:
            data, fill = Strings(100, 1000), rng.choice([0.05, None])
        operation = rng.choice(OPERATIONS) if focus == "operations" or rng.random() < 0.1 else "none"
        if isinstance(data, Pages) and data.generations > 1 and operation in ("replica", "full sync", "restart"):
            # Each generation must outlast the training of its dictionary.
            data = replace(data, count=6000, paced=True)
        return cls(
            data,
            fill,
            policy,
            operation,
            container=container and fill is not None,
            # A smaller budget lets smaller clients reach it.
            working_memory_mb=DEFAULT_WORKING_MEMORY_MB if container or rng.random() < 0.2 else 16,
            io_threads=2 if rng.random() < 0.12 else 1,
            compression=rng.random() < (0.8 if isinstance(data, Pages) else 0.1),
        )

    @property
    def key_prefix(self) -> str:
        """The clients follow no redirections, so a hash tag keeps their keys out of a slot migration."""
        return "{stays}" if self.operation == "slot migration" else ""

    @property
    def free_bytes(self) -> int:
        """Each server's `maxmemory` is its own size of the data plus this, so both have the same keys and headroom."""
        assert self.fill is not None
        data_bytes = self.data.count * self.data.value_bytes + MB
        # A completely full server that cannot evict would refuse the smallest client.
        return int(data_bytes / self.fill) - data_bytes + (2 * MB if self.policy == "noeviction" else 0)

    def draw_volume(self, rng: Random) -> int:
        """The bytes of a large transfer, from well below the working memory to above it."""
        parts = [0.3, 0.55, 0.6, 0.7, 1.2] if self.container else [0.1, 0.3, 0.55, 0.7, 1.2]
        return int(rng.choice(parts) * self.working_memory_mb * MB)


def container_bytes(maxmemory: int) -> int:
    """The size that docs/operations/sizing.md recommends for a small container."""
    return maxmemory * 5 // 4 + 64 * MB
