"""The speed cases and memory shapes of the `compare` benchmark."""

import base64
import hashlib
import math
import os
import subprocess
import sys
from collections.abc import Callable, Iterable, Iterator, Sequence
from dataclasses import dataclass, replace
from pathlib import Path

from . import ROOT
from .client import Request

NODE_MODULES = Path(
    os.environ.get("RUSSET_TEST_FRAMEWORKS_NODE_DIR") or ROOT / "target/test-frameworks/node", "node_modules"
)


@dataclass(frozen=True)
class Case:
    # Arguments of redis-benchmark.
    load: str
    requests: int
    # Unmeasured loads that run first, each with its number of requests.
    warmup: Sequence[tuple[str, int]] = ()
    # Commands that run first, given the number of requests.
    setup: Callable[[int], Iterable[Request]] | None = None
    server_options: Sequence[str] = ()
    # Dragonfly has neither eviction policies nor small memory limits, and rejects a script's undeclared keys.
    suits_dragonfly: bool = True


@dataclass(frozen=True)
class Shape:
    items: int
    request: Callable[[int], Request]


FILL_KEYS = [("-t set -c 50 -P 64 -d 64 -r 1000000", 2_500_000)]
FILL_LIST = [("-t lpush -c 50 -P 64", 100_000)]
COMMAND_CASES = {
    "GET": Case("-t get -c 50 -d 64 -r 1000000", 300_000, FILL_KEYS),
    "SET": Case("-t set -c 50 -d 64 -r 1000000", 300_000),
    "GET, pipeline 16": Case("-t get -c 50 -P 16 -d 64 -r 1000000", 2_000_000, FILL_KEYS),
    "SET, pipeline 16": Case("-t set -c 50 -P 16 -d 64 -r 1000000", 2_000_000),
    "GET, pipeline 64": Case("-t get -c 50 -P 64 -d 64 -r 1000000", 2_000_000, FILL_KEYS),
    "SET, pipeline 64": Case("-t set -c 50 -P 64 -d 64 -r 1000000", 2_000_000),
    "INCR, pipeline 16": Case("-t incr -c 50 -P 16 -r 1000000", 2_000_000),
    "LPUSH, pipeline 16": Case("-t lpush -c 50 -P 16", 2_000_000),
    "HSET, pipeline 16": Case("-t hset -c 50 -P 16 -r 1000000", 2_000_000),
    "SADD, pipeline 16": Case("-t sadd -c 50 -P 16 -r 1000000", 2_000_000),
    "ZADD to one set of 1 M, pipeline 16": Case("-t zadd -c 50 -P 16 -r 1000000", 2_000_000),
    "LRANGE 100, pipeline 4": Case("-t lrange_100 -c 50 -P 4", 300_000, FILL_LIST),
    "MSET of 10, pipeline 8": Case("-t mset -c 50 -P 8 -d 64 -r 1000000", 500_000),
}

JSON = (
    '{"list":[1,2,3,4,5,6,7,8,9,10],"name":"some_name","nested":{"x":1.5,"y":true,"z":null},'
    f'"text":"{"lorem_ipsum_" * 75}"}}'
)
BUCKET = """local rate, now = tonumber(ARGV[2]), tonumber(ARGV[3])
local tokens = tonumber(redis.call('HGET', KEYS[1], 'tokens') or ARGV[1])
local last = tonumber(redis.call('HGET', KEYS[1], 'last') or now)
tokens = math.min(tonumber(ARGV[1]), tokens + math.max(0, now - last) * rate)
local allowed = tokens >= 1
if allowed then tokens = tokens - 1 end
redis.call('HSET', KEYS[1], 'tokens', tokens, 'last', now)
redis.call('EXPIRE', KEYS[1], 100)
return allowed and 1 or 0"""
UNLOCK = "if redis.call('GET', KEYS[1]) == ARGV[1] then return redis.call('DEL', KEYS[1]) else return 0 end"
STRINGS = """local s = ''
for i = 1, 50 do s = string.upper('abc' .. i) s = string.sub(s, 1, 3) .. string.rep('x', 3) end return s"""
TABLES = """local t, sum = {}, 0 for i = 1, 50 do table.insert(t, i) end
for _, v in ipairs(t) do sum = sum + v end table.sort(t) return sum + #t"""
# The source, the arguments that follow its digest, and the number of requests.
SCRIPTS = {
    "script: GET": ("return redis.call('GET', KEYS[1])", "1 key", 500_000),
    "script: token bucket": (BUCKET, "1 bucket 10 1 1000", 200_000),
    "script: compare and delete": (UNLOCK, "1 key other", 500_000),
    "script: 50 rounds of strings": (STRINGS, "0", 60_000),
    "script: table of 50": (TABLES, "0", 100_000),
    "script: 1 KB of JSON there and back": ("return cjson.encode(cjson.decode(ARGV[1]))", "0 " + JSON, 100_000),
}
POLICIES = [
    "allkeys-lru",
    "allkeys-lfu",
    "allkeys-random",
    "volatile-lru",
    "volatile-lfu",
    "volatile-random",
    "volatile-ttl",
]

SHAPES = {
    "key with 32 bytes": Shape(1_500_000, lambda i: ("SET", f"key:{i:012}", "x" * 32)),
    "the same with a TTL": Shape(1_500_000, lambda i: ("SET", f"key:{i:012}", "x" * 32, "EX", 100_000 + i % 5000)),
    "key with an integer": Shape(1_500_000, lambda i: ("SET", f"key:{i:012}", i)),
    "key with 100 random bytes": Shape(750_000, lambda i: ("SET", f"key:{i:012}", _random(i, 100))),
    "key with 100 bytes of ASCII": Shape(750_000, lambda i: ("SET", f"key:{i:012}", _ascii(i, 100))),
    "key with 1000 random bytes": Shape(375_000, lambda i: ("SET", f"key:{i:012}", _random(i, 1000))),
    "key with 1000 bytes of ASCII": Shape(375_000, lambda i: ("SET", f"key:{i:012}", _ascii(i, 1000))),
    "key with 50 to 2000 random bytes": Shape(375_000, lambda i: ("SET", f"key:{i:012}", _random(i, _spread(i)))),
    "key with 50 to 2000 bytes of ASCII": Shape(375_000, lambda i: ("SET", f"key:{i:012}", _ascii(i, _spread(i)))),
    "hash of 10 fields": Shape(
        150_000, lambda i: ("HSET", f"h:{i:010}", *(word for j in range(10) for word in (f"field{j}", f"value{i + j}")))
    ),
    "field of a hash of 1000": Shape(750_000, lambda i: ("HSET", f"h:{i // 1000}", f"field:{i}", f"value:{i}")),
    "member of a sorted set of 1 M": Shape(1_000_000, lambda i: ("ZADD", "z", i * 7919 % 1_000_003, f"member:{i}")),
    "member of a set of 1 M": Shape(1_000_000, lambda i: ("SADD", "s", f"member:{i}")),
    "element of a list of 1 M": Shape(1_000_000, lambda i: ("RPUSH", "l", f"element:{i}")),
}


def speed_cases() -> dict[str, Case]:
    cases = COMMAND_CASES | {name: _script_case(*script) for name, script in SCRIPTS.items()}
    if (NODE_MODULES / "bullmq").exists():
        cases["script: BullMQ's moveToActive"] = replace(_bullmq_case(), suits_dragonfly=False)
    else:
        print("Skipping BullMQ's moveToActive: run scripts/test --extended to install BullMQ", file=sys.stderr)
    return cases | dict(_eviction_cases())


def _random(index: int, size: int) -> bytes:
    return hashlib.shake_128(b"%d" % index).digest(size)


def _ascii(index: int, size: int) -> bytes:
    return base64.b64encode(_random(index, size))[:size]


def _spread(index: int) -> int:
    """A log-uniform size from 50 to 2,000. Multiples of the golden ratio cover the range evenly."""
    position = index * 0.6180339887 % 1
    return round(50 * math.pow(40, position))


def _script_case(
    source: str,
    arguments: str,
    requests: int,
    dataset: Callable[[int], Iterable[Request]] = lambda _: [("SET", "key", "value")],
) -> Case:
    load = f"-c 50 -P 16 EVALSHA {hashlib.sha1(source.encode()).hexdigest()} {arguments}"
    return Case(load, requests, setup=lambda count: [*dataset(count), ("SCRIPT", "LOAD", source)])


def _bullmq_case() -> Case:
    """BullMQ's script that assigns a waiting job to a worker."""
    command = ["node", "-p", "require('./dist/cjs/scripts').moveToActive.content"]
    source = subprocess.check_output(command, cwd=NODE_MODULES / "bullmq", text=True)
    names = "wait active prioritized events stalled limiter delayed paused meta pc marker"
    keys = " ".join(f"bull:q:{name}" for name in names.split())
    msgpack_options = os.fsdecode(b"\x82\xa5token\xa8worker:1\xaclockDuration\xcd\x75\x30")
    return _script_case(source, f"11 {keys} bull:q: 1700000000000 {msgpack_options}", 60_000, _waiting_jobs)


def _waiting_jobs(count: int) -> Iterator[Request]:
    common = ("opts", '{"attempts":0}', "timestamp", 1700000000000, "delay", 0, "priority", 0)
    for job in range(1, count + 1):
        yield ("HSET", f"bull:q:{job}", "name", "job", "data", f'{{"number":{job}}}', *common)
        yield ("LPUSH", "bull:q:wait", job)


def _eviction_cases() -> Iterator[tuple[str, Case]]:
    """SET into a cache whose contents have been replaced many times, so that every write evicts."""
    for suffix, sizes, writes in (("", [100], 2_000_000), (", mixed sizes", [30, 100, 300, 900], 300_000)):
        for policy in POLICIES:
            expiry = " EX 100000" if policy.startswith("volatile") else ""
            loads = [f"-c 50 -P 16 -r 1000000000 SET key:__rand_int__ {'x' * size}{expiry}" for size in sizes]
            options = ["--maxmemory", "20mb", "--maxmemory-policy", policy]
            warmup = [(load, writes) for load in loads]
            case = Case(loads[0], 500_000, warmup, server_options=options, suits_dragonfly=False)
            yield f"SET into a full cache, {policy}{suffix}", case
