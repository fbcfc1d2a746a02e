"""A cluster of three masters and three replicas, and the routine operations on it.

Russet is administered with `russet cluster`, and Valkey (9.1 or later) with the valkey-cli beside its executable. Both
use atomic slot migration. Every operation returns once it is complete, and raises `BenchError` if it fails.
"""

import shutil
import tempfile
from collections.abc import Iterator, Sequence
from contextlib import ExitStack, contextmanager
from functools import cache
from pathlib import Path

from . import BenchError, cluster_tool
from .client import Client
from .cluster import POLL_SECONDS, wait_for_field
from .cluster_tool import address
from .launcher import IMMEDIATE_SYNC, Program, Server, free_port, launch, wait_until

SHARD_COUNT = 3
# A server abandons a manual failover after 5 s.
FAILOVER_TIMEOUT_SECONDS = 15


class Deployment:
    def __init__(self, program: Program, servers: Sequence[Server]) -> None:
        """The last three of the servers remain outside the cluster until an operation adds them."""
        *self.nodes, self._new_replica, self.fourth_master, self._fourth_replica = servers
        self.servers = servers
        self._is_russet = is_russet(program)
        self._tool = program.path if self._is_russet else _find_cli(program)
        self._seed = address(self.nodes[0])
        addresses = list(map(address, self.nodes))
        if self._is_russet:
            self._run("create", *addresses, "--replicas", "1")
        else:
            self._run("create", *addresses, "--cluster-replicas", "1")
        self.wait_until_settled()

    def masters(self) -> list[Server]:
        return [node for node in self.nodes if _is_master(node)]

    def replicas(self) -> list[Server]:
        masters = self.masters()
        return [node for node in self.nodes if node not in masters]

    def save(self) -> None:
        for node in self.nodes:
            node.client.call("BGSAVE")
        _wait_for_job(self.nodes, ["rdb_bgsave_in_progress"], "rdb_last_bgsave_status")

    def rewrite_aof(self) -> None:
        """Enables the AOF on the masters, rewrites it, and disables it again."""
        masters = self.masters()
        try:
            for request in (("CONFIG", "SET", "appendonly", "yes"), ("BGREWRITEAOF",)):
                for node in masters:
                    node.client.call(*request)
                _wait_for_job(
                    masters, ["aof_rewrite_scheduled", "aof_rewrite_in_progress"], "aof_last_bgrewrite_status"
                )
        finally:
            for node in masters:
                node.client.call("CONFIG", "SET", "appendonly", "no")

    def replace_replica(self) -> None:
        """Kills a replica, removes it from the cluster, and gives its master an empty one."""
        replica = self.replicas()[-1]
        replica_id, master_port = _node_id(replica), int(replica.client.info("replication")["master_port"])
        master = next(node for node in self.nodes if node.port == master_port)
        replica.process.kill()
        replica.process.wait()
        self.nodes.remove(replica)
        if self._is_russet:
            self._run("remove-node", self._seed, replica_id)
        else:
            # `del-node` accepts only a reachable node.
            self._run("call", self._seed, "CLUSTER", "FORGET", replica_id)
        self._add_replica(self._new_replica, master)

    def back_up(self) -> None:
        with tempfile.TemporaryDirectory(prefix="russet-bench-") as directory:
            self._run("backup", self._seed, directory)
            if len(list(Path(directory).glob("*.rdb"))) < len(self.masters()):
                raise BenchError("the backup lacks the file of a shard")

    def add_shard(self) -> None:
        """Adds a master with a replica, and moves a quarter of the slots to it."""
        if self._is_russet:
            self._run("add-node", self._seed, address(self.fourth_master), "--no-rebalance")
        else:
            self._run("add-node", address(self.fourth_master), self._seed)
        self.nodes.append(self.fourth_master)
        self.wait_until_settled()
        self._add_replica(self._fourth_replica, self.fourth_master)
        if self._is_russet:
            self._run("rebalance", self._seed, "--allow-eviction")
        else:
            self._run("rebalance", self._seed, "--cluster-use-empty-masters", "--cluster-use-atomic-slot-migration")
        if not owned_slot_count(self.fourth_master.client):
            raise BenchError("the rebalance moved no slots")

    def fail_over(self) -> None:
        """Promotes a replica gracefully."""
        replica = self.replicas()[0]
        if self._is_russet:
            self._run("failover", address(replica))
        else:
            replica.client.call("CLUSTER", "FAILOVER")
        wait_until("the promotion", lambda: _is_master(replica), timeout=FAILOVER_TIMEOUT_SECONDS)
        self.wait_until_settled()

    def wait_until_settled(self) -> None:
        """Waits until the nodes agree on the members and their roles, and every replica has completed its sync."""

        def agree() -> bool:
            roles = {_node_id(node): _is_master(node) for node in self.nodes}
            return all(_known_roles(node) == roles for node in self.nodes)

        wait_until("the nodes to agree on their roles", agree, interval=POLL_SECONDS)
        wait_for_field(self.nodes, "CLUSTER INFO", "cluster_state", "ok")
        wait_for_field(self.replicas(), "INFO replication", "master_link_status", "up")

    def _add_replica(self, replica: Server, master: Server) -> None:
        if self._is_russet:
            self._run("add-node", self._seed, address(replica), "--replica-of", _node_id(master))
        else:
            role = ("--cluster-slave", "--cluster-master-id", _node_id(master))
            self._run("add-node", address(replica), self._seed, *role)
        self.nodes.append(replica)
        self.wait_until_settled()

    def _run(self, *arguments: str) -> None:
        if self._is_russet:
            cluster_tool.run(self._tool, "cluster", *arguments, "--yes")
        else:
            cluster_tool.run(self._tool, "--cluster-yes", "--cluster", *arguments)


@contextmanager
def deploy(program: Program, options: Sequence[str]) -> Iterator[Deployment]:
    options = ["--cluster-enabled", "yes", "--cluster-allow-replica-migration", "no", *IMMEDIATE_SYNC, *options]
    with ExitStack() as stack:
        servers = [
            stack.enter_context(launch(program, [*options, "--cluster-port", str(free_port())]))
            for _ in range(2 * SHARD_COUNT + 3)
        ]
        yield Deployment(program, servers)


@cache
def is_russet(program: Program) -> bool:
    with launch(program) as server:
        return "russet_version" in server.client.info("server")


def owned_slot_count(client: Client) -> int:
    own_line = next(line for line in client.text("CLUSTER", "NODES").splitlines() if "myself" in line)
    # A word in brackets describes a slot that is being migrated.
    ranges = [word.split("-") for word in own_line.split()[8:] if not word.startswith("[")]
    return sum(int(bounds[-1]) - int(bounds[0]) + 1 for bounds in ranges)


def _wait_for_job(nodes: Sequence[Server], busy_fields: Sequence[str], status_field: str) -> None:
    for field in busy_fields:
        wait_for_field(nodes, "INFO persistence", field, "0")
    if failed := sum(node.client.info("persistence")[status_field] != "ok" for node in nodes):
        raise BenchError(f"{status_field} reports an error on {failed} of {len(nodes)} nodes")


def _known_roles(node: Server) -> dict[str, bool]:
    """Maps the ID of each node that this one knows to whether it is a master."""
    rows = map(str.split, node.client.text("CLUSTER", "NODES").splitlines())
    return {row[0]: "master" in row[2].split(",") for row in rows}


def _is_master(node: Server) -> bool:
    return node.client.info("replication")["role"] == "master"


def _node_id(node: Server) -> str:
    return node.client.text("CLUSTER", "MYID")


def _find_cli(program: Program) -> str:
    cli = Path(shutil.which(program.path) or program.path).absolute().with_name("valkey-cli")
    if not cli.exists():
        raise BenchError(f"{program.name} must be Russet or Valkey: {cli} does not exist")
    return str(cli)
