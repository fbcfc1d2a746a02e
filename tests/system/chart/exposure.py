"""Starts Russet in one of the shipped ways, and probes it as a stranger: exposure.py PROGRAM WAY. exposure.rs runs it.

Each server runs in a pod of `kubelet`, which stands for a machine or a container. The stranger is this process. It has
another address, and neither a password, a bus secret nor a client certificate. Each case names every port that listens
beyond loopback, so a new port fails the test until a case states what it offers.
"""

import itertools
import re
import secrets
import shlex
import socket
import ssl
import subprocess
import sys
from contextlib import suppress
from functools import cache
from http import HTTPStatus
from ipaddress import ip_address
from pathlib import Path

import redis
import yaml

from kubelet import REPOSITORY, WORK, Pod, Resource, find, set_up_machine
from release import render, tls_secret, wait_until

# What a stranger gets from a port. The health probes are public on purpose, because kubelets send no password. They
# report only whether the node is alive and ready.
NOTHING = "nothing"
PROBES = "/healthz /readyz"
METRICS = "/healthz /readyz /metrics"
COMMANDS = "commands"
MEMBERSHIP = "membership"
Offers = dict[int, str]

PORT, PROXY, TLS_PORT, TLS_PROXY, HTTP, BUS, SENTINEL = 6379, 6380, 6390, 6391, 9121, 16379, 26379
PASSWORD = secrets.token_hex(32)
BUS_SECRET = secrets.token_hex(32)
TLS = "--tls-cert-file /tls/tls.crt --tls-key-file /tls/tls.key --tls-ca-cert-file /tls/ca.crt"
SERVER_PORTS = f"{TLS} --tls-auth-clients no --tls-port {TLS_PORT} --http-port {HTTP} --http-bind 0.0.0.0"
CLUSTER = "--cluster-enabled yes"
AUTHENTICATED_BUS = f"--cluster-bus-secret {BUS_SECRET} --cluster-bus-require-auth yes"
MONITOR = "sentinel monitor mymaster 127.0.0.1 6379 2\n"
AUTH_PASS = f"{MONITOR}sentinel auth-pass mymaster {PASSWORD}\n"
# Each refusal names its waiver.
BUS_REFUSAL = "cluster-bus-port-protected-mode no"
PASSWORD_REFUSAL = "'protected-mode no'"
IMAGE_REFUSAL = "RUSSET_REQUIREPASS.*--protected-mode no"
KUBERNETES_PAGE = "docs/operations/kubernetes.md"
LINKS = {"docker-entrypoint.sh": "container-start", "redis-sentinel": "russet"}
# The last two are the console's page and its API.
HTTP_PATHS = "/healthz", "/readyz", "/metrics", "/", "/api/state"
TLS_ALERT = b"\x15"
PONG_PACKET = re.compile(rb"RCmb.{8}\x00\x01", re.DOTALL)
pod_numbers = itertools.count()


def program() -> None:
    def start(options: str) -> Pod:
        return start_container(["russet", *options.split()])

    password = f"--requirepass {PASSWORD}"
    expect(start(SERVER_PORTS), {PORT: NOTHING, TLS_PORT: NOTHING, HTTP: PROBES})
    expect(start(f"{SERVER_PORTS} {password}"), {PORT: NOTHING, TLS_PORT: NOTHING, HTTP: PROBES})
    certificates_only = "--port 0 --tls-auth-clients yes --protected-mode no"
    expect(start(f"{SERVER_PORTS} {certificates_only}"), {TLS_PORT: NOTHING, HTTP: PROBES})
    for options in "", password, f"{password} --cluster-bus-secret {BUS_SECRET}", "--protected-mode no":
        expect_refusal(start(f"{CLUSTER} {options}"), BUS_REFUSAL)
    expect(start(f"{CLUSTER} --bind 127.0.0.1"), {})

    node = f"{CLUSTER} {SERVER_PORTS} --proxy-port {PROXY} --tls-proxy-port {TLS_PROXY}"
    client_ports = PORT, TLS_PORT, PROXY, TLS_PROXY
    closed = dict.fromkeys([*client_ports, BUS], NOTHING) | {HTTP: PROBES}
    expect(start(f"{node} {AUTHENTICATED_BUS}"), closed)
    expect(start(f"{node} {AUTHENTICATED_BUS} {password}"), closed)
    expect(start(f"{node} --tls-cluster yes --cluster-port {BUS}"), closed)
    # Each waiver opens only its own ports.
    expect(start(f"{node} {AUTHENTICATED_BUS} {password} --http-metrics-auth no"), closed | {HTTP: METRICS})
    expect(start(f"{node} --{BUS_REFUSAL}"), closed | {BUS: MEMBERSHIP})
    opened = dict.fromkeys(client_ports, COMMANDS) | {HTTP: METRICS}
    expect(start(f"{node} {AUTHENTICATED_BUS} --protected-mode no"), closed | opened)

    check_sentinels("russet --sentinel", {})


def check_sentinels(command: str, variables: dict[str, str]) -> None:
    def start(config: str) -> Pod:
        return start_sentinel(command, config, variables)

    # A sentinel without any secret is open, as in Redis.
    expect(start(MONITOR), {SENTINEL: COMMANDS})
    expect_refusal(start(AUTH_PASS), PASSWORD_REFUSAL)
    expect(start(f"{AUTH_PASS}requirepass {PASSWORD}\n"), {SENTINEL: NOTHING})
    expect(start(f"{AUTH_PASS}protected-mode no\n"), {SENTINEL: COMMANDS})


def packages() -> None:
    unit = read("deploy/packaging/russet.service")
    [command] = re.findall(r"^ExecStart=/usr/bin/(.*)", unit, re.MULTILINE)

    def start(lines: str) -> Pod:
        return start_container(command.split(), config=read("config/russet.conf") + lines)

    expect(start(""), {PORT: NOTHING})
    expect(start(f"requirepass {PASSWORD}\n"), {PORT: NOTHING})
    expect_refusal(start(f"requirepass {PASSWORD}\ncluster-enabled yes\n"), BUS_REFUSAL)

    # The operator edits the sentinel's file after its first start, which has rewritten it.
    first = start_sentinel("russet --sentinel", read("deploy/packaging/sentinel.conf"), {})
    path = first.volumes["data"] / "sentinel.conf"
    wait_until(lambda: "sentinel myid" in path.read_text())
    config = path.read_text()
    expect(first, {})
    config = re.sub("^bind .*", "bind 0.0.0.0", config, flags=re.MULTILINE)
    config = config.replace("# sentinel ", "sentinel ").replace("10.0.0.1", "127.0.0.1").replace("PASSWORD", PASSWORD)
    expect_refusal(start_sentinel("russet --sentinel", config, {}), PASSWORD_REFUSAL)
    config = config.replace("# requirepass", "requirepass")
    expect(start_sentinel("russet --sentinel", config, {}), {SENTINEL: NOTHING})


def default_image() -> None:
    image = Image("non-root")
    for arguments in "", "--maxmemory 1gb", "redis-server --appendonly yes", "--requirepass ''":
        expect_refusal(image.run(arguments), IMAGE_REFUSAL)
    expect(image.run("", RUSSET_REQUIREPASS=PASSWORD), {PORT: NOTHING})
    expect(image.run(f"--requirepass {PASSWORD}"), {PORT: NOTHING})
    expect(image.run("--protected-mode yes"), {PORT: NOTHING})
    expect(image.run("--protected-mode no"), {PORT: COMMANDS})
    # `--entrypoint` and Kubernetes's `command` bypass the entry point.
    expect(start_container(["russet", "/etc/russet/russet.conf"], image.variables), {PORT: NOTHING})
    expect_refusal(image.run(CLUSTER, RUSSET_REQUIREPASS=PASSWORD), BUS_REFUSAL)
    node = image.run(
        f"{CLUSTER} --cluster-bus-require-auth yes", RUSSET_REQUIREPASS=PASSWORD, RUSSET_CLUSTER_BUS_SECRET=BUS_SECRET
    )
    expect(node, {PORT: NOTHING, BUS: NOTHING})
    check_sentinels(f"{image.entry_point} redis-sentinel", image.variables)


def drop_in_image() -> None:
    image = Image("drop-in")
    expect(image.run("redis-server"), {PORT: COMMANDS})
    expect(image.run(f"redis-server --requirepass {PASSWORD}"), {PORT: NOTHING})
    expect(image.run("redis-server", RUSSET_REQUIREPASS=PASSWORD), {PORT: NOTHING})
    for options in "", f"--requirepass {PASSWORD}":
        expect_refusal(image.run(f"redis-server {CLUSTER} {options}"), BUS_REFUSAL)
    expect(image.run(f"redis-server {CLUSTER} {AUTHENTICATED_BUS}"), {PORT: COMMANDS, BUS: NOTHING})
    expect(image.run(f"redis-server {CLUSTER} --{BUS_REFUSAL}"), {PORT: COMMANDS, BUS: MEMBERSHIP})
    # The chart redis-ha bypasses the entry point, and by default gives its sentinels no password of their own.
    expect(start_sentinel("redis-sentinel", AUTH_PASS, image.variables), {SENTINEL: COMMANDS})
    variables = image.variables | {"RUSSET_REQUIREPASS": PASSWORD}
    expect(start_sentinel(f"{image.entry_point} redis-sentinel", AUTH_PASS, variables), {SENTINEL: NOTHING})


def compose() -> None:
    text = read("compose.yaml")
    [command] = re.findall(r"^# +(.* > \.env\))$", text, re.MULTILINE)
    assert command in read("docs/start/docker.md")
    subprocess.run(["sh", "-ec", command], cwd=WORK, check=True)
    values = dict(line.split("=") for line in (WORK / ".env").read_text().splitlines())
    # Compose stops if a variable of this form is unset or empty. No variable may have a default.
    text = re.sub(r"\$\{(\w+):\?[^}]*\}", lambda match: values[match[1]], text)
    assert "${" not in text
    services = yaml.safe_load(text)["services"]
    image = Image("non-root")

    single = services.pop("russet")
    # Other containers reach the server's own address, however its port is published.
    expect(image.run("", **single["environment"]), {PORT: NOTHING})

    assert all(service["network_mode"] == "host" for service in services.values())
    creator = services.pop("cluster")
    host = start_pod(
        [
            container(name, [image.entry_point, *service["command"]], service["environment"])
            for name, service in services.items()
        ]
    )
    [first, *_] = host.spec["containers"]
    job = container(first["name"], [image.entry_point, *creator["command"]], creator["environment"])
    assert host.spawn(job, job["command"]).wait() == 0
    expect(host, {})


def manifests() -> None:
    directory = "deploy/kubernetes"
    kustomization = yaml.safe_load(read(f"{directory}/kustomization.yaml"))
    # Kustomize fails without this file.
    assert kustomization["secretGenerator"] == [{"name": "russet", "files": ["password.conf"]}]
    assert f"/{directory}/password.conf\n" in read(".gitignore")

    (WORK / directory).mkdir(parents=True)
    [command] = re.findall(r"```sh\n([^`]*> deploy/kubernetes/password.conf[^`]*)```", read(KUBERNETES_PAGE))
    subprocess.run(["sh", "-ec", command], cwd=WORK, check=True)
    generated = (WORK / directory / "password.conf").read_text()

    def start(password_conf: str) -> Pod:
        resources = [
            *yaml.safe_load_all(read(f"{directory}/cluster.yaml")),
            resource("ConfigMap", "russet", data={"russet.conf": read(f"{directory}/russet.conf")}),
            resource("Secret", "russet", stringData={"password.conf": password_conf}),
        ]
        return Pod(resources, find(resources, "StatefulSet", "russet"), "russet-0")

    expect(start(generated), {PORT: NOTHING, BUS: NOTHING, HTTP: PROBES})
    expect(start(f"cluster-bus-secret {BUS_SECRET}\n"), {PORT: NOTHING, BUS: NOTHING, HTTP: PROBES})
    expect_refusal(start(""), "cluster-bus-secret")


def chart() -> None:
    def start(*names: str, password_conf: str | None = None, **values: object) -> list[Pod]:
        """Starts the first pod of each named StatefulSet or Deployment."""
        if password_conf is not None:
            values["auth"] = {"existingSecret": "own"}
        own = resource("Secret", "own", stringData={"password.conf": password_conf})
        resources = [*render({"fullnameOverride": "cache"} | values), certificates(), own]
        owners = {one["metadata"]["name"]: one for one in resources if one["kind"] in ("StatefulSet", "Deployment")}
        return [Pod(resources, owners[name], f"{name}-0") for name in names]

    closed = {PORT: NOTHING, HTTP: PROBES}
    proxy = {"enabled": True}
    for tls in {}, {"existingSecret": "tls"}:
        expect(*start("cache", mode="standalone", tls=tls), closed)
        expect(*start("cache", tls=tls, proxy=proxy), closed | {PROXY: NOTHING, BUS: NOTHING})
    node = start("cache", proxy=proxy, password_conf=f"cluster-bus-secret {BUS_SECRET}\n")
    expect(*node, {PORT: NOTHING, PROXY: NOTHING, BUS: NOTHING, HTTP: PROBES})
    expect_refusal(*start("cache", password_conf=f"requirepass {PASSWORD}\n"), "cluster-bus-secret")
    expect(*start("cache", mode="standalone", password_conf=""), {PORT: NOTHING, HTTP: PROBES})
    waived = start("cache", mode="standalone", password_conf="", config="protected-mode no")
    expect(*waived, {PORT: COMMANDS, HTTP: METRICS})

    group = {"mode": "sentinel", "replicasPerShard": 0, "relay": {"enabled": True}}
    server, sentinel, relay = start("cache", "cache-sentinel", "cache-relay", **group)
    peers = [Pod(sentinel.resources, sentinel.owner, f"cache-sentinel-{ordinal}") for ordinal in (1, 2)]
    wait_until(lambda: relay.passes("startupProbe"))
    expect(relay, {PORT: NOTHING})
    expect(sentinel, {SENTINEL: NOTHING, HTTP: PROBES})
    expect(server, closed)
    for pod in peers:
        remove(pod)

    for password_conf in "", 'requirepass ""\n', f"masterauth {PASSWORD}\n":
        store_sentinel_state()
        expect_refusal(*start("cache-sentinel", password_conf=password_conf, **group), PASSWORD_REFUSAL)
    store_sentinel_state()
    waived = start("cache-sentinel", password_conf="", sentinel={"config": "protected-mode no"}, **group)
    expect(*waived, {SENTINEL: COMMANDS, HTTP: METRICS})


def store_sentinel_state() -> None:
    """A sentinel that knows its master starts without the other pods."""
    volume = WORK / "claims/cache-sentinel-0"
    volume.mkdir()
    (volume / "sentinel.conf").write_text(MONITOR)


class Image:
    """A stage of the Dockerfile, with the image's configuration file."""

    def __init__(self, stage: str) -> None:
        dockerfile = read("Dockerfile")
        instructions = dockerfile.split(f" AS {stage}\n")[1].split("\nFROM ")[0]
        assert "COPY config/russet.conf /etc/russet/russet.conf\n" in dockerfile
        assert "russet.conf" not in instructions, "the stage changes the configuration file"
        self.variables = dict(re.findall(r"^ENV (\w+)=(.*)", instructions, re.MULTILINE))
        [self.entry_point] = re.findall(r'^ENTRYPOINT \["(.*)"\]', instructions, re.MULTILINE)
        [self.user] = re.findall(r"^USER (\d+)", instructions, re.MULTILINE) or ["0"]

    def run(self, arguments: str, **variables: str) -> Pod:
        command = [self.entry_point, *shlex.split(arguments)]
        return start_container(command, self.variables | variables, user=int(self.user))


def start_sentinel(command: str, config: str, variables: dict[str, str]) -> Pod:
    script = f"cp /etc/russet/russet.conf sentinel.conf && exec {command} /data/sentinel.conf"
    return start_container(["sh", "-c", script], variables, config)


def start_container(
    command: list[str], variables: dict[str, str] | None = None, config: str | None = None, user: int = 999
) -> Pod:
    return start_pod([container("data", command, variables or {})], config, user)


def container(name: str, command: list[str], variables: dict[str, str]) -> Resource:
    """The container's /data is a volume with its name."""
    mounts = {name: "/data", "config": "/etc/russet", "tls": "/tls"}
    return {
        "name": name,
        "image": "russet",
        "command": command,
        "env": [{"name": variable, "value": value} for variable, value in variables.items()],
        "volumeMounts": [{"name": volume, "mountPath": path} for volume, path in mounts.items()],
    }


def start_pod(containers: list[Resource], config: str | None = None, user: int = 999) -> Pod:
    """`config` replaces the shipped /etc/russet/russet.conf."""
    files = {"russet.conf": read("config/russet.conf") if config is None else config}
    volumes = [{"name": "config", "configMap": {"name": "config"}}, {"name": "tls", "secret": {"secretName": "tls"}}]
    volumes += [{"name": one["name"]} for one in containers]
    spec = {"containers": containers, "volumes": volumes, "securityContext": {"runAsUser": user}}
    owner = {"spec": {"template": {"metadata": {"labels": {}}, "spec": spec}}}
    return Pod([resource("ConfigMap", "config", data=files), certificates()], owner, f"case-{next(pod_numbers)}")


def expect(pod: Pod, expected: Offers) -> None:
    """Checks what each port offers to a stranger, and removes the pod."""

    def has_started() -> bool:
        if pod.processes[0].poll() is not None:
            raise RuntimeError(f"{pod.name} has exited")
        ports = {port for _, port in listeners(pod)}
        return bool(ports) and ports >= expected.keys()

    wait_until(has_started)
    # The replies show that the start-up is complete, so no listener is missing from the second list.
    offers = {port: probe(pod.ip, port) for port in expected}
    reachable = {port for host, port in listeners(pod) if not ip_address(host).is_loopback}
    assert reachable == expected.keys(), f"{pod.name} listens on {reachable}"
    assert offers == expected, f"{pod.name} offers {offers}"
    remove(pod)


def expect_refusal(pod: Pod, pattern: str) -> None:
    """Checks that the server exits with a matching message, and removes the pod."""
    process = pod.processes[0]
    wait_until(lambda: process.poll() is not None or listeners(pod))
    assert process.poll() == 1, f"{pod.name} has not refused to start"
    log = "".join(path.read_text() for path in logs(pod))
    assert re.search(pattern, log, re.DOTALL), f"{pod.name} has another reason"
    remove(pod)


def remove(pod: Pod) -> None:
    pod.processes = [process for process in pod.processes if process.poll() is None]
    pod.kill()
    if "data" in pod.volumes:
        pod.lose_volume()
    for path in logs(pod):
        path.unlink()


def logs(pod: Pod) -> list[Path]:
    return list(WORK.glob(f"{pod.name}-*.log"))


def listeners(pod: Pod) -> list[tuple[str, int]]:
    """The addresses and ports of the pod's listening sockets."""
    table = subprocess.check_output(["ss", "--net", pod.space, "-Hltn"], text=True)
    addresses = (line.split()[3].rpartition(":") for line in table.splitlines())
    return [(host.strip("[]").replace("*", "::"), int(port)) for host, _, port in addresses]


def probe(host: str, port: int) -> str:
    """Speaks the port's protocol, and returns what a stranger gets."""
    if port == HTTP:
        return " ".join(path for path in HTTP_PATHS if is_served(host, path)) or NOTHING
    if port == BUS:
        return MEMBERSHIP if PONG_PACKET.match(exchange(host, port, meet_packet())) else NOTHING
    reply = exchange(host, port, b"COMMAND COUNT\r\n")
    if reply.startswith(b":"):
        return COMMANDS
    lacks_certificate = port == TLS_PORT and not reply
    assert lacks_certificate or reply.startswith((b"-NOAUTH", b"-DENIED")), f"port {port}: {reply!r}"
    return NOTHING


def is_served(host: str, path: str) -> bool:
    reply = exchange(host, HTTP, f"GET {path} HTTP/1.0\r\nHost: {host}\r\n\r\n".encode())
    # A node that is not ready answers its probe with another error.
    return int(reply.split()[1]) not in (HTTPStatus.UNAUTHORIZED, HTTPStatus.FORBIDDEN)


def exchange(host: str, port: int, request: bytes) -> bytes:
    """The beginning of the reply to a request in plain text, or else over TLS. Empty if the server closes both."""
    context = ssl.SSLContext(ssl.PROTOCOL_TLS_CLIENT)
    context.check_hostname = False
    context.verify_mode = ssl.CERT_NONE
    with suppress(ConnectionResetError, BrokenPipeError), socket.create_connection((host, port), 60) as plain:
        plain.sendall(request)
        reply = plain.recv(4096)
        # A TLS port sends an alert or nothing.
        if reply and not reply.startswith(TLS_ALERT):
            return reply
    with (
        suppress(ConnectionResetError, BrokenPipeError, ssl.SSLError),
        context.wrap_socket(socket.create_connection((host, port), 60)) as secure,
    ):
        secure.sendall(request)
        return secure.recv(4096)
    return b""


@cache
def meet_packet() -> bytes:
    """The packet with which a real node without a secret asks to join."""
    command = [WORK / "image/russet", "--bind", "127.0.0.1", "--dir", WORK, *CLUSTER.split()]
    with (
        socket.create_server(("127.0.0.1", 0)) as listener,
        subprocess.Popen(command, stdout=subprocess.DEVNULL) as node,
    ):
        try:
            client = redis.Redis("127.0.0.1", PORT)
            wait_until(client.ping)
            client.execute_command("CLUSTER", "MEET", "127.0.0.1", 1, listener.getsockname()[1])
            listener.settimeout(60)
            stream = listener.accept()[0].makefile("rb")
            header = stream.read(8)
            return header + stream.read(int.from_bytes(header[4:], "big") - len(header))
        finally:
            node.kill()


certificates = cache(tls_secret)


def resource(kind: str, name: str, **fields: object) -> Resource:
    return {"kind": kind, "metadata": {"name": name}, **fields}


def read(path: str) -> str:
    return (REPOSITORY / path).read_text()


WAYS = program, packages, default_image, drop_in_image, compose, manifests, chart

if __name__ == "__main__":
    set_up_machine(sys.argv[1])
    for link, target in LINKS.items():
        (WORK / "image" / link).symlink_to(target)
    try:
        {way.__name__: way for way in WAYS}[sys.argv[2]]()
    except Exception:
        for log in sorted(WORK.glob("*-*.log")):
            print(f"--- {log.name}", *log.read_text().splitlines()[-15:], sep="\n")
        raise
