"""Network volumes: every disk is attached to every node, and the kubelet of its pod mounts it.

Run as a program, this is the provisioner. It offers each disk as a PersistentVolume, and erases released ones. A claim
of the zonal class gets a disk that is bound to the zone of its first pod, as in a cloud.
"""

import contextlib
import string
import time

from testbed import RUN, ZONE_LABEL, CommandError, Resource, create, kubectl, resources, run

# A node's first two disks are its own.
DISKS = {f"vd{letter}": RUN / f"vd{letter}.ext4" for letter in string.ascii_lowercase[2:22]}
# Public charts claim up to this size by default. The files are sparse.
DISK_GB = 10
ZONAL_CLASS = "zonal"


def create_zonal_class() -> None:
    header = {"apiVersion": "storage.k8s.io/v1", "kind": "StorageClass", "metadata": {"name": ZONAL_CLASS}}
    create(header | {"provisioner": "russet.test/zonal", "volumeBindingMode": "WaitForFirstConsumer"})


def erase(name: str) -> None:
    options = "-q", "-F", "-m0", "-E", "discard,lazy_itable_init=0", "-T", "largefile"
    run("mkfs.ext4", *options, DISKS[name], f"{DISK_GB}G")


def offer(name: str, nodes: Resource, **settings: object) -> None:
    """`nodes` is the expression that selects the nodes on which the volume is usable."""
    spec = {
        "capacity": {"storage": f"{DISK_GB}Gi"},
        "accessModes": ["ReadWriteOnce"],
        "local": {"path": f"/dev/{name}", "fsType": "ext4"},
        # Deleted files free their space on the host.
        "mountOptions": ["discard"],
        "nodeAffinity": {"required": {"nodeSelectorTerms": [{"matchExpressions": [nodes]}]}},
    }
    create({"kind": "PersistentVolume", "metadata": {"name": name}, "spec": spec | settings})


def reconcile() -> None:
    phases = {volume["metadata"]["name"]: volume["status"]["phase"] for volume in resources("persistentvolumes")}
    for name in DISKS:
        if phases.get(name) == "Released":
            kubectl("delete", "persistentvolume", name)
        elif name not in phases:
            erase(name)
            offer(name, {"key": "kubernetes.io/hostname", "operator": "Exists"})


def provision_zonal_claims() -> None:
    for claim in resources("persistentvolumeclaims"):
        node = claim["metadata"].get("annotations", {}).get("volume.kubernetes.io/selected-node")
        if node and claim["status"]["phase"] == "Pending":
            provision(claim, node)


def provision(claim: Resource, node_name: str) -> None:
    """Replaces a free volume, because the node affinity of a volume cannot change."""
    owners = {one["metadata"]["name"]: one["spec"].get("claimRef", {}).get("uid") for one in resources("pv")}
    free = [name for name, owner in owners.items() if not owner]
    if not free or claim["metadata"]["uid"] in owners.values():
        return
    (node,) = resources("nodes", f"--field-selector=metadata.name={node_name}")
    zone = {"key": ZONE_LABEL, "operator": "In", "values": [node["metadata"]["labels"][ZONE_LABEL]]}
    reference = {field: claim["metadata"][field] for field in ("name", "namespace", "uid")}
    kubectl("delete", "persistentvolume", free[0])
    offer(free[0], zone, storageClassName=ZONAL_CLASS, claimRef=reference)


if __name__ == "__main__":
    while True:
        with contextlib.suppress(CommandError):
            reconcile()
            provision_zonal_claims()
        time.sleep(10)
