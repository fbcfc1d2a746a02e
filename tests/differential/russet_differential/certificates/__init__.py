"""Compares Russet with Redis on keys and certificates from real tools: for clients, replicas and the cluster bus."""

import subprocess
import tempfile
from collections import Counter
from collections.abc import Callable, Sequence
from contextlib import ExitStack, suppress
from dataclasses import dataclass
from fnmatch import fnmatchcase
from pathlib import Path

from russet_bench import BenchError
from russet_bench.client import HOST, Client
from russet_bench.launcher import IMMEDIATE_SYNC, Program, free_port, launch, wait_until

from . import recipes

LINK_SECONDS = 15
START_ATTEMPTS = 3


@dataclass(frozen=True)
class Node:
    client: Client
    tls_port: int
    bus_port: int


def check(russet: Program, redis: Program, pattern: str) -> bool:
    totals: Counter[str] = Counter()
    for name, recipe in recipes.RECIPES.items():
        if not fnmatchcase(name, pattern):
            continue
        with tempfile.TemporaryDirectory(prefix="russet-certificates-") as path:
            directory = Path(path)
            _make_files(directory, name, recipe)
            totals[_judge(russet, redis, directory, name)] += 1
    print(", ".join(f"{count} {verdict}" for verdict, count in totals.items()) or "no recipe matches")
    return bool(totals) and not totals["worse"]


def _make_files(directory: Path, name: str, recipe: str) -> None:
    script = f"{recipes.PRELUDE}\n{recipe}\n{recipes.EPILOGUE}"
    result = subprocess.run(["sh", "-c", script], cwd=directory, capture_output=True, text=True, check=False)
    if result.returncode != 0:
        raise BenchError(f"{name}: {result.stderr[-500:]}\nThe recipes need: apt install {recipes.PACKAGES}")


def _judge(russet: Program, redis: Program, directory: Path, name: str) -> str:
    failure = _first_failure(russet, redis, directory)
    if failure is None:
        return "working"
    log = (directory / "log").read_text()
    if _first_failure(redis, redis, directory) is not None:
        return "failing on Redis too"
    if name in recipes.UNSUPPORTED and recipes.UNSUPPORTED[name] in log.partition("Server initialized")[0]:
        return "unsupported and named in the log"
    warnings = [line for line in log.splitlines() if " # " in line]
    print(f"{name}: {failure} fails", *warnings[:2], sep="\n    ", flush=True)
    return "worse"


def _first_failure(program: Program, redis: Program, directory: Path) -> str | None:
    """Connects a client and a Redis server to `program`, and `program` to that server."""
    log = ["--logfile", str(directory / "log")]
    with ExitStack() as stack:
        try:
            own = _start(stack, program, directory, log)
            peer = _start(stack, redis, directory, [])
        except BenchError:
            return "the start"
        if not _serves_client(own, directory):
            return "a client"
        if not _replicates(own, peer):
            return "the link to a master"
        if not _replicates(peer, own):
            return "the link from a replica"
        cluster = ["--cluster-enabled", "yes", "--tls-cluster", "yes"]
        own = _start(stack, program, directory, cluster + log)
        peer = _start(stack, redis, directory, cluster)
        # Only Russet has this directive, so an error is ignored.
        own.client.pipeline([("CONFIG", "SET", "tls-cluster-allow-legacy-certs", "yes")])
        return None if _meet(own, peer) else "the bus"


def _start(stack: ExitStack, program: Program, directory: Path, options: Sequence[str]) -> Node:
    """Another process can take a port before the server binds it, so a failed start is repeated."""
    for _ in range(START_ATTEMPTS - 1):
        with suppress(BenchError):
            return _start_once(stack, program, directory, options)
    return _start_once(stack, program, directory, options)


def _start_once(stack: ExitStack, program: Program, directory: Path, options: Sequence[str]) -> Node:
    tls_port = free_port()
    bus_port = free_port()
    tls = ["--tls-port", str(tls_port), "--cluster-port", str(bus_port), "--tls-replication", "yes"]
    tls += ["--tls-cert-file", str(directory / "node.crt"), "--tls-ca-cert-file", str(directory / "ca.crt")]
    tls += ["--tls-key-file", str(directory / "node.key"), "--tls-key-file-pass", recipes.PASS_PHRASE]
    server = stack.enter_context(launch(program, [*tls, *IMMEDIATE_SYNC, "--hz", "100", *options]))
    return Node(server.client, tls_port, bus_port)


def _serves_client(node: Node, directory: Path) -> bool:
    command = f"openssl s_client -quiet -verify_return_error -connect {HOST}:{node.tls_port} -CAfile root.crt"
    command += f" -cert node.crt -cert_chain node.crt -key node.key -pass pass:{recipes.PASS_PHRASE}"
    requests = b"PING\r\nQUIT\r\n"
    result = subprocess.run(command.split(), cwd=directory, input=requests, capture_output=True, check=False)
    return b"+PONG" in result.stdout


def _replicates(replica: Node, master: Node) -> bool:
    """Whether the master receives the request for a sync. The servers need not read each other's RDB version."""
    replica.client.call("REPLICAOF", HOST, master.tls_port)
    has_asked = _becomes_true(lambda: "cmdstat_psync" in master.client.info("commandstats"))
    wait_until("the promotion", lambda: replica.client.pipeline([("REPLICAOF", "NO", "ONE")]) == [b"OK"])
    return has_asked


def _meet(first: Node, second: Node) -> bool:
    def has_pong(node: Node) -> bool:
        return "cluster_stats_messages_pong_received" in node.client.fields("CLUSTER", "INFO")

    first.client.call("CLUSTER", "MEET", HOST, second.tls_port, second.bus_port)
    return _becomes_true(lambda: has_pong(first) and has_pong(second))


def _becomes_true(condition: Callable[[], bool]) -> bool:
    try:
        wait_until("a link", condition, timeout=LINK_SECONDS)
    except BenchError:
        return False
    return True
