"""Fixtures of the suites that use JSON and search. Each suite runs on a single server and on a cluster.

Importing this module restricts the process to 127.0.0.1, so that no library can send telemetry or download a model.
"""

import os
import string
import sys
from typing import Any

import redis

from checks import PORT

HOST = "127.0.0.1"


def _refuse_other_hosts(event: str, arguments: tuple[Any, ...]) -> None:
    if event in ("socket.getaddrinfo", "socket.gethostbyname"):
        host = arguments[0]
    elif event in ("socket.connect", "socket.sendto"):
        host = arguments[1][0]
    else:
        return
    if host != HOST:
        print(f"a library tried to contact {host!r}", file=sys.stderr, flush=True)
        # A library could catch an exception, or make the attempt in a background thread.
        os._exit(1)


sys.addaudithook(_refuse_other_hosts)

server = redis.Redis(host=HOST, port=PORT, decode_responses=True)
IS_CLUSTER = bool(server.info("cluster")["cluster_enabled"])


def connect(**options: Any) -> redis.Redis | redis.RedisCluster:
    return (redis.RedisCluster if IS_CLUSTER else redis.Redis)(host=HOST, port=PORT, **options)


def connect_for_redisvl() -> redis.Redis | redis.RedisCluster:
    """With a cluster client, RedisVL parses only the RESP2 reply of FT.INFO. A single server is tested with RESP3."""
    return connect(protocol=2) if IS_CLUSTER else connect()


def masters_have_keys() -> set[bool]:
    """Returns {True} if every master has keys, and {False} if none has."""
    client = connect()
    masters = [node.redis_connection for node in client.get_primaries()] if IS_CLUSTER else [client]
    return {master.dbsize() > 0 for master in masters}


def embed(text: str) -> list[float]:
    """Counts the letters, in place of an embedding model."""
    return [float(text.count(letter)) for letter in string.ascii_lowercase]


def cosine_similarity(first: str, second: str) -> float:
    def dot(left: str, right: str) -> float:
        return sum(x * y for x, y in zip(embed(left), embed(right), strict=True))

    return dot(first, second) / (dot(first, first) * dot(second, second)) ** 0.5
