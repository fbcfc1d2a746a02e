"""Decides in which respects Russet's outcome is worse than the reference's."""

from collections.abc import Callable, Iterator
from dataclasses import dataclass

from .counts import ClientCounts, Outcome, ServerCounts

SERVER = "server"
SHARE, WAIT = "less than half the share", "overtaken"
EVICTIONS, LOCKS, CONTAINER = "more evicted keys", "more evicted locks", "exceeds the container"
# Lower shares stand for so few replies that one more or less would decide.
SHARE_MIN = 10
MISS_RATIO_TOLERANCE = 0.03
MEMORY_TOLERANCE_MB = 5


@dataclass(frozen=True, order=True)
class Finding:
    victim: str
    harm: str

    def __str__(self) -> str:
        return f"{self.victim}: {self.harm}"

    @property
    def is_refusal(self) -> bool:
        return self.harm in ("OOM", "EXECABORT")


@dataclass(frozen=True)
class DeliberateDifference:
    reason: str
    # Receives the reference's outcome.
    covers: Callable[[Finding, Outcome], bool]


DELIBERATE_DIFFERENCES = [
    DeliberateDifference(
        "Within the margin of the process's limit, Russet evicts, refuses and disconnects so as not to be killed.",
        lambda _, reference: _fills_container(reference.server, 15 / 16),
    ),
    DeliberateDifference(
        "While clients abandon reads after waiting, the newest reads go first and those of closed connections are "
        "discarded.",
        lambda finding, reference: (
            "Impatient" in reference.clients and (finding.harm in (SHARE, WAIT) or finding.victim == "HalfClosing")
        ),
    ),
    DeliberateDifference(
        "A value above maxmemory is always refused. The reference admits it if evicting every key takes a while.",
        lambda finding, reference: finding == Finding("LargeValue", "OOM") and _is_overrun(reference.server),
    ),
]


def compare(russet: Outcome, reference: Outcome) -> set[Finding]:
    if russet.failure:
        return {Finding(SERVER, "did not complete")}
    findings = {Finding(SERVER, harm) for harm in _server_harms(russet.server, reference.server)}
    for name, counts in russet.clients.items():
        findings |= {Finding(name, harm) for harm in _client_harms(counts, reference.clients[name])}
    if any(counts.errors["OOM"] for counts in reference.clients.values()):
        # The writes do not fit, and a race decides which are refused. Accepting too many shows as `above_maxmemory_mb`.
        findings = {finding for finding in findings if not finding.is_refusal}
    return {
        finding
        for finding in findings
        if not any(difference.covers(finding, reference) for difference in DELIBERATE_DIFFERENCES)
    }


def describe(findings: set[Finding]) -> str:
    return "; ".join(map(str, sorted(findings)))


def _client_harms(russet: ClientCounts, reference: ClientCounts) -> Iterator[str]:
    yield from (f"lost {name}" for name, count in russet.lost.items() if _is_more(count, reference.lost[name]))
    yield from (code for code, count in russet.errors.items() if _is_more(count, reference.errors[code]))
    if russet.locks == reference.locks and russet.evicted_locks > 1.5 * reference.evicted_locks + russet.locks / 10:
        yield LOCKS
    if russet.misses / max(russet.lookups, 1) > reference.misses / max(reference.lookups, 1) + MISS_RATIO_TOLERANCE:
        yield "more misses"
    if russet.share is not None and reference.share is not None:
        if reference.share >= SHARE_MIN and russet.share < reference.share / 2:
            yield SHARE
        # The rounds of a pool that gets more service are shorter.
        speedup = max(russet.share / max(reference.share, SHARE_MIN), 1)
        if russet.rounds_waited / speedup > 2 * reference.rounds_waited + 3:
            yield WAIT


def _server_harms(russet: ServerCounts, reference: ServerCounts) -> Iterator[str]:
    if _evicts_more(russet, reference):
        yield EVICTIONS
    if _fills_container(russet, 1) and russet.peak_mb > reference.peak_mb + MEMORY_TOLERANCE_MB:
        yield CONTAINER
    if _is_more(russet.missing_keys, reference.missing_keys):
        yield "missing keys"
    if russet.failed_operations > reference.failed_operations:
        yield "failed operation"
    for harm, megabytes, reference_megabytes in (
        ("stays above maxmemory", russet.above_maxmemory_mb, reference.above_maxmemory_mb),
        ("grows in a restart", russet.restart_growth_mb, reference.restart_growth_mb),
        ("the replica retains memory", russet.replica_excess_mb, reference.replica_excess_mb),
    ):
        if megabytes > 1.5 * reference_megabytes + MEMORY_TOLERANCE_MB:
            yield harm


def _evicts_more(russet: ServerCounts, reference: ServerCounts) -> bool:
    # Where the same keys take less memory, a write displaces more of them.
    density = max(reference.maxmemory_mb / russet.maxmemory_mb, 1) if russet.maxmemory_mb else 1
    expected = reference.evicted_keys * density
    tolerance = expected / 2 + min(reference.keys * 0.03, 500) + 20
    # A server that accepts more writes evicts more, so it must also be left with fewer keys.
    return min(russet.evicted_keys - expected, reference.keys - russet.keys) > tolerance


def _is_more(count: int, reference_count: int) -> bool:
    """Any harm that the reference avoids, or clearly more of one that it also does."""
    return count > (2 * reference_count + 10 if reference_count > 0 else 0)


def _fills_container(counts: ServerCounts, part: float) -> bool:
    return 0 < part * counts.container_mb < counts.peak_mb


def _is_overrun(counts: ServerCounts) -> bool:
    """Has a write left the server above its limit, or nearly emptied it?"""
    return counts.above_maxmemory_mb > MEMORY_TOLERANCE_MB or counts.evicted_keys > 10 * counts.keys
