"""Large commands.

One client runs each command once on a million keys or elements (`--elements`) and discards the reply unparsed. The
duration lasts until the reply's last byte. Meanwhile, another process sends PING every millisecond. Scores are
scattered, and the two inputs of ZINTERSTORE have the same members. Valkey has no arrays.
"""

import os
import time
from argparse import ArgumentParser, Namespace
from contextlib import ExitStack, suppress

from .. import BenchError, options
from ..client import Client, ReplyError, Request, encode
from ..launcher import LOAD_CORE, Server, launch
from ..pinger import pinging
from ..report import Metric, Report, Sample, labelled

ELEMENTS_PER_REQUEST = 50_000
ARGETRANGE_MAX = 1_000_000
LONGEST_PING = Metric("PING maximum (ms)")


def add_arguments(parser: ArgumentParser) -> None:
    options.add_servers(parser)
    options.add_rounds(parser)
    options.add_preload(parser)
    options.add_pin(parser)
    parser.add_argument("--elements", type=options.at_least(1), default=1_000_000)


def run(args: Namespace) -> None:
    programs = options.with_preload(args.servers, args.preload)
    report = Report(__doc__, programs, args.rounds)
    with ExitStack() as stack:
        servers = [stack.enter_context(launch(program, pin=args.pin)) for program in programs]
        if args.pin:
            cores = sorted(os.sched_getaffinity(0))
            stack.callback(os.sched_setaffinity, 0, cores)
            os.sched_setaffinity(0, [cores[LOAD_CORE % len(cores)]])
        cases = [prepare(server.client, args.elements) for server in servers]
        for _ in report.rounds():
            for name in max(cases, key=len):
                for column, (server, requests) in enumerate(zip(servers, cases, strict=True)):
                    if name in requests:
                        report.add(column, labelled(name, measure(server, requests[name])))
    report.publish(args)


def prepare(client: Client, count: int) -> dict[str, Request]:
    """Creates the data, and returns the requests that this server supports."""

    def fill(arguments: str) -> None:
        script = f"for n = tonumber(ARGV[1]), ARGV[2] - 1 do redis.call({arguments}) end"
        for start in range(0, count, ELEMENTS_PER_REQUEST):
            client.call("EVAL", script, 0, start, min(start + ELEMENTS_PER_REQUEST, count))

    # Otherwise Valkey frees a result during the next measurement.
    client.call("CONFIG", "SET", "lazyfree-lazy-user-del", "no")
    fill("'SET', 'key:' .. n, 'value'")
    fill("'SADD', 'set', 'member:' .. n")
    fill("'HSET', 'hash', 'field:' .. n, 'value:' .. n")
    fill("'RPUSH', 'list', 'element:' .. n")
    fill(f"'ZADD', 'zset', n * 7919 % {count}, 'member:' .. n")
    fill(f"'ZADD', 'other', n * 104729 % {count}, 'member:' .. n")
    requests: dict[str, Request] = {
        "`KEYS nomatch*`": ("KEYS", "nomatch*"),
        "`KEYS *`": ("KEYS", "*"),
        "SMEMBERS": ("SMEMBERS", "set"),
        "HGETALL": ("HGETALL", "hash"),
        "LRANGE": ("LRANGE", "list", 0, -1),
        "ZRANGE WITHSCORES": ("ZRANGE", "zset", 0, -1, "WITHSCORES"),
    }
    with suppress(ReplyError):
        fill("'ARSET', 'array', n, 'element:' .. n")
        requests["ARGETRANGE"] = ("ARGETRANGE", "array", 0, min(count, ARGETRANGE_MAX) - 1)
    payload = client.call("DUMP", "zset")
    if not isinstance(payload, bytes):
        raise BenchError("DUMP returned no payload")
    requests["DUMP of a sorted set"] = ("DUMP", "zset")
    requests["RESTORE of a sorted set"] = ("RESTORE", "result", 0, payload)
    requests["ZINTERSTORE"] = ("ZINTERSTORE", "result", 2, "zset", "other")
    return requests


def measure(server: Server, request: Request) -> Sample:
    encoded = encode(request)
    with pinging(server) as pings:
        start = time.perf_counter()
        server.client.discard_reply(encoded)
        seconds = time.perf_counter() - start
    server.client.call("DEL", "result")
    return {Metric("duration (ms)", 1): seconds * 1000, LONGEST_PING: pings[LONGEST_PING]}
