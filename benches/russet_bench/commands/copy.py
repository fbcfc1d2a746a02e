"""Migration by copying.

`russet migrate --copy` moves one server into three masters and three replicas. Nine keys in ten are random strings of
200 B to 10 KB with TTLs, and the others are small collections. A client changes or deletes 1,000 keys a second until
the tool asks to stop the writers. For comparison, `redis-cli --pipe` loads the same keys from prepared files into one
master after another, beside the same client. After the last round, every key and expiry time is compared.
"""

import binascii
import hashlib
import random
import re
import signal
import subprocess
import tempfile
import time
from argparse import ArgumentParser, Namespace
from contextlib import AbstractContextManager, ExitStack
from pathlib import Path

from .. import BenchError, cluster, options
from ..client import HOST, Request, checked, encode
from ..cluster_tool import address
from ..launcher import IMMEDIATE_SYNC, Server, free_port, launch, spawn, wait_until
from ..paced_writer import paced_writes
from ..report import Metric, Report, Sample

EXPIRE_AT = 4_102_444_800_000
STRING_BYTES = (200, 200, 200, 200, 1000, 1000, 1000, 2000, 10_000)
KEYS_PER_MEGABYTE = 600
# The commands that ElastiCache restricts.
RESTRICTED = "ACL BGREWRITEAOF BGSAVE CONFIG DEBUG MIGRATE MODULE PSYNC REPLICAOF SAVE SHUTDOWN SLAVEOF SYNC"
READS: dict[bytes, Request] = {
    b"string": ["GET"],
    b"hash": ["HMGET", *range(11)],
    b"list": ["LRANGE", 0, -1],
    b"set": ["SORT_RO", "ALPHA"],
    b"zset": ["ZRANGE", 0, -1, "WITHSCORES"],
}


def add_arguments(parser: ArgumentParser) -> None:
    options.add_binary(parser)
    options.add_rounds(parser)
    parser.add_argument("--source", type=options.program, required=True, help="a Redis or Valkey server")
    parser.add_argument("--megabytes", type=options.at_least(1), default=1000)
    parser.add_argument("--restricted", action="store_true", help="hide the commands that managed services forbid")


def run(args: Namespace) -> None:
    report, count = Report(__doc__, [args.binary], args.rounds), args.megabytes * KEYS_PER_MEGABYTE
    managed = ["--notify-keyspace-events", "AE"]
    managed += [word for name in RESTRICTED.split() for word in ("--rename-command", name, f"hidden-{name}")]
    with ExitStack() as stack:
        directory = Path(stack.enter_context(tempfile.TemporaryDirectory(prefix="russet-bench-")))
        source = stack.enter_context(launch(args.source, managed if args.restricted else []))
        node = ["--cluster-enabled", "yes", *IMMEDIATE_SYNC, "--cluster-port"]
        nodes = [stack.enter_context(launch(args.binary, [*node, str(free_port())])) for _ in range(6)]
        masters, files = cluster.form(nodes)[0], write_files(directory, count)
        load([source] * len(files), files)
        for number in report.rounds():
            flush(masters)
            with writing(source, count):
                load_seconds = load(masters, files)
            flush(masters)
            command = [args.binary.path, "migrate", "--copy", address(source), address(masters[0]), "--yes"]
            command += ["--progress-file", str(directory / f"progress-{number}")]
            report.add(0, measure(command, directory / "log", source, count, load_seconds))
        if digests([source]) != digests(masters):
            raise BenchError("the copy differs from the source")
    report.publish(args)


def measure(command: list[str], log: Path, source: Server, count: int, load_seconds: float) -> Sample:
    peaks = [0]

    def has_exited() -> bool:
        peaks.extend(map(int, re.findall(r"VmHWM:\s*(\d+)", Path(f"/proc/{tool.pid}/status").read_text())))
        if tool.poll():
            raise BenchError(f"the copy failed:\n{log.read_text()[-2000:]}")
        return tool.returncode is not None

    with spawn(command, log) as tool:
        with writing(source, count):
            copy_seconds = wait_until("the copy", lambda: has_exited() or "-USR1" in log.read_text(), timeout=3600)
        tool.send_signal(signal.SIGUSR1)
        verify_seconds = wait_until("the verification", has_exited, timeout=3600)
    return {
        Metric("redis-cli --pipe (s)", 1): load_seconds,
        Metric("copy (s)", 1): copy_seconds,
        Metric("speed of the copy / redis-cli --pipe", higher_is_better=True): load_seconds / copy_seconds,
        Metric("verification (s)", 1): verify_seconds,
        Metric("peak RSS of the tool (MB)", 0): max(peaks) / 1024,
    }


def create(index: int) -> Request:
    if index % 10 < len(STRING_BYTES):
        return ("SET", f"string:{index}", random.randbytes(STRING_BYTES[index % 10]), "PXAT", EXPIRE_AT + index)
    kind, command = [("hash", "HSET"), ("list", "RPUSH"), ("set", "SADD"), ("zset", "ZADD")][index // 10 % 4]
    parts = (part for number in range(10) for part in (b"%d" % number, random.randbytes(25).hex().encode()))
    return (command, f"{kind}:{index}", *parts)


def write_files(directory: Path, count: int) -> list[Path]:
    """One file of requests for each master of `cluster.form`."""
    paths = [directory / f"shard-{shard}" for shard in range(3)]
    with ExitStack() as stack:
        files = [stack.enter_context(path.open("wb")) for path in paths]
        for request in map(create, range(count)):
            slot = binascii.crc_hqx(str(request[1]).encode(), 0) % cluster.SLOT_COUNT
            files[(3 * slot + 2) // cluster.SLOT_COUNT].write(encode(request))
    return paths


def load(servers: list[Server], files: list[Path]) -> float:
    start = time.monotonic()
    for server, path in zip(servers, files, strict=True):
        with path.open("rb") as file:
            command = ["redis-cli", "-h", HOST, "-p", str(server.port), "--pipe"]
            subprocess.run(command, stdin=file, capture_output=True, check=True)
    return time.monotonic() - start


def flush(masters: list[Server]) -> None:
    for master in masters:
        master.client.fill([("FLUSHALL", "SYNC"), ("WAIT", 1, 60_000)])


def writing(source: Server, count: int) -> AbstractContextManager[None]:
    def batch() -> list[Request]:
        deleted, *changed = (create(random.randrange(count)) for _ in range(20))
        return [("DEL", deleted[1]), *changed]

    return paced_writes(source, 0.02, batch)


def digests(servers: list[Server]) -> dict[bytes, bytes]:
    found = {}
    for server in servers:
        reply = server.client.call("KEYS", "*")
        keys = [key for key in reply if isinstance(key, bytes)] if isinstance(reply, list) else []
        for batch in (keys[first : first + 500] for first in range(0, len(keys), 500)):
            reads = [(key, READS[key.partition(b":")[0]]) for key in batch]
            values = server.client.pipeline([(read[0], key, *read[1:]) for key, read in reads])
            times = server.client.pipeline([("PEXPIRETIME", key) for key in batch])
            for key, value, expire_at in zip(batch, values, times, strict=True):
                content = value if isinstance(value, bytes) else repr(checked(value)).encode()
                found[key] = hashlib.sha1(content).digest() + repr(checked(expire_at)).encode()
    return found
