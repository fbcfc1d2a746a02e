"""Reads everything that a copy must share with its original."""

from collections.abc import Iterator
from typing import Any

from russet_bench.client import Client, ReplyError

DIGEST = "DEBUG DIGEST-VALUE @"
# As in Redis, a server's encoding decides on the sign of a score of zero, and on the bytes of a HyperLogLog.
SCRIPTS = {
    "<members>": """
        local words = redis.call('ZRANGE', KEYS[1], 0, -1, 'WITHSCORES')
        return redis.sha1hex((string.gsub(table.concat(words, ' ') .. ' ', ' %-0 ', ' 0 ')))""",
    "<string>": """
        local value = redis.call('GET', KEYS[1]) or ''
        return value:sub(1, 4) == 'HYLL' and redis.call('PFCOUNT', KEYS[1], KEYS[1]) or redis.sha1hex(value)""",
}
# A digest omits expiry times, consumer groups and cursors.
PROBES = {
    b"string": ["EVAL <string> 1 @"],
    b"zset": ["EVAL <members> 1 @"],
    b"hash": [DIGEST, "HPEXPIRETIME @ FIELDS 4 1 2 3 new"],
    b"set": [DIGEST, "SPEXPIRETIME @ MEMBERS 4 1 2 3 new"],
    b"stream": [DIGEST, "XINFO STREAM @ FULL COUNT 40"],
    b"array": ["ARSCAN @ 0 100000", "ARNEXT @"],
}
EVERY_KEY = ["PEXPIRETIME @", "BLESS GET @"]
CATALOG = ["FUNCTION LIST WITHCODE", "FT._LIST", "FT.DICTDUMP dictionary", "FT.SYNDUMP index", "FT.ALIASLIST index"]
# These describe a stream's nodes, or count what one server has seen. No command can set them.
LOCAL_STREAM_FIELDS = {
    b"radix-tree-keys",
    b"radix-tree-nodes",
    b"seen-time",
    b"active-time",
    b"iids-added",
    b"iids-duplicates",
}


def read(client: Client) -> dict[tuple[str, str], str]:
    """Maps each key and property to its value."""
    found = {("", probe): repr(client.pipeline([probe.split()])[0]) for probe in CATALOG}
    for index in ("index", "other"):
        info: Any = client.pipeline([("FT.INFO", index)])[0]
        if not isinstance(info, ReplyError):
            found["", index] = repr([_fields(info)[name] for name in (b"index_definition", b"attributes")])
    for database in (1, 0):
        client.call("SELECT", database)
        names: Any = client.call("KEYS", "*")
        keys = [name.decode() for name in names]
        types: Any = client.pipeline([("TYPE", key) for key in keys])
        probes = [
            (key, probe)
            for key, kind in zip(keys, types, strict=True)
            for probe in PROBES.get(kind, [DIGEST]) + EVERY_KEY
        ]
        replies = client.pipeline([_request(probe, key) for key, probe in probes])
        for (key, probe), reply in zip(probes, replies, strict=True):
            if isinstance(reply, ReplyError):
                raise reply
            properties = _stream(reply) if probe.startswith("XINFO") else [(probe, reply)]
            for name, value in properties:
                found[f"{key} in database {database}", name] = repr(value)
    return found


def _request(probe: str, key: str) -> list[str]:
    return [SCRIPTS.get(word, word) for word in probe.replace("@", key).split()]


def _stream(reply: Any) -> Iterator[tuple[str, object]]:
    stream = _fields(reply)
    if stream[b"pids-tracked"] == 0:
        # A stream has each server's own defaults until it uses them.
        del stream[b"idmp-duration"], stream[b"idmp-maxsize"]
    for group in map(_fields, stream.pop(b"groups")):
        group[b"consumers"] = [_fields(consumer) for consumer in group[b"consumers"]]
        yield from ((f"{name.decode()} of group {group[b'name'].decode()}", value) for name, value in group.items())
    yield from ((name.decode(), value) for name, value in stream.items())


def _fields(reply: Any) -> dict[bytes, Any]:
    pairs = zip(reply[::2], reply[1::2], strict=True)
    return {name: value for name, value in pairs if name not in LOCAL_STREAM_FIELDS}
