"""Many TLS clients that connect at once."""

import os
import select
import socket
import ssl
from contextlib import suppress
from multiprocessing.synchronize import Event

from .client import HOST


def client_context() -> ssl.SSLContext:
    """Accepts the benchmark's self-signed certificate."""
    context = ssl.SSLContext(ssl.PROTOCOL_TLS_CLIENT)
    context.check_hostname, context.verify_mode = False, ssl.CERT_NONE
    return context


def run(port: int, count: int, started: Event, finished: Event) -> None:
    """Connects until every client has received a PONG. Meant for a process of its own, which yields to all others."""
    os.sched_setscheduler(0, os.SCHED_IDLE, os.sched_param(0))
    context = client_context()
    # The first messages are computed in advance, so that they arrive faster than a server can answer them.
    clients = [_Client(context) for _ in range(count)]
    pending = {client.socket.fileno(): client for client in clients}
    started.set()
    with select.epoll() as poll:
        for client in clients:
            client.socket.connect((HOST, port))
            client.flush()
            poll.register(client.socket, select.EPOLLIN)
        while pending:
            for descriptor, _ in poll.poll():
                if pending[descriptor].receive():
                    poll.unregister(descriptor)
                    del pending[descriptor]
    finished.set()


class _Client:
    def __init__(self, context: ssl.SSLContext) -> None:
        self.socket = socket.socket()
        self._incoming, self._outgoing = ssl.MemoryBIO(), ssl.MemoryBIO()
        self._session = context.wrap_bio(self._incoming, self._outgoing)
        self._has_pinged = False
        self._advance()

    def flush(self) -> None:
        self.socket.sendall(self._outgoing.read())

    def receive(self) -> bool:
        """Returns whether the reply has arrived."""
        received = self.socket.recv(1 << 16)
        if not received:
            raise ConnectionError("the server closed a TLS connection")
        self._incoming.write(received)
        is_done = self._advance()
        self.flush()
        return is_done

    def _advance(self) -> bool:
        with suppress(ssl.SSLWantReadError):
            if not self._has_pinged:
                self._session.do_handshake()
                self._session.write(b"PING\r\n")
                self._has_pinged = True
            return self._session.read() == b"+PONG\r\n"
        return False
