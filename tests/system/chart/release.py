"""A release of the chart: renders it with Helm, and starts the pods that are missing."""

import json
import os
import subprocess
import time
from collections.abc import Callable
from typing import Any

import redis
import yaml

from kubelet import REPOSITORY, WORK, Pod, Resource, shell

PASSWORD = 'a "quoted" $password'
APPLICATION = {"username": "shop", "password": "pw"}
TIMEOUT_SECONDS = 120


class HookError(Exception):
    """The argument is the hook's log."""


def wait_until(condition: Callable[[], object]) -> None:
    deadline = time.monotonic() + TIMEOUT_SECONDS
    while True:
        try:
            assert condition()
            return
        except (AssertionError, OSError, redis.RedisError, redis.exceptions.RedisClusterException):
            if time.monotonic() > deadline:
                raise
        time.sleep(0.1)


def render(values: dict[str, object]) -> list[Resource]:
    command = [os.environ["RUSSET_TEST_HELM"], "template", str(REPOSITORY / "deploy/helm/russet"), "--values=-"]
    text = subprocess.check_output(command, input=json.dumps(values).encode(), env={"KUBECONFIG": os.devnull})
    return [*filter(None, yaml.safe_load_all(text))]


def tls_secret() -> Resource:
    """Has the names that values.yaml asks for, and no address."""
    hosts = "cache", "*.cache-nodes", "*.cache-sentinel", "cache-relay"
    names = ",".join(f"DNS:{name}.default.svc" for name in hosts)
    request = "openssl req -x509 -newkey ec -pkeyopt ec_paramgen_curve:P-256 -nodes"
    shell(f"""
        cd {WORK}
        exec 2>openssl.log
        {request} -subj /CN=ca -keyout ca.key -out ca.crt -addext keyUsage=keyCertSign
        {request} -subj /CN=cache -keyout tls.key -out tls.crt -CA ca.crt -CAkey ca.key \
            -addext basicConstraints=CA:FALSE -addext 'subjectAltName={names}'""")
    files = {name: (WORK / name).read_text() for name in ("ca.crt", "tls.crt", "tls.key")}
    return {"kind": "Secret", "metadata": {"name": "tls"}, "stringData": files}


class Release:
    def __init__(self, more_users: dict[str, Any] | None = None, **values: object) -> None:
        users = {"shop": {"password": "pw", "rules": "~shop:* +@all -@admin"}, **(more_users or {})}
        self.values: dict[str, object] = {
            "fullnameOverride": "cache",
            "auth": {"password": PASSWORD, "busSecret": "0123456789abcdef", "users": users},
            "config": "repl-diskless-sync-delay 0",
        }
        self.pods: dict[str, Pod] = {}
        self.secrets = [tls_secret()] if "tls" in values else []
        self.options: dict[str, Any] = {"socket_timeout": 30, "decode_responses": True}
        if self.secrets:
            self.options |= {"ssl": True, "ssl_ca_certs": str(WORK / "ca.crt"), "ssl_check_hostname": True}
        self.resources: list[Resource] = []
        self.upgrade(**values)

    def upgrade(self, *, waits: bool = True, **values: object) -> None:
        """Raises HookError, and changes nothing, if a hook fails."""
        values = self.values | values
        resources = [*render(values), *self.secrets]
        for hook in resources if self.resources else []:
            if "pre-upgrade" in hook["metadata"].get("annotations", {}).get("helm.sh/hook", ""):
                name = hook["metadata"]["name"]
                if Pod(self.resources, hook, name).processes[0].wait(TIMEOUT_SECONDS):
                    raise HookError(next(WORK.glob(f"{name}-*.log")).read_text())
        self.values, self.resources = values, resources
        self.reconcile(waits=waits)

    def reconcile(self, *, waits: bool = True) -> None:
        """Starts the missing pods, stops the surplus ones, and waits until all probes pass."""
        for owner in (one for one in self.resources if one["kind"] in ("StatefulSet", "Deployment")):
            names = [f"{owner['metadata']['name']}-{ordinal}" for ordinal in range(owner["spec"]["replicas"])]
            for name, pod in list(self.pods.items()):
                if pod.owner["metadata"]["name"] == owner["metadata"]["name"] and name not in names:
                    self.pods.pop(name).terminate()
            for name in names:
                if name not in self.pods:
                    self.pods[name] = Pod(self.resources, owner, name)
                assert self.pods[name].owner["spec"]["template"] == owner["spec"]["template"], "a needless restart"
        for pod in self.pods.values() if waits else []:
            wait_until(lambda pod=pod: all(map(pod.passes, ("startupProbe", "livenessProbe", "readinessProbe"))))

    def destroy(self, *names: str) -> None:
        """Kills pods, deletes their volumes, and starts them again."""
        for pod in map(self.pods.pop, names):
            pod.kill()
            pod.lose_volume()
        self.reconcile()

    def admin(self, name: str) -> redis.Redis:
        port = self.pods[name].spec["containers"][0]["ports"][0]["containerPort"]
        return redis.Redis(self.pods[name].host, port, password=PASSWORD, **self.options)
