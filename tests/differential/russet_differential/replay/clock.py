"""Wall clocks that a test can set while their servers run. They need Linux and a C compiler."""

import struct
import subprocess
import time
from pathlib import Path


class Clock:
    def __init__(self, directory: Path, name: str) -> None:
        library = directory / "shifted_clock.so"
        if not library.exists():
            source = Path(__file__).with_name("shifted_clock.c")
            subprocess.run(["cc", "-shared", "-fPIC", "-o", library, source, "-ldl"], check=True)
        self._file = directory / name
        self._file.write_bytes(bytes(8))
        self.shift_seconds = 0
        # The words that precede a server's command line.
        self.prefix = ["env", f"LD_PRELOAD={library}", f"RUSSET_TEST_CLOCK_FILE={self._file}"]

    def set_shift(self, seconds: int) -> None:
        self.shift_seconds = seconds
        # The servers have mapped the file, so it must not be truncated.
        with self._file.open("r+b") as file:
            file.write(struct.pack("q", seconds))

    def unix_seconds(self) -> int:
        return int(time.time()) + self.shift_seconds
