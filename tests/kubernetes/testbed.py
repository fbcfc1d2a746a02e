"""The addresses, directories and processes of the namespaces that tests/kubernetes/run creates."""

import json
import os
import subprocess
import time
from collections.abc import Callable
from pathlib import Path
from typing import Any

from russet_bench import BenchError

Resource = dict[str, Any]

if "RUSSET_TESTBED" not in os.environ:
    raise SystemExit("These tests change the network and mounts. Run them through scripts/check-guest kubernetes.")

HERE = Path(__file__).resolve().parent
REPOSITORY = HERE.parents[1]
STATE = Path(os.environ["RUSSET_TESTBED"])
NODE_IMAGE = Path(os.environ["RUSSET_NODE_IMAGE"])
RUN, LOGS = STATE / "run", STATE / "logs"

# The control plane, the registry and the clients have this address.
GATEWAY = "198.18.0.1"
POD_NETWORK, SERVICE_NETWORK = "198.19.0.0/17", "198.19.128.0/24"
ZONE_LABEL = "topology.kubernetes.io/zone"
TIMEOUT_SECONDS = 900
# This many seconds of the host are one second in a guest; see slow_clock.c.
SLOWDOWN = 3


class CommandError(BenchError):
    """A program exited with a failure."""


def create_network() -> None:
    """Creates the bridge of the nodes. The namespace has no other interface, and no default route."""
    assert [link["ifname"] for link in json.loads(run("ip", "-json", "link", "show", "up")) if link] == []
    (RUN / "resolv.conf").write_text(f"nameserver {GATEWAY}\nsearch cluster.local\noptions ndots:5\n")
    shell(f"""
        mount --bind resolv.conf /etc/resolv.conf
        ip link set lo up
        ip link add nodes address 02:00:00:00:00:01 type bridge
        ip address add {GATEWAY}/24 dev nodes
        ip link set nodes up""")


def run(*command: object, stdin: str = "") -> str:
    words = [str(word) for word in command]
    result = subprocess.run(words, input=stdin, capture_output=True, text=True, cwd=RUN)
    if result.returncode:
        raise CommandError(f"`{' '.join(words)}` exited with {result.returncode}:\n{result.stdout}{result.stderr}")
    return result.stdout.strip()


def shell(script: str) -> str:
    return run("sh", "-ec", script)


def spawn(name: str, *command: object) -> int:
    """Starts a daemon that outlives the caller, and returns its process ID."""
    script = f'setsid "$@" </dev/null >>"{LOGS}/{name}.log" 2>&1 & echo $!'
    return int(run("sh", "-c", script, "-", *command))


def kubectl(*arguments: object, stdin: str = "") -> str:
    return run("kubectl", *arguments, stdin=stdin)


def resources(kind: str, *arguments: str) -> list[Resource]:
    items: list[Resource] = json.loads(kubectl("get", kind, "--output=json", *arguments))["items"]
    return items


def create(resource: Resource) -> None:
    kubectl("create", "--validate=false", "--filename=-", stdin=json.dumps({"apiVersion": "v1"} | resource))


def is_ready(resource: Resource) -> bool:
    """Whether a pod or a node is ready, and not being deleted."""
    conditions = {one["type"]: one["status"] for one in resource["status"].get("conditions", [])}
    return conditions.get("Ready") == "True" and "deletionTimestamp" not in resource["metadata"]


def wait_for(what: str, condition: Callable[[], object], timeout_seconds: int = TIMEOUT_SECONDS) -> None:
    """Polls until the condition is true and raises no error."""
    deadline = time.monotonic() + timeout_seconds
    while True:
        cause = None
        try:
            if condition():
                return
        except (AssertionError, BenchError, OSError) as error:
            cause = error
        if time.monotonic() > deadline:
            raise TimeoutError(f"timed out after {timeout_seconds} s waiting for {what}") from cause
        time.sleep(3)
