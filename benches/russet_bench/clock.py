"""Advances the wall clock of servers. LRU counts seconds and LFU minutes, so a fast replay would distort both."""

import mmap
import subprocess
import tempfile
import time
from collections.abc import Iterator
from contextlib import contextmanager
from pathlib import Path

from .launcher import Server

# Redis updates its LRU clock in a timer, at this frequency.
HZ = 500


class Clock:
    """The clock of the servers that preload `library`."""

    def __init__(self, library: str, offset: memoryview) -> None:
        self.library, self._offset = library, offset

    def now(self) -> float:
        return time.time() + self._offset[0]

    def advance_to(self, moment: float) -> None:
        if (seconds := int(moment - self.now())) > 0:
            self._offset[0] += seconds
            time.sleep(1.1 / HZ)

    def drives(self, server: Server) -> bool:
        """False for a statically linked server."""
        server.client.call("SET", "probe", 1, "EX", 50)
        self.advance_to(self.now() + 100)
        has_expired = server.client.call("GET", "probe") is None
        server.client.call("DEL", "probe")
        return has_expired


@contextmanager
def driven_clock() -> Iterator[Clock]:
    """Needs a C compiler."""
    with tempfile.TemporaryDirectory(prefix="russet-bench-") as directory:
        library, path, source = f"{directory}/clock.so", Path(directory, "offset"), Path(__file__).with_suffix(".c")
        path.write_bytes(bytes(8))
        subprocess.run(["cc", "-shared", "-fPIC", f'-DOFFSET_FILE="{path}"', "-o", library, str(source)], check=True)
        with path.open("r+b") as file:
            yield Clock(library, memoryview(mmap.mmap(file.fileno(), 8)).cast("q"))
