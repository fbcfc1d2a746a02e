"""redis-py's RedisCluster: one client object writes and reads while a master dies and a replica takes over."""
import sys
import threading
import time

from redis.cluster import ClusterNode, RedisCluster
from redis.exceptions import RedisError

TAGS = "bca"
ROUNDS = 50

has_failed_over = threading.Event()
threading.Thread(target=lambda: sys.stdin.readline() and has_failed_over.set(), daemon=True).start()

nodes = [ClusterNode("127.0.0.1", int(port)) for port in sys.argv[1:]]
cluster = RedisCluster(startup_nodes=nodes, decode_responses=True, socket_timeout=5)
safe = {}
before, after = dict.fromkeys(TAGS, 0), dict.fromkeys(TAGS, 0)


def write(tag, number):
    """Writes values with one tag. Answers whether a replica has them."""
    cluster.hset(f"{{{tag}}}:py:hash", str(number % 100), number)
    cluster.zadd(f"{{{tag}}}:py:ranks", {f"m{number % 100}": number})
    cluster.mget(f"{{{tag}}}:py:{number - 3}", f"{{{tag}}}:py:none")
    # WAIT speaks of its own connection's writes: both commands go out together.
    owner = cluster.get_redis_connection(cluster.get_node_from_key(tag))
    return owner.pipeline(transaction=False).set(f"{{{tag}}}:py:{number}", number).wait(1, 100).execute()[1] >= 1


number = 0
last_error = None
is_told = False
end = time.monotonic() + 50
while min(after.values()) < ROUNDS:
    if time.monotonic() > end:
        raise SystemExit(f"stuck at {before} and {after}: {last_error!r}")
    counts = after if has_failed_over.is_set() else before
    for tag in TAGS:
        number += 1
        try:
            if write(tag, number):
                safe[f"{{{tag}}}:py:{number}"] = str(number)
                counts[tag] += 1
        except RedisError as error:
            last_error = error
    if not is_told and min(before.values()) >= ROUNDS:
        is_told = True
        print("writing", flush=True)

for key, value in safe.items():
    found = cluster.get(key)
    if found != value:
        raise SystemExit(f"{key} was at a replica, and is {found!r}")
print(f"{len(safe)} checks passed")
