"""A release of the chart in the testbed, and the roles of its pods."""

import json
import ssl
from collections import Counter
from contextlib import closing
from dataclasses import dataclass
from pathlib import Path

import registry
from russet_bench.client import Argument, Client, Reply
from testbed import RUN, TIMEOUT_SECONDS, Resource, is_ready, kubectl, resources, run, shell, wait_for

NAME = "russet"
PASSWORD = "testbed password"
SERVERS = f"--selector=app.kubernetes.io/name={NAME}"
HELM_WAIT = "--wait", f"--timeout={3 * TIMEOUT_SECONDS}s"
CONFIG = "--config=/etc/russet/node/russet.conf"
# A node has one emulated CPU. Memory sizes, probes and timeouts keep the chart's defaults.
VALUES = {
    "auth": {"password": PASSWORD, "busSecret": "the-bus-secret-of-the-testbed"},
    "resources": {"requests": {"cpu": "100m"}},
    "joinResources": {"requests": {"cpu": "50m"}, "limits": {"memory": "64Mi"}},
}


@dataclass(frozen=True)
class Version:
    sources: Path
    program: Path

    def arguments(self) -> list[str]:
        tag = registry.build_image(self.sources, self.program)
        chart = self.sources / "deploy/helm/russet"
        return [NAME, str(chart), f"--set=image.repository={registry.REPOSITORY_NAME},image.tag={tag}"]


@dataclass(frozen=True)
class Server:
    pod: str
    node: str
    ip: str
    info: dict[str, str]


def install(version: Version, *settings: str) -> None:
    """Replaces the installed release and its volumes."""
    uninstall()
    options = [f"--set={setting}" for setting in settings]
    run("helm", "install", *version.arguments(), "--values=-", *options, *HELM_WAIT, stdin=json.dumps(VALUES))


def uninstall() -> None:
    run("helm", "uninstall", NAME, "--ignore-not-found")
    kubectl("delete", "jobs,pods,persistentvolumeclaims", "--all")


def upgrade(version: Version, *settings: str) -> None:
    options = [f"--set={setting}" for setting in settings]
    run("helm", "upgrade", *version.arguments(), "--reuse-values", *options, *HELM_WAIT)


def start_upgrade(version: Version, setting: str) -> None:
    """Upgrades without waiting for the pods."""
    run("helm", "upgrade", *version.arguments(), "--reuse-values", f"--set={setting}")


def render(version: Version, *options: str) -> str:
    """Renders the chart with the installed release's values, and without access to Kubernetes."""
    installed = run("helm", "get", "values", NAME, "--output=json")
    return run("helm", "template", *version.arguments(), "--namespace=default", "--values=-", *options, stdin=installed)


def roll_back() -> None:
    run("helm", "rollback", NAME, *HELM_WAIT)


def values() -> Resource:
    if NAME not in run("helm", "list", "--short").split():
        return {}
    installed: Resource = json.loads(run("helm", "get", "values", NAME, "--all", "--output=json"))
    return installed


def create_certificate() -> None:
    """Creates the Secret `tls`, with the names that values.yaml asks for."""
    names = ",".join(f"DNS:{name}.default.svc" for name in (NAME, f"*.{NAME}-nodes", f"{NAME}-proxy"))
    request = "openssl req -x509 -newkey ec -pkeyopt ec_paramgen_curve:P-256 -nodes"
    shell(f"""
        {request} -subj /CN=ca -keyout ca.key -out ca.crt -addext keyUsage=keyCertSign
        {request} -subj /CN={NAME} -keyout tls.key -out tls.crt -CA ca.crt -CAkey ca.key \
            -addext basicConstraints=CA:FALSE -addext 'subjectAltName={names}'
        kubectl create secret generic tls --from-file=ca.crt --from-file=tls.crt --from-file=tls.key""")


class Access:
    """Connects to the pods and Services of the installed release."""

    def __init__(self) -> None:
        self.tls = ssl.create_default_context(cafile=RUN / "ca.crt") if values()["tls"]["existingSecret"] else None

    def connect(self, host: str, port: int = 6379, timeout: float = 120) -> Client:
        client = Client(port, host=host, timeout=timeout, tls=self.tls)
        client.call("AUTH", PASSWORD)
        return client

    def call(self, pod: str, *request: Argument) -> Reply:
        with closing(self.connect(host_of(pod))) as client:
            return client.call(*request)

    def info(self, pod: str) -> dict[str, str]:
        with closing(self.connect(host_of(pod), timeout=20)) as client:
            return client.fields("INFO")

    def shards(self) -> list[list[Server]]:
        """Waits until all pods are ready and all replicas in sync. Each shard starts with its master."""
        found: list[list[Server]] = []

        def is_settled() -> bool:
            assert_rolled_out()
            servers = [self.server(pod) for pod in resources("pods", SERVERS)]
            found[:] = [[server] for server in servers if server.info["role"] == "master"]
            for shard in found:
                names = shard[0].ip, host_of(shard[0].pod)
                shard += [server for server in servers if server.info.get("master_host") in names]
                assert all(replica.info["master_link_status"] == "up" for replica in shard[1:]), "a replica syncs"
            return sum(map(len, found)) == len(servers)

        wait_for("the pods to be ready and in sync", is_settled)
        return found

    def server(self, pod: Resource) -> Server:
        name = pod["metadata"]["name"]
        return Server(name, pod["spec"]["nodeName"], pod["status"]["podIP"], self.info(name))


def assert_rolled_out() -> None:
    for owner in resources("statefulsets"):
        count, status = owner["spec"]["replicas"], owner["status"]
        assert status["observedGeneration"] == owner["metadata"]["generation"]
        assert status["replicas"] == status.get("updatedReplicas") == status.get("readyReplicas") == count, status
    assert all(map(is_ready, resources("pods", SERVERS))), "a pod is not ready"


def host_of(pod: str) -> str:
    return f"{pod}.{NAME}-nodes.default.svc"


def cluster_tool(command: str, *arguments: str) -> str:
    pod = f"{NAME}-0", "--container=russet"
    return kubectl("exec", *pod, "--", "russet", "cluster", command, 6379, CONFIG, *arguments)


def masters_per_node(shards: list[list[Server]]) -> Counter[str]:
    return Counter(shard[0].node for shard in shards)


def describe(shards: list[list[Server]]) -> str:
    return "; ".join(" <- ".join(f"{server.pod}@{server.node}" for server in shard) for shard in shards)
