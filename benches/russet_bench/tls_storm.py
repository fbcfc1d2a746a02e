"""Many TLS clients that connect at once.

They stop at the server's first reply, which has cost it the key exchange and the signature. Finishing a handshake would
take this process several times as long as the server, and spread the storm out.
"""

import os
import socket
import ssl
from contextlib import suppress
from multiprocessing.synchronize import Event

from .client import HOST

HANDSHAKE_RECORD = b"\x16"


def client_context() -> ssl.SSLContext:
    """Accepts the benchmark's self-signed certificate."""
    context = ssl.SSLContext(ssl.PROTOCOL_TLS_CLIENT)
    context.check_hostname, context.verify_mode = False, ssl.CERT_NONE
    # The system's configuration could select a much slower group.
    context.set_ecdh_curve("prime256v1")
    return context


def run(port: int, count: int, started: Event, finished: Event) -> None:
    """Meant for a process of its own, which yields to all others."""
    os.sched_setscheduler(0, os.SCHED_IDLE, os.sched_param(0))
    outgoing = ssl.MemoryBIO()
    with suppress(ssl.SSLWantReadError):
        client_context().wrap_bio(ssl.MemoryBIO(), outgoing).do_handshake()
    hello = outgoing.read()
    clients = [socket.socket() for _ in range(count)]
    started.set()
    for client in clients:
        client.connect((HOST, port))
        client.sendall(hello)
    if all(client.recv(1) == HANDSHAKE_RECORD for client in clients):
        finished.set()
