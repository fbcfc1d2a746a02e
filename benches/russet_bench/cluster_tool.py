"""Clusters that `russet cluster` forms, on free ports."""

import binascii
import itertools
import re
import subprocess
import tempfile
import time
from collections.abc import Iterable, Iterator
from contextlib import ExitStack, contextmanager
from pathlib import Path

from . import BenchError
from .client import HOST, Request
from .cluster import SLOT_COUNT
from .launcher import Program, Server, free_port, launch, spawn, wait_until

# A drained master must stay a master for the next round.
OPTIONS = ("--cluster-enabled", "yes", "--cluster-allow-replica-migration", "no", "--enable-debug-command", "yes")


@contextmanager
def masters(russet: str, program: Program, count: int, empty_count: int = 0) -> Iterator[list[Server]]:
    """Starts masters with equal shares of the slots, followed by masters without slots."""
    with ExitStack() as stack:
        nodes = [
            stack.enter_context(launch(program, [*OPTIONS, "--cluster-port", str(free_port())]))
            for _ in range(count + empty_count)
        ]
        addresses = list(map(address, nodes))
        run(russet, "cluster", "create", *addresses[:count], "--yes")
        if empty_count:
            run(russet, "cluster", "add-node", addresses[0], *addresses[count:], "--no-rebalance", "--yes")
        yield nodes


def address(node: Server) -> str:
    return f"{HOST}:{node.port}"


def run(*command: str) -> int:
    """Runs a program and returns its peak resident bytes. `wait4` would include those of this process."""
    peak = 0
    with tempfile.NamedTemporaryFile() as log, spawn(command, Path(log.name)) as process:
        while process.poll() is None:
            if found := re.search(r"VmHWM:\s*(\d+)", Path(f"/proc/{process.pid}/status").read_text()):
                peak = int(found[1]) * 1024
            time.sleep(0.01)
        if process.returncode != 0:
            raise BenchError(f"{subprocess.list2cmdline(command)} failed:\n{Path(log.name).read_text()[-2000:]}")
    return peak


def fill(nodes: list[Server], requests: Iterable[Request]) -> None:
    """Routes requests by their first argument, given the slot ranges of a new cluster."""
    remaining = iter(requests)
    while batch := list(itertools.islice(remaining, 1500)):
        slots = [binascii.crc_hqx(str(request[1]).encode(), 0) % SLOT_COUNT for request in batch]
        for index, node in enumerate(nodes):
            first, end = (round(SLOT_COUNT * shard / len(nodes)) for shard in (index, index + 1))
            node.client.fill(request for request, slot in zip(batch, slots, strict=True) if first <= slot < end)


def wait_for_keys(nodes: list[Server], count: int) -> None:
    wait_until(f"exactly {count} keys", lambda: sum(node.client.integer("DBSIZE") for node in nodes) == count)
