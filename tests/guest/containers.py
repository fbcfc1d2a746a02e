"""The Dockerfile's final stage and compose.yaml under Docker, used as docs/install.md describes."""

import json
import re
import unittest
from contextlib import closing
from pathlib import Path

from machine import MB, call, field, run, wait_for, wait_for_field
from russet_bench.client import Client

PORT = 6379
CLUSTER_PORTS = range(7000, 7006)
COMPOSE = "docker compose --profile cluster"
PREBUILT_STAGE = """FROM scratch AS build
COPY prebuilt/usr/bin/russet /russet
COPY prebuilt/ca-certificates.crt /etc/ssl/certs/
"""


class Containers(unittest.TestCase):
    @classmethod
    def setUpClass(cls) -> None:
        dockerfile = Path("Dockerfile")
        text = dockerfile.read_text()
        dockerfile.write_text(PREBUILT_STAGE + text[text.rindex("\nFROM ") :])
        run("dpkg-deb --extract russet.deb prebuilt; cp /etc/ssl/certs/ca-certificates.crt prebuilt")
        run("docker import /opt/base.tar debian:bookworm-slim; docker build -t russet .")

    def test_a_volume_keeps_a_full_cache_under_a_memory_limit(self) -> None:
        arguments = "--memory 256m -v data:/data russet --maxmemory 60% --maxmemory-policy allkeys-lru"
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
        self.start("-v ./root-owned:/data russet")
        remedy = re.search(r"/data is not writable.*(chown -R \d+)", run("docker logs server"))
        assert remedy, "the log has no warning"
        run(f"{remedy[1]} root-owned")
        self.stop()
        self.assertTrue(Path("root-owned/dump.rdb").exists())

    def test_any_user_can_run_the_image(self) -> None:
        run("install -d -o 1234 user-owned")
        self.start("--user 1234 -v ./user-owned:/data russet redis-server --appendonly yes")
        run("docker exec server container-health")
        self.assertIn("Three masters", run("docker exec server russet-cluster || true"))
        self.stop()
        self.assertTrue(Path("user-owned/appendonlydir").exists())

    def test_the_health_check_finds_the_server_behind_an_init_process(self) -> None:
        self.start("--init russet --port 6400", container_port=6400)
        run("docker exec server container-health")
        self.stop()

    def test_compose_keeps_the_data_of_one_server(self) -> None:
        self.addCleanup(run, "docker compose down --volumes")
        run("docker compose up --wait")
        call(PORT, "SET", "key", "value")
        run("docker compose down; docker compose up --wait")
        self.assertEqual(call(PORT, "GET", "key"), b"value")

    def test_the_compose_cluster_fails_over_and_restarts(self) -> None:
        # Seven more builds and their health checks would saturate the emulated CPU.
        services = ["cluster", *(f"node-{port}" for port in CLUSTER_PORTS)]
        overrides = {
            name: {"image": "russet", "pull_policy": "never", "healthcheck": {"disable": True}} for name in services
        }
        Path("compose.override.yaml").write_text(json.dumps({"services": overrides}))
        self.addCleanup(run, f"{COMPOSE} down --volumes")
        self.start_cluster()
        # The key `b` is in the first master's slots.
        with closing(Client(7000)) as client:
            self.assertEqual(client.pipeline([("SET", "b", "value"), ("WAIT", 1, 60_000)]), [b"OK", 1])
        replica = next(port for port in CLUSTER_PORTS if field(port, "master_port") == "7000")
        run(f"{COMPOSE} kill node-7000")
        wait_for("the failover", lambda: call(replica, "GET", "b") == b"value")
        run(f"{COMPOSE} start node-7000")
        wait_for_field(7000, "master_link_status", "up")

        run(f"{COMPOSE} down")
        self.start_cluster()
        self.assertEqual(run("redis-cli -c -p 7000 GET b"), "value")

    def start(self, arguments: str, container_port: int = PORT) -> None:
        self.addCleanup(run, "docker rm --force server")
        run(f"docker run -d --name server --stop-timeout 600 -p 127.0.0.1:{PORT}:{container_port} {arguments}")
        wait_for_field(PORT, "loading", 0)

    def stop(self) -> None:
        run("docker stop server")
        self.assertEqual(state("server", "ExitCode"), "0")
        run("docker rm server")

    def start_cluster(self) -> None:
        run(f"{COMPOSE} up -d cluster")
        creator = run(f"{COMPOSE} ps --all --quiet cluster")
        self.assertEqual(run(f"docker wait {creator}"), "0", run(f"docker logs {creator}"))
        for port in CLUSTER_PORTS:
            wait_for_field(port, "cluster_state", "ok", "CLUSTER INFO")


def state(container: str, name: str) -> str:
    return run(f"docker inspect --format '{{{{.State.{name}}}}}' {container}")
