"""Clusters in a private network namespace, where every port is free and all traffic is the cluster's."""

import os
import subprocess
import sys
from collections.abc import Iterator, Sequence
from contextlib import ExitStack, contextmanager
from functools import partial

from .client import HOST
from .launcher import IMMEDIATE_SYNC, Program, Server, launch, wait_until

FIRST_PORT = 7000
SLOT_COUNT = 16384
POLL_SECONDS = 0.05


def enter_network_namespace() -> None:
    """Re-executes the benchmark under `unshare`, which requires root."""
    if os.environ.get("RUSSET_OWN_NETWORK") != str(os.getpid()):
        os.environ["RUSSET_OWN_NETWORK"] = str(os.getpid())
        os.execvp("unshare", ["unshare", "--net", sys.executable, *sys.orig_argv[1:]])
    subprocess.run(["ip", "link", "set", "lo", "up"], check=True)


@contextmanager
def launch_nodes(program: Program, count: int, options: Sequence[str] = ()) -> Iterator[list[Server]]:
    """Starts nodes that do not know each other yet."""
    options = ["--cluster-enabled", "yes", *IMMEDIATE_SYNC, *options]
    with ExitStack() as stack:
        nodes = [stack.enter_context(launch(program, options, port=FIRST_PORT + index)) for index in range(count)]
        for epoch, node in enumerate(nodes, 1):
            node.client.call("CLUSTER", "SET-CONFIG-EPOCH", epoch)
        yield nodes


def form(nodes: list[Server], master_count: int | None = None) -> tuple[list[Server], list[Server]]:
    """Makes the first nodes masters, by default half of them, and the rest their replicas. Returns both."""
    master_count = master_count or len(nodes) // 2
    masters, replicas = nodes[:master_count], nodes[master_count:]
    for index, node in enumerate(masters):
        first, end = SLOT_COUNT * index // len(masters), SLOT_COUNT * (index + 1) // len(masters)
        node.client.call("CLUSTER", "ADDSLOTSRANGE", first, end - 1)
    first_bus_port = bus_port(nodes[0])
    for node in nodes[1:]:
        node.client.call("CLUSTER", "MEET", HOST, nodes[0].port, first_bus_port)
    wait_for_field(nodes, "CLUSTER INFO", "cluster_known_nodes", str(len(nodes)))
    for index, node in enumerate(replicas):
        master_id = masters[index % len(masters)].client.text("CLUSTER", "MYID")
        wait_until("a replica to find its master", partial(_try_replicate, node, master_id), interval=POLL_SECONDS)
    wait_for_field(nodes, "CLUSTER INFO", "cluster_state", "ok")
    wait_for_field(replicas, "INFO replication", "master_link_status", "up")
    return masters, replicas


def bus_port(node: Server) -> str:
    own_line = next(line for line in node.client.text("CLUSTER", "NODES").splitlines() if "myself" in line)
    return own_line.split()[1].partition("@")[2].partition(",")[0]


def wait_for_field(nodes: Sequence[Server], command: str, field: str, value: str) -> float:
    def all_agree() -> bool:
        return all(node.client.fields(*command.split()).get(field) == value for node in nodes)

    return wait_until(f"{field}:{value}", all_agree, interval=POLL_SECONDS)


def _try_replicate(node: Server, master_id: str) -> bool:
    return node.client.pipeline([("CLUSTER", "REPLICATE", master_id)]) == [b"OK"]
