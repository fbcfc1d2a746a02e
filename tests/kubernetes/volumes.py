"""Network volumes: every disk is attached to every node, and the kubelet of its pod mounts it.

Run as a program, this is the provisioner. It offers each disk as a PersistentVolume, and erases released ones.
"""

import contextlib
import string
import time

from testbed import RUN, CommandError, create, kubectl, resources, run

# A node's first two disks are its own.
DISKS = {f"vd{letter}": RUN / f"vd{letter}.ext4" for letter in string.ascii_lowercase[2:22]}
# Public charts claim up to this size by default. The files are sparse.
DISK_GB = 10


def erase(name: str) -> None:
    options = "-q", "-F", "-m0", "-E", "discard,lazy_itable_init=0", "-T", "largefile"
    run("mkfs.ext4", *options, DISKS[name], f"{DISK_GB}G")


def offer(name: str) -> None:
    every_node = {"matchExpressions": [{"key": "kubernetes.io/hostname", "operator": "Exists"}]}
    spec = {
        "capacity": {"storage": f"{DISK_GB}Gi"},
        "accessModes": ["ReadWriteOnce"],
        "local": {"path": f"/dev/{name}", "fsType": "ext4"},
        # Deleted files free their space on the host.
        "mountOptions": ["discard"],
        "nodeAffinity": {"required": {"nodeSelectorTerms": [every_node]}},
    }
    create({"kind": "PersistentVolume", "metadata": {"name": name}, "spec": spec})


def reconcile() -> None:
    phases = {volume["metadata"]["name"]: volume["status"]["phase"] for volume in resources("persistentvolumes")}
    for name in DISKS:
        if phases.get(name) == "Released":
            kubectl("delete", "persistentvolume", name)
        elif name not in phases:
            erase(name)
            offer(name)


if __name__ == "__main__":
    while True:
        with contextlib.suppress(CommandError):
            reconcile()
        time.sleep(10)
