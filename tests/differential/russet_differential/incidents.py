"""Single incidents that the seeds cannot compose, because each needs its own configuration, data or crash.

An incident runs on one program, and returns the harm that its clients suffered. Russet may suffer `tolerance` more than
the reference.
"""

import json
import math
import os
import tempfile
import time
from collections.abc import Callable, Iterator, Sequence
from contextlib import ExitStack, contextmanager, suppress
from dataclasses import dataclass
from functools import partial
from threading import Timer

from russet_bench import BenchError, probes
from russet_bench.client import HOST, Client, ReplyError, Request, encode
from russet_bench.deployment import is_russet
from russet_bench.launcher import Program, Server, connect, launch, spawn, wait_until

from . import MB

VALUE = b"v" * 1000


@dataclass(frozen=True)
class Incident:
    harm: str
    run: Callable[[Program], float]
    tolerance: float = 0


def check(russet: Program, reference: Program) -> bool:
    """Prints both results of each incident. Returns whether Russet is within the tolerance of all."""
    has_passed = True
    for incident in INCIDENTS:
        reference_harm = incident.run(reference)
        try:
            harm = incident.run(russet)
        except (ReplyError, ConnectionError) as error:
            print(f"the next incident failed on Russet: {error}")
            harm = math.inf
        is_worse = harm > reference_harm + incident.tolerance
        print(f"{'WORSE' if is_worse else 'ok':5} {harm:6.0f} {reference_harm:6.0f}  {incident.harm}", flush=True)
        has_passed &= not is_worse
    return has_passed


def kill_after(requests: Sequence[Request], policy: str, program: Program) -> float:
    """Kills a server at several times after `requests`, while a client increments a counter."""
    lost = 0
    for delay_seconds in (0, 0.001, 0.004, 0.015, 0.05):
        with tempfile.TemporaryDirectory(prefix="russet-differential-") as directory:
            options = ["--dir", directory, "--appendonly", "yes", "--appendfsync", policy]
            with launch(program, options) as server:
                server.client.fill(("SET", key, VALUE) for key in range(3000))
                acknowledged = server.client.integer("INCR", "counter")
                server.client.fill(requests)
                killer = Timer(delay_seconds, server.process.kill)
                killer.start()
                with suppress(ConnectionError):
                    while True:
                        acknowledged = server.client.integer("INCR", "counter")
                killer.join()
            with launch(program, options) as server:
                lost += max(acknowledged - server.client.integer("INCRBY", "counter", 0), 0)
    return lost


def change_bitmap_during_save(program: Program) -> float:
    with launch(program, ["--process-memory-limit", "200mb"] if is_russet(program) else []) as server:
        server.client.call("SETBIT", "bitmap", 128 * MB * 8 - 1, 1)
        server.client.call("BGSAVE")
        peak, deadline, offset = 0, time.monotonic() + 10, 0
        while server.client.info("persistence")["rdb_bgsave_in_progress"] != "0" and time.monotonic() < deadline:
            offset += 1
            server.client.call("SETBIT", "bitmap", offset % 1000 * 8000, 1)
            peak = max(peak, probes.anonymous_bytes_with_children(server))
        return peak / MB


def restart_with_pending_entries(program: Program) -> float:
    with tempfile.TemporaryDirectory(prefix="russet-differential-") as directory:
        with launch(program, ["--dir", directory]) as server:
            server.client.call("XGROUP", "CREATE", "jobs", "group", 0, "MKSTREAM")
            server.client.fill(("XADD", "jobs", "*", "job", number) for number in range(150_000))
            read = ("COUNT", 10, "STREAMS", "jobs", ">")
            server.client.fill(("XREADGROUP", "GROUP", "group", number % 10, *read) for number in range(15_000))
            server.client.call("SAVE")
            before = probes.used_memory(server)
        with launch(program, ["--dir", directory]) as server:
            return 100 * probes.used_memory(server) / before - 100


def queue_compressible_jobs(program: Program) -> float:
    with launch(program, ["--list-compress-depth", "1", "--maxmemory", "40mb"]) as server:
        arguments = [{"name": f"argument{number}", "type": "string", "value": "default"} for number in range(16)]
        jobs = [json.dumps({"id": os.urandom(12).hex(), "arguments": arguments}) for _ in range(80_000)]
        replies = [server.client.pipeline([("LPUSH", "jobs", job) for job in jobs[start::200]]) for start in range(200)]
        return sum(isinstance(reply, ReplyError) for batch in replies for reply in batch)


def read_large_value_under_lfu(program: Program) -> float:
    with launch(program, ["--maxmemory", "30mb", "--maxmemory-policy", "allkeys-lfu"]) as server:
        client, lost = server.client, 0
        for number in range(100):
            # Every other key has been read, so a new key has the lowest count.
            keys = [f"{number}:{key}" for key in range(1000 if number else 30_000)]
            client.fill(request for key in keys for request in [("SET", key, VALUE), ("STRLEN", key)])
            client.call("SET", "page", VALUE * 1000)
            lost += client.integer("STRLEN", "page") == 0
            client.call("DEL", "page")
        return lost


def refill_after_partial_scan(program: Program) -> float:
    with launch(program, ["--maxmemory-policy", "allkeys-lru"]) as server:
        client, count = server.client, 60_000
        client.fill(("SET", f"old:{key}", VALUE[:200]) for key in range(count))
        client.call("CONFIG", "SET", "maxmemory", probes.used_memory(server))
        cursor = b"0"
        while client.integer("DBSIZE") > count / 4:
            reply = client.call("SCAN", cursor, "COUNT", 100)
            assert isinstance(reply, list) and isinstance(reply[0], bytes) and isinstance(reply[1], list)
            cursor = reply[0]
            client.fill(("DEL", key) for key in reply[1] if isinstance(key, bytes))
        # The LRU clock counts seconds.
        time.sleep(2)
        keys = [f"new:{key}" for key in range(count * 82 // 100)]
        client.fill(("SET", key, VALUE[:200]) for key in keys)
        return 100 * (len(keys) - client.integer("EXISTS", *keys)) / max(probes.evicted_keys(server), 1)


def wait_in_pause(program: Program) -> float:
    with launch(program, ["--timeout", "1"]) as server, connect(server.port) as writer:
        server.client.call("CLIENT", "PAUSE", 3000, "WRITE")
        return not _is_answered(writer, ("SET", "key", "value"))


def read_one_large_value(options: Sequence[str], program: Program) -> float:
    with launch(program, ["--maxmemory-clients", "20mb", *options]) as server, _clients(server, 30) as readers:
        server.client.call("SET", "page", os.urandom(4 * MB))
        for reader in readers:
            reader.send(encode(("GET", "page")))
        wait_until("the requests", lambda: server.client.info("stats")["keyspace_hits"] == "30")
        return sum(not _is_answered(reader) for reader in readers)


def saturate_with_unequal_users(program: Program) -> float:
    """The percentage of the replies that a user with 40 of 48 connections does not get."""
    with launch(program) as server, ExitStack() as stack:
        script = "for i = 1, 20000 do end redis.call('INCR', KEYS[1])"
        for user, connections in enumerate([40, 2, 2, 2, 2]):
            server.client.call("ACL", "SETUSER", user, "on", ">password", "~*", "+@all")
            options = f"-h {HOST} -p {server.port} --user {user} -a password -c {connections} -n 1000000000"
            stack.enter_context(spawn(["redis-benchmark", *options.split(), "EVAL", script, "1", str(user)]))
        time.sleep(1)
        server.client.call("FLUSHALL")
        time.sleep(2)
        counts = server.client.pipeline([("INCRBY", user, 0) for user in range(5)])
        heavy, *others = [count for count in counts if isinstance(count, int)]
        return 100 * sum(others) / (heavy + sum(others))


def share_directory(program: Program) -> float:
    with tempfile.TemporaryDirectory(prefix="russet-differential-") as directory:
        options = ["--dir", directory, "--save", "3600 1"]
        with suppress(BenchError), launch(program, options), launch(program, options) as second:
            return not _is_answered(second.client, ("SET", "key", "value"))
        return 1


def pipeline_reads_beyond_query_limit(program: Program) -> float:
    options = ["--client-query-buffer-limit", "1mb", "--maxmemory", "100mb", "--maxmemory-policy", "allkeys-lru"]
    with launch(program, options) as server, connect(server.port) as reader:
        key, count = "k" * 100, 70_000
        server.client.call("SET", key, VALUE)
        with suppress(ConnectionError):
            reader.send(encode(("GET", key)) * count)
        return count - sum(_is_answered(reader) for _ in range(count))


@contextmanager
def _clients(server: Server, count: int) -> Iterator[list[Client]]:
    with ExitStack() as stack:
        yield [stack.enter_context(connect(server.port)) for _ in range(count)]


def _is_answered(client: Client, request: Request = ()) -> bool:
    with suppress(ConnectionError):
        if request:
            client.send(encode(request))
        return not isinstance(client.read(), ReplyError)
    return False


INCIDENTS = [
    *(
        Incident(
            f"writes lost by a kill after {request[0]}, appendfsync {policy}", partial(kill_after, [request], policy)
        )
        for request in [("BGREWRITEAOF",), ("BGSAVE",)]
        for policy in ("everysec", "no", "always")
    ),
    Incident("MB for a bitmap of 128 MB that changes during a save", change_bitmap_during_save, tolerance=25),
    Incident("percent of growth of pending stream entries in a restart", restart_with_pending_entries, tolerance=10),
    Incident("jobs refused with list-compress-depth", queue_compressible_jobs),
    Incident("of 100 values of 1 MB evicted before their first read, under LFU", read_large_value_under_lfu),
    Incident("percent of evictions that hit new keys after a partial SCAN and DEL", refill_after_partial_scan, 5),
    Incident("writers closed as idle in CLIENT PAUSE", wait_in_pause),
    Incident("readers of one value closed by maxmemory-clients", partial(read_one_large_value, [])),
    Incident("the same with I/O threads", partial(read_one_large_value, ["--io-threads", "2"])),
    # Half of the reference's share of 83 %.
    Incident("percent of replies for the users with 8 of 48 connections", saturate_with_unequal_users, tolerance=41),
    Incident("servers that fail beside another in one directory", share_directory),
    Incident("replies lost by a long pipeline with a low query buffer limit", pipeline_reads_beyond_query_limit),
]
