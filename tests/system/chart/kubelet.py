"""Runs the StatefulSets, Deployments and hooks of a rendered chart without Kubernetes.

Each pod has a network namespace and a new address at every start. Each container has its own root directory, with the
manifest's mounts, environment and user. The caller must run in private network, mount and PID namespaces, whose end
removes all of this.
"""

import http.client
import itertools
import os
import re
import shlex
import shutil
import signal
import socket
import ssl
import subprocess
from pathlib import Path
from typing import Any

Resource = dict[str, Any]

REPOSITORY = Path(__file__).resolve().parents[3]
WORK = Path("/run/chart")
HOSTS = WORK / "hosts"
GATEWAY = "198.18.0.1"
# The programs of the containers whose image is rclone's.
RCLONE_IMAGE = WORK / "rclone-image"
INIT_TIMEOUT_SECONDS = 240
PATH = "/image:/usr/bin:/bin:/usr/sbin:/sbin"
host_numbers = itertools.count(2)
# The machines of pods, by the pods' names. Every other pod has a machine of its own.
machines: dict[str, str] = {}
# The zones of pods, by the pods' names. Every other pod lacks the label.
pod_zones: dict[str, str] = {}


class ContainerError(Exception):
    """The argument is the name of an init container that failed."""


def shell(script: str) -> None:
    subprocess.run(["sh", "-ec", script], check=True)


def set_up_machine(program: str) -> None:
    if os.getpid() != 1:
        raise SystemExit("Run this through `cargo test --test system deploy`, which creates the namespaces.")
    os.umask(0o022)
    shell(f"""
        mount -t tmpfs tmpfs /run
        mkdir -p {WORK}/image
        echo '127.0.0.1 localhost' >{HOSTS}
        mount --bind {HOSTS} /etc/hosts
        ip link set lo up
        ip link add pods type bridge
        ip link set pods address 02:00:00:00:00:01 up
        ip addr add {GATEWAY}/24 dev pods""")
    for source in (program, REPOSITORY / "deploy/packaging/container-start"):
        os.chmod(shutil.copy(source, WORK / "image"), 0o755)


def publish(host: str, ip: str) -> None:
    """Overwrites the host's line in place, because resolvers read the file concurrently."""
    text, line = HOSTS.read_text(), f"{ip:16}{host}\n"
    with HOSTS.open("r+") as file:
        file.seek(text.index(line[16:]) - 16 if line[16:] in text else len(text))
        file.write(line)


def find(resources: list[Resource], kind: str, name: str) -> Resource:
    return next(one for one in resources if (one["kind"], one["metadata"]["name"]) == (kind, name))


class Pod:
    def __init__(self, resources: list[Resource], owner: Resource, name: str) -> None:
        self.resources, self.owner, self.name = resources, owner, name
        self.spec: Resource = owner["spec"]["template"]["spec"]
        self.host = f"{name}.{owner['spec'].get('serviceName', 'job')}.default.svc"
        number = next(host_numbers)
        self.ip, self.space, self.dir = f"198.18.0.{number}", f"pod{number}", WORK / f"pod{number}"
        shell(f"""
            ip netns add {self.space}
            ip link add {self.space} type veth peer name eth0 netns {self.space}
            ip link set {self.space} master pods up
            ip -n {self.space} link set lo up
            ip -n {self.space} link set eth0 up
            ip -n {self.space} addr add {self.ip}/24 dev eth0""")
        publish(self.host, self.ip)
        self.volumes = self.create_volumes()
        for container in self.spec.get("initContainers", []):
            if self.spawn(container, container["command"] + container.get("args", [])).wait(INIT_TIMEOUT_SECONDS):
                raise ContainerError(container["name"])
        self.processes = [
            self.spawn(container, container.get("command", ["container-start"]) + container.get("args", []))
            for container in self.spec["containers"]
        ]

    def create_volumes(self) -> dict[str, Path]:
        paths = {volume["name"]: self.dir / "volumes" / volume["name"] for volume in self.spec["volumes"]}
        for claim in self.owner["spec"].get("volumeClaimTemplates", []):
            paths[claim["metadata"]["name"]] = WORK / "claims" / self.name
        for volume in self.spec["volumes"]:
            if claim := volume.get("persistentVolumeClaim"):
                assert find(self.resources, "PersistentVolumeClaim", claim["claimName"])
                paths[volume["name"]] = WORK / "claims" / claim["claimName"]
        for path in paths.values():
            path.mkdir(parents=True, exist_ok=True)
            path.chmod(0o777)
        for volume in self.spec["volumes"]:
            if "configMap" in volume:
                files = find(self.resources, "ConfigMap", volume["configMap"]["name"])["data"]
            elif "secret" in volume:
                files = self.secret_files(volume["secret"])
            else:
                continue
            paths[volume["name"]].chmod(0o755)
            for name, content in files.items():
                (paths[volume["name"]] / name).write_text(content)
        return paths

    def secret_files(self, source: Resource) -> dict[str, str]:
        try:
            return find(self.resources, "Secret", source["secretName"])["stringData"]
        except StopIteration:
            assert source.get("optional"), f"{self.name} would wait for the Secret {source['secretName']}"
            return {}

    def fields(self) -> dict[str, str]:
        """The values of the downward API."""
        labels = self.owner["spec"]["template"]["metadata"]["labels"]
        labels = labels | {"topology.kubernetes.io/zone": pod_zones.get(self.name, "")}
        fields = {"metadata.name": self.name, "spec.nodeName": machines.get(self.name, f"machine-{self.name}")}
        fields |= {"metadata.namespace": "default", "status.podIP": self.ip}
        return fields | {f"metadata.labels['{name}']": value for name, value in labels.items()}

    def spawn(self, container: Resource, command: list[str]) -> subprocess.Popen[bytes]:
        env = {"PATH": PATH}

        def expand(text: str) -> str:
            return re.sub(r"\$\((\w+)\)", lambda match: env[match[1]], text)

        for source in container.get("envFrom", []):
            env |= find(self.resources, "ConfigMap", source["configMapRef"]["name"])["data"]
        fields = self.fields()
        for variable in container.get("env", []):
            source = variable.get("valueFrom")
            env[variable["name"]] = fields[source["fieldRef"]["fieldPath"]] if source else expand(variable["value"])
        mounts = {name: Path(name) for name in ("/usr", "/dev", "/proc")} | {"/image": WORK / "image"}
        if "rclone" in container["image"]:
            mounts["/image"] = RCLONE_IMAGE
            command = ["PATH=/image", *command]
        mounts |= {mount["mountPath"]: self.volumes[mount["name"]] for mount in container["volumeMounts"]}
        root = self.dir / container["name"]
        if not root.exists():
            for target in [*mounts, "/data"]:
                (root / target[1:]).mkdir(parents=True, exist_ok=True)
            for name in ("bin", "lib", "lib64"):
                (root / name).symlink_to(f"usr/{name}")
            (root / "etc/hosts").hardlink_to(HOSTS)
            (root / "etc/nsswitch.conf").write_text("hosts: files\n")
        user = self.spec["securityContext"]["runAsUser"]
        script = "".join(f"mount --rbind {source} {root}{target}\n" for target, source in mounts.items())
        line = shlex.join(map(expand, command))
        script += f"exec chroot --userspec={user}:{user} {root} /usr/bin/env -C /data {line}"
        with (WORK / f"{self.name}-{container['name']}.log").open("a") as log:
            words = ["ip", "netns", "exec", self.space, "sh", "-ec", script]
            return subprocess.Popen(words, env=env, stdout=log, stderr=log, start_new_session=True)

    def passes(self, kind: str) -> bool:
        for container, process in zip(self.spec["containers"], self.processes, strict=True):
            if process.poll() is not None:
                raise RuntimeError(f"{container['name']} of {self.name} has exited")
        return all(self.probe(one, one[kind]) for one in self.spec["containers"] if kind in one)

    def probe(self, container: Resource, action: Resource) -> bool:
        if "exec" in action:
            return self.spawn(container, action["exec"]["command"]).wait() == 0
        request = action.get("tcpSocket") or action["httpGet"]
        port = next(port["containerPort"] for port in container["ports"] if port["name"] == request["port"])
        if "tcpSocket" in action:
            socket.create_connection((self.ip, port), timeout=10).close()
            return True
        connection = http.client.HTTPConnection(self.ip, port, timeout=10)
        if request["scheme"] == "HTTPS":
            context = ssl.create_default_context(cafile=self.volumes["tls"] / "ca.crt")
            connection = http.client.HTTPSConnection(self.host, port, timeout=10, context=context)
        connection.request("GET", request["path"])
        return connection.getresponse().status == 200

    def terminate(self) -> None:
        for container, process in zip(self.spec["containers"], self.processes, strict=True):
            if "lifecycle" in container:
                assert self.probe(container, container["lifecycle"]["preStop"])
            process.terminate()
            assert process.wait(self.spec.get("terminationGracePeriodSeconds", 30)) == 0

    def kill(self) -> None:
        for process in self.processes:
            os.killpg(process.pid, signal.SIGKILL)
            process.wait()

    def lose_volume(self) -> None:
        shutil.rmtree(self.volumes["data"])
