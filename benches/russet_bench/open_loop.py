"""An open-loop load: requests start on a schedule, whether or not earlier ones have been answered.

Independent clients take turns. Each has one connection, closes it at a timeout, and reconnects for its next request.
Alternatively, all requests share one unbounded pool, and open a connection only if none is idle.
"""

import itertools
import select
import socket
import time
from collections import deque
from collections.abc import Sequence
from dataclasses import dataclass

from .client import HOST, encode

TIMEOUT_SECONDS = 0.25
PROBE_INTERVAL_SECONDS = 0.1
PROBE = encode(("INFO",))
OPERATOR_HOST = "127.0.0.2"


@dataclass
class Call:
    connection: socket.socket
    unsent: bytes
    start: float
    is_probe: bool
    # None while no successful reply has arrived.
    duration: float | None = None

    def is_in_time(self) -> bool:
        return self.duration is not None and self.duration <= TIMEOUT_SECONDS


class OpenLoop:
    def __init__(self, port: int, requests: Sequence[bytes], client_count: int) -> None:
        """The requests are sent in rotation. Each reply must arrive in one segment. Zero clients means a pool."""
        self._port, self._requests = port, itertools.cycle(requests)
        self._poll = select.epoll()
        self._is_pool = client_count == 0
        # None stands for a client without a connection.
        self._idle: deque[socket.socket | None] = deque([None] * client_count)
        self._by_descriptor: dict[int, Call] = {}
        self._by_deadline: deque[Call] = deque()

    def close(self) -> None:
        for connection in [*filter(None, self._idle), *(call.connection for call in self._by_descriptor.values())]:
            connection.close()
        self._poll.close()

    def run(self, rate: float, seconds: float) -> tuple[list[Call], list[Call]]:
        """Returns the calls that it started, and those of an operator who connects for each INFO and has no timeout.

        Unfinished calls continue during the next run.
        """
        calls: list[Call] = []
        probes: list[Call] = []
        start = time.monotonic()
        while (now := time.monotonic()) < start + seconds:
            # A call counts from its scheduled time, so a generator that falls behind flatters no server.
            while (due := start + len(calls) / rate) <= now:
                calls.append(self._start(next(self._requests), due, is_probe=False))
                self._by_deadline.append(calls[-1])
            if start + len(probes) * PROBE_INTERVAL_SECONDS <= now:
                probes.append(self._start(PROBE, now, is_probe=True))
            for descriptor, _ in self._poll.poll(0.001):
                if descriptor in self._by_descriptor:
                    self._advance(self._by_descriptor[descriptor])
            while self._by_deadline and self._by_deadline[0].start + TIMEOUT_SECONDS < now:
                call = self._by_deadline.popleft()
                if call.duration is None:
                    self._abort(call)
        return calls, probes

    def _start(self, request: bytes, start: float, *, is_probe: bool) -> Call:
        connection = None
        if self._idle and not is_probe:
            connection = self._idle.pop() if self._is_pool else self._idle.popleft()
        if connection is None:
            connection = socket.socket(type=socket.SOCK_STREAM | socket.SOCK_NONBLOCK)
            if is_probe:
                connection.bind((OPERATOR_HOST, 0))
            connection.connect_ex((HOST, self._port))
            self._poll.register(connection, select.EPOLLIN | select.EPOLLOUT | select.EPOLLET)
        call = self._by_descriptor[connection.fileno()] = Call(connection, request, start, is_probe)
        self._advance(call)
        return call

    def _advance(self, call: Call) -> None:
        try:
            if call.unsent:
                call.unsent = call.unsent[call.connection.send(call.unsent) :]
                return
            reply = call.connection.recv(1 << 16)
        except BlockingIOError:
            return
        except OSError:
            reply = b""
        if reply and not reply.startswith(b"-"):
            call.duration = time.monotonic() - call.start
        if call.duration is None or call.is_probe:
            self._abort(call)
        else:
            del self._by_descriptor[call.connection.fileno()]
            self._idle.append(call.connection)

    def _abort(self, call: Call) -> None:
        if self._by_descriptor.pop(call.connection.fileno(), None) and not self._is_pool and not call.is_probe:
            self._idle.append(None)
        call.connection.close()
