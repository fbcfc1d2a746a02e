"""Readings of a running server, from the kernel and from INFO."""

import subprocess
import time
from contextlib import suppress
from pathlib import Path
from typing import Protocol

from .launcher import Server
from .memcached import Memcached
from .report import Metric, Sample


class HasProcess(Protocol):
    @property
    def process(self) -> subprocess.Popen[bytes]: ...


class CommandRate:
    """Commands that a server has processed per second since this object was created."""

    def __init__(self, server: Server) -> None:
        self._server = server
        self._first, self._start = commands_processed(self._server), time.monotonic()

    def read(self) -> float:
        return (commands_processed(self._server) - self._first) / (time.monotonic() - self._start)


def commands_processed(server: Server) -> int:
    return int(server.client.info("stats")["total_commands_processed"])


def main_thread_cpu_seconds(server: Server) -> float:
    return int(Path(f"/proc/{server.process.pid}/schedstat").read_text().split()[0]) / 1e9


def cpu_seconds(server: HasProcess) -> float:
    """User and system time of all threads."""
    # The clock ID that clock_getcpuclockid(3) returns on Linux. /proc/PID/stat only counts ticks of 10 ms.
    return time.clock_gettime(~server.process.pid << 3 | 2)


def used_memory(server: Server) -> int:
    return int(server.client.info("memory")["used_memory"])


def evicted_keys(server: Server) -> int:
    return int(server.client.info("stats")["evicted_keys"])


def resident_bytes(server: Server) -> int:
    return _proc_bytes(server.process.pid, "status", "VmRSS:")


def anonymous_bytes(server: Server | Memcached) -> int:
    return _proc_bytes(server.process.pid, "smaps_rollup", "Anonymous:")


def peak_resident_bytes(server: HasProcess) -> int:
    return _proc_bytes(server.process.pid, "status", "VmHWM:")


def peak_anonymous_bytes(server: HasProcess) -> int:
    """Excludes the program's own pages, which the kernel can reclaim."""
    return peak_resident_bytes(server) - _proc_bytes(server.process.pid, "status", "RssFile:")


def anonymous_bytes_with_children(server: Server) -> int:
    """Pages that are shared after a fork count once."""
    pid = server.process.pid
    total = _proc_bytes(pid, "status", "RssAnon:")
    for child in _children(pid):
        # The child may have exited.
        with suppress(OSError):
            total += _proc_bytes(child, "smaps_rollup", "Private_Dirty:")
    return total


def resident_bytes_with_children(server: Server) -> int:
    """Cheap enough to poll: it reads the PSS only while the server has a child."""
    return proportional_bytes(server) if _children(server.process.pid) else resident_bytes(server)


def proportional_bytes(server: Server) -> int:
    """PSS of the server and its children, in which pages shared after a fork count once. Briefly blocks the server."""
    pid = server.process.pid
    total = _proc_bytes(pid, "smaps_rollup", "Pss:")
    for child in _children(pid):
        # The child may have exited.
        with suppress(OSError):
            total += _proc_bytes(child, "smaps_rollup", "Pss:")
    return total


def replication_lag(master: Server, replica: Server) -> float:
    """In bytes; infinite while the link is down."""
    state = replica.client.info("replication")
    if state.get("master_link_status") != "up":
        return float("inf")
    return int(master.client.info("replication")["master_repl_offset"]) - int(state["slave_repl_offset"])


def stall_counters(server: Server) -> Sample:
    """The counters of INFO stalls, which only Russet has. A cause appears only once it has stalled the server."""
    sample: Sample = {}
    for field, text in server.client.info("stalls").items():
        for part in text.split(","):
            name, _, value = part.rpartition("=")
            if value.isdigit():
                sample[Metric(f"`{field}` {name}".rstrip(), 0)] = int(value)
    return sample


def _children(pid: int) -> list[int]:
    return [int(child) for child in Path(f"/proc/{pid}/task/{pid}/children").read_text().split()]


def _proc_bytes(pid: int, file: str, field: str) -> int:
    lines = Path(f"/proc/{pid}/{file}").read_text().splitlines()
    return sum(int(line.split()[1]) * 1024 for line in lines if line.startswith(field))
