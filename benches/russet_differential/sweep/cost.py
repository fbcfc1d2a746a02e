"""Compares the execution time of every data command on large values, as INFO commandstats reports it."""

import random
import statistics
from collections.abc import Iterator, Sequence
from contextlib import ExitStack
from functools import partial

from russet_bench.client import Client, ReplyError, Request, encode
from russet_bench.launcher import Program, launch

from . import grammar, samples
from .grammar import Argument, Words

ELEMENTS = 2000
STRING_BYTES = 128 << 10
ROUNDS, CALLS = 5, 3
RATIO_MAX = 1.1
# Shorter times are mostly the clock's resolution and cache misses.
MICROSECONDS_MIN = 10
GROUPS = ["string", "bitmap", "generic", "array", "geo", "hash", "hyperloglog", "list", "set", "sorted-set", "stream"]
WIDE_VALUES = {"stop": b"1500", "end": b"1500", "max": b"1500", "count": b"500", "radius": b"90000"}


def check(russet: Program, references: Sequence[Program], _released: Program | None) -> bool:
    """Prints the requests on which Russet is slower than the best reference, and returns whether there was none."""
    ratios = []
    with ExitStack() as stack:
        clients = [stack.enter_context(launch(program)).client for program in (russet, *references)]
        table = grammar.declarations(clients[0])
        for group in GROUPS:
            restores = [_prepare(client, group) for client in clients]
            for name in (name for name in sorted(table) if table[name].group == group):
                if samples.reason_not_tried(name) or "|" in name:
                    continue
                for words in grammar.simple_requests(table[name].arguments, partial(_value, name)):
                    request = (name.encode(), *words)
                    own, *others = _median_times(clients, restores, request)
                    best = min(others)
                    if own != float("inf") and best != float("inf") and max(own, best) >= MICROSECONDS_MIN:
                        ratios.append(own / max(best, 1))
                        if ratios[-1] > RATIO_MAX:
                            print(f"{ratios[-1]:6.2f} {own:8.0f} us {best:8.0f} us  {b' '.join(request)!r}", flush=True)
    slower = sum(ratio > RATIO_MAX for ratio in ratios)
    print(f"{len(ratios)} requests, geometric mean {statistics.geometric_mean(ratios):.2f}, {slower} above {RATIO_MAX}")
    return not slower


def _value(command: str, argument: Argument, nth: int) -> bytes:
    usual = samples.value(command, argument, nth)
    return WIDE_VALUES.get(argument.name, usual) if usual.isdigit() else usual


def _prepare(client: Client, group: str) -> list[Request]:
    """Creates the large values, and returns the requests that restore them."""
    client.pipeline(
        [("FLUSHALL",), *samples.fixture(group), *_growth(group, "a", 0), *_growth(group, "b", ELEMENTS // 2)]
    )
    payloads = [(key, client.call("DUMP", key)) for key in "ab"]
    return [("DEL", *samples.KEYS), *(("RESTORE", key, 0, dump) for key, dump in payloads if isinstance(dump, bytes))]


def _growth(group: str, key: str, first: int) -> Iterator[Request]:
    if group in ("string", "bitmap"):
        yield ("APPEND", key, random.Random(first).randbytes(STRING_BYTES))
        return
    for number in range(first, first + ELEMENTS):
        member = f"zmember:{number:06}"
        yield {
            "generic": ("RPUSH", key, number * 7919 % ELEMENTS),
            "array": ("ARSET", key, number + 5, number),
            "geo": ("GEOADD", key, str(10 + number % 97 / 100), str(50 + number % 89 / 100), member),
            "hash": ("HSET", key, member, number),
            "hyperloglog": ("PFADD", key, member, number, -number),
            "list": ("RPUSH", key, member),
            "set": ("SADD", key, member),
            "sorted-set": ("ZADD", key, number + 5, member),
            "stream": ("XADD", key, f"5-{number + 1}", "field", member),
        }[group]


def _median_times(clients: Sequence[Client], restores: Sequence[list[Request]], request: Words) -> list[float]:
    """Microseconds per call; infinite on a server that refuses the request. Short requests get one round."""
    rounds: list[list[float]] = []
    while len(rounds) < ROUNDS and (not rounds or MICROSECONDS_MIN <= rounds[0][0] < float("inf")):
        rounds.append([_time(client, restore, request) for client, restore in zip(clients, restores, strict=True)])
    return [statistics.median(column) for column in zip(*rounds, strict=True)]


def _time(client: Client, restore: list[Request], request: Words) -> float:
    total = 0
    for _ in range(CALLS):
        client.pipeline([*restore, ("CONFIG", "RESETSTAT")])
        try:
            client.discard_reply(encode(request))
        except ReplyError:
            return float("inf")
        total += int(client.info("commandstats")[f"cmdstat_{request[0].decode()}"].split(",")[1].removeprefix("usec="))
    return total / CALLS
