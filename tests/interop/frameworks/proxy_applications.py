"""The Python applications of proxy.rs and relay.rs. Usage: proxy_applications.py PORT NAME

Each line of input requests one round of work, which is checked and answered with `ok`.
"""

import contextlib
import os
import re
import signal
import sys
import tempfile
from collections.abc import Iterator

from checks import PORT, SECONDS_MAX, eq, process, until


def url(database: int) -> str:
    return f"redis://127.0.0.1:{PORT}/{database}"


def rounds() -> Iterator[int]:
    for number, _ in enumerate(sys.stdin):
        signal.alarm(SECONDS_MAX)
        yield number
        print("ok", flush=True)


@contextlib.contextmanager
def worker(*arguments: str) -> Iterator[None]:
    with tempfile.NamedTemporaryFile("r") as log, process([sys.executable, "-m", *arguments], log.name):
        yield
        eq(re.findall(r".*(?:MOVED|CROSSSLOT|CLUSTERDOWN|ResponseError).*", log.read()), [], "errors of the worker")


def run_counters() -> None:
    """Increments each of many counters once, without retries."""
    import redis
    from redis.backoff import NoBackoff
    from redis.retry import Retry

    client = redis.Redis.from_url(url(0), retry=Retry(NoBackoff(), 0))
    keys = [f"counters:{index}" for index in range(100)]
    disconnections = 0
    for number in rounds():
        pipeline = client.pipeline(transaction=False)
        for key in keys:
            pipeline.hincrby(key, str(number))
        try:
            eq(set(pipeline.execute()), {1}, "the replies to first increments")
        except redis.ConnectionError:
            disconnections += 1
    eq({value for key in keys for value in client.hvals(key)}, {b"1"}, "the counters")
    eq(disconnections <= 3, True, f"at most one of {disconnections} disconnections per crash")


def run_django() -> None:
    from django.conf import settings
    from django.core.cache import caches

    backends = {"default": "django.core.cache.backends.redis.RedisCache", "other": "django_redis.cache.RedisCache"}
    settings.configure(CACHES={name: {"BACKEND": backend, "LOCATION": url(0)} for name, backend in backends.items()})
    for number in rounds():
        values = {f"page:{number}:{index}": [number, index] for index in range(20)}
        for name, backend in backends.items():
            cache = caches[name]
            cache.set_many(values, 600)
            eq(cache.get_many([*values, "absent"]), values, f"{backend}: get_many")
            eq(bool(cache.add(f"visits:{name}", 0)), number == 0, f"{backend}: add")
            eq(cache.incr(f"visits:{name}"), number + 1, f"{backend}: incr")
            eq(cache.touch(f"visits:{name}", 600), True, f"{backend}: touch")
            cache.delete_many(values)
            eq(cache.get_many(values), {}, f"{backend}: delete_many")
        cache = caches["other"]
        with cache.lock(f"lock:{number}"):
            cache.set_many(values)
            eq(sorted(cache.keys("page:*")), sorted(values), "django-redis: keys")
            cache.delete_pattern("page:*", itersize=1000)
            eq(cache.get_many(values), {}, "django-redis: delete_pattern")
    for name, backend in backends.items():
        caches[name].set_many(values)
        caches[name].clear()
        eq(caches[name].get_many(values), {}, f"{backend}: clear")


def run_celery() -> None:
    os.environ.update(CELERY_BROKER_URL=url(1), CELERY_RESULT_BACKEND=url(1))
    from celery import chord

    from proxy_celery import total

    with worker("celery", "--app", "proxy_celery", "worker", "--concurrency", "1"):
        for number in rounds():
            result = chord(total.s([number, index]) for index in range(3))(total.s())
            eq(result.get(timeout=60), 3 * number + 3, "the result of a chord")


def run_rq() -> None:
    from redis import Redis
    from rq import Queue, Worker

    import rq_tasks

    queue = Queue(connection=Redis.from_url(url(2)))
    with worker("rq.cli", "worker", "--quiet", "--url", url(2)):
        for number in rounds():
            # No dependencies: if a failover aborts the WATCH that enqueues a dependent job, RQ retries only at its next
            # maintenance, ten minutes later.
            job = queue.enqueue(rq_tasks.add, number, 1)
            eq(until(job.return_value, "a job completes"), number + 1, "the result of a job")
            until(lambda: Worker.all(queue=queue)[0].get_state() == "idle", "the worker is idle")
        eq((queue.count, queue.failed_job_registry.count), (0, 0), "waiting and failed jobs")


if __name__ == "__main__":
    {"counters": run_counters, "django": run_django, "celery": run_celery, "rq": run_rq}[sys.argv[2]]()
