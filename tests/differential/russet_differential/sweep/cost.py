"""Compares the execution time and the peak memory of every data command on large values."""

import random
import statistics
from collections.abc import Callable, Iterator, Sequence
from contextlib import ExitStack, suppress
from functools import partial
from pathlib import Path

from russet_bench.client import Client, ReplyError, Request, encode
from russet_bench.launcher import Program, Server, launch

from . import grammar, samples
from .grammar import Argument, Words

ELEMENTS = 2000
# Peak memory is measured on values that outweigh the process itself.
MEMORY_ELEMENTS = 100_000
STRING_BYTES_PER_ELEMENT = 64
ROUNDS, CALLS = 5, 3
RATIO_MAX = 1.1
# Shorter times are mostly the clock's resolution and cache misses.
MICROSECONDS_MIN = 10
GROUPS = ["string", "bitmap", "generic", "array", "geo", "hash", "hyperloglog", "list", "set", "sorted-set", "stream"]
WIDE_VALUES = {"stop": b"1500", "end": b"1500", "max": b"1500", "count": b"500", "radius": b"90000"}

Measure = Callable[[Sequence[Server], Sequence[list[Request]], Words], list[float]]
# By process ID, the server's count of changes after its values were last restored.
_restored_at: dict[int, str] = {}
# By process ID, the resident memory of the empty server.
_idle_kib: dict[int, float] = {}


def check(russet: Program, references: Sequence[Program], _released: Program | None) -> bool:
    """Prints the requests on which Russet is slower than the best reference, and returns whether there was none."""
    return _compare((russet, *references), ELEMENTS, _median_times, "us")


def check_memory(russet: Program, references: Sequence[Program], _released: Program | None) -> bool:
    """Like `check`, for the peak of the resident memory above that of the empty server."""
    return _compare((russet, *references), MEMORY_ELEMENTS, _peaks, "KiB")


def _compare(programs: Sequence[Program], count: int, measure: Measure, unit: str) -> bool:
    ratios = []
    for group in GROUPS:
        with ExitStack() as stack:
            servers = [stack.enter_context(launch(program)) for program in programs]
            servers = [one for one in servers if group != "array" or "arset" in grammar.declarations(one.client)]
            _idle_kib.update({server.process.pid: _status_kib(server, "VmRSS") for server in servers})
            restores = [_prepare(server.client, group, count) for server in servers]
            for request in _requests(servers[0].client, group):
                own, *others = measure(servers, restores, request)
                best = min(others)
                if own != float("inf") and best != float("inf") and max(own, best) >= MICROSECONDS_MIN:
                    ratios.append(own / max(best, 1))
                    if ratios[-1] > RATIO_MAX:
                        print(f"{ratios[-1]:6.2f} {own:8.0f} {best:8.0f} {unit}  {b' '.join(request)!r}", flush=True)
    worse = sum(ratio > RATIO_MAX for ratio in ratios)
    print(f"{len(ratios)} requests, geometric mean {statistics.geometric_mean(ratios):.2f}, {worse} above {RATIO_MAX}")
    return not worse


def _requests(client: Client, group: str) -> Iterator[Words]:
    for name, declaration in sorted(grammar.declarations(client).items()):
        if declaration.group == group and not samples.reason_not_tried(name) and "|" not in name:
            for words in grammar.simple_requests(declaration.arguments, partial(_value, name)):
                yield (name.encode(), *words)


def _value(command: str, argument: Argument, nth: int) -> bytes:
    usual = samples.value(command, argument, nth)
    return WIDE_VALUES.get(argument.name, usual) if usual.isdigit() else usual


def _prepare(client: Client, group: str, count: int) -> list[Request]:
    """Creates the large values, and returns the requests that restore them."""
    for request in [["FLUSHALL"], *samples.fixture(group)]:
        # A reference may lack the command that another needs for its fixture.
        with suppress(ReplyError):
            client.call(*request)
    client.fill(_growth(group, "a", 0, count))
    client.fill(_growth(group, "b", count // 2, count))
    payloads = [(key, client.call("DUMP", key)) for key in "ab"]
    return [("DEL", *samples.KEYS), *(("RESTORE", key, 0, dump) for key, dump in payloads if isinstance(dump, bytes))]


def _growth(group: str, key: str, first: int, count: int) -> Iterator[Request]:
    if group in ("string", "bitmap"):
        yield ("APPEND", key, random.Random(first).randbytes(count * STRING_BYTES_PER_ELEMENT))
        return
    for number in range(first, first + count):
        member = f"zmember:{number:06}"
        yield {
            "generic": ("RPUSH", key, number * 7919 % count),
            "array": ("ARSET", key, number + 5, number),
            "geo": ("GEOADD", key, str(10 + number % 97 / 100), str(50 + number % 89 / 100), member),
            "hash": ("HSET", key, member, number),
            "hyperloglog": ("PFADD", key, member, number, -number),
            "list": ("RPUSH", key, member),
            "set": ("SADD", key, member),
            "sorted-set": ("ZADD", key, number + 5, member),
            "stream": ("XADD", key, f"5-{number + 1}", "field", member),
        }[group]


def _peaks(servers: Sequence[Server], restores: Sequence[list[Request]], request: Words) -> list[float]:
    return [_peak_kib(server, restore, request) for server, restore in zip(servers, restores, strict=True)]


def _peak_kib(server: Server, restore: list[Request], request: Words) -> float:
    process = Path(f"/proc/{server.process.pid}")
    if server.client.info("persistence")["rdb_changes_since_last_save"] != _restored_at.get(server.process.pid):
        server.client.pipeline(restore)
        _restored_at[server.process.pid] = server.client.info("persistence")["rdb_changes_since_last_save"]
    server.client.call("MEMORY", "PURGE")
    (process / "clear_refs").write_text("5")
    try:
        server.client.discard_reply(encode(request))
    except ReplyError:
        return float("inf")
    return _status_kib(server, "VmHWM") - _idle_kib[server.process.pid]


def _status_kib(server: Server, field: str) -> float:
    return float(Path(f"/proc/{server.process.pid}/status").read_text().split(f"{field}:")[1].split()[0])


def _median_times(servers: Sequence[Server], restores: Sequence[list[Request]], request: Words) -> list[float]:
    """Microseconds per call; infinite on a server that refuses the request. Short requests get one round."""
    rounds: list[list[float]] = []
    while len(rounds) < ROUNDS and (not rounds or MICROSECONDS_MIN <= rounds[0][0] < float("inf")):
        rounds.append([_time(one.client, restore, request) for one, restore in zip(servers, restores, strict=True)])
    return [statistics.median(column) for column in zip(*rounds, strict=True)]


def _time(client: Client, restore: list[Request], request: Words) -> float:
    total = 0
    for _ in range(CALLS):
        client.pipeline([("SELECT", 0), *restore, ("SELECT", 1), *restore])
        try:
            # A first call on a copy brings the command's code into the CPU's caches.
            client.discard_reply(encode(request))
            client.pipeline([("SELECT", 0), ("CONFIG", "RESETSTAT")])
            client.discard_reply(encode(request))
        except ReplyError:
            return float("inf")
        total += int(client.info("commandstats")[f"cmdstat_{request[0].decode()}"].split(",")[1].removeprefix("usec="))
    return total / CALLS
