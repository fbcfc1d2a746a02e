"""Leases and rate limits.

Stampede: on a cluster of three masters and three replicas, `--clients` (1,000) clients read one key every 20 ms until
they see the value that follows its expiry. A query of the origin takes 100 ms. CPU time is the server's, per request,
in microseconds. redis-benchmark runs 50 clients on 100,000 keys; values have 64 bytes. The server and the load are
pinned to separate cores. The limiters allow every request, so each call writes its key. The Lua limiter is a minimal
GCRA script on Redis with the same reply. Ratios are computed within each round.
"""

import asyncio
import resource
from argparse import ArgumentParser, Namespace
from collections.abc import Awaitable, Callable
from contextlib import ExitStack
from statistics import fmean

from .. import BenchError, cluster, cluster_tool, options, probes
from ..client import HOST, Argument, encode
from ..launcher import IMMEDIATE_SYNC, Program, Server, free_port, launch
from ..report import Metric, Report, Sample
from .compare import build, identify, newest_reference

# In the slots of the first master.
HOT_KEY = "{b}hot"
ORIGIN_SECONDS, READ_INTERVAL_SECONDS = 0.1, 0.02
KEYS = 100_000
PARTS_PER_ROUND = 4
# Burst, count and period. A token takes a minute, so no key expires during the measurement.
QUOTA = "1000000 1 60"
LUA_LIMITER = """local limit, interval = ARGV[1] + 1, ARGV[3] * 1e6 / ARGV[2]
local time = redis.call('TIME')
local now = time[1] * 1e6 + time[2]
local used = math.max(tonumber(redis.call('GET', KEYS[1]) or 0) - now, 0)
local capacity, wanted = limit * interval, used + interval
if wanted > capacity then
  local remaining = math.floor((capacity - used) / interval)
  return {1, limit, remaining, math.ceil((wanted - capacity) / 1e6), math.ceil(used / 1e6)}
end
redis.call('SET', KEYS[1], now + wanted, 'PX', math.ceil(wanted / 1000))
return {0, limit, math.floor((capacity - wanted) / interval), -1, math.ceil(wanted / 1e6)}"""


class Reader:
    """An application client that reads the hot key through the cache."""

    def __init__(self, streams: tuple[asyncio.StreamReader, asyncio.StreamWriter]) -> None:
        self._input, self.output = streams
        self.origin_queries = 0

    async def with_get(self) -> bytes:
        [value] = await self._call("GET", HOT_KEY)
        if value is None:
            value = await self._query_origin()
            await self._call("SET", HOT_KEY, value)
        return value

    async def with_lease(self) -> bytes:
        _, value, token = await self._call("CACHE.GET", HOT_KEY, "WAIT", 10_000)
        if value is None or token is not None:
            value = await self._query_origin()
        if token is not None:
            await self._call("CACHE.SET", HOT_KEY, value, "TOKEN", token)
        return value

    async def _query_origin(self) -> bytes:
        self.origin_queries += 1
        await asyncio.sleep(ORIGIN_SECONDS)
        return b"new"

    async def _call(self, *request: Argument) -> list[bytes | None]:
        self.output.write(encode(request))
        return await self._read()

    async def _read(self) -> list[bytes | None]:
        """The strings and nulls of one reply."""
        line = (await self._input.readline()).rstrip()
        match line[:1], line[1:]:
            case b"+", status:
                return [status]
            case b"$", b"-1":
                return [None]
            case b"$", length:
                return [(await self._input.readexactly(int(length) + 2))[:-2]]
            case b"*", count:
                return [item for _ in range(int(count)) for item in await self._read()]
        raise BenchError(f"unexpected reply: {line!r}")


Read = Callable[[Reader], Awaitable[bytes]]
STAMPEDES: dict[str, tuple[Read, str]] = {
    "GET and SET": (Reader.with_get, f"SET {HOT_KEY} old PX 500"),
    "CACHE.GET WAIT": (Reader.with_lease, f"CACHE.SET {HOT_KEY} old PX 500"),
    "CACHE.GET with a stale period": (Reader.with_lease, f"CACHE.SET {HOT_KEY} old PX 500 STALE 10000"),
}


def add_arguments(parser: ArgumentParser) -> None:
    options.add_rounds(parser)
    parser.add_argument("--clients", type=options.at_least(1), default=1000, help="of the stampede")
    parser.add_argument("--scale", type=options.scale, default=1.0, help="factor for the number of requests")
    parser.add_argument("--program", help="a Russet executable to use instead of building one")
    parser.add_argument("--redis", help="the Redis executable (default: the newest reference server)")


def run(args: Namespace) -> None:
    _, files_max = resource.getrlimit(resource.RLIMIT_NOFILE)
    resource.setrlimit(resource.RLIMIT_NOFILE, (files_max, files_max))
    russet = Program("Russet", args.program or build())
    redis = identify(args.redis) if args.redis else newest_reference("Redis")
    report = Report(__doc__, [Program("result", russet.path)], args.rounds)
    measure_stampedes(report, russet, args.clients)
    with launch(russet, pin=True) as server, launch(redis, pin=True) as rival:
        server.client.fill(("SET", f"key:{number:012}", "x" * 64) for number in range(KEYS))
        script = rival.client.text("SCRIPT", "LOAD", LUA_LIMITER)
        reads = {
            "GET": (server, "GET key:__rand_int__"),
            "CACHE.GET hit": (server, "CACHE.GET key:__rand_int__"),
            "CACHE.GET WAIT hit": (server, "CACHE.GET key:__rand_int__ WAIT 1000"),
        }
        limiters = {
            f"Lua limiter on {redis.name}": (rival, f"EVALSHA {script} 1 limit:__rand_int__ {QUOTA}"),
            "CL.THROTTLE": (server, f"CL.THROTTLE limit:__rand_int__ {QUOTA}"),
        }
        for cases, pipeline, requests in (
            (reads, 1, 50_000),
            (reads, 16, 500_000),
            (limiters, 1, 30_000),
            (limiters, 16, 100_000),
        ):
            for _ in report.rounds(f"{', '.join(cases)}; pipeline {pipeline}"):
                report.add(0, measure_cpu(cases, pipeline, max(1600, int(args.scale * requests))))
    report.publish(args)


def measure_stampedes(report: Report, russet: Program, clients: int) -> None:
    with ExitStack() as stack:
        node_options = [*cluster_tool.OPTIONS, *IMMEDIATE_SYNC]
        nodes = [
            stack.enter_context(launch(russet, [*node_options, "--cluster-port", str(free_port())])) for _ in range(6)
        ]
        addresses = map(cluster_tool.address, nodes)
        cluster_tool.run(russet.path, "cluster", "create", *addresses, "--replicas", "1", "--yes")
        cluster.wait_for_field(nodes, "CLUSTER INFO", "cluster_state", "ok")
        master = next(node for node in nodes if node.client.pipeline([("GET", HOT_KEY)]) == [None])
        for _ in report.rounds("stampede"):
            for name, (read, store) in STAMPEDES.items():
                queries = asyncio.run(stampede(master, clients, read, store))
                report.add(0, {Metric(f"origin queries, {name}", 0): queries})


async def stampede(master: Server, clients: int, read: Read, store: str) -> int:
    async def read_until_refreshed(reader: Reader) -> None:
        while await read(reader) != b"new":
            await asyncio.sleep(READ_INTERVAL_SECONDS)
        reader.output.close()

    readers = [Reader(await asyncio.open_connection(HOST, master.port)) for _ in range(clients)]
    master.client.call(*store.split())
    await asyncio.gather(*map(read_until_refreshed, readers))
    return sum(reader.origin_queries for reader in readers)


def measure_cpu(cases: dict[str, tuple[Server, str]], pipeline: int, requests: int) -> Sample:
    """The first case is the baseline of the ratios."""

    def request_cpu_us(server: Server, request: str) -> float:
        # `total_commands_processed` would include the commands that the script calls.
        before = probes.cpu_seconds(server)
        server.load(f"-n {requests} -c 50 -P {pipeline} -r {KEYS} {request}")
        return (probes.cpu_seconds(server) - before) / requests * 1e6

    # The cases alternate within a round too, because a machine's speed can change within a second.
    parts = [[request_cpu_us(*case) for case in cases.values()] for _ in range(PARTS_PER_ROUND)]
    times = dict(zip(cases, map(fmean, zip(*parts, strict=True)), strict=True))
    baseline, *others = cases
    sample = {Metric(f"{name}, pipeline {pipeline}", unit="µs"): time for name, time in times.items()}
    return sample | {
        Metric(f"{name} / {baseline}, pipeline {pipeline}"): times[name] / times[baseline] for name in others
    }
