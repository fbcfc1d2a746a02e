"""The relays of a Sentinel group, under a client that knows only their Service."""

from functools import partial

import release
from release import NAME, Access, Version
from scenarios import operation, restart_setting
from testbed import Resource, kubectl, resources, wait_for
from workload import Router, SentinelRouter

RELAY_COUNT = 2
ROUTERS = partial(Router, service=f"{NAME}-relay.default.svc"), SentinelRouter


def fail_over_and_upgrade(version: Version) -> None:
    release.install(version, "mode=sentinel", "relay.enabled=true")
    first = settled_relays()
    title = "delete the master's pod, under a client of the relay and a Sentinel client"
    with operation(title, *ROUTERS) as ((master, replica),):
        kubectl("delete", "pod", master.pod)
    assert Access().shards()[0][0].pod == replica.pod
    assert settled_relays() == first

    with operation("restart the relays, the servers and the sentinels by an upgrade", *ROUTERS):
        release.upgrade(version, restart_setting())
        assert not settled_relays() & first


def settled_relays() -> set[str]:
    """Waits until the replaced relays are gone, and returns the names of the others."""
    wait_for("the old relays to stop", lambda: len(relay_pods()) == RELAY_COUNT)
    pods = relay_pods()
    assert len({pod["spec"]["nodeName"] for pod in pods}) == RELAY_COUNT, "the relays share a machine"
    assert all(pod["status"]["containerStatuses"][0]["restartCount"] == 0 for pod in pods), "a relay has restarted"
    return {pod["metadata"]["name"] for pod in pods}


def relay_pods() -> list[Resource]:
    return resources("pods", f"--selector=app.kubernetes.io/name={NAME}-relay")
