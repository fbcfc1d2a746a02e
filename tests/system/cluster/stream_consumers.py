"""Consumers that block in XREADGROUP, through redis-py's RedisCluster and through the proxy port.

usage: stream_consumers.py CLUSTER_PORT PROXY_PORT

No command may fail, and each consumer must receive each entry of its stream once and in order.
"""

import sys
import threading
from concurrent.futures import ThreadPoolExecutor

from redis import Redis
from redis.cluster import RedisCluster

CLUSTER_PORT, PROXY_PORT = map(int, sys.argv[1:])
TAGS = ("a", "b", "c")
is_over = threading.Event()


def connect(kind):
    options = {"host": "127.0.0.1", "decode_responses": True, "socket_timeout": 60}
    if kind == "cluster":
        return RedisCluster(port=CLUSTER_PORT, **options)
    return Redis(port=PROXY_PORT, **options)


def consume(kind, stream):
    """Returns the numbers of the entries that precede the last one."""
    client = connect(kind)
    numbers = []
    while True:
        [(_, entries)] = client.xreadgroup("workers", "worker", {stream: ">"}, block=0)
        for entry_id, fields in entries:
            client.xack(stream, "workers", entry_id)
            if "last" in fields:
                return numbers
            numbers.append(int(fields["number"]))


def main():
    producer = connect("proxy")
    consumers = {f"{{{tag}}}:{kind}": kind for tag in TAGS for kind in ("cluster", "proxy")}
    for stream in consumers:
        producer.xgroup_create(stream, "workers", mkstream=True)
    threading.Thread(target=lambda: sys.stdin.readline() and is_over.set(), daemon=True).start()
    with ThreadPoolExecutor(len(consumers)) as pool:
        results = {stream: pool.submit(consume, kind, stream) for stream, kind in consumers.items()}
        print("writing", flush=True)
        count = 0
        try:
            # The entries are rare, so the consumers are nearly always blocked.
            while not is_over.wait(0.05):
                for stream in consumers:
                    producer.xadd(stream, {"number": count})
                count += 1
        finally:
            for stream in consumers:
                producer.xadd(stream, {"last": 1})
        for stream, result in results.items():
            if result.result() != list(range(count)):
                raise SystemExit(f"{stream} delivered {result.result()} instead of {count} entries")
    print(f"{count * len(consumers)} checks passed")


main()
