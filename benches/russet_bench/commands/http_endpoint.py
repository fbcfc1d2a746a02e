"""HTTP endpoint.

One cluster node holds the keys and the idle clients (by default 10 million and 10,000). The CPU time of its main thread
is measured with `http-port 0`, and then with one scrape per second plus the periodic requests of the console's
Overview, Topology and Hot keys pages, all three at once. During `DEBUG SLEEP 5`, each path is then requested on a new
connection every 100 ms.
"""

import json
import resource
import socket
import time
from argparse import ArgumentParser, Namespace
from collections.abc import Callable
from contextlib import ExitStack, closing
from http.client import HTTPConnection
from statistics import median

from .. import BenchError, options, probes
from ..client import HOST, checked, encode
from ..launcher import Server, free_port, launch, wait_until
from ..report import Metric, Report, Sample

SECONDS = 10


def add_arguments(parser: ArgumentParser) -> None:
    options.add_binary(parser)
    options.add_rounds(parser)
    parser.add_argument("--keys", type=options.at_least(1), default=10_000_000)
    parser.add_argument("--clients", type=options.at_least(1), default=10_000)


def run(args: Namespace) -> None:
    _, files_max = resource.getrlimit(resource.RLIMIT_NOFILE)
    resource.setrlimit(resource.RLIMIT_NOFILE, (files_max, files_max))
    directives = f"--cluster-enabled yes --cluster-port {free_port()} --enable-debug-command yes"
    directives += f" --maxclients {args.clients + 100} --tcp-backlog 4096"
    report = Report(__doc__, [args.binary], args.rounds)
    with launch(args.binary, directives.split()) as server, ExitStack() as clients:
        server.client.call("CLUSTER", "ADDSLOTSRANGE", 0, 16383)
        server.client.call("DEBUG", "POPULATE", args.keys)
        for _ in range(args.clients):
            clients.enter_context(socket.create_connection((HOST, server.port)))
        wait_until("all clients", lambda: int(server.client.info("clients")["connected_clients"]) > args.clients)
        for _ in report.rounds():
            report.add(0, measure(server))
    report.publish(args)


def measure(server: Server) -> Sample:
    server.client.call("CONFIG", "SET", "http-port", 0)
    idle = cpu_percent(server, lambda _: None)
    browser = Browser(free_port(), f"localhost:{server.port}")
    server.client.call("CONFIG", "SET", "http-port", browser.port)
    browser.token = json.loads(browser.fetch("/api/session", {"user": "default", "password": ""}))["token"]
    sample = {
        Metric("main thread, endpoint off (% of a core)"): idle,
        Metric("added by the scrapes and the console (% of a core)"): cpu_percent(server, browser.tick) - idle,
    }
    server.client.send(encode(["DEBUG", "SLEEP", 5]))
    durations: dict[str, list[float]] = {"/metrics": [], "/healthz": []}
    deadline = time.monotonic() + 4.5
    while time.monotonic() < deadline:
        time.sleep(0.1)
        for path, values in durations.items():
            start = time.monotonic()
            browser.fetch(path)
            values.append(1000 * (time.monotonic() - start))
    checked(server.client.read())
    for path, values in durations.items():
        sample[Metric(f"`{path}` while blocked, median (ms)", 1)] = median(values)
        sample[Metric(f"`{path}` while blocked, maximum (ms)", 1)] = max(values)
    return sample


def cpu_percent(server: Server, tick: Callable[[int], None]) -> float:
    cpu, start = probes.main_thread_cpu_seconds(server), time.monotonic()
    for second in range(SECONDS):
        tick(second)
        time.sleep(max(0, start + second + 1 - time.monotonic()))
    return 100 * (probes.main_thread_cpu_seconds(server) - cpu) / (time.monotonic() - start)


class Browser:
    def __init__(self, port: int, node: str) -> None:
        self.port, self.node, self.token = port, node, ""

    def tick(self, second: int) -> None:
        """The intervals are those of console/app."""
        self.fetch("/metrics")
        self.fetch("/api/state")
        if second % 2 == 0:
            self.fetch("/api/cluster")
            self.command("INFO server replication keyspace history_5m")
        if second % 3 == 0:
            self.command("INFO hotkeys")
        if second % 5 == 0:
            self.fetch("/api/findings")

    def command(self, line: str) -> None:
        self.fetch("/api/commands", {"node": self.node, "commands": [line.split()]})

    def fetch(self, path: str, body: object = None) -> bytes:
        headers = {"Content-Type": "application/json", "Authorization": f"Bearer {self.token}"}
        with closing(HTTPConnection(HOST, self.port, timeout=30)) as connection:
            connection.request("POST" if body else "GET", path, json.dumps(body) if body else None, headers)
            response = connection.getresponse()
            if response.status != 200:
                raise BenchError(f"{path}: {response.read().decode()}")
            return response.read()
