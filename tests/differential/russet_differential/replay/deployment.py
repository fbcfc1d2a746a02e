"""A master with its copies, and Redis beside it."""

import itertools
import shutil
import tempfile
from collections.abc import Sequence
from contextlib import ExitStack
from pathlib import Path
from typing import Any

from russet_bench.client import HOST, Client, Reply, Request
from russet_bench.launcher import IMMEDIATE_SYNC, Program, Server, connect, launch, wait_until

from . import fixtures
from .clock import Clock

HOUR = 3600
OPTIONS = ["--enable-debug-command", "yes", "--hz", "200", *IMMEDIATE_SYNC]
AOF = ["--appendonly", "yes", "--appendfsync", "no", "--auto-aof-rewrite-percentage", "0"]
EVENTS = ["--notify-keyspace-events", "AKEmnocSTIV"]

# The master has one value of each pair, and its copies have the other. Each process also has its own hash seed.
SETTINGS = {
    "hash-max-listpack-entries": ("2", "1000"),
    "hash-min-template-entries": ("0", "2"),
    "list-max-listpack-size": ("2", "-2"),
    "list-compress-depth": ("1", "0"),
    "set-max-intset-entries": ("2", "1000"),
    "set-max-listpack-entries": ("2", "1000"),
    "zset-max-listpack-entries": ("2", "1000"),
    "hll-sparse-max-bytes": ("20", "3000"),
    "stream-node-max-entries": ("3", "7"),
    "stream-idmp-duration": ("2000", "100"),
    "stream-idmp-maxsize": ("1", "100"),
    "array-slice-size": ("256", "4096"),
    "json-auto-create-deep-paths": ("yes", "no"),
    "ts-chunk-size-bytes": ("48", "4096"),
    "ts-compaction-policy": ("max:10m:1d", ""),
    "ts-duplicate-policy": ("last", "block"),
    "ts-encoding": ("uncompressed", "compressed"),
    "ts-ignore-max-time-diff": ("5", "0"),
    "ts-ignore-max-val-diff": ("5", "0"),
    "ts-retention-policy": ("100000", "0"),
    "bf-error-rate": ("0.1", "0.01"),
    "bf-initial-size": ("10", "100"),
    "bf-expansion-factor": ("3", "2"),
    "cf-initial-size": ("16", "1024"),
    "cf-bucket-size": ("4", "2"),
    "cf-max-iterations": ("2", "20"),
    "cf-expansion-factor": ("2", "1"),
    "cf-max-expansions": ("2", "32"),
}


class Observed:
    """A server whose keyspace events are recorded."""

    def __init__(self, stack: ExitStack, server: Server) -> None:
        self.client = server.client
        self._subscriber = stack.enter_context(connect(server.port))

    def run(self, requests: Sequence[Request]) -> list[tuple[Reply, list[str]]]:
        """Returns the reply and the events of each request."""
        self._subscriber.call("PSUBSCRIBE", "*")
        replies = self.client.pipeline([one for request in requests for one in (request, ("PUBLISH", "end", "-"))])
        outcomes = [(reply, list(iter(self._next_event, "end -"))) for reply in replies[::2]]
        self._subscriber.call("PUNSUBSCRIBE")
        return outcomes

    def _next_event(self) -> str:
        message: Any = self._subscriber.read()
        return b" ".join(message[2:]).decode()


class Deployment:
    def __init__(self, stack: ExitStack, russet: Program, redis: Program, copies: Program) -> None:
        directory = Path(stack.enter_context(tempfile.TemporaryDirectory(prefix="russet-replay-")))
        self._clock = Clock(directory, "master")
        self._copies_clock = Clock(directory, "copies")

        def start(program: Program, clock: Clock, options: Sequence[str]) -> Server:
            return stack.enter_context(launch(program, [*OPTIONS, *options], prefix=clock.prefix))

        master = start(russet, self._clock, AOF + EVENTS)
        self.master = Observed(stack, master)
        self.redis = Observed(stack, start(redis, self._clock, EVENTS))
        self.replica = start(copies, self._copies_clock, ["--replicaof", HOST, str(master.port)]).client
        self.reader = start(copies, self._copies_clock, []).client
        self.migration_target = start(russet, self._clock, [])
        for client in (self.redis.client, self.reader):
            client.call("DEBUG", "SET-ACTIVE-EXPIRE", 0)
        wait_until("the replica", lambda: self.replica.info("replication")["master_link_status"] == "up")

        self.redis.client.fill([("HSET", "k", 1, 1, 2, 2), ("HEXPIRE", "k", 2000, "FIELDS", 1, 2)])
        self.master.client.call("FUNCTION", "LOAD", fixtures.LIBRARY)
        self._values: dict[str, Any] = {
            "<port>": self.migration_target.port,
            "<payload>": self.redis.client.call("DUMP", "k"),
            "<functions>": self.master.client.call("FUNCTION", "DUMP"),
        }

    def reset(self, sides: Sequence[int], preamble: str) -> None:
        """Empties the servers. `sides` selects the master's value of each of `SETTINGS`."""
        own = [(name, values[side]) for (name, values), side in zip(SETTINGS.items(), sides, strict=True)]
        other = [(name, values[1 - side]) for (name, values), side in zip(SETTINGS.items(), sides, strict=True)]
        self.master.client.call("CONFIG", "SET", "aof-use-rdb-preamble", preamble, *itertools.chain(*own))
        # Redis lacks the settings of modules.
        self.redis.client.pipeline([("CONFIG", "SET", *setting) for setting in own])
        for copy in (self.replica, self.reader):
            copy.call("CONFIG", "SET", *itertools.chain(*other))
            copy.call("CONFIG", "RESETSTAT")
        for client in (self.master.client, self.redis.client, self.migration_target.client):
            client.fill([("FLUSHALL",), ("FUNCTION", "FLUSH"), ("DEBUG", "SET-ACTIVE-EXPIRE", 0)])
        self._clock.set_shift(0)
        self.advance(0)

    def request(self, line: str) -> Request:
        line = line.replace("<later>", str(self._clock.unix_seconds() + 1500))
        return [self._values.get(word, word) for word in line.split(" ")]

    def advance(self, seconds: int) -> None:
        self._clock.set_shift(self._clock.shift_seconds + seconds)
        self._copies_clock.set_shift(self._clock.shift_seconds + HOUR)

    def rewrite(self) -> None:
        def is_done() -> bool:
            info = self.master.client.info("persistence")
            return info["aof_rewrite_in_progress"] == info["aof_rewrite_scheduled"] == "0"

        self.master.client.call("BGREWRITEAOF")
        wait_until("the rewrite", is_done, interval=0.002)

    def replay(self) -> None:
        """Brings both copies up to date, and then gives them the master's time, so that they show the same keys."""
        self.master.client.call("DEBUG", "SET-ACTIVE-EXPIRE", 1)
        offsets = [""]

        def has_expired_all() -> bool:
            offsets.append(self.master.client.info("replication")["master_repl_offset"])
            return offsets[-1] == offsets[-2]

        wait_until("the expiry", has_expired_all, interval=0.015)
        self.master.client.fill([("DEBUG", "SET-ACTIVE-EXPIRE", 0), ("SET", "end", 1), ("WAIT", 1, 0)])
        shutil.rmtree(_aof_directory(self.reader), ignore_errors=True)
        shutil.copytree(_aof_directory(self.master.client), _aof_directory(self.reader))
        self.reader.call("DEBUG", "LOADAOF")
        self._copies_clock.set_shift(self._clock.shift_seconds)


def _aof_directory(client: Client) -> Path:
    reply: Any = client.call("CONFIG", "GET", "dir")
    return Path(reply[1].decode(), "appendonlydir")
