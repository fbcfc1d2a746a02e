"""The operations on a release. Each step installs the release that it needs, unless that is running."""

import json
import time
from collections.abc import Callable, Iterator
from contextlib import closing, contextmanager
from datetime import datetime
from functools import partial

import release
from nodes import NODES
from release import NAME, Access, Server, Version, cluster_tool, describe, masters_per_node
from testbed import SLOWDOWN, TIMEOUT_SECONDS, CommandError, Resource, is_ready, kubectl, resources, wait_for
from workload import PROXY_SERVICE, ClusterRouter, Router, SentinelRouter, Workload


@contextmanager
def operation(title: str, *routers: Callable[[Access], Router], may_lose: bool = False) -> Iterator[list[list[Server]]]:
    """Runs the body under a workload for each router, and waits for the release to settle. Yields the shards."""
    print(f"  {title}")
    access = Access()
    shards = access.shards()
    workloads = [Workload(partial(router, access)) for router in routers or [ClusterRouter]]
    start = time.monotonic()
    yield shards
    access.shards()
    if release.values()["mode"] == "cluster":
        wait_for("a healthy cluster", lambda: cluster_tool("check", "--ignore=single-host,memory,no-replica"))
    lost = sum(workload.finish() for workload in workloads)
    print(f"    {time.monotonic() - start:.0f} s; {describe(access.shards())}")
    assert may_lose or not lost, "acknowledged writes were lost"


def require_cluster(version: Version, shard_count: int = 3) -> None:
    """Installs a cluster, unless one of this version and size is running without TLS."""
    values = release.values()
    if not (
        values
        and (values["mode"], values["shards"], values["tls"]["existingSecret"]) == ("cluster", shard_count, "")
        and version.arguments()[-1].endswith(values["image"]["tag"])
    ):
        release.install(version, f"shards={shard_count}")


def assert_spread() -> None:
    """Waits until the masters are spread evenly, which a failback may still have to achieve."""
    access = Access()

    def is_spread() -> bool:
        shards = access.shards()
        counts = [masters_per_node(shards)[node.name] for node in NODES]
        assert max(counts) - min(counts) <= 1, describe(shards)
        print(f"    masters per node: {counts}")
        return True

    wait_for("the masters to be spread", is_spread, timeout_seconds=30 * SLOWDOWN)


def install(version: Version) -> None:
    release.install(version)
    with operation("write to a new cluster") as shards:
        assert all(master.node != replica.node for master, replica in shards), describe(shards)
    assert_spread()


def upgrade(version: Version, previous: Version) -> None:
    release.install(previous)
    with operation("upgrade from the previous chart and image"):
        release.upgrade(version)
    assert_spread()
    with operation("roll back"):
        release.roll_back()
    assert_spread()


def delete_pod(version: Version) -> None:
    require_cluster(version)
    with operation("delete a master's pod") as shards:
        kubectl("delete", "pod", shards[0][0].pod)
    assert_spread()


def delete_volume(version: Version) -> None:
    require_cluster(version)
    with operation("delete a master's pod and its volume") as shards:
        pod = shards[1][0].pod
        old_id = Access().call(pod, "CLUSTER", "MYID")
        kubectl("delete", f"persistentvolumeclaim/data-{pod}", f"pod/{pod}")
    assert Access().call(pod, "CLUSTER", "MYID") != old_id
    assert_spread()


def drain(version: Version) -> None:
    require_cluster(version)
    with operation("drain a master's node") as shards:
        node = shards[0][0].node
        kubectl("drain", node, "--delete-emptydir-data", "--timeout=30m")
    assert all(server.node != node for shard in Access().shards() for server in shard)
    kubectl("uncordon", node)


def reconfigure(version: Version) -> None:
    """After the step `drain`, the restart returns pods and a master to the empty node."""
    require_cluster(version)
    has_mesh = not release.values()["serviceMesh"]["enabled"]
    with operation(f"set serviceMesh.enabled={has_mesh}, which restarts the pods"):
        release.upgrade(version, f"serviceMesh.enabled={has_mesh}")
    access = Access()
    for pod in range(6):
        reply = access.call(f"{NAME}-{pod}", "CONFIG", "GET", "cluster-fail-on-refused")
        assert reply == [b"cluster-fail-on-refused", b"no" if has_mesh else b"yes"]
    assert_spread()


def kill_node(version: Version) -> None:
    require_cluster(version)
    access = Access()
    shards = access.shards()
    # After a drain, a shard may have both pods on one node.
    node = next(node for node in NODES if any(master.node == node.name != replica.node for master, replica in shards))
    next(other for other in NODES if other != node).route_services()
    with operation(f"kill {node.name}, and boot it after the failover", may_lose=True) as shards:
        replica = next(replica for master, replica in shards if master.node == node.name)
        node.kill()
        start = time.monotonic()
        wait_for("the failover", lambda: access.info(replica.pod)["role"] == "master")
        print(f"    {replica.pod} was promoted within {(time.monotonic() - start) / SLOWDOWN:.0f} guest s")
        wait_for("Kubernetes to notice", lambda: not all(map(is_ready, resources("nodes"))))
        node.boot()
    assert_spread()


def grow(version: Version) -> None:
    require_cluster(version)
    with operation("add a shard"):
        release.upgrade(version, "shards=4")
    assert_shape(4, 2)


def shrink(version: Version) -> None:
    require_cluster(version, shard_count=4)
    ballast = [f"ballast:{number}" for number in range(80)]
    with operation("refuse to remove a shard whose keys do not fit"), closing(ClusterRouter(Access())) as router:
        for key in ballast:
            router.call("SET", key, "x" * 100_000)
        # Buffers that still hold the ballast do not count toward the limit.
        remaining = [shard[0].info for shard in Access().shards()[:3]]
        used = max(int(info["used_memory"]) - int(info["mem_not_counted_for_evict"]) for info in remaining)
        configure("maxmemory-policy", "noeviction", "maxmemory", used + 300_000)
        try:
            release.upgrade(version, "shards=3")
            raise AssertionError("Helm removed the shard")
        except CommandError as error:
            assert "maxmemory" in kubectl("logs", f"job/{NAME}-shrink"), error
        configure("maxmemory", "1gb")
    assert_shape(4, 2)
    with operation("remove the shard"):
        release.upgrade(version, "shards=3")
    assert_shape(3, 2)
    with closing(ClusterRouter(Access())) as router:
        assert all(router.read_all(ballast).values())


def roll_back_scaling(version: Version) -> None:
    """After the step `shrink`, the new pods get the volumes of the removed ones."""
    grow(version)
    with operation("remove it by a rollback"):
        release.roll_back()
    assert_shape(3, 2)


def shrink_without_hooks(version: Version) -> None:
    """Follows "Shrinking without Helm's hooks" in docs/operations/kubernetes.md."""
    require_cluster(version)
    setting = "--set=replicasPerShard=0"
    with operation("remove the replicas with helm template and kubectl"):
        kubectl("delete", "job", f"{NAME}-shrink", "--ignore-not-found")
        job = release.render(version, setting, "--show-only=templates/shrink-job.yaml")
        kubectl("create", "--filename=-", stdin=job)
        kubectl("wait", f"job/{NAME}-shrink", "--for=condition=Complete", f"--timeout={TIMEOUT_SECONDS}s")
        kubectl("apply", "--filename=-", stdin=release.render(version, setting, "--no-hooks"))
    assert list(map(len, Access().shards())) == [1, 1, 1]
    # Helm's record still has the replicas, which would mislead the next step.
    release.uninstall()


def repair_pod(version: Version) -> None:
    """Follows "Rolling restarts" in docs/operations/kubernetes.md."""
    require_cluster(version)
    with operation("repair a replica's pod, and then restart the others") as shards:
        broken = min(replica.pod for _, replica in shards)
        kubectl("set", "image", f"pod/{broken}", "russet=registry.test/russet:missing")
        wait_for("the pod to fail", lambda: not is_ready(pods_by_name()[broken]))
        before = pods_by_name()

        set_update_strategy({"type": "OnDelete", "rollingUpdate": None})
        release.start_upgrade(version, restart_setting())
        kubectl("delete", "pod", broken)
        wait_for("the repair", lambda: replaced_pods(before) and all(map(is_ready, pods_by_name().values())))
        assert replaced_pods(before) == {broken}
        set_update_strategy({"type": "RollingUpdate"})
        kubectl("rollout", "status", f"statefulset/{NAME}", f"--timeout={3 * TIMEOUT_SECONDS}s")
    assert replaced_pods(before) == set(before)
    assert_spread()


def set_update_strategy(strategy: Resource) -> None:
    kubectl("patch", "statefulset", NAME, "--patch", json.dumps({"spec": {"updateStrategy": strategy}}))


def restart_setting() -> str:
    """A setting that changes every pod's template."""
    return f"podAnnotations.restart=at-{time.time_ns()}"


def pods_by_name() -> dict[str, Resource]:
    """The pods of servers and sentinels."""
    pods = resources("pods", f"--selector=app.kubernetes.io/instance={NAME}")
    return {pod["metadata"]["name"]: pod for pod in pods}


def replaced_pods(before: dict[str, Resource]) -> set[str]:
    return {name for name, pod in pods_by_name().items() if pod["metadata"]["uid"] != before[name]["metadata"]["uid"]}


def configure(*directives: object) -> None:
    """Sets directives on all servers, until they restart."""
    access = Access()
    for shard in access.shards():
        for server in shard:
            access.call(server.pod, "CONFIG", "SET", *map(str, directives))


def assert_shape(shard_count: int, pods_per_shard: int) -> None:
    shards = Access().shards()
    assert list(map(len, shards)) == [pods_per_shard] * shard_count, describe(shards)
    assert_spread()


def tls_proxy(version: Version) -> None:
    release.install(version, "tls.existingSecret=tls", "proxy.enabled=true")
    routers = ClusterRouter, partial(Router, service=PROXY_SERVICE)
    with operation("delete a master's pod, under a cluster client and one of the proxy Service", *routers) as shards:
        kubectl("delete", "pod", shards[0][0].pod)
    assert_spread()


def standalone(version: Version) -> None:
    release.install(version, "mode=standalone")
    with operation("delete the pod", Router):
        kubectl("delete", "pod", f"{NAME}-0")


def sentinel(version: Version) -> None:
    release.install(version, "mode=sentinel")
    with operation("delete the master's pod", SentinelRouter) as ((master, replica),):
        kubectl("delete", "pod", master.pod)
    assert Access().shards()[0][0].pod == replica.pod


def sentinel_upgrade(version: Version) -> None:
    values = release.values()
    if values.get("mode") != "sentinel" or values["relay"]["enabled"]:
        release.install(version, "mode=sentinel")
    before = pods_by_name()
    with operation("restart the servers and the sentinels by an upgrade", SentinelRouter):
        release.upgrade(version, restart_setting())
    assert replaced_pods(before) == set(before)
    # Kubernetes stops the next pod only when the last one is ready.
    pauses = {name: seconds_until_ready(pod) for name, pod in pods_by_name().items()}
    print(f"    guest s from start to readiness: {pauses}")
    assert min(pauses.values()) >= 10


def seconds_until_ready(pod: Resource) -> float:
    """Both times come from the clock of the pod's node."""
    status = pod["status"]
    started_at = status["containerStatuses"][0]["state"]["running"]["startedAt"]
    ready_at = next(one["lastTransitionTime"] for one in status["conditions"] if one["type"] == "Ready")
    return (datetime.fromisoformat(ready_at) - datetime.fromisoformat(started_at)).total_seconds()
