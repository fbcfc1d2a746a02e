"""The manual's procedures for zones. Each node is a zone, and the volumes are bound to their zones."""

import time
from collections import Counter

import release
from manual import run_example
from nodes import NODES
from release import NAME, Access, Version, cluster_tool, describe
from scenarios import operation, pods_by_name
from testbed import SLOWDOWN, CommandError, is_ready, kubectl, resources, wait_for
from volumes import ZONAL_CLASS

ZONAL_VOLUMES = f"persistence.storageClass={ZONAL_CLASS}"
ZONE_OF_NODE = {node.name: node.zone for node in NODES}


def install(version: Version) -> None:
    release.install(version, "zones.enabled=true", ZONAL_VOLUMES)
    with operation("write to a new cluster with zones"):
        assert_survives_each_zone()


def lose_zone(version: Version) -> None:
    if not release.values().get("zones", {}).get("enabled"):
        install(version)
    access = Access()
    lost = NODES[-1]
    NODES[0].route_services()
    with operation(f"lose {lost.zone}, and restart a replica elsewhere before it returns", may_lose=True) as shards:
        successor = next(replica for master, replica in shards if master.node == lost.name)
        bystander = next(replica for master, replica in shards if lost.name not in (master.node, replica.node))
        lost.kill()
        start = time.monotonic()
        wait_for("the failover", lambda: access.info(successor.pod)["role"] == "master")
        print(f"    {successor.pod} was promoted within {(time.monotonic() - start) / SLOWDOWN:.0f} guest s")

        wait_for("the node's taint", lambda: any(node["spec"].get("taints") for node in resources("nodes")))
        # Kubernetes evicts these pods after five minutes. The scheduler then counts none in their zone.
        kubectl("delete", "pods", f"--field-selector=spec.nodeName={lost.name}", "--wait=false")
        kubectl("delete", "pod", bystander.pod)
        wait_for("the replica to restart", lambda: bystander.pod in ready_pods())
        lost.boot()
    cluster_tool("spread", "--yes")
    assert_survives_each_zone()


def upgrade(version: Version, previous: Version) -> None:
    """Starts with all volumes in two zones."""
    kubectl("cordon", NODES[-1].name)
    release.install(previous, ZONAL_VOLUMES)
    kubectl("uncordon", NODES[-1].name)
    with operation("upgrade from the previous chart and image, and report zones"):
        run_example("=ScheduleAnyway", {"--reuse-values": f"--reuse-values {version.arguments()[-1]}"})
    try:
        run_example("--survive zone")
        raise AssertionError("a cluster in two zones passed the check")
    except CommandError as error:
        assert "zone-" in str(error), error

    with operation("move volumes to the empty zone"):
        for _ in range(2):
            run_example("persistentvolumeclaim/data-", {f"{NAME}-5": pod_in_fullest_zone()})
    with operation("assign the replicas"):
        print(run_example("--move-replicas"))
    assert_survives_each_zone()
    with operation("require even zones"):
        run_example("=DoNotSchedule")
    assert_survives_each_zone()


def pod_in_fullest_zone() -> str:
    """Prefers a replica."""
    servers = [server for shard in Access().shards() for server in shard]
    counts = Counter(server.node for server in servers)
    return max(servers, key=lambda server: (counts[server.node], server.info["role"] != "master")).pod


def ready_pods() -> set[str]:
    return {name for name, pod in pods_by_name().items() if is_ready(pod)}


def assert_survives_each_zone() -> None:
    wait_for("the check to pass", lambda: run_example("--survive zone"), timeout_seconds=60 * SLOWDOWN)
    shards = Access().shards()
    assert {master.node for master, _ in shards} == set(ZONE_OF_NODE), describe(shards)
    assert {replica.node for _, replica in shards} == set(ZONE_OF_NODE), describe(shards)
    for master, replica in shards:
        assert master.node != replica.node, describe(shards)
        for server in master, replica:
            assert server.info["availability_zone"] == ZONE_OF_NODE[server.node]
