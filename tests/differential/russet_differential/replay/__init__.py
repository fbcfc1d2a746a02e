"""Checks that a replay does not depend on where or when it runs, for every write command in the command table.

A master's data must equal those of its replica, and of a server that loads its AOF. Both have other settings and a
clock that is an hour ahead. The master's keyspace events must equal those of Redis.
"""

from collections import Counter
from collections.abc import Iterator, Sequence
from contextlib import ExitStack
from dataclasses import dataclass
from fnmatch import fnmatchcase
from random import Random
from typing import Any

from russet_bench.client import Client, ReplyError
from russet_bench.launcher import Program

from ..sweep import grammar
from . import cases, contents
from .cases import Case
from .deployment import SETTINGS, Deployment

BATCH_SIZE = 60
# These commands affect the other cases of their batch, so only a few run together.
GLOBAL_COMMANDS = ("flush*", "swapdb", "function|*", "*ft.[!s]*", "*ft.syn*")
GLOBAL_BATCH_SIZE = 6
# The seconds before the tested request, and after it. The short TTLs of the fixtures pass in each period.
PAUSE_SECONDS = 60
# In Redis, these commands can overlook that a destination or a field has expired.
OVERLOOK_EXPIRY = ("*STORE", "BITOP", "SORT", "GEORADIUS*", "H*EXPIRE*", "HPERSIST", "HSETEX")
NO_SUCH_FIELD = -2


@dataclass(frozen=True)
class Selection:
    seeds: Sequence[int]
    pattern: str
    cases_max: int | None


@dataclass(frozen=True)
class Finding:
    kind: str
    detail: str
    case: Case | None = None

    def __str__(self) -> str:
        steps = [*self.case.history[-8:], f"=> {self.case.request}", *self.case.later_writes] if self.case else []
        return f"{self.kind}: {self.detail}\n    " + "; ".join(f"{step:.100}" for step in steps)


def check(russet: Program, redis: Program, released: Program | None, selection: Selection) -> bool:
    """Prints one finding of each kind and command, and returns whether there was none. `released` runs the copies."""
    totals = Counter[str]()
    with ExitStack() as stack:
        deployment = Deployment(stack, russet, redis, released or russet)
        declarations = grammar.declarations(deployment.master.client)
        for command in _write_commands(deployment.master.client):
            if not cases.is_tried(command) or not fnmatchcase(command, selection.pattern):
                continue
            totals["commands"] += 1
            findings = list(_try_command(deployment, command, declarations[command], selection, totals))
            totals["findings"] += len(findings)
            for kind, count in Counter(finding.kind for finding in findings).items():
                shortest = min((str(finding) for finding in findings if finding.kind == kind), key=len)
                print(f"{command}, {count} times: {shortest}", flush=True)
    print(", ".join(f"{count} {what}" for what, count in totals.items()) or "no write command matches")
    return totals["commands"] > 0 and totals["findings"] == 0


def _write_commands(client: Client) -> list[str]:
    table: Any = client.call("COMMAND")
    entries = [entry for command in table for entry in (command, *command[9])]
    return sorted(entry[0].decode().lower() for entry in entries if b"write" in entry[2])


def _try_command(
    deployment: Deployment, command: str, declaration: grammar.Declaration, selection: Selection, totals: Counter[str]
) -> Iterator[Finding]:
    accepted_before = totals["accepted"]
    is_global = any(fnmatchcase(command, pattern) for pattern in GLOBAL_COMMANDS)
    size = GLOBAL_BATCH_SIZE if is_global else BATCH_SIZE
    for seed in selection.seeds:
        rng = Random(f"{seed} {command}")
        generated = cases.generate(command, declaration, rng, selection.cases_max)
        for start in range(0, len(generated), size):
            sides = [rng.randrange(2) for _ in SETTINGS]
            for preamble in ("yes", "no"):
                sides = [1 - side for side in sides]
                deployment.reset(sides, preamble)
                yield from _run(deployment, generated[start : start + size], rng, totals)
                yield from _compare_copies(deployment, generated[start : start + size], preamble)
    if totals["accepted"] == accepted_before and selection.cases_max is None:
        yield Finding("no request was accepted", "correct its values in cases.py")


def _run(deployment: Deployment, batch: Sequence[Case], rng: Random, totals: Counter[str]) -> Iterator[Finding]:
    """Runs the cases, rewrites the AOF before one of their steps or at the end, and compares the events."""
    master, redis = deployment.master, deployment.redis
    rewrite_before = rng.choice(["history", "request", "request", "later writes", "end"])
    if rewrite_before == "history":
        deployment.rewrite()
    has_same_history = []
    for case in batch:
        history = [deployment.request(line) for line in case.history]
        master.client.pipeline(history)
        has_same_history.append(not any(isinstance(reply, ReplyError) for reply in redis.client.pipeline(history)))

    deployment.advance(PAUSE_SECONDS)
    if rewrite_before == "request":
        deployment.rewrite()
    requests = [deployment.request(case.request) for case in batch]
    own_outcomes = master.run(requests)
    deployment.migration_target.client.call("FLUSHALL")
    outcomes = zip(batch, has_same_history, own_outcomes, redis.run(requests), strict=True)
    for case, is_comparable, (reply, events), (redis_reply, redis_events) in outcomes:
        totals["cases"] += 1
        totals["accepted"] += not isinstance(reply, ReplyError)
        if is_comparable and not isinstance(redis_reply, ReplyError):
            totals["compared with Redis"] += 1
            if events == redis_events or _has_changed_expired_field(case.request, reply, redis_reply):
                continue
            if not _is_known_difference(case.request, events, redis_events):
                yield Finding("events", _describe_events(events, redis_events), case)

    deployment.advance(rng.choice([0, PAUSE_SECONDS]))
    if rewrite_before == "later writes":
        deployment.rewrite()
    master.client.pipeline([deployment.request(line) for case in batch for line in case.later_writes])
    if rewrite_before == "end":
        deployment.rewrite()


def _has_changed_expired_field(request: str, reply: object, redis_reply: object) -> bool:
    """In Redis, HEXPIRE and its relatives change a field that has expired but has not been deleted. Russet skips it."""
    if not fnmatchcase(request.partition(" ")[0], "H*EXPIRE*"):
        return False
    if not isinstance(reply, list) or not isinstance(redis_reply, list):
        return False
    return any(own == NO_SUCH_FIELD and other > 0 for own, other in zip(reply, redis_reply, strict=True))


def _is_known_difference(request: str, events: list[str], redis_events: list[str]) -> bool:
    """docs/reference/differences.md lists these."""
    command = request.partition(" ")[0]
    # SORT looks up its patterns in another order, and MIGRATE deletes a repeated key only once.
    if command in ("SORT", "MIGRATE") and set(events) == set(redis_events):
        return True
    # Within one list, Redis before 8.12 announces the pop first.
    words = request.split(" ")
    if command in ("LMOVEM", "BLMOVEM") and words[1] == words[2] and sorted(events) == sorted(redis_events):
        return True
    has_expired = any(event.startswith(("__keyevent@0__:expired", "__keyevent@0__:hexpired")) for event in events)
    if has_expired and any(fnmatchcase(command, pattern) for pattern in OVERLOOK_EXPIRY):
        return True
    # The members in a lexical range are unspecified, because the fixtures have several scores.
    return "OVERFLOW FAIL" in request or "BYLEX" in request


def _describe_events(own: list[str], expected: list[str]) -> str:
    """Each event appears on several channels, of which one usually shows the difference."""
    for channel in ("__keyevent@", "__subkeyevent@", ""):
        shown = [[event.removeprefix(channel) for event in one if event.startswith(channel)] for one in (own, expected)]
        if shown[0] != shown[1]:
            break
    return f"{shown[0]} instead of {shown[1]}"


def _compare_copies(deployment: Deployment, batch: Sequence[Case], preamble: str) -> Iterator[Finding]:
    deployment.replay()
    expected = contents.read(deployment.master.client)
    for name, copy in (("the replica", deployment.replica), (f"the AOF (preamble {preamble})", deployment.reader)):
        failed = [
            command
            for command, stats in copy.info("commandstats").items()
            if "rejected_calls=0,failed_calls=0" not in stats
        ]
        if copy.info("stats")["unexpected_error_replies"] != "0":
            yield Finding("a replayed command failed", f"{name}: {failed}")
        found = contents.read(copy)
        reported = set()
        for place in expected | found:
            key, attribute = place
            if expected.get(place) != found.get(place) and key not in reported:
                reported.add(key)
                case = next((case for case in batch if key.startswith(case.prefix)), None)
                detail = f"in {name}, {key} has {found.get(place)!s:.200} instead of {expected.get(place)!s:.200}"
                yield Finding(attribute, detail, case)
