"""Availability zones as network namespaces on one bridge. Call `cluster.enter_network_namespace` first.

The namespaces have no names, so the kernel removes them and their links with their last process.
"""

import ctypes
import os
import subprocess
from collections.abc import Iterator
from contextlib import ExitStack, contextmanager
from dataclasses import dataclass
from functools import partial
from pathlib import Path

from .launcher import spawn, wait_until

BRIDGE = "zones"
BRIDGE_NUMBER = 99


@dataclass(frozen=True)
class Zone:
    name: str
    number: int
    namespace: Path

    @property
    def host(self) -> str:
        return _address(self.number)

    @property
    def prefix(self) -> list[str]:
        """Runs a command in this zone."""
        return ["nsenter", f"--net={self.namespace}"]

    def enter(self) -> None:
        """Moves the calling thread into this zone."""
        with self.namespace.open("rb") as file:
            if ctypes.CDLL(None, use_errno=True).setns(file.fileno(), 0) != 0:
                raise OSError(ctypes.get_errno(), f"cannot enter zone {self.name}")

    def disconnect(self) -> None:
        """Drops all packets from and to this zone. Its link stays up, so no sender gets an error."""
        _ip([], f"link set zone-{self.name} nomaster")

    def connect(self) -> None:
        _ip([], f"link set zone-{self.name} master {BRIDGE} up")


@contextmanager
def create_zones(names: str) -> Iterator[list[Zone]]:
    numbers = [*range(1, len(names) + 1), BRIDGE_NUMBER]
    _ip([], f"link add {BRIDGE} type bridge")
    _configure([], BRIDGE, BRIDGE_NUMBER, numbers)
    with ExitStack() as stack:
        zones = []
        for number, name in enumerate(names, 1):
            holder = stack.enter_context(spawn(["unshare", "--net", "sleep", "infinity"]))
            zone = Zone(name, number, Path(f"/proc/{holder.pid}/ns/net"))
            wait_until("a network namespace", partial(_is_separate, zone.namespace))
            _ip([], f"link add zone-{name} type veth peer name eth0 netns {holder.pid}")
            _ip(zone.prefix, "link set lo up")
            _configure(zone.prefix, "eth0", number, numbers)
            zone.connect()
            zones.append(zone)
        yield zones


def _configure(prefix: list[str], device: str, number: int, all_numbers: list[int]) -> None:
    _ip(prefix, f"link set {device} address {_mac(number)} up")
    _ip(prefix, f"address add {_address(number)}/24 dev {device}")
    # Without permanent entries, failed ARP requests would report a disconnected zone as unreachable.
    for other in all_numbers:
        _ip(prefix, f"neighbor add {_address(other)} lladdr {_mac(other)} dev {device} nud permanent")


def _is_separate(namespace: Path) -> bool:
    return os.readlink(namespace) != os.readlink("/proc/self/ns/net")


def _address(number: int) -> str:
    return f"198.18.0.{number}"


def _mac(number: int) -> str:
    return f"02:00:00:00:00:{number:02x}"


def _ip(prefix: list[str], words: str) -> None:
    subprocess.run([*prefix, "ip", *words.split()], check=True)
