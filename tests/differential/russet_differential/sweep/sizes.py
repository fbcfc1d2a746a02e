"""Moves values of every type, on both sides of each boundary of an encoding, between Russet and other servers."""

from collections.abc import Callable, Iterator, Sequence
from functools import partial

from russet_bench import BenchError
from russet_bench.client import HOST, Client, Reply, Request
from russet_bench.launcher import IMMEDIATE_SYNC, Program, Server, launch, wait_until

# Where a listpack's header or back-length, an RDB length or the form of a value changes.
LENGTHS = [1, 20, 44, 63, 64, 125, 255, 4095, 8192, 16_378, 16_383, 65_535, 2_097_146]
INTEGER_BITS = [7, 12, 15, 23, 31, 63]
COUNTS = [1, 128, 512]
# Redis 8.8 and Valkey 9.1 misread the back-length that Russet writes for these, and a stream has no other form.
DISPUTED_LENGTHS = [16_378, 2_097_146]

OPTIONS = ["--enable-debug-command", "yes", "--sanitize-dump-payload", "yes", *IMMEDIATE_SYNC]
LARGE_LISTPACKS = ["--list-max-listpack-size", "-5"]
LARGE_LISTPACKS += [word for kind in ("hash", "set", "zset") for word in (f"--{kind}-max-listpack-value", "3000000")]

# How an element is added to a key, and how the key is read.
TYPES: dict[str, tuple[Callable[[str, int, bytes], Request], str]] = {
    "string": (lambda key, _, element: ("APPEND", key, element), "GET {}"),
    "list": (lambda key, _, element: ("RPUSH", key, element), "LRANGE {} 0 -1"),
    "set": (lambda key, _, element: ("SADD", key, element), "SMEMBERS {}"),
    "zset": (lambda key, number, element: ("ZADD", key, number, element), "ZRANGE {} 0 -1 WITHSCORES"),
    "hash": (lambda key, number, element: ("HSET", key, number, element), "HGETALL {}"),
    "hash-field": (lambda key, number, element: ("HSET", key, element, number), "HGETALL {}"),
    "stream": (lambda key, number, element: ("XADD", key, f"1-{number}", "f", element), "XRANGE {} - +"),
}


def check(russet: Program, others: Sequence[Program], released: Program | None) -> bool:
    """Prints each finding, and returns whether there was none."""
    findings = 0
    for options in (OPTIONS, [*OPTIONS, *LARGE_LISTPACKS]):
        for other in [*others, *([released] if released else [])]:
            with launch(russet, options) as own, launch(other, options) as peer:
                lines = [f"to {other.name}, {line}" for line in _transfer(own, peer, other in others)]
                lines += [f"from {other.name}, {line}" for line in _transfer(peer, own, False)]
            findings += len(lines)
            print(*lines, sep="\n", end="\n" if lines else "", flush=True)
    print(f"{len(TYPES) * len(list(_shapes()))} values, {findings} findings")
    return not findings


def _shapes() -> Iterator[tuple[str, list[bytes]]]:
    for length in sorted({boundary + offset for boundary in LENGTHS for offset in (-1, 0, 1)}):
        yield (f"length-{length}", [b"first", (b"abcdefg" * (length // 7 + 1))[:length], b"last"])
    for number in (sign * 2**bits + offset for bits in INTEGER_BITS for sign in (1, -1) for offset in (-1, 0)):
        yield f"integer-{number}", [b"%d" % number]
    for count in (boundary + offset for boundary in COUNTS for offset in (0, 1)):
        yield f"texts-{count}", [b"e%d" % number for number in range(count)]
        yield f"integers-{count}", [b"%d" % number for number in range(count)]


def _transfer(source: Server, target: Server, omits_disputed_streams: bool) -> Iterator[str]:
    """Copies new values by DUMP and RESTORE, by a full sync, and then through the target's own file."""
    for server in (source, target):
        server.client.fill([("REPLICAOF", "NO", "ONE"), ("FLUSHALL",)])
    omitted = [f"stream:length-{length}" for length in DISPUTED_LENGTHS if omits_disputed_streams]
    values = {f"{kind}:{shape}": elements for kind in TYPES for shape, elements in _shapes()}
    keys = [key for key in values if key not in omitted]
    source.client.fill(
        TYPES[key.split(":")[0]][0](key, number, element)
        for key in keys
        for number, element in enumerate(values[key], 1)
    )
    expected = _contents(source.client, keys)

    def differences(way: str) -> list[str]:
        found = _contents(target.client, keys)
        wrong = [key for key, one, other in zip(keys, expected, found, strict=True) if one != other]
        return [f"{way}: {len(wrong)} values differ, such as {wrong[:8]}"] if wrong else []

    for key in keys:
        if isinstance(payload := source.client.call("DUMP", key), bytes):
            target.client.pipeline([("RESTORE", key, 0, payload)])
    yield from differences("RESTORE")
    target.client.fill([("FLUSHALL",), ("REPLICAOF", HOST, source.port)])
    try:
        wait_until("the full sync", partial(_is_in_sync, target.client), timeout=30)
    except BenchError as error:
        yield str(error)
        return
    yield from differences("full sync")
    target.client.call("DEBUG", "RELOAD")
    yield from differences("reload")


def _is_in_sync(replica: Client) -> bool:
    return replica.info("replication")["master_link_status"] == "up"


def _contents(client: Client, keys: Sequence[str]) -> list[Reply]:
    replies = client.pipeline([TYPES[key.split(":")[0]][1].format(key).split() for key in keys])
    return [_in_order(key, reply) for key, reply in zip(keys, replies, strict=True)]


def _in_order(key: str, reply: Reply) -> Reply:
    if isinstance(reply, list) and key.startswith(("set", "hash")):
        width = 1 if key.startswith("set") else 2
        groups = [
            [part for part in reply[at : at + width] if isinstance(part, bytes)] for at in range(0, len(reply), width)
        ]
        return [part for group in sorted(groups) for part in group]
    return reply
