"""Generates the cases of a write command: each declared form, on each kind and size of value."""

import itertools
from dataclasses import dataclass
from fnmatch import fnmatchcase
from random import Random

from ..sweep import grammar
from ..sweep.grammar import Argument, Declaration
from . import fixtures

# A pair of options can take three choices, because some options have variants.
CHOICES_MAX = 3
# A command with few forms repeats them with other values.
CASES_MIN = 60

NOT_TRIED = {
    "cluster|flushslot": "needs a cluster; tests/sim/slots.rs compares the replicas",
    "trimslots": "only a Redis master sends it",
    "*ft._restoreifnx": "only a Redis master sends it",
    "_ft.version": "part of the protocol between shards",
    "_ft.write": "part of the protocol between shards",
    "?f.loadchunk": "the AOF without a preamble consists of it",
}

# The values of arguments, by patterns of `command:argument`. The first match applies. `~` separates the words of one
# value, `<name>` is replaced when the case runs, and `@` is the prefix of the case's keys.
ARGUMENTS = {
    "*:numkeys *:numfields *:nummembers *:numids *ft.*:count": "2",
    "migrate:host": "127.0.0.1",
    "migrate:port": "<port>",
    "migrate:timeout": "20000",
    "*:timeout": "0.001",
    "xreadgroup:milliseconds": "1",
    "ts.*:milliseconds": "0 50 2000000",
    "*:seconds *:period": "2000 1500 30 0",
    "*:milliseconds *:stale-milliseconds *:ttl": "2000000 1500000 30000 0",
    "*:unix-time-seconds": "<later> <later> 1",
    "*:unix-time-milliseconds": "<later>000 <later>000 1",
    "function|restore:serialized-value": "<functions>",
    "*:serialized-value": "<payload>",
    "*:function-code": fixtures.LIBRARY + " " + fixtures.LIBRARY.replace("lib", "other").replace("'f'", "'g'"),
    "*:library-name": "lib",
    "*:db *:destination-db *:index1 *:index2": "1 0",
    "*:*-pattern": "@b nosort # @*",
    "*:*-digest": "0123456789abcdef",
    "*:if*-value delifeq:value": "10 1",
    "*:fieldset-name": "fields",
    "pfdebug:subcommand": "TODENSE GETREG",
    "bitfield:encoding": "u8 i3 i64",
    "setbit:value": "1 0",
    "*:longitude *:latitude": "1.1 1.5",
    "geo*:radius geo*:width geo*:height": "30 30000",
    "zremrangebylex:min": "- [2",
    "zremrangebylex:max": "+ [3",
    "zrangestore:min": "0 1 (1 (3",
    "zrangestore:max": "3 -1 (3 (1",
    "xreadgroup:id": "> > 0",
    "xadd:id": "9999999999999-* 99-1",
    "x*:group": "g g h new",
    "x*:consumer": "c new",
    "x*:min-idle-time x*:ms": "0 30000 2000000",
    "x*:threshold": "0 2 6 13 22",
    "x*:last-id": "99-0 9999999999999-9",
    "x*:entries-added x*:maxsize x*:idmp-duration": "100 2000",
    "x*:pid": "1",
    "x*:iid": "1 2 3",
    "x*:id x*:*-id x*:lastid x*:start": "1-0 2-0 4-0 5-0 8-0 9-0",
    "x*:count": "1 3 9 100",
    "*:error *:error_rate *:probability *:decay": "0.1 0.01",
    "*:capacity *:compression *:upperbound *:percent": "20 50",
    "cms.*:weight cms.*:size": "1 2 4",
    "json.*:path": "$ $..n $.l $.* .l .s .t .n $.new $.new.deep",
    "json.num*:value": "2 0.1",
    "json.*:value *:attributes *:json": '1.1 "y" {"n":null,"k":[0.1]} [0.1,0.2]',
    "ts.*:timestamp": "* 11 13 2500",
    "ts.*:to": "12 2500",
    "ts.*:encoding": "COMPRESSED UNCOMPRESSED",
    "ts.*:bytes": "48 128",
    "ts.*:policy ts.*:override": "LAST SUM BLOCK",
    "ts.*:aggregator": "avg twa last std.p",
    "ts.deleterule:destination": "@asum",
    "vadd:vector": "2~0.1~0.7 aaa?bbb?",
    "vadd:numlinks": "16 4",
    "*ft.*:index": "index index other",
    "*ft.*:alias": "alias other",
    "*ft.*:dictionary": "dictionary",
    "*ft.*:field": "u~TEXT v~TAG w~NUMERIC~SORTABLE",
    "*:prefix": "@a @",
}
# `a` and `b` have the case's kind of value, and `expired` had one. `other` has another type.
BY_TYPE = {
    "key": "@a @a @a @a @b @b @missing @missing @expired @other",
    "double": "1 0.1 -2.7 1e17",
    "integer": "1 2 3 0 -1 700",
}
ANY_TEXT = "1 2 3 new"


@dataclass(frozen=True)
class Case:
    prefix: str
    history: list[str]
    request: str
    later_writes: list[str]


def is_tried(command: str) -> bool:
    return not any(fnmatchcase(command, pattern) for pattern in NOT_TRIED)


def generate(command: str, declaration: Declaration, rng: Random, count_max: int | None) -> list[Case]:
    forms = grammar.declared_requests(declaration.arguments, lambda one, _: _candidates(command, one), CHOICES_MAX)
    kinds = fixtures.kinds_for(command, declaration.group)
    variants = list(itertools.product(forms, kinds, (fixtures.SMALL, fixtures.LARGE)))
    variants *= -(-CASES_MIN // len(variants))
    rng.shuffle(variants)
    cases = []
    for number, (form, kind, size) in enumerate(variants[:count_max]):
        prefix = f"{number}:"
        words = [rng.choice(candidates.decode().split(" ")) for candidates in form]
        arguments = [word if word == "~" else word.replace("~", " ") for word in words]
        request = " ".join([*command.upper().split("|"), *arguments]).replace("@", prefix)
        keys = [prefix + name for name in ("a", "b", "missing", "expired", "other") if "@" + name in words]
        history = [line for key in keys or [prefix + "a"] for line in _history(key, kind, size, rng)]
        later_writes = [line.replace("@", key) for key in keys for line in fixtures.LATER_WRITES.get(kind, [])]
        # A later write can also hide a difference.
        cases.append(Case(prefix, history, request, _subset([request, *later_writes], rng)))
    return cases


def _candidates(command: str, argument: Argument) -> bytes:
    for patterns, values in ARGUMENTS.items():
        if any(fnmatchcase(f"{command}:{argument.name}", pattern) for pattern in patterns.split()):
            return values.encode()
    return BY_TYPE.get(argument.type, ANY_TEXT).encode()


def _history(key: str, kind: str, size: int, rng: Random) -> list[str]:
    if key.endswith("missing"):
        return []
    if key.endswith("other"):
        return [f"HSET {key} 1 1" if kind != "hash" else f"SET {key} 1"]
    lines = fixtures.VALUES[kind](size)
    for steps in _subset([*fixtures.HISTORIES.get(kind, []), "EXPIRE @ 2000"], rng):
        lines += steps.split("; ")
    if key.endswith("expired"):
        lines.append("EXPIRE @ 30")
    return [line.replace("@", key) for line in lines]


def _subset(lines: list[str], rng: Random) -> list[str]:
    return [line for line in lines if rng.random() < 0.4]
