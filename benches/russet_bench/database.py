"""The interface of a database in the invalidator's benchmark, and a session through that database's own client."""

import subprocess
from collections.abc import Callable
from contextlib import AbstractContextManager
from dataclasses import dataclass
from pathlib import Path
from typing import Protocol

from . import BenchError

END_OF_REPLY = "end of reply"
TRANSACTION_ROWS = 100


@dataclass(frozen=True)
class Session:
    client: subprocess.Popen[str]
    # Makes the client print END_OF_REPLY.
    marker: str

    def ask(self, sql: str) -> str:
        assert self.client.stdin and self.client.stdout
        print(f"{sql};\n{self.marker}", file=self.client.stdin, flush=True)
        lines = []
        while (line := self.client.stdout.readline()) != f"{END_OF_REPLY}\n":
            if not line:
                raise BenchError(f"the database has refused {sql[:200]}")
            lines.append(line)
        return "".join(lines).strip()


@dataclass(frozen=True)
class Consumer:
    process: subprocess.Popen[bytes]
    # Takes the number of rows since the consumer's start, and returns a test of whether it has processed them.
    expect: Callable[[int], Callable[[], bool]]


class Database(Protocol):
    """A private server with the table `items`, whose rows have about 100 bytes."""

    @property
    def url(self) -> str: ...

    @property
    def floor_name(self) -> str: ...

    def ask(self, sql: str) -> str: ...

    def insert(self, rows: int) -> None:
        """Inserts the rows in one transaction."""

    def insert_transactions(self, count: int) -> None:
        """Inserts TRANSACTION_ROWS rows in each."""

    def load(self, commits_per_second: int, directory: Path) -> AbstractContextManager[subprocess.Popen[bytes]]:
        """Updates the rows 2 to 100."""

    def floor(self, directory: Path) -> AbstractContextManager[Consumer]:
        """The database's own reader of its log, which decodes no row."""

    def debezium_properties(self) -> dict[str, object]: ...

    def await_stream(self) -> None: ...

    def forget_streams(self) -> None:
        """Waits until no stream is left, and removes what the server keeps for them."""
