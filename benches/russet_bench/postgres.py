"""A private PostgreSQL server with logical replication, and sessions with it through psql."""

import os
import shutil
import signal
import subprocess
import tempfile
from collections.abc import Iterator
from contextlib import contextmanager
from dataclasses import dataclass
from pathlib import Path

from . import BenchError
from .client import HOST
from .launcher import free_port, wait_until

SETTINGS = ("wal_level=logical", "max_slot_wal_keep_size=20GB", "max_wal_size=4GB", "fsync=off")
END_OF_REPLY = "end of reply\n"


@dataclass(frozen=True)
class Postgres:
    programs: Path
    port: int
    psql: subprocess.Popen[str]

    @property
    def url(self) -> str:
        return url_of(self.port)

    def ask(self, sql: str) -> str:
        assert self.psql.stdin and self.psql.stdout
        print(f"{sql};\n\\echo {END_OF_REPLY}", file=self.psql.stdin, flush=True)
        lines = []
        while (line := self.psql.stdout.readline()) != END_OF_REPLY:
            if not line:
                raise BenchError(f"PostgreSQL has refused {sql}")
            lines.append(line)
        return "".join(lines).strip()


def url_of(port: int) -> str:
    return f"postgres://postgres@{HOST}:{port}/postgres"


@contextmanager
def launch_postgres(programs: Path) -> Iterator[Postgres]:
    # PostgreSQL refuses to run as root.
    user = "nobody" if os.geteuid() == 0 else None
    port = free_port()
    with tempfile.TemporaryDirectory(prefix="russet-bench-") as directory:
        if user:
            shutil.chown(directory, user)
        initdb = [str(programs / "initdb"), "-D", directory, "-Upostgres", "-Atrust", "-EUTF8", "--no-locale"]
        subprocess.run(initdb, stdout=subprocess.DEVNULL, check=True, user=user, cwd=directory)
        command = [str(programs / "postgres"), "-D", directory, "-h", HOST, "-p", str(port), "-k", ""]
        command += [f"--{setting}" for setting in SETTINGS]
        with subprocess.Popen(command, stderr=subprocess.DEVNULL, user=user, cwd=directory) as server:
            try:
                is_ready = [str(programs / "pg_isready"), "-q", "-d", url_of(port)]
                wait_until("PostgreSQL to start", lambda: subprocess.run(is_ready, check=False).returncode == 0)
                psql = [str(programs / "psql"), "-XqAt", "-v", "ON_ERROR_STOP=1", url_of(port)]
                with subprocess.Popen(psql, stdin=subprocess.PIPE, stdout=subprocess.PIPE, text=True) as session:
                    yield Postgres(programs, port, session)
            finally:
                server.send_signal(signal.SIGQUIT)
