"""Values with a history, and later writes that reveal a value's hidden state.

A line is a request whose words are separated by blanks. `@` stands for the key. TTLs of 30 s have passed when the
tested request runs. Those of 2,000 s have not, except by the replica's clock.
"""

from collections.abc import Callable

SMALL = 5
LARGE = 600

LIBRARY = "#!lua\tname=lib\nredis.register_function('f',function()return(1)end)"


def _each(pattern: str, count: int) -> str:
    return " ".join(pattern.format(n=number, tie=number // 2) for number in range(count))


def _stream(size: int) -> list[str]:
    count = min(size + 4, 30)
    return [
        *(f"XADD @ {number}-0 f {number}" for number in range(1, count + 1)),
        "XGROUP CREATE @ g 0",
        "XGROUP CREATE @ h 0",
        f"XREADGROUP GROUP g c COUNT {count - 3} STREAMS @ >",
        f"XREADGROUP GROUP h d COUNT {count - 2} NOACK STREAMS @ >",
        "XACK @ g 2-0 3-0 6-0 7-0 9-0 10-0 11-0 12-0 13-0 14-0 20-0",
    ]


VALUES: dict[str, Callable[[int], list[str]]] = {
    "string": lambda size: ["SET @ 10" if size == SMALL else "SETRANGE @ 70000 10"],
    "bitmap": lambda size: ["SET @ ab", f"SETBIT @ {size * size} 1"],
    "hyperloglog": lambda size: [f"PFADD @ {_each('{n}', size)}"],
    "list": lambda size: [f"RPUSH @ {_each('{tie}', size)}"],
    "set": lambda size: [f"SADD @ {_each('{n}', size)}"],
    "hash": lambda size: [f"HSET @ {_each('{n} {tie}', size)}", "HIMPORT PREPARE fields 1 2"],
    "sorted-set": lambda size: [f"ZADD @ {_each('{tie}.1 {n}', size)}"],
    "geo": lambda size: [f"GEOADD @ {_each('1.{tie} 1.{tie} {n}', size)}"],
    "stream": _stream,
    "array": lambda size: [f"ARINSERT @ {_each('{n}', size)}"],
    "pathhash": lambda size: [f"PHMSET @ {_each('{tie} FIELDS 1 {n} v', size)}"],
    "cache": lambda size: [f"CACHE.SET @ {'v' * size} EX 2000 STALE 100000"],
    "bf": lambda size: [f"BF.MADD @ {_each('{n}', size)}"],
    "cf": lambda size: [f"CF.INSERT @ CAPACITY 64 ITEMS {_each('{tie}', size)}"],
    "cms": lambda size: ["CMS.INITBYDIM @ 8 2", f"CMS.INCRBY @ {_each('{n} 2', size)}"],
    "topk": lambda size: ["TOPK.RESERVE @ 3 4 2 0.9", f"TOPK.ADD @ {_each('{tie}', size)}"],
    "tdigest": lambda size: ["TDIGEST.CREATE @ COMPRESSION 10", f"TDIGEST.ADD @ {_each('{n}.1', size)}"],
    "json": lambda size: ['JSON.SET @ $ {"n":1.1,"s":"x","t":true,"o":{"n":2},"l":[' + "0.1," * size + "1]}"],
    "ts": lambda size: ["TS.ADD @ 1 1", f"TS.MADD {_each('@ 1{n} {tie}.1', size)}"],
    "vectors": lambda size: [f"VADD @ VALUES 2 1.{n} 0.3 {n}" for n in range(min(size, 30))],
    "suggestions": lambda size: [f"FT.SUGADD @ {n} 1.{n}" for n in range(min(size, 30))],
    "ft": lambda _: [
        "HSET @ t word",
        "FT._CREATEIFNX index SCHEMA t TEXT",
        "FT.ALIASUPDATE alias index",
        "FT.DICTADD dictionary 1 2",
    ],
    "scripting": lambda _: [f"FUNCTION LOAD REPLACE {LIBRARY}"],
}

# A case applies a random subset of these lines to each value.
HISTORIES = {
    "hyperloglog": ["PFCOUNT @"],
    "list": ["LREM @ 1 1", f"LSET @ 1 {'x' * 9000}"],
    "set": [
        "SREM @ 4",
        "SADD @ text",
        "SEXPIRE @ 30 MEMBERS 1 1; SEXPIRE @ 2000 MEMBERS 1 2",
        "SEXPIRE @ 3000 MEMBERS 2 2 3",
        "BLESS SET @ NO-EVICT",
    ],
    "hash": ["HDEL @ 4", "HEXPIRE @ 30 FIELDS 1 1", "HEXPIRE @ 2000 FIELDS 1 2"],
    "sorted-set": ["ZREM @ 4", "ZADD @ -0 0 inf 9"],
    "stream": [
        "XDEL @ 4-0",
        "XDEL @ 8-0",
        "XTRIM @ MINID 2",
        "XNACK @ g FAIL IDS 1 5-0",
        "XADD @ IDMP 1 1 * f v",
        "XADD @ 9999999999999-0 f v; XADD @ IDMP 1 2 * f v; XDEL @ 9999999999999-1",
    ],
    "array": ["ARDEL @ 1", "ARSET @ 9000 far"],
    "pathhash": ["PHDEL @ 2", "PHSET @ 1 FIELDS 1 long " + "x" * 100],
    "cache": ["CACHE.INVALIDATE @ STALE 2000000"],
    "cf": ["CF.DEL @ 1"],
    "tdigest": ["TDIGEST.QUANTILE @ 0.5"],
    "ts": ["TS.DEL @ 11 12", "TS.CREATE @sum; TS.CREATERULE @ @sum AGGREGATION twa 10; TS.ADD @ 2000 1"],
    "vectors": ["VREM @ 4"],
    "suggestions": ["FT.SUGDEL @ 4"],
}

LATER_WRITES = {
    "hyperloglog": ["PFADD @ later"],
    "stream": ["XADD @ * f v", "XREADGROUP GROUP g e COUNT 2 STREAMS @ >", "XTRIM @ MAXLEN 2 ACKED"],
    "array": ["ARINSERT @ later"],
    "bf": [f"BF.MADD @ {_each('x{n}', 150)}"],
    "cf": [f"CF.INSERT @ ITEMS {_each('x{n}', 150)}"],
    "topk": [f"TOPK.ADD @ {_each('x{tie}', 20)}"],
    "tdigest": [f"TDIGEST.ADD @ {_each('{n}.7', 90)}"],
    "json": ["JSON.NUMINCRBY @ $..* 0.1"],
    "ts": ["TS.ADD @ 3000 1", "TS.ADD @ 3000 2", "TS.ADD @ 3001 1.1", "TS.INCRBY @ 1"],
    "vectors": ["VADD @ VALUES 2 0.5 0.7 later"],
}


def kinds_for(command: str, group: str) -> list[str]:
    """The kinds of values that a command is tried on."""
    family = command.removeprefix("_").partition(".")[0]
    if command.startswith("ft.sug"):
        return ["suggestions"]
    if command == "sort":
        return ["list", "set", "sorted-set"]
    if command in ("zunionstore", "zinterstore", "zdiffstore"):
        return ["sorted-set", "set"]
    if group == "module":
        return [family if "." in command else "vectors"]
    if group in ("generic", "server"):
        return [kind for kind in VALUES if kind not in ("ft", "scripting")]
    return [group]
