"""Runs the recipe whose source is the first argument against the port in the second."""

import sys
from concurrent.futures import ThreadPoolExecutor
from contextlib import suppress
from typing import Any

import redis

CALLERS = 20


def check(client: redis.Redis, read_through: Any, row: str | bytes) -> None:
    client.flushall()
    queries = []

    def load() -> str | bytes:
        queries.append(row)
        # The fill is sent after other callers have found the lease taken.
        while client.info("stats")["keyspace_misses"] < CALLERS:
            pass
        return row

    client.config_resetstat()
    with ThreadPoolExecutor(CALLERS) as pool:
        assert list(pool.map(lambda _: read_through(client, "user", load), range(CALLERS))) == [row] * CALLERS
    assert (queries, client.get("user")) == ([row], row)
    with suppress(ZeroDivisionError):
        read_through(client, "gone", lambda: 1 / 0)
    assert client.info("stats")["leases_active"] == 0
    assert read_through(client, "gone", lambda: None) is None
    assert read_through(client, "gone", lambda: row) is None


def main() -> None:
    recipe: dict[str, Any] = {}
    exec(sys.argv[1], recipe)
    for row in ("Ada", b"Ada"):
        client = redis.Redis(port=int(sys.argv[2]), single_connection_client=True, decode_responses=row == "Ada")
        check(client, recipe["read_through"], row)
    print("all checks passed")


main()
