"""Runs the recipe whose source is the first argument against the port in the second."""

import sys
import traceback
from concurrent.futures import ThreadPoolExecutor
from contextlib import suppress
from typing import Any
from unittest import mock

import redis

CALLERS = 20
REQUIRE_REPLICA = "CONFIG SET min-replicas-to-write 1"


def concurrent_misses_share_one_query(client: redis.Redis, read_through: Any, row: str | bytes) -> None:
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


def a_server_without_bypass_still_protects_the_origin(client: redis.Redis, read_through: Any, row: str | bytes) -> None:
    execute = client.execute_command

    def misspell(*request: Any, **options: Any) -> Any:
        return execute(*("UNKNOWN" if word == "BYPASS" else word for word in request), **options)

    with mock.patch.object(client, "execute_command", misspell):
        concurrent_misses_share_one_query(client, read_through, row)


def one_waiter_replaces_a_dead_holder(client: redis.Redis, read_through: Any, row: str | bytes) -> None:
    # SystemExit ends the holder without releasing its lease.
    with suppress(SystemExit):
        read_through(client, "user", sys.exit)
    assert client.info("stats")["leases_active"] == 1
    load = mock.Mock(return_value=row)
    with ThreadPoolExecutor(CALLERS) as pool:
        assert list(pool.map(lambda _: read_through(client, "user", load), range(CALLERS))) == [row] * CALLERS
    assert load.call_count == 1, f"{load.call_count} queries"


def a_full_server_causes_no_wait(client: redis.Redis, read_through: Any, row: str | bytes) -> None:
    client.config_set("maxmemory", 1)
    client.config_resetstat()
    assert read_through(client, "user", lambda: row) == row
    requests = client.info("stats")["keyspace_misses"]
    assert requests <= 2, f"{requests} requests"


def a_failed_fill_returns_the_value(client: redis.Redis, read_through: Any, row: str | bytes) -> None:
    # Without the permission, only the fill fails. Without replicas, the release fails too.
    for refusal, leases in [("ACL SETUSER default -cache.set -cache.absent", 0), (REQUIRE_REPLICA, 1)]:
        for value in (row, None):
            reset(client)

            def load(refusal: str = refusal, value: str | bytes | None = value) -> str | bytes | None:
                client.execute_command(*refusal.split())
                return value

            assert read_through(client, "user", load) == value
            assert client.info("stats")["leases_active"] == leases


def reset(client: redis.Redis) -> None:
    client.execute_command("ACL", "SETUSER", "default", "+@all")
    client.config_set("maxmemory-policy", "noeviction", "maxmemory", 0, "min-replicas-to-write", 0)
    client.flushall()


def main() -> None:
    recipe: dict[str, Any] = {}
    exec(sys.argv[1], recipe)
    failures = []
    for row in ("Ada", b"Ada"):
        client = redis.Redis(port=int(sys.argv[2]), single_connection_client=True, decode_responses=row == "Ada")
        for check in (
            concurrent_misses_share_one_query,
            a_server_without_bypass_still_protects_the_origin,
            one_waiter_replaces_a_dead_holder,
            a_full_server_causes_no_wait,
            a_failed_fill_returns_the_value,
        ):
            reset(client)
            try:
                check(client, recipe["read_through"], row)
            except Exception:
                traceback.print_exc()
                failures.append(check.__name__)
    assert not failures, failures
    print("all checks passed")


main()
