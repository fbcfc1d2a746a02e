"""Starts servers and redis-benchmark. Every process and directory lasts as long as its `with` block."""

import csv
import os
import re
import shutil
import socket
import subprocess
import tempfile
import time
from collections.abc import Callable, Iterator, Sequence
from contextlib import AbstractContextManager, closing, contextmanager, suppress
from dataclasses import dataclass
from functools import cache
from pathlib import Path

from . import BenchError
from .client import HOST, Client, ReplyError

SERVER_CORE, LOAD_CORE = 0, 1
IMMEDIATE_SYNC = ("--repl-diskless-sync-delay", "0")
BUS_WAIVER = ("--cluster-bus-port-protected-mode", "no")


@dataclass(frozen=True)
class Program:
    """A server executable, its name in reports, and a library for LD_PRELOAD."""

    name: str
    path: str
    preload: str | None = None
    # False for a second build of Russet, which has a column but no part in the ratios.
    is_rival: bool = True

    def executable(self) -> str:
        found = shutil.which(self.path) or shutil.which(os.path.abspath(self.path))
        if found is None:
            raise BenchError(f"{self.path} is not an executable file")
        return found

    def arguments(self, host: str, port: int, directory: str, options: Sequence[str]) -> list[str]:
        waiver = BUS_WAIVER if "--cluster-enabled" in options and needs_bus_waiver(self.executable()) else ()
        return ["--bind", host, "--port", str(port), "--save", "", "--dir", directory, *waiver, *options]


@cache
def needs_bus_waiver(executable: str) -> bool:
    """Whether the server refuses a cluster bus without TLS even on loopback, as Redis does from 8.12 on."""
    banner = subprocess.run([executable, "--version"], capture_output=True, text=True, check=False, timeout=60).stdout
    version = re.match(r"Redis server v=(\d+)\.(\d+)", banner)
    return version is not None and (int(version[1]), int(version[2])) >= (8, 12)


class LoadError(BenchError):
    """redis-benchmark failed, as it does on the first error reply."""


@dataclass(frozen=True)
class Server:
    process: subprocess.Popen[bytes]
    port: int
    client: Client
    is_pinned: bool

    def load(self, arguments: str) -> dict[str, float]:
        """Runs redis-benchmark to completion and returns its columns, such as `rps` and `p99_latency_ms`."""
        result = subprocess.run(
            self._load_command(arguments), capture_output=True, errors="replace", check=False, timeout=3600
        )
        # Warnings may precede the table.
        rows = [row for row in csv.reader(result.stdout.splitlines()) if len(row) > 1]
        if result.returncode != 0 or len(rows) < 2:
            raise LoadError(f"redis-benchmark failed: {result.stderr.strip()}")
        # Columns are matched from the right: the first holds the command, whose quotes and commas are not escaped.
        names = rows[0][1:]
        return dict(zip(names, map(float, rows[-1][-len(names) :]), strict=True))

    @contextmanager
    def background_load(self, arguments: str) -> Iterator[subprocess.Popen[bytes]]:
        with spawn(self._load_command(f"-n 2000000000 {arguments}")) as process:
            yield process
            if process.poll() is not None:
                raise LoadError("redis-benchmark exited during the measurement")

    def _load_command(self, arguments: str) -> list[str]:
        prefix = pinned_to(LOAD_CORE) if self.is_pinned else []
        words = arguments.split()
        if "-n" in words and "-P" in words:
            # redis-benchmark can fail if it stops in the middle of a pipeline.
            count_at, pipeline = words.index("-n") + 1, int(words[words.index("-P") + 1])
            words[count_at] = str(max(1, int(words[count_at]) // pipeline) * pipeline)
        return [*prefix, "redis-benchmark", "-h", HOST, "-p", str(self.port), "--csv", *words]


@contextmanager
def launch(
    program: Program,
    options: Sequence[str] = (),
    *,
    host: str = HOST,
    port: int = 0,
    pin: bool = False,
    prefix: Sequence[str] = (),
    parent_directory: str | None = None,
) -> Iterator[Server]:
    """Starts a server without persistence. `pin` gives the server one core and its load another."""
    executable = program.executable()
    port = port or free_port()
    _require_available(port)
    with tempfile.TemporaryDirectory(
        prefix="russet-bench-", dir=parent_directory, ignore_cleanup_errors=True
    ) as directory:
        log = Path(directory, "log")
        command = [*prefix, *(pinned_to(SERVER_CORE) if pin else []), executable]
        command += program.arguments(host, port, directory, options)
        with spawn(command, log, program.preload) as process:

            def is_ready() -> bool:
                if process.poll() is not None:
                    raise BenchError(f"{program.name} exited during startup:\n{log.read_text(errors='replace')}")
                with suppress(ConnectionError, ReplyError), connect(port, host) as probe:
                    return probe.call("PING") == b"PONG"
                return False

            wait_until(f"{program.name} to start", is_ready)
            with connect(port, host) as client:
                yield Server(process, port, client, pin)


@contextmanager
def spawn(
    command: Sequence[str], log: Path = Path(os.devnull), preload: str | None = None
) -> Iterator[subprocess.Popen[bytes]]:
    environment = {**os.environ, "LD_PRELOAD": preload} if preload else None
    with log.open("wb") as output, subprocess.Popen(command, stdout=output, stderr=output, env=environment) as process:
        try:
            yield process
        finally:
            process.kill()


def connect(port: int, host: str = HOST) -> AbstractContextManager[Client]:
    return closing(Client(port, host=host))


def free_port() -> int:
    """Reserves a port for a server that has yet to start.

    The port is left in TIME_WAIT, so the system assigns it to no other socket for a minute. A server can still listen
    on it, because it sets SO_REUSEADDR.
    """
    with socket.create_server((HOST, 0)) as listener, socket.create_connection(listener.getsockname()):
        accepted, _ = listener.accept()
        # The side that closes first enters TIME_WAIT.
        accepted.close()
        return int(listener.getsockname()[1])


def _require_available(port: int) -> None:
    """Keeps a benchmark from writing to an unrelated server."""
    with socket.socket() as probe:
        probe.setsockopt(socket.SOL_SOCKET, socket.SO_REUSEADDR, 1)
        try:
            probe.bind((HOST, port))
        except (OSError, OverflowError) as error:
            raise BenchError(f"port {port} is not available: {error}") from error


def pinned_to(core: int) -> list[str]:
    """A command prefix. `core` indexes the cores that this process may use."""
    allowed = sorted(os.sched_getaffinity(0))
    return ["taskset", "-c", str(allowed[core % len(allowed)])]


def wait_until(what: str, condition: Callable[[], bool], *, timeout: float = 180, interval: float = 0.02) -> float:
    """Polls the condition and returns the elapsed seconds."""
    start = time.monotonic()
    while not condition():
        if time.monotonic() - start > timeout:
            raise BenchError(f"timed out after {timeout} s waiting for {what}")
        time.sleep(interval)
    return time.monotonic() - start
