"""Django cache backends whose `get_or_set` takes a Russet lease. Copy this file into your project.

Needs Django 6.1 and redis-py 8.2. The manual's page "Django" has the settings.
"""

import logging
import time
from collections.abc import Callable, Iterable, Mapping
from contextlib import suppress
from functools import cached_property, wraps
from typing import Any, TypeVar
from urllib.parse import urlsplit

from asgiref.sync import sync_to_async
from django.core.cache.backends.base import DEFAULT_TIMEOUT
from django.core.cache.backends.redis import RedisCache, RedisCacheClient
from django.db import connections
from redis import Redis, RedisCluster, Sentinel, exceptions
from redis.backoff import NoBackoff
from redis.cluster import ClusterNode
from redis.retry import Retry

logger = logging.getLogger(__name__)
T = TypeVar("T")

CACHE_ERRORS = (exceptions.RedisError, exceptions.RedisClusterException)
FAILOVER_ERRORS = (
    exceptions.ClusterError,
    exceptions.ConnectionError,
    exceptions.ReadOnlyError,
    exceptions.RedisClusterException,
    exceptions.TimeoutError,
)


def retried(method: Callable[..., T]) -> Callable[..., T]:
    """Repeats a method of `Client` until the cache is available again, for at most `retry_seconds`."""

    @wraps(method)
    def call(client: "Client", *args: Any, **kwargs: Any) -> T:
        deadline = time.monotonic() + client.retry_seconds
        while True:
            try:
                return method(client, *args, **kwargs)
            except FAILOVER_ERRORS as error:
                if isinstance(error, exceptions.AuthenticationError) or time.monotonic() >= deadline:
                    raise
            time.sleep(0.1)

    return call


class Client(RedisCacheClient):
    """The connections to one server, which all threads of the process share."""

    def __init__(self, servers: list[str], lease_seconds: float = 10, retry_seconds: float = 0, **options: Any) -> None:
        self.lease_seconds = lease_seconds
        self.retry_seconds = retry_seconds
        # The default of redis-py fails the 101st concurrent request.
        options.setdefault("max_connections", 10_000)
        super().__init__(servers, **options)

    def read_through(self, key: str, load: Callable[[], Any], timeout: int | None) -> Any:
        # Waiting for two leases lets one waiter replace a holder that has died.
        deadline = time.monotonic() + 2 * self.lease_seconds
        delay = 0.0
        status, value, token = self.lookup(key)
        while status == b"miss" and not token and time.monotonic() < deadline:
            time.sleep(delay)
            delay = min(2 * delay + 0.005, 0.1)
            try:
                status, value, token = self.lookup(key, "BYPASS")
            except exceptions.ResponseError:  # Russet 0.9.0 lacks BYPASS.
                status, value, token = self.lookup(key)
        if token:
            return self.fill(key, load, timeout, token)
        return load() if value is None else self._serializer.loads(value)

    @retried
    def lookup(self, key: str, *options: str) -> Any:
        lease_ms = int(self.lease_seconds * 1000)
        return self.get_client(key, write=True).execute_command("CACHE.GET", key, "LEASE", lease_ms, *options)

    def fill(self, key: str, load: Callable[[], Any], timeout: int | None, token: bytes) -> Any:
        started = time.monotonic()
        try:
            value = load()
            encoded = self._serializer.dumps(value)
        except BaseException:
            self.release(key, token)
            raise
        if time.monotonic() - started > self.lease_seconds:
            logger.warning("A value is not cached, because %r took longer than lease_seconds", load)
        expiry = () if timeout is None else ("EX", timeout)
        # A fill is not retried, because no token survives a failover.
        try:
            self.get_client(key, write=True).execute_command("CACHE.SET", key, encoded, "TOKEN", token, *expiry)
        except CACHE_ERRORS as error:
            logger.warning("Cannot fill the cache: %s", error)
            self.release(key, token)
        return value

    def release(self, key: str, token: bytes) -> None:
        with suppress(*CACHE_ERRORS):  # The lease also expires by itself.
            self.get_client(key, write=True).execute_command("CACHE.RELEASE", key, token)

    add = retried(RedisCacheClient.add)
    clear = retried(RedisCacheClient.clear)
    delete = retried(RedisCacheClient.delete)
    delete_many = retried(RedisCacheClient.delete_many)
    get = retried(RedisCacheClient.get)
    get_many = retried(RedisCacheClient.get_many)
    has_key = retried(RedisCacheClient.has_key)
    set = retried(RedisCacheClient.set)
    set_many = retried(RedisCacheClient.set_many)
    touch = retried(RedisCacheClient.touch)

    def incr(self, key: str, delta: int) -> Any:
        if not self.has_key(key):
            raise ValueError(f"Key '{key}' not found.")
        # The increment is not retried, because it may have taken effect.
        return self.get_client(key, write=True).incr(key, delta)


class ClusterClient(Client):
    """The connections to a cluster."""

    @cached_property
    def cluster(self) -> RedisCluster:
        nodes = [ClusterNode(host, port) for host, port in addresses(self._servers)]
        # `retried` replaces the library's retries, which would repeat increments.
        options = {"retry": Retry(NoBackoff(), 0), **self._pool_options}
        del options["parser_class"]
        return RedisCluster(startup_nodes=nodes, **options)

    def get_client(self, key: str | None = None, *, write: bool = False) -> RedisCluster:
        return self.cluster

    @retried
    def get_many(self, keys: Iterable[str]) -> dict[str, Any]:
        keys = list(keys)
        pairs = zip(keys, self.cluster.mget_nonatomic(keys), strict=True)
        return {key: self._serializer.loads(value) for key, value in pairs if value is not None}

    @retried
    def set_many(self, data: Mapping[str, Any], timeout: int | None) -> None:
        pipeline = self.cluster.pipeline()
        for key, value in data.items():
            if timeout == 0:
                pipeline.delete(key)
            else:
                pipeline.set(key, self._serializer.dumps(value), ex=timeout)
        pipeline.execute()


class SentinelClient(Client):
    """The connections to the master that the sentinels name."""

    def __init__(
        self, servers: list[str], master_name: str, sentinel_kwargs: dict[str, Any] | None = None, **options: Any
    ) -> None:
        super().__init__(servers, **options)
        timeouts = {name: value for name, value in options.items() if name.startswith("socket_")}
        sentinel = Sentinel(addresses(servers), sentinel_kwargs=timeouts | (sentinel_kwargs or {}))
        self.master: Redis = sentinel.master_for(master_name, **self._pool_options)

    def get_client(self, key: str | None = None, *, write: bool = False) -> Redis:
        return self.master


def addresses(servers: list[str]) -> list[tuple[str, int]]:
    """Parses entries of the form `host:port`."""
    parsed = []
    for server in servers:
        address = urlsplit(f"//{server.strip()}")
        if address.hostname is None or address.port is None or address.username is not None:
            raise ValueError("Each entry of LOCATION must be host:port. Credentials and TLS belong in OPTIONS.")
        parsed.append((address.hostname, address.port))
    return parsed


def is_in_transaction() -> bool:
    opened = (database for database in connections.all(initialized_only=True) if database.connection is not None)
    return any(not database.get_autocommit() for database in opened)


# Django creates a backend for each thread, and under ASGI for each request. Backends with equal settings share a
# client, so that a request does not have to connect and discover the servers.
clients: dict[str, Client] = {}


class RussetCache(RedisCache):
    """The backend for one server, a proxy port or a relay."""

    client_class: type[Client] = Client

    def __init__(self, server: str | list[str], params: dict[str, Any]) -> None:
        super().__init__(server, params)
        self._options: dict[str, Any] = dict(self._options)
        self.fill_in_transactions = self._options.pop("fill_in_transactions", False)

    @cached_property
    def _cache(self) -> Client:
        identity = repr((self.client_class, self._servers, self._options))
        if identity not in clients:
            clients.setdefault(identity, self.client_class(self._servers, **self._options))
            has_atomic_requests = any(database["ATOMIC_REQUESTS"] for database in connections.settings.values())
            if has_atomic_requests and not self.fill_in_transactions:
                logger.warning("With ATOMIC_REQUESTS, get_or_set caches nothing in views; see fill_in_transactions")
        return clients[identity]

    def get_or_set(self, key: str, default: Any, timeout: Any = DEFAULT_TIMEOUT, version: int | None = None) -> Any:
        seconds = self.get_backend_timeout(timeout)
        # A plain value was computed before any lease, and a timeout of 0 stores nothing.
        if not callable(default) or seconds == 0:
            return super().get_or_set(key, default, timeout, version)
        # A transaction may see an old snapshot, or its own uncommitted writes.
        if is_in_transaction() and not self.fill_in_transactions:
            value = self.get(key, self._missing_key, version)
            return default() if value is self._missing_key else value
        return self._cache.read_through(self.make_and_validate_key(key, version), default, seconds)

    async def aget_or_set(
        self, key: str, default: Any, timeout: Any = DEFAULT_TIMEOUT, version: int | None = None
    ) -> Any:
        # Older versions of Django would call `aget` and `aadd`, which take no lease.
        return await sync_to_async(self.get_or_set)(key, default, timeout, version)


class RussetClusterCache(RussetCache):
    """The backend for a cluster. LOCATION lists some of its nodes."""

    client_class = ClusterClient


class RussetSentinelCache(RussetCache):
    """The backend for a master with sentinels. LOCATION lists the sentinels."""

    client_class = SentinelClient
