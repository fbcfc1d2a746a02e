"""The redis-py application: a thread for each client, with the library's default retries. A step counts as a reply."""

import itertools
import json
import random
import sys
import threading
from collections import Counter
from collections.abc import Callable
from concurrent.futures import ThreadPoolExecutor
from typing import Any

import redis  # type: ignore[import-not-found, unused-ignore]

from russet_differential.counts import ClientCounts
from russet_differential.datasets import TTL_SECONDS, payload

# Enough hash tags that the rebalance and the failover each affect some.
TAGS = [f"{{{index}}}" for index in range(16)]
SLOW_SCRIPT = "local sum = 0 for i = 1, 2000000 do sum = sum + i end return 1"


class Application:
    def __init__(self, host: str, port: int, page_count: int, page_bytes: int) -> None:
        self._host, self._port, self._page_count, self._page = host, port, page_count, payload(page_bytes)
        self._stop = threading.Event()

    def run(self) -> dict[str, ClientCounts]:
        with self._connect() as cluster:
            for end in range(self._page_count, 0, -200):
                pipeline = cluster.pipeline()
                for index in range(max(end - 200, 0), end):
                    pipeline.set(f"page:{index}", self._page, ex=TTL_SECONDS)
                pipeline.execute()
        clients = [self.cache, self.pipeline, self.transaction, self.large_mget, self.large_value]
        clients += [self.locks, self.slow_script, self.poller, self.connect_per_request]
        counts = {client.__name__: ClientCounts() for client in clients}
        with ThreadPoolExecutor(len(clients)) as executor:
            futures = [executor.submit(client, self._connect(), counts[client.__name__]) for client in clients]
            try:
                print("ready", flush=True)
                sys.stdin.read()
            finally:
                self._stop.set()
        for future in futures:
            future.result()
        return counts

    def cache(self, cluster: Any, counts: ClientCounts) -> None:
        def step(_: str) -> None:
            key = self._draw_page()
            page = cluster.get(key)
            counts.lookups += 1
            if page is None:
                counts.misses += 1
                cluster.set(key, self._page, ex=TTL_SECONDS)
            elif len(page) != len(self._page):
                counts.errors["wrong value"] += 1

        self._repeat(counts, 0.005, step)

    def pipeline(self, cluster: Any, counts: ClientCounts) -> None:
        def step(_: str) -> None:
            pipeline = cluster.pipeline()
            for _index in range(1000):
                pipeline.get(self._draw_page())
            for _index in range(1000):
                pipeline.set(self._draw_page(), self._page, ex=TTL_SECONDS)
            pipeline.execute()

        self._repeat(counts, 2, step)

    def transaction(self, cluster: Any, counts: ClientCounts) -> None:
        latest: Counter[str] = Counter()

        def step(tag: str) -> None:
            pipeline = cluster.pipeline(transaction=True)
            value, _ = pipeline.incr(f"orders:{tag}").set(f"order:{tag}", self._page).execute()
            counts.lost["writes"] += max(latest[tag] + 1 - value, 0)
            latest[tag] = value

        self._repeat(counts, 0.02, step)

    def large_mget(self, cluster: Any, counts: ClientCounts) -> None:
        def step(tag: str) -> None:
            keys = [f"fragment:{tag}:{index}" for index in range(10)]
            cluster.mset(dict.fromkeys(keys, self._page))
            cluster.mget(keys * 100)

        self._repeat(counts, 1, step)

    def large_value(self, cluster: Any, counts: ClientCounts) -> None:
        value = payload(4 << 20)

        def step(tag: str) -> None:
            cluster.set(f"export:{tag}", value)
            counts.lost["writes"] += cluster.getdel(f"export:{tag}") != value

        self._repeat(counts, 1, step)

    def locks(self, cluster: Any, counts: ClientCounts) -> None:
        locks = {tag: cluster.lock(f"lock:{tag}", timeout=600) for tag in TAGS}
        counts.locks = sum(lock.acquire(blocking=False) for lock in locks.values())
        self._repeat(counts, 0.02, lambda tag: locks[tag].reacquire())
        counts.evicted_locks = counts.locks - sum(lock.owned() for lock in locks.values())

    def slow_script(self, cluster: Any, counts: ClientCounts) -> None:
        self._repeat(counts, 0.2, lambda tag: cluster.eval(SLOW_SCRIPT, 1, tag))

    def poller(self, cluster: Any, counts: ClientCounts) -> None:
        def step(_: str) -> None:
            cluster.info(target_nodes=cluster.ALL_NODES)
            cluster.keys("lock:*", target_nodes=cluster.PRIMARIES)

        self._repeat(counts, 0.5, step)

    def connect_per_request(self, cluster: Any, counts: ClientCounts) -> None:
        def step(_: str) -> None:
            cluster.disconnect_connection_pools()
            cluster.get(self._draw_page())

        self._repeat(counts, 0.05, step)

    def _repeat(self, counts: ClientCounts, pause: float, step: Callable[[str], object]) -> None:
        for tag in itertools.cycle(TAGS):
            try:
                step(tag)
                counts.replies += 1
            except (redis.RedisError, redis.exceptions.RedisClusterException) as error:
                counts.errors[type(error).__name__] += 1
            if self._stop.wait(pause):
                return

    def _connect(self) -> Any:
        return redis.RedisCluster(host=self._host, port=self._port, socket_timeout=10)

    def _draw_page(self) -> str:
        return f"page:{int(self._page_count * random.random() ** 2)}"


if __name__ == "__main__":
    print(json.dumps(Application(sys.argv[1], *map(int, sys.argv[2:])).run(), default=vars))
