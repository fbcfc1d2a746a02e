"""The backends of russet_cache.py, with the settings in CACHE_SETTINGS.

The first line of input runs all checks. Each later line follows the crash of a master, and checks the retries.
"""

import asyncio
import logging
import os
import sys
import threading
from collections.abc import Callable, Iterator
from concurrent.futures import ThreadPoolExecutor
from contextlib import contextmanager
from typing import Any
from unittest import TestCase, mock

import django
import redis
from django.conf import settings
from django.core.cache import cache, caches
from django.db import transaction

from checks import eq, raises, until

CALLERS = 10


def configure() -> None:
    page: dict[str, Any] = {}
    exec(os.environ["CACHE_SETTINGS"], page)
    shown = page["CACHES"]["default"]
    variants = {
        "default": {},
        "short_lease": {"lease_seconds": 2},
        "tiny_lease": {"lease_seconds": 0.05},
        "short_retries": {"retry_seconds": 1},
        "filling": {"fill_in_transactions": True},
        "unused": {"client_name": "connects-during-the-failover"},
    }
    settings.configure(
        CACHES={alias: shown | {"OPTIONS": shown["OPTIONS"] | options} for alias, options in variants.items()},
        DATABASES={"default": {"ENGINE": "django.db.backends.sqlite3", "NAME": ":memory:"}},
    )
    django.setup()
    logging.getLogger("russet_cache").addHandler(logging.NullHandler())


def server() -> Any:
    return cache._cache.get_client(write=True)


def unexpected() -> None:
    raise AssertionError("the callable ran on a hit")


@contextmanager
def intercept(before: Callable[[tuple[Any, ...]], None]) -> Iterator[None]:
    """Calls `before` with each request. An exception replaces the request."""
    execute = type(server()).execute_command

    def intercepted(client: Any, *request: Any, **options: Any) -> Any:
        before(request)
        return execute(client, *request, **options)

    with mock.patch.object(type(server()), "execute_command", intercepted):
        yield


@contextmanager
def full_server() -> Iterator[None]:
    nodes = {"target_nodes": "primaries"} if isinstance(server(), redis.RedisCluster) else {}
    server().config_set("maxmemory-policy", "noeviction", "maxmemory", 1, **nodes)
    yield
    server().config_set("maxmemory", 0, **nodes)


def is_leased(key: str) -> bool:
    _, _, token = server().execute_command("CACHE.GET", cache.make_key(key))
    return token is None


def ordinary_methods_work() -> None:
    cache.set("object", {"a": [1, None], "b": b"\xff"})
    eq((cache.get("object"), cache.get("nope", "default")), ({"a": [1, None], "b": b"\xff"}, "default"), "get")
    eq((cache.add("number", 41), cache.add("number", 1)), (True, False), "add")
    eq((cache.incr("number"), cache.decr("number", 2)), (42, 40), "incr and decr")
    raises(ValueError, lambda: cache.incr("nope"), "incr of a missing key")
    eq((cache.touch("number", 1000), cache.touch("nope")), (True, False), "touch")
    eq((cache.incr_version("number"), cache.get("number", version=2)), (2, 40), "incr_version")
    eq((cache.has_key("object"), cache.delete("object"), cache.delete("object")), (True, True, False), "delete")
    values = {f"many:{number}": number or None for number in range(20)}
    eq(cache.set_many(values, 100), [], "set_many")
    eq(cache.get_many([*values, "nope"]), values, "get_many")
    eq(0 < server().ttl(":1:many:1") <= 100, True, "the timeout of set_many")
    cache.delete_many(list(values)[1:])
    eq(cache.get_many(values), {"many:0": None}, "delete_many")
    cache.set_many(values, 0)
    eq((cache.get_many(values), cache.get_many([])), ({}, {}), "set_many with the timeout 0")
    cache.set_many(values, None)
    cache.clear()
    eq(cache.get_many(values), {}, "clear")


def get_or_set_keeps_values_versions_and_timeouts() -> None:
    for number, value in enumerate([None, 0, 7, False, "", "grüße", b"\xff", {"a": [None]}]):
        key = f"value:{number}"
        results = [cache.get_or_set(key, mock.Mock(return_value=value)), cache.get_or_set(key, unexpected)]
        eq(repr([*results, cache.get(key, "missing")]), repr([value] * 3), "a fill, a hit and get")
    eq(cache.incr("value:2"), 8, "incr of a filled integer")
    eq((cache.get_or_set("plain", 1), cache.get_or_set("plain", 2)), (1, 1), "a plain value")
    eq((cache.get_or_set("plain", lambda: 3, version=2), cache.get("plain", version=2)), (3, 3), "a version")
    eq(200 < server().ttl(":1:value:0") <= 300, True, "the default timeout")
    for timeout, ttls in [(100, range(1, 101)), (None, [-1]), (0, [-2]), (-5, [-2])]:
        eq(cache.get_or_set(f"timeout:{timeout}", lambda: "v", timeout), "v", "the result")
        eq(server().ttl(f":1:timeout:{timeout}") in ttls, True, f"the timeout {timeout}")


def async_methods_work() -> None:
    def overtaken() -> str:
        cache.delete("raced")
        return "old"

    async def run() -> None:
        eq((await cache.aget_or_set("raced", overtaken), await cache.aget("raced")), ("old", None), "a lease")
        results = await asyncio.gather(*(cache.aget_or_set("async", iter([n]).__next__) for n in range(5)))
        eq(len(set(results)), 1, "concurrent tasks")
        await cache.aset("async", 1)
        eq((await cache.aincr("async"), await cache.aadd("async", 5)), (2, False), "aincr and aadd")
        await cache.aset_many({"a": None, "b": 2})
        eq(await cache.aget_many(["a", "b", "c"]), {"a": None, "b": 2}, "aget_many")
        eq((await cache.adelete("async"), await cache.ahas_key("async")), (True, False), "adelete")

    asyncio.run(run())


def stampede(key: str, before: Callable[[tuple[Any, ...]], None] = lambda _: None) -> None:
    """Asserts that concurrent callers share one query, which ends only after all others have polled."""
    pollers = set()
    queries = []

    def note(request: tuple[Any, ...]) -> None:
        if "BYPASS" in request:
            pollers.add(threading.get_ident())
        before(request)

    def load() -> str:
        queries.append(key)
        until(lambda: len(pollers) >= CALLERS - 1, f"the other callers poll {key}", 10)
        return "Ada"

    with intercept(note), ThreadPoolExecutor(CALLERS) as pool:
        results = list(pool.map(lambda _: cache.get_or_set(key, load), range(CALLERS)))
    eq((results, queries), (["Ada"] * CALLERS, [key]), key)


def concurrent_misses_share_one_query() -> None:
    def reject_bypass(request: tuple[Any, ...]) -> None:
        if "BYPASS" in request:
            raise redis.ResponseError("syntax error")

    stampede("hot")
    stampede("without-bypass", reject_bypass)


def one_waiter_replaces_a_dead_holder() -> None:
    # Connecting to a cluster would take up much of the short lease.
    caches["short_lease"].get("orphan")
    server().execute_command("CACHE.GET", ":1:orphan", "LEASE", 2000)
    load = mock.Mock(return_value="Ada")
    with ThreadPoolExecutor(CALLERS) as pool:
        results = list(pool.map(lambda _: caches["short_lease"].get_or_set("orphan", load), range(CALLERS)))
    eq((results, load.call_count), (["Ada"] * CALLERS, 1), "the results and the queries")


def a_write_during_the_query_rejects_the_fill() -> None:
    def load(write: Callable[[], Any]) -> str:
        write()
        return "old"

    eq(cache.get_or_set("deleted", lambda: load(lambda: cache.delete("deleted"))), "old", "the result")
    eq(cache.get_or_set("replaced", lambda: load(lambda: cache.set("replaced", "new"))), "old", "the result")
    eq(cache.get_many(["deleted", "replaced"]), {"replaced": "new"}, "the keys")


def a_slow_callable_is_reported() -> None:
    with TestCase().assertLogs("russet_cache"):
        caches["tiny_lease"].get_or_set("slow", lambda: threading.Event().wait(0.1))
    eq(cache.has_key("slow"), False, "a late fill")


def a_full_server_causes_no_wait() -> None:
    requests: list[tuple[Any, ...]] = []
    with full_server(), intercept(requests.append):
        eq(cache.get_or_set("full", lambda: "Ada"), "Ada", "the result")
    eq([request[0] for request in requests], ["CACHE.GET"] * 2, "the requests")


def failures_release_the_lease() -> None:
    def fail_fill(request: tuple[Any, ...]) -> None:
        if request[0] == "CACHE.SET":
            raise redis.ConnectionError("lost")

    with intercept(fail_fill), TestCase().assertLogs("russet_cache"):
        eq(cache.get_or_set("unfilled", lambda: "Ada"), "Ada", "the result of a failed fill")
    raises(ZeroDivisionError, lambda: cache.get_or_set("failed", lambda: 1 / 0), "the callable's exception")
    raises(TypeError, lambda: cache.get_or_set("unpicklable", threading.Lock), "the serializer's exception")
    eq([is_leased(key) for key in ("unfilled", "failed", "unpicklable")], [False] * 3, "the leases")


def transactions_do_not_fill() -> None:
    cache.set("before", None)
    with transaction.atomic():
        eq(cache.get_or_set("before", unexpected), None, "a hit")
        eq(cache.get_or_set("uncommitted", lambda: 1), 1, "a miss")
        eq(caches["filling"].get_or_set("allowed", lambda: 2), 2, "fill_in_transactions")
    eq(cache.get_or_set("after", lambda: 3), 3, "a miss after the commit")
    eq(cache.get_many(["uncommitted", "allowed", "after"]), {"allowed": 2, "after": 3}, "the keys")


def retries_are_bounded_and_spare_increments() -> None:
    failed = []

    def fail(request: tuple[Any, ...]) -> None:
        if request[0] in ("GET", "INCRBY"):
            failed.append(request[0])
            raise redis.TimeoutError("no reply")

    caches["short_retries"].set("counter", 0)
    with intercept(fail):
        raises(redis.TimeoutError, lambda: caches["short_retries"].get("counter"), "get")
        raises(redis.TimeoutError, lambda: cache.incr("counter"), "incr")
    eq((failed.count("GET") > 1, failed.count("INCRBY")), (True, 1), "the attempts")


def threads_share_a_client() -> None:
    with ThreadPoolExecutor(1) as pool:
        eq(pool.submit(lambda: cache._cache).result() is cache._cache, True, "the client of another thread")


def methods_wait_for_the_new_master() -> None:
    # The key `{b}` is in the first shard of a cluster.
    values = {"{b}:many": 1, "{c}:many": 2, "{a}:many": 3}
    calls: list[tuple[Callable[[], Any], Any]] = [
        (lambda: cache.get_or_set("{b}:fill", lambda: "Ada"), "Ada"),
        (lambda: caches["unused"].get_or_set("{b}:first", lambda: "Ada"), "Ada"),
        (lambda: cache.get("{b}:nope"), None),
        (lambda: cache.set("{b}:set", 1), None),
        (lambda: cache.add("{b}:add", 1), True),
        (lambda: cache.touch("{b}:nope"), False),
        (lambda: cache.delete("{b}:nope"), False),
        (lambda: bool(raises(ValueError, lambda: cache.incr("{b}:nope"), "incr")), True),
        (lambda: cache.set_many(values), []),
        (lambda: cache.get_many(["{b}:nope", "{c}:nope"]), {}),
        (lambda: cache.delete_many(["{b}:nope", "{c}:nope"]), None),
    ]
    with ThreadPoolExecutor(len(calls)) as pool:
        futures = [pool.submit(call) for call, _ in calls]
    eq([future.result() for future in futures], [expected for _, expected in calls], "the results")
    stored = values | {"{b}:fill": "Ada", "{b}:first": "Ada", "{b}:set": 1, "{b}:add": 1}
    eq(cache.get_many(stored), stored, "the keys")
    stampede("{b}:hot")


def main() -> None:
    configure()
    sys.stdin.readline()
    ordinary_methods_work()
    get_or_set_keeps_values_versions_and_timeouts()
    async_methods_work()
    concurrent_misses_share_one_query()
    one_waiter_replaces_a_dead_holder()
    a_write_during_the_query_rejects_the_fill()
    a_slow_callable_is_reported()
    a_full_server_causes_no_wait()
    failures_release_the_lease()
    transactions_do_not_fill()
    retries_are_bounded_and_spare_increments()
    threads_share_a_client()
    print("ok", flush=True)
    for _ in sys.stdin:
        methods_wait_for_the_new_master()
        print("ok", flush=True)


main()
