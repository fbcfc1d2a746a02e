"""Both images and compose.yaml under Docker, used as docs/start/docker.md describes, and a replay in an image."""

import json
import re
import secrets
import shlex
import unittest
from contextlib import closing
from functools import partial
from pathlib import Path

from machine import MB, call, field, run, wait_for, wait_for_field
from russet_bench.client import Client, ReplyError

PORT = 6379
ADDRESS = f"-h 127.0.0.1 -p {PORT}"
CLUSTER_PORTS = range(7000, 7006)
COMPOSE = "docker compose --profile cluster"
# The guest has no network device.
OPEN = "--protected-mode no"
COMPOSE_PASSWORD = secrets.token_hex(32)
PREBUILT_STAGE = """FROM scratch AS build
COPY prebuilt/usr/bin/russet /russet
COPY prebuilt/usr/share/doc/russet/LICENSE-* prebuilt/usr/share/doc/russet/THIRD-PARTY-NOTICES /licenses/
COPY prebuilt/ca-certificates.crt /etc/ssl/certs/
"""
# Debian's redis-check-rdb is the server under another name.
REDIS_IMAGE = """FROM debian:bookworm-slim
RUN apt-get update && apt-get install -y --no-install-recommends redis-tools
RUN ln -s redis-check-rdb /usr/bin/redis-server
ENTRYPOINT ["false"]
"""


def setUpModule() -> None:
    dockerfile = Path("Dockerfile")
    _build_stage, later_stages = dockerfile.read_text().split("\nFROM debian:", 1)
    dockerfile.write_text(f"{PREBUILT_STAGE}FROM debian:{later_stages}")
    run("dpkg-deb --extract russet.deb prebuilt; cp /etc/ssl/certs/ca-certificates.crt prebuilt")
    run("docker import /opt/base.tar debian:bookworm-slim")


class ServerTestCase(unittest.TestCase):
    """Runs a container named `server`, whose port is published on loopback."""

    def start(self, arguments: str, container_port: int = PORT) -> None:
        self.addCleanup(run, "docker rm --force server")
        run(f"docker run -d --name server --stop-timeout 600 -p 127.0.0.1:{PORT}:{container_port} {arguments}")
        wait_for("the server's start", lambda: is_serving(PORT))

    def stop(self) -> None:
        run("docker stop server")
        self.assertEqual(state("server", "ExitCode"), "0")
        run("docker rm server")


class Containers(ServerTestCase):
    @classmethod
    def setUpClass(cls) -> None:
        run("docker build -t russet .")
        Path(".env").write_text(f"RUSSET_PASSWORD={COMPOSE_PASSWORD}\nRUSSET_BUS_SECRET={secrets.token_hex(32)}\n")

    def test_the_default_image_needs_a_password_and_reads_it_from_a_file(self) -> None:
        self.assertIn("has no password", run("! docker run --rm russet 2>&1"))
        run("echo secret >password; chmod 644 password")
        self.start("--read-only -v ./password:/password -e RUSSET_REQUIREPASS_FILE=/password russet")
        self.assertRaisesRegex(ReplyError, "NOAUTH", call, PORT, "PING")
        self.assertEqual(run(f"docker exec server russet cli {ADDRESS} --password-file /password PING"), "PONG")
        run("docker exec server container-health")

    def test_the_default_image_runs_as_user_999_and_keeps_protected_mode_without_its_entry_point(self) -> None:
        self.assertEqual(run("docker inspect --format '{{.Config.User}}' russet"), "999")
        self.start("--entrypoint russet russet /etc/russet/russet.conf")
        self.assertEqual(server_user(), "999:999")
        self.assertRaisesRegex(ReplyError, "DENIED", call, PORT, "PING")

    def test_the_server_user_can_read_the_notices(self) -> None:
        run("docker run --rm russet grep -q jemalloc /usr/share/doc/russet/THIRD-PARTY-NOTICES")

    def test_the_default_image_has_valkeys_names_and_variables(self) -> None:
        self.start("--read-only --cap-drop ALL -e VALKEY_EXTRA_FLAGS='--requirepass secret' russet valkey-server")
        self.assertRaisesRegex(ReplyError, "NOAUTH", call, PORT, "PING")
        self.assertEqual(run(f"docker exec -e VALKEYCLI_AUTH=secret server valkey-cli {ADDRESS} PING"), "PONG")

    def test_a_volume_keeps_a_full_cache_under_a_memory_limit(self) -> None:
        arguments = f"--memory 256m -v data:/data russet {OPEN} --maxmemory 60% --maxmemory-policy allkeys-lru"
        self.start(arguments)
        self.assertEqual(field(PORT, "process_memory_limit"), str(256 * MB))
        with closing(Client(PORT)) as client:
            client.fill(("SET", key, bytes(10_000)) for key in range(30_000))
        wait_for("the health check", lambda: state("server", "Health.Status") == "healthy")
        self.stop()
        self.start(arguments)
        self.assertEqual(run("docker exec server redis-cli STRLEN 29999"), "10000")
        run("docker update --memory 500m --memory-swap 500m server")
        wait_for_field(PORT, "maxmemory", 300 * MB)

    def test_the_warning_about_a_root_owned_volume_names_the_remedy(self) -> None:
        self.start(f"-v ./root-owned:/data russet {OPEN}")
        remedy = re.search(r"/data is not writable.*(chown -R \d+)", run("docker logs server"))
        assert remedy, "the log has no warning"
        run(f"{remedy[1]} root-owned")
        self.stop()
        self.assertTrue(Path("root-owned/dump.rdb").exists())

    def test_any_user_can_run_the_image(self) -> None:
        run("install -d -o 1234 user-owned")
        self.start(f"--user 1234 -v ./user-owned:/data russet redis-server {OPEN} --appendonly yes")
        run("docker exec server container-health")
        self.assertIn("Three masters", run("docker exec server russet-cluster || true"))
        self.stop()
        self.assertTrue(Path("user-owned/appendonlydir").exists())

    def test_the_health_check_finds_the_server_behind_an_init_process(self) -> None:
        self.start("--init -e RUSSET_REQUIREPASS=secret russet --port 6400", container_port=6400)
        run("docker exec server container-health")
        self.stop()

    def test_compose_keeps_the_data_of_one_server(self) -> None:
        self.addCleanup(run, "docker compose down --volumes")
        run("docker compose up --wait")
        self.assertRaisesRegex(ReplyError, "NOAUTH", call, PORT, "PING")
        compose_call(PORT, "SET", "key", "value")
        run("docker compose down; docker compose up --wait")
        self.assertEqual(compose_call(PORT, "GET", "key"), b"value")

    def test_the_compose_cluster_fails_over_and_restarts(self) -> None:
        Path("compose.override.yaml").write_text(emulation_overrides())
        self.addCleanup(run, f"{COMPOSE} down --volumes")
        self.start_cluster()
        # The key `b` is in the first master's slots.
        with closing(Client(7000)) as client:
            client.call("AUTH", COMPOSE_PASSWORD)
            self.assertEqual(client.pipeline([("SET", "b", "value"), ("WAIT", 1, 60_000)]), [b"OK", 1])
        replica = next(port for port in CLUSTER_PORTS if compose_reports(port, "master_port:7000", "INFO"))
        run(f"{COMPOSE} kill node-7000")
        wait_for("the failover", lambda: compose_call(replica, "GET", "b") == b"value")
        run(f"{COMPOSE} start node-7000")
        wait_for("the sync", lambda: compose_reports(7000, "master_link_status:up", "INFO"))

        run(f"{COMPOSE} down")
        self.start_cluster()
        self.assertEqual(run(f"REDISCLI_AUTH={COMPOSE_PASSWORD} redis-cli -c -h 127.0.0.1 -p 7000 GET b"), "value")

    def test_the_manuals_server_needs_its_password_and_follows_its_limit(self) -> None:
        self.addCleanup(run, "docker rm --force russet; docker volume rm russet-data")
        *start, ping = example("sh", "--name russet").splitlines()
        password = run("\n".join([*start, "echo $RUSSET_PASSWORD"])).split()[-1]
        script = f"export RUSSET_PASSWORD={password}\n{ping}"
        wait_for("the server's start", lambda: run(f"set +e\n{script}\ntrue") == "PONG")
        self.assertRaisesRegex(ReplyError, "NOAUTH", call, PORT, "PING")
        self.assert_has_manuals_limit(PORT, password)

    def test_the_manuals_compose_cluster_needs_its_password_and_follows_its_limit(self) -> None:
        run("mkdir manual; cp compose.yaml manual")
        Path("manual/compose.override.yaml").write_text(example("yaml", "x-settings"))
        Path("manual/emulation.yaml").write_text(emulation_overrides())
        prelude = "cd manual; export COMPOSE_FILE=compose.yaml:compose.override.yaml:emulation.yaml"
        self.addCleanup(run, f"{prelude}; {COMPOSE} down --volumes")
        run(f"{prelude}\n" + example("sh", "> .env").replace("--wait 60", "--wait 900"))
        password = run(". manual/.env; echo $RUSSET_PASSWORD")
        for port in CLUSTER_PORTS:
            self.assertRaisesRegex(ReplyError, "NOAUTH", call, port, "PING")
            self.assert_has_manuals_limit(port, password)

    def assert_has_manuals_limit(self, port: int, password: str) -> None:
        with closing(Client(port)) as client:
            client.call("AUTH", password)
            self.assertAlmostEqual(int(client.info("memory")["maxmemory"]), 2048 * MB * 3 // 4, delta=100)

    def start_cluster(self) -> None:
        run(f"{COMPOSE} up -d cluster")
        creator = run(f"{COMPOSE} ps --all --quiet cluster")
        self.assertEqual(run(f"docker wait {creator}"), "0", run(f"docker logs {creator}"))
        for port in CLUSTER_PORTS:
            wait_for("the cluster", partial(compose_reports, port, "cluster_state:ok", "CLUSTER", "INFO"))


class DropIn(ServerTestCase):
    @classmethod
    def setUpClass(cls) -> None:
        run("docker build --target drop-in -t drop-in .")

    def test_protected_mode_is_off_unless_the_configuration_turns_it_on(self) -> None:
        run("install -m 644 /dev/null own.conf")
        self.start("-v ./own.conf:/own.conf --entrypoint valkey-server drop-in /own.conf")
        self.assertEqual(call(PORT, "PING"), b"PONG")
        self.assertIn("WARNING: The server requires no password", run("docker logs server"))
        self.assertEqual(server_user(), "0:0")
        self.stop()
        Path("own.conf").write_text("protected-mode yes\n")
        self.start("-v ./own.conf:/own.conf drop-in /own.conf")
        self.assertRaisesRegex(ReplyError, "DENIED", call, PORT, "PING")

    def test_the_entry_point_takes_over_the_volume_and_drops_root(self) -> None:
        run("mkdir -p volume/nested; touch volume/nested/file; ln -s /etc volume/link; ln -s /etc/passwd volume/file")
        self.start("-v ./volume:/data drop-in")
        self.assertEqual(server_user(), "999:999")
        self.assertEqual(run("docker exec server find /etc -user 999"), "")
        self.stop()
        self.assertEqual(run("find volume ! -uid 999"), "")
        self.assertEqual(run("stat -c %a volume/dump.rdb"), "600")

    def test_variables_keep_the_user_and_the_owners(self) -> None:
        run("install -d -m 777 -o 1234 shared")
        for variable, user in ("SKIP_FIX_PERMS", "999:999"), ("SKIP_DROP_PRIVS", "0:0"):
            self.start(f"-e {variable}=1 -v ./shared:/data drop-in")
            self.assertEqual(server_user(), user)
            self.stop()
            self.assertEqual(run("stat -c %u shared"), "1234")

    def test_clients_connect_by_valkeys_socket_directory_and_uri_and_by_netcat(self) -> None:
        socket = "/run/valkey/valkey.sock"
        self.start(f"--user 1234 drop-in --unixsocket {socket}")
        for address in f"-s {socket}", f"-u valkey://127.0.0.1:{PORT}":
            self.assertEqual(run(f"docker exec server valkey-cli {address} PING"), "PONG")
        for address in f"127.0.0.1 {PORT}", f"127.0.0.1:{PORT}":
            run(f"docker exec server nc -w 60 -vz {address}")

    def test_any_user_can_write_to_a_new_volume(self) -> None:
        run("install -m 644 /dev/null mounted.conf")
        config = "/etc/redis/redis.conf"
        self.start(f"--user 1234:1234 --read-only --cap-drop ALL -v ./mounted.conf:{config} drop-in {config}")
        self.assertEqual(server_user(), "1234:1234")
        self.assertEqual(call(PORT, "SAVE"), b"OK")
        self.assertEqual(run("docker exec server sh -c 'id -u redis; id -u valkey'").split(), ["999", "999"])

    def test_a_password_in_valkey_extra_flags_takes_effect(self) -> None:
        self.start("--read-only -e VALKEY_EXTRA_FLAGS='--requirepass secret' drop-in valkey-server")
        self.assertRaisesRegex(ReplyError, "NOAUTH", call, PORT, "PING")
        self.assertNotIn("requires no password", run("docker logs server"))
        self.assertEqual(run(f"docker exec -e VALKEYCLI_AUTH=secret server valkey-cli {ADDRESS} -t 60 PING"), "PONG")

    def test_the_shell_understands_double_brackets_and_execs_a_single_command(self) -> None:
        for name in ("sh", "ash"):
            self.assertEqual(run(f"docker run --rm drop-in {name} -c '[[ ab == a* ]] && echo matches'"), "matches")
        # A block scalar in YAML ends with a newline.
        for command in ("valkey-server --appendonly yes", "redis-server --appendonly yes\n"):
            self.start(f"drop-in sh -c {shlex.quote(command)}")
            self.assertEqual(field(PORT, "process_id"), "1")
            self.stop()

    def test_every_server_name_runs_russet(self) -> None:
        script = "ls /usr/bin/redis-*; for name in {redis,valkey}-{server,sentinel}; do $name --help | head -n 1; done"
        lines = run(f"docker run --rm drop-in sh -c {shlex.quote(script)}").splitlines()
        self.assertEqual(lines[:2], ["/usr/bin/redis-benchmark", "/usr/bin/redis-cli"])
        self.assertEqual([line.split()[1] for line in lines[2:]], ["russet"] * 4)

    def test_the_real_tools_benchmark_dump_and_create_a_cluster(self) -> None:
        self.start("drop-in --repl-diskless-sync-delay 0")
        for name in ("redis-benchmark", "valkey-benchmark"):
            self.assertIn("requests per second", run(f"docker exec server {name} {ADDRESS} -q -t set -n 10 -c 1"))
        run(f"docker exec server redis-cli {ADDRESS} --insecure --rdb copy.rdb")
        run("docker exec server valkey-check-rdb copy.rdb")

        ports = CLUSTER_PORTS[:3]
        for port in ports:
            options = f"--bind 127.0.0.1 --port {port} --cluster-enabled yes --cluster-config-file {port}.conf"
            run(f"docker exec server valkey-server {options} --daemonize yes")
            ping = f"docker exec server valkey-cli -h 127.0.0.1 -p {port} PING"
            run(f"until {ping}; do sleep 1; done")
        nodes = " ".join(f"127.0.0.1:{port}" for port in ports)
        run(f"docker exec server valkey-cli --cluster create {nodes} --cluster-yes")
        report = run(f"docker exec server redis-cli --cluster check 127.0.0.1:{ports[0]}")
        # An operator counts these lines.
        self.assertEqual(report.count("[OK]"), 3, report)


class Replay(unittest.TestCase):
    def test_the_manuals_replay_uses_the_images_redis_as_its_reference(self) -> None:
        run("mkdir redis-image recording")
        Path("redis-image/Dockerfile").write_text(REDIS_IMAGE)
        run("docker build -t redis:8.2 redis-image")
        self.addCleanup(run, "docker rm --force production")
        volume = "-v ./recording:/data -w /data"
        run(f"docker run -d --name production --network none {volume} --entrypoint redis-server redis:8.2")
        cli = f"docker exec production redis-cli {ADDRESS}"
        wait_for("the server's start", lambda: run(f"{cli} PING || true") == "PONG")
        run(f"{cli} SET visits 41; {cli} SAVE; {cli} MONITOR > recording/traffic.txt 2>&1 &")
        traffic = Path("recording/traffic.txt")
        wait_for("the recording's start", lambda: traffic.exists() and "OK" in traffic.read_text())
        run(f"{cli} INCR visits")
        wait_for("the recorded command", lambda: "INCR" in traffic.read_text())

        command = example("sh", "docker run", page="replay.md")
        report = run(f"PATH=$PWD/prebuilt/usr/bin:$PATH; cd recording\n{command}")
        self.assertIn("NO DIFFERENCE: 1 equal", report)
        # The guest's own Redis is 8.0.
        self.assertIn("reference Redis 7.0.", report)
        self.assertIn("Data: 1 key compared", report)
        self.assertNotIn("found no key", report)
        self.assertEqual(run("docker ps --all --filter ancestor=redis:8.2 --format '{{.Names}}'"), "production")


def is_serving(port: int) -> bool:
    """Has the server loaded its data, or does it refuse this client?"""
    try:
        return field(port, "loading") == "0"
    except ReplyError as error:
        return "NOAUTH" in str(error) or "DENIED" in str(error)


def compose_call(port: int, *words: str) -> object:
    """Sends a command to a server of compose.yaml, with its password."""
    with closing(Client(port)) as client:
        client.call("AUTH", COMPOSE_PASSWORD)
        return client.call(*words)


def compose_reports(port: int, line: str, *command: str) -> bool:
    reply = compose_call(port, *command)
    assert isinstance(reply, bytes)
    return line in reply.decode().splitlines()


def server_user() -> str:
    """The user and group of the container's first process."""
    status = Path(f"/proc/{state('server', 'Pid')}/status").read_text()
    return ":".join(re.findall(r"^[UG]id:\t(\d+)", status, re.MULTILINE))


def state(container: str, name: str) -> str:
    return run(f"docker inspect --format '{{{{.State.{name}}}}}' {container}")


def example(language: str, marker: str, page: str = "docker.md") -> str:
    """The only code block of the manual's page that contains `marker`."""
    blocks: list[str] = re.findall(f"```{language}\n(.*?)```", Path("docs/start", page).read_text(), re.DOTALL)
    (block,) = (block for block in blocks if marker in block)
    return block


def emulation_overrides() -> str:
    """A Compose file without builds and health checks, seven of which would saturate the emulated CPU."""
    services = ["cluster", *(f"node-{port}" for port in CLUSTER_PORTS)]
    overrides = {"image": "russet", "pull_policy": "never", "healthcheck": {"disable": True}}
    return json.dumps({"services": dict.fromkeys(services, overrides)})
