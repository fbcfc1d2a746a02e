"""memcached with one worker thread, as a rival for plain strings."""

import getpass
import shutil
import socket
import subprocess
from collections.abc import Iterator, Sequence
from contextlib import contextmanager, suppress
from dataclasses import dataclass

from . import BenchError
from .client import HOST
from .launcher import Program, free_port, spawn, wait_until


@dataclass(frozen=True)
class Memcached:
    process: subprocess.Popen[bytes]
    port: int

    def run(self, requests: bytes) -> list[bytes]:
        """Sends requests with short replies on a new connection, and returns the lines of the replies."""
        with socket.create_connection((HOST, self.port), timeout=120) as connection:
            connection.sendall(requests + b"quit\r\n")
            with connection.makefile("rb") as reader:
                return reader.read().splitlines()

    def key_count(self) -> int:
        return next(int(line.split()[2]) for line in self.run(b"stats\r\n") if line.startswith(b"STAT curr_items "))


def find() -> Program:
    path = shutil.which("memcached")
    if path is None:
        raise BenchError("memcached is not installed; on Debian, run `apt install memcached`")
    return Program(subprocess.check_output([path, "--version"], text=True).strip(), path)


@contextmanager
def launch(program: Program, megabytes: int, prefix: Sequence[str] = ()) -> Iterator[Memcached]:
    port = free_port()
    # Without CAS values, each item is eight bytes smaller.
    options = f"--listen={HOST} --port={port} --threads=1 --memory-limit={megabytes} --disable-cas"
    with spawn([*prefix, program.path, f"--user={getpass.getuser()}", *options.split()]) as process:
        server = Memcached(process, port)

        def is_ready() -> bool:
            if process.poll() is not None:
                raise BenchError("memcached exited during startup")
            with suppress(ConnectionError):
                return server.key_count() == 0
            return False

        wait_until("memcached to start", is_ready)
        yield server


def encode_set(key: bytes, value: bytes, ttl_seconds: int) -> bytes:
    return b"set %s 0 %d %d\r\n%s\r\n" % (key, ttl_seconds, len(value), value)
