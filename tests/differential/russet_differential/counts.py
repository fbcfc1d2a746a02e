"""The result of a trial: what each client got, and what happened to the server."""

from collections import Counter
from dataclasses import dataclass, field


@dataclass
class ClientCounts:
    replies: int = 0
    # By what was lost, such as "connections" or "writes".
    lost: Counter[str] = field(default_factory=Counter)
    # By error code, or by a description of a wrong result.
    errors: Counter[str] = field(default_factory=Counter)
    lookups: int = 0
    misses: int = 0
    locks: int = 0
    evicted_locks: int = 0
    # Replies per second of the server's busy time. Measured only while slow commands saturate the server.
    # In the full cluster, replies per 100,000 of all clients.
    share: int | None = None
    # The most replies that each connection of a pool got on average while one request of that pool waited.
    rounds_waited: int = 0

    def __str__(self) -> str:
        parts = [f"{self.replies} replies"]
        parts += [f"{count} lost {name}" for name, count in (+self.lost).items()]
        parts += [f"{count} x {code}" for code, count in (+self.errors).items()]
        if self.lookups:
            parts.append(f"{self.misses / self.lookups:.1%} misses")
        if self.locks:
            parts.append(f"{self.evicted_locks} of {self.locks} locks evicted")
        if self.share is not None:
            parts.append(f"share {self.share}")
            if self.rounds_waited:
                parts.append(f"longest wait {self.rounds_waited} rounds")
        return ", ".join(parts)


@dataclass
class ServerCounts:
    keys: int = 0
    evicted_keys: int = 0
    # Keys that a restart or a replica lacks, although they were not evicted.
    missing_keys: int = 0
    failed_operations: int = 0
    maxmemory_mb: float = 0
    container_mb: float = 0
    peak_mb: float = 0
    # The following are measured while no client is connected.
    above_maxmemory_mb: float = 0
    restart_growth_mb: float = 0
    replica_excess_mb: float = 0

    def __str__(self) -> str:
        return " ".join(f"{name}={value:.0f}" for name, value in vars(self).items() if round(value))


@dataclass
class Outcome:
    clients: dict[str, ClientCounts] = field(default_factory=dict)
    server: ServerCounts = field(default_factory=ServerCounts)
    seconds: float = 0
    # Why the trial could not be completed, such as a crash.
    failure: str | None = None
