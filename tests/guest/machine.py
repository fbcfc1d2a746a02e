"""Commands, systemd and connections inside the guest that scripts/check-guest boots."""

import subprocess
from collections.abc import Callable
from contextlib import closing
from pathlib import Path

from russet_bench.client import Argument, Client, Reply, ReplyError
from russet_bench.launcher import wait_until

MB = 1 << 20

if "russet.guest" not in Path("/proc/cmdline").read_text().split():
    raise SystemExit("These tests remove packages, containers and data. Run them through scripts/check-guest.")


def run(script: str) -> str:
    """Runs shell commands, which must succeed, and returns their output."""
    result = subprocess.run(
        ["sh", "-ec", script], stdout=subprocess.PIPE, stderr=subprocess.STDOUT, text=True, timeout=1200
    )
    assert result.returncode == 0, f"`{script}` exited with {result.returncode}:\n{result.stdout}"
    return result.stdout.strip()


def unit_property(unit: str, name: str) -> str:
    return run(f"systemctl show --value --property {name} {unit}")


def memory_stat(unit: str) -> dict[str, int]:
    text = Path(f"/sys/fs/cgroup/system.slice/{unit}.service/memory.stat").read_text()
    return {name: int(value) for name, value in map(str.split, text.splitlines())}


def purge_package() -> None:
    run("dpkg --purge russet; rm -rf /etc/russet /var/lib/russet*")


def call(port: int, *request: Argument) -> Reply:
    with closing(Client(port)) as client:
        return client.call(*request)


def field(port: int, name: str, command: str = "INFO") -> str:
    with closing(Client(port)) as client:
        return client.fields(*command.split()).get(name, "")


def wait_for(what: str, condition: Callable[[], bool]) -> None:
    """Polls a condition on servers that may still be starting."""

    def holds() -> bool:
        try:
            return condition()
        except (ConnectionError, ReplyError):
            return False

    wait_until(what, holds, interval=0.5)


def wait_for_field(port: int, name: str, value: object, command: str = "INFO") -> None:
    wait_for(f"{name}:{value} on port {port}", lambda: field(port, name, command) == str(value))
