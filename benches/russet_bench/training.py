"""The workload of `scripts/build-pgo`. The compiler optimizes code that it never runs for size, so it is broad."""

import random
import sys
from collections.abc import Iterator, Sequence
from contextlib import contextmanager

from . import workloads
from .client import Request, encode
from .commands import reference
from .launcher import Program, Server, launch

# The share of each case of `scripts/bench compare` that runs.
SCALE = 0.02
ITEMS = 3000


def main(path: str) -> None:
    program = Program("Russet", path)
    for size, requests in ((500, 100_000), (8000, 20_000)):
        with reference.full_shard(program, size, pin=False) as shard:
            run_strings(shard.master, size, requests)
            shard.wait_for_replica()
            shard.master.client.call("SAVE")
            for node in filter(None, (shard.replica, shard.master)):
                shut_down(node)
    for options in ("--io-threads 2", "--appendonly yes", "--value-compression yes"):
        with started(program, options.split()) as server:
            reference.fill(server, 20_000, 4000)
            run_strings(server, 4000, 20_000)
    for case in workloads.speed_cases().values():
        with started(program, case.server_options) as server:
            requests = int(case.requests * SCALE)
            server.client.fill(case.setup(requests) if case.setup else ())
            for load, count in (*case.warmup, (case.load, case.requests)):
                server.load(f"-n {int(count * SCALE)} {load}")
    with started(program, ["--enable-debug-command", "yes"]) as server:
        server.client.fill(other_types())
        server.client.call("DEBUG", "RELOAD")


def run_strings(server: Server, size: int, requests: int) -> None:
    for load in (reference.reads(size), reference.writes(size)):
        server.load(f"-n {requests // 2} {load}")
        server.load(f"-n {requests} -P 8 {load}")


def other_types() -> Iterator[Request]:
    rng = random.Random(1)
    setup = ["FT.CREATE index PREFIX 1 hash: SCHEMA text TEXT n NUMERIC SORTABLE tag TAG", "TOPK.RESERVE top 10"]
    setup += ["XGROUP CREATE stream group 0 MKSTREAM", "CMS.INITBYDIM counts 1000 4", "TDIGEST.CREATE digest"]
    yield from map(str.split, setup)
    for n in range(ITEMS):
        old, vector = rng.randrange(n + 1), " ".join(f"{rng.random():.3f}" for _ in range(64))
        lines = f"""
            HSET hash:{n} text word{old % 99},word{n % 7} n {old} tag t{n % 9}; HGETALL hash:{old}; HGET hash:{old} n
            FT.SEARCH index word{n % 99} SORTBY n; FT.AGGREGATE index word{n % 99} GROUPBY 1 @tag REDUCE COUNT 0
            JSON.SET json:{n} $ {workloads.JSON}; JSON.GET json:{old}; JSON.NUMINCRBY json:{old} $.nested.x 1
            VADD vectors VALUES 64 {vector} {n}; VSIM vectors ELE {old}; BF.ADD bloom {n}; BF.EXISTS bloom {old}
            CF.ADD cuckoo {n}; CMS.INCRBY counts {old} 1; TOPK.ADD top {old}; TDIGEST.ADD digest {old}; PFADD hll {n}
            XADD stream * n {n}; XREADGROUP GROUP group reader STREAMS stream >; XRANGE stream - + COUNT 10
            ZADD zset {old} m{n}; ZRANGE zset {old} {old + 10} WITHSCORES; ZRANK zset m{old}; ZREM zset m{old}
            SADD set:{n % 9} m{old}; SISMEMBER set:0 m{old}; SINTER set:0 set:1; RPUSH list {n} {old}; LPOP list
            MULTI; SET key:{n} value PX 50; MGET key:{n} key:{old}; EXPIRE key:{old} 9; DEL key:{old}; EXEC
            CACHE.GET key:{n}; CL.THROTTLE limit 9 9 9; SETBIT bits {n * 9} 1; BITCOUNT bits; PUBLISH all {n}; SCAN 0"""
        yield from map(str.split, lines.strip().replace("\n", ";").split(";"))


@contextmanager
def started(program: Program, options: Sequence[str]) -> Iterator[Server]:
    with launch(program, options) as server:
        yield server
        shut_down(server)


def shut_down(server: Server) -> None:
    """A process writes its profile only if it exits normally."""
    server.client.send(encode(("SHUTDOWN", "NOSAVE", "NOW")))
    server.process.wait(timeout=60)


if __name__ == "__main__":
    main(sys.argv[1])
