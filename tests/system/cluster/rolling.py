"""redis-py's RedisCluster under a mixed load, for which no command may fail."""
import sys
import threading

from redis.cluster import ClusterNode, RedisCluster

is_over = threading.Event()
threading.Thread(target=lambda: sys.stdin.readline() and is_over.set(), daemon=True).start()
nodes = [ClusterNode("127.0.0.1", int(port)) for port in sys.argv[1:]]
counts, failures = [0] * 4, []


def work(number):
    """Writes and reads with a client of its own until the nodes are restarted."""
    cluster = RedisCluster(startup_nodes=nodes, decode_responses=True, socket_timeout=20)
    step = 0
    try:
        while not is_over.is_set():
            step += 1
            tag = f"{{{number}:{step % 100}}}"
            cluster.set(f"{tag}:text", step)
            cluster.incr(f"{tag}:count")
            cluster.rpush(f"{tag}:list", step)
            cluster.hset(f"{tag}:hash", mapping={"step": step, "by": number})
            found = cluster.mget(f"{tag}:text", f"{tag}:none"), cluster.lindex(f"{tag}:list", -1)
            if found != ([str(step), None], str(step)):
                raise ValueError(f"{tag}: {found} after step {step}")
            counts[number] = step
    except Exception as error:
        failures.append(f"client {number}, step {step}: {error!r}")


threads = [threading.Thread(target=work, args=[number]) for number in range(len(counts))]
for thread in threads:
    thread.start()
while min(counts) < 50 and not failures:
    is_over.wait(0.01)
print("writing", flush=True)
for thread in threads:
    thread.join()
if failures:
    raise SystemExit("\n".join(failures))
print(f"{sum(counts)} checks passed")
