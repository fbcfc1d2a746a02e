"""Commands whose cost must not depend on the size of the value.

Each command runs on a value of 1,000 elements and on one of 1,000,000 (`--elements`); an element of a string is 16
bytes. The time is the mean in microseconds from `INFO commandstats`. The cases cover every command on keys that
COMMAND DOCS lists as O(1) or O(log N), except those that take a value whole, and most that are linear only in their
arguments. The report lists the cases that are over five times slower on the large value on any server (`--all` lists
every case).
"""

import re
from argparse import ArgumentParser, Namespace
from collections.abc import Iterator
from contextlib import suppress
from dataclasses import dataclass

from .. import BenchError, options
from ..client import Client, Reply, ReplyError, Request
from ..launcher import launch
from ..report import Metric, Report, Sample

SIZE_RATIO = 1000
GROWTH_MAX = 5
# Below this many microseconds, a ratio is mostly cache misses and rounding.
NOISE_US = 2
# The fastest batch counts, because one preemption would dominate a mean.
BATCHES = 4
CALLS = 50


@dataclass(frozen=True)
class Value:
    """A kind of value in the key `k`.

    `create` runs once, with `{size}` elements or `{bytes}` bytes, and `add` for each element `{n}`. Cases are separated
    by `|`. A case is the command to measure, followed by those that undo it, each after a `;`. `{n}` is an element
    near the middle that differs from call to call.
    """

    name: str
    create: str
    add: str
    cases: str
    # Slow inserts make the largest value smaller by this factor.
    divisor: int = 1


VALUES = (
    Value(
        "string",
        "SETRANGE k {bytes} x",
        "",
        """APPEND k x | SETRANGE k {n} x | GETRANGE k {n} {n} | STRLEN k | GETBIT k {n} | SETBIT k {n} 1 | SETNX k x
        | BITFIELD k INCRBY u8 {n} 1 | BITFIELD_RO k GET u8 {n} | BITCOUNT k {n} {n} | BITPOS k 1 {n} {n}
        | SET k x NX | SET k x IFEQ y | DELEX k IFEQ y | DELIFEQ k y | CACHE.RELEASE k token | TYPE k | EXISTS k
        | TOUCH k | WATCH k; UNWATCH | RENAME k j; RENAME j k | RENAMENX k j; RENAME j k | EXPIRE k 9{n}
        | PEXPIRE k 9999{n} | EXPIREAT k 9999999{n} | PEXPIREAT k 9999999999{n} | TTL k | PTTL k | EXPIRETIME k
        | PEXPIRETIME k | PERSIST k; EXPIRE k 9999 | OBJECT ENCODING k | OBJECT IDLETIME k | OBJECT REFCOUNT k
        | MEMORY USAGE k | MOVE k 1; SWAPDB 0 1""",
    ),
    Value(
        "list",
        "",
        "RPUSH k e{n}",
        """LPUSH k x; LPOP k | RPUSH k x; RPOP k | LPUSHX k x; LPOP k | RPUSHX k x; RPOP k | LPOP k; LPUSH k x
        | RPOP k; RPUSH k x | BLPOP k 1; LPUSH k x | BRPOP k 1; RPUSH k x | LMPOP 1 k LEFT; LPUSH k x | LLEN k
        | LINDEX k {n} | LSET k {n} x | LRANGE k {n} {n} | LTRIM k 1 -1; LPUSH k x | LMOVE k k LEFT RIGHT
        | BLMOVE k k LEFT RIGHT 1 | RPOPLPUSH k k | BRPOPLPUSH k k 1""",
    ),
    Value(
        "hash",
        "",
        "HSET k e{n} 1",
        """HSET k x 1; HDEL k x | HDEL k e{n}; HSET k e{n} 1 | HSETNX k e{n} 1 | HGET k e{n} | HMGET k e{n} | HLEN k
        | HINCRBY k e{n} 1 | HINCRBYFLOAT k e{n} 1 | HSTRLEN k e{n} | HEXISTS k e{n} | HSCAN k 0 | HRANDFIELD k
        | HRANDFIELD k 3 | HEXPIRE k 9999 FIELDS 1 e{n} | HTTL k FIELDS 1 e{n} | HGETEX k EX 9999 FIELDS 1 e{n}
        | HSETEX k EX 9999 FIELDS 1 e{n} 1 | HPERSIST k FIELDS 1 e{n}; HEXPIRE k 9999 FIELDS 1 e{n}
        | HGETDEL k FIELDS 1 e{n}; HSET k e{n} 1""",
    ),
    Value(
        "hash with TTLs",
        "",
        "HSETEX k EX 9{n}999 FIELDS 1 e{n} 1",
        "HLEN k | HGET k e{n} | HRANDFIELD k | HDEL k e{n}; HSETEX k EX 999 FIELDS 1 e{n} 1 | RENAME k j; RENAME j k",
    ),
    Value(
        "set",
        "SADD small x",
        "SADD k e{n}",
        """SADD k x; SREM k x | SREM k e{n}; SADD k e{n} | SISMEMBER k e{n} | SMISMEMBER k e{n} | SCARD k | SSCAN k 0
        | SMOVE k j e{n}; SMOVE j k e{n} | SRANDMEMBER k | SRANDMEMBER k 3 | SINTER k small | SDIFF small k
        | SINTERCARD 2 k k LIMIT 1 | SPOP k; SADD k a{n} | SPOP k 2; SADD k b{n} c{n}""",
    ),
    Value(
        "sorted set",
        "ZADD small 1 x",
        "ZADD k {n} e{n}",
        """ZADD k {n} x; ZREM k x | ZREM k e{n}; ZADD k {n} e{n} | ZINCRBY k 0 e{n} | ZSCORE k e{n} | ZMSCORE k e{n}
        | ZRANK k e{n} | ZREVRANK k e{n} | ZCARD k | ZSCAN k 0 | ZCOUNT k {n} +inf | ZRANGE k {n} {n}
        | ZREVRANGE k {n} {n} | ZRANGESTORE j k {n} {n} | ZRANGEBYSCORE k 0 +inf LIMIT {n} 1 | ZRANDMEMBER k 3
        | ZREVRANGEBYSCORE k {n} 0 LIMIT 0 1 | ZINTER 2 k small | ZDIFF 2 small k | ZINTERCARD 2 k k LIMIT 1
        | ZREMRANGEBYRANK k {n} {n}; ZADD k {n} e{n} | ZREMRANGEBYSCORE k {n} {n}; ZADD k {n} e{n}
        | ZPOPMIN k; ZADD k -1 x | ZPOPMAX k; ZADD k inf y | BZPOPMIN k 1; ZADD k -1 x | BZPOPMAX k 1; ZADD k inf y
        | ZMPOP 1 k MIN; ZADD k -1 x""",
    ),
    Value(
        "sorted set of one score",
        "",
        "ZADD k 0 e{n}",
        """ZRANGEBYLEX k [e{n} + LIMIT 0 1 | ZREVRANGEBYLEX k [e{n} - LIMIT 0 1 | ZLEXCOUNT k [e{n} + | ZRANK k e{n}
        | ZREMRANGEBYLEX k [e{n} [e{n}; ZADD k 0 e{n}""",
    ),
    Value(
        "geo index",
        "",
        "GEOADD k 1.{n} 2.{n} e{n}",
        """GEOADD k 50 50.{n} x | GEODIST k e1 e{n} | GEOPOS k e{n} | GEOHASH k e{n}
        | GEOSEARCH k FROMMEMBER x BYBOX 1 1 m""",
    ),
    Value("HyperLogLog", "", "PFADD k e{n}", "PFADD k x{n} | PFCOUNT k"),
    Value(
        "stream",
        "XGROUP CREATE k g 0 MKSTREAM",
        "XADD k {n}-1 f v; XREADGROUP GROUP g c STREAMS k >",
        """XLEN k | XRANGE k {n} {n} | XREVRANGE k {n} {n} | XREAD COUNT 1 STREAMS k {n} | XSETID k 99999999-1
        | XADD k * f v | XGROUP CREATE k h {n}; XGROUP DESTROY k h | XGROUP CREATECONSUMER k g c{n}
        | XGROUP DELCONSUMER k g c{n} | XPENDING k g | XPENDING k g {n} + 1 | XPENDING k g - + 1 d
        | XREADGROUP GROUP g c COUNT 1 STREAMS k {n} | XCLAIM k g d 0 {n}-1 | XAUTOCLAIM k g c 0 {n} COUNT 1
        | XINFO STREAM k | XINFO GROUPS k | XINFO CONSUMERS k g | XACK k g {n}-1 | XGROUP SETID k g {n}
        | XREADGROUP GROUP g c COUNT 1 STREAMS k > | XDEL k {n}-1 | XTRIM k MINID 0 | XCFGSET k IDMP-MAXSIZE 100
        | XADD k MAXLEN ~ 99999999 * f v | XIDMPRECORD k producer i{n} 1-1""",
    ),
    Value(
        "array",
        "",
        "ARINSERT k e{n}",
        """ARGET k {n} | ARSET k {n} x | ARDEL k {n}; ARSET k {n} x | ARLEN k | ARCOUNT k | ARNEXT k | ARSEEK k {n}
        | ARINSERT k x | ARGETRANGE k {n} {n} | ARLASTITEMS k 1""",
    ),
    Value(
        "path hash",
        "",
        "PHSET k e{n} FIELDS 1 f 1",
        """PHGET k e{n} f | PHGETALL k e{n} | PHSET k e{n} FIELDS 1 f 2 | PHDEL k e{n}; PHSET k e{n} FIELDS 1 f 1
        | PHPATHEXISTS k e{n} | PHPATHCOUNT k | PHPATHSCAN k 0 | PHSCAN k e{n} 0 | PHPREFIXES k e{n}""",
    ),
    Value(
        "JSON",
        'JSON.SET k $ {{"a":[],"o":{{}},"n":1,"s":"","b":true}}',
        "JSON.ARRAPPEND k $.a {n}; JSON.SET k $.o.e{n} 1",
        """JSON.ARRAPPEND k $.a 1; JSON.ARRPOP k $.a | JSON.ARRPOP k $.a; JSON.ARRAPPEND k $.a 1 | JSON.ARRLEN k $.a
        | JSON.ARRINSERT k $.a -1 1; JSON.ARRPOP k $.a | JSON.OBJLEN k $.o | JSON.STRLEN k $.s | JSON.TYPE k $.o.e{n}
        | JSON.NUMINCRBY k $.a[{n}] 1 | JSON.NUMMULTBY k $.n 1 | JSON.NUMPOWBY k $.n 1 | JSON.STRAPPEND k $.s ""
        | JSON.TOGGLE k $.b | JSON.GET k $.o.e{n} | JSON.SET k $.o.e{n} 2 | JSON.DEBUG MEMORY k $.n""",
    ),
    Value(
        "vector set",
        "",
        "VADD k VALUES 3 {n} 1{n} 500 e{n} EF 10",
        """VCARD k | VDIM k | VINFO k | VISMEMBER k e{n} | VLINKS k e{n} | VEMB k e{n} | VSETATTR k e{n} 1
        | VGETATTR k e{n} | VRANGE k [e{n} + 1 | VRANDMEMBER k | VSIM k ELE e{n} COUNT 1
        | VADD k VALUES 3 {n} 7 9 x; VREM k x | VREM k e{n}; VADD k VALUES 3 {n} 1{n} 500 e{n}""",
        divisor=10,
    ),
    Value("Bloom filter", "BF.RESERVE k 0.01 {bytes}", "", "BF.ADD k e{n} | BF.EXISTS k e{n} | BF.CARD k | BF.INFO k"),
    Value(
        "cuckoo filter",
        "CF.RESERVE k {bytes}",
        "",
        "CF.ADD k e{n} | CF.EXISTS k e{n} | CF.COUNT k e{n} | CF.DEL k e{n} | CF.INFO k | CF.DEBUG k",
    ),
    Value("count-min sketch", "CMS.INITBYDIM k {size} 4", "", "CMS.INCRBY k e{n} 1 | CMS.QUERY k e{n} | CMS.INFO k"),
    Value("top-k", "TOPK.RESERVE k 10 {size} 4 0.9", "", "TOPK.ADD k e{n} | TOPK.QUERY k e{n} | TOPK.INFO k"),
    Value(
        "t-digest",
        "TDIGEST.CREATE k",
        "TDIGEST.ADD k {n}",
        "TDIGEST.ADD k {n} | TDIGEST.MIN k | TDIGEST.MAX k | TDIGEST.INFO k | TDIGEST.RESET k",
    ),
    Value(
        "time series",
        "TS.CREATE k DUPLICATE_POLICY LAST",
        "TS.ADD k {n} {n}",
        "TS.ADD k {n} 1 | TS.MADD k {n} 2 | TS.INCRBY k 1 | TS.DECRBY k 1 | TS.GET k | TS.INFO k | TS.ALTER k "
        "| TS.RANGE k {n} + COUNT 1 | TS.REVRANGE k - {n} COUNT 1 | TS.READ k {n} MAX_COUNT 1 "
        "| TS.NRANGE 1 k {n} + COUNT 1 | TS.NREVRANGE 1 k - {n} COUNT 1 | TS.DEL k {n} {n}",
    ),
    Value(
        "suggestions",
        "",
        "FT.SUGADD k e{n}. 1",
        "FT.SUGADD k e{n}. 2 | FT.SUGGET k e{n}. | FT.SUGLEN k | FT.SUGDEL k e{n}.",
    ),
)

# These create, send, copy or free a whole value, take only numbers, or need another configuration.
EXEMPT = """get getdel getex getset psetex setex cache.get cache.set cache.absent cache.invalidate dump restore
restore-asking copy unlink incr incrby incrbyfloat increx decr decrby cl.throttle bf.reserve cf.reserve cms.initbydim
cms.initbyprob tdigest.create ts.create ts.createrule ts.deleterule clusterscan object|freq"""


def add_arguments(parser: ArgumentParser) -> None:
    options.add_rounds(parser)
    options.add_servers(parser)
    parser.add_argument("--elements", type=options.at_least(SIZE_RATIO), default=1_000_000, help="of the large values")
    parser.add_argument("--all", action="store_true", help="also list the cases that do not grow")


def run(args: Namespace) -> None:
    report = Report(__doc__, args.servers, args.rounds)
    with launch(args.servers[0]) as server:
        if missing := uncovered(server.client):
            raise BenchError(f"no case for {', '.join(missing)}")
    samples: list[tuple[int, dict[str, tuple[float, float]]]] = []
    for _ in report.rounds():
        for column, program in enumerate(args.servers):
            with launch(program) as server:
                for value in VALUES:
                    large = args.elements // value.divisor
                    times = [measure(server.client, value, size) for size in (max(large // SIZE_RATIO, 100), large)]
                    samples.append((column, {case: (times[0][case], times[1][case]) for case in times[0]}))
    growing = {case for _, times in samples for case, (small, large) in times.items() if grows(small, large)}
    for column, times_by_case in samples:
        sample: Sample = {
            Metric(f"{case}, {size} (us)"): us
            for case, pair in times_by_case.items()
            for size, us in zip(("small", "large"), pair, strict=True)
            if args.all or case in growing
        }
        report.add(column, sample)
    report.publish(args)


def grows(small_us: float, large_us: float) -> bool:
    return large_us > GROWTH_MAX * max(small_us, NOISE_US)


def uncovered(client: Client) -> list[str]:
    """The O(1) and O(log N) commands on keys that have no case and are not exempt."""
    cases = [f"{case.strip().lower()} " for value in VALUES for case in value.cases.split("|")]
    return [
        name
        for name in sublinear_commands(client.call("COMMAND", "DOCS"))
        if name not in EXEMPT.split() and not any(case.startswith(f"{name.replace('|', ' ')} ") for case in cases)
    ]


def sublinear_commands(docs: Reply) -> Iterator[str]:
    for name, reply in pairs(docs).items():
        fields = pairs(reply)
        yield from sublinear_commands(fields.get("subcommands"))
        complexity = fields.get("complexity")
        has_keys = "key_spec_index" in repr(fields.get("arguments"))
        if has_keys and isinstance(complexity, bytes) and complexity.startswith((b"O(1)", b"O(log")):
            yield name


def pairs(reply: Reply) -> dict[str, Reply]:
    items = reply if isinstance(reply, list) else []
    return {name.decode(): item for name, item in zip(items[::2], items[1::2], strict=True) if isinstance(name, bytes)}


def measure(client: Client, value: Value, size: int) -> dict[str, float]:
    """The time of each case. A server that lacks the value's type, or a command, has no result for it."""
    client.call("FLUSHALL")
    try:
        client.fill(requests(value.create, size=size, bytes=16 * size))
        client.fill(request for n in range(size if value.add else 0) for request in requests(value.add, n=n))
    except ReplyError as error:
        if "unknown command" in str(error):
            return {}
        raise
    times = {}
    for case in map(str.strip, value.cases.split("|")):
        elements = [size // 4 + call % (size // 2) for call in range(BATCHES * CALLS)]
        with suppress(ReplyError):
            us = min(mean_us(client, case, elements[batch::BATCHES]) for batch in range(BATCHES))
            times[f"{value.name}: `{case.partition(';')[0]}`"] = us
    return times


def mean_us(client: Client, case: str, elements: list[int]) -> float:
    client.call("CONFIG", "RESETSTAT")
    client.fill(request for n in elements for request in requests(case, n=n))
    name, subcommand = case.lower().split()[:2]
    stats = client.info("commandstats")
    line = stats.get(f"cmdstat_{name}|{subcommand}") or stats[f"cmdstat_{name}"]
    return float(re.findall(r"usec_per_call=([\d.]+)", line)[0])


def requests(template: str, **numbers: int) -> list[Request]:
    return [command.split() for command in template.format(**numbers).split(";") if command]
