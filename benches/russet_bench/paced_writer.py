"""A client that writes at a fixed rate beside a measurement."""

import threading
import time
from collections.abc import Callable, Iterable, Iterator
from concurrent.futures import ThreadPoolExecutor
from contextlib import contextmanager

from .client import Request
from .launcher import Server, connect


@contextmanager
def paced_writes(server: Server, interval_seconds: float, batch: Callable[[], Iterable[Request]]) -> Iterator[None]:
    """Sends one batch per interval. Raises the writer's error when the block ends."""

    def write() -> None:
        due = time.monotonic()
        with connect(server.port) as client:
            while not stop.wait((due := due + interval_seconds) - time.monotonic()):
                client.fill(batch())

    stop = threading.Event()
    with ThreadPoolExecutor(1) as executor:
        writer = executor.submit(write)
        try:
            yield
        finally:
            stop.set()
        writer.result()
