"""Asynchronous connections that count replies without building them, so that one process can drive hundreds."""

import asyncio
import socket
from collections.abc import Callable, Iterable
from typing import cast

from .counts import ClientCounts

WRITE_BYTES = 1 << 18
SILENCE_SECONDS_MAX = 20
BULK, ARRAY, INTEGER, ERROR = b"$*:-"


class Connection(asyncio.Protocol):
    """Every wait raises `ConnectionError` if the server closes the connection first, or stops serving it."""

    def __init__(self, counts: ClientCounts) -> None:
        self.requests = self.replies = 0
        # These include the elements of arrays.
        self.integers = self.errors = 0
        # The first line of the latest element, such as `+OK` or `$-1`.
        self.last_line = b""
        self._counts = counts
        self._changed = asyncio.Event()
        self._is_open = self._is_writable = True
        self._partial_line = b""
        self._bulk_bytes_left = 0
        self._elements_left = 1

    async def call(self, encoded: bytes, count: int = 1) -> bytes:
        """Sends `count` requests, waits for their replies, and returns `last_line`."""
        await self.send([encoded], count)
        await self.receive()
        return self.last_line

    async def send(self, chunks: Iterable[bytes], count: int) -> None:
        self.requests += count
        for chunk in chunks:
            for start in range(0, len(chunk), WRITE_BYTES):
                if start or len(chunk) > WRITE_BYTES // 4:
                    # A long transfer must not delay the other clients.
                    await asyncio.sleep(0)
                if self.transport.is_closing():
                    raise ConnectionResetError
                self.transport.write(chunk[start : start + WRITE_BYTES])
                await self._wait(lambda: self._is_writable)

    async def receive(self, pending_max: int = 0) -> None:
        self.transport.resume_reading()
        await self._wait(lambda: self.requests - self.replies <= pending_max)

    def stop_reading(self) -> None:
        """Leaves the replies with the server until the next `receive`."""
        if self.transport.is_closing():
            return
        # The kernel would otherwise hold an amount that depends on the machine.
        self.transport.get_extra_info("socket").setsockopt(socket.SOL_SOCKET, socket.SO_RCVBUF, 1 << 17)
        self.transport.pause_reading()

    def connection_made(self, transport: asyncio.BaseTransport) -> None:
        self.transport = cast(asyncio.Transport, transport)
        self.transport.set_write_buffer_limits(0)

    def connection_lost(self, _: Exception | None) -> None:
        self._is_open = False
        self._changed.set()

    def pause_writing(self) -> None:
        self._is_writable = False

    def resume_writing(self) -> None:
        self._is_writable = True
        self._changed.set()

    def data_received(self, data: bytes) -> None:
        data, offset, left, replies = self._partial_line + data, self._bulk_bytes_left, self._elements_left, 0
        while offset <= len(data):
            if left == 0:
                left, replies = 1, replies + 1
            if (end := data.find(b"\r\n", offset)) < 0:
                break
            line = self.last_line = data[offset:end]
            offset, left, kind = end + 2, left - 1, line[0]
            if kind == BULK:
                offset += 0 if line == b"$-1" else int(line[1:]) + 2
            elif kind == ARRAY:
                left += max(int(line[1:]), 0)
            elif kind == INTEGER:
                self.integers += 1
            elif kind == ERROR:
                self.errors += 1
                self._counts.errors[line[1:].partition(b" ")[0].decode()] += 1
        self._partial_line, self._bulk_bytes_left, self._elements_left = data[offset:], max(offset - len(data), 0), left
        self._count_replies(replies)

    def _count_replies(self, count: int) -> None:
        self.replies += count
        self._counts.replies += count
        self._changed.set()

    async def _wait(self, condition: Callable[[], bool]) -> None:
        while not condition():
            if not self._is_open:
                raise ConnectionResetError
            self._changed.clear()
            timer = asyncio.get_running_loop().call_later(SILENCE_SECONDS_MAX, self.transport.abort)
            try:
                await self._changed.wait()
            finally:
                timer.cancel()


class Subscription(Connection):
    """Counts some words in the stream instead of parsing it. Its only requests are one subscription and PING."""

    def __init__(self, counts: ClientCounts, words: Iterable[bytes]) -> None:
        super().__init__(counts)
        self.occurrences = dict.fromkeys(words, 0)
        self._tail = b""

    def data_received(self, data: bytes) -> None:
        def count(word: bytes) -> int:
            # The tail is too short to contain an occurrence that was counted already.
            word += b"\r\n"
            return data.count(word) + (self._tail[1 - len(word) :] + data[: len(word) - 1]).count(word)

        for word in self.occurrences:
            self.occurrences[word] += count(word)
        if self.replies == 0 and data.startswith(b"-"):
            # The subscription was refused, so its messages are lost.
            self.transport.abort()
        elif self.replies < self.requests:
            self._count_replies(count(b"\npong" if self.replies else b"subscribe"))
        self._tail = (self._tail + data[-64:])[-64:]
