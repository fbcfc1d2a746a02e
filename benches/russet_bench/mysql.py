"""A private MySQL server with a binlog that suits the invalidator."""

import os
import subprocess
import tempfile
from collections.abc import Callable, Iterator
from contextlib import contextmanager
from dataclasses import dataclass
from pathlib import Path

from .client import HOST
from .database import END_OF_REPLY, TRANSACTION_ROWS, Consumer, Session
from .launcher import free_port, spawn, wait_until

OPTIONS = (
    "--gtid-mode=ON",
    "--enforce-gtid-consistency=ON",
    "--binlog-row-metadata=FULL",
    "--sync-binlog=0",
    "--innodb-flush-log-at-trx-commit=2",
    "--innodb-buffer-pool-size=1G",
    "--innodb-redo-log-capacity=2G",
    "--mysqlx=OFF",
)
# The procedure keeps its pace by the clock, so a slow commit does not lower the rate.
SCHEMA = """
CREATE DATABASE shop;
USE shop;
CREATE TABLE items (id bigint AUTO_INCREMENT PRIMARY KEY, price int, name text);
SET cte_max_recursion_depth = 1000000000;
DELIMITER //
CREATE PROCEDURE keep_updating(rate int) BEGIN
  DECLARE due double DEFAULT UNIX_TIMESTAMP(SYSDATE(6));
  DECLARE target int;
  LOOP
    SET target = 2 + FLOOR(RAND() * 99), due = due + 1 / rate;
    UPDATE items SET price = price + 1 WHERE id = target;
    DO SLEEP(GREATEST(0, due - UNIX_TIMESTAMP(SYSDATE(6))));
  END LOOP;
END//
DELIMITER ;
DO 0
"""
LATEST_CONNECTION = "SELECT max(id) FROM performance_schema.processlist"
STREAMS = "SELECT count(*) FROM performance_schema.processlist WHERE command LIKE 'Binlog Dump%'"


@dataclass(frozen=True)
class Mysql:
    programs: Path
    port: int
    session: Session
    floor_name = "mysqlbinlog"

    @property
    def url(self) -> str:
        return f"mysql://root@{HOST}:{self.port}/shop?ssl-mode=DISABLED"

    def ask(self, sql: str) -> str:
        return self.session.ask(sql)

    def insert(self, rows: int) -> None:
        numbers = f"WITH RECURSIVE numbers (n) AS (SELECT 1 UNION ALL SELECT n + 1 FROM numbers WHERE n < {rows})"
        self.ask(f"INSERT INTO items (price, name) {numbers} SELECT n, repeat('n', 80) FROM numbers")

    def insert_transactions(self, count: int) -> None:
        for _ in range(count):
            self.insert(TRANSACTION_ROWS)

    @contextmanager
    def load(self, commits_per_second: int, directory: Path) -> Iterator[subprocess.Popen[bytes]]:
        call = f"CALL shop.keep_updating({commits_per_second})"
        with spawn([*client_of(self.programs / "mysql", self.port), "-e", call]) as process:
            yield process
            # The procedure would outlive its client.
            self.ask(f"KILL {self.ask(LATEST_CONNECTION)}")

    @contextmanager
    def floor(self, directory: Path) -> Iterator[Consumer]:
        def expect(_: int) -> Callable[[], bool]:
            file, offset = self.end_of_log()
            return lambda: (directory / file).exists() and (directory / file).stat().st_size >= offset

        self.ask("FLUSH BINARY LOGS")
        command = [*client_of(self.programs / "mysqlbinlog", self.port), "-R", "--raw", "--stop-never"]
        with spawn(
            [*command, "--connection-server-id=7", f"--result-file={directory}/", self.end_of_log()[0]]
        ) as process:
            self.await_stream()
            yield Consumer(process, expect)

    def end_of_log(self) -> tuple[str, int]:
        file, offset = self.ask("SHOW BINARY LOG STATUS").split("\t")[:2]
        return file, int(offset)

    def debezium_properties(self) -> dict[str, object]:
        return {
            "connector.class": "io.debezium.connector.mysql.MySqlConnector",
            "database.hostname": HOST,
            "database.port": self.port,
            "database.user": "root",
            "database.password": "",
            "database.ssl.mode": "disabled",
            "database.server.id": 8,
            "table.include.list": "shop.items",
            "include.schema.changes": "false",
            "schema.history.internal": "io.debezium.relational.history.MemorySchemaHistory",
        }

    def await_stream(self) -> None:
        wait_until("a stream", lambda: self.ask(STREAMS) == "1")

    def forget_streams(self) -> None:
        # The server notices a closed stream only when it writes to it.
        wait_until("the stream's end", lambda: self.ask(f"FLUSH BINARY LOGS; {STREAMS}") == "0")


def client_of(program: Path, port: int) -> list[str]:
    return [str(program), "--no-defaults", f"-h{HOST}", f"-P{port}", "-uroot", "--ssl-mode=DISABLED"]


@contextmanager
def launch_mysql(programs: Path) -> Iterator[Mysql]:
    port = free_port()
    with tempfile.TemporaryDirectory(prefix="russet-bench-") as directory:
        server = [str(programs / "mysqld"), "--no-defaults", f"--datadir={directory}/data", "--log-error=error.log"]
        server += ["--user=root"] if os.geteuid() == 0 else []
        subprocess.run([*server, "--initialize-insecure"], check=True)
        with spawn([*server, f"--bind-address={HOST}", f"--port={port}", f"--socket={directory}/socket", *OPTIONS]):
            client = [*client_of(programs / "mysql", port), "-BNn"]
            ping = [*client, "-e", "DO 0"]
            wait_until("MySQL to start", lambda: subprocess.run(ping, capture_output=True, check=False).returncode == 0)
            with subprocess.Popen(client, stdin=subprocess.PIPE, stdout=subprocess.PIPE, text=True) as process:
                session = Session(process, f"SELECT '{END_OF_REPLY}';")
                session.ask(SCHEMA)
                yield Mysql(programs, port, session)
