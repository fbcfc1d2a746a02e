"""Releases with zones.enabled. The scenarios choose the zones, because there is no scheduler."""

from kubelet import WORK, pod_zones
from release import Release, wait_until

WARNING = "has no label topology.kubernetes.io/zone"


def cluster_zones() -> None:
    # Roles that follow the ordinals would put two masters into the first zone.
    pod_zones.update({f"cache-{ordinal}": zone for ordinal, zone in enumerate("aabbcc")})
    release = Release(zones={"enabled": True})
    assert {name: reported_zone(release, name) for name in release.pods} == pod_zones
    assert not any(map(has_warned, release.pods))
    assert release.admin("cache-0").config_get("cluster-failback-window") == {"cluster-failback-window": "300000"}

    print("Each zone has one master, whose replica is in another zone.")
    names = {pod.ip: name for name, pod in release.pods.items()}
    roles = {name: release.admin(name).role() for name in release.pods}
    master_of = {name: names[role[1]] for name, role in roles.items() if role[0] == "slave"}
    assert sorted(pod_zones[master] for master in master_of.values()) == ["a", "b", "c"]
    assert all(pod_zones[replica] != pod_zones[master] for replica, master in master_of.items())

    print("A pod without the label warns, and reports no zone.")
    replica = min(master_of)
    del pod_zones[replica]
    release.pods.pop(replica).terminate()
    release.reconcile()
    assert reported_zone(release, replica) == ""
    assert has_warned(replica)
    master = release.admin(master_of[replica])
    wait_until(lambda: str(master.execute_command("CLUSTER", "SHARDS")).count("availability-zone") == 5)


def sentinel_zones() -> None:
    pod_zones.update({"cache-0": "a", "cache-1": "b"})
    release = Release(mode="sentinel", replicasPerShard=2, zones={"enabled": True})
    servers = ["cache-0", "cache-1", "cache-2"]
    assert [reported_zone(release, name) for name in servers] == ["a", "b", ""]
    assert list(filter(has_warned, servers)) == ["cache-2"]
    wait_until(lambda: sorted(release.admin(name).role()[0] for name in servers) == ["master", "slave", "slave"])


def reported_zone(release: Release, name: str) -> str:
    return release.admin(name).info("server")["availability_zone"]


def has_warned(name: str) -> bool:
    return WARNING in (WORK / f"{name}-russet.log").read_text()
